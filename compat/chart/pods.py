"""The pods of a rendered chart, restarted and scaled under a client: a program for namespaces of its own, which `suite.py` starts.

pods.py DIRECTORY PROGRAM      DIRECTORY has `manifests.json`
"""

from __future__ import annotations

import itertools
import json
import re
import subprocess
import sys
import threading
import time
import traceback
from pathlib import Path
from typing import Any

from api import TOKEN, Api
from node import NODE, Node, Pod, Root, run

# Longest time without a write that is acknowledged. A server that stops closes its connections; its clients find another one at once.
LONGEST_GAP_S = 5
# Three probes that fail.
KUBELET_WAITS_S = 30


class Client:
    """A session that goes on while servers come and go: it writes ten times a second, and has an ephemeral znode."""

    def __init__(self, node: Node) -> None:
        self.root = Root(node.directory / "root" / "client", node.names, node.program)
        command = ["chroot", str(self.root.directory), "/ostler/ostler", "shell", f"{node.service}:2181", "--json", "--timeout", "10000"]
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True, bufsize=1)
        self.beats = 0
        self.seen = [(time.monotonic(), 0)]
        self.others: list[str] = []
        self.is_over = threading.Event()
        self.say("create -e /here me")
        self.say("create /beat 0")
        self.threads = [threading.Thread(target=work, daemon=True) for work in (self.write, self.read)]
        for thread in self.threads:
            thread.start()

    def say(self, line: str) -> None:
        """Gives the shell a command."""
        assert self.process.stdin
        self.process.stdin.write(line + "\n")

    def write(self) -> None:
        """Until the end."""
        while not self.is_over.wait(0.1):
            self.beats += 1
            self.say(f"set /beat {self.beats}")
            self.say("get /beat")

    def read(self) -> None:
        """Notes each value, and everything else."""
        assert self.process.stdout
        for line in self.process.stdout:
            if found := re.search(r'"path":"/beat","data":"(\d+)"|"data":"(\d+)","path":"/beat"', line):
                self.seen.append((time.monotonic(), int(found[1] or found[2])))
            else:
                self.others.append(line.strip())

    def judge(self) -> str:
        """Ends the session, and complains if it was lost or a write was."""
        self.is_over.set()
        self.threads[0].join()
        self.say("get /here")
        assert self.process.stdin
        self.process.stdin.close()
        self.process.wait(30)
        self.threads[1].join()
        values = [value for _, value in self.seen]
        gaps = [later - earlier for (earlier, _), (later, _) in itertools.pairwise(self.seen)]
        if not any('"/here"' in line and '"me"' in line for line in self.others):
            raise RuntimeError(f"the session was lost: {self.others[-5:]}")
        if values != sorted(values) or values[-1] != self.beats:
            raise RuntimeError(f"a write was lost: the last of {self.beats} is {values[-1]}; {self.others[-5:]}")
        if max(gaps) > LONGEST_GAP_S:
            raise RuntimeError(f"no write for {max(gaps):.1f} s; {self.others[-5:]}")
        return f"{self.beats} writes, at most {max(gaps):.1f} s apart"


def wait_for_members(node: Node, wanted: list[int], limit_s: float = 60) -> None:
    """Until the ensemble consists of these servers."""
    until = time.monotonic() + limit_s
    while (members := node.members()) != wanted:
        if time.monotonic() > until:
            raise RuntimeError(f"the members are {members}, not {wanted}")
        time.sleep(0.2)


def begins(node: Node, _api: Api) -> None:
    """Servers whose names resolve late become an ensemble."""
    until = time.monotonic() + KUBELET_WAITS_S
    while not all(pod.probe("livenessProbe") for pod in node.pods.values()):
        if time.monotonic() > until:
            raise RuntimeError("a server that waits for others counts as dead")
        time.sleep(0.1)
    node.wait_until_ready()
    wait_for_members(node, [1, 2, 3])


def restarts(node: Node, _api: Api) -> None:
    """One pod after the other gets another address."""
    for ordinal in reversed(range(3)):
        node.restart(ordinal)
        node.wait_until_ready()
    wait_for_members(node, [1, 2, 3])


def scales_up(node: Node, _api: Api) -> None:
    """New servers join by themselves."""
    node.scale(5)
    node.wait_until_ready()
    wait_for_members(node, [1, 2, 3, 4, 5])


