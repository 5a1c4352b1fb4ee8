"""ClickHouse servers that insert into replicated tables from many threads, and merge the parts.

They are Debian's ClickHouse, as in compat/app: the Python package has no port for replication, so its replicas stay read-only.
"""

from __future__ import annotations

import contextlib
import importlib.util
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import ModuleType
from typing import Any

import servers
import toolchain

THREADS = 64
TABLES = 8
ROWS = 10


def application(name: str) -> ModuleType:
    """The module of an application in compat/app."""
    specification = importlib.util.spec_from_file_location(f"app_{name}", toolchain.COMPAT / "app" / name / "cluster.py")
    assert specification is not None and specification.loader is not None
    module = importlib.util.module_from_spec(specification)
    specification.loader.exec_module(module)
    return module


@contextlib.contextmanager
def replica(directory: Path, address: str) -> Iterator[Any]:
    """A running ClickHouse with empty tables, whose znodes are below the name of its directory."""
    shutil.rmtree(directory, ignore_errors=True)
    clickhouse = application("clickhouse")
    server = clickhouse.Replica("a", directory, servers.free_ports(3), address)
    config = directory / "config.xml"
    config.write_text(config.read_text().replace("<level>debug</level>", "<level>warning</level>"))
    try:
        server.start()
        for table in range(TABLES):
            engine = f"ReplicatedMergeTree('/{directory.name}/t{table}', 'a')"
            # By default, ClickHouse delays inserts while merges lag.
            settings = "parts_to_delay_insert = 3000, parts_to_throw_insert = 6000"
            server.query(f"CREATE TABLE t{table} (id UInt64) ENGINE = {engine} ORDER BY id SETTINGS {settings}")
        yield server
    except clickhouse.QueryError as error:
        raise toolchain.SetupError(f"a statement of ClickHouse failed: {error}") from error
    finally:
        if server.process is not None:
            server.process.kill()
            server.process.wait()
        shutil.rmtree(directory, ignore_errors=True)


def insert(server: Any, inserts: int) -> None:
    """Runs the inserts and checks that all rows arrived."""

    def one(number: int) -> None:
        rows = "".join(f"{row}\n" for row in range(number * ROWS, (number + 1) * ROWS))
        server.query(f"INSERT INTO t{number % TABLES} FORMAT TabSeparated", rows)

    with ThreadPoolExecutor(THREADS) as pool:
        list(pool.map(one, range(inserts)))
    rows = sum(int(server.query(f"SELECT count() FROM t{table}")) for table in range(TABLES))
    if rows != inserts * ROWS:
        raise toolchain.SetupError(f"ClickHouse has {rows} rows after {inserts} inserts of {ROWS}")
