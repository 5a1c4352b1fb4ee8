"""The blocks of the manual that the suite does not run. A key is a page, a page and a heading, or these and a part of a line."""

from __future__ import annotations

SKIPPED: dict[tuple[str, ...], str] = {
    ("deploy", "1. Install", "dnf install"): "the hosts run Debian; the suite `packages` installs the rpm",
    ("security", "Kerberos"): "needs a KDC; the suite `packages` logs in to the package with Kerberos",
    ("zones", "Three zones", "server."): "for a new ensemble; crates/ostler/tests/process/zones.rs starts one from these lines",
    ("zones", "A second site with observers"): "needs five hosts; crates/ostler/tests/process/zones.rs starts them from these lines",
    ("backup", "Schedule backups", "[Service]"): "needs systemd; the suite `systemd` runs it",
    ("backup", "Schedule backups", "ReadWritePaths"): "needs systemd; the suite `systemd` runs it",
    ("README",): "a server for a first try, without the package",
    ("install",): "builds and other artefacts",
    ("container",): "needs a container runtime",
    ("kubernetes",): "needs a cluster; compat/kubernetes follows the page",
    ("migration",): "needs ZooKeeper's data",
    ("live-migration",): "needs a ZooKeeper ensemble",
    ("monitoring", "Health checks"): "needs Kubernetes",
    ("proxy",): "a service on the applications' hosts",
    ("clickhouse",): "configures an application",
    ("kafka",): "configures an application",
    ("client",): "for the authors of applications",
    ("recipes",): "for the authors of applications",
    ("drill",): "for the authors of applications",
    ("test-fixtures",): "for the authors of applications",
    ("sessions",): "a diagram",
    ("timeouts",): "tuning for an application",
    ("shell",): "examples for znodes and ensembles that do not exist here",
    ("fairness",): "needs competing applications",
    ("tenants",): "needs competing applications",
    ("recovery",): "sample output of an incident",
    ("slow-disk",): "needs a slow disk",
    ("troubleshooting",): "needs an incident",
}
