"""Applications on kazoo that write as the leader or under a lock, correct and faulty. The argument names the application."""

import contextlib
import os
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from kazoo.client import KazooClient, KazooState  # type: ignore[import-not-found]
from kazoo.exceptions import KazooException  # type: ignore[import-not-found]

NAME = str(os.getpid())
PAUSE_S = 0.3

client = KazooClient(os.environ["OSTLER_SERVERS"])
interrupted = threading.Event()


def repeat(step: Callable[[], object]) -> None:
    while True:
        with contextlib.suppress(KazooException):
            step()
        time.sleep(PAUSE_S)


def in_background(step: Callable[[], object]) -> None:
    threading.Thread(target=repeat, args=[step], daemon=True).start()


def write() -> None:
    client.set("/app/schedule", NAME.encode())


def contend(lead: Callable[[Any], object]) -> None:
    """Takes the lock again whenever `lead` has returned."""

    def step() -> None:
        with (lock := client.Lock("/app/lock", NAME)):
            interrupted.clear()
            if client.connected and client.exists(f"{lock.path}/{lock.node}"):
                lead(lock)

    repeat(step)


def work_until_interrupted(_lock: Any) -> None:
    while not interrupted.wait(PAUSE_S):
        write()


def leader() -> None:
    contend(work_until_interrupted)


def leader_with_heartbeats() -> None:
    """Every replica writes next to the leader's znode."""
    in_background(lambda: client.set("/app/heartbeat", NAME.encode()))
    leader()


def idle_leader() -> None:
    """All replicas write alike, whichever leads."""
    in_background(write)
    contend(lambda _lock: interrupted.wait())


def watching_standby() -> None:
    """Like Patroni: every replica registers, and a standby reports its lag and creates the leader's znode only if that is missing."""
    member = f"/app/members/m{NAME}"

    def changed(_event: Any) -> None:
        print("the leader has changed")

    def step() -> None:
        if not client.exists(member):
            client.create(member, ephemeral=True, makepath=True)
        if not client.exists("/app/primary", watch=changed):
            client.create("/app/primary", NAME.encode(), ephemeral=True)
        if client.get("/app/primary")[0] == NAME.encode():
            write()
        else:
            client.set(member, b"streaming")

    # A race for the first leadership would reveal the lock.
    time.sleep(int(os.environ["OSTLER_REPLICA"]) - 1)
    repeat(step)


def fenced_leader() -> None:
    """Never stops its worker, but each write depends on the lock's znode."""

    def lead(lock: Any) -> None:
        node = f"{lock.path}/{lock.node}"

        def fenced_write() -> None:
            transaction = client.transaction()
            transaction.check(node, 0)
            transaction.set_data("/app/schedule", NAME.encode())
            transaction.commit()

        in_background(fenced_write)
        interrupted.wait()

    contend(lead)


def leader_keeps_working(work: Callable[[], None] = write) -> None:
    """Joins the election again, but never stops its worker."""

    def lead(_lock: Any) -> None:
        in_background(work)
        interrupted.wait()

    contend(lead)


def slow_leader_keeps_working() -> None:
    """As above, with a write every four seconds."""

    def slow_write() -> None:
        write()
        time.sleep(4 - PAUSE_S)

    leader_keeps_working(slow_write)


def batches() -> None:
    def batch(_lock: Any) -> None:
        for _ in range(8):
            if not interrupted.wait(PAUSE_S):
                write()

    contend(batch)


def batches_keep_writing() -> None:
    """Retries each write of a batch, also in a new session."""

    def batch(_lock: Any) -> None:
        for _ in range(8):
            time.sleep(PAUSE_S)
            client.retry(write)

    contend(batch)


if __name__ == "__main__":
    client.add_listener(lambda state: interrupted.set() if state != KazooState.CONNECTED else None)
    client.start()
    for path in ("/app/schedule", "/app/heartbeat"):
        client.ensure_path(path)
    globals()[sys.argv[1].replace("-", "_")]()
