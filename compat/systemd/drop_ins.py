"""The settings for systemd that docs/ and packaging/ show, with a record of those that a case has used."""

from __future__ import annotations

import re
import textwrap
from typing import TYPE_CHECKING

from pages import HEADING_OR_BLOCK  # type: ignore[import-not-found]

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

# The form of the name distinguishes it from a variable and from a setting of zoo.cfg.
SETTING = r"[A-Z]+[a-z][A-Za-z]*="
IN_A_BLOCK = re.compile(rf"\[(Unit|Service|Install)\]|^ *{SETTING}", re.MULTILINE)
IN_PROSE = re.compile(rf"`({SETTING}[^`]+)`")
IN_A_COMMENT = re.compile(rf"(?:^# +{SETTING}.*\n)+", re.MULTILINE)


class DropIns:
    def __init__(self, repository: Path) -> None:
        files = [file for directory in ("docs", "packaging") for file in sorted((repository / directory).rglob("*"))]
        # Prose that quotes a unit describes it.
        quotes = {line for file in files if file.suffix == ".service" for line in file.read_text().splitlines()}
        self.all = {(str(file.relative_to(repository)), text) for file in files for text in find(file) if text not in quotes}
        self.unused = set(self.all)

    def take(self, file: str, part: str = "") -> str:
        """The only drop-in of a file that contains `part`. Settings without a section get `[Service]`."""
        found = [text for place, text in self.all if place == file and part in text]
        assert len(found) == 1, f"{file}: {len(found)} drop-ins contain {part!r}"
        self.unused.discard((file, found[0]))
        return found[0] if re.search(r"^\[", found[0], re.MULTILINE) else f"[Service]\n{found[0]}\n"


def find(file: Path) -> Iterator[str]:
    if file.suffix == ".md":
        blocks = (found["block"] or "" for found in HEADING_OR_BLOCK.finditer(file.read_text()))
        yield from (textwrap.dedent(block) for block in blocks if IN_A_BLOCK.search(block))
        yield from IN_PROSE.findall(file.read_text())
    elif file.suffix == ".service":
        yield from (re.sub(r"(?m)^# +", "", comment) for comment in IN_A_COMMENT.findall(file.read_text()))
    elif file.suffix == ".conf" and IN_A_BLOCK.search(file.read_text()):
        yield file.read_text()
