"""Three bookies, and a client that creates ledgers all the time. Every acknowledged ledger and entry is counted."""

from __future__ import annotations

import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import faults
import servers
import toolchain
from java_application import JavaApplication, ended
from waiting import wait_for

SUMMARY = "BookKeeper 4.18.2: ledgers on three bookies"
RETURNS_TO_SESSIONS = True

BOOKIES = 3
# BookKeeper's default.
SESSION_TIMEOUT_MS = 10_000
# A third of this is longer than a bookie takes to start, so the start cannot hide an expiry that is a third late.
RESTART_SESSION_TIMEOUT_MS = 30_000
SETTINGS = {
    # Without an interface, a bookie listens on all of them.
    "listeningInterface": "lo",
    "advertisedAddress": "127.0.0.1",
    "allowLoopback": "true",
    "journalDirectories": "journal",
    "ledgerDirectories": "ledgers",
    "journalRemoveFromPageCache": "false",
    # The test machine's disk may be fuller than the default of 95 %.
    "diskUsageThreshold": 0.999,
    "diskUsageWarnThreshold": 0.999,
}
# A bookie would derive an invalid id from the interface's IPv6 address.
IPV4_ONLY = "-Djava.net.preferIPv4Stack=true"

BOOKKEEPER = JavaApplication("bookkeeper")
prepare = BOOKKEEPER.prepare


def metadata_uri(coordination: str) -> str:
    return f"zk+hierarchical://{coordination.replace(',', ';')}/ledgers"


class Bookie:
    def __init__(self, work: Path, port: int, coordination: str, timeout_ms: int) -> None:
        self.name = f"bookie-{port}"
        self.path = f"/ledgers/available/127.0.0.1:{port}"
        self.log = work / self.name / "server.log"
        self.configuration = work / self.name / "bookie.conf"
        self.configuration.parent.mkdir(parents=True)
        settings = {**SETTINGS, "bookiePort": port, "metadataServiceUri": metadata_uri(coordination), "zkTimeout": timeout_ms}
        self.configuration.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))

    def create_cluster(self) -> None:
        shell = BOOKKEEPER.command("org.apache.bookkeeper.bookie.BookieShell", "-conf", self.configuration, "initnewcluster")
        toolchain.run(shell, cwd=self.log.parent)

    def start(self, stack: ExitStack) -> subprocess.Popen[bytes]:
        """Returns once the bookie has registered or given up."""
        earlier_starts = self._starts()
        process = BOOKKEEPER.start(stack, self.log, IPV4_ONLY, "org.apache.bookkeeper.server.Main", "--conf", self.configuration)
        wait_for(f"the bookie to start; see {self.log}", lambda: self._starts() > earlier_starts or process.poll() is not None)
        return process

    def _starts(self) -> int:
        return self.log.read_text().count("ComponentStarter Started component") if self.log.exists() else 0


class Cluster:
    def __init__(self, work: Path, coordination: str) -> None:
        self.work, self.coordination = work, coordination
        self.bookies = [Bookie(work, port, coordination, SESSION_TIMEOUT_MS) for port in servers.free_ports(BOOKIES)]
        self.stack = ExitStack()

    def paths(self) -> dict[str, str]:
        """The ephemeral znode of each member."""
        return {bookie.name: bookie.path for bookie in self.bookies}

    def start(self) -> None:
        self.bookies[0].create_cluster()
        self.processes = {bookie.name: bookie.start(self.stack) for bookie in self.bookies}
        self.load = BOOKKEEPER.start_load(self.stack, self.work / "load.log", "Ledgers", metadata_uri(self.coordination))

    def finish(self) -> tuple[list[str], dict[str, object]]:
        """Ends the load. Returns problems and figures."""
        problems, figures = self.load.finish()
        return problems + ended(self.processes), figures

    def stop(self) -> None:
        self.stack.close()


def restart_together(stack: ExitStack, work: Path, members: list[servers.Server]) -> str:
    """Kills a bookie and the server that it is connected to, and starts both again."""
    coordination = ",".join(member.address for member in members)
    bookie = Bookie(work, servers.free_ports()[0], coordination, RESTART_SESSION_TIMEOUT_MS)
    bookie.create_cluster()
    with ExitStack() as first_run:
        bookie.start(first_run)
        old_session = wait_for("the registration", lambda: faults.owners_on(members[0]).get(bookie.path))
        [server] = [member for member in members if f"sid={old_session}" in member.word("cons")]
    server.kill()
    server.start()
    restarted = time.monotonic()
    assert faults.owners_on(server).get(bookie.path) == old_session, "the old registration did not survive the restart"
    # The bookie waits for its old znode for one session timeout, and then exits.
    bookie.start(stack)
    wait_for(f"a new registration; see {bookie.log}", lambda: faults.owners_on(server).get(bookie.path, old_session) != old_session, 10)
    return f"registered again after {time.monotonic() - restarted:.0f} s"


def with_standalone_server(stack: ExitStack, kind: str, work: Path) -> str:
    """a bookie and its standalone server are killed and restart together"""
    server = servers.Server(kind, work / "server")
    stack.callback(server.stop)
    server.start()
    return restart_together(stack, work, [server])


def with_ensemble_member(stack: ExitStack, kind: str, work: Path) -> str:
    """a bookie and its server, a follower, are killed and restart together"""
    ensemble = servers.Ensemble(kind, work / "ensemble", 3)
    stack.callback(ensemble.stop)
    ensemble.start()
    followers = [server for server in ensemble.servers if not server.leads]
    return restart_together(stack, work, followers)


CASES = [with_standalone_server, with_ensemble_member]
