"""etcd beside the others: its servers, and a load like that of `ostler bench throughput`."""

from __future__ import annotations

import json
import os
import re
import shutil
import time
import urllib.request
from pathlib import Path
from typing import Any

import client_programs
import servers
import toolchain

SOURCE = toolchain.REPOSITORY / "benches" / "compare.d" / "etcd"
WORK = toolchain.WORK / "etcd"
[VERSION] = re.findall(r"^\s*go\.etcd\.io/etcd/server/v3 v(\S+)$", (SOURCE / "go.mod").read_text(), re.MULTILINE)


def build() -> None:
    """Compiles server and load."""
    toolchain.note(f"go build: etcd {VERSION}")
    WORK.mkdir(parents=True, exist_ok=True)
    toolchain.run([toolchain.tool("go"), "build", "-o", f"{WORK}/", "./..."], cwd=SOURCE)


class Server(servers.Server):
    """A member with etcd's defaults."""

    def __init__(self, directory: Path, number: int, ports: list[tuple[int, int]]) -> None:
        self.kind = "etcd"
        self.directory = directory / f"server-{number + 1}"
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir(parents=True)
        self.log_file = self.directory / "server.log"
        self.port, peer = ports[number]
        for_clients, for_peers = f"http://127.0.0.1:{self.port}", f"http://127.0.0.1:{peer}"
        settings = {
            "name": f"s{number}",
            "data-dir": self.directory / "data",
            "listen-client-urls": for_clients,
            "advertise-client-urls": for_clients,
            "listen-peer-urls": for_peers,
            "initial-advertise-peer-urls": for_peers,
            "initial-cluster": ",".join(f"s{other}=http://127.0.0.1:{port}" for other, (_, port) in enumerate(ports)),
            # As the others log.
            "log-level": "warn",
        }
        self.command = [str(WORK / "server"), *(f"--{key}={value}" for key, value in settings.items())]
        self.process = None

    def serves(self) -> bool:
        """Whether there is a leader."""
        return '"health":"true"' in self.ask("health")

    @property
    def leads(self) -> bool:
        """Whether it is the leader."""
        return "\netcd_server_is_leader 1\n" in self.ask("metrics")

    def ask(self, page: str) -> str:
        """What it says over HTTP; empty if nothing."""
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.port}/{page}", timeout=2) as answer:
                return str(answer.read().decode())
        except OSError:
            return ""


def members(directory: Path, count: int) -> list[Server]:
    """One server, or several that replicate each other."""
    ports = servers.free_ports(2 * count)
    return [Server(directory, number, list(zip(ports[:count], ports[count:], strict=False))) for number in range(count)]


def report(arguments: tuple[object, ...], address: str, pids: list[int]) -> dict[str, Any]:
    """Has the servers do what `ostler bench` does with these arguments. A report with the same names, as far as it goes."""
    measures, *options = map(str, arguments)
    with client_programs.Program([str(WORK / "load"), *options, "--server", address], WORK / "load.log") as program:
        program.hear()
        before = seconds(pids, program.process.pid)
        program.go_on()
        program.hear()
        after = seconds(pids, program.process.pid)
        figures = json.loads(program.hear())
    elapsed, by_servers, by_load, by_all = (now - then for now, then in zip(after, before, strict=False))
    operations = figures["operations_per_second"] * elapsed
    cores = os.cpu_count() or 1
    return {
        "measures": measures,
        **figures,
        # Otherwise the load has kept the processor from the servers.
        "verdict": {"valid": by_servers > by_load or by_all < 0.8 * cores * elapsed},
        "server_process": {"cpu_us_per_operation": by_servers * 1e6 / operations},
        "generator_cpu_us_per_operation": by_load * 1e6 / operations,
        "machine": {"cores": cores, "other_cores": max(by_all - by_servers - by_load, 0) / elapsed},
    }


def seconds(pids: list[int], load: int) -> tuple[float, float, float, float]:
    """The time, and the processor time of the servers, the load and the whole machine."""
    of_servers = sum(client_programs.cpu_seconds(pid) for pid in pids)
    return time.monotonic(), of_servers, client_programs.cpu_seconds(load), client_programs.machine_seconds()
