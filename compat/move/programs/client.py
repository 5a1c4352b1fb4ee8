"""`client.py SERVERS TIMEOUT_MS` executes the commands that stock_clients.py describes."""

import sys
from collections.abc import Callable
from typing import Any

from kazoo.client import KazooClient  # type: ignore[import-not-found]
from kazoo.exceptions import KazooException  # type: ignore[import-not-found]


def main() -> None:
    timeout_s = int(sys.argv[2]) / 1000
    # The default delay between attempts grows beyond the session timeout.
    client = KazooClient(sys.argv[1], timeout=timeout_s, connection_retry={"max_tries": -1, "max_delay": 1})
    client.start(timeout_s)
    changes = set()

    def count(_: bytes, stat: Any) -> None:
        if stat.version:
            changes.add(stat.mzxid)

    commands: dict[str, Callable[[str], object]] = {
        "create": client.create,
        "ephemeral": lambda path: client.create(path, ephemeral=True),
        "lock": lambda path: client.Lock(path).acquire(),
        # kazoo drops plain watches when it loses a connection.
        "watch": lambda path: client.DataWatch(path, count),
    }
    session = client.client_id
    for command, path in map(str.split, sys.stdin):
        try:
            commands[command](path)
            session = client.client_id or session
            print("ok", session[0], len(changes), flush=True)
        except KazooException as error:
            print("error", type(error).__name__, flush=True)


if __name__ == "__main__":
    main()
