"""Runs loads on Ostler, the programs of testing/limits, Apache ZooKeeper and another build in turn. conditions.py has the loads."""

from __future__ import annotations

import contextlib
import re
import resource
import statistics
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import container
import generator
import rigs
import servers
import slow_disk
import tables
import toolchain
from disk_tables import Report, markdown
from workloads import Figure

OURS = "Ostler"
LIMIT = "limit"
THREE_FILES = "limit with three files"
ZOOKEEPER = rigs.NAMES["zookeeper"]
BEFORE = "before"
COLUMNS = (LIMIT, THREE_FILES, ZOOKEEPER, BEFORE, OURS)

WORK = toolchain.WORK / "limits"
# A JVM compiles what is run often.
WARM_UP = ("throughput", "--mix", "set", "--sessions", 16, "--outstanding", 16)
WARM_UP_S_PER_JVM = 10
# Of a load while a JVM is still compiling. The last one counts anyway, and is marked.
ATTEMPTS = 5


@dataclass(frozen=True)
class Setup:
    """The servers and their environment."""

    servers: int = 1
    settings: tuple[tuple[str, int], ...] = ()
    # Zero means the machine's own disk.
    disk_bytes_per_second: int = 0
    # Added to each fsync, and to each round trip between servers.
    fsync_ms: int = 0
    round_trip_ms: int = 0
    # The limit lists so many children, and writes no file.
    children: int = 0
    # Each round needs new servers.
    fresh: bool = False


@dataclass(frozen=True)
class Contender:
    """Running servers. The programs of testing/limits have no rig."""

    pids: list[int]
    ports: list[int]
    rig: rigs.Rig | None = None

    def report(self, *load: object, leads: bool | None = None) -> Report:
        """Runs `ostler bench` on all servers, the leader or the followers."""
        ports = self.ports
        if self.rig:
            # The order is the same whichever server has won the election.
            ports = [server.port for server in reversed(self.rig.leader_first) if leads in (None, server.leads)]
        return dict(generator.report(*load, "--server", ",".join(map(address, ports)), "--pid", ",".join(map(str, self.pids))))


@dataclass(frozen=True)
class Row:
    """A load, which gets a duration in seconds, and the figures of its report."""

    name: str
    label: str
    setup: Setup
    load: Callable[[Contender, float], Report]
    figures: tuple[Figure, ...]


# The reports of all rounds, by row and contender.
Measured = dict[tuple[Row, str], list[Report]]


def address(port: int) -> str:
    """On loopback."""
    return f"127.0.0.1:{port}"


def build() -> None:
    """Builds the programs of testing/limits."""
    manifest = toolchain.REPOSITORY / "testing" / "limits" / "Cargo.toml"
    command = [toolchain.tool("cargo"), "build", "--release", "--manifest-path", manifest, "--target-dir", toolchain.target()]
    toolchain.run(command, cwd=toolchain.REPOSITORY)


def program(name: str) -> str:
    """The path of a program of testing/limits."""
    return str(toolchain.target() / "release" / name)


def launch(stack: contextlib.ExitStack, *command: object) -> int:
    """Runs a program of testing/limits until the stack is closed. Returns its process id once it listens."""
    words = [str(word) for word in command]
    process = stack.enter_context(subprocess.Popen(words, stdout=subprocess.PIPE))
    stack.callback(process.terminate)
    if process.stdout is None or not process.stdout.readline():
        raise toolchain.SetupError(f"{' '.join(words)} has ended")
    return process.pid


