"""ClickHouse's own client of Keeper, from the Python package that holds the whole of ClickHouse."""

from __future__ import annotations

from typing import TYPE_CHECKING

import outcomes
import toolchain

if TYPE_CHECKING:
    from suites import Kit

SUMMARY = "ClickHouse 26.12 with tables that live in ZooKeeper, and every form of its handshake"
SERVER_SETTINGS = {"ostler.detectClickHouseRestarts": "true"}


def prepare(kit: Kit) -> None:
    """Installs ClickHouse."""
    toolchain.python_environment("clickhouse/python", kit.source / "requirements.txt")


def run(kit: Kit) -> list[outcomes.Case]:
    """Runs the cases."""
    if kit.server_kind != "ostler":
        return [outcomes.Case("(all)", outcomes.SKIPPED, "this is about features that Apache ZooKeeper lacks")]
    python = kit.work("python", "venv", "bin", "python")
    cases: list[outcomes.Case] = kit.run_program([python, "-u", kit.source / "cases.py", kit.work()])
    return cases
