"""Servers without reconfig, whose members follow their `server.N` lines."""
import os
import re

from common import start, with_http
from frozen import PORTS, Member, line
from released import config

# Server 1000 could not join before it is a member, because its id is not its slot.
PORTS[4] = PORTS.pop(1000)
# With a configured secret, a server can join before it is a member.
SECRET = "quorum.secretFile=secret\n"


class Listed(Member):
    """A server with its data in GROUP/ID/data. Without lines it is standalone."""

    def __init__(self, binary: str, group: str, id: int, lines: tuple[int, ...] = (), more: str = "") -> None:
        home = os.path.join(group, str(id))
        self.port, self.log = PORTS[id], os.path.join(home, "server.log")
        os.makedirs(os.path.join(home, "data"), exist_ok=True)
        text = config("data", self.port) + with_http(self.port) + more + "".join(f"server.{other}={line(other)}\n" for other in lines)
        for name, content in {"zoo.cfg": text, "secret": "1" * 40, **({"data/myid": f"{id}\n"} if lines else {})}.items():
            with open(os.path.join(home, name), "w") as file:
                file.write(content)
        self.process = start(home, binary, "serve", "zoo.cfg")

    def participants(self) -> list[int]:
        """The participants, as this server knows them. An expansion lists them before they vote."""
        return sorted(map(int, re.findall(r"^server\.(\d+)=.*:participant", self.word("conf"), re.M)))

    def votes(self) -> bool:
        return bool(re.search("Mode: (leader|follower)", self.word("srvr")))
