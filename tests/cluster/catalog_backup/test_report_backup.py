"""The last restorable point that the chart's reporter finds in a repository, and its repairs. These tests need no cluster."""

import gzip
import io
import unittest
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

from report_backup import Repair
from repository import Mark, Repository

SYSTEM = "7000"
SIZE = 16 << 20


def at(minute: int) -> datetime:
    return datetime(2026, 5, 4, 13, minute, tzinfo=UTC)


def position(segment: int) -> str:
    """A position in the middle of a segment."""
    return f"{segment >> 8:X}/{(segment & 0xFF) * SIZE + 4096:X}"


def mark(minute: int, timeline: int, segment: int) -> Any:
    return Mark(at(minute), SYSTEM, f"{timeline:08X}{segment >> 8:08X}{segment & 0xFF:08X}", segment * SIZE + 100)


class Bucket:
    """The part of an S3 client that the reporter uses, on files in Barman Cloud's layout."""

    exceptions = SimpleNamespace(NoSuchBucket=LookupError)

    def __init__(self) -> None:
        self.files: dict[str, bytes] = {}

    def get_paginator(self, _: str) -> Bucket:
        return self

    def paginate(self, Bucket: str, Prefix: str, StartAfter: str) -> list[Any]:
        return [{"Contents": [{"Key": key}]} for key in sorted(self.files) if key.startswith(Prefix) and key > StartAfter]

    def get_object(self, Bucket: str, Key: str) -> Any:
        return {"Body": io.BytesIO(self.files[Key])}

    def add_backup(self, minute: int, begin: int, end: int, **changes: Any) -> None:
        fields = {"status": "DONE", "systemid": SYSTEM, "timeline": 1, "xlog_segment_size": SIZE, "end_time": at(minute)}
        fields |= {"begin_xlog": position(begin), "end_xlog": position(end)} | changes
        self.files[f"c/base/{minute:02}/backup.info"] = "".join(f"{name}={value}\n" for name, value in fields.items()).encode()
        self.files[f"c/base/{minute:02}/data.tar.gz"] = b""

    def add_wal(self, timeline: int, *segments: int, suffix: str = ".gz") -> None:
        for segment in segments:
            directory = f"{timeline:08X}{segment >> 8:08X}"
            self.files[f"c/wals/{directory}/{directory}{segment & 0xFF:08X}{suffix}"] = b""

    def add_history(self, *ends: int) -> None:
        """Adds the timeline whose ancestors end in these segments."""
        text = "\n".join(f"{parent}\t{position(end)}\tno recovery target specified\n" for parent, end in enumerate(ends, 1))
        self.files[f"c/wals/{len(ends) + 1:08X}.history.gz"] = gzip.compress(text.encode())


