"""Reserves loopback ports with the same lock files as crates/cairn-testkit/src/ports.rs.

The ports are outside the ephemeral range, so no outgoing connection takes one while its server restarts.
"""

import fcntl
import itertools
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

PREFERRED = range(12_000, 32_000)
# Enough ports for all concurrent tests.
MINIMUM_COUNT = 1_000
# Each process starts at a different offset, to reduce contention.
OFFSETS = itertools.count(os.getpid() * 331)


def candidates() -> range:
    first, last = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    below = range(PREFERRED.start, min(first, PREFERRED.stop))
    outside = max(range(1_024, first), range(last + 1, 65_535), key=len)
    return next((ports for ports in (below, outside) if len(ports) >= MINIMUM_COUNT), PREFERRED)


@contextmanager
def reserved() -> Iterator[int]:
    directory = Path(os.environ.get("TMPDIR", "/tmp")) / f"cairn-test-ports-{os.geteuid()}"
    directory.mkdir(exist_ok=True)
    ports = candidates()
    for _ in ports:
        port = ports[next(OFFSETS) % len(ports)]
        with open(directory / str(port), "a") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                socket.create_server(("127.0.0.1", port)).close()
            except OSError:
                continue
            yield port
            return
    raise AssertionError(f"no port of {ports} is free")
