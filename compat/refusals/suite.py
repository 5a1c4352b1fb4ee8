"""Stock libraries survive every refusal (docs/reference/semantics.md#refusals), and recover when its cause ends.

A result is named CASE.LIBRARY. COMPAT_CASES and COMPAT_LIBRARIES select some by patterns, such as `disk-* memory-long`.
"""

import contextlib
import os
import sys
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path

# ruff: noqa: E402
sys.path[:0] = [str(Path(__file__).resolve().parent.parent / name) for name in ("refusals", "golden")]

import cases
import causes
import libraries
import outcomes
import toolchain
from contenders import Contender
from contest import Contest
from service import Service
from suites import Kit

SUMMARY = "locks and elections of stock libraries while a full disk, low memory or a tenant's limit refuses their requests"
NEEDS_SERVER = False
# Hadoop's default. The quick selection starts no JVM, and can do with less.
SESSION_TIMEOUT_S = 10
QUICK_SESSION_TIMEOUT_S = 6
QUICK_CASES = "disk-short znodes-long"
QUICK_LIBRARIES = "kazoo-2.10-lock kazoo-2.11-election node c"


@dataclass
class Case:
    body: Callable[[Contest], None]
    settings: dict[str, str] = field(default_factory=dict)
    small_disks: bool = False
    servers: int = 1
    proxied: bool = False
    libraries: str = "*"


def under(cause: causes.Cause, body: Callable[[causes.Cause, Contest], None], proxied: bool = False) -> Case:
    return Case(partial(body, cause), cause.settings(), cause.small_disks, proxied=proxied)


def with_exact_errors(cause: causes.Cause) -> Case:
    return Case(partial(cases.exact, cause), {**cause.settings(), "ostler.exactErrors": "true"}, cause.small_disks, libraries="c")


CAUSES = {
    "disk": causes.FullDisk(),
    "memory": causes.LowMemory(),
    "znodes": causes.TenantLimit("--max-znodes"),
    "bytes": causes.TenantLimit("--max-bytes"),
    "watches": causes.WatchLimit(),
    "sessions": causes.SessionLimit(),
    "rate": causes.RateLimit(),
}
DURATIONS: dict[str, Callable[[causes.Cause, Contest], None]] = {"short": cases.short, "long": cases.long}
CASES = {
    **{f"{name}-{duration}": under(cause, body) for name, cause in CAUSES.items() for duration, body in DURATIONS.items()},
    # Curator, Hadoop and go-zookeeper retry an operation three times.
    "disk-five-timeouts": under(CAUSES["disk"], partial(cases.long, timeouts=5)),
    **{f"proxy-disk-{duration}": under(CAUSES["disk"], body, proxied=True) for duration, body in DURATIONS.items()},
    "disk-of-follower": Case(partial(cases.one_full_disk, False), small_disks=True, servers=3),
    "disk-of-leader": Case(partial(cases.one_full_disk, True), small_disks=True, servers=3),
    "oversized": Case(cases.oversized),
    **{f"exact-{name}": with_exact_errors(CAUSES[name]) for name in ("disk", "bytes")},
}


def matching(names: Iterable[str], patterns: str) -> list[str]:
    return [name for name in names if any(fnmatchcase(name, pattern) for pattern in patterns.split())]


def selected(names: Iterable[str], variable: str, default: str) -> list[str]:
    patterns = os.environ.get(variable, default)
    for pattern in patterns.split():
        if not matching(names, pattern):
            raise toolchain.SetupError(f"{variable}: nothing matches {pattern}; there are: {' '.join(names)}")
    return matching(names, patterns)


def selected_libraries(kit: Kit) -> list[str]:
    return selected(libraries.LIBRARIES, "COMPAT_LIBRARIES", QUICK_LIBRARIES if kit.quick else "*")


def prepare(kit: Kit) -> None:
    if kit.mode != "ostler":
        raise toolchain.Unavailable("it chooses its own servers; omit --server and --servers")
    for name in selected_libraries(kit):
        libraries.command(name)


def run(kit: Kit) -> list[outcomes.Case]:
    contenders = {name: Contender(name, kit.log_file(f"{name}.log")) for name in selected_libraries(kit)}
    results = []
    try:
        for name in selected(CASES, "COMPAT_CASES", QUICK_CASES if kit.quick else "*"):
            started = time.monotonic()
            try:
                found = run_case(kit, name, [contenders[library] for library in matching(contenders, CASES[name].libraries)])
            except toolchain.Unavailable as error:
                print(f"left out: case {name}: {error}")
                continue
            passed = sum(result.outcome == outcomes.PASSED for result in found)
            toolchain.note(f"{name}: {passed} of {len(found)} passed in {time.monotonic() - started:.0f} s")
            results += found
    finally:
        for contender in contenders.values():
            contender.kill()
    return results


def run_case(kit: Kit, name: str, contenders: list[Contender]) -> list[outcomes.Case]:
    case = CASES[name]
    with contextlib.ExitStack() as stack:
        service = Service(stack, kit.work("servers", name), case.settings, case.servers, case.small_disks, case.proxied)
        for contender in contenders:
            contender.begin(name)
        try:
            contest = Contest(service, contenders, QUICK_SESSION_TIMEOUT_S if kit.quick else SESSION_TIMEOUT_S)
            case.body(contest)
            contest.command("close", "closed")
        except (AssertionError, OSError, toolchain.SetupError) as error:
            for contender in contenders:
                contender.fail(str(error) or repr(error))
        for contender in contenders:
            if contender.failure:
                contender.kill()
    return [outcomes.Case(f"{name}.{each.name}", outcomes.FAILED if each.failure else outcomes.PASSED, each.failure) for each in contenders]
