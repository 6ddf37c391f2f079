"""Bounded waits."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


def eventually(what: str, condition: Callable[[], T], seconds: float = 120, interval_max: float = 2) -> T:
    """Returns the first true value of `condition`. Many conditions start a process, so the interval grows."""
    started = time.monotonic()
    while not (value := condition()):
        elapsed = time.monotonic() - started
        assert elapsed < seconds, f"timed out waiting until {what}"
        time.sleep(min(0.1 + elapsed / 4, interval_max))
    return value


def throughout(what: str, condition: Callable[[], object], seconds: float) -> None:
    """Checks that a condition stays true. Use it only if no event marks the moment at which it could turn false."""
    end = time.monotonic() + seconds
    while True:
        is_last = time.monotonic() >= end
        assert condition(), f"it is no longer true that {what}"
        if is_last:
            return
        time.sleep(0.25)
