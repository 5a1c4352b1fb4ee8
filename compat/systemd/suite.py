"""The Debian package's units and the documented drop-ins, under systemd in containers. COMPAT_CASES selects cases by patterns."""

from __future__ import annotations

import contextlib
import os
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "packages"))

import outcomes
import toolchain
from copies import APART, build_packages, require_copies  # type: ignore[import-not-found]
from waiting import wait_for

if TYPE_CHECKING:
    from collections.abc import Iterator

    from suites import Kit

SUMMARY = "the Debian package's units and the documented drop-ins under real systemd"
NEEDS_SERVER = False
ONLY_BY_NAME = True

# Where the hierarchies in which systemd tracks processes may be mounted, by their names in /proc/self/cgroup.
HIERARCHIES = {"": ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"], "name=systemd": ["/sys/fs/cgroup/systemd"]}


def prepare(kit: Kit) -> None:
    """Makes the package, and downloads Debian's ZooKeeper with the dependencies that this machine lacks."""
    require_copies(kit)
    if not Path("/dev/fuse").exists():
        raise toolchain.Unavailable("there is no /dev/fuse to simulate a broken share")
    for name in ("ip", "java", "systemd-nspawn"):
        toolchain.tool(name)
    shutil.rmtree(kit.work("made"), ignore_errors=True)
    build_packages(kit.work("made"), "deb")
    plan = toolchain.run([*toolchain.APT_GET, "--simulate", "--no-install-recommends", "--reinstall", "install", "zookeeperd"])
    toolchain.debian_packages(kit.work("zookeeper"), *(line.split()[1] for line in plan.splitlines() if line.startswith("Inst ")))


def run(kit: Kit) -> list[outcomes.Case]:
    """Runs the cases."""
    room = kit.work("room")
    room.mkdir(exist_ok=True)
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(str(toolchain.COMPAT / name) for name in ("lib", "manual", "packages"))}
    with control_groups() as groups:
        program = [sys.executable, "-B", kit.source / "cases.py", kit.work("made"), kit.work("zookeeper"), room, *groups]
        cases: list[outcomes.Case] = outcomes.run_program([*APART, *program], environment, kit.log_file(), limit_s=3000, silence_s=900)
    return cases


@contextlib.contextmanager
def control_groups() -> Iterator[list[Path]]:
    """New groups below those of this process. systemd-nspawn takes over the groups in which it starts."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    parents = [Path(mount + path) for name, path in own.items() for mount in HIERARCHIES.get(name, [])]
    groups = [parent / f"ostler-compat-{os.getpid()}" for parent in parents if os.access(parent / "cgroup.procs", os.W_OK)]
    if not groups:
        raise toolchain.Unavailable("no writable control groups here")
    with contextlib.ExitStack() as cleanup:
        for group in groups:
            group.mkdir()
            cleanup.callback(remove_group, group)
        yield groups


def remove_group(group: Path) -> None:
    wait_for("the containers to end", lambda: not any(file.read_text() for file in group.rglob("cgroup.procs")))
    for directory, _, _ in os.walk(group, topdown=False):
        Path(directory).rmdir()
