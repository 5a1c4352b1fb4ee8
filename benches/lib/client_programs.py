"""The programs below benches/clients.d: built, run, and what they and their server used meanwhile."""

import json
import os
import subprocess
import time

import toolchain

SOURCE = toolchain.REPOSITORY / "benches" / "clients.d"
WORK = toolchain.WORK / "clients"

# No requests but heartbeats, at most so many, come for so long: then a client has nothing more to do.
SILENCE_S = 0.3
HEARTBEATS = 3

OSTLER, CRATE, C, CURATOR, KAZOO = "ostler", "zookeeper-client", "c", "curator", "kazoo"
NAMES = {OSTLER: "Ostler", CRATE: "zookeeper-client 0.11.2", C: "C client", CURATOR: "Curator 5.9.0", KAZOO: "kazoo 2.11.0"}
KAZOO_REQUIREMENTS = toolchain.COMPAT / "recipes" / "requirements.txt"


def build(contenders):
    """Compiles what they need, as a release."""
    if contenders & {OSTLER, CRATE}:
        toolchain.note("cargo build: benches/clients.d/rust")
        environment = dict(os.environ, CARGO_TARGET_DIR=str(WORK / "rust"))
        toolchain.run([toolchain.tool("cargo"), "build", "--release", "--locked", "--quiet"], SOURCE / "rust", environment)
    if C in contenders:
        compiler = toolchain.tool("gcc")
        if not toolchain.has_debian_package("libzookeeper-mt-dev"):
            toolchain.apt_get("libzookeeper-mt-dev", "libc6-dev")
        WORK.mkdir(parents=True, exist_ok=True)
        flags = ["-std=gnu11", "-O2", "-Wall", "-Wextra", "-DTHREADED"]
        toolchain.run([compiler, *flags, SOURCE / "c" / "load.c", "-o", WORK / "load", "-lzookeeper_mt", "-lpthread"])
    if CURATOR in contenders:
        toolchain.tool("javac")
        toolchain.tool("mvn")
        toolchain.run([SOURCE / "java" / "run", "--build", WORK / "java"])
    if KAZOO in contenders:
        toolchain.python_environment("clients/kazoo", KAZOO_REQUIREMENTS)


def command(contender, what, *arguments):
    """The command line that does something with a client."""
    if contender == C:
        words = [WORK / "load", *arguments]
    elif contender == CURATOR:
        words = [SOURCE / "java" / "run", WORK / "java", what, *arguments]
    elif contender == KAZOO:
        words = [WORK / "kazoo" / "venv" / "bin" / "python", SOURCE / "kazoo" / "recipes.py", *arguments]
    else:
        client = [contender] if what == "requests" else []
        words = [WORK / "rust" / "release" / "ostler-clients-load", what, *client, *arguments]
    return [str(word) for word in words]


def cpu_seconds(pid):
    """Processor time of a process, with that of threads that have ended."""
    # How clock_getcpuclockid(3) makes the number of another process's clock. In /proc it is rounded to 10 ms.
    return time.clock_gettime((~pid << 3) | 2)


def machine_seconds():
    """Processor time of everything on this machine."""
    with open("/proc/stat") as stat:
        ticks = [int(word) for word in stat.readline().split()[1:]]
    # All but idle and waiting for a disk; guests are in user time already.
    return (sum(ticks[:8]) - ticks[3] - ticks[4]) / os.sysconf("SC_CLK_TCK")


def received(server):
    """How many requests the server has heard."""
    return next(int(line.split()[1]) for line in server.word("srvr").splitlines() if line.startswith("Received: "))


def wait_for_silence(server):
    """Returns when no requests come but heartbeats."""
    before = received(server)
    while True:
        time.sleep(SILENCE_S)
        now = received(server)
        if now - before <= HEARTBEATS:
            return
        before = now


class Usage:
    """What client, server and machine have used until now."""

    def __init__(self, server, pid):
        self.at = time.monotonic()
        self.client = cpu_seconds(pid)
        self.server = cpu_seconds(server.process.pid)
        self.machine = machine_seconds()
        counts = dict(line.split(": ", 1) for line in server.word("srvr").splitlines() if ": " in line)
        self.received, self.sent = int(counts["Received"]), int(counts["Sent"])

    def since(self, before):
        """The same of a time, as a part of a report."""
        client, server, requests = self.client - before.client, self.server - before.server, self.received - before.received
        others = max(self.machine - before.machine - client - server, 0) / (self.at - before.at)
        # Whatever a server sends that answers no request is an event of a watch.
        return {"client_cpu_s": client, "server_cpu_s": server, "requests": requests,
                "events": self.sent - before.sent - requests, "machine": {"cores": os.cpu_count(), "other_cores": others}}


class Program:
    """One of them, until the `with` is over."""

    def __init__(self, words, log_file):
        self.words = words
        self.log_file = log_file

    def __enter__(self):
        with open(self.log_file, "wb") as log:
            self.process = subprocess.Popen(self.words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
        return self

    def __exit__(self, *_):
        self.process.stdin.close()
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        self.process.stdout.close()

    def hear(self):
        """Its next line."""
        line = self.process.stdout.readline().strip()
        if not line:
            said = " / ".join(self.log_file.read_text(errors="replace").splitlines()[-3:])
            raise toolchain.SetupError(f"{os.path.basename(self.words[0])} has ended: {said}")
        return line

    def go_on(self):
        """Gives it the line it waits for."""
        self.process.stdin.write("\n")
        self.process.stdin.flush()

    def measure(self, server):
        """Has it do what counts; its figures, and what was used for them."""
        self.hear()
        # Who is to wait for a lock has a znode by now, and may still have to set its watch.
        wait_for_silence(server)
        before = Usage(server, self.process.pid)
        self.go_on()
        said = self.hear()
        used = Usage(server, self.process.pid).since(before)
        # Those with many figures say first that they are done, and then make sense of them.
        figures = json.loads(self.hear() if said == "done" else said)
        if operations := figures.get("operations"):
            figures["operations_per_second"] = operations / figures["seconds"]
            used["each"] = {"client_cpu_us": used["client_cpu_s"] * 1e6 / operations,
                            "server_cpu_us": used["server_cpu_s"] * 1e6 / operations,
                            "requests": used["requests"] / operations, "events": used["events"] / operations}
        return {**figures, **used}
