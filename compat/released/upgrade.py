"""An ensemble of the last release is upgraded to the program under test and downgraded again, server by server, while clients work."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import time
from pathlib import Path
from typing import Any

import toolchain

# The commit of the last release, to which docs/manual/downgrade.md goes back.
LAST = "a0eadc05"
PROGRAMS = toolchain.CACHE / "releases"
# Elections with time enough on a busy machine, as in crates/ostler/tests/process/ensemble_failover.rs; no port but those of `ostler dev`.
SETTINGS = ("ostler.tickMs=100", "admin.enableServer=false")
PATIENCE_S = 120
# Clients write all the time; those of the server that restarts may notice, the others not.
RESTART_EACH = (
    "bench",
    "failover",
    "--json",
    "--action",
    "restart-each",
    "--rounds",
    "1",
    "--interval-ms",
    "10",
    "--session-timeout-ms",
    "30000",
)


def is_built(commit: str) -> bool:
    """Whether the program of that release is there."""
    return (PROGRAMS / commit / "ostler").is_file()


def program(commit: str) -> Path:
    """The program of that release, built from this repository's history."""

    def build(directory: Path) -> None:
        toolchain.note(f"cargo build: the program of {commit}")
        source, target = directory / "source", directory / "target"
        source.mkdir()
        toolchain.run(["git", "archive", "--output", directory / "source.tar", commit], cwd=toolchain.REPOSITORY)
        toolchain.run(["tar", "-xf", directory / "source.tar", "-C", source])
        environment = dict(os.environ, CARGO_TARGET_DIR=str(target), CARGO_PROFILE_DEV_DEBUG="false", CARGO_INCREMENTAL="0")
        # Overrides the compiler wrapper of earlier releases, which fails together with sccache.
        environment["RUSTC_WORKSPACE_WRAPPER"] = ""
        toolchain.run([toolchain.tool("cargo"), "build", "--quiet", "--locked", "--package", "ostler"], cwd=source, env=environment)
        (target / "debug" / "ostler").rename(directory / "ostler")
        (directory / "source.tar").unlink()
        shutil.rmtree(source)
        shutil.rmtree(target)

    directory: Path = toolchain.once(PROGRAMS / commit, commit, build)
    return directory / "ostler"


def check(old: Path, new: Path, room: Path) -> None:
    """Upgrades three servers, and downgrades them again; an assertion says what clients noticed, or what else went wrong."""
    shutil.rmtree(room, ignore_errors=True)
    room.mkdir(parents=True)
    installed, news = room / "ostler", room / "news"
    shutil.copy(old, installed)
    command: list[str | Path] = [installed, "dev", "--json", "--servers", "3", "--dir", room / "ensemble"]
    for setting in SETTINGS:
        command += ["--set", setting]
    with open(news, "w") as output, open(room / "dev.log", "w") as log:
        ensemble = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=log)
    try:
        servers = wait_for_servers(ensemble, news)
        change_release(new, installed, servers, news)
        # What all servers have in common by now, they use from here on.
        assert_safe(installed, servers)
        restart_each(installed, news)
        change_release(old, installed, servers, news)
    finally:
        ensemble.terminate()
        ensemble.wait(PATIENCE_S)


def change_release(program: Path, installed: Path, servers: list[str], news: Path) -> None:
    """Installs the program, and restarts the servers with it."""
    # As a package does it: servers that run keep the old file, and a new start takes the new one.
    Path(shutil.copy(program, installed.with_name("next"))).rename(installed)
    assert_safe(installed, servers)
    restart_each(installed, news)
    for server in {
        event["id"]: event for event in map(json.loads, news.read_text().splitlines()[1:]) if event["event"] == "started"
    }.values():
        assert os.readlink(f"/proc/{server['pid']}/exe") == str(installed), f"server {server['id']} does not run {program}"


def wait_for_servers(ensemble: subprocess.Popen[bytes], news: Path) -> list[str]:
    """The addresses of the servers, when all serve."""
    deadline = time.monotonic() + PATIENCE_S
    while "\n" not in news.read_text():
        assert ensemble.poll() is None and time.monotonic() < deadline, f"no ensemble: {news.with_name('dev.log').read_text()[-1500:]}"
        time.sleep(0.1)
    return [server["client_address"] for server in json.loads(news.read_text().splitlines()[0])["servers"]]


def assert_safe(program: Path, servers: list[str]) -> None:
    """The check before the step allows it for each server."""
    for server in servers:
        done = subprocess.run([program, "upgrade-check", "--wait", "60", server], capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"upgrade-check: {done.stdout}{done.stderr}"


def restart_each(program: Path, news: Path) -> None:
    """Restarts the servers one after the other. No session or write may be lost, and clients of the others must not notice."""
    done = subprocess.run([program, *RESTART_EACH, "--dev-json", news], capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"promises were broken: {done.stderr[-1500:]}{done.stdout[-1500:]}"
    total: dict[str, Any] = json.loads(done.stdout)["total"]
    noticed = {name: total[name] for name in ("failed_operations", "disconnects", "servers_that_differ") if total[name]}
    assert not noticed, f"clients of the other servers noticed: {noticed}"
    assert total["acknowledged"] > 0, "no client has written"
