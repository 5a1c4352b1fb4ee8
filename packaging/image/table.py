"""The table of variables in docs/reference/container.md, from the one that the entrypoint reads."""

from __future__ import annotations

import re
from pathlib import Path

VARIABLES = Path(__file__).resolve().parent / "bin" / "variables.sh"
BEGIN = "<!-- variables: generated from packaging/image/bin/variables.sh, do not edit -->\n"
END = "<!-- end of variables -->\n"


def replaced_in(page: str) -> str:
    """The page with the table of today."""
    before, _, rest = page.partition(BEGIN)
    _, _, after = rest.partition(END)
    return before + BEGIN + _tables() + END + after


def _tables() -> str:
    lines = re.search(r"<<'END'\n(.*)^END$", VARIABLES.read_text(), re.DOTALL | re.MULTILINE)
    assert lines
    text = ""
    for line in lines[1].splitlines():
        if line.startswith("# "):
            text += f"\n### {line[2:]}\n\n| variable | setting | meaning |\n|---|---|---|\n"
            continue
        name, _, setting, needed, *meaning = line.split(" ", 4)
        shown = "" if setting == "-" else f"`{setting}`"
        told = " ".join(meaning)
        if needed != "-":
            told = f"{told}; needs `{needed}=yes`" if told else f"needs `{needed}=yes`"
        text += f"| `{name}` | {shown} | {told} |\n"
    return text + "\n"
