"""The programs that use the ensemble from the workstation: `writer.py` and Prometheus."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from machines import Host

LIBRARIES = "/opt/writer"
PROMETHEUS = "127.0.0.1:9090"


def install(host: Host, libraries: Path, prometheus: Path) -> None:
    shutil.copytree(libraries, host.file(LIBRARIES))
    shutil.copy(Path(__file__).with_name("writer.py"), host.file(LIBRARIES))
    shutil.copy(prometheus, host.file("/usr/bin/prometheus"))


def scrape(host: Host, configuration: str) -> None:
    """Prometheus gets the metrics of three servers with this configuration."""
    host.file("prometheus.yml").write_text(f"global: {{scrape_interval: 1s}}\n{configuration}")
    host.run("scp root@zk1:/usr/share/ostler/monitoring/ostler.rules.yml .")
    options = f"--config.file=prometheus.yml --web.listen-address={PROMETHEUS} --storage.tsdb.path=$(mktemp -d)"
    pid = host.run(f"prometheus {options} >prometheus.log 2>&1 & echo $!")
    query = f"curl -fsS {PROMETHEUS}/api/v1/query -d 'query=count(ostler_server_state) == 3'"
    host.wait_for(f"tail -n 1 prometheus.log; {query} | grep value")
    host.run(f"kill {pid}")


class Writer:
    """A running `writer.py`, with its own copy of a directory of `ostler tls`."""

    def __init__(self, host: Host, name: str, certificate: str, login: str) -> None:
        self.host, self.name = host, name
        self.log = f"{name}/log"
        host.run(f"cp -r {certificate} {name}; touch {self.log}")
        self.set_login(login)
        self.pid = host.run(f"cd {name}; python3 {LIBRARIES}/writer.py {name} >log 2>&1 & echo $!").strip()
        self.check_writes()
        self.session = host.run(f"grep ^session {self.log}").split()[1]

    def set_login(self, login: str) -> None:
        self.host.run(f"printf '{login}' >new; mv new {self.name}/login")

    def set_file(self, name: str, source: str) -> None:
        self.host.run(f"cp {source} new; mv new {self.name}/{name}")

    def count(self, event: str) -> int:
        return self.host.file(self.log).read_text().splitlines().count(event)

    def wait_for(self, event: str, count: int = 1) -> None:
        self.host.wait_for(f"grep -vx wrote {self.log} | tail; [ $(grep -cx '{event}' {self.log}) -ge {count} ]")

    def check_writes(self) -> None:
        """A write that begins from now on succeeds, in the first session."""
        self.wait_for("wrote", self.count("wrote") + 2)
        assert not self.count("LOST"), f"{self.name} has lost its session"

    def check_locked_out(self) -> None:
        """It loses its connection, and has not got another after an attempt. Ends it."""
        self.wait_for("SUSPENDED")
        self.host.wait_for(
            f"tac {self.log} | sed /^wrote/q | grep -iE 'alert|AUTH_FAILED|AuthFailed|SessionExpired|SessionClosedRequireSasl'"
        )
        # It exits by itself if kazoo gives up.
        self.host.attempt(f"kill {self.pid}")

    def finish(self) -> None:
        """It has kept its session and all acknowledged writes."""
        self.check_writes()
        self.host.run(f"touch {self.name}/stop")
        self.wait_for("verified .* writes")
