"""Clients that write while they hold a lock, an ephemeral znode and a watch, and the count of what they lose."""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress

from hosts import Deployment
from inspector import Inspector
from move_commands import perform
from stock_clients import LIBRARIES, SESSION_TIMEOUT_MS, Client
from waiting import wait_for

WRITE_INTERVAL_S = 0.02
EVENT_LIMIT_S = 20


class Writer:
    """One client's share. It writes until its program ends."""

    def __init__(self, client: Client, root: str, inspector: Inspector) -> None:
        self.client, self.root = client, root
        self.acknowledged: list[str] = []
        self.longest_pause_s = 0.0
        self.watches = 0
        for path in ("", "/writes", "/lock"):
            client.require("create", self.root + path)
        client.require("ephemeral", f"{self.root}/ephemeral")
        client.require("lock", f"{self.root}/lock")
        inspector.sync()
        [self.lock] = inspector.children(f"{self.root}/lock")
        self.session = client.session
        self.set_watch()
        threading.Thread(target=self._write, daemon=True).start()

    def _write(self) -> None:
        number, last = 0, time.monotonic()
        with suppress(OSError):
            while True:
                number += 1
                if self.client.attempt("create", f"{self.root}/writes/{number}"):
                    self.longest_pause_s, last = max(self.longest_pause_s, time.monotonic() - last), time.monotonic()
                    self.acknowledged.append(str(number))
                time.sleep(WRITE_INTERVAL_S)

    def set_watch(self) -> None:
        self.watches += 1
        self.watched = f"{self.root}/watched-{self.watches}"
        self.client.require("create", self.watched)
        self.client.require("watch", self.watched)

    def has_session(self) -> bool:
        """Whether the original session still writes. The first acknowledgement may be from before this call."""
        enough = len(self.acknowledged) + 2
        with suppress(TimeoutError):
            wait_for("writes", lambda: len(self.acknowledged) >= enough, SESSION_TIMEOUT_MS / 1000)
        return len(self.acknowledged) >= enough and self.client.session == self.session

    def has_watch(self, inspector: Inspector) -> bool:
        """Whether the watch fires now, and has not fired before."""
        before = self.client.events
        inspector.change(self.watched)
        with suppress(TimeoutError):
            wait_for("an event", lambda: self.client.events > before, EVENT_LIMIT_S)
        return before + 1 == self.client.events == self.watches

    def lost_znodes(self, inspector: Inspector) -> Counter[str]:
        acknowledged = set(self.acknowledged)
        inspector.sync()
        return Counter(
            writes=len(acknowledged.difference(inspector.children(f"{self.root}/writes"))),
            ephemerals=int(inspector.owner(f"{self.root}/ephemeral") != self.session),
            locks=int(inspector.owner(f"{self.root}/lock/{self.lock}") != self.session),
        )


class Workload:
    """Ends with the deployment."""

    def __init__(self, deployment: Deployment, libraries: Sequence[str] = LIBRARIES) -> None:
        self.deployment, self.zxid = deployment, 0
        self.writers: list[Writer] = []
        self.add(*libraries)

    def add(self, *libraries: str) -> None:
        clients = [Client(library, self.deployment) for library in libraries]
        with Inspector(self.deployment.hosts[0].port) as inspector:
            for client in clients:
                self.writers.append(Writer(client, f"/{client.library}-{len(self.writers)}", inspector))

    def verify(self, after: str) -> None:
        """Fails if a client has lost anything on any server, or if the zxid has decreased."""
        lost = {writer: Counter(sessions=int(not writer.has_session())) for writer in self.writers}
        for host in self.deployment.hosts:
            with Inspector(host.port) as inspector:
                assert inspector.settled > self.zxid, f"after {after}: the zxid went from {self.zxid:#x} to {inspector.settled:#x}"
                self.zxid = inspector.settled
                for writer in self.writers:
                    lost[writer] |= writer.lost_znodes(inspector)
        with Inspector(self.deployment.hosts[0].port) as inspector:
            for writer, counts in lost.items():
                if counts["sessions"] or not writer.has_watch(inspector):
                    counts["watches"] += 1
        losses = [f"{writer.root} {dict(counts)} (last answer: {writer.client.answer})" for writer, counts in lost.items() if counts]
        assert not losses, f"lost after {after}: {'; '.join(losses)}"
        for writer in self.writers:
            writer.set_watch()

    def survive(self, *verbs: str) -> None:
        """Runs commands of `ostler move`, and verifies after each."""
        for verb in verbs:
            perform(self.deployment, verb)
            self.verify(verb)

    def summary(self) -> str:
        writes = sum(len(writer.acknowledged) for writer in self.writers)
        pause_s = max(writer.longest_pause_s for writer in self.writers)
        return f"{len(self.writers)} sessions, {writes} acknowledged writes, longest pause {pause_s:.1f} s"
