"""A memory limit that the kernel enforces, as in a container."""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

import toolchain

if TYPE_CHECKING:
    from collections.abc import Iterator

# For cgroup v1 and v2: the line in /proc/self/cgroup, the mount point, and the file with the limit.
VERSIONS = ((r":memory:(.*)", "/sys/fs/cgroup/memory", "memory.limit_in_bytes"), (r"^0::(.*)", "/sys/fs/cgroup", "memory.max"))


@contextlib.contextmanager
def limited_to(limit_bytes: int) -> Iterator[list[str]]:
    """Yields the prefix of a command that runs in a new cgroup. Its processes must have ended before the `with` does."""
    own = Path("/proc/self/cgroup").read_text()
    parent, file = next((mount + path, file) for line, mount, file in VERSIONS for path in re.findall(line, own, re.MULTILINE))
    group = Path(parent) / f"ostler-bench-{os.getpid()}"
    with contextlib.ExitStack() as stack:
        try:
            group.mkdir()
            stack.callback(group.rmdir)
            (group / file).write_text(str(limit_bytes))
        except OSError as error:
            needs = "this needs root, and with cgroup v2 a shell in the root cgroup"
            raise toolchain.SetupError(f"cannot create a cgroup with a memory limit: {error}; {needs}") from error
        yield ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', str(group)]
