"""Uses every name of the pytest fixture of 0.4.0."""
import time
from collections.abc import Callable

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss
from kazoo.retry import KazooRetry
from ostler import Ostler, OstlerError


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


@pytest.mark.ostler(servers=3, port=None, settings={"maxSessionTimeout": 120_000, "extendedTypesEnabled": True})
def test_every_failure(ostler: Ostler) -> None:
    assert len(ostler.connection_string.split(",")) == 3
    retry = {"max_tries": -1, "max_delay": 0.2, "deadline": 120}
    client = KazooClient(ostler.connection_string, timeout=120, connection_retry=retry, command_retry=KazooRetry(**retry))
    client.start(timeout=120)
    states = []
    client.add_listener(states.append)
    client.create("/member", ephemeral=True)
    session = client.client_id[0]

    def owner() -> int | None:
        wait_for(lambda: states[-2:] in (["SUSPENDED", "CONNECTED"], ["LOST", "CONNECTED"]))
        stat = client.retry(client.exists, "/member")
        states.clear()
        return stat and stat.ephemeralOwner

    assert ostler.sessions() == [session]
    assert (ostler.disconnect(), owner()) == (1, session)
    assert (ostler.move(session=session), owner()) == (1, session)
    ostler.lose_reply(path="/lost")
    with pytest.raises(ConnectionLoss):
        client.create("/lost")
    assert (owner(), ostler.lost_replies(), bool(client.retry(client.exists, "/lost"))) == (session, 1, True)
    with ostler.outage():
        wait_for(lambda: not client.connected)
    assert owner() == session
    assert (ostler.expire(session), owner()) == (1, None)
    client.stop()


def test_without_the_plugin() -> None:
    with Ostler() as servers:
        assert servers.sessions() == []
    servers.close()
    with pytest.raises(OstlerError):
        servers.sessions()
