"""Earlier releases, held against the server under test: their data, a program of their time, their commands, settings and HTTP routes,
and an ensemble and a proxy of the last one that are upgraded.

Each directory here stands for the commit it is named after and brings its own checks, which stay as they are.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, TextIO

HERE: Path = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE))

import outcomes  # noqa: E402
import restored  # noqa: E402
import toolchain  # noqa: E402
import upgrade  # noqa: E402
from servers import free_ports  # noqa: E402

if TYPE_CHECKING:
    from collections.abc import Callable

    from suites import Kit

SUMMARY = "what was stored with earlier releases, written for them and configured for them"
# The checks start their servers themselves.
NEEDS_SERVER = False

LIMIT_S = 900
# Number of adjacent ports, for the checks that take the first one as an argument.
PORTS = {"check-data": 1, "check-program": 2, "check-http": 12}
# Checks whose ports are part of their data.
FIXED_PORTS = ("check", "check-new", "check-markers", "reload")
# Other checks that mostly wait. Not check-http, which misses two fields on a busy machine: `heard_ms` of an expired session lasts only
# until its connection closes, and a problem's `server` comes from the warning about xids, which needs five requests per second.
WAITING = ("check-drill",)
# Checks whose first argument is the checkout.
OF_SOURCES = ("check-program", "check-fixture")


def prepare(kit: Kit) -> None:
    toolchain.python_environment("released/python", kit.source / "requirements.txt")


def run(kit: Kit) -> list[outcomes.Case]:
    if kit.server_kind != "ostler":
        return [outcomes.Case("(all)", outcomes.SKIPPED, "this is about Ostler's releases")]
    binary = toolchain.ostler_binary()
    python = kit.work("python", "venv", "bin")
    environment = dict(os.environ, PATH=f"{python}{os.pathsep}{os.environ['PATH']}")
    # The program is a workspace of its own, but shares the builds of what it has in common with this one.
    environment["CARGO_TARGET_DIR"] = str(toolchain.target())
    cases: list[outcomes.Case] = []
    pending = []
    # Checks that mostly wait for servers run beside the others if they have their own network.
    with open(kit.log_file(), "w") as log, ThreadPoolExecutor(4) as background:
        for release in sorted(path for path in HERE.iterdir() if (path / "check-cli").is_file()):
            for check in sorted(release.glob("check*")):
                arguments = (f"{release.name}.{check.name}", command(check, binary), environment, log)
                if is_isolated(check):
                    pending.append(background.submit(run_check, *arguments))
                else:
                    cases.append(run_check(*arguments))
        # The program of the last release takes minutes to build.
        if not kit.quick or os.environ.get("COMPAT_UPGRADE"):
            cases.append(run_upgrade(Path(binary), kit.work("upgrade")))
            if upgrade.is_built(upgrade.LAST):
                line = command(HERE / upgrade.LAST / "reload", str(upgrade.program(upgrade.LAST)), binary)
                cases.append(run_check(f"{upgrade.LAST}.reload", line, environment, log))
        cases += [run_restored(check, Path(binary), kit.work("restored", check.__name__)) for check in restored.CHECKS]
    return cases + [case.result() for case in pending]


def is_isolated(check: Path) -> bool:
    """Whether a check gets a network namespace, so that its ports do not collide with concurrent runs."""
    return check.name in FIXED_PORTS + WAITING and bool(toolchain.has_namespaces())


def command(check: Path, *binaries: str) -> list[str]:
    """The command line of a check."""
    line = [str(check), *binaries]
    if check.name in OF_SOURCES:
        line.insert(1, str(toolchain.REPOSITORY))
    if check.name in PORTS:
        line.append(str(free_ports(PORTS[check.name])[0]))
    if is_isolated(check):
        return ["unshare", "--net", "sh", "-ec", '"$0" link set lo up; exec "$@"', toolchain.tool("ip"), *line]
    return line


def run_upgrade(binary: Path, room: Path) -> outcomes.Case:
    name = f"{upgrade.LAST}.upgrade"
    try:
        upgrade.check(upgrade.program(upgrade.LAST), binary, room)
    except (AssertionError, TimeoutError, subprocess.SubprocessError, toolchain.SetupError) as error:
        return outcomes.Case(name, outcomes.FAILED, str(error)[-2000:])
    return outcomes.Case(name, outcomes.PASSED)


def run_restored(check: Callable[[Path, Path], None], binary: Path, room: Path) -> outcomes.Case:
    name = f"restored.{check.__name__}"
    shutil.rmtree(room, ignore_errors=True)
    try:
        check(binary, room)
    except restored.NotApplicableError as reason:
        return outcomes.Case(name, outcomes.SKIPPED, str(reason))
    except (AssertionError, TimeoutError, subprocess.SubprocessError, toolchain.SetupError) as error:
        return outcomes.Case(name, outcomes.FAILED, str(error)[-2000:])
    return outcomes.Case(name, outcomes.PASSED)


def run_check(name: str, arguments: list[str], environment: dict[str, str], log: TextIO) -> outcomes.Case:
    try:
        done = subprocess.run(
            arguments,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=LIMIT_S,
        )
    except subprocess.TimeoutExpired:
        return outcomes.Case(name, outcomes.FAILED, f"not done after {LIMIT_S} s")
    log.write(f"== {name}\n{done.stdout}")
    log.flush()
    if done.returncode == 0 or (name.endswith((".check-cli", ".check-http")) and has_upgrade_steps(done.stdout)):
        return outcomes.Case(name, outcomes.PASSED)
    return outcomes.Case(name, outcomes.FAILED, done.stdout[-2000:])


def has_upgrade_steps(output: str) -> bool:
    """Whether a check has run to its end, and the changelog's upgrade notes name each command, option or field that it misses."""
    *gone, summary = output.splitlines() or [""]
    changelog = (toolchain.REPOSITORY / "CHANGELOG.md").read_text()
    notes = "".join(re.findall(r"^### Upgrade$(.*?)^#", changelog, re.MULTILINE | re.DOTALL))
    names = [re.fullmatch(r"gone: (?:ostler (.+)|.+ \.(\S+):\w+)", line) for line in gone]
    return " are there" in summary and bool(names) and all(name and f"`{name[1] or name[2]}`" in notes for name in names)
