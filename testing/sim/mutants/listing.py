"""Copies the sources and lists their mutants."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from programs import COPY, ROOT, WORK, fail
from statements import statements

# Pinned, because each version generates different mutants.
TOOL_VERSION = "27.1.0"


@dataclass(frozen=True)
class Body:
    """A function body, as a character range of a file."""

    file: str
    start: int
    end: int
    returns: str


@dataclass(frozen=True)
class Mutant:
    # File, function and change, without a line number.
    name: str
    file: str
    line: int
    # Character range to replace, and its replacement.
    start: int
    end: int
    replacement: str
    # Body of the enclosing function; None for a constant.
    body: Body | None

    @property
    def crate(self) -> str:
        return self.file.split("/")[1]

    def within(self, source: str, start: int, end: int) -> str:
        """Returns a range of the source with the mutation applied."""
        return source[start : self.start] + self.replacement + source[self.end : end]


def tool() -> Path:
    """Returns the path of cargo-mutants, installing it if necessary."""
    tools = WORK / f"cargo-mutants-{TOOL_VERSION}"
    program = tools / "bin" / "cargo-mutants"
    if not program.exists():
        print(f"installing cargo-mutants {TOOL_VERSION}")
        places = ["--root", str(tools), "--target-dir", str(tools / "build")]
        install = ["cargo", "install", "--quiet", "--debug", "--locked", *places, f"cargo-mutants@{TOOL_VERSION}"]
        if subprocess.run(install, env={**os.environ, "CARGO_PROFILE_DEV_DEBUG": "false"}).returncode:
            fail("failed to install cargo-mutants")
        shutil.rmtree(tools / "build")
    return program


def read_sources() -> dict[str, bytes]:
    """Returns the files of the workspace by their path from the root."""
    git = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "Cargo.*", ".cargo", "crates", "testing", "docs"]
    names = subprocess.run(git, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout.split("\0")
    return {name: (ROOT / name).read_bytes() for name in names if (ROOT / name).is_file()}


def write_copy(copy: Path, files: dict[str, bytes]) -> None:
    """Makes `copy` hold exactly these files. Unchanged files keep their modification time, so that cargo does not rebuild them."""
    wanted = {copy / name: content for name, content in files.items()}
    for path in list(copy.rglob("*")):
        if path.is_file() and path not in wanted:
            path.unlink()
    # An empty directory would count as a crate.
    for path in sorted(copy.rglob("*"), reverse=True):
        if path.is_dir() and not any(path.iterdir()):
            path.rmdir()
    for path, content in wanted.items():
        if not path.exists() or path.read_bytes() != content:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
            if content.startswith(b"#!/"):
                path.chmod(0o755)


def characters(lines: list[str], span: dict[str, Any]) -> tuple[int, int]:
    start, end = (sum(len(line) + 1 for line in lines[: at["line"] - 1]) + at["column"] - 1 for at in (span["start"], span["end"]))
    return start, end


def mutants_of(crates: list[str], program: Path) -> list[Mutant]:
    command = [str(program), "mutants", "--list", "--json", *(f"--package=ostler-{crate}" for crate in crates)]
    listed = subprocess.run(command, cwd=COPY, stdout=subprocess.PIPE)
    if listed.returncode:
        fail("cargo-mutants failed to list the mutants")
    mutants: list[Mutant] = []
    names: Counter[str] = Counter()
    bodies: dict[tuple[str, str], Body] = {}

    def add(file: str, function: str, change: str, span: tuple[int, int], replacement: str, body: Body | None) -> None:
        name = ": ".join(part for part in (file, function, change) if part)
        names[name] += 1
        if names[name] > 1:
            name += f" ({names[name]})"
        # Preserve line numbers: panic locations embed them, so shifting them would force more recompilation.
        replacement += " " + "\n" * source.count("\n", *span)
        mutants.append(Mutant(name, file, source.count("\n", 0, span[0]) + 1, *span, replacement, body))

    # Within a function, mutants that replace the whole body are listed first.
    for found in sorted(json.loads(listed.stdout), key=lambda found: crates.index(found["file"].split("/")[1])):
        file, replacement, first, last = found["file"], found["replacement"], found["span"]["start"], found["span"]["end"]
        source = (COPY / file).read_text()
        lines = source.split("\n")
        span, line = characters(lines, found["span"]), lines[first["line"] - 1]
        function = (found["function"] or {}).get("function_name", "")
        key = file, str(found["function"])
        if found["genre"] == "FnValue":
            if key not in bodies:
                bodies[key] = Body(file, *span, found["function"]["return_type"])
                for start, end in statements(source, *span):
                    # Skip a statement that is the whole body, which already has a mutant.
                    if (start, end) != span:
                        shown = " ".join(source[start:end].split())[:100].rstrip()
                        add(file, function, f"leave out {shown}", (start, end), "", bodies[key])
            change = f"return {replacement}"
        elif found["genre"].endswith("Operator"):
            change = f"{line[: first['column'] - 1]}{replacement}{line[last['column'] - 1 :]}".strip()
        else:
            change = found["name"].split(": ", 1)[1].removesuffix(f" in {function}")
        add(file, function, change, span, replacement, bodies.get(key))
    return mutants
