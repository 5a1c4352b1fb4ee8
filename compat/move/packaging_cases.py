"""Runs the commands of the examples in packaging/move. Their paths are mapped into the host's directory."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
from pathlib import Path
from typing import Any

import servers
import toolchain
from hosts import Deployment, Host
from move_commands import perform, settle

PACKAGING = toolchain.COMPAT.parent / "packaging"


def systemd(deployment: Deployment) -> str:
    guard = service(PACKAGING / "move/zookeeper-guard.conf")
    ostler = service(PACKAGING / "ostler.service", PACKAGING / "move/ostler-beside-zookeeper.conf")
    assert guard["User"] == ostler["User"]
    for hiding in ("PrivateTmp", "ProtectHome", "PrivateNetwork"):
        assert ostler.get(hiding, "no") == "no", f"{hiding} hides ZooKeeper's files or ports from Ostler"
    install(deployment.hosts[0], guard["ExecStart"].split(), ostler["ExecStart"].split())
    deployment.start()
    return cut_and_back(deployment)


def statefulset(deployment: Deployment) -> str:
    """The members are in a dynamic file, which only ZooKeeper's container has."""
    [host] = deployment.hosts
    dynamic, (quorum, _, _, election) = host.directory / "zoo.cfg.dynamic", servers.free_ports(8)[4:]
    dynamic.write_text(f"server.1=127.0.0.1:{quorum}:{election};{host.address}\n")
    host.configure("standaloneEnabled=false", f"dynamicConfigFile={dynamic}")
    zookeeper, ostler = read_yaml("statefulset-patch.yaml")["spec"]["template"]["spec"]["containers"]
    install(host, zookeeper["args"], ostler["command"])
    deployment.stack.callback(host.kill)
    deployment.stack.callback(host.stop_service)
    host.start_service()
    deployment.wait_for_system("zookeeper")
    hidden = dynamic.rename(host.directory / "hidden")
    host.launch()
    settle(deployment, "none")
    perform(deployment, "check")
    hidden.rename(dynamic)
    return cut_and_back(deployment)


def compose(deployment: Deployment) -> str:
    [host], example = deployment.hosts, read_yaml("compose.yaml")
    given = [toolchain.ostler_binary(), "serve", "/dev/stdin", "--id", "1", "--settings-only", "--print-config"]
    text = example["configs"]["zoo"]["content"].replace("=/data", f"={host.directory}/data")
    assert subprocess.run(given, input=text, text=True, capture_output=True).returncode == 0, "Ostler refuses the zoo.cfg"
    zookeeper, ostler = example["services"]["zoo1"], example["services"]["ostler1"]
    assert zookeeper["user"] == ostler["user"]
    install(host, zookeeper["command"].split(), ostler["command"].split())
    deployment.start()
    return cut_and_back(deployment)


def cut_and_back(deployment: Deployment) -> str:
    for verb in ("cut", "back"):
        perform(deployment, verb)
    return "cut and rolled back"


def install(host: Host, guard: list[str], ostler: list[str]) -> None:
    """Makes the host run these two commands."""
    programs = host.directory / "shared"
    programs.mkdir()
    (programs / "ostler").symlink_to(toolchain.ostler_binary())
    script = programs / "zkServer.sh"
    script.write_text(f"#!/bin/sh\necho $$ >{host.directory}/jvm.pid\nexec {shlex.join(host.zookeeper)}\n")
    script.chmod(0o755)
    paths = {"/ostler": programs, "/usr/share/zookeeper/bin": programs, "/conf": host.directory, "/etc/zookeeper/conf": host.directory}

    def mapped(command: list[str]) -> list[str]:
        words = [re.sub(rf"(?<![\w/])({'|'.join(paths)})(?=/)", lambda path: str(paths[path[0]]), word) for word in command]
        return ["env", f"PATH={programs}{os.pathsep}{os.environ['PATH']}", *words]

    host.guarded, host.zookeeper, host.command = False, mapped(guard), mapped(ostler)


def service(*files: Path) -> dict[str, str]:
    """The last value of each setting in a unit and its drop-ins."""
    return dict(re.findall(r"^(\w+)=(.*)$", "\n".join(file.read_text() for file in files), re.MULTILINE))


def read_yaml(name: str) -> Any:
    python = toolchain.python_environment("move/python", toolchain.COMPAT / "move/requirements.txt") / "bin/python"
    program = "import json, sys, yaml; json.dump(yaml.safe_load(open(sys.argv[1])), sys.stdout)"
    return json.loads(subprocess.run([python, "-c", program, PACKAGING / "move" / name], capture_output=True, check=True).stdout)
