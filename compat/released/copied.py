"""The disks of an ensemble are copied to other addresses under an earlier release, which with `reconfig` keeps the original's.

The copy is then upgraded, server by server. It must serve throughout, end with its own addresses, and leave the original alone.
"""

from __future__ import annotations

import shutil
import subprocess
from contextlib import ExitStack
from typing import TYPE_CHECKING

from servers import Ensemble, Server
from waiting import wait_for

if TYPE_CHECKING:
    from pathlib import Path


def check(old: Path, new: Path, room: Path, *, has_reconfig: bool) -> None:
    """An assertion says what went wrong."""
    settings = {"reconfigEnabled": str(has_reconfig).lower()}
    with ExitStack() as stack:

        def prepare(name: str) -> Ensemble:
            ensemble = Ensemble("ostler", room / name, 3, settings)
            stack.callback(ensemble.stop)
            for server in ensemble.servers:
                server.command[0] = str(old)
            return ensemble

        original = prepare("original")
        original.start()
        # Ports count as free until a server listens on them.
        copy = prepare("copy")
        lines = server_lines(copy.servers[0].config_file.read_text())
        shell(new, original.address, "create", "/both")
        # In a copy, the earlier release would make a secret that it cannot deliver.
        secrets = [server.directory / "data/ostler/quorum-secret" for server in original.servers]
        wait_for("the secret", lambda: all(secret.exists() for secret in secrets))
        original.stop()
        for source, server in zip(original.servers, copy.servers, strict=True):
            sockets = shutil.ignore_patterns("*.sock")
            shutil.copytree(source.directory / "data", server.directory / "data", ignore=sockets, dirs_exist_ok=True)
        original.start()
        copy.start()
        members = shell(new, original.address, "get", "/zookeeper/config")
        if has_reconfig:
            assert shell(new, copy.address, "get", "/zookeeper/config") == members, "nothing is left to repair"

        for server in copy.servers:
            shell(new, copy.address, "create", f"/before-{server.myid}")
            server.stop()
            server.command[0] = str(new)
            server.start()
        for server in copy.servers:
            wait_for_lines(new, server, lines)
            assert znodes(new, server) == {"both", "before-1", "before-2", "before-3"}
        assert shell(new, original.address, "get", "/zookeeper/config") == members
        assert all(znodes(new, server) == {"both"} for server in original.servers)


def server_lines(text: str) -> set[str]:
    return {line for line in text.splitlines() if line.startswith("server.")}


def wait_for_lines(program: Path, server: Server, lines: set[str]) -> None:
    wait_for(f"{lines} on server {server.myid}", lambda: server_lines(shell(program, server.address, "get", "/zookeeper/config")) == lines)


def znodes(program: Path, server: Server) -> set[str]:
    shell(program, server.address, "sync", "/")
    return {name.strip("[],") for name in shell(program, server.address, "ls", "/").split()} - {"zookeeper"}


def shell(program: Path, address: str, *command: str) -> str:
    done = subprocess.run([program, "shell", address, *command], capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{' '.join(command)}: {done.stdout}{done.stderr}"
    return done.stdout
