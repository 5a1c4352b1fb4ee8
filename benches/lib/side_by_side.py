"""One write alone: Ostler beside the least that the machine needs for it, and beside Apache ZooKeeper or another build."""

from __future__ import annotations

import contextlib
import statistics
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import generator
import rigs
import servers
import tables
import toolchain
import workloads

RATE = workloads.RATE
P50 = workloads.Figure("p50, µs", "latency_us.p50")
CPU = workloads.Figure("server CPU, µs/operation", "server_process.cpu_us_per_operation", 1, judged=False)

OURS = "Ostler"
LIMIT = "limit"
THREE_FILES = "limit with three files"
ZOOKEEPER = rigs.NAMES["zookeeper"]
BEFORE = "before"

# A JVM compiles what is run often.
WARM_UP = ("throughput", "--mix", "set", "--sessions", 16, "--outstanding", 1, "--seconds", 10)


@dataclass(frozen=True)
class Row:
    """Sessions with one write under way each. A single one is connected to the leader or to a follower."""

    name: str
    servers: int
    sessions: int
    leads: bool | None = None

    @property
    def label(self) -> str:
        """For people."""
        where = {None: "", True: ", at the leader", False: ", at a follower"}[self.leads]
        return f"{tables.SERVERS[self.servers]}, {self.sessions} x 1{where}"


ROWS = (
    Row("1-1x1", 1, 1),
    Row("1-16x1", 1, 16),
    Row("3-1x1-leader", 3, 1, leads=True),
    Row("3-1x1-follower", 3, 1, leads=False),
    Row("3-16x1", 3, 16),
)


class Contender(Protocol):
    """Processes that answer writes."""

    @property
    def pids(self) -> list[int]:
        """All of them."""

    def address(self, row: Row) -> str:
        """Where the sessions connect."""


class Servers:
    """One server or an ensemble."""

    def __init__(self, rig: rigs.Rig) -> None:
        self.rig = rig
        self.pids: list[int] = rig.pids

    def address(self, row: Row) -> str:
        """The leader's or a follower's, if that matters."""
        if row.leads is None:
            return str(self.rig.address)
        return next(str(server.address) for server in self.rig.servers if server.leads == row.leads)


class Least:
    """Programs of testing/limits: an echo server that makes each request durable, or has a second server do so."""

    def __init__(self) -> None:
        self.first, self.second, self.third = (f"127.0.0.1:{port}" for port in servers.free_ports(3))
        self.processes: list[subprocess.Popen[bytes]] = []

    def start(self, count: int, file: Path) -> None:
        """As many as are needed for so many servers."""
        if count == 1:
            self.launch("echo", self.first, "--file", str(file))
        else:
            self.launch("second", self.second, "--file", str(file))
            self.launch("echo", self.first, "--second", self.second)

    def start_with_three_files(self, file: Path) -> None:
        """Each of three servers makes every request durable, as an ensemble does."""
        self.launch("second", self.second, "--file", f"{file}-2")
        self.launch("second", self.third, "--file", f"{file}-3")
        self.launch("echo", self.first, "--file", f"{file}-1", "--second", self.second, "--third", self.third)

    def launch(self, *command: str) -> None:
        """Returns once it listens, which it says."""
        process = subprocess.Popen([program(command[0]), *command[1:]], stdout=subprocess.PIPE)
        self.processes.append(process)
        if process.stdout is None or not process.stdout.readline():
            raise toolchain.SetupError(f"{' '.join(command)} has ended")

    @property
    def pids(self) -> list[int]:
        """All of them."""
        return [process.pid for process in self.processes]

    def address(self, _row: Row) -> str:
        """The only one for clients."""
        return self.first

    def close(self) -> None:
        """Ends them."""
        for process in self.processes:
            process.terminate()
            process.wait()


def program(name: str) -> str:
    """The path of a program of testing/limits."""
    return str(toolchain.target() / "release" / name)


