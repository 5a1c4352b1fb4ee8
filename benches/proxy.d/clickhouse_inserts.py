"""ClickHouse's part of benches/proxy: `clickhouse_inserts.py [large] SERVERS TIMEOUT_MS`. benches/lib/survival.py describes the output.

Threads insert into a KeeperMap table, without retries; the replicated tables of the Python package are read-only. Each thread alternates
between a new row and a row of its own, whose version shows how often the inserts were applied. With `large`, the first thread also
inserts thousands of rows at a time into a second table.
"""

from __future__ import annotations

import collections
import itertools
import os
import select
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from chdb import session  # type: ignore[import-not-found]

THREADS = 4
PAUSE_S = 0.04
CONFIG = """<clickhouse>
  <logger><level>information</level><console>true</console></logger>
  <zookeeper>{nodes}<session_timeout_ms>{timeout_ms}</session_timeout_ms></zookeeper>
  <keeper_map_path_prefix>/clickhouse</keeper_map_path_prefix>
</clickhouse>
"""
NO_RETRIES = "settings insert_keeper_max_retries=0, keeper_max_retries=0, async_insert=0"
INSERT = f"insert into d.m {NO_RETRIES} values ({{key}}, '')"
LARGE_INSERT = f"insert into d.large {NO_RETRIES} select number, '' from numbers({{rows}})"
LARGE_ROWS = (2_000, 10_000)


def say(line: str) -> None:
    """Prints a line in one piece, from any thread."""
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def insert(thread: int, connection: session.Session) -> tuple[collections.Counter[int], collections.Counter[int]]:
    """Inserts until the input ends. Returns how often each row was sent, and how often it was acknowledged."""
    sent: collections.Counter[int] = collections.Counter()
    acknowledged: collections.Counter[int] = collections.Counter()
    for step in itertools.count():
        if select.select([sys.stdin], [], [], PAUSE_S)[0]:
            break
        key = thread + (step * THREADS if step % 2 else 0)
        sent[key] += 1
        try:
            connection.query(INSERT.format(key=key))
            acknowledged[key] += 1
            if thread == 0:
                if sys.argv[1] == "large":
                    connection.query(LARGE_INSERT.format(rows=LARGE_ROWS[step % 2]))
                say("progress")
        except RuntimeError as error:
            say(f"noticed {str(error).splitlines()[0]}")
    return sent, acknowledged


def main() -> None:
    """Starts ClickHouse in the current directory."""
    hosts = (address.rsplit(":", 1) for address in sys.argv[-2].split(","))
    nodes = "".join(f"<node><host>{host}</host><port>{port}</port></node>" for host, port in hosts)
    Path("config.xml").write_text(CONFIG.format(nodes=nodes, timeout_ms=sys.argv[-1]))
    # All connections belong to one ClickHouse, which has one session.
    connections = [session.Session(f"file:{Path.cwd()}/data?config-file={Path.cwd()}/config.xml") for _ in range(THREADS)]
    connections[0].query("create database d engine=Atomic")
    for table in ("m", "large"):
        connections[0].query(f"create table d.{table} (k UInt64, v String) engine=KeeperMap('/{table}') primary key k")
    say("started")
    with ThreadPoolExecutor(THREADS) as pool:
        results = list(pool.map(insert, range(THREADS), connections))
    rows = (map(int, line.split()) for line in str(connections[0].query("select k, _version from d.m", "TSV")).splitlines())
    applied = collections.Counter({key: version + 1 for key, version in rows})
    sent, acknowledged = (sum(counts, collections.Counter[int]()) for counts in zip(*results, strict=False))
    say(f"writes: {sum(acknowledged.values())}")
    say(f"twice: {sum((applied - sent).values())}")
    say(f"wrong: {sum((acknowledged - applied).values())}")


if __name__ == "__main__":
    main()
