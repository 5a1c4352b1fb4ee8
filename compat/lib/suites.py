"""Suites: a directory of `compat/` with a `suite.py` is one.

`suite.py` offers

    SUMMARY           one line for --list
    prepare(kit)      optional: install and build, before any server runs
    run(kit)          run the cases, return a list of `outcomes.Case`
    NEEDS_SERVER      optional, default True: start a server and its control port for this suite
    SERVER_SETTINGS   optional: further settings of that server
    STARTS_PROXY      optional, default False: without NEEDS_SERVER, it starts `ostler proxy` itself if `kit.proxied`
    ONLY_BY_NAME      optional, default False: `compat/run` without names leaves it out
"""

import importlib.util
import os
import shutil
import sys
import time
from pathlib import Path

import known
import outcomes
import toolchain
from control import Control
from servers import Ensemble, Killer, Server
from session_proxy import SessionProxy


def names():
    """All suites, in the order they are run."""
    return sorted(file.parent.name for file in toolchain.COMPAT.glob("*/suite.py"))


def load(name):
    """The suite's module."""
    specification = importlib.util.spec_from_file_location(f"suite_{name}", toolchain.COMPAT / name / "suite.py")
    module = importlib.util.module_from_spec(specification)
    specification.loader.exec_module(module)
    return module


def can_use_proxy(name):
    """Whether the suite's clients can connect through `ostler proxy`."""
    module = load(name)
    return getattr(module, "NEEDS_SERVER", True) or getattr(module, "STARTS_PROXY", False)


class Kit:
    """What a suite gets to work with."""

    def __init__(self, suite, server_kind, quick=False, record=False, servers=1, kill_s=None, proxied=False):
        self.suite = suite
        self.server_kind = server_kind
        self.servers = servers
        self.kill_s = kill_s
        self.proxied = proxied
        direct = server_kind if servers == 1 else f"{server_kind}-{servers}"
        # Names the logs and directories.
        self.mode = f"{direct}-proxy" if proxied else direct
        self.quick = quick
        self.record = record
        self.source = toolchain.COMPAT / suite
        # The first matching line counts. What a kill excuses on a direct connection is no excuse through the proxy.
        lists = ["proxy-kill" if proxied else "kill"] if kill_s else []
        lists += ["proxy", direct] if proxied else [direct]
        self.known = [line for name in lists for line in known.read(suite, name)]
        self.server = None
        self.session_proxy = None
        self.control = None

    @property
    def address(self):
        """The connection string for clients."""
        return (self.session_proxy or self.server).address

    def work(self, *parts):
        """A path below this suite's directory in `.work`, which exists."""
        base = toolchain.WORK / self.suite
        base.mkdir(parents=True, exist_ok=True)
        return base.joinpath(*parts)

    def log_file(self, extension="log"):
        """Where the output of this suite on this server goes."""
        directory = toolchain.WORK / "logs"
        directory.mkdir(parents=True, exist_ok=True)
        return directory / f"{self.suite}.{self.mode}{'-kill' if self.kill_s else ''}.{extension}"

    def environment(self, **more):
        """The environment of a program with cases: where the server, the proxy and the control port are."""
        return dict(
            os.environ,
            COMPAT_SERVER_KIND=self.server_kind,
            COMPAT_SERVER=self.address,
            # The servers behind `ostler proxy`, if COMPAT_SERVER is one.
            COMPAT_UPSTREAM=self.server.address if self.proxied else "",
            COMPAT_PROXY=self.control.proxy.address,
            COMPAT_CONTROL=self.control.address,
            COMPAT_QUICK="1" if self.quick else "",
            # Whether the leader of an ensemble may be paused: not while another one may be killed.
            COMPAT_PAUSE="1" if self.servers > 1 and not self.kill_s else "",
            **more,
        )

    def run_program(self, arguments, limit_s=600, silence_s=180, cwd=None, **environment):
        """Runs a program that reports its cases in lines; see `outcomes.run_program`."""
        return outcomes.run_program(
            arguments, self.environment(**environment), self.log_file(), limit_s, silence_s=silence_s, cwd=cwd
        )


class Result:
    """The outcome of a suite on a server."""

    def __init__(self, suite, cases, surprises, seconds):
        self.suite = suite
        self.cases = cases
        self.surprises = surprises
        self.seconds = seconds

    def count(self, outcome):
        """Number of cases with that outcome."""
        return sum(case.outcome == outcome for case in self.cases)


def run(name, server_kind, keep=False, **options):
    """Runs one suite against a fresh server or ensemble; `options` are those of `Kit`."""
    started = time.monotonic()
    kit = Kit(name, server_kind, **options)
    try:
        module = load(name)
        # All modes of a suite share its programs.
        with toolchain.exclusive(toolchain.WORK / "logs" / name):
            if hasattr(module, "prepare"):
                module.prepare(kit)
            started = time.monotonic()
            cases = _run_with_server(module, kit, keep)
    except toolchain.Unavailable as error:
        print(f"left out: suite {name}: {error}")
        return Result(name, [], [], 0)
    except toolchain.SetupError as error:
        return Result(name, [], [f"set-up: {error}"], time.monotonic() - started)
    differences = known.surprises(cases, kit.known, whole=not (kit.quick or kit.kill_s))
    if not any(case.outcome == outcomes.PASSED for case in cases):
        differences.append("no case passed")
    return Result(name, cases, differences, time.monotonic() - started)


def _run_with_server(module, kit, keep):
    if not getattr(module, "NEEDS_SERVER", True):
        return module.run(kit)
    directory = toolchain.WORK / "servers" / f"{kit.suite}.{kit.mode}"
    ensemble = kit.servers > 1
    more = getattr(module, "SERVER_SETTINGS", None)
    kit.server = Ensemble(kit.server_kind, directory, kit.servers, more) if ensemble else Server(kit.server_kind, directory, more=more)
    killer = None
    try:
        kit.server.start()
        if kit.proxied:
            kit.session_proxy = SessionProxy(kit.server.address, kit.log_file("proxy.log"))
            kit.session_proxy.start()
        kit.control = Control(kit.server, kit.session_proxy)
        if kit.kill_s:
            killer = Killer(kit.server, kit.kill_s, kit.control.lock)
        cases = module.run(kit)
        if killer is not None:
            killer.close()
            if not kit.proxied:
                cases = [outcomes.disturbed(case) for case in cases]
            came_back = outcomes.FAILED if killer.problem or not killer.kills else outcomes.PASSED
            cases.append(outcomes.Case("(kills)", came_back, killer.problem or f"{killer.kills} kills"))
        if not kit.server.running:
            cases.append(outcomes.Case("(server)", outcomes.FAILED, "the server was gone at the end"))
        if kit.proxied and not kit.session_proxy.running:
            cases.append(outcomes.Case("(proxy)", outcomes.FAILED, "the proxy was gone at the end"))
        return cases
    finally:
        if killer is not None:
            killer.close()
        if kit.control is not None:
            kit.control.close()
        if kit.session_proxy is not None:
            kit.session_proxy.kill()
        kit.server.stop()
        if ensemble:
            kit.server.gather_logs()
        shutil.copyfile(kit.server.log_file, kit.log_file("server.log"))
        if not keep:
            shutil.rmtree(directory, ignore_errors=True)
