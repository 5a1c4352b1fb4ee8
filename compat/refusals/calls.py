"""Makes one call for each library, operation and route. Each call has its own session and its own znodes.

A caller program executes each line in a thread of its own, and answers with SESSION and the result:

    SESSION OPERATION PATH PADDING SIZE ENTRIES

    operation   result
    open        SESSION_ID_IN_HEX LOST_CONNECTIONS. PATH is the connection string, and SIZE the timeout in ms
    state       the same
    ephemeral   0 CREATED_PATH, or the error
    owner       0 EPHEMERAL_OWNER_IN_HEX DATA_LENGTH from a getData, or the error
    any other   ZooKeeper's error code, or a text if the library has none

The path is extended by PADDING bytes. The data has SIZE bytes; for `auth` it is the user's name. The ACL is world:anyone and ENTRIES
times `auth`. A multi has two creates, and a read sets a watch if it can. `opcodeN` sends that opcode with the body of a delete.

SESSION is a number. A suffix, as in `7.15`, is repeated in the answer and distinguishes concurrent calls. At any time a program may
report `SESSION.state` with `connected`, `disconnected` or `expired`. testing/faults uses these programs too.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from itertools import product

from causes import ROOT
from contenders import Contender
from contest import STEP_LIMIT_S
from probe import CONNECTIONLOSS, OPERATIONTIMEOUT
from service import Service

CREATES = ["create", "create2", "createContainer", "createTTL", "multi"]
WRITES = [*CREATES, "setData", "setACL", "delete"]
WATCHES = ["exists", "getData", "getChildren", "getChildren2", "addWatch"]
READS = [*WATCHES, "getACL", "sync", "getAllChildrenNumber", "getEphemerals", "multiRead"]
# check outside a multi, deleteContainer, createSession, and one that does not exist.
UNSUPPORTED = ["opcode13", "opcode20", "opcode-10", "opcode999"]

_COMMON = ["create", "multi", "setData", "setACL", "delete", "exists", "getData", "getChildren2", "getACL", "auth"]
# One for each type of completion, whose replies libzookeeper decodes separately from those of synchronous calls.
_C_ASYNC = ["create", "create2", "setData", "setACL", "multi", "getData", "getChildren", "getChildren2", "getACL"]
# What each library can send. libzookeeper removes only watches that it has, and Java's client does not send an empty multi.
OFFERED = {
    "c": [*_COMMON, "create2", "createContainer", "createTTL", "emptyMulti", "reconfig", "getChildren", "sync"]
    + [f"{operation}-async" for operation in _C_ASYNC],
    "go": [*_COMMON, "createContainer", "createTTL", "emptyMulti", "reconfig", "sync"],
    "java-3.9": [*WRITES, *READS, *UNSUPPORTED, "auth", "reconfig", "checkWatches", "removeWatches", "multi-async"],
    "kazoo-2.11": [*_COMMON, *UNSUPPORTED, "create2", "emptyMulti", "reconfig", "getChildren", "sync"],
    "node": [*_COMMON, *UNSUPPORTED, "emptyMulti"],
}
# libzookeeper returns ZOPERATIONTIMEOUT if it has closed a silent connection itself.
LOST = (CONNECTIONLOSS, OPERATIONTIMEOUT)


def forms(library: str, operations: Collection[str]) -> list[str]:
    return [form for form in OFFERED[library] if form.removesuffix("-async") in operations]


@dataclass
class Call:
    caller: Contender
    # The operation, with a suffix for the asynchronous form.
    form: str
    route: str
    number: int
    directory: str
    session: str = ""
    # The Stats of its znodes before the call.
    before: tuple[bytes, bytes] = (b"", b"")
    failure: str = ""

    @property
    def name(self) -> str:
        return f"{self.caller.name}.{self.form}.{self.route}"

    @property
    def operation(self) -> str:
        return self.form.removesuffix("-async")

    @property
    def answer(self) -> str | None:
        return self.caller.latest.get(str(self.number))

    def has_returned(self, codes: Collection[int]) -> bool:
        return self.answer in [str(code) for code in codes]

    def send(self, operation: str, path: str = "/", padding: int = 0, size: int = 0, entries: int = 0) -> None:
        self.caller.latest.pop(str(self.number), None)
        self.caller.send(f"{self.number} {operation} {path} {padding} {size} {entries}")

    def start(self, padding: int = 0, size: int = 0, entries: int = 0) -> None:
        self.send(self.form, f"{self.directory}/{'new' if self.operation in CREATES else 'old'}", padding, size, entries)

    def fail(self, reason: str) -> None:
        self.failure = self.failure or reason


class Calls:
    """The steps that the calls of a case take together. One that fails a step takes no part in the later ones."""

    def __init__(self, service: Service, callers: list[Contender], operations: Collection[str], timeout_s: float) -> None:
        self.service = service
        self.timeout_s = timeout_s
        self._addresses = {"direct": service.servers[0].address, "proxy": service.address}
        self.all: list[Call] = []
        for caller in callers:
            for form, route in product(forms(caller.name, operations), self._addresses):
                # Longer than the paths that a connection can watch without memory.
                self.all.append(Call(caller, form, route, len(self.all), f"{ROOT}/{len(self.all):0300}"))

    def create_znodes(self) -> None:
        for path in (ROOT, *(call.directory + child for call in self.all for child in ("", "/old"))):
            code = self.service.probe.create(path)
            assert code == 0, f"a create of the set-up returned {code}"
        for call in self.all:
            call.before = self._stats(call)

    @property
    def remaining(self) -> list[Call]:
        return [call for call in self.all if not call.failure]

    def open(self) -> None:
        for call in self.step("open", lambda call: call.send("open", self._addresses[call.route], size=int(self.timeout_s * 1000))):
            call.session = str(call.answer).split()[0]

    def log_in(self, name_bytes: int) -> None:
        self.expect(self.step("auth", lambda call: call.send("auth", size=name_bytes)), lambda _: [0], "auth")

    def in_turn(self, start: Callable[[Call], None], codes: Callable[[Call], Collection[int]]) -> None:
        """Makes the calls of one form at a time, so that the first failure names the call that has ended a program."""
        for form in dict.fromkeys(call.form for call in self.all):
            self.expect(self.step(form, start, [call for call in self.remaining if call.form == form]), codes)

    def step(self, what: str, start: Callable[[Call], None], calls: list[Call] | None = None) -> list[Call]:
        calls = self.remaining if calls is None else calls
        for call in calls:
            start(call)
        return self.answered(what, calls)

    def answered(self, what: str, calls: list[Call], within_s: float = STEP_LIMIT_S) -> list[Call]:
        deadline = time.monotonic() + within_s
        while any(call.answer is None and not call.caller.failure for call in calls) and time.monotonic() < deadline:
            time.sleep(0.02)
        for call in self.remaining:
            if call.caller.failure:
                call.fail(f"{call.caller.failure} during {what}")
        self.require(lambda call: call.answer is not None, f"{what} hangs", calls)
        return [call for call in calls if not call.failure]

    def expect(self, calls: list[Call], codes: Callable[[Call], Collection[int]], what: str = "the call") -> None:
        for call in calls:
            if not call.has_returned(codes(call)):
                call.fail(f"{what} returned {call.answer} instead of {' or '.join(map(str, codes(call)))}")

    def require(self, condition: Callable[[Call], object], otherwise: str, calls: Iterable[Call] | None = None) -> None:
        for call in self.remaining if calls is None else calls:
            if not call.failure and not condition(call):
                call.fail(otherwise)

    def has_written(self, call: Call) -> bool:
        return self._stats(call) != call.before

    def require_unwritten(self) -> None:
        self.require(lambda call: not self.has_written(call), "the refused write was executed")

    def require_working_sessions(self, may_reconnect: bool = False) -> None:
        """The first session of each call can still write and read."""

        def write(call: Call) -> None:
            call.send("setData", call.directory)

        pending, deadline = self.step("the next write", write), time.monotonic() + STEP_LIMIT_S
        while may_reconnect and (pending := [call for call in pending if call.has_returned(LOST)]) and time.monotonic() < deadline:
            time.sleep(0.1)
            pending = self.step("the next write", write, pending)
        self.expect(self.remaining, lambda _: [0], "the next write")
        self.expect(self.step("the next read", lambda call: call.send("getACL", call.directory)), lambda _: [0], "the next read")
        self.step("state", lambda call: call.send("state"))
        self.require(lambda call: str(call.answer).split()[0] == call.session, "lost its session")
        self.require(lambda call: may_reconnect or str(call.answer).split()[1] == "0", "lost its connection")

    def close(self) -> None:
        self.step("close", lambda call: call.send("close"))

    def _stats(self, call: Call) -> tuple[bytes, bytes]:
        return self.service.probe.stat(call.directory), self.service.probe.stat(f"{call.directory}/old")
