"""Finds the ways in which the backup can cause or prolong an outage: unarchived WAL, slow lookups and an old plugin."""

import os
import re
import subprocess
import time
from collections import deque
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

from repository import parse_position, segment_start

# The archive is behind when a complete segment has waited this long.
LAG_MIN = timedelta(minutes=5)
RATE_PERIOD = timedelta(hours=1)
FORECAST_MAX = timedelta(days=365)
# The file system needs the rest of a volume.
USABLE_SHARE = 0.95
UNKNOWN_BACKLOG = "WAL is not being archived, and the time until it fills the primary's volume is unknown."
LOOKUP_SECONDS_MAX = 2
LOOKUP_TIMEOUT_SECONDS = 20
MISSING_SEGMENT = "FFFFFFFF0000000000000001"
HOOK_FAILURE = re.compile("the fast WAL lookup failed, so Barman Cloud starts: (.*)")
PLUGIN_MIN = "0.16.0"


@dataclass(frozen=True)
class Usage:
    time: datetime
    position: int
    # The primary keeps no WAL before this position for the archive. It is 0 if that is unknown.
    unarchived: int
    segment_bytes: int
    data_bytes: int
    is_failing: bool = False


def read_usage(cursor: Any, segment_bytes: int) -> Usage:
    """The catalog's role may not list pg_wal, so this uses the archiver's statistics."""
    cursor.execute(
        "SELECT now(), pg_current_wal_lsn()::text, coalesce(pg_last_wal_replay_lsn(), '0/0')::text,"
        " substring(last_archived_wal FROM '^[0-9A-F]{24}'), substring(last_failed_wal FROM '^[0-9A-F]{24}'),"
        " (last_failed_time > coalesce(last_archived_time, '-infinity')) IS TRUE,"
        " (SELECT sum(pg_database_size(oid))::bigint FROM pg_database WHERE has_database_privilege(oid, 'CONNECT'))"
        " FROM pg_stat_archiver"
    )
    now, position, promoted, archived, failed, is_failing, data_bytes = cursor.fetchone()
    unarchived = max(
        parse_position(promoted),
        segment_start(archived, segment_bytes) + segment_bytes if archived else 0,
        segment_start(failed, segment_bytes) if failed else 0,
    )
    return Usage(now, parse_position(position), unarchived, segment_bytes, data_bytes, is_failing)


@dataclass(frozen=True)
class Sample:
    time: datetime
    position: int
    used_bytes: int


class Volume:
    """The primary's volume for WAL."""

    def __init__(self, size: int, holds_data: bool) -> None:
        self.size = size
        self.holds_data = holds_data
        self.unarchived = 0
        # Those since the oldest unarchived segment was completed.
        self.samples: deque[Sample] = deque()

    def full_at(self, usage: Usage) -> datetime | None:
        """Extrapolates the recent growth, if the archive is behind."""
        # The statistics name no segment after a crash, or while the last file is a timeline history.
        self.unarchived = max(self.unarchived, usage.unarchived)
        if not self.unarchived:
            return None
        used = usage.position - self.unarchived + (usage.data_bytes if self.holds_data else 0)
        samples = self.samples
        samples.append(Sample(usage.time, usage.position, used))
        completed = self.unarchived + usage.segment_bytes
        while samples and (samples[0].position < completed or usage.time - samples[0].time > RATE_PERIOD):
            samples.popleft()
        if not samples or usage.time - samples[0].time < LAG_MIN or used <= samples[0].used_bytes:
            return None
        # An idle store's WAL grows in steps, so the time since the last step would understate the rate.
        first = samples[0]
        recent = (last for last in samples if usage.time - last.time < LAG_MIN <= last.time - first.time)
        rate = max((last.used_bytes - first.used_bytes) / (last.time - first.time).total_seconds() for last in recent)
        seconds = max(0, self.size * USABLE_SHARE - used) / rate
        return usage.time + timedelta(seconds=seconds) if seconds < FORECAST_MAX.total_seconds() else None


def slow_lookups(hook: Path, repository: str, endpoint: str | None, key: dict[str, str]) -> str | None:
    """Looks up a missing segment as a standby does. The reporter has the instances' image and variables."""
    destination, _, server = repository.rpartition("/")
    options = [*(["--endpoint-url", endpoint] if endpoint else []), "--cloud-provider", "aws-s3"]
    command = ["barman-cloud-wal-restore", *options, destination, server, MISSING_SEGMENT, str(hook / "target")]
    # As in the instances, the administrator's own PYTHONPATH replaces the hook.
    variables = {"PYTHONPATH": str(hook), **os.environ, "PGDATA": str(hook)} | {name.upper(): key[name] for name in key}
    started = time.monotonic()
    try:
        result = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=LOOKUP_TIMEOUT_SECONDS)
    except subprocess.TimeoutExpired:
        cause = f"one took over {LOOKUP_TIMEOUT_SECONDS} s"
    except OSError as error:
        return f"The speed of WAL lookups is unknown: {error}."
    else:
        seconds = time.monotonic() - started
        if failure := HOOK_FAILURE.search(result.stderr):
            cause = failure[1]
        elif result.stderr or variables["PYTHONPATH"] != str(hook):
            cause = "Python does not load the chart's script"
        elif seconds > LOOKUP_SECONDS_MAX:
            cause = f"one took {seconds:.1f} s"
        else:
            return None
    return f"WAL lookups are slow, which prolongs a failover: {cause}."


def parse_version(text: str) -> list[int]:
    found = re.search(r"(?:^|:)v?(\d+)\.(\d+)\.(\d+)", text)
    return [int(number) for number in found.groups()] if found else []


def plugin(version: str, image: str) -> str | None:
    """`version` is in the Cluster's status, and `image` is the reporter's."""
    installed = parse_version(version)
    if not installed:
        return "The version of the Barman Cloud plugin is unknown: the Cluster's status lacks it."
    if installed < parse_version(PLUGIN_MIN):
        return f"The Barman Cloud plugin has version {version}, with which a restore can fail. Install {PLUGIN_MIN} or later."
    if parse_version(image) not in ([], installed):
        return f"The speed of WAL lookups is unknown. Set clusters.cloudNativePG.backup.image to the plugin's version, {version}."
    return None
