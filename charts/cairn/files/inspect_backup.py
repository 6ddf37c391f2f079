"""Reads the catalog's backup for the chart's `recover` command, which cannot reach the bucket itself.

It runs in a temporary copy of the backup reporter's pod, with the reporter's arguments. It writes nothing to the bucket, and
prints its result as one line of JSON.
"""

import argparse
import json
import posixpath
import time
from dataclasses import asdict
from datetime import datetime
from pathlib import Path
from typing import Any

import verify_restore
from repository import Fork, Repository, follow, parse_position, segment_name, segment_start

VERDICT_SECONDS_MAX = 180


def directories(repository: Repository) -> list[str]:
    """The directories of all Clusters in the destination."""
    prefix = posixpath.join(posixpath.dirname(repository.path), "")
    pages = repository.s3.get_paginator("list_objects_v2").paginate(Bucket=repository.bucket, Prefix=prefix, Delimiter="/")
    return [entry["Prefix"].removeprefix(prefix).rstrip("/") for page in pages for entry in page.get("CommonPrefixes", [])]


def describe(source: Repository, target: datetime | None) -> dict[str, Any]:
    """What a recovery to `target`, or to the end of the archive, would read. `problem` says why it would fail."""
    backups = list(source.backups(None))
    if not backups:
        return {"problem": f"{source.url} has no completed base backup"}
    # The recovery is given this backup's ID. On its own, a plugin before 0.16.0 could choose a failed backup.
    backup = next((backup for backup in backups if not target or datetime.fromisoformat(backup["end_time"]) <= target), None)
    if not backup:
        return {"problem": f"the oldest base backup in {source.url} ends at {backups[-1]['end_time']}, after the chosen time"}
    timeline, size = int(backup["timeline"]), int(backup["xlog_segment_size"])
    begin, end = parse_position(backup["begin_xlog"]), parse_position(backup["end_xlog"])
    wal = source.wal(segment_name(timeline, begin, size))
    timelines = source.timelines(timeline, wal)
    if end > timelines.get(timeline, 0):
        return {"problem": f"the base backup of {backup['end_time']} is on an abandoned timeline"}
    reached, missing = follow(wal, timelines, begin, size)
    if reached < end:
        return {"problem": f"the base backup of {backup['end_time']} needs the WAL segment {missing}, which {source.url} lacks"}
    segments = [name for name in wal if "." not in name and segment_start(name, size) < timelines.get(int(name[:8], 16), 0)]
    last = max(name for name in segments if segment_start(name, size) < reached)
    uploaded = source.s3.head_object(Bucket=source.bucket, Key=wal[last])["LastModified"]
    latest = max(timelines)
    history = [Fork(number, int(position), "") for number, position in timelines.items() if number != latest]
    return {
        "base_backup": backup["end_time"],
        "backup_id": backup["backup_id"],
        "uploaded": uploaded.isoformat(),
        "gap": missing if any(segment_start(name, size) > reached for name in segments) else None,
        "timeline": latest,
        "end": verify_restore.archive_end(source, wal, [*history, Fork(latest, 0, "")], size) or end,
        "segment_bytes": size,
    }


def verify(source: Repository, own: Repository, size: int) -> dict[str, Any]:
    """A new Cluster needs some time to archive the timeline history that the verdict depends on."""
    deadline = time.monotonic() + VERDICT_SECONDS_MAX
    while (verdict := verify_restore.verdict(source, own, size)).state == "unknown" and time.monotonic() < deadline:
        time.sleep(5)
    return asdict(verdict)


def main() -> None:
    import boto3
    from botocore.config import Config

    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("repository")
    parser.add_argument("--endpoint")
    parser.add_argument("--credentials", type=Path, required=True)
    parser.add_argument("--restored-from")
    parser.add_argument("--question", choices=["own", "source", "verdict"], required=True)
    parser.add_argument("--time", type=datetime.fromisoformat)
    parser.add_argument("--segment-bytes", type=int)
    arguments, _ = parser.parse_known_args()
    s3 = boto3.client(
        "s3",
        endpoint_url=arguments.endpoint,
        config=Config(connect_timeout=10, read_timeout=30, retries={"max_attempts": 2}),
        aws_access_key_id=(arguments.credentials / "accessKeyID").read_text(),
        aws_secret_access_key=(arguments.credentials / "secretAccessKey").read_text(),
    )
    own = Repository(s3, arguments.repository)
    source = own if arguments.question == "own" else Repository(s3, arguments.restored_from)
    try:
        if arguments.question == "verdict":
            result = verify(source, own, arguments.segment_bytes)
        else:
            result = describe(source, arguments.time) | {"url": source.url, "directories": directories(source)}
    except Exception as error:
        result = {"problem": f"{source.url} cannot be read: {type(error).__name__}: {error}"}
    print(json.dumps(result))


if __name__ == "__main__":
    main()
