"""Uses the names that 0.5.0 added to the pytest fixture."""
from kazoo.client import KazooClient
from ostler import Ostler


def test_silence(ostler: Ostler) -> None:
    client = KazooClient(ostler.connection_string, timeout=40)
    client.start(timeout=120)
    for arguments in ({}, {"session": client.client_id[0]}):
        with ostler.silence(**arguments):
            reply = client.exists_async("/")
            assert not reply.wait(0.2)
        assert reply.get(timeout=120)
    client.stop()
