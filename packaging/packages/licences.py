"""The licences of everything that is linked into the program, as its packages and its image must show them."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Any

import platforms

if TYPE_CHECKING:
    from collections.abc import Iterator

# Files of a crate, or of the C library that it brings along, with the text of a licence.
NAME = re.compile(r"(LICEN[CS]E|COPYING|COPYRIGHT|NOTICE|UNLICENSE)([-._].*)?", re.IGNORECASE)
# A crate's own files are at its top; those of a library in C, or of fonts, are below.
DEPTH = 4


def text(triple: str, *, kerberos: bool) -> str:
    """Names of the libraries with their licences, then each text once."""
    packages = sorted(linked(triple, kerberos=kerberos), key=lambda package: (package["name"], package["version"]))
    names: dict[str, list[str]] = {}
    lines = ["The program is linked with these libraries and Rust's own (MIT OR Apache-2.0). The texts of their licences follow.", ""]
    for package in packages:
        name = f"{package['name']} {package['version']}"
        lines.append(f"{name}: {package['license'] or 'see below'}")
        for file in files(package):
            names.setdefault(file.read_text(errors="replace").strip(), []).append(name)
    for licence, owners in names.items():
        lines += ["", "-" * 80, ", ".join(dict.fromkeys(owners)), "", licence]
    return "\n".join(lines) + "\n"


def linked(triple: str, *, kerberos: bool) -> Iterator[dict[str, Any]]:
    """The packages that `ostler` is made of on a target of Rust, without those that only build or test it."""
    features = ["--features", "ostler/gssapi"] if kerberos else []
    command = ["cargo", "metadata", "--format-version=1", "--locked", *features, "--filter-platform", triple]
    done = subprocess.run(command, cwd=platforms.REPOSITORY, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise ValueError(f"`{' '.join(command)}` failed:\n{done.stderr}")
    metadata = json.loads(done.stdout)
    packages = {package["id"]: package for package in metadata["packages"]}
    needs = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
    waiting = [identity for identity, package in packages.items() if package["name"] == "ostler"]
    seen = set(waiting)
    while waiting:
        identity = waiting.pop()
        yield packages[identity]
        for dependency in needs[identity]:
            if dependency["pkg"] not in seen and any(kind["kind"] is None for kind in dependency["dep_kinds"]):
                seen.add(dependency["pkg"])
                waiting.append(dependency["pkg"])


def files(package: dict[str, Any]) -> list[Path]:
    """The licences of a package. Where there is a choice, MIT's short one is taken."""
    directory = Path(package["manifest_path"]).parent
    found = {path for depth in range(DEPTH) for path in directory.glob("*/" * depth + "*") if NAME.fullmatch(path.name)}
    # Beside a LICENSE, COPYING is the other choice: of zstd the GPL.
    is_other = {path for path in found if path.name == "COPYING" and path.with_name("LICENSE").is_file()}
    texts = sorted(path for path in found - is_other if path.is_file() and "node_modules" not in path.parts)
    if re.search(r"MIT( OR |/)|( OR |/)MIT", package["license"] or "") and (
        chosen := [path for path in texts if "MIT" in path.name.upper()]
    ):
        return [path for path in texts if path in chosen or path.parent != directory]
    return texts
