"""Complete migrations with one rollback."""

import subprocess

import toolchain
from hosts import Deployment
from inspector import Inspector
from move_commands import perform, start
from waiting import LIMIT_S
from workload import Workload
from zookeeper_files import Files


def cycle(deployment: Deployment) -> str:
    start(deployment)
    workload = Workload(deployment)
    before = [Files(host) for host in deployment.hosts]
    workload.survive("check")

    perform(deployment, "cut")
    sealed = [Files(host) for host in deployment.hosts]
    workload.verify("cut")
    for files in before:
        files.expect_only_appends()
    for files in sealed:
        files.expect_unchanged()

    # ZooKeeper must also accept a session that Ostler has opened.
    workload.add("c")
    workload.survive("back")
    for files in sealed:
        files.expect_kept()

    workload.survive("cut", "finish")
    for host in deployment.hosts:
        host.stop_service()
        host.stop()
        host.command.remove("--beside-zookeeper")
        host.start()
    workload.verify("the last restart")
    return workload.summary()


def with_tls_and_observer(deployment: Deployment) -> str:
    toolchain.run([toolchain.ostler_binary(), "tls", "create", "127.0.0.1,localhost", "--dir", deployment.directory / "tls"])
    keys = deployment.directory / "tls/servers/127.0.0.1"
    deployment.make_observer(deployment.hosts[-1])
    for host in deployment.hosts:
        host.configure("sslQuorum=true")
        host.configure(f"ssl.quorum.keyStore.location={keys}/keys.pem", f"ssl.quorum.trustStore.location={keys}/trust.pem")
    return cycle(deployment)


def idle(deployment: Deployment) -> str:
    """ZooKeeper logs no transaction before either cut. Also checks the sessions and the warning of each state."""
    start(deployment)
    host, sessions = deployment.hosts[0], []
    for verbs, warning in ((["cut"], "is on trial"), (["back", "cut"], "is on trial"), (["finish"], "is done")):
        for verb in verbs:
            perform(deployment, verb)
        with Inspector(host.port) as inspector:
            sessions.append(inspector.control.session)
            is_predictable = inspector.control.password.startswith(password_prefix(inspector.control.session))
            assert is_predictable == (warning == "is on trial"), f"wrong kind of password after {verbs}"
        shown = subprocess.run([toolchain.ostler_binary(), "status", host.address], capture_output=True, text=True, timeout=LIMIT_S)
        assert warning in shown.stdout, shown.stdout
    assert len(set(sessions)) == len(sessions), f"a session id was reused: {sessions}"
    return "no session id was reused"


def password_prefix(session: bytes) -> bytes:
    """The first four bytes of ZooKeeper's password, from `java.util.Random`."""
    seed = int.from_bytes(session, "big") ^ 0xB3415C00 ^ 0x5DEECE66D
    return ((seed * 0x5DEECE66D + 11) >> 16 & 0xFFFFFFFF).to_bytes(4, "little")