class Host:
    """The disk and the network of one contender. They and its processes last until the stack is closed."""

    def __init__(self, stack: contextlib.ExitStack, setup: Setup) -> None:
        self.stack, self.setup = stack, setup
        WORK.mkdir(parents=True, exist_ok=True)
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=WORK)))
        self.prefix: list[str] = []
        if setup.disk_bytes_per_second:
            self.prefix = stack.enter_context(container.capped_disk(self.directory, setup.disk_bytes_per_second))

    def _add_delays(self, peer_ports: list[int]) -> None:
        """Delays the fsyncs of later processes, and their connections to these adjacent ports."""
        if self.setup.fsync_ms or self.setup.round_trip_ms:
            launch(self.stack, program("delay"), "--round-trip-ms", self.setup.round_trip_ms, *peer_ports)
            disk = slow_disk.SlowDisk(self.directory)
            disk.delay(self.setup.fsync_ms)
            redirect = slow_disk.library(Path(__file__).with_name("slow_network.c"))
            self.prefix += disk.command(["env", f"SLOW_NETWORK_PORTS={min(peer_ports)}-{max(peer_ports)}"], redirect)

    def limit(self, *, three_files: bool = False) -> Contender:
        """An echo server that makes each request durable, or has other servers do so."""
        port, *peer_ports = servers.free_ports(3 if three_files else min(self.setup.servers, 2))
        self._add_delays(peer_ports)
        pids = []
        options: list[object] = []
        for name, peer in zip(("second", "third"), map(address, peer_ports), strict=False):
            pids.append(launch(self.stack, *self.prefix, program("second"), peer, "--file", self.directory / name))
            options += [f"--{name}", peer]
        if self.setup.children:
            options += ["--children", self.setup.children]
        elif three_files or not peer_ports:
            options += ["--file", self.directory / "first"]
        pids.append(launch(self.stack, *self.prefix, program("echo"), address(port), *options))
        return Contender(pids, [port])

    def serve(self, kind: str, binary: Path | None = None) -> Contender:
        """One server or an ensemble."""
        rig = rigs.Rig(kind, self.setup.servers, self.directory, settings=dict(self.setup.settings))
        self.stack.callback(rig.close)
        members = re.findall(r":(\d+):(\d+):participant", rig.servers[0].config_file.read_text())
        self._add_delays([int(port) for ports in members for port in ports])
        for server in rig.servers:
            server.command[:1] = [*self.prefix, str(binary or server.command[0])]
        rig.start()
        if kind == "zookeeper":
            generator.report(*WARM_UP, "--seconds", WARM_UP_S_PER_JVM * self.setup.servers, "--server", rig.address)
        return Contender(rig.pids, [server.port for server in rig.servers], rig)


@contextlib.contextmanager
def contenders(setup: Setup, before: Path | None, *, zookeeper: bool) -> Iterator[dict[str, Contender]]:
    """Runs all that take turns."""
    with contextlib.ExitStack() as stack:
        # The limits start first, because an ensemble has ports that look free.
        found = {LIMIT: Host(stack, setup).limit()}
        # With delays, it hardly matters that the servers share a disk.
        if setup.servers == 3 and not setup.fsync_ms:
            found[THREE_FILES] = Host(stack, setup).limit(three_files=True)
        found[OURS] = Host(stack, setup).serve("ostler")
        if before:
            found[BEFORE] = Host(stack, setup).serve("ostler", before)
        if zookeeper:
            found[ZOOKEEPER] = Host(stack, setup).serve("zookeeper")
        yield found


def ratio(measured: Measured, row: Row, figure: Figure, other: str) -> str:
    """Ostler's figure as a multiple of the other's: the median of the rounds, since loads in the same round meet the same noise."""
    ours, theirs = ([tables.value(report, figure.path) for report in measured.get((row, name), [])] for name in (OURS, other))
    ratios = [own / base for own, base in zip(ours, theirs, strict=False) if own is not None and base]
    if not ratios:
        return ""
    middle = f"{statistics.median(ratios):.2f}"
    return f"{middle} ({min(ratios):.2f} to {max(ratios):.2f})" if other == BEFORE and len(ratios) > 1 else middle


def table(measured: Measured) -> str:
    """A line for each figure, and a column for each contender that was measured."""
    names = sorted({name for _, name in measured}, key=COLUMNS.index)
    others = [name for name in names if name not in (THREE_FILES, OURS)]
    body = []
    for row in dict.fromkeys(row for row, _ in measured):
        for line, figure in enumerate(row.figures):
            cells = [tables.cell(figure, measured.get((row, name), [])) for name in names]
            body.append(["" if line else row.label, figure.name, *cells, *(ratio(measured, row, figure, other) for other in others)])
    return str(tables.with_notes(markdown(["load", "figure", *names, *(f"{OURS} / {other}" for other in others)], body, text_columns=2)))


def when_warm(row: Row, contender: Contender, seconds: float) -> Report:
    """Runs a load, and repeats it while a JVM is still compiling."""
    if not contender.rig:
        return row.load(contender, seconds)
    for _ in range(ATTEMPTS):
        report: Report = contender.rig.with_compiler_cores(lambda: row.load(contender, seconds))
        if report["compiler_cores"] <= tables.COMPILER_CORES:
            break
    return report


def measure(rows: list[Row], rounds: int, seconds: float, before: Path | None = None, *, zookeeper: bool = True) -> Measured:
    """All rows. The contenders take turns, and who goes first changes from round to round."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    measured: Measured = {}
    for setup in dict.fromkeys(row.setup for row in rows):
        turns = [(row, number) for row in rows if row.setup == setup for number in range(rounds)]
        for on_same_servers in [[turn] for turn in turns] if setup.fresh else [turns]:
            with contenders(setup, before, zookeeper=zookeeper) as found:
                names = list(found)
                for row, number in on_same_servers:
                    toolchain.note(f"{row.name}, round {number + 1}")
                    first = number % len(names)
                    for name in names[first:] + names[:first]:
                        measured.setdefault((row, name), []).append(when_warm(row, found[name], seconds))
    return measured