@contextlib.contextmanager
def contenders(count: int, work: Path, before: Path | None) -> Iterator[dict[str, Contender]]:
    """All that take turns, each with so many servers, while they are needed."""
    with contextlib.ExitStack() as stack:

        def serve(kind: str, name: str, binary: Path | None = None) -> Servers:
            rig = rigs.Rig(kind, count, work / name)
            stack.callback(rig.close)
            if binary:
                for server in rig.servers:
                    server.command[0] = str(binary)
            rig.start()
            return Servers(rig)

        work.mkdir(parents=True, exist_ok=True)
        least = Least()
        stack.callback(least.close)
        least.start(count, work / "durable")
        found: dict[str, Contender] = {LIMIT: least, OURS: serve("ostler", "now")}
        if count == 3:
            found[THREE_FILES] = all_three = Least()
            stack.callback(all_three.close)
            all_three.start_with_three_files(work / "durable")
        if before:
            found[BEFORE] = serve("ostler", "before", before)
        else:
            found[ZOOKEEPER] = zookeeper = serve("zookeeper", "zookeeper")
            generator.report(*WARM_UP, "--server", zookeeper.rig.address)
        yield found


class Measured:
    """The reports of all rounds, by row and contender."""

    def __init__(self, others: tuple[str, ...]) -> None:
        self.others = others
        self.reports: dict[tuple[Row, str], list[dict[str, Any]]] = {}

    def ratios(self, row: Row, figure: workloads.Figure, other: str) -> list[float]:
        """Ostler's figure as a multiple of the other's, by round: what is measured at nearly the same time meets the same noise."""
        pairs = zip(self.reports[row, OURS], self.reports[row, other])
        return [tables.value(ours, figure.path) / tables.value(theirs, figure.path) for ours, theirs in pairs]

    def lines(self) -> list[str]:
        """The table."""
        names = (LIMIT, THREE_FILES, *self.others[1:], OURS)
        heads = [*names, *(f"{OURS} / {other}" for other in self.others)]
        lines = [f"| | | {' | '.join(heads)} |", f"|---|---|{'---:|' * len(heads)}"]
        for row in dict.fromkeys(row for row, _ in self.reports):
            for figure in (RATE, P50, CPU):
                cells = [row.label if figure is RATE else "", figure.name]
                cells += [tables.cell(figure, self.reports[row, name]) if (row, name) in self.reports else "-" for name in names]
                ratios = {other: self.ratios(row, figure, other) for other in self.others}
                cells += [text(found, with_range=other == BEFORE) for other, found in ratios.items()]
                lines.append(f"| {' | '.join(cells)} |")
        return str(tables.with_notes(lines)).splitlines()


def text(ratios: list[float], *, with_range: bool) -> str:
    """The median."""
    middle = f"{statistics.median(ratios):.2f}"
    return f"{middle} ({min(ratios):.2f} to {max(ratios):.2f})" if with_range else middle


def measure(rows: list[Row], rounds: int, seconds: float, work: Path, before: Path | None) -> Measured:
    """All rows. The contenders take turns, and who goes first changes from round to round."""
    measured = Measured((LIMIT, BEFORE if before else ZOOKEEPER))
    for count in sorted({row.servers for row in rows}):
        with contenders(count, work, before) as found:
            names = list(found)
            for row in (row for row in rows if row.servers == count):
                toolchain.note(row.label)
                load = ("throughput", "--mix", "set", "--sessions", row.sessions, "--outstanding", 1, "--znodes", 100)
                for number in range(rounds):
                    first = number % len(names)
                    for name in names[first:] + names[:first]:
                        target = ("--server", found[name].address(row), "--pid", ",".join(map(str, found[name].pids)))
                        report = generator.report(*load, "--seconds", seconds, "--warmup", 0.2, *target)
                        measured.reports.setdefault((row, name), []).append(report)
    return measured
