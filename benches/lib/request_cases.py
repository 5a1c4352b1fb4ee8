"""The cases of `benches/requests`: every request of ZooKeeper's protocol, apart from logins by SASL and `reconfig`."""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import TYPE_CHECKING

import floods
from floods import Script, create, delete, encode, multi, read

if TYPE_CHECKING:
    from collections.abc import Callable

EXISTS, GET_ACL, SET_ACL, SYNC, GET_CHILDREN2, CHECK, CREATE2, CHECK_WATCHES, REMOVE_WATCHES = 3, 6, 7, 9, 12, 13, 15, 17, 18
CREATE_CONTAINER, CREATE_TTL, MULTI_READ, SET_WATCHES, GET_EPHEMERALS, COUNT_CHILDREN, SET_WATCHES2, WHO_AM_I = (
    19,
    21,
    22,
    101,
    103,
    104,
    105,
    107,
)
EPHEMERAL, CONTAINER, WITH_TTL = 1, 4, 5
ANY_WATCH = 3
FUTURE_ZXID = struct.pack(">q", 1 << 62)

WORDS = [
    "conf",
    "cons",
    "crst",
    "dirs",
    "dump",
    "envi",
    "gtmk",
    "hash",
    "isro",
    "mntr",
    "ruok",
    "srst",
    "srvr",
    "stat",
    "wchc",
    "wchp",
    "wchs",
]


@dataclass(frozen=True)
class Case:
    """Requests that are repeated in one session. `script` gets the path of a new znode and one of the sizes."""

    label: str
    unit: str
    sizes: tuple[int, int]
    script: Callable[[str, int], Script]


def names(root: str, count: int) -> list[str]:
    """Returns the paths of so many children."""
    return [f"{root}/child-{number}" for number in range(count)]


def in_multis(operations: list[floods.Request]) -> list[floods.Request]:
    """Combines the operations of a set-up."""
    return [multi(operations[first : first + floods.BATCH]) for first in range(0, len(operations), floods.BATCH)]


def _with_children(root: str, count: int, *repeated: floods.Request, flags: int = 0) -> Script:
    return Script(list(repeated), in_multis([create(path, flags) for path in names(root, count)]))


def _set_acl(root: str, entries: int) -> floods.Request:
    others = (encode(1, "ip", f"10.0.0.{number}") for number in range(1, entries))
    return SET_ACL, encode(root, entries, 31, "world", "anyone") + b"".join(others) + encode(-1)


def _creates(code: int, flags: int = 0, suffix: bytes = b"") -> Callable[[str, int], Script]:
    return lambda root, size: Script([(code, create(f"{root}/a", flags, size)[1] + suffix), delete(f"{root}/a")])


def _set_watches(code: int, lists: int) -> Callable[[str, int], Script]:
    return lambda root, count: _with_children(root, count, (code, FUTURE_ZXID + encode(count, *names(root, count), *[0] * (lists - 1))))


def _at_depth(*requests: Callable[[str], floods.Request]) -> Callable[[str, int], Script]:
    def script(root: str, depth: int) -> Script:
        paths = [root + "/level" * level for level in range(1, depth + 1)]
        return Script([request(paths[-1]) for request in requests], [create(path) for path in paths])

    return script


def _writes(root: str, count: int) -> Script:
    paths = names(root, count // 2)
    return Script([multi([(CHECK, encode(root, -1)), *map(create, paths), *map(delete, paths)])])


def _reads(root: str, count: int) -> Script:
    return _with_children(root, count, (MULTI_READ, multi([read(path) for path in names(root, count)])[1]))


def _ephemerals(root: str, count: int) -> Script:
    script = _with_children(root, count - 10, (GET_EPHEMERALS, encode(f"{root}/wanted")), flags=EPHEMERAL)
    return Script(script.repeated, [*script.set_up, *(create(f"{root}/wanted-{number}", EPHEMERAL) for number in range(10))])


BYTES, LEVELS, CHILDREN = ("bytes", (100, 100_000)), ("levels", (1, 100)), ("children", (10, 10_000))
CASES = (
    Case("getData", *BYTES, lambda root, size: Script([read(root)], [floods.write(root, size)])),
    Case("setData", *BYTES, lambda root, size: Script([floods.write(root, size)])),
    Case("create, delete", *BYTES, _creates(floods.CREATE)),
    Case("create2 of an ephemeral, delete", *BYTES, _creates(CREATE2, EPHEMERAL)),
    Case("createContainer, delete", *BYTES, _creates(CREATE_CONTAINER, CONTAINER)),
    Case("createTTL, delete", *BYTES, _creates(CREATE_TTL, WITH_TTL, struct.pack(">q", 60_000))),
    Case("exists", *LEVELS, _at_depth(lambda path: read(path, EXISTS))),
    Case("sync", *LEVELS, _at_depth(lambda path: (SYNC, encode(path)))),
    Case("getData with a watch, setData", *LEVELS, _at_depth(lambda path: read(path, watches=True), floods.write)),
    Case(
        "addWatch, checkWatches, removeWatches",
        *LEVELS,
        _at_depth(
            floods.watch, lambda path: (CHECK_WATCHES, encode(path, ANY_WATCH)), lambda path: (REMOVE_WATCHES, encode(path, ANY_WATCH))
        ),
    ),
    Case("getChildren", *CHILDREN, lambda root, count: _with_children(root, count, read(root, floods.GET_CHILDREN))),
    Case("getChildren2", *CHILDREN, lambda root, count: _with_children(root, count, read(root, GET_CHILDREN2))),
    Case("getAllChildrenNumber", *CHILDREN, lambda root, count: _with_children(root, count, (COUNT_CHILDREN, encode(root)))),
    Case("getEphemerals that returns 10", "ephemerals", (100, 10_000), _ephemerals),
    Case("getACL", "entries", (1, 100), lambda root, count: Script([(GET_ACL, encode(root))], [_set_acl(root, count)])),
    Case("setACL", "entries", (1, 100), lambda root, count: Script([_set_acl(root, count)])),
    Case("multi", "writes", (10, 1_000), _writes),
    Case("multiRead", "reads", (10, 1_000), _reads),
    Case("setWatches", "paths", (10, 1_000), _set_watches(SET_WATCHES, 3)),
    Case("setWatches2", "paths", (10, 1_000), _set_watches(SET_WATCHES2, 5)),
    Case("addauth", "bytes", (10, 1_000), lambda _, size: Script([(floods.AUTH, encode(0, "digest", "user:" + "x" * size))])),
    Case(
        "ping, whoAmI",
        "identities",
        (1, 10),
        lambda _, count: Script(
            [(floods.PING, b""), (WHO_AM_I, b"")], [(floods.AUTH, encode(0, "digest", f"user{number}:x")) for number in range(1, count)]
        ),
    ),
)
