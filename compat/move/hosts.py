"""Hosts on loopback that run ZooKeeper under the guard, and Ostler beside it."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

import groups
import servers
import toolchain
from waiting import wait_for

# A host has four adjacent ports: quorum, client, migration, election. The first and third are not always bound; in this order
# `free_ports` cannot give them to an application that asks for several.
PORTS, PORT_OFFSET = 4, 2
SETTINGS = {
    # In ticks of 500 ms. A busy machine must not cause an election.
    "initLimit": "60",
    "syncLimit": "30",
    # Small logs (KiB) that roll over every few seconds.
    "preAllocSize": "64",
    "snapCount": "200",
    "readonlymode.enabled": "false",
    "znode.container.checkIntervalMs": "60000",
    "reconfigEnabled": "false",
    "extendedTypesEnabled": "false",
    "ostler.move.portOffset": str(PORT_OFFSET),
}


class Host(servers.Server):
    """The inherited process is Ostler. `service` is the guard, or the JVM on a host without a guard."""

    def __init__(self, directory: Path, port: int, myid: int, settings: dict[str, str], java: list[str]) -> None:
        super().__init__("ostler", directory, port, myid, {key: value.format(host=directory) for key, value in settings.items()})
        self.command.append("--beside-zookeeper")
        self.zookeeper = [*java, "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(self.config_file)]
        self.guarded = True
        self.service_group = ExitStack()

    def configure(self, *lines: str) -> None:
        with self.config_file.open("a") as file:
            print(*lines, sep="\n", file=file)

    def unconfigure(self, *keys: str) -> None:
        lines = self.config_file.read_text().splitlines(keepends=True)
        self.config_file.write_text("".join(line for line in lines if line.partition("=")[0] not in keys))

    def start_service(self) -> None:
        guard = [toolchain.ostler_binary(), "move", "guard", self.config_file, "--"] if self.guarded else []
        command = [*guard, "sh", "-c", 'echo $$ >"$0" && exec "$@"', self.directory / "jvm.pid", *self.zookeeper]
        with (self.directory / "zookeeper.log").open("a") as log:
            started = groups.started(command, cwd=self.directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            self.service: subprocess.Popen[bytes] = self.service_group.enter_context(started)

    def stop_service(self) -> None:
        self.service_group.close()
        self.kill_jvm()

    def restart_service(self) -> None:
        """As a service manager does, ends the remaining processes first."""
        self.stop_service()
        self.start_service()

    def jvm(self) -> int | None:
        """The process id of ZooKeeper, if it runs."""
        with suppress(OSError, ValueError):
            pid = int((self.directory / "jvm.pid").read_text())
            if bytes(self.config_file) in Path(f"/proc/{pid}/cmdline").read_bytes():
                return pid
        return None

    def kill_jvm(self) -> None:
        if pid := self.jvm():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
            wait_for("the JVM to end", lambda: self.jvm() != pid)

    def serving(self) -> str | None:
        """The system that serves on the client port."""
        answer = self.word("srvr")
        if "Mode:" not in answer:
            return None
        return "ostler" if "-ostler-" in answer else "zookeeper"


class Deployment:
    """All hosts. As a context manager it ends their processes, and whatever else is on `stack`."""

    def __init__(
        self,
        directory: Path,
        count: int = 3,
        version: str = toolchain.ZOOKEEPER_VERSION,
        jvm: Sequence[str] = toolchain.SMALL_JVM,
        settings: dict[str, str] | None = None,
    ) -> None:
        """In `settings`, `{host}` is a host's directory."""
        shutil.rmtree(directory, ignore_errors=True)
        self.directory, self.version, self.stack = directory, version, ExitStack()
        java = [toolchain.tool("java"), *jvm, "-cp", toolchain.zookeeper_classpath(version)]
        bases = dict(enumerate(servers.free_ports(PORTS * count)[::PORTS], 1))
        line = "127.0.0.1:{0}:{1}" if version.startswith("3.4.") else "127.0.0.1:{0}:{1};127.0.0.1:{2}"
        self.members = {f"server.{myid}": line.format(base, base + 3, base + 1) for myid, base in bases.items() if count > 1}
        settings = {**SETTINGS, **self.members, **(settings or {})}
        self.hosts = [Host(directory / str(myid), base + 1, myid, settings, java) for myid, base in bases.items()]
        self.address = ",".join(host.address for host in self.hosts)

    def __enter__(self) -> Deployment:
        return self

    def __exit__(self, *_: object) -> None:
        self.stack.close()

    def start(self) -> None:
        for host in self.hosts:
            self.stack.callback(host.kill)
            self.stack.callback(host.stop_service)
            host.start_service()
        self.wait_for_system("zookeeper")
        for host in self.hosts:
            host.launch()

    def make_observer(self, observer: Host) -> None:
        key = f"server.{observer.myid}"
        for host in self.hosts:
            host.configure(f"{key}={self.members[key].replace(';', ':observer;')}")

    def wait_for_system(self, system: str) -> None:
        wait_for(f"{system} to serve on all hosts", lambda: all(host.serving() == system for host in self.hosts))
        if system == "ostler":
            assert not any(host.jvm() for host in self.hosts), "ZooKeeper runs while Ostler serves"

    def leader(self) -> Host:
        return wait_for("a leader", lambda: next((host for host in self.hosts if host.leads), None))
