"""A disk with a slower fsync, for servers of any kind."""

from __future__ import annotations

import struct
from pathlib import Path

import generator
import toolchain

SOURCE = Path(__file__).with_suffix(".c")
# A local SSD, and the usual range of network block storage.
DELAYS_MS = (0, 2, 10)


def library(source: Path = SOURCE) -> Path:
    """Compiles a preloaded library if its source has changed."""
    name = f"{source.stem}.so"

    def build(directory: Path) -> None:
        toolchain.run([toolchain.tool("gcc"), "-std=gnu23", "-O2", "-Wall", "-shared", "-fPIC", source, "-o", directory / name])

    return Path(toolchain.once(toolchain.WORK / source.stem.replace("_", "-"), source.read_text(), build)) / name


class SlowDisk:
    """Sets the fsync delay of running processes. It starts at zero."""

    def __init__(self, directory: Path) -> None:
        self.control = directory / "slow-disk"
        self.control.write_bytes(bytes(8))

    def command(self, words: list[str], *more: Path) -> list[str]:
        """The same command on this disk, with any further preloaded libraries."""
        return ["env", f"LD_PRELOAD={':'.join(map(str, (library(), *more)))}", f"SLOW_DISK_CONTROL={self.control}", *words]

    def delay(self, milliseconds: int) -> None:
        """Adds this time to every later fsync and fdatasync."""
        # Truncating the file would crash the processes that have mapped it.
        with self.control.open("r+b") as control:
            control.write(struct.pack("q", milliseconds * 1000))

    def verify(self, address: str) -> None:
        """Fails unless writes to these servers wait for the delay. A static binary or a log opened with O_DSYNC would not."""
        milliseconds = 20
        self.delay(milliseconds)
        load = ("--mix", "set", "--sessions", 1, "--outstanding", 1, "--znodes", 1, "--warmup", 0.05, "--seconds", 0.3)
        median_us = generator.report("throughput", *load, "--server", address)["latency_us"]["p50"]
        self.delay(0)
        if median_us < milliseconds * 1000:
            raise toolchain.SetupError(f"the slow disk has no effect: a write takes {median_us:.0f} µs with a delay of {milliseconds} ms")
