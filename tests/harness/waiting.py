"""Bounded waits."""

import time
from collections.abc import Callable


class CommandError(Exception):
    """A command has failed on a simulated host or in a Kubernetes cluster, where faults make that usual for a while."""


def eventually[T](what: str, condition: Callable[[], T], seconds: float = 120, interval_max: float = 2) -> T:
    """Returns the first true value of `condition`. Many conditions start a process, so the interval grows.

    A `CommandError` counts as false. Any other exception, also a failed assertion, ends the wait at once.
    """
    started = time.monotonic()
    while True:
        failure = None
        try:
            if value := condition():
                return value
        except CommandError as error:
            failure = error
        elapsed = time.monotonic() - started
        if elapsed >= seconds:
            raise AssertionError(f"timed out after {seconds} s waiting until {what}") from failure
        time.sleep(min(0.1 + elapsed / 4, interval_max))


def throughout(what: str, condition: Callable[[], object], seconds: float) -> None:
    """Checks that a condition stays true. Use it only if no event marks the moment at which it could turn false."""
    end = time.monotonic() + seconds
    while True:
        is_last = time.monotonic() >= end
        assert condition(), f"it is no longer true that {what}"
        if is_last:
            return
        time.sleep(0.25)
