"""The cases: statements that ClickHouse carries out with the help of the server under test.

ClickHouse can be started once in a process. So each case is a process of its own, with its own configuration.
"""

import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

import restart

LIMIT_S = 120
CONFIG = """<clickhouse>
  <logger><level>trace</level><console>true</console></logger>
  <zookeeper>
    {nodes}
    <session_timeout_ms>{session_ms}</session_timeout_ms>
    {options}
  </zookeeper>
  <keeper_map_path_prefix>/{prefix}</keeper_map_path_prefix>
</clickhouse>
"""
ALL_FEATURES = 15
SERVERS = os.environ["COMPAT_SERVER"].split(",")

Query = Callable[[str], str]


def map_table(query: Query) -> None:
    """A table whose rows are znodes."""
    query("create table d.m (k String, v UInt64) engine=KeeperMap('/m') primary key k")
    query("insert into d.m select toString(number), number from numbers(300)")
    expect(query("select count(), sum(v) from d.m"), "300,44850")
    expect(query("select v from d.m where k in ('3', 'none', '7') order by v"), "3\n7")
    query("delete from d.m where v >= 100")
    expect(query("select count() from d.m"), "100")
    query("drop table d.m sync")
    query("create table d.m (k String, v UInt64) engine=KeeperMap('/m') primary key k")
    expect(query("select count() from d.m"), "0")


def large_map_table(query: Query) -> None:
    """A scan is one multiRead: here a request beyond jute.maxbuffer, and a reply of 35 MB."""
    query("create table d.m (k UInt64, v String) engine=KeeperMap('/m') primary key k")
    for first in range(0, 30_000, 5_000):
        query(f"insert into d.m select number, '' from numbers({first}, 5000)")
    expect(query("select count(), sum(k) from d.m"), "30000,449985000")
    for first in range(30_000, 30_070):
        query(f"insert into d.m select {first}, repeat('x', 500000)")
    expect(query("select count(), sum(length(v)) from d.m"), "30070,35000000")
    query("drop table d.m sync")


def large_multis(query: Query) -> None:
    """An insert is one multi. It may have 16 MiB, but each of its values only jute.maxbuffer."""
    query("create table d.m (k UInt64, v String) engine=KeeperMap('/m') primary key k")
    query("insert into d.m select number, repeat('x', 100) from numbers(30000)")
    query("insert into d.m select number, repeat('x', 500000) from numbers(30000, 33)")
    for rows, size in ((34, 500_000), (2, 1_048_576)):
        try:
            query(f"insert into d.m select number, repeat('xx', {size // 2}) from numbers(40000, {rows})")
        except RuntimeError as error:
            if "Bad arguments" not in str(error):
                raise
        else:
            raise AssertionError(f"{rows} values of {size} bytes were accepted")
    expect(query("select count() from d.m"), "30033")
    query("drop table d.m sync")


def create_map_table(query: Query) -> None:
    """Removes what is left of an older table, if there is one."""
    query("create table d.m (k String, v UInt64) engine=KeeperMap('/m') primary key k")


def drop_map_table(query: Query) -> None:
    """Holds a lock while it removes the table."""
    create_map_table(query)
    query("insert into d.m select toString(number), number from numbers(300)")
    query("drop table d.m sync")


def replicated_table(query: Query) -> None:
    """The metadata of a replicated table, made and removed several times."""
    for _ in range(3):
        query("create table d.r (x UInt64) engine=ReplicatedMergeTree('/tables/r', 'a') order by x")
        query("drop table d.r sync")


# Name, settings in the <zookeeper> section, statements.
CASES: dict[str, tuple[str, Callable[[Query], None]]] = {
    "map_table": ("", map_table),
    "replicated_table": ("", replicated_table),
    "long_xids": ("<use_xid_64>true</use_xid_64>", map_table),
    "compression": ("<use_compression>true</use_compression>", map_table),
    "long_xids_and_compression": (
        "<use_xid_64>true</use_xid_64><use_compression>true</use_compression>",
        map_table,
    ),
    "large_map_table": ("<use_xid_64>true</use_xid_64><use_compression>true</use_compression>", large_map_table),
    "large_multis": ("", large_multis),
    "large_multis_compressed": ("<use_xid_64>true</use_xid_64><use_compression>true</use_compression>", large_multis),
    "traces": ("<pass_opentelemetry_tracing_context>true</pass_opentelemetry_tracing_context>", map_table),
}

