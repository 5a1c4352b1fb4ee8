"""What benches/clients measures: what the clients do, and the figures that the tables show."""

import copy
import time
from dataclasses import dataclass

import tables
import toolchain
from client_programs import (C, CRATE, CURATOR, HEARTBEATS, KAZOO, NAMES, OSTLER, WORK, Program, Usage, command,
                             cpu_seconds)
from workloads import Figure

REQUESTS = (
    Figure("operations/s", "operations_per_second"),
    Figure("p99, µs", "latency_us.p99", 1),
    Figure("client CPU, µs/operation", "each.client_cpu_us", 2),
)
HAND_OVER = (
    Figure("from release to next holder, p50, µs", "latency_us.p50"),
    Figure("the same, p99, µs", "latency_us.p99"),
    Figure("client CPU each, µs", "each.client_cpu_us"),
    Figure("requests each", "each.requests", 2),
    Figure("watch events each", "each.events", 2),
)
CACHE = (
    Figure("start: until complete, s", "seconds", 2),
    Figure("start: client CPU, s", "client_cpu_s", 2),
    Figure("server started again: until all is read, s", "again.seconds", 2),
    Figure("the same, client CPU, s", "again.client_cpu_s", 2),
)

# A cache has read everything again when no request has come for so long; more than clients pause between attempts to connect.
SILENCE_S = 1.5
LONGEST_S = 120


@dataclass(frozen=True)
class Workload:
    """One measurement."""

    name: str
    contenders: tuple
    # As the programs take it, without the server.
    arguments: tuple
    figures: tuple
    table: str
    label: str

    def measure(self, contender, server):
        """Its report, on a server that runs."""
        what, *arguments = self.arguments
        place = 1 if what == "contend" else 0
        arguments.insert(place, server.address)
        with Program(command(contender, what, *arguments), WORK / f"{contender}.log") as program:
            report = program.measure(server)
            if what == "cache":
                program.go_on()
                report["again"] = start_again(server, program.process.pid)
            return report

    def prepare(self, server):
        """What has to be on a server before."""
        if self.arguments[0] == "cache":
            path, parents, children = self.arguments[1], *self.tree
            toolchain.run(command(OSTLER, "tree", server.address, path, parents, children))

    @property
    def tree(self):
        """Parents and children of each, of a workload with a tree."""
        return 100, int(self.name.rsplit("/", 1)[1]) // 100 - 1


def start_again(server, pid):
    """Ends the server and starts it again: what the client needs until it is silent."""
    server.stop()
    client_cpu = cpu_seconds(pid)
    server.start()
    first = Usage(server, pid)
    before = latest = copy.copy(first)
    # Some come before the first look: what they used is counted from the start of the server's process.
    first.client, first.server, first.received, first.sent = client_cpu, 0, 0, 0
    begun = first.at if latest.received > HEARTBEATS else None
    while time.monotonic() - latest.at < SILENCE_S or begun is None:
        if time.monotonic() - first.at > LONGEST_S:
            raise toolchain.SetupError(f"the client was not done {LONGEST_S} s after its server was started again")
        time.sleep(0.02)
        now = Usage(server, pid)
        # This asks, too, and so may a heartbeat.
        if now.received - before.received > HEARTBEATS:
            begun = begun or before.at
            latest = now
        before = now
    return {"seconds": latest.at - begun, **latest.since(first)}


def all_workloads(quick, seconds):
    """Everything, in the order in which it is measured."""
    made = []
    for operation in ("get", "set"):
        for callers in (1, 16, 256):
            made.append(Workload(f"requests/{operation}-{callers}", (OSTLER, CRATE, C),
                                 ("requests", operation, callers, seconds), REQUESTS, "clients-requests",
                                 f"{operation}, {callers} in flight"))
    rounds, many, sessions = (50, 100, 4) if quick else (200, 1_000, 10)
    # Each holds it for 3 ms: until the other waits again.
    made.append(Workload("contend/lock-2", (OSTLER, CURATOR, KAZOO), ("contend", "lock", 2, 2, rounds, 3), HAND_OVER,
                         "clients-recipes", "a lock, 2 contenders"))
    for what, label in (("lock", "a lock"), ("election", "an election")):
        made.append(Workload(f"contend/{what}-{many}", (OSTLER, CURATOR, KAZOO), ("contend", what, many, sessions, 1, 0),
                             HAND_OVER, "clients-recipes", f"{label}, {many:,} contenders, {sessions} sessions"))
    znodes = 10_000 if quick else 100_000
    made.append(Workload(f"cache/{znodes}", (OSTLER, CURATOR), ("cache", "/cached"), CACHE, "clients-caches",
                         f"a tree of {znodes:,} znodes"))
    return made


def made_tables(measured):
    """Markdown by the name of the table; only those for which there are results."""
    reports = {}
    for row in measured["rows"]:
        reports.setdefault((row["workload"], row["client"]), []).append(row["report"])
    rows, contenders = {}, {}
    for workload in all_workloads(measured["options"]["quick"], measured["options"]["seconds"]):
        if not any((workload.name, contender) in reports for contender in workload.contenders):
            continue
        contenders[workload.table] = workload.contenders
        for line, figure in enumerate(workload.figures):
            cells = [tables.cell(figure, reports.get((workload.name, contender), [])) for contender in workload.contenders]
            label = workload.label if line == 0 else ""
            rows.setdefault(workload.table, []).append(f"| {label} | {figure.name} | {' | '.join(cells)} |")
    made = {"clients-machine": tables.machine(measured)}
    for name, lines in rows.items():
        names = " | ".join(NAMES[contender] for contender in contenders[name])
        head = [f"| on {measured['server']} | | {names} |", f"|---|---|{'---:|' * len(contenders[name])}"]
        made[name] = tables.with_notes([*head, *lines])
    return made
