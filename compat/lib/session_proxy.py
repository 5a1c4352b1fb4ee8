"""`ostler proxy` in front of the servers under test."""

from __future__ import annotations

import http.client
import re
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

import servers
import toolchain


class SessionProxy:
    """One process on free loopback ports, which it keeps across restarts."""

    def __init__(self, upstream: str, log_file: Path, options: Sequence[str] = ()) -> None:
        self.upstream = upstream
        self.options = options
        self.log_file = log_file
        self.port, self.http_port = servers.free_ports(2)
        self.address = f"127.0.0.1:{self.port}"
        self.process: subprocess.Popen[bytes] | None = None
        log_file.unlink(missing_ok=True)

    @property
    def running(self) -> bool:
        """Whether the process is there."""
        return self.process is not None and self.process.poll() is None

    @property
    def pid(self) -> int:
        """The id of the running process."""
        if self.process is None:
            raise toolchain.SetupError("the proxy is not running")
        return self.process.pid

    def start(self) -> None:
        """Starts the process and returns once it has reached a server."""
        options = ["--listen", self.address, "--http", f"127.0.0.1:{self.http_port}", "--stop-on-eof", *self.options]
        with self.log_file.open("ab") as log:
            command = [toolchain.ostler_binary(), "proxy", *options, self.upstream]
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True)
        deadline = time.monotonic() + servers.START_LIMIT_S
        while self._get("/readyz") is None:
            if not self.running or time.monotonic() > deadline:
                self.kill()
                raise toolchain.SetupError(f"the proxy did not become ready: see {self.log_file}")
            time.sleep(0.02)

    def kill(self) -> None:
        """kill -9."""
        if self.process is not None:
            self.process.kill()
            self.process.communicate()
            self.process = None

    def restart(self) -> None:
        """kill -9, and a new process at the same address."""
        self.kill()
        self.start()

    def counts(self, metric: str) -> dict[str, int]:
        """The series of `ostler_proxy_<metric>` that are not zero, by the value of their label."""
        text = self._get("/metrics")
        if text is None:
            raise toolchain.SetupError(f"the proxy does not answer /metrics: see {self.log_file}")
        series = re.findall(rf'^ostler_proxy_{metric}{{\w+="(\w+)"}} (\d+)$', text, re.MULTILINE)
        return {label: int(count) for label, count in series if int(count)}

    def clients(self) -> int:
        """The number of open client connections, or 0 without an answer."""
        found = re.search(r"^ostler_proxy_clients (\d+)$", self._get("/metrics") or "", re.MULTILINE)
        return int(found[1]) if found else 0

    def _get(self, path: str) -> str | None:
        connection = http.client.HTTPConnection("127.0.0.1", self.http_port, timeout=10)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.read().decode() if response.status == http.client.OK else None
        except OSError, http.client.HTTPException:
            return None
        finally:
            connection.close()
