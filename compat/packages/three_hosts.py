"""three_hosts.py PACKAGES DEBIAN_PACKAGES ROOM: installs the Debian package on three hosts, and configures them afterwards.

That is the order of a typical Ansible role. Each host is a copy of this machine in a network namespace, within the namespaces of
`suite.py`. The clients are kazoo's.
"""

from __future__ import annotations

import sys
import time
from dataclasses import dataclass
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING

from inside import CONFIGURATION, DATA, PACKAGES, PATIENCE_S, make_copy, report, shell
from kazoo.client import KazooClient  # type: ignore[import-not-found]

if TYPE_CHECKING:
    from collections.abc import Callable

NETWORK = "10.62.0"
LINES = "".join(f"server.{number}=zk{number}:2888:3888;2181\n" for number in (1, 2, 3))
SERVERS = "zk1:2181,zk2:2181,zk3:2181"


@dataclass
class Host:
    number: int
    root: Path

    def run(self, commands: str) -> str:
        return shell(f"ip netns exec zk{self.number} chroot {self.root} sh -ec {quote(commands)}")

    def wait_for(self, command: str, text: str = "") -> None:
        """Repeats a command until it succeeds and prints `text`."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            output = self.run(f"{command} 2>&1 && echo succeeded || true")
            if text in output and output.endswith("succeeded\n"):
                return
            assert time.monotonic() < deadline, f"{command} on zk{self.number}: {output}"
            time.sleep(0.2)

    def install(self) -> None:
        self.run(f"dpkg --purge ostler; rm -rf {DATA}; dpkg --install {PACKAGES}/made/ostler_*-1_*.deb")
        self.wait_for("ostler status 127.0.0.1:2181")

    def configure(self) -> None:
        settings = quote(f"dataDir={DATA}\n{LINES}")
        self.run(f"printf %s {settings} >{CONFIGURATION}; echo {self.number} >{DATA}/myid; systemctl restart ostler")


HOSTS: list[Host] = []


def make_hosts(made: Path, debian: Path, room: Path) -> None:
    # `ip netns` keeps its names below /run.
    shell("mount -t tmpfs none /run; ip link set lo up; ip link add lan type bridge")
    shell(f"ip address add {NETWORK}.254/24 dev lan; ip link set lan up")
    for number in (1, 2, 3):
        name = f"zk{number}"
        (room / name).mkdir(exist_ok=True)
        root = make_copy(made, debian, room / name)
        shell(f"ip netns add {name}; ip link add {name} type veth peer name eth0 netns {name}; ip link set {name} master lan up")
        shell(f"ip -n {name} address add {NETWORK}.{number}/24 dev eth0; ip -n {name} link set eth0 up; ip -n {name} link set lo up")
        # Debian gives a host's own name this address. The server then listens on loopback, and can only dial out.
        names = "127.0.1.1 zk3\n" if number == 3 else ""
        names += "".join(f"{NETWORK}.{other} zk{other}\n" for other in (1, 2, 3) if (number, other) != (3, 3))
        (root / "etc/hosts").unlink(missing_ok=True)
        (root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{names}")
        HOSTS.append(Host(number, root))


def check_one_ensemble(znodes: list[str]) -> None:
    """A client of each host sees `znodes` and no others, and only one of them gets a lock."""
    HOSTS[0].wait_for(f"ostler status {SERVERS}")
    clients = [KazooClient(f"{NETWORK}.{host.number}:2181", timeout=30) for host in HOSTS]
    try:
        for client in clients:
            client.start(PATIENCE_S)
            client.sync("/")
            assert sorted(client.get_children("/")) == sorted([*znodes, "zookeeper"])
        assert [client.Lock("/lock").acquire(blocking=False) for client in clients] == [True, False, False]
        clients[0].delete("/lock", recursive=True)
    finally:
        for client in clients:
            client.stop()


def three_hosts_that_are_configured_after_the_installation_form_one_ensemble() -> None:
    for host in HOSTS:
        host.install()
    for host in HOSTS:
        host.configure()
    check_one_ensemble([])
    HOSTS[0].run("ostler shell zk1:2181 create /kept yes")


def a_reinstalled_host_rejoins() -> None:
    HOSTS[1].install()
    HOSTS[1].configure()
    check_one_ensemble(["kept"])


def a_reinstalled_host_with_data_waits_for_the_remedy_that_it_names() -> None:
    host = HOSTS[2]
    host.install()
    host.run("ostler shell 127.0.0.1:2181 create /other yes")
    host.configure()
    host.wait_for(f"! ostler status {SERVERS}", "move the directory `ostler` out of dataDir")
    HOSTS[0].run("ostler shell zk1:2181 create /meanwhile yes")
    host.run(f"systemctl stop ostler; mv {DATA}/ostler /root/other; systemctl start ostler")
    check_one_ensemble(["kept", "meanwhile"])


CASES: list[Callable[[], None]] = [
    three_hosts_that_are_configured_after_the_installation_form_one_ensemble,
    a_reinstalled_host_rejoins,
    a_reinstalled_host_with_data_waits_for_the_remedy_that_it_names,
]

if __name__ == "__main__":
    make_hosts(*map(Path, sys.argv[1:4]))
    report(CASES)
