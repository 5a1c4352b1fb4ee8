"""The dashboard and the alerts of packaging/monitoring, in a real Prometheus that watches three servers."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
import time
import urllib.parse
import urllib.request
from pathlib import Path
from typing import TYPE_CHECKING, Any

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE))

import groups  # noqa: E402
import outcomes  # noqa: E402
import servers  # noqa: E402
import toolchain  # noqa: E402
from expressions import metrics_of, parts_of  # noqa: E402

if TYPE_CHECKING:
    from collections.abc import Iterator

    from suites import Kit

SUMMARY = "Prometheus, with the dashboard's and the alerts' expressions"
# It starts servers with ports for metrics.
NEEDS_SERVER = False

MONITORING = toolchain.REPOSITORY / "packaging" / "monitoring"
RULES = MONITORING / "ostler.rules.yml"
TESTS = MONITORING / "ostler.rules.test.yml"
DASHBOARD = MONITORING / "ostler-dashboard.json"
# Ostler's own names that `promtool check metrics` finds fault with, and that the first release has had.
RELEASED = {"ostler_fsync_threshold_exceed_count", "ostler_leader_changes", "ostler_passed_on_again", "ostler_sessions_created"}
# Metrics that are there only when something has happened.
RARE = {"ostler_data_set_aside_timestamp_seconds", "ostler_tenant_refused_total"}
# Limits that have no series here. The other parts of an expression with one of these are checked.
RARE_LIMITS = ('key="old_password"', 'key=~"server_certificate|authority_certificate"')
# Time for everything to be there.
PATIENCE_S = 60
CONFIGURATION = """
global: {{scrape_interval: 1s, evaluation_interval: 1s}}
rule_files: ['{rules}']
scrape_configs: [{{job_name: ostler, static_configs: [{{targets: {targets}}}]}}]
"""


def prepare(kit: Kit) -> None:
    """Gets Prometheus."""
    if kit.server_kind != "ostler":
        raise toolchain.Unavailable("it is about metrics that Apache ZooKeeper lacks")
    for name in ("prometheus", "promtool"):
        toolchain.debian_program(name, "prometheus")


def run(kit: Kit) -> list[outcomes.Case]:
    """Runs the cases."""
    directory = kit.work("run")
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    cases = [checked("rules.syntax", "check", "rules", RULES), checked("rules.tests", "test", "rules", TESTS)]
    *ports, own_port = servers.free_ports(3 * len(PORTS) + 1)
    ensemble = [ports[at : at + len(PORTS)] for at in range(0, len(ports), len(PORTS))]
    members = members_of(directory, ensemble)
    try:
        for member in members:
            member.launch()
        for member in members:
            member.wait_until_it_serves()
        targets = [f"127.0.0.1:{metrics}" for _, _, _, metrics, _ in ensemble]
        cases.append(names_are_good([fetch(f"http://{target}/metrics") for target in targets]))
        with Prometheus(directory, own_port, targets) as prometheus:
            work(members)
            prometheus.wait("it sees the writes of all servers", prometheus.has_seen_writes)
            prometheus.wait("it sees the traffic by namespace", prometheus.has_seen_namespaces)
            prometheus.wait("it sees a backup", prometheus.has_seen_a_backup)
            approach_a_limit(members[0])
            prometheus.wait("it sees a value near its limit", lambda: prometheus.query('ostler_limits_approaching{key="value_size"}'))
            cases += prometheus.cases()
    finally:
        # All at once: one that stops alone tries to leave the others in order.
        for member in members:
            if member.process is not None:
                member.process.terminate()
        for member in members:
            member.stop()
        logs = [member.log_file for member in members] + [directory / "prometheus.log"]
        kit.log_file("server.log").write_text("\n".join(log.read_text(errors="replace") for log in logs if log.is_file()))
    return cases


# Of each server: for clients, for other servers, for elections, for metrics, for clients with TLS.
PORTS = ("client", "quorum", "election", "metrics", "secure")


def members_of(directory: Path, ensemble: list[list[int]]) -> list[servers.Server]:
    """Three servers with TLS, backups, and snapshots now and then, so that all metrics have values."""
    ostler = toolchain.ostler_binary()
    backups = directory / "backups"
    backups.mkdir()
    toolchain.run([ostler, "tls", "create", "127.0.0.1", "--dir", directory / "tls"])
    keys = next(path for path in sorted((directory / "tls").rglob("keys.pem")) if "127.0.0.1" in str(path))
    common = {
        **servers.ENSEMBLE_SETTINGS,
        "metricsProvider.className": "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        "metricsProvider.httpHost": "127.0.0.1",
        "ssl.keyStore.location": str(keys),
        "ssl.trustStore.location": str(keys.with_name("trust.pem")),
        "snapCount": "20",
        "ostler.backup.to": str(backups),
        "ostler.backup.logSeconds": "1",
    }
    for myid, (client, quorum, election, _, _) in enumerate(ensemble, 1):
        common[f"server.{myid}"] = f"127.0.0.1:{quorum}:{election}:participant;127.0.0.1:{client}"
    members = []
    for myid, (client, _, _, metrics, secure) in enumerate(ensemble, 1):
        own = {"metricsProvider.httpPort": str(metrics), "secureClientPort": str(secure), "secureClientPortAddress": "127.0.0.1"}
        members.append(servers.Server("ostler", directory / f"server-{myid}", client, myid, {**common, **own}))
    return members


def work(members: list[servers.Server]) -> None:
    """Reads and writes at every server."""
    script = "create /m\n" + "set /m x\nget /m\n" * 20 + "delete /m\n"
    for member in members:
        run_script(member, script)


def approach_a_limit(member: servers.Server) -> None:
    """Writes a value of 95 % of `jute.maxbuffer`."""
    run_script(member, f"create /large {'x' * 1_000_000}\n")


def run_script(member: servers.Server, script: str) -> None:
    shell = [toolchain.ostler_binary(), "shell", member.address]
    subprocess.run(shell, input=script, capture_output=True, text=True, check=True, timeout=PATIENCE_S)


def checked(name: str, *arguments: str | Path) -> outcomes.Case:
    """What promtool says."""
    done = subprocess.run([promtool(), *arguments], capture_output=True, text=True, check=False)
    detail = " ".join((done.stdout + done.stderr).split())[:2000]
    return outcomes.Case(name, outcomes.FAILED if done.returncode else outcomes.PASSED, detail)


def promtool() -> str:
    """Its path."""
    program: str = toolchain.debian_program("promtool", "prometheus")
    return program


def names_are_good(texts: list[str]) -> outcomes.Case:
    """`promtool check metrics` finds fault only with names that are ZooKeeper's, or released."""
    faults = set()
    for text in texts:
        done = subprocess.run([promtool(), "check", "metrics"], input=text, capture_output=True, text=True, check=False)
        # 3 says that there are findings; anything else, that the text cannot be read.
        if done.returncode not in (0, 3):
            return outcomes.Case("metrics", outcomes.FAILED, done.stderr[:2000])
        findings = [line.split(maxsplit=1) for line in done.stderr.splitlines() if line]
        faults |= {f"{name} {fault}" for name, fault in findings if name.startswith("ostler_") and name not in RELEASED}
    return outcomes.Case("metrics", outcomes.FAILED if faults else outcomes.PASSED, "; ".join(sorted(faults)))


