"""Tables of the workloads that have a target: one row for each load and disk, with the ratio to ZooKeeper and a verdict."""

from __future__ import annotations

import statistics
from typing import Any

import rigs
import tables
import workloads

Report = dict[str, Any]
# The reports of all rounds, by workload, number of servers and kind.
Reports = dict[tuple[str, int, str], list[Report]]

# Required shares of Ostler's own rate for writes alone, and of the disk's bandwidth.
OF_WRITES_ALONE = 0.7
OF_DISK = 0.8
P99 = workloads.Figure("p99, ms", "latency_us.p99", 1, 1e-3)


def median(figure: workloads.Figure, reports: list[Report]) -> float | None:
    """The median of all rounds, if there are any."""
    return float(statistics.median(tables.value(report, figure.path) for report in reports)) if reports else None


def row(workload: workloads.Workload, count: int, reports: Reports) -> dict[str, str]:
    """The cells of a row, by column."""
    target = workload.target
    ours, theirs = (reports.get((workload.name, count, kind), []) for kind in rigs.KINDS)
    rate, their_rate = median(workloads.RATE, ours), median(workloads.RATE, theirs)
    p99, their_p99 = median(P99, ours), median(P99, theirs)
    cells = {"load": workload.label, "servers": str(count), "fsync": f"+{workload.fsync_ms} ms"}
    for kind, found in zip(rigs.KINDS, (ours, theirs)):
        cells[f"{rigs.NAMES[kind]}, operations/s"] = tables.cell(workloads.RATE, found)
        cells[f"{rigs.NAMES[kind]}, {P99.name}"] = tables.cell(P99, found).rstrip(" †‡")
    cells["ratio of rates"] = tables.ratio(rate, their_rate)
    if target is None or rate is None or not their_rate or p99 is None or their_p99 is None:
        return cells

    wanted, missed = f"{target.times[count]:g} x", []
    fast = rate >= target.times[count] * their_rate
    if disk := median(workloads.RATE, reports.get((workload.name, count, workloads.DISK), [])):
        cells["disk, MB/s"] = f"{disk * workload.logged_bytes / 1e6:,.0f}"
        cells["share of disk"] = f"{rate / disk:.0%}"
        wanted += f" or {OF_DISK:.0%} of disk"
        fast = fast or rate >= OF_DISK * disk
    if not fast:
        missed.append("rate")
    if target.lower_p99 and p99 >= their_p99:
        missed.append("p99")
    if target.writes_alone:
        alone = median(workloads.RATE, reports.get((target.writes_alone, count, "ostler"), []))
        cells["share of writes alone"] = f"{rate / alone:.0%}" if alone else "not measured"
        if not alone:
            missed.append("share not measured")
        elif rate < OF_WRITES_ALONE * alone:
            missed.append("share")
    if any(report.get("failed") for report in ours + theirs):
        missed.append("requests failed")
    cells["target"] = f"{wanted}: {'**missed** (' + ', '.join(missed) + ')' if missed else 'met'}"
    return cells


def lines(members: list[workloads.Workload], reports: Reports) -> list[str]:
    """The table of these workloads, without the rows that were not measured."""
    rows = [
        row(workload, count, reports)
        for count in tables.SERVERS
        for workload in members
        if any((workload.name, count, kind) in reports for kind in rigs.KINDS)
    ]
    columns = sorted(dict.fromkeys(column for cells in rows for column in cells), key=lambda column: column == "target")
    alignment = ["---" if column in ("load", "target") else "---:" for column in columns]
    body = [f"| {' | '.join(cells.get(column, '') for column in columns)} |" for cells in rows]
    return [f"| {' | '.join(columns)} |", f"|{'|'.join(alignment)}|", *body]
