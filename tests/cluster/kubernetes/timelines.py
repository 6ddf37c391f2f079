"""Explains a pause with the steps of a failover, which it finds in the logs of the pods."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime

from commands import LOGS

# In the order of an early failover, followed by signs of trouble.
STEPS = [
    "a heartbeat to the catalog database failed",
    "terminating walreceiver due to timeout",
    "reads use the standbys",
    "voted to replace",
    "deleting its pod",
    "released the Lease",
    "[Ss]uccessfully acquired lease",
    "initiating a failover",
    '(?<="msg":")Failing over',
    "refused a promotion",
    "approved a promotion",
    "Acquired primary lease",
    "Promoting instance",
    "selected new timeline",
    "Finished setting myself as primary",
    "restarted a WAL receiver",
    "forked off",
    "stopped a diverged",
    "Starting up pg_rewind",
    "Demoting instance",
    "replaced the invalidated replication slot",
    "Fenced a replica",
    "requested a repair",
    "restarting a diverged",
    "Lifted containment",
    "Deleting unrecoverable instance",
    "Setting primary label",
    "started streaming WAL",
    "restarted WAL streaming",
    "is now a candidate for quorum",
    "cannot read the CloudNativePG Cluster",
    "cannot start an early failover",
    "a round of the promotion gate failed",
    "Cannot extract Pod status",
    "Waiting for all WAL receivers",
    "Quorum check failed",
    "leader election lost",
    "Primary should step down",
    "received (fast|immediate) shutdown request",
]
PATTERN = re.compile("|".join(STEPS))


@dataclass(frozen=True, order=True)
class Event:
    time: float
    source: str
    text: str


def events(start: float, end: float) -> Iterator[Event]:
    """Yields the first occurrence of each step in each container."""
    for log in LOGS.glob("*/pods/*/*/*.log"):
        node, _, pod = log.relative_to(LOGS).parts[:3]
        seen = set()
        for line in log.read_text(errors="replace").splitlines():
            if (found := PATTERN.search(line)) and found[0] not in seen:
                time = datetime.fromisoformat(line.split()[0]).timestamp()
                if start <= time < end:
                    seen.add(found[0])
                    yield Event(time, f"{node}/{pod.split('_')[1]}", found[0])


def show(start: float, end: float, more: list[Event]) -> None:
    for event in sorted([*events(start, end), *more]):
        print(f"timeline: {event.time - start:5.1f} s  {event.source}: {event.text}", flush=True)
