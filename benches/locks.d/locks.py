"""What benches/locks has kazoo do, the same as `locks.rs`:

locks.py HOST:PORT HOST:PORT TIMES
"""

from __future__ import annotations

import json
import os
import statistics
import sys
import threading
import time
import traceback
from concurrent.futures import Future, ThreadPoolExecutor

from kazoo.client import KazooClient  # type: ignore[import-not-found]

WATCHED = "/watched"
# Its own: the other clients leave containers, and kazoo does not make a path again that was cleaned away.
ROOT = "/kazoo"
BATCH = 20
PAUSE_S = 0.004


class Client:
    """One of the two."""

    def __init__(self, server: str) -> None:
        self.kazoo = KazooClient(server)
        self.kazoo.start()
        self.thread = ThreadPoolExecutor(1)
        # An election is a lock with a function to call.
        self.locks = {"lock": self.kazoo.Lock(f"{ROOT}/lock"), "election": self.kazoo.Election(f"{ROOT}/election").lock}

    def win(self, what: str) -> Future[float]:
        """When it has it."""

        def win() -> float:
            self.locks[what].acquire()
            return time.perf_counter()

        return self.thread.submit(win)

    def watch(self) -> Future[float]:
        """When it has the event of the next write."""
        event = threading.Event()
        self.kazoo.get(WATCHED, watch=lambda _: event.set())

        def wait() -> float:
            event.wait()
            return time.perf_counter()

        return self.thread.submit(wait)

    def give(self, what: str) -> float:
        """Writes, or gives away what it has. When that began."""
        begun = time.perf_counter()
        if what == "event":
            self.kazoo.set(WATCHED, b"")
        else:
            self.locks[what].release()
        return begun


def batch(what: str, clients: list[Client]) -> list[float]:
    """How long it takes from one to the other, in seconds."""
    times = []
    if what != "event":
        clients[0].win(what).result()
    for number in range(1, BATCH + 1):
        giver, taker = clients[(number + 1) % 2], clients[number % 2]
        arrives = taker.watch() if what == "event" else taker.win(what)
        # If it has failed, that is told below.
        while what != "event" and not arrives.done() and len(giver.kazoo.get_children(f"{ROOT}/{what}")) < 2:
            time.sleep(PAUSE_S)
        time.sleep(PAUSE_S)
        begun = giver.thread.submit(giver.give, what)
        times.append(arrives.result() - begun.result())
    if what != "event":
        clients[BATCH % 2].give(what)
    return times


def main() -> None:
    """Prints the medians, in microseconds."""
    clients = [Client(server) for server in sys.argv[1:3]]
    clients[0].kazoo.ensure_path(WATCHED)
    clients[1].kazoo.sync(WATCHED)
    found: dict[str, list[float]] = {"event": [], "lock": [], "election": []}
    # The first batch is to warm up.
    for number in range(-(-int(sys.argv[3]) // BATCH) + 1):
        for what, times in found.items():
            latest = batch(what, clients)
            if number > 0:
                times += latest
    print(json.dumps({what: statistics.median(times) * 1e6 for what, times in found.items()}), flush=True)
    for client in clients:
        client.kazoo.stop()
        client.thread.shutdown()


if __name__ == "__main__":
    try:
        main()
    except Exception:
        traceback.print_exc()
        # The clients' threads would go on.
        os._exit(1)
