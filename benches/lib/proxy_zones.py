"""The servers of a proxy's sessions, while the server of its zone fails and returns."""

from __future__ import annotations

import collections
import contextlib
import socket
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import flooding
import floods
import survival
import toolchain
from rigs import Rig
from session_proxy import SessionProxy

SESSIONS = 60
# That of each server. The proxy is in the first.
ZONES = ("a", "b", "c")
ROUND_TRIP_S = 0.001
# The proxy considers a move of each session every 3 s.
STEADY_S = 10.0
REQUEST_INTERVAL_S = 0.2
PING = floods.encode(floods.encode(flooding.PING_XID, 11))


@dataclass
class Stage:
    """The sessions in each zone after an event, and the time that they took to get there."""

    event: str
    sessions: list[int]
    seconds: float | None


class DisconnectedError(Exception):
    """A client has lost its connection to the proxy."""


def _forward(source: socket.socket, target: socket.socket) -> None:
    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            time.sleep(ROUND_TRIP_S / 2)
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def _relay(listener: socket.socket, port: int) -> None:
    with contextlib.suppress(OSError):
        while True:
            ends = (listener.accept()[0], socket.create_connection(("127.0.0.1", port)))
            for direction in (ends, ends[::-1]):
                threading.Thread(target=_forward, args=direction, daemon=True).start()


@contextlib.contextmanager
def _distant(port: int) -> Iterator[str]:
    """The address of a relay that adds `ROUND_TRIP_S` on the way to a port."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=_relay, args=(listener, port), daemon=True).start()
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def _exchange(connections: list[socket.socket], frame: bytes) -> None:
    """Sends a frame on each connection, and reads the replies."""
    try:
        for connection in connections:
            connection.sendall(frame)
        for connection in connections:
            with connection.makefile("rb") as replies:
                if not replies.read(int.from_bytes(replies.read(4), "big")):
                    raise DisconnectedError
    except OSError as error:
        raise DisconnectedError from error


def _stages(rig: Rig, connections: list[socket.socket], has_zone: bool) -> Iterator[Stage]:
    def work() -> list[int]:
        _exchange(connections, PING)
        counts = collections.Counter(survival.places(rig).values())
        return [counts[server.myid] for server in rig.servers]

    def stage(event: str, goal: int | None) -> Stage:
        """Works until the proxy's zone has `goal` sessions, and then for `STEADY_S`."""
        begun = time.monotonic()
        while goal is not None and ((counts := work())[0], sum(counts)) != (goal, SESSIONS):
            if time.monotonic() > begun + survival.LIMIT_S:
                raise toolchain.SetupError(f"{event}: the zones still have {counts} sessions")
            time.sleep(REQUEST_INTERVAL_S)
        reached = time.monotonic()
        while time.monotonic() < reached + STEADY_S:
            work()
            time.sleep(REQUEST_INTERVAL_S)
        return Stage(event, work(), None if goal is None else reached - begun)

    own = rig.servers[0]
    yield stage("start", None)
    if has_zone:
        own.kill()
        yield stage("kill -9 in zone a", 0)
        own.start()
        yield stage("its restart", SESSIONS)


def run(directory: Path, has_zone: bool) -> list[Stage]:
    """Runs three servers, and a proxy with sessions that never reconnect."""
    with contextlib.ExitStack() as stack:
        rig = stack.enter_context(contextlib.closing(Rig("ostler", len(ZONES), directory)))
        for server, zone in zip(rig.servers, ZONES, strict=False):
            server.config_file.write_text(f"{server.config_file.read_text()}ostler.availabilityZone={zone}\n")
        rig.start()
        addresses = [rig.servers[0].address, *(stack.enter_context(_distant(server.port)) for server in rig.servers[1:])]
        # Discovery would bypass the relays.
        options = ["--no-discovery", *(["--zone", ZONES[0]] if has_zone else [])]
        proxy = SessionProxy(",".join(addresses), directory / "proxy.log", options)
        stack.callback(proxy.kill)
        proxy.start()
        connections = [stack.enter_context(socket.create_connection(("127.0.0.1", proxy.port), survival.LIMIT_S)) for _ in range(SESSIONS)]
        _exchange(connections, flooding.HANDSHAKE)
        return list(_stages(rig, connections, has_zone))
