"""The floods of `benches/fairness`, as encoded requests."""

from __future__ import annotations

import os
import struct
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

# An operation code and its body.
Request = tuple[int, bytes]
CREATE, DELETE, GET_DATA, SET_DATA, GET_CHILDREN, MULTI, AUTH, ADD_WATCH, REMOVE_RECURSIVE, CLOSE = 1, 2, 4, 5, 8, 14, 100, 106, 503, -11
PING = 11
# Operations in a multi that builds or deletes a subtree.
BATCH = 1000


def encode(*values: int | str | bytes) -> bytes:
    """Encodes ints, strings and buffers as jute does."""
    parts = (value.encode() if isinstance(value, str) else value for value in values)
    return b"".join(struct.pack(">i", part) if isinstance(part, int) else struct.pack(">i", len(part)) + part for part in parts)


def frames(requests: list[Request]) -> bytes:
    """Frames the requests, with xids from 1."""
    return b"".join(encode(encode(xid, code) + body) for xid, (code, body) in enumerate(requests, 1))


def create(path: str, flags: int = 0, size: int = 0) -> Request:
    """Creates a znode with incompressible data that is open to all."""
    return CREATE, encode(path, os.urandom(size), 1, 31, "world", "anyone", flags)


def write(path: str, size: int = 100) -> Request:
    """Sets incompressible data."""
    return SET_DATA, encode(path, os.urandom(size), -1)


def read(path: str, code: int = GET_DATA, *, watches: bool = False) -> Request:
    """Reads a znode's data or children."""
    return code, encode(path) + bytes([watches])


def watch(path: str) -> Request:
    """Adds a persistent watch."""
    return ADD_WATCH, encode(path, 0)


def delete(path: str) -> Request:
    """Deletes a znode of any version."""
    return DELETE, encode(path, -1)


def multi(operations: list[Request]) -> Request:
    """Applies all operations or none."""
    return MULTI, b"".join(struct.pack(">i?i", code, code == -1, -1) + body for code, body in [*operations, (-1, b"")])


def children(operation: Callable[[str], Request], parent: str, count: int) -> list[Request]:
    """Multis that apply an operation to `count` children."""
    return [multi([operation(f"{parent}/child-{n}") for n in range(first, first + BATCH)]) for first in range(0, count, BATCH)]


@dataclass(frozen=True)
class Script:
    """What is sent once before a flood, and what the flood repeats."""

    repeated: list[Request]
    set_up: list[Request] = field(default_factory=list)


def _small_writes(root: str, _kind: str) -> Script:
    # Many frames, so that one system call sends many.
    return Script([write(root)] * 1024)


def _multis(root: str, _kind: str) -> Script:
    return Script([multi([operation(f"{root}/{n}") for operation in (create, delete) for n in range(7500)])])


def _recursive_deletes(root: str, kind: str) -> Script:
    top, count = f"{root}/t", 50_000
    # ZooKeeper lacks the operation. Its `deleteall` sends multis.
    remove = [*children(delete, top, count), delete(top)] if kind == "zookeeper" else [(REMOVE_RECURSIVE, encode(top, count + 1))]
    return Script([create(top), *children(create, top, count), *remove])


def _listings(root: str, _kind: str) -> Script:
    return Script([read(root, GET_CHILDREN)] * 16, children(create, root, 50_000))


@dataclass(frozen=True)
class Flood:
    """A kind of flood. Its connections and watchers are divided among the flooded servers, at least one for each."""

    label: str
    # From the flood's znode and the kind of server.
    script: Callable[[str, str], Script]
    connections: int
    outstanding: int
    watchers: int = 0
    mode: str = "flood"
    # Whether its rate counts passes through the script instead of requests.
    counts_passes: bool = False
    # Whether the writers use only the first of the flooded servers, and the watchers only the last.
    is_split: bool = False


FLOODS = {
    "small": Flood("writes of 100 bytes", _small_writes, 6, 1000),
    "large": Flood("writes of 1 MB", lambda root, _: Script([write(root, 1_000_000)]), 3, 16),
    "multis": Flood("multis of 15,000 operations", _multis, 3, 4),
    "deletes": Flood("recursive deletes of 50,000 znodes", _recursive_deletes, 1, 64, counts_passes=True),
    "listings": Flood("listings of 50,000 children", _listings, 6, 16),
    "watches": Flood("writes that 300 sessions watch", _small_writes, 3, 64, watchers=300),
    "remote-watches": Flood("writes that 1,000 sessions watch on another server", _small_writes, 1, 1000, watchers=1000, is_split=True),
    "sessions": Flood("new sessions", lambda *_: Script([]), 48, 1, mode="sessions"),
    "connections": Flood("writes on 1,000 connections", _small_writes, 1000, 16),
    "auth": Flood("addauth requests", lambda *_: Script([(AUTH, encode(0, "digest", "user:password"))] * 1024), 48, 1000),
}
