"""Stock clients whose servers are killed and restarted: what they notice, and what becomes of their writes, events and sessions.

The programs of `benches/proxy.d` run until their standard input ends, and print these lines:

    started         the load runs
    session 0x...   a session has connected
    progress        a round of the load has succeeded
    noticed TEXT    the client library has reported a lost connection, or a request has failed
    NAME: COUNT     at the end, for those of `COUNTS` that the program checks
"""

from __future__ import annotations

import collections
import contextlib
import dataclasses
import re
import runpy
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Protocol

import faults
import toolchain
from rigs import Rig

SOURCE = toolchain.REPOSITORY / "benches" / "proxy.d"
WORK = toolchain.WORK / "proxy-bench"
KAFKA = toolchain.COMPAT / "app" / "kafka" / "cluster.py"

NAMES = {"clickhouse": "ClickHouse", "kafka": "Kafka", "curator": "Curator", "kazoo": "kazoo", "c": "C client"}
# Acknowledged writes; those applied twice; events that were due, missed and repeated; lost writes and replies that contradict the order.
COUNTS = ("writes", "twice", "events", "missed", "repeated", "wrong")
# The counts that must be zero.
BROKEN = ("twice", "missed", "repeated", "wrong")
KILL, RESTART = "kills", "restarts"
# ClickHouse's default.
SESSION_TIMEOUT_MS = 30_000
LIMIT_S = 180


def wait_until(condition: Callable[[], object], what: str) -> None:
    """Fails unless the condition becomes true within `LIMIT_S`."""
    deadline = time.monotonic() + LIMIT_S
    while not condition():
        if time.monotonic() > deadline:
            raise toolchain.SetupError(f"waited {LIMIT_S} s in vain until {what}")
        time.sleep(0.02)


def build(name: str) -> list[str]:
    """Installs a client and builds its program. Returns the command, which still lacks its arguments."""
    WORK.mkdir(parents=True, exist_ok=True)
    if name == "c":
        compiler = toolchain.tool("gcc")
        if not toolchain.has_debian_package("libzookeeper-mt-dev"):
            toolchain.apt_get("libzookeeper-mt-dev", "libc6-dev")
        flags = ["-std=gnu23", "-O2", "-Wall", "-Wextra", "-DTHREADED"]
        toolchain.run([compiler, *flags, SOURCE / "rounds.c", "-o", WORK / "rounds", "-lzookeeper_mt", "-lpthread"])
        return [str(WORK / "rounds")]
    if name == "curator":
        toolchain.tool("javac")
        toolchain.tool("mvn")
        home = WORK / "curator"
        home.mkdir(exist_ok=True)
        script = ["sh", "-euc", '. "$0"; build "$@"', toolchain.COMPAT / "java" / "build.sh"]
        toolchain.run([*script, toolchain.COMPAT / "curator" / "pom.xml", home, SOURCE / "Survivor.java"])
        return [toolchain.tool("java"), "-Xmx512m", "-XX:+UseSerialGC", "-cp", f"{home}/classes:{home}/lib/*", "Survivor"]
    if name == "kafka":
        runpy.run_path(str(KAFKA))["prepare"]()
        return []
    suite, program = {"clickhouse": ("clickhouse", "clickhouse_inserts.py"), "kazoo": ("recipes", "kazoo_rounds.py")}[name]
    environment = toolchain.python_environment(f"{suite}/python", toolchain.COMPAT / suite / "requirements.txt")
    return [str(environment / "bin" / "python"), str(SOURCE / program)]


class Client(Protocol):
    """An application under load."""

    def sessions(self) -> set[int]:
        """All sessions that it has had."""

    def notices(self) -> list[str]:
        """All disturbances that it has reported."""

    def wait_for_progress(self) -> None:
        """Returns once it works."""

    def finish(self) -> dict[str, int]:
        """Ends the load, and returns the counts."""

    def stop(self) -> None:
        """Ends its processes."""


class Program:
    """A program of `benches/proxy.d`."""

    def __init__(self, command: Sequence[str], address: str, directory: Path, timeout_ms: int = SESSION_TIMEOUT_MS) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.log_file = directory / "log"
        self.lines: list[str] = []
        self.progress = 0
        with self.log_file.open("wb") as log:
            self.process = subprocess.Popen(
                [*command, address, str(timeout_ms)], cwd=directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self) -> None:
        for line in self.process.stdout or ():
            if line == "progress\n":
                self.progress += 1
            else:
                self.lines.append(line.strip())

    def _wait_until(self, condition: Callable[[], bool], what: str) -> None:
        wait_until(lambda: condition() or not self.reader.is_alive(), f"the program {what}: see {self.log_file}")
        if not condition():
            raise toolchain.SetupError(f"the program has ended: see {self.log_file}")

    def wait_for_start(self) -> None:
        """Returns once the load runs."""
        self._wait_until(lambda: "started" in self.lines, "starts")

    def sessions(self) -> set[int]:
        return {int(line.split()[1], 16) for line in self.lines if line.startswith("session ")}

    def notices(self) -> list[str]:
        return [line.removeprefix("noticed ") for line in self.lines if line.startswith("noticed ")]

    def wait_for_progress(self) -> None:
        # The first round may have begun before this call.
        wanted = self.progress + 2
        self._wait_until(lambda: self.progress >= wanted, "makes progress")

    def begin_measuring(self) -> None:
        """Lets a probe begin to write, and returns once it does."""
        print(file=self.process.stdin, flush=True)
        self.wait_for_progress()

    def end_input(self) -> None:
        """Asks the program to finish."""
        if self.process.stdin is not None:
            self.process.stdin.close()

    def finish(self) -> dict[str, int]:
        self.end_input()
        wait_until(lambda: not self.reader.is_alive(), f"the program ends: see {self.log_file}")
        if self.process.wait() != 0:
            raise toolchain.SetupError(f"the program has ended with status {self.process.returncode}: see {self.log_file}")
        return {found[1]: int(found[2]) for line in self.lines if (found := re.fullmatch(r"(\w+): (\d+)", line))}

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()


