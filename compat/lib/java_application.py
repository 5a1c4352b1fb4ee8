"""An application of `compat/app` that is written in Java: its build, its processes and its load."""

from __future__ import annotations

import subprocess
from contextlib import ExitStack
from pathlib import Path

import groups
import toolchain

END_LIMIT_S = 600


class JavaApplication:
    """A directory with a `pom.xml` and Java sources. The files directly in `compat/app` belong to every application."""

    def __init__(self, name: str) -> None:
        self.source = toolchain.COMPAT / "app" / name
        self.home = toolchain.WORK / name

    def prepare(self) -> None:
        toolchain.maven_libraries(self.home.name, self.source / "pom.xml")
        sources = [*self.source.rglob("*.java"), *self.source.parent.glob("*.java")]
        toolchain.run([toolchain.tool("javac"), "-proc:none", "-d", self.home / "classes", "-cp", f"{self.home}/lib/*", *sources])

    def command(self, *arguments: object) -> list[object]:
        class_path = f"{self.source}:{self.source.parent}:{self.home}/classes:{self.home}/lib/*"
        return [toolchain.tool("java"), *toolchain.SMALL_JVM, "-cp", class_path, *arguments]

    def start(self, stack: ExitStack, log: Path, *arguments: object) -> subprocess.Popen[bytes]:
        """Starts a member in the directory of its log. Closing `stack` kills it."""
        log.parent.mkdir(parents=True, exist_ok=True)
        with log.open("a") as output:
            group = groups.started(self.command(*arguments), cwd=log.parent, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
            process: subprocess.Popen[bytes] = stack.enter_context(group)
        return process

    def start_load(self, stack: ExitStack, log: Path, *arguments: object) -> Load:
        """Like `start`, and waits until the load has started."""
        with log.open("a") as output:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            process = stack.enter_context(groups.started(self.command(*arguments), cwd=log.parent, stderr=output, text=True, **pipes))
        if process.stdout.readline() != "started\n":
            raise toolchain.SetupError(f"the load did not start: see {log}")
        return Load(process, log)


class Load:
    """A program that prints `started`, works until its input ends, and then prints lines of `FIGURE: VALUE` and `FAILED: PROBLEM`."""

    def __init__(self, process: subprocess.Popen[str], log: Path) -> None:
        self.process, self.log = process, log

    def finish(self) -> tuple[list[str], dict[str, object]]:
        """Ends the load. Returns problems and figures."""
        try:
            output, _ = self.process.communicate("", timeout=END_LIMIT_S)
        except subprocess.TimeoutExpired:
            return [f"the load did not end within {END_LIMIT_S} s: see {self.log}"], {}
        lines = [line.partition(": ") for line in output.splitlines()]
        problems = [value for what, _, value in lines if what == "FAILED"]
        if self.process.returncode != 0:
            problems.append(f"the load ended with status {self.process.returncode}: see {self.log}")
        return problems, {what: value for what, _, value in lines if what != "FAILED"}


def ended(members: dict[str, subprocess.Popen[bytes]]) -> list[str]:
    """A problem for each member whose process is gone."""
    return [f"{name} has ended" for name, process in members.items() if process.poll() is not None]
