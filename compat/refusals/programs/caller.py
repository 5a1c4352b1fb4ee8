"""Executes the commands that calls.py describes, with kazoo."""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable

from kazoo.client import KazooClient  # type: ignore[import-not-found]
from kazoo.protocol.serialization import Delete  # type: ignore[import-not-found]
from kazoo.security import CREATOR_ALL_ACL, OPEN_ACL_UNSAFE  # type: ignore[import-not-found]

STATES = {"CONNECTED": "connected", "SUSPENDED": "disconnected", "LOST": "expired"}
# Each client, with the changes of its state.
sessions: dict[str, tuple[KazooClient, list[str]]] = {}


def report(line: str) -> None:
    # One system call, because other threads report too.
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def watcher(_: object) -> None:
    pass


def multi(client: KazooClient, paths: list[str], data: bytes, acl: list[object]) -> None:
    transaction = client.transaction()
    for path in paths:
        transaction.create(path, data, acl)
    for result in transaction.commit():
        if isinstance(result, Exception):
            raise result


def send(client: KazooClient, opcode: int, path: str) -> None:
    result = client.handler.async_result()
    client._call(type("Request", (Delete,), {"type": opcode})(path, -1), result)
    result.get()


def perform(client: KazooClient, operation: str, path: str, data: bytes, acl: list[object]) -> None:
    operations: dict[str, Callable[[], object]] = {
        "create": lambda: client.create(path, data, acl),
        "create2": lambda: client.create(path, data, acl, include_data=True),
        "setData": lambda: client.set(path, data),
        "setACL": lambda: client.set_acls(path, acl),
        "delete": lambda: client.delete(path),
        "multi": lambda: multi(client, [f"{path}0", f"{path}1"], data, acl),
        "emptyMulti": lambda: multi(client, [], data, acl),
        "reconfig": lambda: client.reconfig(path, None, None),
        "exists": lambda: client.exists(path, watcher),
        "getData": lambda: client.get(path, watcher),
        "getChildren": lambda: client.get_children(path, watcher),
        "getChildren2": lambda: client.get_children(path, watcher, include_data=True),
        "getACL": lambda: client.get_acls(path),
        "sync": lambda: client.sync(path),
        "auth": lambda: client.add_auth("digest", data.decode()),
        "close": lambda: (client.stop(), client.close()),
    }
    if operation in operations:
        operations[operation]()
    else:
        send(client, int(operation.removeprefix("opcode")), path)


def answer(number: str, operation: str, path: str, padding: str, size: str, entries: str) -> str:
    if operation == "open":
        client, states = sessions[number] = KazooClient(path, timeout=int(size) / 1000), list[str]()
        client.add_listener(lambda state: report(f"{number}.state {STATES[state]}"))
        client.start()
        client.add_listener(states.append)
    client, states = sessions[number]
    if operation in ("open", "state"):
        return f"{client.client_id[0] % 2**64:x} {states.count('SUSPENDED')}"
    if operation == "ephemeral":
        return f"0 {client.create(path, b'x' * int(size), ephemeral=True)}"
    if operation == "owner":
        data, stat = client.get(path, watcher)
        return f"0 {stat.ephemeralOwner % 2**64:x} {len(data)}"
    perform(client, operation, path + "x" * int(padding), b"x" * int(size), OPEN_ACL_UNSAFE + CREATOR_ALL_ACL * int(entries))
    return "0"


def execute(words: list[str]) -> None:
    try:
        result = answer(words[0].partition(".")[0], *words[1:])
    except Exception as error:
        result = getattr(error, "code", repr(error))
    report(f"{words[0]} {result}")


if __name__ == "__main__":
    for line in sys.stdin:
        threading.Thread(target=execute, args=(line.split(),), daemon=True).start()