def restarts_without_kubernetes(node: Node, api: Api) -> None:
    """A pod is lost while nobody can say how many there shall be."""
    api.is_down = True
    node.restart(1, kill=True)
    node.wait_until_ready()
    api.is_down = False


def scales_down(node: Node, _api: Api) -> None:
    """Three of five pods end at the same time, and the others keep a majority."""
    node.scale(2)
    wait_for_members(node, [1, 2])
    node.wait_until_ready()


def comes_back(node: Node, _api: Api) -> None:
    """A server that was removed comes back with its old disk."""
    node.scale(3)
    node.wait_until_ready()
    wait_for_members(node, [1, 2, 3])


def stops(node: Node, _api: Api) -> None:
    """No pods at all is a pause, and no change of the members."""
    node.scale(0)
    node.scale(3)
    node.wait_until_ready()
    wait_for_members(node, [1, 2, 3])


# Under a client.
CASES = [restarts, scales_up, restarts_without_kubernetes, scales_down, comes_back]


def secured(node: Node, _api: Api) -> None:
    """With TLS everywhere a server joins too, and a backup is saved."""
    node.scale(3)
    node.wait_until_ready()
    node.scale(4)
    node.wait_until_ready()
    wait_for_members(node, [1, 2, 3, 4])
    backup = Pod(node, "backup", node.documents["CronJob"]["spec"]["jobTemplate"]["spec"]["template"]["spec"])
    status = backup.process.wait(30)
    saved = list((node.directory / "volumes" / "backup-backup").glob("ostler-*.snap"))
    if status or len(saved) != 1:
        raise RuntimeError(f"the backup ended with {status} and left {saved}: {backup.log.read_text()}")


def attempt(name: str, work: Any, *arguments: Any) -> bool:
    """Runs a case and reports it."""
    started = time.monotonic()
    try:
        told = work(*arguments) or ""
    except Exception as error:
        traceback.print_exc()
        print(f"not ok pods.{name}: {' '.join(str(error).split())[:500]}", flush=True)
        return False
    print(f"ok pods.{name}: {time.monotonic() - started:.1f} s {told}", flush=True)
    return True


def prepare_network() -> None:
    """The namespace of this program is the node's."""
    run("mount", "-t", "tmpfs", "none", "/run")
    Path("/run/netns").mkdir()
    run("ip", "link", "set", "lo", "up")
    # Without an address of its own, a bridge changes it with its ports.
    run("ip", "link", "add", "pods", "address", "02:00:00:00:00:01", "type", "bridge")
    run("ip", "address", "add", f"{NODE}/16", "dev", "pods")
    run("ip", "link", "set", "pods", "up")


def certificates(program: Path, directory: Path, names: str) -> dict[str, str]:
    """A secret as cert-manager makes it."""
    run(program, "tls", "create", names, "--dir", directory)
    [keys] = [path for path in directory.rglob("keys.pem") if path.parent.name != "client"]
    key, divider, certificate = keys.read_text().partition("-----BEGIN CERTIFICATE-----")
    return {"tls.key": key, "tls.crt": divider + certificate, "ca.crt": keys.with_name("trust.pem").read_text()}


def main() -> None:
    """Cases follow from each other, so a failure ends the run."""
    directory, program = Path(sys.argv[1]), Path(sys.argv[2])
    prepare_network()
    account = directory / "account"
    account.mkdir()
    secret = certificates(program, directory / "authority", NODE)
    for name, text in {"token": TOKEN, "namespace": "default", **secret}.items():
        (account / name).write_text(text)
    chart = json.loads((directory / "manifests.json").read_text())
    api = Api(NODE, account)
    print(f"1..{len(CASES) + 4}")

    node = Node(directory / "plain", chart["default"], program, account, api)
    try:
        node.scale(3)
        if not attempt("begins", begins, node, api):
            return
        client = Client(node)
        if not all(attempt(case.__name__, case, node, api) for case in CASES):
            return
        if not attempt("client", client.judge) or not attempt("stops", stops, node, api):
            return
    finally:
        node.close()

    node = Node(directory / "secured", chart["secured"], program, account, api)
    names = f"{node.service},*.{node.stateful_set['spec']['serviceName']}.default.svc"
    secret = certificates(program, directory / "tls", names)
    node.secrets |= {"clients": secret, "servers": secret, "super": {"super.txt": "super:secret\n"}}
    try:
        attempt("secured", secured, node, api)
    finally:
        node.close()


if __name__ == "__main__":
    main()
