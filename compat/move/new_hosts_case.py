"""The procedure "Move to new hosts" of the manual."""

from __future__ import annotations

import servers
import toolchain
from hosts import PORTS, Deployment, Host
from move_commands import start
from workload import Workload


def new_hosts(deployment: Deployment) -> str:
    old = deployment.hosts
    start(deployment)
    bases = dict(enumerate(servers.free_ports(PORTS * len(old))[::PORTS], len(old) + 1))
    lines = {myid: f"127.0.0.1:{base}:{base + 3};127.0.0.1:{base + 1}" for myid, base in bases.items()}
    # These libraries do not follow the membership, so they get the new addresses beforehand.
    deployment.address += "".join(f",127.0.0.1:{base + 1}" for base in bases.values())
    workload = Workload(deployment, ("c", "kazoo"))
    workload.survive("cut", "finish")
    for host in old:
        host.stop_service()
        host.stop()
        host.command.remove("--beside-zookeeper")
        host.configure("reconfigEnabled=true")
        host.start()

    new = []
    for myid, base in bases.items():
        settings = {**deployment.members, **{f"server.{other}": line for other, line in lines.items()}}
        new.append(Host(deployment.directory / str(myid), base + 1, myid, settings, []))
        new[-1].command.remove("--beside-zookeeper")
        deployment.stack.callback(new[-1].kill)
        new[-1].launch()
        reconfig(old[0], "--add", f"{myid}={lines[myid]}")
    deployment.hosts = old + new
    workload.verify("adding the new hosts")

    for host in old:
        reconfig(new[0], "--remove", str(host.myid))
        host.stop()
    deployment.hosts = new
    workload.verify("removing the old hosts")
    return workload.summary()


def reconfig(host: Host, *change: str) -> None:
    credentials = host.directory / "super.txt"
    credentials.touch(0o600)
    credentials.write_text("super:test\n")
    toolchain.run([toolchain.ostler_binary(), "reconfig", "--server", host.address, "--auth-file", credentials, *change])
