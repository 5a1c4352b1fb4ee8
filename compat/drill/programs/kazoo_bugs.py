"""Small applications on kazoo, each with one common bug. The argument names the application."""

import os
import sys
import threading
import time
from typing import Any

from kazoo.client import KazooClient, KazooState  # type: ignore[import-not-found]
from kazoo.exceptions import KazooException  # type: ignore[import-not-found]


def connect(**options: object) -> Any:
    client = KazooClient(os.environ["OSTLER_SERVERS"], **options)
    client.start()
    return client


def registers_once() -> None:
    connect().create("/workers/me", ephemeral=True, makepath=True)


def watches_once() -> None:
    """Renews the watch after each change, but not after a new connection."""
    client = connect()
    client.ensure_path("/config")

    def changed(event: Any = None) -> None:
        if event is None or event.type == "CHANGED":
            print(client.get("/config", watch=changed))

    changed()


def retries_sequential() -> None:
    client = connect()
    for number in range(sys.maxsize):
        client.retry(client.create, "/jobs/job-", f"job {number}".encode(), sequence=True, makepath=True)
        time.sleep(0.5)


def client_per_error() -> None:
    """Replaces its client after each failed request, without stopping the old one."""
    client = connect()
    while True:
        try:
            client.ensure_path("/status")
            client.set("/status", str(time.time()).encode())
        except KazooException:
            client = connect()
        time.sleep(0.2)


def client_per_check() -> None:
    while True:
        print(connect().exists("/maintenance"))
        time.sleep(1)


def no_delay() -> None:
    """Wants to be back as soon as possible."""
    connect(connection_retry={"max_tries": -1, "delay": 0, "backoff": 1})


def gives_up() -> None:
    connect(connection_retry={"max_tries": 2}).DataWatch("/config", print)


def exits_on_disconnect() -> None:
    connect().add_listener(lambda state: os._exit(1) if state != KazooState.CONNECTED else None)


def unhandled_error() -> None:
    client = connect()
    client.ensure_path("/status")
    while True:
        client.set("/status", str(time.time()).encode())
        time.sleep(0.5)


def thread_dies() -> None:
    """Only the thread that writes ends with the error; the process keeps running."""
    threading.Thread(target=unhandled_error).start()


if __name__ == "__main__":
    globals()[sys.argv[1].replace("-", "_")]()
    while True:
        time.sleep(60)
