"""The preview of a restore finds what a recovery would read, on files in Barman Cloud's layout."""

import importlib
import io
import struct
from datetime import UTC, datetime
from typing import Any

import pytest
from rendering import CHART

SIZE = 8192
# Where the one record of each segment ends.
RECORD_END = 104


def at(minute: int) -> datetime:
    return datetime(2026, 5, 4, 13, minute, tzinfo=UTC)


class Bucket:
    """The part of an S3 client that the script uses. Segment N arrives at minute N."""

    def __init__(self) -> None:
        self.files: dict[str, bytes] = {}

    def get_paginator(self, _: str) -> Bucket:
        return self

    def paginate(self, Bucket: str, Prefix: str, StartAfter: str) -> list[Any]:
        return [{"Contents": [{"Key": key} for key in sorted(self.files) if key.startswith(Prefix) and key > StartAfter]}]

    def get_object(self, Bucket: str, Key: str) -> Any:
        return {"Body": io.BytesIO(self.files[Key])}

    def head_object(self, Bucket: str, Key: str) -> Any:
        return {"LastModified": at(int(Key[-8:], 16))}

    def add_backup(self, segment: int, status: str = "DONE") -> None:
        fields = {"status": status, "systemid": 1, "timeline": 1, "xlog_segment_size": SIZE, "end_time": at(segment)}
        fields |= {"begin_xlog": f"0/{segment * SIZE + 40:X}", "end_xlog": f"0/{segment * SIZE + RECORD_END:X}"}
        self.files[f"c/base/{segment:02}/backup.info"] = "".join(f"{key}={value}\n" for key, value in fields.items()).encode()
        self.files[f"c/base/{segment:02}/data.tar.gz"] = b""

    def add_wal(self, timeline: int, *segments: int) -> None:
        for segment in segments:
            page = struct.pack("=8xQ20xII", segment * SIZE, SIZE, RECORD_END - 40).ljust(SIZE, b"\0")
            self.files[f"c/wals/{timeline:08X}00000000/{timeline:08X}00000000{segment:08X}"] = page

    def describe(self, target: datetime | None = None) -> Any:
        script = importlib.import_module("inspect_backup")
        return script.describe(script.Repository(self, "s3://backups/c"), target)


@pytest.fixture
def bucket(monkeypatch: pytest.MonkeyPatch) -> Bucket:
    monkeypatch.setattr("sys.dont_write_bytecode", True)
    monkeypatch.syspath_prepend(CHART / "files")
    return Bucket()


def test_a_base_backup_must_be_complete_early_enough_and_have_its_wal(bucket: Bucket) -> None:
    bucket.add_backup(2, status="FAILED")
    assert "no completed base backup" in bucket.describe()["problem"]
    bucket.add_backup(3)
    assert "after the chosen time" in bucket.describe(at(2))["problem"]
    assert "needs the WAL segment 000000010000000000000003" in bucket.describe()["problem"]


def test_the_chosen_base_backup_is_named_and_has_not_failed(bucket: Bucket) -> None:
    bucket.add_backup(2)
    bucket.add_backup(3)
    bucket.add_backup(4, status="FAILED")
    bucket.add_wal(1, 2, 3, 4)
    assert [bucket.describe(target)["backup_id"] for target in (at(2), at(4), None)] == ["02", "03", "03"]


def test_a_gap_matters_only_after_the_chosen_base_backup(bucket: Bucket) -> None:
    bucket.add_backup(2)
    bucket.add_backup(6)
    bucket.add_wal(1, 2, 3, 5, 6, 7)
    early, latest = bucket.describe(at(5)), bucket.describe()
    assert (early["gap"], early["uploaded"]) == ("000000010000000000000004", at(3).isoformat())
    assert (latest["gap"], latest["uploaded"], latest["end"]) == (None, at(7).isoformat(), 7 * SIZE + RECORD_END)


def test_the_wal_of_a_replaced_primary_is_no_gap(bucket: Bucket) -> None:
    bucket.add_backup(2)
    bucket.add_wal(1, 2, 3, 4, 5, 6, 7)
    bucket.files["c/wals/00000002.history"] = f"1\t0/{4 * SIZE + 40:X}\tno recovery target specified\n".encode()
    bucket.add_wal(2, 4, 5)
    found = bucket.describe()
    assert (found["gap"], found["timeline"], found["end"]) == (None, 2, 5 * SIZE + RECORD_END)
