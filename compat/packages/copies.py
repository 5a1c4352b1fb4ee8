"""The set-up of a suite that installs packages in copies of this machine."""

from __future__ import annotations

import os
import shutil
from typing import TYPE_CHECKING

import toolchain

if TYPE_CHECKING:
    from pathlib import Path

    from suites import Kit

# Gives a program mounts, processes and ports of its own, which all end with it.
APART = ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]


def require_copies(kit: Kit) -> None:
    """Leaves the suite out where it cannot run."""
    if kit.server_kind != "ostler":
        raise toolchain.Unavailable("it is about the packages of Ostler")
    if os.geteuid() != 0 or not all(shutil.which(name) for name in ("dpkg", "apt-get", "unshare")):
        raise toolchain.Unavailable("packages are installed only by root, and here on a Debian")
    if not toolchain.has_namespaces():
        raise toolchain.Unavailable("no namespaces here")


def build_packages(into: Path, *arguments: str) -> None:
    """Packages the program under test."""
    build = toolchain.REPOSITORY / "packaging" / "packages" / "build"
    toolchain.run([build, "--program", toolchain.ostler_binary(), "--into", into, *arguments])
