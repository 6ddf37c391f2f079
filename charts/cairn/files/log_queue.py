"""The output of a Python service. A full disk or a stalled reader costs only lines (ADR 86).

The chart's backup reporter and `cairn-host` share this file.
"""

from __future__ import annotations

import atexit
import os
import threading
from collections import deque

LINES_MAX = 500
LINE_CHARACTERS_MAX = 4000
EXIT_SECONDS = 2


def write_now(descriptor: int, text: str) -> bool:
    """Bypasses Python's buffers, whose failed flush would change the exit status."""
    rest = text.encode(errors="replace")
    try:
        while rest:
            rest = rest[os.write(descriptor, rest) :]
    except OSError:
        return False
    return True


class LogQueue:
    """A stream that a thread writes. The next line that arrives says how many were dropped."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor
        self.lines: deque[str] = deque()
        self.dropped = 0
        self.changed = threading.Condition()
        threading.Thread(target=self.run, daemon=True).start()
        atexit.register(self.drain)

    def write(self, line: str) -> None:
        with self.changed:
            if len(self.lines) < LINES_MAX:
                self.lines.append(line.rstrip("\n")[:LINE_CHARACTERS_MAX] + "\n")
                self.changed.notify_all()
            else:
                self.dropped += 1

    def drain(self, seconds: float = EXIT_SECONDS) -> None:
        with self.changed:
            self.changed.wait_for(lambda: not self.lines, seconds)

    def run(self) -> None:
        while True:
            with self.changed:
                self.changed.wait_for(lambda: self.lines)
                line, dropped = self.lines[0], self.dropped
            notice = f"warning: dropped log lines that could not be written: {dropped}\n" if dropped else ""
            is_written = write_now(self.descriptor, notice + line)
            with self.changed:
                self.dropped += -dropped if is_written else 1
                self.lines.popleft()
                self.changed.notify_all()
