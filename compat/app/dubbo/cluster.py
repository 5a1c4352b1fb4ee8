"""Two Dubbo providers and a consumer. Every call and every acknowledged registration is counted."""

from __future__ import annotations

import shutil
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

import faults
import servers
from java_application import JavaApplication, ended
from waiting import wait_for

SUMMARY = "Dubbo 3.3.8: two providers that keep registering services, and a consumer"
RETURNS_TO_SESSIONS = True

PROVIDERS = 2
# Given "localhost" or an address in 127/8, Dubbo listens on all interfaces. It accepts another name for loopback.
HOST = "dubbo.test"
# Half of the default. After a restart of ZooKeeper on an empty directory, Curator waits this long before it opens a new session.
SESSION_TIMEOUT_MS = 30_000

DUBBO = JavaApplication("dubbo")
prepare = DUBBO.prepare


def properties(directory: Path, application: str, coordination: str) -> list[str]:
    """Creates a member's directory, and returns the options of its JVM."""
    directory.mkdir(parents=True)
    (directory / "hosts").write_text(f"127.0.0.1 localhost {HOST} {socket.gethostname()}\n")
    first, _, others = coordination.partition(",")
    settings = {
        "jdk.net.hosts.file": directory / "hosts",
        # Dubbo keeps its caches there.
        "user.home": directory,
        # Otherwise Dubbo probes the machine's addresses, and advertises one of them for consumers.
        "dubbo.network.interface.ignored": ".*",
        "dubbo.application.name": application,
        "dubbo.application.qos-enable": "false",
        "dubbo.registry.address": f"zookeeper://{first}?session={SESSION_TIMEOUT_MS}" + (f"&backup={others}" if others else ""),
        "dubbo.protocol.name": "dubbo",
        "dubbo.protocol.host": HOST,
    }
    return [f"-D{key}={value}" for key, value in settings.items()]


def start_provider(stack: ExitStack, work: Path, port: int, coordination: str, *options: str) -> subprocess.Popen[bytes]:
    log = work / f"provider-{port}" / "server.log"
    options = (*properties(log.parent, "provider", coordination), f"-Ddubbo.protocol.port={port}", *options)
    process = DUBBO.start(stack, log, *options, "Provider")
    wait_for(f"the provider to start; see {log}", lambda: "provider started" in log.read_text())
    return process


class Cluster:
    def __init__(self, work: Path, coordination: str) -> None:
        self.work, self.coordination = work, coordination
        self.ports = {f"provider-{port}": port for port in servers.free_ports(PROVIDERS)}
        self.stack = ExitStack()

    def paths(self) -> dict[str, str]:
        """The ephemeral znode of each member."""
        return {name: f"/services/provider/{HOST}:{port}" for name, port in self.ports.items()}

    def start(self) -> None:
        self.processes = {name: start_provider(self.stack, self.work, port, self.coordination) for name, port in self.ports.items()}
        log = self.work / "consumer" / "load.log"
        self.load = DUBBO.start_load(self.stack, log, *properties(log.parent, "consumer", self.coordination), "Consumer")

    def finish(self) -> tuple[list[str], dict[str, object]]:
        """Ends the load. Returns problems and figures."""
        problems, figures = self.load.finish()
        return problems + ended(self.processes), figures

    def stop(self) -> None:
        self.stack.close()


def empty_directory(stack: ExitStack, kind: str, work: Path) -> str:
    """a provider registers again after its standalone server restarts on an empty directory"""
    server = servers.Server(kind, work / "server")
    stack.callback(server.stop)
    server.start()
    port, later_port = servers.free_ports(2)
    # In this mode the provider has a single session, which is the server's first before and after the restart.
    start_provider(stack, work, port, server.address, "-Ddubbo.application.register-mode=interface")
    [(path, old_session)] = wait_for("the provider to register", lambda: faults.owners_on(server)).items()
    server.kill()
    shutil.rmtree(server.directory / "data")
    (server.directory / "data").mkdir()
    server.start()
    wait_for("the provider to open a new session", lambda: "sid=" in server.word("cons"))
    # A provider creates the parent znodes only once, so its attempts fail until another process has created them.
    start_provider(stack, work, later_port, server.address)
    # It makes no attempt if its new session has the id of the old one.
    new_session = wait_for("the provider to register again", lambda: faults.owners_on(server).get(path))
    return f"registered by session {old_session}, then by {new_session}"


CASES = [empty_directory]
