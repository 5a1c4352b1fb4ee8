"""Waiting for a condition, with a time limit."""

from __future__ import annotations

import time
from collections.abc import Callable

LIMIT_S = 90


def wait_for[T](what: str, condition: Callable[[], T | None], limit_s: float = LIMIT_S, poll_s: float = 0.1) -> T:
    """The first true value of `condition`."""
    deadline = time.monotonic() + limit_s
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {limit_s} s for {what}")
        time.sleep(poll_s)
    return value
