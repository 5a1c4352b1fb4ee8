"""What worked with 0.5.0, and what 0.6.0 refused. The build in unusual checkouts is checked in `testing/house`.

Each check takes the program and a directory. An assertion says what went wrong.
"""

from __future__ import annotations

import subprocess
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from servers import Server

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


class NotApplicableError(Exception):
    """The check needs another machine."""


def data_above_the_memory_limit(program: Path, room: Path) -> None:
    # In a cgroup namespace, the setting may stand for a hidden limit, and ends the start. `stock_kernel.rs` has that case.
    if Path("/sys/fs/cgroup/cgroup.type").exists():
        raise NotApplicableError("this is a cgroup namespace")
    with serving(room) as server:
        script(program, server, *(f"create /n{number} {'x' * 200_000}" for number in range(400)))
        server.stop()
        with server.config_file.open("a") as config:
            config.write("ostler.memoryLimit=64M\n")
        server.start()
        script(program, server, "stat /n399", "delete /n0")
        assert "memory" in server.word("srvr"), "a warning"


def names_that_look_sequential(program: Path, room: Path) -> None:
    with serving(room) as server:
        file = room / "phones.json"
        script(program, server, "create /phones", "create /phones/0301234567", f"export /phones {file}", "deleteall /phones")
        script(program, server, f"import {file} /phones", "get /phones/0301234567", "create /a", "cp /a /a-1800500000000")


def large_move(program: Path, room: Path) -> None:
    with serving(room) as server:
        script(program, server, "create /a", *(f"create /a/n{number:05}" for number in range(6_629)), "mv /a /b", "stat /b/n06628")


def settings_without_their_files(program: Path, room: Path) -> None:
    room.mkdir(parents=True, exist_ok=True)
    config = room / "zoo.cfg"
    config.write_text(f"dataDir={room}\nsecureClientPort=2281\nssl.clientAuth=none\nssl.keyStore.location={room}/absent\n")
    line = [str(program), "serve", str(config), "--print-config"]
    refused = subprocess.run(line, capture_output=True, text=True, check=False)
    assert refused.returncode == 2 and "--skip-files" in refused.stderr, refused.stderr
    assert subprocess.run([*line, "--skip-files"], capture_output=True, check=False).returncode == 0


CHECKS: list[Callable[[Path, Path], None]] = [
    data_above_the_memory_limit,
    names_that_look_sequential,
    large_move,
    settings_without_their_files,
]


@contextmanager
def serving(room: Path) -> Iterator[Server]:
    server = Server("ostler", room, more={"forceSync": "no"})
    server.start()
    try:
        yield server
    finally:
        server.stop()


def script(program: Path, server: Server, *lines: str) -> None:
    done = subprocess.run([program, "shell", server.address], input="\n".join(lines), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-1000:]
