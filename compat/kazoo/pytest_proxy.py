"""A pytest plugin that gives kazoo's tests the address of `ostler proxy` as the connection string of their servers."""

import atexit
import functools
import os
from pathlib import Path
from typing import Any

from kazoo.testing.harness import KazooTestHarness
from session_proxy import SessionProxy


@functools.cache
def proxy_of(cluster: Any) -> SessionProxy:
    """The harness replaces its cluster when a test needs other settings. Each gets its own proxy."""
    log_file = Path(os.environ["COMPAT_PROXY_LOG"]).with_suffix(f".{proxy_of.cache_info().currsize + 1}.log")
    proxy = SessionProxy(",".join(server.address for server in cluster), log_file)
    proxy.start()
    atexit.register(proxy.kill)
    return proxy


def pytest_configure() -> None:
    KazooTestHarness.servers = property(lambda harness: proxy_of(harness.cluster).address)
