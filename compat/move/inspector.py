"""A short-lived session of the super user on one server."""

from __future__ import annotations

import jute
import trees
from differential.play import Server

# Its index in Stat.
EPHEMERAL_OWNER = 7


class Inspector(Server):
    """Sees every write that was acknowledged before it connected."""

    def __init__(self, port: int) -> None:
        super().__init__("inspector", ("127.0.0.1", port))

    def __enter__(self) -> Inspector:
        return self

    def __exit__(self, error: object, *_: object) -> None:
        with self.control.connection.socket:
            if error is None:
                self.ask("closeSession", [])

    def ask(self, operation: str, body: list[bytes]) -> None:
        trees.ask(self, self.control, operation, body)

    def sync(self) -> None:
        self.ask("sync", jute.buffer("/"))

    def change(self, path: str) -> None:
        self.ask("setData", jute.buffer(path) + jute.buffer("changed") + jute.i32(-1))

    def create(self, path: str, data: bytes = b"") -> None:
        self.ask("create", trees.create_body(path, data))

    def fill(self, megabytes: int) -> None:
        for number in range(megabytes):
            self.create(f"/large-{number}", bytes(1_000_000))

    def owner(self, path: str) -> int:
        """The session of an ephemeral znode; 0 if there is none."""
        _, error, stat = self.request(self.control, "exists", jute.buffer(path) + jute.boolean(False))
        return 0 if error else int(trees.STAT.unpack(stat)[EPHEMERAL_OWNER])
