"""writer.py NAME: a kazoo client that creates znodes until the file `stop` appears, and then verifies them and its session.

The working directory has its credentials, which it reads again for each connection. It prints a line for each event.
"""

from __future__ import annotations

import itertools
import sys
import time
from pathlib import Path

from kazoo.client import KazooClient  # type: ignore[import-not-found]
from kazoo.exceptions import ConnectionLoss  # type: ignore[import-not-found]

SERVERS = "zk1:2281,zk2:2281,zk3:2281"
# The manual's recommendation.
SESSION_TIMEOUT_S = 30
PAUSE_S = 0.05


def login() -> dict[str, str]:
    user, _, password = Path("login").read_text().partition(":")
    return {"mechanism": "DIGEST-MD5", "username": user, "password": password}


def report(line: str) -> None:
    """One write, because two threads call it."""
    print(f"{line}\n", end="", flush=True)


def main() -> None:
    options = login()
    tls = {"use_ssl": True, "ca": "trust.pem", "certfile": "keys.pem", "keyfile": "keys.pem"}
    client = KazooClient(SERVERS, timeout=SESSION_TIMEOUT_S, sasl_options=options, **tls)

    def on_state(state: str) -> None:
        options.update(login())
        report(state)

    client.add_listener(on_state)
    client.start()
    session = client.client_id[0]
    report(f"session {session:#x}")
    parent = client.create(f"/writers/{sys.argv[1]}")
    client.create(f"{parent}/alive", ephemeral=True)
    acknowledged = set()
    for number in itertools.takewhile(lambda _: not Path("stop").exists(), itertools.count()):
        try:
            client.create(f"{parent}/{number}")
        except ConnectionLoss:
            continue
        acknowledged.add(str(number))
        report("wrote")
        time.sleep(PAUSE_S)
    assert not (lost := acknowledged - set(client.get_children(parent))), f"lost writes: {lost}"
    assert client.exists(f"{parent}/alive").ephemeralOwner == session == client.client_id[0]
    client.stop()
    report(f"verified {len(acknowledged)} writes")


if __name__ == "__main__":
    main()
