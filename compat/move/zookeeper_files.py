"""Checks that ZooKeeper's snapshots, logs and epoch files stay as it wrote them."""

from __future__ import annotations

from pathlib import Path

from hosts import Host

FENCE = "log.7fffffffffffffff"


def logs(host: Host) -> list[Path]:
    """Oldest first."""
    return sorted(host.directory.glob("*/version-2/log.*"), key=lambda file: int(file.suffix[1:], 16))


class Files:
    """The contents of a host's files at one time."""

    def __init__(self, host: Host) -> None:
        self.host = host
        # ZooKeeper renames its .tmp files.
        files = [file for file in host.directory.glob("*/version-2/*") if file.is_file() and file.name != FENCE and file.suffix != ".tmp"]
        self.contents = {file: file.read_bytes() for file in files}
        assert self.contents, f"host {host.myid} has no files of ZooKeeper"

    def expect_only_appends(self) -> None:
        """Holds while ZooKeeper runs in one epoch. It preallocates logs with zeros."""
        now = Files(self.host).contents
        changed = [file for file, old in self.contents.items() if file not in now or not now[file].startswith(old.rstrip(b"\0"))]
        assert not changed, f"changed or deleted: {changed}"

    def expect_unchanged(self) -> None:
        changed = {file for file, _ in self.contents.items() ^ Files(self.host).contents.items()}
        assert not changed, f"changed, created or deleted: {sorted(changed)}"

    def expect_kept(self) -> None:
        """Each file exists somewhere on the host."""
        lost = [file for file, old in self.contents.items() if old not in map(Path.read_bytes, self.host.directory.rglob(file.name))]
        assert not lost, f"not kept: {lost}"
