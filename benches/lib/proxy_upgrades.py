"""Reloads of `ostler proxy` under load."""

from __future__ import annotations

import contextlib
import re
import subprocess
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import generator
import survival
import toolchain
from session_proxy import SessionProxy

SESSIONS = 2000
REQUESTS_PER_SESSION_S = 2
INTERVAL_S = 0.5
# The load continues for this long after the last reload is due.
MARGIN_S = 3.0


@dataclass
class Result:
    """The pause of each reload, and what the clients saw."""

    pauses_ms: list[float]
    rate: float
    longest_ms: float
    notices: list[str]


def reload(proxy: SessionProxy) -> float:
    """Reloads the proxy, and returns its pause in ms."""
    done = subprocess.run([toolchain.ostler_binary(), "proxy", "--reload", str(proxy.pid)], capture_output=True, text=True, check=False)
    found = re.search(r"pause (\d+) ms", done.stdout)
    if found is None:
        raise toolchain.SetupError(done.stderr.strip())
    return float(found[1])


def run(proxy: SessionProxy, sessions: int, commands: Mapping[str, list[str]], upgrades: int, directory: Path) -> Result:
    """Reloads the proxy while the load generator and the programs run."""
    load = ("--sessions", sessions, "--rate", sessions * REQUESTS_PER_SESSION_S, "--mix", "90/10", "--warmup", 0)
    with contextlib.ExitStack() as stack:
        programs = {}
        for name, command in commands.items():
            kind = survival.ClickHouse if name == "clickhouse" else survival.Program
            programs[name] = kind([*command, "check"] if name == "c" else command, proxy.address, directory / name)
            stack.callback(programs[name].stop)
            programs[name].wait_for_start()
        seconds = upgrades * INTERVAL_S + MARGIN_S
        pool = stack.enter_context(ThreadPoolExecutor(1))
        running = pool.submit(generator.report, "throughput", *load, "--server", proxy.address, "--pid", proxy.pid, "--seconds", seconds)
        survival.wait_until(lambda: running.done() or proxy.clients() >= sessions + len(programs), "all clients are connected")
        started, pauses = time.monotonic(), []
        for number in range(1, upgrades + 1):
            time.sleep(max(0.0, started + number * INTERVAL_S - time.monotonic()))
            if running.done():
                break
            pauses.append(reload(proxy))
        report = running.result()
        if not pauses:
            raise toolchain.SetupError("the load ended before the first upgrade")
        notices = [f"{report[fate]} requests {fate}" for fate in ("failed", "unanswered") if report[fate]]
        for name, program in programs.items():
            program.wait_for_progress()
            counts = program.finish()
            notices += [f"{name}: {what}" for what in (*program.notices(), *filter(counts.get, survival.BROKEN))]
    return Result(pauses, report["operations_per_second"], report["latency_us"]["max"] / 1000, notices)
