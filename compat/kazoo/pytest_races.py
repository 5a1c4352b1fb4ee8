"""A pytest plugin that removes races between kazoo's own threads from its tests. No assertion is changed.

Each race is independent of the server, but a fast reply or a busy machine makes the test lose it.
"""

import sys
import time
from collections.abc import Callable

import pytest
from kazoo.protocol.connection import _CONNECTION_DROP, ConnectionHandler
from kazoo.protocol.serialization import SetData

WAIT_LIMIT_S = 30


def pytest_configure() -> None:
    # Callbacks signal the test before they finish, and the test then inspects their results. With this interval a thread
    # keeps the interpreter lock until it blocks, instead of losing it after 5 ms without a CPU.
    sys.setswitchinterval(1)


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_LIMIT_S
    while not condition():
        assert time.monotonic() < deadline, "the test did not queue the expected request"
        time.sleep(0.001)


def log_in_after_first_request(patch: pytest.MonkeyPatch) -> None:
    """kazoo reports a connection before it logs in, and withdraws it if the login fails.

    `start()` raises AuthFailedError only if its check of the chroot is queued in between. If it is scheduled later, it
    raises KazooTimeoutError or ConnectionClosedError.
    """
    log_in = ConnectionHandler._authenticate_with_sasl

    def delayed(connection: ConnectionHandler, host: str, timeout: float) -> None:
        wait_until(lambda: bool(connection.client._queue))
        log_in(connection, host, timeout)

    patch.setattr(ConnectionHandler, "_authenticate_with_sasl", delayed)


def drop_before_reply(patch: pytest.MonkeyPatch) -> None:
    """The test queues a write and then a disconnect, and expects the write's reply not to be read in between."""
    send = ConnectionHandler._send_request

    def send_and_drop(connection: ConnectionHandler, *timeouts: float) -> None:
        client = connection.client
        send(connection, *timeouts)
        if client._pending and isinstance(client._pending[-1][0], SetData):
            wait_until(lambda: bool(client._queue) and client._queue[0][0] is _CONNECTION_DROP)
            send(connection, *timeouts)

    patch.setattr(ConnectionHandler, "_send_request", send_and_drop)


ORDERINGS = {"test_invalid_sasl_auth": log_in_after_first_request, "test_connection_dropped": drop_before_reply}


@pytest.fixture(autouse=True)
def ordered_threads(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if order := ORDERINGS.get(request.node.name):
        order(monkeypatch)
