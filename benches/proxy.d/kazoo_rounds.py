"""kazoo's part of benches/proxy: `kazoo_rounds.py SERVERS TIMEOUT_MS`. benches/lib/survival.py describes the output.

In each round one session reads and watches every znode, and writes some of them in the same pipeline. Another session writes the rest.
The versions of the znodes then show how often each write was applied, and which events were due.
"""

from __future__ import annotations

import collections
import os
import select
import sys
import threading
import time
from typing import Any

from kazoo.client import KazooClient  # type: ignore[import-not-found]
from kazoo.exceptions import KazooException  # type: ignore[import-not-found]
from kazoo.protocol.states import Callback, EventType, KazooState  # type: ignore[import-not-found]

ZNODES, OWN = 8, 4
PAUSE_S = 0.01


def say(line: str) -> None:
    """Prints a line in one piece, from any thread."""
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def connect(servers: str, timeout_ms: int) -> Any:
    """A client that reports its sessions and the loss of its connection."""
    client = KazooClient(servers, timeout=timeout_ms / 1000, connection_retry={"max_tries": -1, "max_delay": 1})
    client.add_listener(lambda state: say(f"session {client.client_id[0]:#x}" if state == KazooState.CONNECTED else f"noticed {state}"))
    client.start(timeout=60)
    return client


def outcome(request: Any) -> Any:
    """The reply, or None if the request has failed."""
    try:
        return request.get()
    except KazooException as error:
        say(f"noticed {type(error).__name__}")
        return None


def synchronize(client: Any) -> None:
    """Returns once the client's server has every earlier write."""
    while outcome(client.sync_async("/")) is None:
        time.sleep(PAUSE_S)


def read_versions(client: Any, paths: list[str]) -> list[int]:
    """The current versions. The watchers of all events up to them have run on return."""
    while True:
        synchronize(client)
        stats = [outcome(request) for request in [client.exists_async(path) for path in paths]]
        if None not in stats:
            drained = threading.Event()
            client.handler.dispatch_callback(Callback("watch", drained.set, ()))
            drained.wait()
            return [stat.version for stat in stats]


def main() -> None:
    """Runs rounds until the input ends."""
    watching, other = (connect(sys.argv[1], int(sys.argv[2])) for _ in range(2))
    paths = [watching.create("/kazoo-", sequence=True) for _ in range(ZNODES)]
    synchronize(other)
    events: collections.Counter[str] = collections.Counter()
    counts = dict.fromkeys(("writes", "twice", "events", "missed", "repeated", "wrong"), 0)
    versions = [0] * ZNODES

    def on_event(event: Any) -> None:
        if event.type != EventType.NONE:
            events[event.path] += 1

    say("started")
    while not select.select([sys.stdin], [], [], PAUSE_S)[0]:
        reads, writes = [], []
        for index, path in enumerate(paths):
            reads.append(watching.get_async(path, on_event))
            if index < OWN:
                writes.append(watching.set_async(path, b"x"))
        reads = [outcome(request) for request in reads]
        writes += [other.set_async(path, b"x") for path in paths[OWN:]]
        writes = [outcome(request) for request in writes]
        synchronize(other)
        found = read_versions(watching, paths)
        for path, read, written, before, after in zip(paths, reads, writes, versions, found, strict=False):
            applied, fired = after - before, events.pop(path, 0)
            is_due = read is not None and applied > 0
            counts["writes"] += written is not None
            counts["twice"] += applied > 1
            counts["events"] += is_due
            counts["missed"] += is_due and fired == 0
            counts["repeated"] += fired > (applied > 0)
            counts["wrong"] += read is not None and read[1].version != before
            counts["wrong"] += written is not None and (applied < 1 or written.version != before + 1)
        versions = found
        say("progress")
    for name, count in counts.items():
        say(f"{name}: {count}")


if __name__ == "__main__":
    main()
