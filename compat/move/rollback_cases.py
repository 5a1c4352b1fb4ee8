"""`back` ends with one system serving, also if ZooKeeper cannot start or a host is lost."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path

from hosts import Deployment, Host
from inspector import Inspector
from move_commands import Command, expect_refusal, perform, settle, start, state
from recovery_cases import begin_trial
from waiting import wait_for


def small_heap(deployment: Deployment) -> str:
    [host] = deployment.hosts
    host.zookeeper.insert(host.zookeeper.index("-cp"), "-Xmx64m")
    # As under zkServer.sh, which kills such a JVM.
    host.zookeeper.insert(1, "-XX:+ExitOnOutOfMemoryError")
    workload = begin_trial(deployment)
    with Inspector(host.port) as inspector:
        inspector.fill(80)
    expect_refusal(host, "back", "heap of 64 MiB")
    assert not (host.directory / "data/version-2/before-move-2").exists(), "the rollback began"
    # A new guard does not know the heap, so this rollback is attempted.
    host.restart_service()
    expect_resumed(deployment)
    workload.verify("the failed rollback")
    host.zookeeper.remove("-Xmx64m")
    host.restart_service()
    workload.survive("back")
    return workload.summary()


def missing_jars(deployment: Deployment) -> str:
    link = deployment.directory / "lib"
    for host in deployment.hosts:
        at = host.zookeeper.index("-cp") + 1
        jars = Path(host.zookeeper[at].split(os.pathsep)[-1]).parent
        host.zookeeper[at] = host.zookeeper[at].replace(str(jars), str(link))
    link.symlink_to(jars)
    workload = begin_trial(deployment)
    link.unlink()
    wait_for("the guards", lambda: all((host.directory / "data/ostler.move/missing-file").exists() for host in deployment.hosts))
    expect_refusal(deployment.hosts[0], "back", r"\.jar is missing")
    restart_services(deployment)
    expect_resumed(deployment)
    workload.verify("the failed rollback")
    link.symlink_to(jars)
    restart_services(deployment)
    workload.survive("back")
    return workload.summary()


def hanging_zookeeper(deployment: Deployment) -> str:
    start(deployment)
    perform(deployment, "cut")
    [host] = deployment.hosts
    with Inspector(host.port) as inspector:
        inspector.create("/written")
    host.zookeeper = ["sleep", "600"]
    host.restart_service()
    expect_resumed(deployment)
    with Inspector(host.port) as inspector:
        assert "written" in inspector.children("/")
    return "the trial resumed after the time limit"


def crash_after_serving(deployment: Deployment) -> str:
    """ZooKeeper has taken writes, so only the operator resumes the trial."""
    workload = begin_trial(deployment)
    workload.survive("back")
    for host in deployment.hosts:
        host.stop_service()
    perform(deployment, "cut", "--force")
    workload.verify("the forced cut")
    return workload.summary()


def crash_with_outdated_host(megabytes: int, deployment: Deployment) -> str:
    """One ZooKeeper stops before the others. Beyond 16 MiB, the remedy in the message is needed."""
    start(deployment)
    perform(deployment, "cut")
    perform(deployment, "back")
    outdated, *others = deployment.hosts
    outdated.stop_service()
    wait_for("a quorum", lambda: all(host.serving() for host in others) and any(host.leads for host in others))
    with Inspector(others[0].port) as inspector:
        inspector.fill(megabytes)
        inspector.create("/written")
    for host in others:
        host.stop_service()
    if megabytes > 16:
        follow_remedy(deployment, outdated)
    perform(deployment, "cut", "--force")
    with Inspector(outdated.port) as inspector:
        assert "written" in inspector.children("/")
    return "the trial resumed with all writes"


def torn_snapshot(deployment: Deployment) -> str:
    """ZooKeeper crashes while it writes its first snapshot, which has the zxid of the export."""
    start(deployment)
    perform(deployment, "cut")
    [host] = deployment.hosts
    with Inspector(host.port) as inspector:
        inspector.create("/written")
    perform(deployment, "back")
    host.stop_service()
    os.truncate(max(host.directory.glob("data/version-2/snapshot.*"), key=os.path.getmtime), 30)
    host.start_service()
    deployment.wait_for_system("zookeeper")
    with Inspector(host.port) as inspector:
        assert "written" in inspector.children("/")
    return "ZooKeeper started from the export"


def give_up_voter(is_broken: bool, deployment: Deployment) -> str:
    workload = begin_trial(deployment)
    first = deployment.hosts[0]
    expect_refusal(first, "back", "Ostler is running there", "--without", "3")
    lost = lose_last(deployment)
    workload.verify("the loss")
    if is_broken:
        for host in deployment.hosts:
            host.zookeeper.insert(1, "-XX:NoSuchOption")
        restart_services(deployment)
        expect_resumed(deployment, "--without", "3")
    else:
        perform(deployment, "back", "--without", "3")
    workload.verify("the rollback")
    bring_back(deployment, lost, "trial" if is_broken else "left")
    workload.verify("the return")
    workload.survive("finish" if is_broken else "cut")
    return workload.summary()


def give_up_observer(deployment: Deployment) -> str:
    deployment.make_observer(deployment.hosts[-1])
    workload = begin_trial(deployment)
    lost = lose_last(deployment)
    expect_refusal(deployment.hosts[0], "finish", "add --without 3")
    perform(deployment, "finish", "--without", "3")
    workload.verify("finish")
    bring_back(deployment, lost, "done")
    workload.verify("the return")
    return workload.summary()


def follow_remedy(deployment: Deployment, outdated: Host) -> None:
    command = Command(outdated, "cut", "--force")
    assert not command.wait(), command
    remedy = re.search(r"version-2 .* with a copy from server (\d)", command.report)
    assert remedy, command
    wait_for("the abort", lambda: all(state(host) == "void" for host in deployment.hosts))
    outdated.kill()
    shutil.rmtree(outdated.directory / "data/version-2")
    shutil.copytree(deployment.hosts[int(remedy[1]) - 1].directory / "data/version-2", outdated.directory / "data/version-2")
    outdated.launch()


def expect_resumed(deployment: Deployment, *options: str) -> None:
    host = deployment.hosts[0]
    expect_refusal(host, "back", "did not serve after the rollback", *options)
    assert state(host) == "trial", "the command returned before the trial had resumed"
    settle(deployment, "trial")


def restart_services(deployment: Deployment) -> None:
    for host in deployment.hosts:
        host.restart_service()


def lose_last(deployment: Deployment) -> Host:
    lost = deployment.hosts.pop()
    lost.kill()
    lost.stop_service()
    return lost


def bring_back(deployment: Deployment, host: Host, expected: str) -> None:
    deployment.hosts.append(host)
    host.start_service()
    host.launch()
    settle(deployment, expected)
