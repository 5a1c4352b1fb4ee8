"""Failures from which Ostler must recover by itself."""

import os
import shutil
import signal

from hosts import Deployment
from inspector import Inspector
from move_commands import expect_refusal, perform, send_unchecked, settle, start, status
from waiting import wait_for
from workload import Workload


def before_first_snapshot(deployment: Deployment) -> str:
    """All servers crash without a snapshot. In an ensemble, one ZooKeeper also lacked the end of the log."""
    start(deployment)
    workload = Workload(deployment, ("c", "kazoo"))
    perform(deployment, "check")
    *lagging, current = sorted(deployment.hosts, key=lambda host: host.leads)[-2:]
    for host in lagging:
        os.kill(wait_for("a JVM", host.jvm), signal.SIGSTOP)
    with Inspector(current.port) as inspector:
        inspector.change(workload.writers[0].root)
    send_unchecked(current, "Cut")
    settle(deployment, "trial")
    for host in lagging:
        assert b"changed" in (host.directory / "data/ostler.move/initial-state").read_bytes(), "no records were fetched"
    workload.verify("cut")

    for host in deployment.hosts:
        host.kill()
        for snapshot in host.directory.glob("data/ostler/*.snap"):
            snapshot.unlink()
    for host in deployment.hosts:
        host.launch()
    settle(deployment, "trial")
    assert not any("fetched from the other" in host.log_file.read_text() for host in deployment.hosts), "a rebuild failed"
    workload.verify("the crash")
    workload.survive("back")
    return workload.summary()


def new_disk(deployment: Deployment) -> str:
    workload = begin_trial(deployment)
    host = deployment.hosts[0]
    host.kill()
    host.stop_service()
    data = host.directory / "data"
    shutil.rmtree(data)
    data.mkdir()
    (data / "myid").write_text(str(host.myid))
    host.start_service()
    wait_for("an empty ZooKeeper", lambda: host.word("ruok"))
    host.launch()
    settle(deployment, "trial")
    workload.verify("the new disk")
    workload.survive("back")
    return workload.summary()


def failed_export(deployment: Deployment) -> str:
    """One host cannot store the export after all servers have stopped."""
    workload = begin_trial(deployment)
    first, _, last = deployment.hosts
    wait_for("snapshots", lambda: all(any(host.directory.glob("data/ostler/*.snap")) for host in deployment.hosts))
    last.pause()
    send_unchecked(first, {"Begin": "back"})
    wait_for("the state leaving", lambda: '"back"' in (first.directory / "data/ostler.move/state.json").read_text())
    obstacle = first.directory / "data/version-2/ostler-export.tmp"
    obstacle.mkdir()
    last.resume()
    settle(deployment, "trial")
    status(first).expect_cause("ostler-export")
    workload.verify("the failed export")
    obstacle.rmdir()
    workload.survive("back")
    return workload.summary()


def host_lost_in_cut(deployment: Deployment) -> str:
    """The other hosts restart their ZooKeepers without it."""
    start(deployment)
    workload = Workload(deployment, ("c", "kazoo"))
    perform(deployment, "check")
    lost, *others = deployment.hosts
    lost.service.send_signal(signal.SIGSTOP)
    send_unchecked(lost, "Cut")
    wait_for("the other JVMs to exit", lambda: not any(host.jvm() for host in others))
    lost.kill()
    lost.stop_service()
    wait_for("ZooKeeper on the other hosts", lambda: all(host.serving() == "zookeeper" for host in others))
    status(others[0]).expect_cause("server 1")
    lost.start_service()
    lost.launch()
    settle(deployment, "void")
    workload.survive("cut")
    return workload.summary()


def slow_start(deployment: Deployment) -> str:
    """`finish` waits for a server that is still starting."""
    start(deployment)
    perform(deployment, "cut")
    [host] = deployment.hosts
    host.stop()
    # Opening a pipe blocks the start.
    identity = host.directory / "data/ostler/identity"
    kept = identity.rename(host.directory / "identity")
    os.mkfifo(identity)
    host.launch()
    expect_refusal(host, "finish", "starting or waiting for a quorum")
    host.kill()
    kept.replace(identity)
    host.launch()
    perform(deployment, "finish")
    return "finished once the server had started"


def begin_trial(deployment: Deployment) -> Workload:
    start(deployment)
    workload = Workload(deployment, ("c", "kazoo"))
    workload.survive("cut")
    return workload
