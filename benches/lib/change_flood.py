"""A direct client that changes znodes at a fixed rate. Its requests are encoded once, so that it leaves the CPU to the servers."""

from __future__ import annotations

import contextlib
import itertools
import socket
import struct
import threading
import time
from collections.abc import Iterator, Sequence

CHANGES_PER_S = 50_000
CHANGES_PER_MULTI = 1_000
ZNODES = 10_000
CREATE, SET_DATA, MULTI = 1, 5, 14
TIMEOUT_S = 5


def _sized(content: bytes) -> bytes:
    return struct.pack(">i", len(content)) + content


def _multis(operation: int, after_data: bytes) -> list[bytes]:
    """The requests that apply an operation to every znode."""
    header = struct.pack(">i?i", operation, False, -1)
    writes = [header + _sized(b"/flood-%d" % number) + _sized(bytes(20)) + after_data for number in range(ZNODES)]
    bodies = (b"".join(writes[first : first + CHANGES_PER_MULTI]) for first in range(0, ZNODES, CHANGES_PER_MULTI))
    return [_sized(struct.pack(">ii", 1, MULTI) + body + struct.pack(">i?i", -1, True, -1)) for body in bodies]


class Flood:
    """`changes` counts the acknowledged changes."""

    def __init__(self, ports: Sequence[int]) -> None:
        self.changes = 0
        self.started = time.monotonic()
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._run, args=(ports,), daemon=True)
        self.thread.start()

    def rate(self) -> float:
        """Changes per second so far."""
        return self.changes / (time.monotonic() - self.started)

    def close(self) -> None:
        """Ends the load."""
        self.stopping.set()
        self.thread.join()

    def _run(self, ports: Sequence[int]) -> None:
        open_acl = struct.pack(">ii", 1, 31) + _sized(b"world") + _sized(b"anyone")
        creates, sets = _multis(CREATE, open_acl + struct.pack(">i", 0)), _multis(SET_DATA, struct.pack(">i", -1))
        for port in itertools.cycle(ports):
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), TIMEOUT_S) as connection:
                self._send(connection, itertools.chain(creates, itertools.cycle(sets)))
            if self.stopping.wait(0.01):
                return

    def _send(self, connection: socket.socket, multis: Iterator[bytes]) -> None:
        def call(request: bytes) -> bytes:
            connection.sendall(request)
            if len(length := replies.read(4)) < 4:
                raise ConnectionError
            return replies.read(int.from_bytes(length, "big"))

        with connection.makefile("rb") as replies:
            call(_sized(struct.pack(">iqiq", 0, 0, TIMEOUT_S * 1000, 0) + _sized(bytes(16))))
            due = time.monotonic()
            while not self.stopping.wait(max(0.0, due - time.monotonic())):
                # The first result of a multi that has failed has the type -1.
                if call(next(multis))[16:20] != struct.pack(">i", -1):
                    self.changes += CHANGES_PER_MULTI
                    due += CHANGES_PER_MULTI / CHANGES_PER_S
