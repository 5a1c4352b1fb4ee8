"""Three Kafka brokers that keep their cluster in ZooKeeper: a replicated topic, every acknowledged record counted."""

import re
import socket
import time
from contextlib import ExitStack

import servers
import toolchain
from java_application import JavaApplication, ended

SUMMARY = "Kafka 3.9.2 in ZooKeeper mode: a topic on three brokers, acks=all"
# Whether its client re-attaches its session on another server.
RETURNS_TO_SESSIONS = True

BROKERS = 3
START_LIMIT_S = 120
KAFKA = JavaApplication("kafka")
prepare = KAFKA.prepare

SETTINGS = {
    "offsets.topic.replication.factor": 3,
    "offsets.topic.num.partitions": 3,
    "min.insync.replicas": 2,
    "auto.create.topics.enable": "false",
    "num.network.threads": 2,
    "num.io.threads": 4,
    # Fits a small heap.
    "log.cleaner.dedupe.buffer.size": 8 << 20,
    "group.initial.rebalance.delay.ms": 0,
}


class Cluster:
    """The application."""

    def __init__(self, work, coordination):
        self.work = work
        self.ports = servers.free_ports(BROKERS)
        self.stack = ExitStack()
        self.processes = {}
        self.load = None
        for i, port in enumerate(self.ports):
            directory = self.directory(i)
            directory.mkdir(parents=True)
            settings = dict(
                SETTINGS,
                **{
                    "broker.id": i + 1,
                    "listeners": f"PLAINTEXT://127.0.0.1:{port}",
                    "log.dirs": directory / "data",
                    "zookeeper.connect": f"{coordination}/kafka",
                },
            )
            (directory / "server.properties").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))

    def directory(self, i):
        """Where a broker has its files."""
        return self.work / f"broker-{i + 1}"

    def paths(self):
        """Member to the ephemeral znode of its session."""
        return {f"broker-{i + 1}": f"/kafka/brokers/ids/{i + 1}" for i in range(BROKERS)}

    def start(self):
        """Starts the brokers and the load."""
        for i in range(BROKERS):
            directory = self.directory(i)
            self.processes[directory.name] = KAFKA.start(self.stack, directory / "server.log", "kafka.Kafka", "server.properties")
        for i, port in enumerate(self.ports):
            self._wait_for(i, port)
        brokers = ",".join(f"127.0.0.1:{port}" for port in self.ports)
        self.load = KAFKA.start_load(self.stack, self.work / "load.log", "compat.Records", brokers)

    def _wait_for(self, i, port):
        deadline = time.monotonic() + START_LIMIT_S
        while True:
            try:
                socket.create_connection(("127.0.0.1", port), timeout=1).close()
                return
            except OSError:
                if time.monotonic() > deadline or self.processes[self.directory(i).name].poll() is not None:
                    raise toolchain.SetupError(f"broker {i + 1} does not serve: see {self.directory(i)}/server.log") from None
                time.sleep(0.2)

    def finish(self):
        """Ends the load; problems, and figures for the report."""
        problems, figures = self.load.finish()
        problems += ended(self.processes)
        # What the brokers' ZooKeeper clients say about connections, after the first of each, and sessions.
        figures["reconnections in the logs"] = self._in_logs("Session establishment complete") - BROKERS
        figures["expired sessions in the logs"] = self._in_logs(r"Unable to reconnect to ZooKeeper service, session \S+ has expired")
        return problems, figures

    def _in_logs(self, pattern):
        texts = ((self.directory(i) / "server.log").read_text(errors="replace") for i in range(BROKERS))
        return sum(len(re.findall(pattern, text)) for text in texts)

    def stop(self):
        """Ends the load and the brokers, whose data nobody needs any more."""
        self.stack.close()
