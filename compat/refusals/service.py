"""The servers of one case, with the proxy and the probe."""

from __future__ import annotations

import contextlib
import re
from pathlib import Path

import probe
import small_disk
import toolchain
from servers import Ensemble, Server
from session_proxy import SessionProxy


class Service:
    def __init__(
        self, stack: contextlib.ExitStack, directory: Path, settings: dict[str, str], count: int, small_disks: bool, proxied: bool
    ) -> None:
        self._stack = stack
        self.servers: list[Server] = Ensemble("ostler", directory, count).servers if count > 1 else [Server("ostler", directory)]
        settings = {"maxSessionTimeout": str(probe.TIMEOUT_MS), **(small_disk.SETTINGS if small_disks else {}), **settings}
        for server in self.servers:
            lines = dict(line.split("=", 1) for line in server.config_file.read_text().splitlines())
            server.config_file.write_text("".join(f"{key}={value}\n" for key, value in {**lines, **settings}.items()))
            if small_disks:
                small_disk.mount_at_start(server)
            stack.callback(server.kill)
            server.launch()
        for server in self.servers:
            server.wait_until_it_serves()
        self.address = ",".join(server.address for server in self.servers)
        if proxied:
            proxy = SessionProxy(self.address, directory / "proxy.log")
            stack.callback(proxy.kill)
            proxy.start()
            self.address = proxy.address
        self.probe = self.connect(self.servers[0])

    def connect(self, server: Server) -> probe.Probe:
        return self._stack.enter_context(contextlib.closing(probe.Probe(server.port)))

    def tenant(self, *arguments: str) -> None:
        toolchain.run([toolchain.ostler_binary(), "tenant", *arguments, "--data-dir", self.servers[0].directory / "data"])

    def watchers(self, path: str) -> set[int]:
        """The sessions that watch a znode."""
        listing = "".join(server.word("wchp") for server in self.servers)
        blocks = re.findall(rf"^{re.escape(path)}\n((?:\t0x\w+\n)+)", listing, re.MULTILINE)
        return {int(session, 16) for block in blocks for session in block.split()}


def sessions(server: Server) -> set[int]:
    """The sessions that are connected to a server."""
    return {int(session, 16) for session in re.findall(r"sid=(0x\w+)", server.word("cons"))}


def metric(server: Server, name: str) -> float:
    found = re.search(rf"^zk_{name}\t(.*)$", server.word("mntr"), re.MULTILINE)
    assert found, f"mntr has no {name}"
    return float(found[1])
