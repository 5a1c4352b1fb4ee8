"""Runs floods and a quiet client against servers, with the generator in `fairness.d`."""

from __future__ import annotations

import contextlib
import itertools
import json
import signal
import socket
import statistics
import threading
import time
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import client_programs
import floods
import toolchain

if TYPE_CHECKING:
    from collections.abc import Iterable

WORK = toolchain.WORK / "fairness"
SOURCE = Path(__file__).resolve().parent.parent / "fairness.d" / "replay.c"
# For a reply during set-up, and for a generator's sessions.
LIMIT_S = 60
NUMBERS = itertools.count()
# Of a new session with a timeout of 30 s.
HANDSHAKE = floods.encode(floods.encode(0, 0, 0, 30_000, 0, 0, bytes(16)) + b"\0")
PING_XID = -2
THROTTLED = floods.encode(-127)


class ThrottledError(toolchain.SetupError):
    """The server refused a request for lack of memory or disk space."""


def _generator() -> Path:
    def build(directory: Path) -> None:
        toolchain.run([toolchain.tool("gcc"), "-std=gnu23", "-O2", "-Wall", SOURCE, "-o", directory / "replay", "-lm"])

    return Path(toolchain.once(WORK / "generator", SOURCE.read_text(), build)) / "replay"


def call(port: int, requests: Iterable[floods.Request]) -> list[float]:
    """Sends requests one at a time in a new session. Returns the milliseconds that the handshake and each of them took."""
    times = []
    with socket.create_connection(("127.0.0.1", port), LIMIT_S) as connection, connection.makefile("rb") as replies:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for request in itertools.chain([None], requests, [(floods.CLOSE, b"")]):
            frame = floods.frames([request]) if request else HANDSHAKE
            begun = time.perf_counter()
            connection.sendall(frame)
            # Release 0.5.0 sends unsolicited ping replies during a long command.
            is_ping = request is not None and request[0] == floods.PING
            while (reply := replies.read(int.from_bytes(replies.read(4), "big"))).startswith(floods.encode(PING_XID)) and not is_ping:
                pass
            times.append((time.perf_counter() - begun) * 1000)
            if not reply:
                raise toolchain.SetupError("the server closed the connection during set-up")
            if request and (any(reply[12:16]) or (request[0] == floods.MULTI and reply[16:20] == floods.encode(-1))):
                error = ThrottledError if THROTTLED in (reply[12:16], reply[21:25]) else toolchain.SetupError
                raise error(f"operation {request[0]} failed during set-up; its reply starts with {reply[:32].hex()}")
    return times[:-1]


def new_znode(port: int, parent: str = "") -> str:
    """Creates a znode with an unused name."""
    path = f"{parent}/f{next(NUMBERS)}"
    call(port, [floods.create(path)])
    return path


def largest_command_ms(flood: floods.Flood, kind: str, port: int) -> float:
    """The latency of a flood's slowest request on idle servers: the median of three passes."""
    root = new_znode(port)
    script = flood.script(root, kind)
    call(port, script.set_up)
    with Clients() as clients:
        clients.watch(root, port, "127.0.0.1", flood.watchers)
        passes = [call(port, list(dict.fromkeys(script.repeated))) for _ in range(3)]
    handshake, *requests = (statistics.median(times) for times in zip(*passes, strict=False))
    return float(max(requests, default=handshake))


@dataclass
class Generator:
    """A running generator and its latest figures."""

    program: client_programs.Program
    figures: dict[str, Any]
    requests_per_unit: int = 1

    def percentile(self, operation: int, share: float) -> float:
        """Of an operation's latencies in milliseconds; infinite without any."""
        latencies = sorted(ms for code, ms in self.figures["latencies_ms"] if code == operation) or ["inf"]
        return float(latencies[int(len(latencies) * share)])


def rate(generators: list[Generator]) -> float:
    """Their units of work per second."""
    return float(sum(generator.figures["rate"] / generator.requests_per_unit for generator in generators))


class Clients(contextlib.ExitStack):
    """Generators that run until the `with` is over."""

    def __init__(self) -> None:
        super().__init__()
        self.generators: list[Generator] = []

    def start(self, mode: str, requests: list[floods.Request], *arguments: str | int) -> Generator:
        """Starts a generator, and returns once it has its sessions. `replay.c` describes the modes and arguments."""
        binary, file = _generator(), WORK / f"frames-{next(NUMBERS)}"
        log = file.with_suffix(".log")
        file.write_bytes(floods.frames(requests))
        for temporary in (file, log):
            self.callback(temporary.unlink, missing_ok=True)
        program = self.enter_context(client_programs.Program([str(word) for word in (binary, mode, file, *arguments)], log))
        limit = threading.Timer(LIMIT_S, program.process.kill)
        limit.start()
        try:
            program.hear()
        finally:
            limit.cancel()
        self.generators.append(Generator(program, {}))
        return self.generators[-1]

    def watch(self, path: str, port: int, source: str, sessions: int) -> None:
        """Starts sessions that watch a znode."""
        if sessions:
            self.start("watch", [floods.watch(path)], source, port, sessions, 1)

    def flood(self, flood: floods.Flood, kind: str, top: str, ports: list[int], source: str) -> list[Generator]:
        """Starts a flood below the znode `top`, with one generator for each server."""
        ports, watched = (ports[:1], ports[-1:]) if flood.is_split else (ports, ports)
        # All watchers watch the same znode.
        scripts = [flood.script(top if flood.watchers else new_znode(port, top), kind) for port in ports]
        for port, script in zip(ports, scripts, strict=False):
            call(port, script.set_up)
        for port in watched:
            self.watch(top, port, source, flood.watchers // len(watched))
        started = []
        for index, (port, script) in enumerate(zip(ports, scripts, strict=False)):
            connections = max(1, (flood.connections + index) // len(ports))
            started.append(self.start(flood.mode, script.repeated, source, port, connections, flood.outstanding))
            started[-1].requests_per_unit = len(script.repeated) if flood.counts_passes else 1
        return started

    def quiet(self, path: str, port: int, source: str, outstanding: int) -> Generator:
        """Starts one session that writes a znode, and then reads and watches it four times."""
        return self.start("quiet", [floods.write(path), *[floods.read(path, watches=True)] * 4], source, port, 1, outstanding)

    def measure(self, seconds: float) -> None:
        """Warms up for a quarter of the time, and then renews the figures of all generators."""
        for duration in (seconds / 4, seconds):
            time.sleep(duration)
            self.renew()

    def renew(self) -> int:
        """Fetches each generator's figures since the last call. Returns the number of replies in that time."""
        for generator in self.generators:
            generator.program.go_on()
        for generator in self.generators:
            generator.figures = json.loads(generator.program.hear())
        return sum(generator.figures["completed"] for generator in self.generators)

    def set_paused(self, *, paused: bool) -> None:
        """Suspends or continues the generators. Their sessions survive for 30 s."""
        for generator in self.generators:
            generator.program.process.send_signal(signal.SIGSTOP if paused else signal.SIGCONT)

    def failures(self) -> str:
        """What has failed since the generators started."""
        figures = [generator.figures for generator in self.generators]
        found = [f"{each['failed']:,} requests failed (code {each['error']})" for each in figures if each["failed"]]
        if lost := sum(each["lost"] for each in figures):
            found.append(f"{lost:,} connections lost")
        return ", ".join(found)
