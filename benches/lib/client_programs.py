"""Client programs that are driven through their standard streams, and the CPU time of processes."""

import os
import subprocess
import time

import toolchain

OSTLER, CURATOR, KAZOO = "ostler", "curator", "kazoo"
NAMES = {OSTLER: "Ostler", CURATOR: "Curator 5.9.0", KAZOO: "kazoo 2.11.0"}
KAZOO_REQUIREMENTS = toolchain.COMPAT / "recipes" / "requirements.txt"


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


class Program:
    """A program that runs until the `with` is over."""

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
