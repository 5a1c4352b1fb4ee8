"""A copy of this machine, as in `compat/packages`, that boots in systemd-nspawn. Its only network interface is loopback."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from inside import PACKAGES, make_root, shell  # type: ignore[import-not-found]
from machines import ENVIRONMENT, PATIENCE_S, Host  # type: ignore[import-not-found]
from waiting import wait_for

if TYPE_CHECKING:
    from collections.abc import Iterator

NSPAWN = ["systemd-nspawn", "--quiet", "--boot", "--private-network", "--console=pipe", "--bind=/dev/fuse"]
# These make it independent of a systemd on this machine.
UNREGISTERED = ["--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off"]


class Container(Host):  # type: ignore[misc]
    def boot(self) -> None:
        command = [*NSPAWN, *UNREGISTERED, f"--directory={self.root}", f"--machine={self.name}"]
        self.nspawn = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=sys.stderr, env=ENVIRONMENT)
        self.init = wait_for("systemd to start", self.find_init)
        self.wait_for("systemctl is-active multi-user.target")

    def find_init(self) -> str | None:
        assert self.nspawn.poll() is None, "systemd-nspawn has failed: see the log"
        # The suite's PID namespace has one container at a time.
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if (process / "comm").read_text() == "systemd\n":
                    return process.name
        return None

    def shut_down(self) -> None:
        self.nspawn.terminate()
        self.nspawn.wait(PATIENCE_S)

    def reboot(self) -> None:
        self.shut_down()
        self.boot()

    def attempt(self, commands: str) -> subprocess.CompletedProcess[str]:
        command = ["nsenter", "--all", f"--target={self.init}", "bash", "--norc", "-ec", commands]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, env=ENVIRONMENT, timeout=2 * PATIENCE_S)
        print(f"$ {commands.strip()}\n{done.stdout}{done.stderr}[{done.returncode}]", file=sys.stderr, flush=True)
        return done

    def show(self, unit: str, name: str) -> str:
        """A property of a unit."""
        return str(self.run(f"systemctl show --value --property={name} {unit}")).strip()

    def wait_for_state(self, unit: str, **properties: object) -> None:
        """Waits until a unit has all these properties at once."""
        lines = " ".join(f"-e {name}={value}" for name, value in properties.items())
        self.wait_for(f'state=$(systemctl show -p {",".join(properties)} {unit}); echo $state; ! grep -qvxF {lines} <<<"$state"')

    def wait_for_log(self, unit: str, text: str) -> None:
        """Waits for a line from the unit's current run."""
        self.wait_for(f"journalctl _SYSTEMD_INVOCATION_ID={self.show(unit, 'InvocationID')} | grep -F '{text}'")

    def edit(self, unit: str, text: str, name: str = "override") -> None:
        """Has the effect of `systemctl edit`, which needs a terminal. Fails if systemd would ignore a line."""
        file = self.file(f"/etc/systemd/system/{unit}.service.d/{name}.conf")
        file.parent.mkdir(exist_ok=True)
        file.write_text(text)
        self.run("systemctl daemon-reload")
        self.verify(unit)

    def verify(self, unit: str) -> None:
        findings = self.run(f"systemd-analyze verify --man=no --generators --recursive-errors=no {unit}.service 2>&1")
        assert f"{unit}.service" not in findings, findings

    def install(self) -> None:
        self.run(f"dpkg --install {PACKAGES}/made/*.deb")


@contextlib.contextmanager
def booted(made: Path, debian: Path, room: Path) -> Iterator[Container]:
    """A new container with the package installed."""
    host = Container("zk1", 1, make_root(made, debian, room))
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(shell, f"umount --recursive {room}")
        # This machine's own services, journal and mounts are left out.
        for directory in ("/etc/systemd/system", "/etc/init.d", "/var/log/journal", "/mnt"):
            shutil.rmtree(host.file(directory), ignore_errors=True)
            host.file(directory).mkdir()
        for file, text in (
            ("/etc/fstab", ""),
            ("/etc/machine-id", ""),
            ("/etc/hostname", "zk1\n"),
            ("/etc/hosts", "127.0.0.1 localhost zk1\n"),
        ):
            host.file(file).unlink(missing_ok=True)
            host.file(file).write_text(text)
        cleanup.callback(host.shut_down)
        host.boot()
        cleanup.callback(host.attempt, "journalctl --lines=100 --unit='ostler*' --unit=zookeeper")
        host.install()
        yield host
