"""Packages of the distribution on this machine, for any architecture, unpacked and not installed."""

from __future__ import annotations

import io
import re
import shutil
import subprocess
import tarfile
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

MERGED = re.compile(r"^(bin|sbin|lib|lib64)/")


class MissingError(Exception):
    """The machine lacks something; the text says what."""


class Package:
    """A package's files, as in `Files`, and what dpkg knows of it."""

    def __init__(self, file: Path) -> None:
        self.control = _run(["dpkg-deb", "--field", str(file)])
        self.name = self.field("Package")
        self.entries: dict[str, tuple[str, int, bytes]] = {}
        with tarfile.open(fileobj=io.BytesIO(_run(["dpkg-deb", "--fsys-tarfile", str(file)]))) as tar:
            for member in tar:
                path = MERGED.sub(r"usr/\1/", member.name[2:])
                if member.issym():
                    self.entries[path] = ("link", 0o777, member.linkname.encode())
                elif content := tar.extractfile(member) if member.isfile() else None:
                    self.entries[path] = ("file", member.mode, content.read())

    def field(self, name: str) -> str:
        """Such as Version."""
        found = re.search(rf"^{name}: (.+)$", self.control.decode(), re.MULTILINE)
        return found[1] if found else ""

    def described_by(self) -> str | None:
        """The package that has this one's licence, if it is another."""
        kind, _, target = self.entries.get(f"usr/share/doc/{self.name}", ("", 0, b""))
        return target.decode() if kind == "link" else None


def download(architecture: str, names: Iterable[str], directory: Path) -> list[Package]:
    """The newest packages with these names, in the order of their names."""
    if not shutil.which("apt-get"):
        raise MissingError("there is no apt-get here. With Docker, use packaging/Dockerfile")
    shutil.rmtree(directory / "packages", ignore_errors=True)
    # apt's own state and that of the machine stay apart, so that neither another architecture nor another user is in the way.
    for name in ("state/lists/partial", "cache/archives/partial", "packages"):
        (directory / name).mkdir(parents=True, exist_ok=True)
    status = directory / "state" / "status"
    status.touch()
    options = {
        "APT::Architecture": architecture,
        "APT::Architectures": architecture,
        "APT::Sandbox::User": "root",
        "Dir::State": directory / "state",
        "Dir::State::status": status,
        "Dir::Cache": directory / "cache",
        "Acquire::Languages": "none",
    }
    apt = ["apt-get", "--quiet", *(f"-o{key}={value}" for key, value in options.items())]
    _run([*apt, "update"])
    _run([*apt, "download", *names], directory / "packages")
    packages = {package.name: package for package in map(Package, (directory / "packages").glob("*.deb"))}
    others = sorted({other for package in packages.values() if (other := package.described_by()) and other not in packages})
    if others:
        _run([*apt, "download", *others], directory / "packages")
        for file in (directory / "packages").glob("*.deb"):
            if file.name.partition("_")[0] in others:
                packages[file.name.partition("_")[0]] = Package(file)
    return [packages[name] for name in sorted(packages)]


def check_c_library(program: bytes, packages: list[Package]) -> None:
    """Fails if the program was built with a newer C library than the image has."""
    needed = max((int(minor) for minor in re.findall(rb"GLIBC_2\.(\d+)", program)), default=0)
    [libc] = [package for package in packages if package.name == "libc6"]
    there = re.match(r"2\.(\d+)", libc.field("Version"))
    if there and int(there[1]) < needed:
        raise ValueError(f"the program needs glibc 2.{needed}, and this distribution has {there[0]}: build the program here")


def _run(command: list[str], directory: Path | None = None) -> bytes:
    done = subprocess.run(command, cwd=directory, capture_output=True, check=False)
    if done.returncode != 0:
        raise MissingError(f"`{' '.join(command[:1] + command[-3:])}` failed: {done.stderr.decode(errors='replace').strip()[-2000:]}")
    return done.stdout
