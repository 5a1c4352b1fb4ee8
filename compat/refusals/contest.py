"""The steps that all contenders of a case take together.

Each contender has a lock of its own, which a rival holds at first. A contender that watches its rival has therefore got past a
create, a read and a watch. One that fails a step takes no part in the later ones, and the others go on.
"""

from __future__ import annotations

import time
from collections.abc import Callable

import jute
from causes import ROOT
from contenders import Contender
from libraries import LIBRARIES
from service import Service

# For a step that needs no timeout to pass. It covers the start of six JVMs on a busy machine.
STEP_LIMIT_S = 40


class Contest:
    def __init__(self, service: Service, contenders: list[Contender], timeout_s: float) -> None:
        self.service = service
        self.timeout_s = timeout_s
        self._contenders = contenders
        self._rivals: dict[str, str] = {}
        assert service.probe.create(ROOT) == 0
        for contender in contenders:
            library = LIBRARIES[contender.name]
            flags = jute.SEQUENTIAL if library.queues else jute.PERSISTENT
            assert service.probe.create(contender.path) == 0
            assert service.probe.create(f"{contender.path}/{library.rival}", b"rival", flags) == 0
            [self._rivals[contender.name]] = service.probe.owners(contender.path)

    @property
    def remaining(self) -> list[Contender]:
        return [contender for contender in self._contenders if not contender.failure]

    def require(self, condition: Callable[[Contender], object], otherwise: str, within_s: float = 0) -> None:
        deadline = time.monotonic() + within_s
        waiting = self.remaining
        while (waiting := [each for each in waiting if not each.failure and not condition(each)]) and time.monotonic() < deadline:
            time.sleep(0.1)
        for contender in waiting:
            contender.fail(otherwise)

    def command(self, command: str, answer: str, contenders: list[Contender] | None = None) -> None:
        addressed = self.remaining if contenders is None else contenders
        for contender in addressed:
            contender.send(command)
        self.require(lambda each: each not in addressed or each.times(answer), f"no answer to `{command}`", STEP_LIMIT_S)

    def open(self, contenders: list[Contender] | None = None) -> None:
        for contender in self.remaining if contenders is None else contenders:
            contender.open(self.service.address, self.timeout_s)
        self.require(lambda each: each.times("opened"), "got no session", STEP_LIMIT_S)

    def let_all_create(self) -> None:
        """Removes the rival where it would make the contender's create fail with NODEEXISTS, which needs no room."""
        for contender in self.remaining:
            if not LIBRARIES[contender.name].queues:
                assert self.service.probe.delete(self._rivals.pop(contender.name)) == 0

    def has_advanced(self, contender: Contender) -> bool:
        """Whether it watches its rival or, if it has none, holds the lock."""
        if contender.name not in self._rivals:
            return bool(contender.times("holds"))
        return contender.session in self.service.watchers(self._rivals[contender.name])

    def require_undisturbed(self) -> None:
        self.require(lambda each: not each.times("disconnected", "retries"), "lost its connection")

    def win(self) -> None:
        """Each contender queues up, gets its lock when the rival leaves and not before, and owns it with its first session."""
        probe = self.service.probe
        self.require(self.has_advanced, "did not recover", STEP_LIMIT_S)
        self.require(lambda each: each.name not in self._rivals or not each.times("holds"), "got the lock while its rival held it")
        for rival in self._rivals.values():
            assert probe.delete(rival) == 0, "a rival could not leave"
        self.require(lambda each: each.times("holds"), "did not get the lock after its rival left", STEP_LIMIT_S)
        self.require(
            lambda each: [owner for owner in probe.owners(each.path).values() if owner] == [each.session],
            "the lock does not have exactly one ephemeral znode, of the contender's first session",
        )
