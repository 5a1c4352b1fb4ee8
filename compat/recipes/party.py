"""kazoo's part in a case: party.py HOST:PORT CASE PATH ROUNDS PARTIES"""

import sys
import threading
import time

from kazoo.client import KazooClient
from kazoo.recipe.lock import Lock

# Threads of each party that contend.
CONTENDERS = 2


class CuratorLock(Lock):
    """A lock with Curator's names."""

    _NODE_NAME = "lock-"
    _EXCLUDE_NAMES = ["lock-"]


def visit(client, path, kind, limit=1000):
    """Leaves a witness while inside, and looks who else is. A writer (`w`) must be alone."""
    inside = path + "-inside"
    mine = client.create(f"{inside}/{kind}-", ephemeral=True, sequence=True, makepath=True)
    there = client.get_children(inside)
    if len(there) > limit or (len(there) > 1 and any(name.startswith("w") for name in there)):
        raise AssertionError(f"inside at the same time: {there}")
    time.sleep(0.001)
    client.delete(mine)


def mark(client, path):
    """Says that one more has come this far."""
    client.create(path + "/", sequence=True, makepath=True)


def marks(client, path):
    client.sync(path)
    return len(client.get_children(path))


def meet(client, path, count):
    """Waits until so many have come this far."""
    mark(client, path)
    while marks(client, path) < count:
        time.sleep(0.01)


def expect(what, found, expected):
    if found != expected:
        raise AssertionError(f"{what}: {found}, not {expected}")


def work(client, case, path, rounds, contenders):
    """What one contender does."""

    def repeat(recipe, kind="w", limit=1000):
        for _ in range(rounds):
            with recipe():
                visit(client, path, kind, limit)

    if case == "lock":
        repeat(lambda: CuratorLock(client, path))
    elif case == "lock-kazoo":
        repeat(lambda: client.Lock(path))
    elif case == "lock-kazoo-patterns":
        repeat(lambda: client.Lock(path, extra_lock_patterns=["lock-"]))
    elif case == "read-write-kazoo":
        repeat(lambda: client.ReadLock(path), "r")
        repeat(lambda: client.WriteLock(path))
    elif case == "semaphore-kazoo":
        repeat(lambda: client.Semaphore(path, max_leases=2), "s", 2)
    elif case in ("election-kazoo", "election-selector"):
        for _ in range(rounds):
            election = client.Election(path, "kazoo")
            if case == "election-selector":
                election.lock = CuratorLock(client, path, "kazoo")
            election.run(visit, client, path, "w")
    elif case == "double-barrier":
        for number in range(rounds):
            here = f"{path}/{number}"
            barrier = client.DoubleBarrier(here, contenders)
            mark(client, here + "-before")
            barrier.enter()
            expect("entered", marks(client, here + "-before"), contenders)
            # kazoo's enter waits forever if another member begins to leave before it has listed the members.
            meet(client, here + "-entered", contenders)
            mark(client, here + "-after")
            barrier.leave()
            expect("left", marks(client, here + "-after"), contenders)
    elif case == "counter":
        counter = client.Counter(path, support_curator=True)
        for _ in range(rounds):
            counter += 1
        meet(client, path + "-done", contenders)
        expect("sum", counter.value, rounds * contenders)
    elif case == "queue-kazoo":
        queue = client.LockingQueue(path)
        for _ in range(rounds):
            queue.put(b"job")
        for _ in range(rounds):
            expect("entry", queue.get(), b"job")
            expect("consumed", queue.consume(), True)
        meet(client, path + "-done", contenders)
        expect("left over", marks(client, path + "/entries"), 0)
    else:
        raise AssertionError(f"no case {case} here")


def main():
    connect, case, path, rounds, parties = sys.argv[1:]
    client = KazooClient(hosts=connect)
    client.start()
    contenders = CONTENDERS * int(parties)
    problems = []

    def contender():
        try:
            meet(client, path + "-ready", contenders)
            work(client, case, path, int(rounds), contenders)
        except Exception as error:
            problems.append(f"{type(error).__name__}: {error}")

    threads = [threading.Thread(target=contender, daemon=True) for _ in range(CONTENDERS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    client.stop()
    print(*(problems or ["done"]), sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
