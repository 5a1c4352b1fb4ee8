"""`ostler drill` reports the bugs of incorrect applications and libraries, and nothing for correct ones.

COMPAT_CASES selects cases by patterns, such as `kazoo-* c`. The drills' progress and reports are in `.work/logs/drill.ostler.CASE.log`.
"""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent))

import applications
import groups
import outcomes
import servers
import toolchain
from suites import Kit

SUMMARY = "`ostler drill` on correct and incorrect applications, Kafka, and Curator before and after the fix of a session bug"
NEEDS_SERVER = False
# A drill mostly waits.
CONCURRENT_DRILLS = 5
LIMIT_S = 600


class Case(NamedTuple):
    build: Callable[[], list[str]]
    # The exact kinds of findings, separated by blanks.
    findings: str = ""
    # The value of --failures; empty for all. Without findings each must have passed, but the default may skip the lost replies.
    failures: str = ""
    options: str = ""
    # Whether the application always holds an ephemeral znode and a watch. Then a drill that saw none has not tested it.
    holds: bool = False
    # Text that the JSON report must contain. For a correct application, it shows that the check in question was made.
    says: str = ""


def latch(version: str) -> Callable[[], list[str]]:
    return partial(applications.latch, version)


def curator(recipes: str) -> Callable[[], list[str]]:
    return partial(applications.java, "CuratorApp", *recipes.split())


def java(mode: str) -> Callable[[], list[str]]:
    return partial(applications.java, "PlainApp", mode)


def kazoo(recipes: str) -> Callable[[], list[str]]:
    return partial(applications.python, "kazoo_recipes.py", *recipes.split())


def python(mode: str) -> Callable[[], list[str]]:
    return partial(applications.python, "kazoo_bugs.py", mode)


def go(mode: str) -> Callable[[], list[str]]:
    return partial(applications.go, "app", mode)


def node(mode: str) -> Callable[[], list[str]]:
    return partial(applications.node, mode)


def holder(mode: str) -> Callable[[], list[str]]:
    return partial(applications.python, "kazoo_holders.py", mode)


def reader(mode: str) -> Callable[[], list[str]]:
    return partial(applications.python, "kazoo_readers.py", mode)


def java_worker(mode: str) -> Callable[[], list[str]]:
    return partial(applications.java, "Workers", mode)


def go_worker(mode: str) -> Callable[[], list[str]]:
    return partial(applications.go, "workers", mode)


[KAFKA_PORT] = servers.free_ports()

