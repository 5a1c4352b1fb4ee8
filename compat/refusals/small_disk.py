"""A server whose data directory is a small file system in a mount namespace of its own."""

from __future__ import annotations

import errno
import subprocess
from pathlib import Path

import toolchain
from servers import Server

# Segments of 512 KiB, and no snapshot that would free any.
SETTINGS = {"preAllocSize": "512", "snapCount": "100000"}
_MOUNT = 'mount -t tmpfs -o size=4m none "$0"'


def mount_at_start(server: Server) -> None:
    data = str(server.directory / "data")
    for option in ("-m", "-rm"):
        if subprocess.run(["unshare", option, "sh", "-c", _MOUNT, data], capture_output=True).returncode == 0:
            myid = f'echo {server.myid} >"$0/myid"' if server.myid else "true"
            server.command = ["unshare", option, "sh", "-c", f'{_MOUNT} && {myid} && exec "$@"', data, *server.command]
            return
    raise toolchain.Unavailable("this user may not mount a file system in a namespace (unshare -m)")


def fill(server: Server) -> None:
    with _ballast(server).open("ab", buffering=0) as file:
        try:
            # Twice the size of the file system.
            for _ in range(2048):
                file.write(bytes(4096))
        except OSError as error:
            if error.errno == errno.ENOSPC:
                return
            raise
    raise AssertionError("the data directory is not on the small file system")


def free(server: Server) -> None:
    _ballast(server).unlink()


def _ballast(server: Server) -> Path:
    assert server.process is not None
    return Path(f"/proc/{server.process.pid}/root{server.directory}/data/ballast")
