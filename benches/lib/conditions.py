"""The rows of `benches/limits`: loads with few requests in flight, on capped disks, over a network, and with many watchers."""

from __future__ import annotations

import contextlib
import os
import re
import statistics
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import flooding
import floods
import toolchain
from client_programs import cpu_seconds, machine_seconds
from disk_tables import P99, Report
from side_by_side import Contender, Row, Setup
from workloads import OPENED, RATE, Figure

SOURCE = "127.0.0.1"
# The echo server reports shorter paths as missing.
UNRELATED = "an-unrelated-znode"
CHILDREN = 10_000
HERD_WATCHERS = 500
# Enough for each I/O thread to have some.
IDLE_WATCHERS = 64
# The baseline of a gp3 volume on AWS.
DISK_BYTES_PER_SECOND = 125_000_000
# At 15 MB/s, the log fills a segment of 64 MiB in this time. A shorter load could miss the preallocation of the next one.
SEGMENT_S = 4.5
POLL_S = 0.01
LIMIT_S = 120

ONE, THREE = Setup(), Setup(servers=3)
CAPPED = Setup(disk_bytes_per_second=DISK_BYTES_PER_SECOND)
# A snapshot starts after 2,500 to 5,000 writes, of which 500 fill the tree.
SNAPSHOT = Setup(disk_bytes_per_second=DISK_BYTES_PER_SECOND, settings=(("snapCount", 5_000),), fresh=True)
EIGHT_THREADS = Setup(settings=(("ostler.ioThreads", 8),))
DISTANT = Setup(servers=3, fsync_ms=8, round_trip_ms=4)


def wait_until(condition: Callable[[], bool], what: str) -> None:
    """Polls a condition."""
    deadline = time.monotonic() + LIMIT_S
    while not condition():
        if time.monotonic() > deadline:
            raise toolchain.SetupError(f"waited {LIMIT_S} s for {what}")
        time.sleep(POLL_S)


def wake_ups(pids: list[int]) -> int:
    """How often the threads of these processes have slept so far."""
    count = 0
    for file in (file for pid in pids for file in Path(f"/proc/{pid}/task").glob("*/status")):
        # The thread may have ended.
        with contextlib.suppress(OSError):
            count += int(re.findall(r"\nvoluntary_ctxt_switches:\s*(\d+)", file.read_text())[0])
    return count