PUBLISHED_BUGS = {
    # CURATOR-724: after an expiry, LeaderLatch gives up if its parent, a container, has been deleted.
    "curator-724-old": Case(latch("5.7.1"), "lost_ephemerals", "expiry"),
    "curator-724-fixed": Case(latch("5.8.0"), "", "expiry", holds=True),
    # CURATOR-696: after an outage, LeaderLatch leads with the znode of its previous session, and misses its deletion.
    "curator-696-old": Case(latch("5.6.0"), "lost_ephemerals", "outage"),
    "curator-696-fixed": Case(latch("5.8.0"), "", "outage", holds=True),
}
CORRECT = {
    "kafka": Case(partial(applications.kafka, KAFKA_PORT), options=f"--port {KAFKA_PORT} --settle 10 --start-timeout 180", holds=True),
    "curator-leaders": Case(curator("latch selector"), holds=True),
    "curator-mutex": Case(curator("mutex")),
    "curator-semaphore": Case(curator("semaphore")),
    "curator-members": Case(curator("node discovery"), holds=True),
    "curator-caches": Case(curator("cache children count")),
    "kazoo-lock": Case(kazoo("lock")),
    "kazoo-semaphore": Case(kazoo("semaphore")),
    "kazoo-members": Case(kazoo("election party"), holds=True),
    "kazoo-caches": Case(kazoo("watches tree")),
    "python-counter-without-retry": Case(kazoo("counter_without_retry"), "", "lost-reply", says="could not tell"),
    "python-counter-with-ids": Case(kazoo("counter_with_ids"), "", "lost-reply"),
    "python-retries-timestamp": Case(kazoo("timestamp"), "", "lost-reply"),
    "kazoo-queue": Case(kazoo("queue")),
    "kazoo-locking-queue": Case(kazoo("recovering_queue")),
    "rust-recipes": Case(applications.rust, holds=True),
    "java-correct": Case(java("correct"), holds=True),
    "go-correct": Case(go("correct"), holds=True),
    "node-correct": Case(node("correct"), holds=True),
    "c-correct": Case(applications.c, holds=True),
}
INCORRECT = {
    # kazoo's LockingQueue never removes a lock whose reply was lost, and is stuck on a job for which consume() lost its reply.
    "kazoo-locking-queue-lost-reply": Case(kazoo("locking_queue"), "orphaned_znode writes_stopped", "lost-reply"),
    # kazoo's Counter reads and adds again after a connection loss.
    "kazoo-counter": Case(kazoo("counter"), "duplicate_update", "lost-reply"),
    "python-registers-once": Case(python("registers-once"), "lost_ephemerals", "expiry"),
    "python-watches-once": Case(python("watches-once"), "lost_watches", "disconnect"),
    "python-retries-sequential": Case(python("retries-sequential"), "duplicate_znode", "lost-reply"),
    "python-client-per-error": Case(python("client-per-error"), "leaked_sessions", "lost-reply"),
    "python-client-per-check": Case(python("client-per-check"), "leaked_sessions", options="--start-timeout 30"),
    "python-no-delay": Case(python("no-delay"), "no_backoff", "outage"),
    "python-gives-up": Case(python("gives-up"), "no_reconnect lost_watches", "outage"),
    "python-exits-on-disconnect": Case(python("exits-on-disconnect"), "exited", "disconnect"),
    "python-exits-on-disconnect-restarted": Case(python("exits-on-disconnect"), "exited", "disconnect", "--restart"),
    "python-unhandled-error": Case(python("unhandled-error"), "exited", "lost-reply"),
    "python-thread-dies": Case(python("thread-dies"), "writes_stopped", "lost-reply"),
    "java-trusts-node-exists": Case(java("trusts-node-exists"), "lost_ephemerals", "outage"),
    "java-retries-sequential": Case(java("retries-sequential"), "duplicate_znode", "expiry-lost-reply"),
    "java-new-handle-on-disconnect": Case(java("new-handle-on-disconnect"), "leaked_sessions", "disconnect"),
    "java-ignores-expiry": Case(java("ignores-expiry"), "no_reconnect lost_ephemerals lost_watches", "expiry"),
    "java-exits-on-expiry": Case(java("exits-on-expiry"), "exited", "expiry"),
    "java-exits-on-expiry-restarted": Case(java("exits-on-expiry"), options="--restart", holds=True),
    "go-registers-once": Case(go("registers-once"), "lost_ephemerals", "expiry"),
    "go-watch-ends-on-error": Case(go("watch-ends-on-error"), "lost_watches", "expiry"),
    "go-retries-sequential": Case(go("retries-sequential"), "duplicate_znode", "lost-reply"),
    "go-exits-on-expiry": Case(go("exits-on-expiry"), "exited", "expiry"),
    "go-exits-on-expiry-restarted": Case(go("exits-on-expiry"), "", "expiry", "--restart", holds=True),
    "node-watches-once": Case(node("watches-once"), "lost_watches", "expiry"),
    "node-ignores-expiry": Case(node("ignores-expiry"), "exited", "expiry"),
}
TWO = "--replicas 2"
STOPPED = "the former holder stopped"
HOLDERS = {
    "python-leader": Case(holder("leader"), options=TWO, says=STOPPED),
    "python-leader-with-heartbeats": Case(holder("leader-with-heartbeats"), "", "handover,expiry", TWO, says=STOPPED),
    "python-idle-leader": Case(holder("idle-leader"), "", "handover,expiry", TWO, says="only the holder"),
    "python-watching-standby": Case(holder("watching-standby"), "", "handover", TWO, says="lost /app/primary to another"),
    "python-fenced-leader": Case(holder("fenced-leader"), "", "handover", TWO, says=STOPPED),
    "python-batches": Case(holder("batches"), "", "handover,expiry,silence", TWO, says=STOPPED),
    "python-leader-keeps-working": Case(holder("leader-keeps-working"), "split_brain", "handover", TWO, says="/app/schedule"),
    "python-slow-leader-keeps-working": Case(holder("slow-leader-keeps-working"), "split_brain", "handover", TWO),
    "python-batches-keep-writing": Case(holder("batches-keep-writing"), "split_brain", "handover", TWO),
    "curator-latch-worker": Case(java_worker("latch"), options=TWO, says=STOPPED),
    "curator-selector-worker": Case(java_worker("selector"), "", "handover,expiry,silence", TWO, says=STOPPED),
    "curator-latch-keeps-working": Case(java_worker("latch-keeps-working"), "split_brain", "handover", TWO),
    "curator-mutex-keeps-writing": Case(java_worker("mutex-keeps-writing"), "split_brain lost_ephemerals", "handover", TWO),
    "go-leader": Case(go_worker("leader"), options=TWO, says=STOPPED),
    "go-leader-keeps-working": Case(go_worker("leader-keeps-working"), "split_brain", "handover", TWO),
}
CHANGED = "while the application was away"
ON_DEMAND = "on demand"
READERS = {
    "python-data-watch": Case(reader("data-watch"), "", "expiry,silence", says=CHANGED),
    "python-compares-versions": Case(reader("compares-versions"), "", "disconnect,expiry", says=CHANGED),
    "python-read-through-cache": Case(reader("read-through-cache"), "", "disconnect,expiry", says=ON_DEMAND),
    "python-invalidates": Case(reader("invalidates"), "", "expiry", says="renewed its watch but did not read"),
    "python-registers-late": Case(reader("registers-late"), "", "expiry", says="raise --settle"),
    "python-exists-only": Case(reader("exists-only"), "stale_data", "expiry"),
    "python-forgets-to-renew": Case(reader("forgets-to-renew"), "lost_watches", "expiry"),
    "python-cache-is-never-emptied": Case(reader("cache-is-never-emptied"), "lost_watches", "expiry"),
    "curator-cache-reader": Case(java_worker("cache"), "", "expiry,silence", says=CHANGED),
    "curator-read-through-cache": Case(java_worker("read-through-cache"), "", "disconnect,expiry", says=ON_DEMAND),
    "curator-exists-only": Case(java_worker("exists-only"), "stale_data", "expiry"),
    "curator-persistent-watch-only": Case(java_worker("persistent-watch-only"), "stale_data", "expiry"),
    "go-follower": Case(go_worker("follower"), "", "expiry,silence", says=CHANGED),
    "go-read-through-cache": Case(go_worker("read-through-cache"), "", "disconnect,expiry", says=ON_DEMAND),
    "go-exists-only": Case(go_worker("exists-only"), "stale_data", "silence"),
    "go-authenticates": Case(go_worker("authenticates"), "", "expiry"),
    "go-authenticates-once": Case(go_worker("authenticates-once"), "lost_ephemerals", "expiry", says='"error":"NOAUTH"'),
}
CASES = {**PUBLISHED_BUGS, **CORRECT, **INCORRECT, **HOLDERS, **READERS}
QUICK_CASES = """
    curator-724-* python-watches-once python-retries-sequential python-exits-on-disconnect
    python-fenced-leader python-leader-keeps-working python-exists-only python-read-through-cache python-data-watch
"""

