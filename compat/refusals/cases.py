"""What each kind of case does and expects."""

from __future__ import annotations

import os
import time

import small_disk
from causes import Cause, SessionLimit, WatchLimit, write_until
from contest import STEP_LIMIT_S, Contest
from probe import BADARGUMENTS
from service import metric, sessions
from waiting import wait_for

# A little more than the default of jute.maxbuffer, and less than go-zookeeper's buffer.
OVERSIZED_BYTES = 1_100_000


def short(cause: Cause, contest: Contest) -> None:
    """The cause ends within the session timeout: no library notices it."""
    _start(cause, contest)
    time.sleep(contest.timeout_s / 4)
    _recover(cause, contest)
    contest.require_undisturbed()


def long(cause: Cause, contest: Contest, timeouts: int = 1) -> None:
    """The cause outlasts the session timeout, once or several times. Libraries reconnect, and keep their sessions."""
    _start(cause, contest)
    time.sleep(contest.timeout_s * (timeouts + 0.1))
    _recover(cause, contest)
    # Node's library has no read timeout, so it shows that the server keeps the connection.
    contest.require(lambda each: each.name != "node" or not each.times("disconnected", "retries"), "lost its connection")


def exact(cause: Cause, contest: Contest) -> None:
    """With ostler.exactErrors, the C client reports the code that Ostler's client gets."""
    contest.open()
    cause.begin(contest.service)
    cause.verify(contest.service)
    contest.command("write 1000", "written")
    contest.require(lambda each: each.detail("written") == str(cause.code), f"the write did not return {cause.code}")


def oversized(contest: Contest) -> None:
    contest.open()
    contest.command(f"write {OVERSIZED_BYTES}", "written")
    contest.require(lambda each: each.detail("written") == str(BADARGUMENTS), "the write did not return BADARGUMENTS")
    contest.command("acquire", "acquiring")
    contest.win()
    contest.require_undisturbed()


def one_full_disk(of_leader: bool, contest: Contest) -> None:
    """All contenders are clients of the server whose disk fills, and get their locks while it stays full."""
    service = contest.service
    full = wait_for("a leader", lambda: next((server for server in service.servers if server.leads == of_leader), None))
    service.probe = service.connect(next(server for server in service.servers if server is not full))
    contest.open()
    # The libraries choose a server at random. The chance that one of them misses 50 times is below 1e-7.
    for _ in range(50):
        connected = sessions(full)
        if not (elsewhere := [each for each in contest.remaining if each.session not in connected]):
            break
        contest.command("close", "closed", elsewhere)
        contest.open([each for each in elsewhere if not each.failure])
    contest.require(lambda each: each.session in sessions(full), "never connected to the server whose disk fills")

    def write(_: int) -> bool:
        code = service.probe.set("/", os.urandom(20_000))
        assert code == 0, f"a write returned {code} although a quorum has room"
        return metric(full, "ostler_log_has_room") == 0

    small_disk.fill(full)
    write_until("the log still has room", write)
    contest.command("acquire", "acquiring")
    contest.require(lambda each: each.session not in sessions(full), "stayed with the full server", STEP_LIMIT_S)
    contest.win()
    assert metric(full, "ostler_log_has_room") == 0, "the disk did not stay full"


def _start(cause: Cause, contest: Contest) -> None:
    """Lets the contenders run into the cause."""
    if not isinstance(cause, WatchLimit):
        contest.let_all_create()
    # A limit on sessions spares those that are already connected, whereas a full disk admits no new ones.
    if isinstance(cause, SessionLimit):
        cause.begin(contest.service)
        contest.open()
    else:
        contest.open()
        cause.begin(contest.service)
    cause.verify(contest.service)
    contest.command("acquire", "acquiring")


def _recover(cause: Cause, contest: Contest) -> None:
    contest.require(lambda each: not contest.has_advanced(each), "was not held up by the cause")
    cause.verify(contest.service)
    cause.end(contest.service)
    contest.win()
