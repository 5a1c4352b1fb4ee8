"""Runs the tests of a crate, or the simulator, against mutants."""

from __future__ import annotations

import math
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

from listing import Mutant
from programs import COPY, OPTIMISED, PLAIN, SCRATCH, Built, Cost, Ended, build, ending_all, execute, fail
from switch import CHOSEN, REACHED, Switches, build_with, changed

TESTS, SIMULATOR, UNBUILT, ALIVE = "tests", "simulator", "do not compile", "SURVIVED"

# Upper bounds in seconds of the test groups, which run fastest first. A test belongs to the first group that it fits.
GROUPS = [0.01, 0.03, 0.1, 0.5, 3]
# Number of mutants from which an optimised build of the tests saves more time than it costs.
MANY = 1000
# Crates of the server's I/O layer. They are mutated only if named, because their tests use real sockets, files and clocks.
IO_CRATES = ["platform", "config", "peers", "backup", "datadir", "runtime", "admin", "server"]


@dataclass(frozen=True)
class Case:
    """Baseline run of one test, or of the simulator's seeds, without a mutant."""

    target: str
    name: str
    cost: Cost
    functions: frozenset[int]

    @property
    def group(self) -> tuple[int, str]:
        return sum(self.cost.clock > seconds for seconds in GROUPS), self.target


@dataclass(frozen=True)
class Tests:
    crate: str
    # Tests that take more CPU seconds than this are skipped.
    longest: float
    # Whether to skip the integration tests in tests/.
    unit: bool
    mutants: int
    verdict = TESTS

    def __str__(self) -> str:
        return f"the tests of {self.crate}"

    @property
    def directory(self) -> Path:
        return COPY / "crates" / self.crate

    def build(self) -> Built:
        # The tests of the I/O crates mostly wait, so optimisation does not speed them up.
        is_worth_it = self.mutants >= MANY and self.crate not in IO_CRATES
        targets = "--lib" if self.unit else "--tests"
        return build(OPTIMISED if is_worth_it else PLAIN, "test", "--no-run", targets, "-p", f"ostler-{self.crate}")

    def names(self, program: str) -> list[str]:
        lines = execute([program, "--list"], self.directory, {}).output.splitlines()
        return [line.removesuffix(": test") for line in lines if line.endswith(": test")]

    def arguments(self, names: list[str]) -> list[str]:
        return ["-Zunstable-options", "--fail-fast", "--test-threads=1", "--exact", *names]


@dataclass(frozen=True)
class Simulator:
    seeds: int
    longest = math.inf
    verdict = SIMULATOR
    directory = COPY

    def __str__(self) -> str:
        return f"{self.seeds} seeds of the simulator"

    def build(self) -> Built:
        return build(OPTIMISED, "build", "-p", "ostler-sim")

    def names(self, _program: str) -> list[str]:
        return [str(self.seeds)]

    def arguments(self, names: list[str]) -> list[str]:
        return ["--shrink", "0", "--seeds", *names]


Checker = Tests | Simulator


def run(checker: Checker, program: str, names: list[str], environment: dict[str, str], usual: Cost | None = None) -> Ended:
    # The test harness accepts --fail-fast only as an unstable option.
    environment = {"RUSTC_BOOTSTRAP": "1", "CARGO_MANIFEST_DIR": str(checker.directory), **environment}
    return execute([program, *checker.arguments(names)], checker.directory, environment, usual)


def without_mutants(checker: Checker) -> dict[str, str]:
    built = checker.build()
    if built.errors:
        fail(f"the unmutated code fails to compile:\n{built.diagnostics}")
    return built.programs


def measured(checker: Checker, target: str, program: str, name: str) -> Case | None:
    """Runs a test without a mutant and records its cost and the functions it executes. Returns None if it is too slow."""
    with tempfile.NamedTemporaryFile("r", dir=SCRATCH) as reached:
        most = Cost(checker.longest, checker.longest) if checker.longest < math.inf else None
        ended = run(checker, program, [name], {REACHED: reached.name}, most)
        if ended.cost.processor > checker.longest:
            return None
        if not ended.passed:
            fail(f"test fails on the unmutated code: {target} {name}\n{ended.output[-4000:]}")
        return Case(target, name, ended.cost, frozenset(map(int, reached)))


def verdict(checker: Checker, programs: dict[str, str], cases: list[Case], environment: dict[str, str]) -> str:
    for (_, target), group in groupby(sorted(cases, key=lambda case: case.group), key=lambda case: case.group):
        together = list(group)
        usual = sum((case.cost for case in together), Cost())
        if not run(checker, programs[target], [case.name for case in together], environment, usual).passed:
            return checker.verdict
    return ALIVE


@dataclass
class Trial:
    jobs: int
    # Remaining time budget. The combined build is not counted, because it could use up all of a short run.
    seconds: float

    def outcomes(self, checker: Checker, mutants: list[Mutant]) -> Iterator[tuple[Mutant, str]]:
        if not mutants or self.seconds <= 0:
            return
        print(f"building {checker} with {len(mutants)} mutants")
        switches = build_with(mutants, checker.build)
        yield from ((mutant, UNBUILT) for mutant in switches.refused)
        if not switches.numbers and not switches.alone:
            return
        pool = ThreadPoolExecutor(self.jobs)
        try:
            print(f"running {checker} without a mutant")
            programs = switches.programs or without_mutants(checker)
            every = [(target, program, name) for target, program in programs.items() for name in checker.names(program)]
            cases = [case for case in pool.map(lambda case: measured(checker, *case), every) if case]
            if len(cases) < len(every):
                print(f"left out: {len(every) - len(cases)} of {len(every)} tests, which take more than {checker.longest} s")
            # If the baseline fails, every mutant would count as killed.
            if verdict(checker, programs, cases, {}) != ALIVE:
                fail(f"{checker} fail on the unmutated code when run together with resource limits")
            end = time.monotonic() + self.seconds
            for outcome in self.run_mutants(checker, switches, cases, pool):
                yield outcome
                self.seconds = end - time.monotonic()
                if self.seconds <= 0:
                    return
        finally:
            with ending_all():
                pool.shutdown(cancel_futures=True)

    def run_mutants(
        self, checker: Checker, switches: Switches, cases: list[Case], pool: ThreadPoolExecutor
    ) -> Iterator[tuple[Mutant, str]]:
        def switched(mutant: Mutant) -> tuple[Mutant, str]:
            reaching = [case for case in cases if switches.functions[mutant.body] in case.functions]
            return mutant, verdict(checker, switches.programs, reaching, {CHOSEN: str(switches.numbers[mutant])})

        for done in as_completed([pool.submit(switched, mutant) for mutant in switches.numbers]):
            yield done.result()
        for mutant in switches.alone:
            source = (COPY / mutant.file).read_text()
            with changed({mutant.file: mutant.within(source, 0, len(source))}):
                built = checker.build()
            yield mutant, UNBUILT if built.errors else verdict(checker, built.programs, cases, {})
