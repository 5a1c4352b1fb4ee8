"""Three processes with Hadoop's ActiveStandbyElector. At most one is active, and every former active one is fenced."""

from __future__ import annotations

import subprocess
from contextlib import ExitStack
from pathlib import Path

from java_application import JavaApplication, ended
from waiting import wait_for

SUMMARY = "Hadoop 3.5.0: three candidates with ActiveStandbyElector"
RETURNS_TO_SESSIONS = True
# An elector gives up after four connection losses in a row. A leader election of ZooKeeper can cause that many.
ZERO_ON_OSTLER = ["fatal connection losses", "failovers without a resignation"]

CANDIDATES = [f"candidate-{number}" for number in (1, 2, 3)]

HADOOP = JavaApplication("hadoop")
prepare = HADOOP.prepare


class Election:
    """What the events that `Candidate.java` has recorded so far amount to."""

    def __init__(self, file: Path) -> None:
        self.problems: list[str] = []
        self.active: set[str] = set()
        self.failovers = self.fatal_connection_losses = 0
        last_active, is_fenced = None, False
        for number, line in enumerate(file.read_text().splitlines(), 1):
            candidate, event, *detail = line.split(" ", 2)
            where = f"{file.name}, line {number}"
            if event == "active":
                if others := self.active - {candidate}:
                    self.problems.append(f"{where}: {candidate} is active together with {', '.join(sorted(others))}")
                if last_active not in (None, candidate):
                    self.failovers += 1
                    if not is_fenced:
                        self.problems.append(f"{where}: {candidate} is active, but {last_active} was not fenced")
                self.active.add(candidate)
                last_active, is_fenced = candidate, False
            elif event == "inactive":
                self.active.discard(candidate)
            elif event == "fences":
                is_fenced |= detail == [last_active]
            elif event == "fatal" and "code:CONNECTIONLOSS" in line:
                self.fatal_connection_losses += 1
            else:
                self.problems.append(f"{where}: {line}")


class Cluster:
    def __init__(self, work: Path, coordination: str) -> None:
        self.work, self.coordination = work, coordination
        self.stack = ExitStack()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def paths(self) -> dict[str, str]:
        """The ephemeral znode of each member."""
        return {name: f"/steady/{name}" for name in CANDIDATES}

    def start(self) -> None:
        # One at a time: each sets the ACL of the parent znode with a version check.
        for name in CANDIDATES:
            self._start_candidate(name)

    def finish(self) -> tuple[list[str], dict[str, object]]:
        """Returns problems and figures."""
        problems = []
        earlier = self._election("rotating").failovers
        try:
            wait_for("another failover", lambda: self._election("rotating").failovers > earlier)
            wait_for("an active candidate", lambda: self._election("steady").active)
        except TimeoutError as error:
            problems.append(str(error))
        steady, rotating = self._election("steady"), self._election("rotating")
        problems += steady.problems + rotating.problems + ended(self.processes)
        return problems, {
            "failovers after a resignation": rotating.failovers,
            "failovers without a resignation": steady.failovers,
            "fatal connection losses": steady.fatal_connection_losses + rotating.fatal_connection_losses,
        }

    def stop(self) -> None:
        self.stack.close()

    def _start_candidate(self, name: str) -> None:
        log = self.work / f"{name}.log"
        self.processes[name] = HADOOP.start(self.stack, log, "Candidate", self.coordination, name)
        wait_for(f"{name} to start; see {log}", lambda: "candidate started" in log.read_text())

    def _election(self, name: str) -> Election:
        return Election(self.work / f"{name}.events")
