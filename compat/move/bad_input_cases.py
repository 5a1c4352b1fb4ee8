"""Conditions that prevent a cut. ZooKeeper must keep serving, the message must name the cause, and a later cut must succeed."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import jute
import toolchain
from hosts import Deployment, Host
from inspector import Inspector
from move_commands import Command, expect_abort, expect_refusal, perform, settle, start
from waiting import LIMIT_S, wait_for
from workload import Workload
from zookeeper_files import FENCE, Files, logs


def recover_from(fault: Callable[[Deployment], None], deployment: Deployment) -> str:
    start(deployment)
    workload = Workload(deployment, ("c", "kazoo"))
    fault(deployment)
    deployment.wait_for_system("zookeeper")
    workload.verify(fault.__name__)
    workload.survive("cut")
    return workload.summary()


def election(deployment: Deployment) -> None:
    perform(deployment, "check")
    deployment.leader().restart_service()
    expect_abort(deployment, "elect|epoch")


def reconfig(deployment: Deployment) -> None:
    perform(deployment, "check")
    # The same members in a new version of the configuration, so that no election aborts the attempt first.
    members = ",".join(f"{key}={value}" for key, value in deployment.members.items())
    with Inspector(deployment.leader().port) as inspector:
        inspector.ask("reconfig", jute.buffer(None) + jute.buffer(None) + jute.buffer(members) + jute.i64(-1))
    expect_abort(deployment, "reconfig")


def purged_log(deployment: Deployment) -> None:
    with unread_log(deployment) as log:
        files = logs(deployment.hosts[0])
        for file in files[: files.index(log) + 1]:
            file.unlink()
    expect_abort(deployment, "purge|missing|no host has")


def damaged_log(deployment: Deployment) -> None:
    with unread_log(deployment) as log:
        log.write_bytes(log.read_bytes().replace(b"/writes/", b"/WRITES/", 1))
    expect_abort(deployment, "damage|checksum|corrupt")


def restored_log(deployment: Deployment) -> str:
    """A backup replaces the log of a single server, which then assigns the same zxids again."""
    start(deployment)
    [host] = deployment.hosts
    with Inspector(host.port) as inspector:
        [log] = logs(host)
        backup = shutil.copy(log, host.directory / "backup")
        for _ in range(20):
            inspector.change("/")
    perform(deployment, "check")
    host.stop_service()
    Path(backup).replace(log)
    host.start_service()
    deployment.wait_for_system("zookeeper")
    expect_abort(deployment, "truncated or replaced")
    workload = Workload(deployment, ("kazoo",))
    workload.survive("cut")
    return workload.summary()


def other_directory(deployment: Deployment) -> str:
    """Ostler follows files of an earlier ZooKeeper, which reached a higher zxid than the running one."""
    start(deployment)
    [host] = deployment.hosts
    with Inspector(host.port) as inspector:
        inspector.change("/")
    other = host.directory / "zoo.cfg.other"
    other.write_text(f"{host.config_file.read_text()}dataDir={host.directory}/other\n")
    host.zookeeper[-1] = str(other)
    set_guard(deployment, host, True)
    expect_refusal(host, "cut", "its files end at")
    return "refused"


def host_down(deployment: Deployment) -> None:
    host = next(host for host in deployment.hosts if not host.leads)
    host.stop_service()
    host.kill()
    expect_harmless_refusal(deployment, rf"(server|host)s?[ .]{host.myid}\b")
    host.start_service()
    host.launch()
    settle(deployment, "none", "void")


def no_guard(deployment: Deployment) -> None:
    host = next(host for host in deployment.hosts if not host.leads)
    set_guard(deployment, host, False)
    expect_harmless_refusal(deployment, "guard")
    set_guard(deployment, host, True)


def dead_guard(deployment: Deployment) -> None:
    """The JVM outlives its guard, so nothing can stop it."""
    perform(deployment, "check")
    host = next(host for host in deployment.hosts if not host.leads)
    host.service.kill()
    host.service.wait()
    expect_harmless_refusal(deployment, "guard")
    host.restart_service()


def back_without_guard(deployment: Deployment) -> str:
    start(deployment)
    perform(deployment, "cut")
    [host] = deployment.hosts
    host.stop_service()
    expect_refusal(host, "back", "guard is not running")
    assert host.serving() == "ostler", "the refused rollback stopped Ostler"
    host.start_service()
    perform(deployment, "back")
    return "refused until the guard ran"


def full_disk(deployment: Deployment) -> str:
    """The file system of `dataDir` fills up. ZooKeeper has its log elsewhere and writes no snapshot meanwhile."""
    data = deployment.hosts[0].directory / "data"
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4g", "tmpfs", data], capture_output=True).returncode != 0:
        raise toolchain.Unavailable("this user cannot mount a tmpfs")
    deployment.stack.callback(toolchain.run, ["umount", "--lazy", data])

    def no_space(deployment: Deployment) -> None:
        toolchain.run(["mount", "-o", f"remount,size={shutil.disk_usage(data).used}", data])
        expect_harmless_refusal(deployment, "disk|space")
        toolchain.run(["mount", "-o", "remount,size=4g", data])

    return recover_from(no_space, deployment)


def jvm_property(deployment: Deployment) -> None:
    [host] = deployment.hosts
    host.zookeeper.insert(1, "-Djute.maxbuffer=4000000")
    for guarded in (False, True):
        set_guard(deployment, host, guarded)
        expect_harmless_refusal(deployment, "JVM property jute.maxbuffer")
        perform(deployment, "cancel")
    host.configure("jute.maxbuffer=4000000")
    expect_harmless_refusal(deployment, "configuration has changed")
    host.stop()
    host.launch()


def jvm_risks(deployment: Deployment) -> str:
    """The case's `jute.maxbuffer` is only in zoo.cfg. Then an argument file hides a property."""
    start(deployment)
    [host] = deployment.hosts
    expect_harmless_refusal(deployment, "ignores jute.maxbuffer")
    arguments = host.directory / "jvm.args"
    arguments.write_text("-Dzookeeper.skipACL=yes")
    host.zookeeper.insert(1, f"@{arguments}")
    set_guard(deployment, host, True)
    expect_harmless_refusal(deployment, "options from a file")
    return "both were refused"