# Statements of a case that needs several processes.
PARTS: dict[str, Callable[[Query], None]] = {"create_map_table": create_map_table, "drop_map_table": drop_map_table}


def expect(actual: str, expected: str) -> None:
    """Fails the case if a result is another one."""
    if actual != expected:
        raise AssertionError(f"{actual!r} instead of {expected!r}")


def carry_out(name: str, directory: str) -> None:
    """Runs the statements of a case in this process."""
    from chdb import session  # type: ignore[import-not-found]

    clickhouse = session.Session(f"file:{directory}/data?config-file={directory}/config.xml")

    def query(text: str) -> str:
        return str(clickhouse.query(text)).strip()

    query("create database d engine=Atomic")
    statements = PARTS[name] if name in PARTS else CASES[name][1]
    statements(query)
    clickhouse.close()


def configure(directory: Path, servers: list[str], prefix: str, options: str = "", session_ms: int = 10_000) -> None:
    """Writes the configuration of a ClickHouse that lives in this directory."""
    hosts = [address.rsplit(":", 1) for address in servers]
    nodes = "".join(f"<node><host>{host}</host><port>{port}</port></node>" for host, port in hosts)
    config = CONFIG.format(nodes=nodes, session_ms=session_ms, options=options, prefix=prefix)
    directory.mkdir(exist_ok=True)
    Path(directory, "config.xml").write_text(config)


def start(name: str, directory: Path) -> subprocess.Popen[bytes]:
    """Runs the statements of this name in a process of their own."""
    command = [sys.executable, __file__, "--case", name, str(directory)]
    with Path(directory, "log").open("wb") as log:
        return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=log)


def reason(directory: Path) -> str:
    """Why the process that lived in this directory has failed."""
    lines = Path(directory, "log").read_text(errors="replace").splitlines()
    return next((line for line in reversed(lines) if "Error: " in line or "Exception: " in line), "it does not say why")


def start_part(name: str, server: str, directory: Path) -> subprocess.Popen[bytes]:
    """Runs a part of a case. Its session outlives it by far."""
    configure(directory, [server], "restart", session_ms=restart.SESSION_MS)
    return start(name, directory)


def run_case(name: str, work: Path) -> str:
    """Runs a case in a process of its own. Returns the reason of a failure, or nothing."""
    with tempfile.TemporaryDirectory(dir=work) as directory:
        configure(Path(directory), SERVERS, name, options=CASES[name][0])
        process = start(name, Path(directory))
        try:
            process.wait(LIMIT_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
            return f"it takes more than {LIMIT_S} s"
        if process.returncode != 0:
            return reason(Path(directory))
        log = Path(directory, "log").read_text(errors="replace")
    sessions = log.count("Connected to ZooKeeper at")
    if name.startswith("large_multis") and sessions != 1:
        return f"ClickHouse has had {sessions} sessions"
    features = len(set(re.findall(r"feature flag (\w+): enabled", log)))
    if features < ALL_FEATURES - 1:
        # Without extendedTypesEnabled there is no CREATE_TTL.
        return f"ClickHouse has found {features} of Keeper's features"
    return ""


def main() -> None:
    """Runs all cases, or the one that the command line names."""
    if sys.argv[1] == "--case":
        return carry_out(sys.argv[2], sys.argv[3])
    work = Path(sys.argv[1])
    print(f"1..{len(CASES) + 1}", flush=True)
    for name in CASES:
        report(name, run_case(name, work))
    with tempfile.TemporaryDirectory(dir=work) as directory:
        report("killed_and_started", restart.run(SERVERS, start_part, reason, Path(directory)))
    return None


def report(name: str, problem: str) -> None:
    """Prints the outcome of a case."""
    print(f"not ok {name}: {problem}" if problem else f"ok {name}", flush=True)


if __name__ == "__main__":
    main()
