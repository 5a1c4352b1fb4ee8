"""The program that the wheel ships: a build without Kerberos that needs nothing but the C library, also an old one."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import platforms
import toolchain

# That of RHEL 8 and Debian 10.
GLIBC = "2.28"
REQUIREMENTS = Path(__file__).resolve().parent / "wheel" / "zig-requirements.txt"


def build(target: platforms.Target, profile: str = "release") -> Path:
    """Builds it, unless it is up to date."""
    environment, directory = platforms.rust_environment(target), platforms.BUILD_DIRECTORY / "portable"
    if target.system == "Linux":
        tools = toolchain.python_environment("zig", REQUIREMENTS) / "bin"
        environment["PATH"] = f"{tools}{os.pathsep}{environment['PATH']}"
        command = ["cargo", "zigbuild", "--target", f"{target.triple}.{GLIBC}"]
    else:
        command = ["cargo", "build", "--target", target.triple]
    command += ["--locked", "-p", "ostler", "--profile", profile, "--target-dir", str(directory)]
    if subprocess.run(command, cwd=platforms.REPOSITORY, env=environment, check=False).returncode != 0:
        raise ValueError(f"the program could not be built for {target.name}: see the output of `{' '.join(command)}` above")
    return directory / target.triple / profile / "ostler"
