"""Where the table of a measurement goes."""

from __future__ import annotations

import results
import tables
import toolchain


def publish(name: str, lines: list[str], rounds: int, *, quick: bool) -> None:
    """Puts a table between its markers in docs/manual/performance.md. After a quick run, which proves nothing, it is only printed."""
    machine = results.machine()
    text = "\n".join(lines) + f"\n\n{tables.measured({1: {(machine['date'], machine['cpu']): rounds}})}"
    if quick:
        print(text)
        return
    performance = toolchain.REPOSITORY / "docs" / "manual" / "performance.md"
    performance.write_text(tables.put(performance.read_text(), {name: text}))
