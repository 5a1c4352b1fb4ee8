"""Builds and drives a program for each client library.

A program reads lines `create|ephemeral|lock|watch PATH`. It answers each with `ok SESSION_ID WATCH_EVENTS_SO_FAR` or `error CAUSE`.
"""

from __future__ import annotations

import functools
import select
import subprocess
import threading
from pathlib import Path

import groups
import toolchain
from hosts import Deployment
from waiting import LIMIT_S

PROGRAMS = Path(__file__).resolve().parent / "programs"
LIBRARIES = ("java", "curator", "c", "kazoo")
# Covers the start of three JVMs on a busy machine.
SESSION_TIMEOUT_MS = 40_000


@functools.cache
def build(for_3_4: bool) -> dict[str, list[str | Path]]:
    """The command of each library's program."""
    name, pom = ("java-3.4", PROGRAMS / "pom-3.4.xml") if for_3_4 else ("java", toolchain.COMPAT / "curator" / "pom.xml")
    home, source = toolchain.maven_libraries(f"move/{name}", pom), PROGRAMS / "Client.java"
    javac = [toolchain.tool("javac"), "-nowarn", "-cp", f"{home}/lib/*", source]
    classes = toolchain.once(home / "classes", source.read_text(), lambda directory: toolchain.run([*javac, "-d", directory]))
    java = [toolchain.tool("java"), *toolchain.SMALL_JVM, "-cp", f"{classes}:{home}/lib/*", "Client"]
    toolchain.build_c_client([PROGRAMS / "client.c"], home.parent / "client")
    python = toolchain.python_environment("recipes/python", toolchain.COMPAT / "recipes" / "requirements.txt") / "bin" / "python"
    return {
        "java": [*java, "java"],
        "curator": [*java, "curator"],
        "c": [home.parent / "client"],
        "kazoo": [python, PROGRAMS / "client.py"],
    }


class Client:
    """A running program, which ends with the deployment."""

    def __init__(self, library: str, deployment: Deployment) -> None:
        self.library = library
        self.session = self.events = 0
        self.answer = ""
        self.mutex = threading.Lock()
        # A standalone ZooKeeper neither answers nor closes a connection that arrives during its start. Java and kazoo then wait for the
        # session timeout divided by the number of addresses, so a single address could lose the session.
        addresses = ",".join([deployment.address] * (3 if len(deployment.hosts) == 1 else 1))
        command = [*build(deployment.version.startswith("3.4."))[library], addresses, SESSION_TIMEOUT_MS]
        with (deployment.directory / f"{library}.log").open("a") as log:
            self.process = deployment.stack.enter_context(
                groups.started(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, bufsize=0)
            )

    def attempt(self, command: str, path: str) -> bool:
        """Whether a server acknowledged the command."""
        with self.mutex:
            self.process.stdin.write(f"{command} {path}\n".encode())
            if not select.select([self.process.stdout], [], [], LIMIT_S)[0]:
                self.answer = f"no answer within {LIMIT_S} s"
                raise TimeoutError(f"{self.library}: {command} {path}: {self.answer}")
            self.answer = self.process.stdout.readline().decode().strip()
            if not self.answer.startswith("ok "):
                return False
            self.session, self.events = map(int, self.answer.split()[1:])
            return True

    def require(self, command: str, path: str) -> None:
        assert self.attempt(command, path), f"{self.library}: {command} {path}: {self.answer}"
