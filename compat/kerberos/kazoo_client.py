"""kazoo logs in by Kerberos and runs one command: kazoo_client.py HOST:PORT PRINCIPAL LATE_S COMMAND [ARGUMENT...]

It shows its ticket LATE_S seconds after it got it. The commands are those of zkCli.
"""

import sys
import time

from kazoo.client import KazooClient  # type: ignore[import-not-found]
from kazoo.security import make_acl  # type: ignore[import-not-found]
from puresasl.mechanisms import GSSAPIMechanism, mechanisms  # type: ignore[import-not-found]

LIMIT_S = 60


class Late(GSSAPIMechanism):  # type: ignore[misc]
    """A client that was suspended on its way to the server."""

    delay_s = 0.0

    def process(self, challenge: bytes | None = None) -> bytes:
        """The next token, of which the first has the ticket."""
        token: bytes = super().process(challenge)
        if challenge is None:
            time.sleep(self.delay_s)
        return token


def whoami(client: KazooClient) -> str:
    """kazoo has no call for this. The server writes the names of a znode's creator in its ACL."""
    path = client.create("/whoami-", acl=[make_acl("auth", "", all=True)], ephemeral=True, sequence=True)
    return "\n".join(f"{acl.id.scheme}: {acl.id.id}" for acl in client.get_acls(path)[0])


def main(address: str, principal: str, delay_s: str, command: str, *arguments: str) -> None:
    """Prints what the command answers."""
    Late.delay_s = float(delay_s)
    mechanisms["GSSAPI"] = Late
    client = KazooClient(address, sasl_options={"mechanism": "GSSAPI", "principal": principal})
    client.start(LIMIT_S)
    try:
        if command == "whoami":
            print(whoami(client))
        elif command == "get":
            print(client.get(*arguments)[0].decode())
        else:
            sys.exit(f"unknown command: {command}")
    finally:
        client.stop()
        client.close()


main(*sys.argv[1:])
