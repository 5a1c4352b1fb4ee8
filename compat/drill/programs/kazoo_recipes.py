"""kazoo's recipes, used as documented. Each argument names a recipe; two clients run all of them."""

import os
import sys
import threading
import time
import uuid
from collections.abc import Callable
from typing import Any

from kazoo.client import KazooClient, KazooState  # type: ignore[import-not-found]
from kazoo.exceptions import KazooException  # type: ignore[import-not-found]
from kazoo.recipe.cache import TreeCache  # type: ignore[import-not-found]


def repeat(step: Callable[[], object], pause_s: float = 0.5) -> None:
    def loop() -> None:
        while True:
            try:
                step()
            except KazooException as error:
                print(repr(error), file=sys.stderr)
            time.sleep(pause_s)

    threading.Thread(target=loop, daemon=True).start()


def interruptions(client: Any) -> threading.Event:
    """An event that is set whenever the connection is suspended or lost."""
    event = threading.Event()
    client.add_listener(lambda state: event.set() if state != KazooState.CONNECTED else None)
    return event


def hold_briefly(make: Callable[[], Any]) -> None:
    guard = make()

    def step() -> None:
        with guard:
            time.sleep(0.3)

    repeat(step)


def lock(client: Any, path: str, name: str) -> None:
    hold_briefly(lambda: client.Lock(path, name))


def semaphore(client: Any, path: str, name: str) -> None:
    hold_briefly(lambda: client.Semaphore(path, name, max_leases=1))


def election(client: Any, path: str, name: str) -> None:
    interrupted, contest = interruptions(client), client.Election(path, name)

    def lead() -> None:
        interrupted.clear()
        if client.connected:
            interrupted.wait()

    repeat(lambda: contest.run(lead))


def party(client: Any, path: str, name: str) -> None:
    # Party does not join again by itself.
    interrupted = interruptions(client)
    member = client.Party(path, name)

    def step() -> None:
        interrupted.clear()
        member.join()
        interrupted.wait()

    repeat(step)


def keep_writing(client: Any, path: str) -> None:
    client.ensure_path(path)
    repeat(lambda: client.set(path, str(time.time()).encode()))


def watches(client: Any, path: str, name: str) -> None:
    keep_writing(client, f"{path}/{name}")
    client.DataWatch(f"{path}/{name}", lambda _data, _stat: None)
    client.DataWatch(f"{path}/missing", lambda _data, _stat: None)
    client.ChildrenWatch(path, lambda _children: None)


def tree(client: Any, path: str, name: str) -> None:
    keep_writing(client, f"{path}/{name}")
    TreeCache(client, path).start()


def queue(client: Any, path: str, name: str) -> None:
    jobs = client.Queue(path)
    repeat(lambda: jobs.put(f"{name} {time.time()}".encode()) if name == "a" else jobs.get())


def locking_queue(client: Any, path: str, name: str) -> None:
    jobs = client.LockingQueue(path)
    repeat(lambda: jobs.put(f"{name} {time.time()}".encode()) if name == "a" else jobs.get(timeout=2) and jobs.consume())


def recovering_queue(client: Any, path: str, name: str) -> None:
    """A LockingQueue that is replaced after each interruption, which may have left it with a lock or a job that it never gives up."""
    jobs, interrupted = client.LockingQueue(path), interruptions(client)

    def unlock() -> None:
        for job in client.get_children(f"{path}/taken"):
            if client.get(f"{path}/taken/{job}")[0] == jobs.id:
                client.delete(f"{path}/taken/{job}")

    def step() -> None:
        nonlocal jobs
        if interrupted.is_set():
            client.retry(unlock)
            interrupted.clear()
            jobs = client.LockingQueue(path)
        if jobs.get(timeout=2):
            jobs.consume()

    if name == "a":
        locking_queue(client, path, name)
    else:
        repeat(step)


def counter(client: Any, path: str, _name: str) -> None:
    count = client.Counter(path)
    # The pause must be well above the time that a retry takes on a busy machine.
    repeat(lambda: count + 1, pause_s=1.5)


def counter_without_retry(client: Any, path: str, _name: str) -> None:
    def step() -> None:
        data, stat = client.get(path)
        client.set(path, b"%d" % (int(data or 0) + 1), stat.version)

    client.ensure_path(path)
    repeat(step)


def counter_with_ids(client: Any, path: str, name: str) -> None:
    """Retries, unless the id of the increment shows that it was applied."""

    def add(increment: bytes) -> None:
        while client.get(f"{path}/{name}")[0] != increment:
            data, stat = client.get(path)
            transaction = client.transaction()
            transaction.set_data(path, b"%d" % (int(data or 0) + 1), stat.version)
            transaction.set_data(f"{path}/{name}", increment)
            transaction.commit()

    client.ensure_path(f"{path}/{name}")
    repeat(lambda: client.retry(add, uuid.uuid4().bytes))


def timestamp(client: Any, path: str, _name: str) -> None:
    """Sends the same requests as Counter, but a retry does no harm."""
    client.ensure_path(path)
    repeat(lambda: client.retry(lambda: client.set(path, str(time.time()).encode(), client.get(path)[1].version)))


def main() -> None:
    for name in "ab":
        client = KazooClient(os.environ["OSTLER_SERVERS"])
        client.start()
        for recipe in sys.argv[1:]:
            globals()[recipe](client, f"/{recipe}", name)
    threading.Event().wait()


if __name__ == "__main__":
    main()