class ClickHouse(Program):
    """Only its log shows its sessions, and that it has replaced one while no statement was using it."""

    def sessions(self) -> set[int]:
        log = self.log_file.read_text(errors="replace")
        return {int(session) % 2**64 for session in re.findall(r"Connected to ZooKeeper at \S+ with session_id (-?\d+)", log)}

    def notices(self) -> list[str]:
        return super().notices() + ["a new session"] * (len(self.sessions()) - 1)


class Kafka:
    """The brokers and the load of `compat/applications`. Their logs show what their ZooKeeper clients notice."""

    def __init__(self, rig: Rig, address: str, directory: Path) -> None:
        self.rig = rig
        self.directory = directory
        self.cluster = runpy.run_path(str(KAFKA))["Cluster"](directory, address)

    def _in_logs(self, pattern: str) -> list[str]:
        logs = sorted(self.directory.glob("broker-*/server.log"))
        return sorted(found for log in logs for found in re.findall(pattern, log.read_text(errors="replace")))

    def sessions(self) -> set[int]:
        # A broker creates its chroot with a session that it closes at once.
        opened = self._in_logs(r"Session establishment complete .* session id = (0x[0-9a-f]+)")
        return {int(session, 16) for session in set(opened) - set(self._in_logs(r"Session: (0x[0-9a-f]+) closed"))}

    def notices(self) -> list[str]:
        return self._in_logs(r"(?m)^.* ClientCnxn .*(?:Attempting reconnect|has expired|session timed out).*")

    def wait_for_progress(self) -> None:
        def connected() -> bool:
            places = faults.places(self.rig, self.cluster.paths())
            return sum(place.server is not None for place in places.values()) == len(self.cluster.paths())

        wait_until(connected, "all brokers are registered and connected")

    def finish(self) -> dict[str, int]:
        problems, figures = self.cluster.finish()
        for problem in problems:
            toolchain.note(f"Kafka: {problem}")
        return {"writes": int(figures.get("records acknowledged", 0)), "wrong": len(problems)}

    def stop(self) -> None:
        self.cluster.stop()


@dataclasses.dataclass
class Result:
    """What one client went through. `hit` counts the faults of a server that held one of its sessions; both counters are by kind."""

    hit: collections.Counter[str] = dataclasses.field(default_factory=collections.Counter)
    noticed: collections.Counter[str] = dataclasses.field(default_factory=collections.Counter)
    sessions_lost: int = 0
    counts: dict[str, int] = dataclasses.field(default_factory=dict)


def places(rig: Rig) -> dict[int, int]:
    """The id of the server of each connected session."""
    return {int(session, 16): server for session, server in faults.connections(rig).items()}


def run(rig: Rig, address: str, commands: dict[str, list[str]], count: int, directory: Path) -> tuple[dict[str, Result], int]:
    """Runs all clients at once through `count` faults of each kind. Also returns how many of the faults hit the leader."""
    with contextlib.ExitStack() as stack:
        clients: dict[str, Client] = {}
        for name, command in commands.items():
            if name == "kafka":
                clients[name] = kafka = Kafka(rig, address, directory / name)
                stack.callback(kafka.stop)
                kafka.cluster.start()
            else:
                program = ClickHouse if name == "clickhouse" else Program
                clients[name] = program([*command, "check"] if name == "c" else command, address, directory / name)
                stack.callback(clients[name].stop)
        for client in clients.values():
            client.wait_for_progress()
        results = {name: Result() for name in clients}
        first = {name: client.sessions() for name, client in clients.items()}
        if unknown := [name for name, sessions in first.items() if not sessions]:
            raise toolchain.SetupError(f"no session of {', '.join(unknown)} was found: see {directory}")
        seen = {name: len(client.notices()) for name, client in clients.items()}
        leaders = 0
        for number, kind in enumerate((KILL, RESTART) * count, 1):
            victim, users = _victim(rig, clients, {name: result.hit[kind] for name, result in results.items()})
            leads = victim.leads
            leaders += leads
            (victim.kill if kind == KILL else victim.stop)()
            for client in clients.values():
                client.wait_for_progress()
            victim.start()
            noticing = []
            for name, client in clients.items():
                client.wait_for_progress()
                notices = client.notices()
                results[name].hit[kind] += name in users
                if len(notices) > seen[name]:
                    results[name].noticed[kind] += 1
                    noticing.append(f"{name} ({notices[seen[name]][:100]})")
                seen[name] = len(notices)
            what = f"{'kill -9' if kind == KILL else 'SIGTERM'} of server {victim.myid} ({'leader' if leads else 'follower'})"
            toolchain.note(f"{number}: {what}, used by {', '.join(users)}; noticed by {', '.join(noticing) or 'none'}")
        for name, client in clients.items():
            results[name].sessions_lost = len(client.sessions() - first[name])
            results[name].counts = client.finish()
        return results, leaders


def _victim(rig: Rig, clients: dict[str, Client], hits: dict[str, int]) -> tuple[Any, list[str]]:
    """A server of the client with the fewest hits, and the clients that use it."""
    servers = places(rig)
    used = {name: {servers.get(session) for session in client.sessions()} for name, client in clients.items()}
    users = {server: [name for name in clients if server.myid in used[name]] for server in rig.servers}
    spared = min(hits, key=hits.__getitem__)
    return max(users.items(), key=lambda item: (spared in item[1], len(item[1])))
