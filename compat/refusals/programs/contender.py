"""`contender.py lock|election` executes the commands that contenders.py describes, with kazoo."""

import os
import sys
import threading

from kazoo.client import KazooClient  # type: ignore[import-not-found]
from kazoo.exceptions import ZookeeperError  # type: ignore[import-not-found]


def report(event: str) -> None:
    # One system call, because kazoo's threads report too.
    os.write(sys.stdout.fileno(), f"{event}\n".encode())


def on_state(state: str) -> None:
    if state == "SUSPENDED":
        report("disconnected")
    elif state == "LOST":
        report("error the session is lost")


def acquire(client: KazooClient, path: str, closing: threading.Event) -> None:
    def hold() -> None:
        report("holds")
        closing.wait()

    try:
        if sys.argv[1] == "election":
            client.Election(path, "contender").run(hold)
        else:
            with client.Lock(path, "contender"):
                hold()
    except Exception as error:
        report(f"error {error!r}")


def write(client: KazooClient, path: str, size: int) -> int:
    try:
        client.set(path, bytes(size))
    except ZookeeperError as error:
        return int(error.code)
    return 0


def session(servers: str, timeout_ms: str, path: str) -> None:
    client = KazooClient(servers, timeout=int(timeout_ms) / 1000)
    client.add_listener(on_state)
    client.start()
    report(f"opened {client.client_id[0] % 2**64:x}")
    closing = threading.Event()
    recipe = threading.Thread(target=acquire, args=(client, path, closing), daemon=True)
    while (words := input().split()) != ["close"]:
        if words == ["acquire"]:
            report("acquiring")
            recipe.start()
        else:
            report(f"written {write(client, path, int(words[1]))}")
    closing.set()
    if recipe.is_alive():
        recipe.join()
    client.remove_listener(on_state)
    client.stop()
    client.close()
    report("closed")


if __name__ == "__main__":
    for line in sys.stdin:
        session(*line.split()[1:])
