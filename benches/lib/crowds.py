"""Opens sessions that each create an ephemeral znode, and then lose their connection."""

from __future__ import annotations

import collections
import socket
import struct

import floods
import toolchain

AT_ONCE = 1_000
EPHEMERAL = 1
LIMIT_S = 60
# The connection ends with a reset, so that its port is free at once.
RESET = struct.pack("ii", 1, 0)


def abandon(ports: list[int], parent: str, sessions: int, timeout_ms: int) -> None:
    """Leaves sessions behind on the servers in turn."""
    body = floods.encode(0, 0, 0, timeout_ms, 0, 0, bytes(16)) + b"\0"
    handshake = floods.encode(body)
    opening: collections.deque[socket.socket] = collections.deque()
    for number in range(sessions):
        connection = socket.socket()
        connection.settimeout(LIMIT_S)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
        connection.connect(("127.0.0.1", ports[number % len(ports)]))
        connection.sendall(handshake + floods.frames([floods.create(f"{parent}/{number:07}", EPHEMERAL)]))
        opening.append(connection)
        if len(opening) == AT_ONCE:
            _finish(opening.popleft())
    while opening:
        _finish(opening.popleft())


def _finish(connection: socket.socket) -> None:
    with connection, connection.makefile("rb") as replies:
        _response, reply = (replies.read(int.from_bytes(replies.read(4), "big")) for _ in range(2))
    if reply[12:16] != bytes(4):
        raise toolchain.SetupError(f"a session of the crowd could not create its znode; the reply starts with {reply[:16].hex()!r}")
