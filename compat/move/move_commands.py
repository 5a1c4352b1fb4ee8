"""The commands of `ostler move`. Their output is appended to `commands.log` of the host."""

from __future__ import annotations

import json
import os
import re
import select
import socket
import subprocess

import toolchain
from hosts import Deployment, Host
from waiting import LIMIT_S, wait_for

RESULTS = {"check": "following", "cut": "trial", "back": "left", "finish": "done", "cancel": "void"}
SERVING = {"none": "zookeeper", "following": "zookeeper", "void": "zookeeper", "left": "zookeeper", "trial": "ostler", "done": "ostler"}


class Command:
    """A running command."""

    def __init__(self, host: Host, verb: str, *options: str) -> None:
        self.host, self.verb, self.report, self.progress = host, verb, "", ""
        arguments = [toolchain.ostler_binary(), "move", verb, host.config_file, "--json", *options]
        arguments += ["--yes"] if verb in ("cut", "back", "finish") else []
        self.process = subprocess.Popen(arguments, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def __str__(self) -> str:
        return f"`ostler move {self.verb}` exited with status {self.process.returncode}:\n{self.progress}{self.report}"

    def wait_for_progress(self) -> None:
        assert self.process.stderr and select.select([self.process.stderr], [], [], LIMIT_S)[0], f"`{self.verb}` printed nothing"

    def wait(self) -> bool:
        """Whether it succeeded."""
        try:
            self.report, self.progress = self.process.communicate(timeout=LIMIT_S)
        finally:
            self.process.kill()
        with (self.host.directory / "commands.log").open("a") as log:
            print(self, file=log)
        return self.process.returncode == 0

    def expect_cause(self, pattern: str) -> None:
        report = json.loads(self.report or "{}")
        # The directory is named after the case, so it could match.
        causes = f"{report.get('reason')} {report.get('problems')} {report.get('risks')}".replace(str(self.host.directory.parent), "")
        assert re.search(pattern, causes, re.IGNORECASE), f"no cause matches {pattern!r}: {self}"


def send_unchecked(host: Host, command: object) -> None:
    """Starts a step after the first round has begun, as if a fault had occurred just after the command's check."""
    # The path may be too long for a socket address.
    directory = os.open(host.directory / "data/ostler.move", os.O_RDONLY)
    with socket.socket(socket.AF_UNIX) as control:
        control.connect(f"/proc/self/fd/{directory}/control.sock")
        control.sendall(json.dumps({"Command": {"command": command, "round": 1}}).encode())
    os.close(directory)


def status(host: Host) -> Command:
    command = Command(host, "status")
    command.wait()
    return command


def state(host: Host) -> str | None:
    """None if the host's Ostler server does not answer."""
    name: str | None = json.loads(status(host).report or "{}").get("state")
    return name


def settle(deployment: Deployment, *states: str) -> str:
    """Waits until all hosts are in the same one of `states` and its system serves. Returns that state."""

    def agreed() -> str | None:
        first, *others = map(state, deployment.hosts)
        return first if first in states and all(other == first for other in others) else None

    reached = wait_for(f"the state {' or '.join(states)} on all hosts", agreed)
    deployment.wait_for_system(SERVING[reached])
    return reached


def start(deployment: Deployment) -> None:
    deployment.start()
    settle(deployment, "none")


def perform(deployment: Deployment, verb: str, *options: str) -> None:
    """Runs a command that must succeed, and waits for its result."""
    command = Command(deployment.hosts[0], verb, *options)
    assert command.wait(), command
    settle(deployment, RESULTS[verb])


def expect_refusal(host: Host, verb: str, cause: str, *options: str) -> None:
    command = Command(host, verb, *options)
    assert not command.wait(), command
    command.expect_cause(cause)


def expect_abort(deployment: Deployment, cause: str) -> None:
    settle(deployment, "void")
    status(deployment.hosts[0]).expect_cause(cause)
