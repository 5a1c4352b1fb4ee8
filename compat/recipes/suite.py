"""Recipes of three libraries at one znode: ostler-recipes, Apache Curator's and kazoo's.

Each case starts a program per library. They contend at the same time, several times each, and whoever has the lock, the
lease or the leadership leaves a witness: a znode that the next one must not find there. README.md has the details.
"""

import contextlib
import subprocess

import groups
import outcomes
import toolchain

SUMMARY = "ostler-recipes, Curator's and kazoo's recipes at the same locks, elections and semaphores"

RUST, CURATOR, KAZOO = "rust", "curator", "kazoo"

# Who takes part in which case; each program knows what to do by the case's name.
CASES = {
    "lock": (RUST, CURATOR, KAZOO),
    "lock-kazoo": (RUST, KAZOO),
    "lock-kazoo-patterns": (RUST, KAZOO),
    "read-write-curator": (RUST, CURATOR),
    "read-write-kazoo": (RUST, KAZOO),
    "election-latch": (RUST, CURATOR),
    "election-selector": (RUST, CURATOR, KAZOO),
    "election-kazoo": (RUST, KAZOO),
    "semaphore-curator": (RUST, CURATOR),
    "semaphore-kazoo": (RUST, KAZOO),
    "double-barrier": (RUST, CURATOR, KAZOO),
    "counter": (RUST, CURATOR, KAZOO),
    "queue-kazoo": (RUST, KAZOO),
    "service": (RUST, CURATOR),
}
ROUNDS = {False: 20, True: 5}
LIMIT_S = 120


def prepare(kit):
    toolchain.note("cargo build: the recipes' party")
    toolchain.build_example("compat-party")
    toolchain.python_environment("recipes/python", kit.source / "requirements.txt")
    toolchain.tool("javac")
    toolchain.tool("mvn")
    toolchain.run([kit.source / "java" / "run", "--build", kit.work("build")])


def run(kit):
    programs = {
        RUST: [toolchain.example("compat-party")],
        CURATOR: [kit.source / "java" / "run", kit.work("build")],
        KAZOO: [kit.work("python", "venv", "bin", "python"), "-u", kit.source / "party.py"],
    }
    with open(kit.log_file(), "w") as log:
        return [run_case(kit, programs, log, name) for name in CASES]


def run_case(kit, programs, log, name):
    """All of its programs at once; each must end well."""
    parties = CASES[name]
    print(f"-- {name}: {', '.join(parties)}", file=log, flush=True)
    with contextlib.ExitStack() as stack:
        arguments = [kit.address, name, f"/{name}", str(ROUNDS[kit.quick]), str(len(parties))]
        options = dict(stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        running = {
            party: stack.enter_context(groups.started([*programs[party], *arguments], **options)) for party in parties
        }
        problems = []
        for party, program in running.items():
            try:
                output, _ = program.communicate(timeout=LIMIT_S)
            except subprocess.TimeoutExpired:
                program.kill()
                output, _ = program.communicate()
                output += f"\nended after {LIMIT_S} s"
            log.write("".join(f"{party}: {line}\n" for line in output.splitlines()))
            if program.returncode != 0:
                last = (output.strip().splitlines() or ["no output"])[-1]
                problems.append(f"{party}: {last}")
    log.flush()
    return outcomes.Case(name, outcomes.FAILED if problems else outcomes.PASSED, "; ".join(problems))
