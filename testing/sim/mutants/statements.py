"""Finds the statements that somebody could forget, in code as rustfmt lays it out. cargo-mutants has no such mutants."""

from __future__ import annotations

import re
from collections.abc import Iterator

# Statements that stay.
NEEDED = re.compile(
    r"let (?!_ =)|(use|const|static|type|if|match|for|while|loop|fn)\b|[^\w(*]"  # is needed to compile, or is no statement
    r"|(debug_)?assert|tracing::|drop\(|\S+\.reserve\("  # decides nothing
)
# Brackets in these do not count.
TEXT = re.compile(r'"(\\.|[^"\\])*"|\'(\\.|[^\'\\])\'|//[^\n]*', re.DOTALL)


def statements(source: str, start: int, end: int) -> Iterator[tuple[int, int]]:
    """Where each statement in the body of a function begins and ends, nested ones too."""
    code = TEXT.sub(lambda text: " " * len(text[0]), source[start:end])
    for begin in re.finditer(r"(?:\A|[;{}] *\n)\s*(?=\S)", code):
        if NEEDED.match(code, begin.end()):
            continue
        depth = 0
        for mark in re.compile(r"[][(){};,]|=>").finditer(code, begin.end()):
            depth += (mark[0] in "([{") - (mark[0] in ")]}")
            if depth == 0 and mark[0] == ";":
                yield start + begin.end(), start + mark.end()
            if depth < 0 or (depth == 0 and mark[0] in (";", ",", "=>")):
                break