commands: dict[str, list[str]] = {}


def selected(kit: Kit) -> list[str]:
    patterns = os.environ.get("COMPAT_CASES", QUICK_CASES if kit.quick else "*").split()
    for pattern in patterns:
        if not any(fnmatchcase(name, pattern) for name in CASES):
            raise toolchain.SetupError(f"COMPAT_CASES: nothing matches {pattern}; there are: {' '.join(CASES)}")
    return [name for name in CASES if any(fnmatchcase(name, pattern) for pattern in patterns)]


def prepare(kit: Kit) -> None:
    if kit.mode != "ostler":
        raise toolchain.Unavailable("a drill starts its own servers; omit --server and --servers")
    applications.WORK.mkdir(parents=True, exist_ok=True)
    commands.update({name: CASES[name].build() for name in selected(kit)})


def run(kit: Kit) -> list[outcomes.Case]:
    with ThreadPoolExecutor(CONCURRENT_DRILLS) as pool:
        return list(pool.map(partial(run_case, kit), commands))


def run_case(kit: Kit, name: str) -> outcomes.Case:
    case, started = CASES[name], time.monotonic()
    failures = ["--failures", case.failures] if case.failures else []
    # On a busy machine, a new JVM can need several seconds between its first connection and its first request.
    settle = ["--settle", "5"] if Path(commands[name][0]).name == "java" and "--settle" not in case.options else []
    command = [toolchain.ostler_binary(), "drill", "--json", "--logs", *failures, *settle, *case.options.split(), "--", *commands[name]]
    log_file = kit.log_file(f"{name}.log")
    with log_file.open("w") as log:
        print(shlex.join(command), file=log, flush=True)
        with groups.started(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, text=True) as drill:
            try:
                output, _ = drill.communicate(timeout=LIMIT_S)
                log.write(output)
                problem = check(case, drill.returncode, output)
            except subprocess.TimeoutExpired:
                problem = f"no report within {LIMIT_S} s"
    toolchain.note(f"{name}: {problem or 'as expected'} ({time.monotonic() - started:.0f} s)")
    return outcomes.Case(name, outcomes.FAILED, f"{problem}; see {log_file}") if problem else outcomes.Case(name, outcomes.PASSED)


def check(case: Case, status: int, output: str) -> str:
    """What is wrong with the result of a drill; empty if nothing is."""
    if status not in (0, 1):
        return f"exit status {status}"
    report = json.loads(output)
    expected = set(case.findings.split())
    if {finding["kind"] for finding in report["findings"]} != expected:
        found = "; ".join(f"{each['kind']} ({each['failure']}): {each['text']}" for each in report["findings"])
        return f"expected {case.findings or 'no finding'}, but with --seed {report['seed']} found {found or 'none'}"
    if status != (1 if expected else 0):
        return f"exit status {status} with {len(report['findings'])} findings"
    if case.says not in output:
        return f"the report does not say: {case.says}"
    if not expected:
        passed = {step["failure"] for step in report["steps"] if step["result"] == "passed"}
        if untested := set((case.failures or "disconnect,move,expiry,outage,silence").split(",")) - passed:
            return f"not tested: {', '.join(sorted(untested))}"
        if case.holds and not (report["application"]["ephemerals"] and report["application"]["watches"]):
            return f"the drill began too early, when the application held only {report['application']}"
    return ""
