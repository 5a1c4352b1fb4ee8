"""Limits on memory and disk bandwidth that the kernel enforces, as in a container."""

from __future__ import annotations

import contextlib
import itertools
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

import toolchain

if TYPE_CHECKING:
    from collections.abc import Iterator

# Only the blocks that are written take memory.
DISK_BYTES = 8 << 30
NUMBERS = itertools.count()


def limited_to(limit_bytes: int) -> contextlib.AbstractContextManager[list[str]]:
    """Yields the prefix of a command that runs with this much memory. Its processes must have ended before the `with` does."""
    return _group("memory", ("memory.limit_in_bytes", str(limit_bytes)), ("memory.max", str(limit_bytes)))


@contextlib.contextmanager
def capped_disk(directory: Path, bytes_per_second: int) -> Iterator[list[str]]:
    """Mounts a new ext4 file system, and yields the prefix of a command whose writes to it are throttled.

    The device is in memory, because the machine's own disk may have a lower cap, or other users.
    """
    if os.geteuid():
        raise toolchain.SetupError("a capped disk needs root")
    with open(os.memfd_create("disk"), "wb") as memory:
        memory.truncate(DISK_BYTES)
        image = f"/proc/{os.getpid()}/fd/{memory.fileno()}"
        toolchain.run(["mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", image])
        # Unmounting also frees the loop device.
        toolchain.run(["mount", "--no-canonicalize", "-o", "loop", image, directory])
    try:
        number = directory.stat().st_dev
        device = f"{os.major(number)}:{os.minor(number)}"
        limits = ("blkio.throttle.write_bps_device", f"{device} {bytes_per_second}"), ("io.max", f"{device} wbps={bytes_per_second}")
        with _group("blkio", *limits) as prefix:
            yield prefix
    finally:
        toolchain.run(["umount", directory])


@contextlib.contextmanager
def _group(controller: str, v1: tuple[str, str], v2: tuple[str, str]) -> Iterator[list[str]]:
    """A new cgroup. The limit is a file and its contents, for each version of cgroups."""
    own = Path("/proc/self/cgroup").read_text()
    versions = ((rf":{controller}:(.*)", f"/sys/fs/cgroup/{controller}", v1), (r"^0::(.*)", "/sys/fs/cgroup", v2))
    parent, (file, text) = next((mount + path, limit) for line, mount, limit in versions for path in re.findall(line, own, re.MULTILINE))
    group = Path(parent) / f"ostler-bench-{os.getpid()}-{next(NUMBERS)}"
    with contextlib.ExitStack() as stack:
        try:
            group.mkdir()
            stack.callback(group.rmdir)
            (group / file).write_text(text)
        except OSError as error:
            needs = "this needs root, and with cgroup v2 a shell in the root cgroup"
            raise toolchain.SetupError(f"cannot create a cgroup with {file}: {error}; {needs}") from error
        yield ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', str(group)]
