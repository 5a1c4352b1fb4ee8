"""Where the table of a measurement goes."""

from __future__ import annotations

import results
import tables


def publish(name: str, lines: list[str], rounds: int, *, quick: bool) -> None:
    """Puts a table between its markers (`tables.PAGES`). After a quick run, which proves nothing, it is only printed."""
    machine = results.machine()
    text = "\n".join(lines) + f"\n\n{tables.measured({1: {(machine['date'], machine['cpu']): rounds}})}"
    if quick:
        print(text)
        return
    tables.write({name: text})
