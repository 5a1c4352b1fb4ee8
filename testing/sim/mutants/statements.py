"""Finds statements to delete in rustfmt-formatted code. cargo-mutants does not generate such mutants."""

from __future__ import annotations

import re
from collections.abc import Iterator

# Statements that are never deleted.
NEEDED = re.compile(
    r"let (?!_ =)|(use|const|static|type|if|match|for|while|loop|fn)\b|[^\w(*]"  # required to compile, or not a statement
    r"|tracing::|drop\(|\S+\.reserve\("  # no effect on behaviour
    r"|(debug_)?assert|\S+\.(check_invariants|assert_\w+)\("  # assertions, which never fail in correct code
)
# Literals and comments, whose brackets are ignored.
TEXT = re.compile(r'"(\\.|[^"\\])*"|\'(\\.|[^\'\\])\'|//[^\n]*', re.DOTALL)


def statements(source: str, start: int, end: int) -> Iterator[tuple[int, int]]:
    """Yields the start and end offset of each statement in a function body, including nested statements."""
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
