"""Tables in Markdown, made from results."""

import re
import statistics
from pathlib import Path

import rigs
from results import machine as this_machine

# The page of `benches/compare --manual`.
PAGE = Path(__file__).resolve().parents[2] / "docs" / "manual" / "performance.md"
NOTES = {
    "†": "the load generator was the bottleneck in at least one round: the server may be better than that.",
    "‡": "other processes used more than a tenth of the machine in at least one round.",
    "§": "a JVM was still compiling in at least one round: ZooKeeper may be better than that.",
    "¶": "requests failed in at least one round.",
}
SERVERS = {1: "one server", 3: "three servers"}
# Share of the machine that may be used by neither server nor generator.
QUIET = 0.1
# A JVM is warm once its compilers use at most so many cores.
COMPILER_CORES = 0.15


def value(report, path):
    """What is at a path such as `latency_us.p99`, or None. `\\.` is a dot in a name, `*` the median of a list."""
    parts = [part.replace("\\.", ".") for part in re.split(r"(?<!\\)\.", path)]
    for at, part in enumerate(parts):
        if part == "*":
            rest = ".".join(parts[at + 1:])
            found = [v for v in (value(item, rest) for item in report) if v is not None]
            return statistics.median(found) if found else None
        if not isinstance(report, dict) or report.get(part) is None:
            return None
        report = report[part]
    return report


def is_valid(report):
    """Whether the generator waited for the server."""
    return report.get("verdict", {}).get("valid", True)


def is_quiet(report):
    """Whether nothing else used the machine."""
    of = report.get("machine") or {}
    return (of.get("other_cores") or 0) <= QUIET * of.get("cores", 1)


def number(figure, amount):
    """A figure as it is printed."""
    return f"{amount * figure.scale:,.{figure.digits}f}"


def cell(figure, reports):
    """The median of all rounds."""
    found = [v for v in (value(report, figure.path) for report in reports) if v is not None]
    if not found:
        return "–"
    text = number(figure, statistics.median(found))
    if figure.judged and not all(map(is_valid, reports)):
        text += " †"
    if not all(map(is_quiet, reports)):
        text += " ‡"
    if any(report.get("compiler_cores", 0) > COMPILER_CORES for report in reports):
        text += " §"
    if any(report.get("failed") for report in reports):
        text += " ¶"
    return text


def ratio(ours, theirs):
    """How many times theirs ours is."""
    if ours is None or not theirs:
        return ""
    times = ours / theirs
    return f"{times:.2f}" if times < 10 else f"{times:.0f}"


def measured(rounds):
    """When, on which processor and how often a table was measured, from rounds by that and by the number of servers."""
    texts = {}
    for count, by_day in sorted(rounds.items()):
        parts = [f"{date} ({cpu}), {number} round{'s' * (number > 1)}" for (date, cpu), number in sorted(by_day.items())]
        texts[SERVERS[count]] = "; ".join(parts)
    if len(set(texts.values())) == 1:
        return f"Measured {next(iter(texts.values()))}."
    return f"Measured: {'; '.join(f'{servers} {text}' for servers, text in texts.items())}."


def tables(results, all_workloads, by_load=None):
    """Markdown by the name of the table; only those for which there are results. `by_load` is `disk_tables.lines`."""
    table_of = {workload.name: workload.table for workload in all_workloads}
    reports, rounds, versions = {}, {}, {}
    for row in results["rows"]:
        reports.setdefault((row["workload"], row["servers"], row["kind"]), []).append(row["report"])
        if table := table_of.get(row["workload"]):
            by_day = rounds.setdefault(table, {}).setdefault(row["servers"], {})
            day = (row["on"]["date"], row["on"]["cpu"])
            by_day[day] = max(by_day.get(day, 0), row["round"])
            if row["kind"] == "zookeeper":
                versions.setdefault(table, set()).add(row["on"]["zookeeper"])
    made = {}
    for table in rounds:
        members = [workload for workload in all_workloads if workload.table == table]
        names = dict(rigs.NAMES)
        if table in versions:
            names["zookeeper"] = f"ZooKeeper {' and '.join(sorted(versions[table]))}"
        lines = by_figure(members, sorted(rounds[table]), reports, names) if members[0].figures else by_load(members, reports, names)
        made[table] = f"{with_notes(lines)}\n\n{measured(rounds[table])}"
    return made


def by_figure(members, counts, reports, names):
    """The table of these workloads, with a row for each of their figures."""
    kinds = [kind for kind in rigs.NAMES if any(kind in workload.kinds for workload in members)]
    columns = [(count, kind) for count in counts for kind in kinds]
    heads = " | ".join(f"{SERVERS[count]}: {names[kind]}" for count, kind in columns)
    lines = [f"| | | {heads} |", f"|---|---|{'---:|' * len(columns)}"]
    for workload in members:
        of_workload = [reports.get((workload.name, *column), []) for column in columns]
        if any(of_workload):
            for line, figure in enumerate(workload.figures):
                cells = " | ".join(cell(figure, found) for found in of_workload)
                lines.append(f"| {workload.label if line == 0 else ''} | {figure.name} | {cells} |")
    return lines


def with_notes(lines):
    """A table, and what its marks mean."""
    notes = [f"{mark} {note}" for mark, note in NOTES.items() if any(mark in line for line in lines)]
    return "\n".join(lines) + ("\n\n" + "  \n".join(notes) if notes else "")


def show(lines, rounds):
    """Prints a table that has just been measured."""
    of = this_machine()
    print(*lines, "", measured({1: {(of["date"], of["cpu"]): rounds}}), "", sep="\n")


def put(document, made):
    """The document with each table between its markers."""
    for name, text in made.items():
        begin, end = f"<!-- compare:{name} -->", f"<!-- /compare:{name} -->"
        before, _, rest = document.partition(begin)
        if end not in rest:
            raise ValueError(f"{begin} or its end is missing")
        document = f"{before}{begin}\n{text}\n{end}{rest.split(end, 1)[1]}"
    return document
