"""Builds and runs programs in the copy of the sources, with resource limits."""

from __future__ import annotations

import contextlib
import json
import math
import os
import resource
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NoReturn

ROOT = Path(__file__).resolve().parents[3]
WORK = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "mutants"
COPY = WORK / "sources"
SCRATCH = WORK / "tmp"

# A program counts as hung after this multiple of its baseline time, plus a margin in seconds. Wall-clock time depends on the
# machine's load, so its limit is generous and only catches programs that block forever.
HANG_TIMES, HANG_SECONDS, HANG_CLOCK_SECONDS = 3, 1, 20
# Limits in bytes for memory and for one file, which stop a mutant that allocates or writes without bound.
MOST_MEMORY, MOST_FILE = 4 << 30, 4 << 30

# Cargo profiles and their settings. They inherit from `release`, because `dev` overrides the optimisation level of some crates.
# An incremental optimised build may fail to link after an interruption.
PLAIN, OPTIMISED = "mutant-plain", "mutant-optimised"
PROFILES = {PLAIN: ["opt-level=0", "incremental=true"], OPTIMISED: ["opt-level=1", "incremental=false"]}
PROFILE = ['inherits="checked"', 'panic="unwind"']
ENVIRONMENT = {
    "CARGO_TARGET_DIR": str(WORK / "build"),
    "RUSTFLAGS": "--cap-lints=allow",
    "RUST_BACKTRACE": "0",
    # The stack frame of a function holds the variables of all its mutants.
    "RUST_MIN_STACK": str(32 << 20),
    # Run the same cases each time, and do not shrink failures.
    "PROPTEST_RNG_SEED": "1",
    "PROPTEST_MAX_SHRINK_ITERS": "0",
    "PROPTEST_DISABLE_FAILURE_PERSISTENCE": "1",
}

running: set[int] = set()
is_ending = threading.Event()


@dataclass(frozen=True)
class Cost:
    """CPU time and wall-clock time, in seconds."""

    processor: float = 0
    clock: float = 0

    def __add__(self, other: Cost) -> Cost:
        return Cost(self.processor + other.processor, self.clock + other.clock)


@dataclass(frozen=True)
class Ended:
    passed: bool
    output: str
    cost: Cost


@dataclass(frozen=True)
class Built:
    # Path of the executable, by target name.
    programs: dict[str, str]
    # For each compiler error, the file and line of its locations.
    errors: list[list[tuple[str, int]]]
    diagnostics: str


def fail(message: str) -> NoReturn:
    # Report only the first failure: the programs killed because of it fail too.
    if not is_ending.is_set():
        print(message, file=sys.stderr)
    sys.exit(2)


def end(group: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(group, signal.SIGKILL)


@contextlib.contextmanager
def ending_all() -> Iterator[None]:
    """Kills all running programs, and any that start while the context is active."""
    is_ending.set()
    for group in list(running):
        end(group)
    yield
    is_ending.clear()


def execute(command: list[str], directory: Path, environment: dict[str, str], usual: Cost | None = None) -> Ended:
    """Runs a program and then kills its process group. If the baseline cost `usual` is given, resource limits apply."""
    limits = {resource.RLIMIT_CORE: 0}
    if usual:
        seconds = math.ceil(usual.processor * HANG_TIMES + HANG_SECONDS)
        limits |= {resource.RLIMIT_CPU: seconds, resource.RLIMIT_DATA: MOST_MEMORY, resource.RLIMIT_FSIZE: MOST_FILE}
    with tempfile.TemporaryDirectory(dir=SCRATCH) as scratch, tempfile.TemporaryFile("w+", errors="replace", dir=SCRATCH) as output:
        began = time.monotonic()
        environment = {**os.environ, **ENVIRONMENT, "TMPDIR": scratch, **environment}
        # This variable would override the profiles.
        environment.pop("CARGO_INCREMENTAL", None)
        process = subprocess.Popen(command, cwd=directory, env=environment, stdout=output, stderr=output, start_new_session=True)
        running.add(process.pid)
        timer = threading.Timer(usual.clock * HANG_TIMES**2 + HANG_CLOCK_SECONDS if usual else threading.TIMEOUT_MAX, end, [process.pid])
        try:
            timer.start()
            if is_ending.is_set():
                end(process.pid)
            for kind, most in limits.items():
                resource.prlimit(process.pid, kind, (most, most))
            _, process.returncode, used = os.wait4(process.pid, 0)
        finally:
            timer.cancel()
            end(process.pid)
            running.discard(process.pid)
        output.seek(0)
        return Ended(process.returncode == 0, output.read(64 << 20), Cost(used.ru_utime + used.ru_stime, time.monotonic() - began))


def places(span: dict[str, Any]) -> list[tuple[str, int]]:
    """Returns the location of a span, and the call sites of the macros that expanded to it."""
    return [(span["file_name"], span["line_start"]), *(places(span["expansion"]["span"]) if span["expansion"] else [])]


def build(profile: str, *arguments: str) -> Built:
    settings = [f"--config=profile.{profile}.{setting}" for setting in PROFILE + PROFILES[profile]]
    ended = execute(["cargo", *arguments, "--locked", "--quiet", "--message-format=json", f"--profile={profile}", *settings], COPY, {})
    lines = ended.output.splitlines()
    messages = [json.loads(line) for line in lines if line.startswith('{"reason"')]
    reported = [message["message"] for message in messages if message["reason"] == "compiler-message"]
    spans = [sorted(error["spans"], key=lambda span: not span["is_primary"]) for error in reported if error["level"] == "error"]
    errors = [[place for span in error for place in places(span)] for error in spans if error]
    text = "\n".join([error["rendered"] for error in reported] + [line for line in lines if not line.startswith("{")])
    # A full disk or a killed compiler must not be attributed to a mutant.
    if not ended.passed and not errors:
        fail(f"cargo failed:\n{text}")
    return Built({message["target"]["name"]: message["executable"] for message in messages if message.get("executable")}, errors, text)
