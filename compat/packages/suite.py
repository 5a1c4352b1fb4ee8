"""The packages of packaging/packages, installed, upgraded and removed in a copy of this machine that vanishes afterwards."""

from __future__ import annotations

import os
import re
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "packaging"))
sys.path.insert(0, str(Path(__file__).resolve().parent))

import outcomes
import toolchain
from copies import APART, build_packages, require_copies
from program import has_kerberos

if TYPE_CHECKING:
    from suites import Kit

SUMMARY = "deb, rpm and tar archive: made, installed, upgraded and removed, also beside ZooKeeper and on three hosts"
# Packages start their servers themselves.
NEEDS_SERVER = False

# In this order, so that each is newer than the one before.
REVISIONS = ("1", "2")


def prepare(kit: Kit) -> None:
    """Makes the packages, and gets what they are tried with."""
    require_copies(kit)
    for name in ("ip", "rpm"):
        toolchain.tool(name)
    if not kit.quick:
        toolchain.tool("lintian")
    made = kit.work("made")
    shutil.rmtree(made, ignore_errors=True)
    for revision in REVISIONS:
        build_packages(made, "--revision", revision, "deb", "rpm", *(["tar"] if revision == "1" else []))
    toolchain.debian_packages(kit.work("zookeeper"), "zookeeper", "zookeeperd")


def run(kit: Kit) -> list[outcomes.Case]:
    """Runs the cases."""
    made = kit.work("made")
    room = kit.work("room")
    room.mkdir(exist_ok=True)
    program = [sys.executable, kit.source / "inside.py", made, kit.work("zookeeper"), room]
    if has_kerberos(Path(toolchain.ostler_binary())):
        toolchain.kerberos_server()
        program.append("--kerberos")
    else:
        print("left out: Kerberos in the packages: the program was built without the feature gssapi")
    cases: list[outcomes.Case] = outcomes.run_program([*APART, *program], dict(os.environ), kit.log_file(), limit_s=300)
    kazoo = toolchain.python_environment("released/python", kit.source.parent / "released" / "requirements.txt")
    hosts = [kazoo / "bin" / "python", kit.source / "three_hosts.py", made, kit.work("zookeeper"), room]
    cases += outcomes.run_program([*APART, *hosts], dict(os.environ), kit.log_file("hosts.log"), limit_s=300)
    if not kit.quick:
        cases.append(lint(made))
    return cases


def lint(made: Path) -> outcomes.Case:
    """What lintian finds that is worse than a matter of taste."""
    [package] = made.glob("ostler_*-1_*.deb")
    lintian = [toolchain.tool("lintian"), "--fail-on", "error", "--tag-display-limit", "0", "--allow-root", package]
    try:
        toolchain.run(lintian)
    except toolchain.SetupError as error:
        return outcomes.Case("deb.lint", outcomes.FAILED, " ".join(re.findall(r"^E: .*", str(error), re.MULTILINE)) or str(error))
    return outcomes.Case("deb.lint", outcomes.PASSED)