class LastPoint(unittest.TestCase):
    def setUp(self) -> None:
        self.bucket = Bucket()
        self.bucket.add_backup(1, begin=2, end=3)

    def expect(self, minute: int | None, *marks: tuple[int, int, int]) -> None:
        """A mark is a minute, a timeline and a segment."""
        known = [mark(*fields) for fields in marks]
        point = Repository(self.bucket, "s3://backups/c").last_point(SYSTEM, known)
        self.assertEqual(point.time, minute and at(minute))

    def test_the_point_is_the_last_archived_mark(self) -> None:
        self.bucket.add_wal(1, *range(2, 300))
        self.expect(6, (5, 1, 4), (6, 1, 299), (7, 1, 300))

    def test_without_a_mark_the_point_is_the_end_of_the_backup(self) -> None:
        self.bucket.add_wal(1, 2, 3, 4)
        self.expect(1)

    def test_a_backup_needs_its_own_wal(self) -> None:
        self.bucket.add_wal(1, 2, 4)
        self.bucket.add_wal(1, 3, suffix=".00000028.backup.gz")
        self.expect(None, (5, 1, 4))

    def test_wal_is_useless_without_a_completed_backup_of_this_database(self) -> None:
        self.bucket.add_wal(1, 2, 3, 4)
        del self.bucket.files["c/base/01/data.tar.gz"]
        self.bucket.add_backup(2, begin=2, end=3, status="FAILED")
        self.bucket.add_backup(3, begin=2, end=3, systemid="8000")
        self.expect(None, (5, 1, 4))

    def test_a_gap_holds_the_point_until_the_next_backup(self) -> None:
        marks = (5, 1, 4), (9, 1, 7)
        self.bucket.add_wal(1, 2, 3, 4, 6, 7)
        self.bucket.add_backup(7, begin=7, end=8)
        self.expect(5, *marks)
        self.bucket.add_backup(8, begin=6, end=6)
        self.expect(9, *marks)

    def test_a_failover_needs_the_history_and_every_segment(self) -> None:
        marks = (5, 1, 3), (6, 1, 4), (9, 3, 7)
        self.bucket.add_wal(1, 2, 3)
        self.bucket.add_wal(1, 4, suffix=".partial.gz")
        self.bucket.add_wal(2, 5)
        self.bucket.add_wal(3, 6, 7)
        self.bucket.add_history(5)
        self.expect(5, *marks)
        self.bucket.add_wal(1, 4)
        self.expect(6, *marks)
        self.bucket.add_history(5, 6)
        self.expect(9, *marks)

    def test_the_old_timeline_does_not_stand_for_the_new_one(self) -> None:
        self.bucket.add_wal(1, *range(2, 9))
        self.expect(5, (5, 1, 3), (9, 2, 6))
        self.bucket.add_history(4)
        self.bucket.add_backup(8, begin=6, end=7)
        self.expect(5, (5, 1, 3), (9, 2, 6))


class Repairs(unittest.TestCase):
    def setUp(self) -> None:
        self.bucket = Bucket()
        self.bucket.add_backup(1, begin=2, end=3)
        self.marks = [mark(segment, 1, segment) for segment in range(4, 9)]
        self.spec = {"cluster": {"name": "c"}, "method": "plugin"}
        self.resources: list[Any] = []
        self.repair = Repair(self.spec, self.api)

    def api(self, body: Any = None) -> Any:
        if not body:
            return {"items": self.resources}
        self.resources.append(body | {"metadata": {"name": "new"}})
        return self.resources[-1]

    def requests(self, now: float = 0) -> bool:
        """Whether a round at this time requests a base backup."""
        repository, before = Repository(self.bucket, "s3://backups/c"), len(self.resources)
        if archived := repository.archived_mark(self.marks):
            self.repair.check(archived, repository.last_point(SYSTEM, self.marks), now)
        return len(self.resources) > before

    def test_a_late_or_stopped_archive_needs_no_backup(self) -> None:
        for segment in (2, 3, 4, 5, 6, 8, 7):
            self.bucket.add_wal(1, segment)
            self.assertFalse(self.requests(), segment)

    def test_a_gap_needs_one_backup_at_a_time(self) -> None:
        self.bucket.add_wal(1, 2, 3, 4, 6)
        self.resources.append({"spec": {"cluster": {"name": "other"}}})
        self.assertTrue(self.requests())
        self.assertEqual(self.resources[-1]["spec"], self.spec)
        self.assertFalse(self.requests(10_000))
        self.resources[-1]["status"] = {"phase": "started"}
        self.assertFalse(self.requests(20_000))
        self.resources[-1]["status"] = {"phase": "completed"}
        self.bucket.add_backup(7, begin=6, end=6)
        self.assertFalse(self.requests(30_000))

    def test_failed_backups_are_retried_with_backoff(self) -> None:
        self.bucket.files.clear()
        self.bucket.add_wal(1, 6)
        times = []
        for now in range(0, 1000, 30):
            if self.requests(now):
                self.resources[-1]["status"] = {"phase": "failed"}
                times.append(now)
        self.assertEqual(times, [0, 120, 360, 840])
