"""Has mutants meet the tests of their crate, or the simulator."""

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

# Tests run in groups, the quickest first: a test is in the first group whose seconds it does not exceed.
GROUPS = [0.01, 0.03, 0.1, 0.5, 3]
# For so many mutants an optimised build of the tests saves more time than it takes.
MANY = 1000


@dataclass(frozen=True)
class Case:
    """A test, or the seeds of the simulator, as it runs without a mutant."""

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
    # Tests that take more seconds of the processor are left out.
    longest: float
    # Whether the programs in tests/ are left out.
    unit: bool
    mutants: int
    verdict = TESTS

    def __str__(self) -> str:
        return f"the tests of {self.crate}"

    @property
    def directory(self) -> Path:
        return COPY / "crates" / self.crate

    def build(self) -> Built:
        # The tests of the server mostly wait.
        is_worth_it = self.mutants >= MANY and self.crate != "server"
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


Judge = Tests | Simulator


def run(judge: Judge, program: str, names: list[str], environment: dict[str, str], usual: Cost | None = None) -> Ended:
    # The stable harness has --fail-fast, but does not promise it.
    environment = {"RUSTC_BOOTSTRAP": "1", "CARGO_MANIFEST_DIR": str(judge.directory), **environment}
    return execute([program, *judge.arguments(names)], judge.directory, environment, usual)


def without_mutants(judge: Judge) -> dict[str, str]:
    built = judge.build()
    if built.errors:
        fail(f"this does not compile without any mutant:\n{built.said}")
    return built.programs


def measured(judge: Judge, target: str, program: str, name: str) -> Case | None:
    """None for a test that is left out."""
    with tempfile.NamedTemporaryFile("r", dir=SCRATCH) as reached:
        most = Cost(judge.longest, judge.longest) if judge.longest < math.inf else None
        ended = run(judge, program, [name], {REACHED: reached.name}, most)
        if ended.cost.processor > judge.longest:
            return None
        if not ended.passed:
            fail(f"this fails without any mutant: {target} {name}\n{ended.output[-4000:]}")
        return Case(target, name, ended.cost, frozenset(map(int, reached)))


def verdict(judge: Judge, programs: dict[str, str], cases: list[Case], environment: dict[str, str]) -> str:
    for (_, target), group in groupby(sorted(cases, key=lambda case: case.group), key=lambda case: case.group):
        together = list(group)
        usual = sum((case.cost for case in together), Cost())
        if not run(judge, programs[target], [case.name for case in together], environment, usual).passed:
            return judge.verdict
    return ALIVE


@dataclass
class Trial:
    jobs: int
    # What is left of the time for mutants. The build with them all takes nothing of it, or a short run would only build.
    seconds: float

    def outcomes(self, judge: Judge, mutants: list[Mutant]) -> Iterator[tuple[Mutant, str]]:
        if not mutants or self.seconds <= 0:
            return
        print(f"building {judge} with {len(mutants)} mutants")
        switches = build_with(mutants, judge.build)
        yield from ((mutant, UNBUILT) for mutant in switches.refused)
        if not switches.numbers and not switches.alone:
            return
        pool = ThreadPoolExecutor(self.jobs)
        try:
            print(f"running {judge} without a mutant")
            programs = switches.programs or without_mutants(judge)
            every = [(target, program, name) for target, program in programs.items() for name in judge.names(program)]
            cases = [case for case in pool.map(lambda case: measured(judge, *case), every) if case]
            if len(cases) < len(every):
                print(f"left out: {len(every) - len(cases)} of {len(every)} tests, which take more than {judge.longest} s")
            # Or every mutant would count as killed.
            if verdict(judge, programs, cases, {}) != ALIVE:
                fail(f"{judge} fail without any mutant when they run together and within limits")
            end = time.monotonic() + self.seconds
            for outcome in self.meet(judge, switches, cases, pool):
                yield outcome
                self.seconds = end - time.monotonic()
                if self.seconds <= 0:
                    return
        finally:
            with ending_all():
                pool.shutdown(cancel_futures=True)

    def meet(self, judge: Judge, switches: Switches, cases: list[Case], pool: ThreadPoolExecutor) -> Iterator[tuple[Mutant, str]]:
        def switched(mutant: Mutant) -> tuple[Mutant, str]:
            reaching = [case for case in cases if switches.functions[mutant.body] in case.functions]
            return mutant, verdict(judge, switches.programs, reaching, {CHOSEN: str(switches.numbers[mutant])})

        for done in as_completed([pool.submit(switched, mutant) for mutant in switches.numbers]):
            yield done.result()
        for mutant in switches.alone:
            source = (COPY / mutant.file).read_text()
            with changed({mutant.file: mutant.within(source, 0, len(source))}):
                built = judge.build()
            yield mutant, UNBUILT if built.errors else verdict(judge, built.programs, cases, {})
