"""A ClickHouse server that is killed with -9 while it holds a lock, and starts again."""

from __future__ import annotations

import contextlib
import re
import socket
import struct
import subprocess
import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    Start = Callable[[str, str, Path], subprocess.Popen[bytes]]

# The lock of a KeeperMap table that is being removed: an ephemeral znode.
LOCK = b"/dropped/lock"
# Sessions live so long without their clients: much longer than a statement takes.
SESSION_MS = 60_000
# Less than that, so that no lock is free because a session has expired.
LIMIT_S = SESSION_MS / 1000 - 10
START_LIMIT_S = 120
SESSION_ZNODE = re.compile(rb"/sessions/zookeeper/([-0-9a-f]{36})")
UUID = b"5b1c6cf6-5d0c-4d5a-9a3e-c0ffee000001"


class Relay:
    """Stands between ClickHouse and a server, and gives ClickHouse a UUID.

    A ClickHouse server has one in its data directory. The Python package has another one in each process of this test.
    """

    def __init__(self, server: str, uuid: bytes, *, holds: bool) -> None:
        """With `holds` nothing more is passed on once ClickHouse has asked for the lock."""
        host, port = server.rsplit(":", 1)
        self.server = (host, int(port))
        self.uuid = self.own_uuid = uuid
        self.holds = holds
        self.is_holding = False
        # The server has answered that the lock is there.
        self.locked = threading.Event()
        self.listener = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self._accept, daemon=True).start()

    @property
    def address(self) -> str:
        """Where ClickHouse connects to."""
        return f"127.0.0.1:{self.listener.getsockname()[1]}"

    def _accept(self) -> None:
        while True:
            client, _ = self.listener.accept()
            server = socket.create_connection(self.server)
            for forward, source, sink in ((self._ask, client, server), (self._answer, server, client)):
                threading.Thread(target=self._forward, args=(forward, source, sink), daemon=True).start()

    def _ask(self, frame: bytes) -> bytes:
        if self.is_holding:
            return b""
        self.is_holding = self.holds and LOCK in frame
        if found := SESSION_ZNODE.search(frame):
            self.own_uuid = found[1]
        return frame.replace(self.own_uuid, self.uuid)

    def _answer(self, frame: bytes) -> bytes:
        if self.is_holding and LOCK in frame:
            self.locked.set()
        return frame.replace(self.uuid, self.own_uuid)

    def _forward(self, forward: Callable[[bytes], bytes], source: socket.socket, sink: socket.socket) -> None:
        frames = source.makefile("rb")
        with contextlib.suppress(OSError, struct.error):
            while length := frames.read(4):
                sink.sendall(forward(length + frames.read(struct.unpack(">i", length)[0])))
        for end in (source, sink):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


def run(servers: list[str], start: Start, reason: Callable[[Path], str], work: Path) -> str:
    """Runs the case. `start` runs statements in a process of their own: NAME, SERVER, DIRECTORY. `reason` says why one has failed.

    Returns the reason of a failure, or nothing.
    """
    relay = Relay(servers[0], UUID, holds=True)
    killed = start("drop_map_table", relay.address, work / "killed")
    is_locked = relay.locked.wait(START_LIMIT_S)
    killed.kill()
    killed.wait()
    if not is_locked:
        return "ClickHouse has taken no lock"
    # It removes what is left of the old table before it creates another one, and needs the lock for that.
    relay = Relay(servers[-1], UUID, holds=False)
    directory = work / "started"
    process = start("create_map_table", relay.address, directory)
    try:
        process.wait(LIMIT_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
    return "" if process.returncode == 0 else f"the lock is still there: {reason(directory)}"
