"""The systems that Ostler is packaged for, and the tools that build and run a program for another one than this machine."""

from __future__ import annotations

import functools
import os
import platform
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import debian

REPOSITORY = Path(__file__).resolve().parent.parent
BUILD_DIRECTORY = REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target")
# The Debian packages with the shared libraries that a build with Kerberos loads.
RUNTIME_PACKAGES = ("libc6", "libgcc-s1", "libgssapi-krb5-2", "libkrb5-3", "libk5crypto3", "libkrb5support0", "libcom-err2", "libkeyutils1")


@dataclass(frozen=True)
class Target:
    """An operating system and an architecture, with their names in Python's `platform`, in Debian and Go, and in Rust."""

    system: str
    machine: str
    architecture: str
    triple: str

    @property
    def name(self) -> str:
        return f"{'macos' if self.system == 'Darwin' else 'linux'}-{self.architecture}"

    @property
    def is_native(self) -> bool:
        return (self.system, self.machine) == (platform.system(), platform.machine())

    @property
    def can_be_built(self) -> bool:
        """Whether this machine can link and run a program for the target. Linux does that for another architecture, with qemu."""
        return self.is_native or self.system == platform.system() == "Linux"

    def tool(self, name: str) -> str:
        """The name of gcc or of a program of binutils for this target."""
        return name if self.is_native else f"{self.machine}-linux-gnu-{name}"


LINUX_AMD64 = Target("Linux", "x86_64", "amd64", "x86_64-unknown-linux-gnu")
LINUX_ARM64 = Target("Linux", "aarch64", "arm64", "aarch64-unknown-linux-gnu")
MACOS_ARM64 = Target("Darwin", "arm64", "arm64", "aarch64-apple-darwin")
TARGETS = {target.name: target for target in (LINUX_AMD64, LINUX_ARM64, MACOS_ARM64)}


def native() -> Target | None:
    """This machine, if Ostler is packaged for it."""
    return next((target for target in TARGETS.values() if target.is_native), None)


def version() -> str:
    """The version of Ostler in this source tree."""
    found = re.search(r'^version = "(.+)"', (REPOSITORY / "Cargo.toml").read_text(), re.MULTILINE)
    assert found, "the workspace has a version"
    return found[1]


def has_standard_library(target: Target) -> bool:
    """Whether the installed Rust can compile for the target."""
    query = ["rustc", "--print", "target-libdir", "--target", target.triple]
    directory = subprocess.run(query, cwd=REPOSITORY, capture_output=True, text=True, check=False).stdout.strip()
    return bool(directory) and Path(directory).is_dir()


def rust_environment(target: Target) -> dict[str, str]:
    """The environment in which Cargo builds for the target.

    Without the target's standard library, it is compiled from source with conda-forge's Rust, which .ci/cross installs in the same place.
    """
    if has_standard_library(target):
        return dict(os.environ)
    if not shutil.which("micromamba"):
        raise ValueError(f"Rust has no standard library for {target.name}: run `rustup target add {target.triple}`")
    found = re.search(r'^rust-version = "(.+)"', (REPOSITORY / "Cargo.toml").read_text(), re.MULTILINE)
    assert found, "the workspace has a minimum version of Rust"
    directory, packages = BUILD_DIRECTORY / "cross" / "toolchain", [f"rust={found[1]}", f"rust-src={found[1]}"]
    stamp = directory / "packages"
    if not stamp.is_file() or stamp.read_text().split() != packages:
        print(f"installing {' '.join(packages)} from conda-forge", file=sys.stderr)
        shutil.rmtree(directory, ignore_errors=True)
        create = ["micromamba", "create", "--quiet", "--yes", "--prefix", str(directory), "--override-channels", "--channel", "conda-forge"]
        if subprocess.run([*create, *packages], check=False).returncode != 0:
            raise ValueError(f"micromamba could not install Rust: run `rustup target add {target.triple}` instead")
        stamp.write_text(" ".join(packages) + "\n")
    path = f"{directory / 'bin'}{os.pathsep}{os.environ['PATH']}"
    return {**os.environ, "PATH": path, "RUSTC_BOOTSTRAP": "1", "CARGO_UNSTABLE_BUILD_STD": "std"}


@functools.cache
def sysroot(target: Target) -> Path:
    """A directory with this distribution's runtime libraries for the target. Nothing is installed on the machine."""
    work = BUILD_DIRECTORY / "sysroot" / target.architecture
    root = work / "root"
    if root.is_dir():
        return root
    print(f"downloading the libraries of this distribution for {target.architecture}", file=sys.stderr)
    partial = work / "partial"
    shutil.rmtree(partial, ignore_errors=True)
    try:
        packages = debian.download(target.architecture, RUNTIME_PACKAGES, work)
    except debian.MissingError as error:
        raise ValueError(f"the libraries for {target.name} could not be downloaded: {error}") from error
    # All libraries go to one directory, in which the linker, the loader and qemu find them.
    (partial / "lib").mkdir(parents=True)
    (partial / "lib64").symlink_to("lib")
    for package in packages:
        for path, (kind, mode, content) in package.entries.items():
            if Path(path).parent == Path("usr/lib", f"{target.machine}-linux-gnu"):
                file = partial / "lib" / Path(path).name
                if kind == "link":
                    file.symlink_to(Path(content.decode()).name)
                else:
                    file.write_bytes(content)
                    file.chmod(mode)
    (partial / "lib" / "libgssapi_krb5.so").symlink_to("libgssapi_krb5.so.2")
    return partial.rename(root)


def launcher(target: Target) -> list[str]:
    """The words that precede a program for the target in a command on this machine."""
    if target.is_native:
        return []
    emulator = f"qemu-{target.machine}"
    if not shutil.which(emulator):
        raise ValueError(f"{emulator} is needed to run a program for {target.name} (on Debian: apt-get install qemu-user)")
    # Under a memory limit the server re-executes itself to set this variable, which would leave the emulator.
    return [emulator, "-L", str(sysroot(target)), "-E", "_RJEM_MALLOC_CONF=narenas:1"]
