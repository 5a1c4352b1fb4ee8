"""A ClickHouse that carries out statements when it is told to: `statements.py DIRECTORY SECONDS`.

DIRECTORY has its configuration, its data, and the steps: for each, what comes before, what is measured, and in how many
threads. The program prints a line when it is ready for a step, waits for a line, and prints how long the step took. It ends after
so many seconds at the latest.
"""

from __future__ import annotations

import json
import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from chdb import session  # type: ignore[import-not-found]


def main() -> None:
    """Carries out all steps."""
    directory = Path(sys.argv[1])
    signal.alarm(int(sys.argv[2]))
    # ClickHouse starts with its first statement. Where nothing comes before, that is measured.
    clickhouse = None
    address = f"file:{directory}/data?config-file={directory}/config.xml"

    def carry_out(statements: list[str]) -> None:
        nonlocal clickhouse
        for statement in statements:
            clickhouse = clickhouse or session.Session(address)
            clickhouse.query(statement)

    def timed(connection: session.Session, statements: list[str]) -> list[float]:
        durations = []
        for statement in statements:
            begun = time.monotonic()
            connection.query(statement)
            durations.append(time.monotonic() - begun)
        return durations

    # All connections belong to one ClickHouse, which has one ZooKeeper session.
    connections: list[session.Session] = []
    for before, measured, threads in json.loads((directory / "steps.json").read_text()):
        carry_out(before)
        connections += [session.Session(address) for _ in range(len(connections), threads)]
        print("ready", flush=True)
        sys.stdin.readline()
        begun = time.monotonic()
        durations: list[float] = []
        if threads:
            share = -(-len(measured) // threads)
            with ThreadPoolExecutor(threads) as pool:
                for part in pool.map(timed, connections, (measured[at : at + share] for at in range(0, len(measured), share))):
                    durations += part
        else:
            carry_out(measured)
        print(json.dumps({"seconds": time.monotonic() - begun, "durations": durations}), flush=True)
    # Replicas that are read-only do not end in time.
    os._exit(0)


if __name__ == "__main__":
    main()