def short_timeout(deployment: Deployment) -> str:
    """With the case's long tick, the session outlives the test without pings."""
    start(deployment)
    [host] = deployment.hosts
    with Inspector(host.port) as inspector:
        session = int.from_bytes(inspector.connect(5000).session, "big")
    expect_harmless_refusal(deployment, f"too short.*{session:x}")
    forced = Command(host, "cut", "--force")
    assert forced.wait(), forced
    return settle(deployment, "trial")


def two_operators(deployment: Deployment) -> None:
    for verb, result in (("cut", "trial"), ("back", "left")):
        assert any(race(deployment, verb, verb)), f"both `{verb}` commands failed"
        settle(deployment, result)


def cut_and_cancel(deployment: Deployment) -> None:
    perform(deployment, "check")
    # Both succeed if `cut` starts a new attempt after `cancel`.
    is_cut, is_cancelled = race(deployment, "cut", "cancel")
    assert is_cut or is_cancelled, "both commands failed"
    settle(deployment, "trial" if is_cut else "void")
    if is_cut:
        perform(deployment, "back")


def start_after_cut(deployment: Deployment) -> None:
    """ZooKeeper exits at the fence, even if it has no guard and its ports are free."""
    perform(deployment, "cut")
    [host] = deployment.hosts
    host.kill()
    started = subprocess.run(host.zookeeper, capture_output=True, text=True, timeout=LIMIT_S)
    assert started.returncode != 0 and FENCE in started.stderr, f"ZooKeeper did not exit at the fence: {started.stderr[-500:]}"
    host.launch()
    settle(deployment, "trial")
    perform(deployment, "back")


@contextmanager
def unread_log(deployment: Deployment) -> Iterator[Path]:
    """Suspends the only Ostler server while it follows. Yields a log that it has not opened, and that a newer snapshot covers."""
    perform(deployment, "check")
    [host] = deployment.hosts
    host.pause()
    known = len(logs(host))
    wait_for("three new logs", lambda: len(logs(host)) >= known + 3)
    yield logs(host)[known]
    host.resume()


def expect_harmless_refusal(deployment: Deployment, cause: str) -> None:
    running = {host: (host.jvm(), Files(host)) for host in deployment.hosts if host.jvm()}
    expect_refusal(next(iter(running)), "cut", cause)
    for host, (jvm, files) in running.items():
        assert host.jvm() == jvm and host.serving() == "zookeeper", f"the refused cut stopped ZooKeeper on host {host.myid}"
        files.expect_only_appends()


def set_guard(deployment: Deployment, host: Host, guarded: bool) -> None:
    host.guarded = guarded
    host.restart_service()
    deployment.wait_for_system("zookeeper")


def race(deployment: Deployment, *verbs: str) -> list[bool]:
    """Runs commands on different hosts at once. Returns whether each succeeded."""
    commands = [Command(host, verb) for host, verb in zip(deployment.hosts, verbs, strict=False)]
    return [command.wait() for command in commands]
