"""Loads and instruments for the costs of `ostler proxy` and of the history of changes."""

from __future__ import annotations

import contextlib
import re
import shutil
import socket
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import generator
import servers
import survival
import toolchain
from session_proxy import SessionProxy

LOADS = {
    "get, 1 x 1": ("--mix", "get", "--sessions", 1, "--outstanding", 1),
    "set, 1 x 1": ("--mix", "set", "--sessions", 1, "--outstanding", 1),
    "90/10, 16 x 16": ("--mix", "90/10", "--sessions", 16, "--outstanding", 16),
    "50/50, 1 x 256": ("--mix", "50/50", "--sessions", 1, "--outstanding", 256),
}
WRITE_LOADS = {
    "set, 16 x 64": ("--mix", "set", "--sessions", 16, "--outstanding", 64),
    "create and delete, 16 x 64": ("--mix", "create=1,delete=1", "--sessions", 16, "--outstanding", 64),
}
WARMUP_S = 0.5

# One thread, like the proxy.
HAPROXY = """global
    nbthread 1
    maxconn 100
listen relay
    mode tcp
    bind 127.0.0.1:{port}
    timeout connect 10s
    timeout client 60s
    timeout server 60s
    server upstream {upstream}
"""


@contextlib.contextmanager
def relay(upstream: str, directory: Path) -> Iterator[tuple[str, int]]:
    """HAProxy as a plain TCP relay to one server: its address and process id."""
    # Not installed automatically, because its package starts a service.
    program = shutil.which("haproxy") or shutil.which("haproxy", path="/usr/sbin")
    if program is None:
        raise toolchain.SetupError("HAProxy is the relay to compare with: apt-get install haproxy")
    [port] = servers.free_ports()
    config, log_file = directory / "haproxy.cfg", directory / "haproxy.log"
    config.write_text(HAPROXY.format(port=port, upstream=upstream))

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    # In its own session like the proxy, because Linux may share out CPU time by session.
    command = [program, "-db", "-f", str(config)]
    with log_file.open("wb") as log, subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True) as process:
        try:
            survival.wait_until(listens, f"HAProxy listens: see {log_file}")
            yield f"127.0.0.1:{port}", process.pid
        finally:
            process.kill()


def alternate(
    routes: Mapping[str, tuple[str, object]], load: Sequence[object], rounds: int, seconds: float
) -> dict[str, list[dict[str, float]]]:
    """Measures each route once per round, in changing order. A route is an address and the processes whose CPU time counts."""
    samples: dict[str, list[dict[str, float]]] = {name: [] for name in routes}
    names = list(routes)
    for number in range(rounds):
        first = number % len(names)
        for name in names[first:] + names[:first]:
            address, pids = routes[name]
            report = generator.report("throughput", *load, "--server", address, "--pid", pids, "--seconds", seconds, "--warmup", WARMUP_S)
            if report["failed"] or report["unanswered"]:
                raise toolchain.SetupError(f"{name}: {report['failed']} failed, {report['unanswered']} unanswered: {report['first_error']}")
            samples[name].append(
                {
                    "requests/s": report["operations_per_second"],
                    "median latency, µs": report["latency_us"]["p50"],
                    "CPU per request, µs": report["server_process"]["cpu_us_per_operation"],
                }
            )
    return samples


def resident_kib(pid: int) -> dict[str, int]:
    """The resident memory of a process, and the part of it that is not mapped from files."""
    status = Path(f"/proc/{pid}/status").read_text()
    return {field: int(kib) for field, kib in re.findall(r"(VmRSS|RssAnon):\s+(\d+)", status)}


def idle_session_kib(proxy: SessionProxy, sessions: int) -> float:
    """The growth of the proxy's resident memory for each idle session."""
    report = generator.report("sessions", "--server", proxy.address, "--pid", proxy.pid, "--sessions", sessions, "--seconds", 2)
    if report["lost"]:
        raise toolchain.SetupError(f"{report['lost']} of {sessions} idle sessions were lost")
    return float(report["server_process"]["resident_bytes_per_session"]) / 1024