def observe(contender: Contender, clients: flooding.Clients, wait: Callable[[], int | None]) -> Report:
    """Measures running clients until `wait` returns. If it fetches their figures itself, it returns the number of replies."""
    own = [os.getpid(), *contender.pids, *(generator.program.process.pid for generator in clients.generators)]

    def sample() -> tuple[float, ...]:
        others = machine_seconds() - sum(map(cpu_seconds, own))
        return time.monotonic(), sum(map(cpu_seconds, contender.pids)), wake_ups(contender.pids), others

    clients.renew()
    before = sample()
    replies = (wait() or 0) + clients.renew()
    seconds, cpu, woken, others = (now - then for now, then in zip(sample(), before, strict=False))
    if clients.failures() or not replies:
        raise toolchain.SetupError(clients.failures() or "no request was answered")
    machine = {"cores": os.cpu_count(), "other_cores": others / seconds}
    report: Report = {"seconds": seconds, "cpu_us": cpu * 1e6 / replies, "wake_ups": woken / replies, "machine": machine}
    if times := sorted(ms * 1000 for generator in clients.generators for _, ms in generator.figures["latencies_ms"]):
        report["latency_us"] = {"p50": statistics.median(times), "p99": times[len(times) * 99 // 100], "max": times[-1]}
    return report


def writes(sessions: int, contender: Contender, seconds: float, *, leads: bool | None = None) -> Report:
    """Each session has one write in flight."""
    load = ("--mix", "set", "--sessions", sessions, "--outstanding", 1, "--znodes", 100)
    return contender.report("throughput", *load, "--seconds", seconds, "--warmup", 0.2, leads=leads)


def new_sessions(contender: Contender, _seconds: float) -> Report:
    """Opens 10,000 sessions."""
    return contender.report("sessions", "--sessions", 10_000, "--seconds", 0.1)


def herd(contender: Contender, seconds: float) -> Report:
    """Adds one child at a time, and waits until every watcher has listed the children again."""
    port = contender.ports[0]
    parent = flooding.new_znode(port)
    if contender.rig:
        # The names are as long as UUIDs.
        creates = [floods.create(f"{parent}/{number:036}") for number in range(CHILDREN)]
        flooding.call(port, (floods.multi(creates[first : first + floods.BATCH]) for first in range(0, CHILDREN, floods.BATCH)))
    lists = 0

    def all_have_listed(times: int) -> bool:
        nonlocal lists
        lists += clients.renew()
        if clients.failures():
            raise toolchain.SetupError(clients.failures())
        return lists >= times * HERD_WATCHERS

    def change() -> int:
        changes, end = 0, time.monotonic() + seconds
        while time.monotonic() < end:
            flooding.new_znode(port, parent)
            changes += 1
            wait_until(partial(all_have_listed, 1 + changes), "the lists after a change")
        return changes * HERD_WATCHERS

    with flooding.Clients() as clients:
        clients.start("herd", [floods.read(parent, floods.GET_CHILDREN, watches=True)], SOURCE, port, HERD_WATCHERS, 1)
        wait_until(partial(all_have_listed, 1), "the first lists")
        return observe(contender, clients, change)


def idle_watchers(contender: Contender, seconds: float) -> Report:
    """One session writes, first alone and then while others watch another znode."""
    port = contender.ports[0]
    watched = f"{flooding.new_znode(port)}/{UNRELATED}"
    flooding.call(port, [floods.create(watched)])
    with flooding.Clients() as clients:
        clients.start("flood", [floods.write(flooding.new_znode(port))], SOURCE, port, 1, 1)
        clients.measure(0.2)
        alone = observe(contender, clients, partial(time.sleep, seconds))
        clients.start("watch", [floods.read(watched, watches=True)], SOURCE, port, IDLE_WATCHERS, 1)
        clients.measure(0.2)
        return {**observe(contender, clients, partial(time.sleep, seconds)), "alone": alone}


def large_values(contender: Contender, seconds: float) -> Report:
    """Writes 10 kB at a fixed rate."""
    load = ("--mix", "set", "--sessions", 4, "--rate", 1_500, "--value-bytes", 10_000, "--znodes", 16)
    return contender.report("throughput", *load, "--seconds", max(seconds, SEGMENT_S), "--warmup", 0.2)


def write_at_random(contender: Contender, clients: flooding.Clients, sessions: int, rate: int) -> None:
    """Starts sessions on all servers, which together write at this mean rate per second without waiting for replies."""
    request = floods.write(flooding.new_znode(contender.ports[0]))
    for number in range(sessions):
        clients.start("random", [request], SOURCE, contender.ports[number % len(contender.ports)], 1, rate // sessions)


def is_writing_snapshot(pid: int) -> bool:
    """Whether Ostler or ZooKeeper has such a file open."""
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        # It may have been closed.
        with contextlib.suppress(FileNotFoundError):
            if re.search(r"(\.snap\.tmp|/snapshot\.\w+)$", os.readlink(descriptor)):
                return True
    return False


def during_snapshot(contender: Contender, seconds: float) -> Report:
    """Small writes while the server writes a snapshot of its own accord. One that a client waits for may be written faster."""
    port, pid = contender.ports[0], contender.pids[0]
    parent = flooding.new_znode(port)
    paths = [f"{parent}/{number}" for number in range(500 if contender.rig else 0)]
    flooding.call(port, (floods.create(path, size=200_000) for path in paths))
    with flooding.Clients() as clients:
        write_at_random(contender, clients, 4, 1_000)
        if not contender.rig:
            return {**observe(contender, clients, partial(time.sleep, seconds)), "seconds": None}
        until_written = partial(wait_until, lambda: not is_writing_snapshot(pid), "the end of a snapshot")
        # After its warm-up, ZooKeeper may have started one of a part of the tree.
        until_written()
        wait_until(partial(is_writing_snapshot, pid), "a snapshot")
        report = observe(contender, clients, until_written)
    flooding.call(port, map(floods.delete, paths))
    return report


def random_writes(contender: Contender, seconds: float) -> Report:
    """Writes that arrive independently of each other."""
    with flooding.Clients() as clients:
        write_at_random(contender, clients, 30, 300)
        clients.measure(0.2)
        return observe(contender, clients, partial(time.sleep, seconds))


def distant(load: Callable[[Contender, float], Report], contender: Contender, seconds: float) -> Report:
    """The limit is a lone write, because the echo server neither overlaps batches nor waits to fill them."""
    lone = writes(1, contender, 0.2 if contender.rig else seconds, leads=True)
    if (median_ms := lone["latency_us"]["p50"] / 1000) < DISTANT.fsync_ms + DISTANT.round_trip_ms:
        raise toolchain.SetupError(f"a delay has no effect: a write takes {median_ms:.1f} ms; the server must be linked dynamically")
    return load(contender, seconds) if contender.rig else lone


WRITES = (
    RATE,
    Figure("p50, µs", "latency_us.p50"),
    Figure("server CPU, µs/operation", "server_process.cpu_us_per_operation", 1, judged=False),
)
SESSIONS = (
    OPENED,
    Figure("server CPU, µs/session", "server_process.cpu_us_per_session_opened", judged=False),
)
LATENCY = (Figure("p50, ms", "latency_us.p50", 1, 1e-3), P99)
STALLS = (*LATENCY, Figure("max, ms", "latency_us.max", 1, 1e-3))
WAKE_UPS = (
    Figure("wake-ups/write", "alone.wake_ups", 1),
    Figure("wake-ups/write with idle watchers", "wake_ups", 1),
    Figure("server CPU, µs/write", "alone.cpu_us"),
    Figure("server CPU, µs/write with idle watchers", "cpu_us"),
)

ROWS = (
    Row("1-1x1", "writes, one session", ONE, partial(writes, 1), WRITES),
    Row("1-4x1", "writes, 4 sessions", ONE, partial(writes, 4), WRITES),
    Row("1-16x1", "writes, 16 sessions", ONE, partial(writes, 16), WRITES),
    Row("1-sessions", "new sessions", ONE, new_sessions, SESSIONS),
    Row("3-1x1-leader", "three servers: writes, one session at the leader", THREE, partial(writes, 1, leads=True), WRITES),
    Row("3-1x1-follower", "three servers: writes, one session at a follower", THREE, partial(writes, 1, leads=False), WRITES),
    Row("3-16x1", "three servers: writes, 16 sessions", THREE, partial(writes, 16), WRITES),
    Row("3-sessions", "three servers: new sessions", THREE, new_sessions, SESSIONS),
    Row(
        "herd",
        f"{HERD_WATCHERS} watchers list {CHILDREN:,} children after a change",
        Setup(children=CHILDREN),
        herd,
        (Figure("server CPU, µs/watcher", "cpu_us"),),
    ),
    Row("idle-watchers", "eight I/O threads: writes, one session", EIGHT_THREADS, idle_watchers, WAKE_UPS),
    Row("capped-10kB", "capped disk: 1,500 writes/s of 10 kB", CAPPED, large_values, STALLS),
    Row(
        "capped-snapshot",
        "capped disk: 1,000 writes/s during a snapshot of 100 MB",
        SNAPSHOT,
        during_snapshot,
        (*STALLS, Figure("snapshot, s", "seconds", 1)),
    ),
    Row("distant-4x1", "distant servers: writes, 4 sessions", DISTANT, partial(distant, partial(writes, 4)), LATENCY),
    Row("distant-16x1", "distant servers: writes, 16 sessions", DISTANT, partial(distant, partial(writes, 16)), LATENCY),
    Row("distant-random", "distant servers: 300 writes/s at random times", DISTANT, partial(distant, random_writes), LATENCY),
)
