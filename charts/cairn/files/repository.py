"""Reads a Barman Cloud repository, and finds the last point that it can restore."""

import bz2
import gzip
import math
import posixpath
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

# The age, in rounds, of the mark that shows a gap. Segments are uploaded in parallel, so a younger one could be ahead of others.
GAP_ROUNDS = 2
WAL_FILE = re.compile(r"([0-9A-F]{24}(?:\.partial)?|[0-9A-F]{8}\.history)(\.(gz|bz2|xz|snappy|lz4|zst))?")


@dataclass(frozen=True)
class Mark:
    """A transaction that committed after `time` ends before `position`."""

    time: datetime
    system: str
    segment: str
    position: int

    @property
    def timeline(self) -> int:
        return int(self.segment[:8], 16)


@dataclass(frozen=True)
class Point:
    """The last restorable time, or None, and what limits it."""

    time: datetime | None
    limit: str
    is_marked: bool = False


@dataclass(frozen=True)
class Fork:
    """A line of a timeline's history: where an ancestor ends, and why."""

    timeline: int
    position: int
    reason: str


def parse_position(text: str) -> int:
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def segment_name(timeline: int, position: int, size: int) -> str:
    return f"{timeline:08X}{position >> 32:08X}{(position & 0xFFFFFFFF) // size:08X}"


def segment_start(name: str, size: int) -> int:
    return (int(name[8:16], 16) << 32) + int(name[16:24], 16) * size


class Repository:
    """The directory of one Cluster in a bucket."""

    def __init__(self, s3: Any, url: str) -> None:
        self.s3 = s3
        self.url = url
        self.bucket, _, self.path = url.removeprefix("s3://").partition("/")

    def keys(self, directory: str, after: str = "") -> Iterator[str]:
        prefix = f"{self.path}/{directory}/"
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=self.bucket, Prefix=prefix, StartAfter=prefix + after)
        try:
            for page in pages:
                yield from (entry["Key"] for entry in page.get("Contents", []))
        except self.s3.exceptions.NoSuchBucket:
            return

    def read(self, key: str) -> bytes:
        data: bytes = self.s3.get_object(Bucket=self.bucket, Key=key)["Body"].read()
        if key.endswith(".gz"):
            data = gzip.decompress(data)
        elif key.endswith(".bz2"):
            data = bz2.decompress(data)
        return data

    def history(self, key: str) -> list[Fork]:
        lines = (line.split(maxsplit=2) for line in self.read(key).decode().splitlines() if line[:1].isdigit())
        return [Fork(int(timeline), parse_position(position), reason) for timeline, position, reason in lines]

    def backups(self, system: str | None) -> Iterator[dict[str, str]]:
        """Yields the descriptions of the completed base backups of this database, or of any, newest first."""
        keys = list(self.keys("base"))
        for directory in sorted({posixpath.dirname(key) for key in keys if "/data.tar" in key}, reverse=True):
            if f"{directory}/backup.info" in keys:
                backup = dict(line.partition("=")[::2] for line in self.read(f"{directory}/backup.info").decode().splitlines())
                if backup["status"] == "DONE" and system in (None, backup["systemid"]):
                    yield backup | {"backup_id": posixpath.basename(directory)}

    def wal(self, first: str = "") -> dict[str, str]:
        """Returns the keys of the segments from `first` on, and of later timeline histories, by their names."""
        matches = ((WAL_FILE.fullmatch(posixpath.basename(key)), key) for key in self.keys("wals", after=first[:16]))
        return {match[1]: key for match, key in matches if match}

    def archived_mark(self, marks: Sequence[Mark]) -> Mark | None:
        """Returns the mark of a few rounds ago if its segment is here, which shows that the primary can write to the bucket."""
        if len(marks) <= GAP_ROUNDS:
            return None
        mark = marks[-1 - GAP_ROUNDS]
        return mark if mark.segment in self.wal(mark.segment) else None

    def timelines(self, first: int, wal: dict[str, str]) -> dict[int, float]:
        """Returns the end position of each timeline that a recovery follows. Like PostgreSQL, it chooses the latest."""
        latest = first
        while f"{latest + 1:08X}.history" in wal:
            latest += 1
        forks = self.history(wal[f"{latest:08X}.history"]) if latest > first else []
        return {fork.timeline: fork.position for fork in forks} | {latest: math.inf}

    def last_point(self, system: str, marks: Iterable[Mark]) -> Point:
        limit = "the repository has no completed base backup of this database"
        for backup in self.backups(system):
            timeline, size = int(backup["timeline"]), int(backup["xlog_segment_size"])
            begin, end = parse_position(backup["begin_xlog"]), parse_position(backup["end_xlog"])
            wal = self.wal(segment_name(timeline, begin, size))
            timelines = self.timelines(timeline, wal)
            if end > timelines.get(timeline, 0):
                limit = "the base backups are on an abandoned timeline"
                continue
            reached, missing = follow(wal, timelines, begin, size)
            limit = f"waiting for the WAL segment {missing}"
            if reached >= end:
                completed = datetime.fromisoformat(backup["end_time"])
                usable = (mark for mark in marks if mark.system == system and mark.timeline in timelines)
                times = [mark.time for mark in usable if mark.position <= reached]
                return Point(max([completed, *times]), limit, is_marked=bool(times))
        return Point(None, limit)


def follow(wal: dict[str, str], timelines: dict[int, float], begin: int, size: int) -> tuple[int, str]:
    """Returns the position and the name of the first missing segment."""
    position = begin - begin % size
    while True:
        # The segment in which a timeline ends is complete only on the next timeline.
        timeline = min(timeline for timeline, end in timelines.items() if end >= position + size)
        if (name := segment_name(timeline, position, size)) not in wal:
            return position, name
        position += size