def fetch(url: str) -> str:
    """What a server on this machine answers; it is asked without a proxy."""
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=10) as answer:
        text: str = answer.read().decode()
    return text


class Prometheus:
    """A Prometheus with the rules, on loopback."""

    def __init__(self, directory: Path, port: int, targets: list[str]) -> None:
        self.address = f"127.0.0.1:{port}"
        self.log = directory / "prometheus.log"
        self.targets = targets
        configuration = directory / "prometheus.yml"
        configuration.write_text(CONFIGURATION.format(rules=RULES, targets=targets))
        program = toolchain.debian_program("prometheus", "prometheus")
        data = f"--storage.tsdb.path={directory / 'prometheus'}"
        self.command = [program, f"--config.file={configuration}", data, f"--web.listen-address={self.address}"]

    def __enter__(self) -> Prometheus:
        with open(self.log, "w") as log:
            self.started = groups.started(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            self.process = self.started.__enter__()
        try:
            self.wait("there are three scrapes of each server", self.has_scraped)
        except BaseException:
            self.started.__exit__(None, None, None)
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.started.__exit__(None, None, None)

    def wait(self, what: str, is_so: Any) -> None:
        """Waits for a condition."""
        until = time.monotonic() + PATIENCE_S
        while not is_so():
            if self.process.poll() is not None or time.monotonic() > until:
                raise toolchain.SetupError(f"Prometheus: {what}, in vain:\n{self.log.read_text()[-2000:]}")
            time.sleep(0.1)

    def ask(self, path: str, **parameters: str) -> Any:
        """The data of an answer of its HTTP API."""
        return json.loads(fetch(f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))["data"]

    def query(self, expression: str) -> list[float]:
        """The values of an expression now, without those that are no numbers."""
        values = [float(sample["value"][1]) for sample in self.ask("query", query=expression)["result"]]
        return [value for value in values if value == value]

    def has_scraped(self) -> bool:
        """Whether every server was asked three times."""
        try:
            return self.query('count(sum_over_time(up{job="ostler"}[1m]) >= 3)') == [len(self.targets)]
        except OSError:
            return False

    def has_seen_writes(self) -> bool:
        """Whether the figures of all servers have grown while it looked."""
        seen = "increase(fsynctime_count[1m]) > 0 and on (instance) increase(updatelatency_count[1m]) > 0"
        return self.query(f"count({seen})") == [len(self.targets)]

    def has_seen_namespaces(self) -> bool:
        """Whether reads and writes by namespace were scraped twice, which a rate needs."""
        return bool(self.query("count(rate(read_per_namespace_count[1m])) and count(rate(write_per_namespace_count[1m]))"))

    def has_seen_a_backup(self) -> bool:
        """Whether there is a good snapshot in the store, and some of the log."""
        return bool(self.query("count(ostler_backup_age_seconds) and count(ostler_backup_log_age_seconds)"))

    def cases(self) -> Iterator[outcomes.Case]:
        """A case for each alert and each panel."""
        names = set(self.ask("label/__name__/values"))
        self.wait("the rules are evaluated", lambda: all(rule["health"] != "unknown" for rule in self.rules()))
        for rule in self.rules():
            fault = rule.get("lastError") or ("it fires although all is well" if rule["state"] == "firing" else "")
            yield self.case(f"alert.{rule['name']}", [rule["query"]], names, fault)
        for panel in json.loads(DASHBOARD.read_text())["panels"]:
            if panel["type"] != "row":
                title = re.sub(r"\W+", "-", panel["title"]).lower()
                yield self.case(f"panel.{title}", [target["expr"] for target in panel["targets"]], names)

    def rules(self) -> list[dict[str, Any]]:
        """All alerts."""
        return [rule for group in self.ask("rules")["groups"] for rule in group["rules"]]

    def case(self, name: str, expressions: list[str], names: set[str], fault: str = "") -> outcomes.Case:
        """Every metric is there, and every part of each expression has a value."""
        faults = [fault] if fault else []
        for expression in expressions:
            if metrics_of(expression) & RARE:
                continue
            parts = [part for part in parts_of(expression) if not any(kind in part for kind in RARE_LIMITS)]
            faults += [f"there is no metric {metric}" for part in parts for metric in metrics_of(part) if metric not in names]
            faults += [f"no data: {part}" for part in parts if not self.query(part)]
        return outcomes.Case(name, outcomes.FAILED if faults else outcomes.PASSED, "; ".join(faults))
