"""Reports to the catalog up to which time its Barman Cloud repository can restore it.

The upload time of a WAL segment does not say how old its content is. So each round commits a transaction, and records the time
and the WAL position as a mark. A mark is restorable when the repository has a base backup and all WAL from there to the mark.
If a mark is archived and still not restorable, only a new base backup helps, so the reporter requests one from CloudNativePG.

The variables PG* name the primary. The variables AWS_*, and the files in the arguments, give access to the repository.
"""

import argparse
import bz2
import gzip
import json
import logging
import math
import os
import posixpath
import re
import signal
import ssl
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from datetime import datetime
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

INTERVAL_SECONDS = 30
# A week of marks.
MARKS_MAX = 7 * 86400 // INTERVAL_SECONDS
# After a start, the first mark needs about this many rounds to reach the repository.
WARM_UP_ROUNDS = 4
# The age, in rounds, of the mark that shows a gap. Segments are uploaded in parallel, so a younger one could be ahead of others.
GAP_ROUNDS = 2
RETRY_SECONDS_MIN = 120
RETRY_SECONDS_MAX = 6 * 3600
UNFINISHED = {"", "pending", "started", "running", "finalizing"}
SERVICE_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
WAL_FILE = re.compile(r"([0-9A-F]{24}|[0-9A-F]{8}\.history)(\.(gz|bz2|xz|snappy|lz4|zst))?")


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


def parse_position(text: str) -> int:
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def segment_name(timeline: int, position: int, size: int) -> str:
    return f"{timeline:08X}{position >> 32:08X}{(position & 0xFFFFFFFF) // size:08X}"


class Repository:
    """The directory of one Cluster in a bucket."""

    def __init__(self, s3: Any, url: str) -> None:
        self.s3 = s3
        self.bucket, _, self.path = url.removeprefix("s3://").partition("/")

    def keys(self, directory: str, after: str = "") -> Iterator[str]:
        prefix = f"{self.path}/{directory}/"
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=self.bucket, Prefix=prefix, StartAfter=prefix + after)
        try:
            for page in pages:
                yield from (entry["Key"] for entry in page.get("Contents", []))
        except self.s3.exceptions.NoSuchBucket:
            return

    def read(self, key: str) -> str:
        data: bytes = self.s3.get_object(Bucket=self.bucket, Key=key)["Body"].read()
        if key.endswith(".gz"):
            data = gzip.decompress(data)
        elif key.endswith(".bz2"):
            data = bz2.decompress(data)
        return data.decode()

    def backups(self, system: str) -> Iterator[dict[str, str]]:
        """Yields the descriptions of this database's completed base backups, newest first."""
        keys = list(self.keys("base"))
        for directory in sorted({posixpath.dirname(key) for key in keys if "/data.tar" in key}, reverse=True):
            if f"{directory}/backup.info" in keys:
                backup = dict(line.partition("=")[::2] for line in self.read(f"{directory}/backup.info").splitlines())
                if backup["status"] == "DONE" and backup["systemid"] == system:
                    yield backup

    def wal(self, first: str) -> dict[str, str]:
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
        lines = self.read(wal[f"{latest:08X}.history"]).splitlines() if latest > first else []
        parents = (line.split() for line in lines if line[:1].isdigit())
        return {int(fields[0]): parse_position(fields[1]) for fields in parents} | {latest: math.inf}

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


def call_backups_api(body: Any = None) -> Any:
    """Lists the Backup resources of the pod's namespace, or creates one."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(SERVICE_ACCOUNT / "ca.crt")
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
    path = f"/apis/postgresql.cnpg.io/v1/namespaces/{(SERVICE_ACCOUNT / 'namespace').read_text()}/backups"
    headers = {"Authorization": f"Bearer {(SERVICE_ACCOUNT / 'token').read_text()}", "Content-Type": "application/json"}
    # Unlike urllib, this ignores the proxy that the bucket may need.
    with closing(HTTPSConnection(host, port, timeout=30, context=tls)) as connection:
        connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
        response = connection.getresponse()
        text = response.read().decode()
    if response.status >= 300:
        raise OSError(f"the API server responded with {response.status}: {text}")
    return json.loads(text)


class Repair:
    """Requests base backups, one at a time and with backoff, until the archived WAL is restorable."""

    def __init__(self, spec: dict[str, Any], api: Callable[..., Any] = call_backups_api) -> None:
        self.spec, self.api = spec, api
        self.delay, self.not_before = RETRY_SECONDS_MIN, -math.inf

    def check(self, archived: Mark, point: Point, now: float) -> None:
        if point.time and point.time >= archived.time:
            self.delay = RETRY_SECONDS_MIN
            return
        if now < self.not_before:
            return
        cluster = self.spec["cluster"]["name"]
        backups = (backup for backup in self.api()["items"] if backup["spec"]["cluster"]["name"] == cluster)
        if any(backup.get("status", {}).get("phase", "") in UNFINISHED for backup in backups):
            return
        metadata = {"generateName": f"{cluster}-"}
        created = self.api({"apiVersion": "postgresql.cnpg.io/v1", "kind": "Backup", "metadata": metadata, "spec": self.spec})
        logging.warning("the archived WAL cannot be restored; requested the base backup %s", created["metadata"]["name"])
        self.delay, self.not_before = min(2 * self.delay, RETRY_SECONDS_MAX), now + self.delay


def commit_mark(cursor: Any) -> Mark:
    # A recovery to a time fails unless it finds a later commit. Assigning a transaction ID makes this statement write one.
    cursor.execute("SELECT now(), pg_current_xact_id()")
    started = cursor.fetchone()[0]
    cursor.execute(
        "SELECT system_identifier::text, pg_walfile_name(position), position::text"
        " FROM pg_control_system(), pg_current_wal_insert_lsn() AS position"
    )
    system, segment, position = cursor.fetchone()
    return Mark(started, system, segment, parse_position(position))


def report(arguments: argparse.Namespace, marks: deque[Mark], repair: Repair | None) -> None:
    # Imported here, so that the tests of `Repository` need no database driver.
    import boto3
    import psycopg2
    from botocore.config import Config
    from psycopg2 import sql

    # Kubernetes updates the files when their Secrets change.
    s3 = boto3.client(
        "s3",
        endpoint_url=arguments.endpoint,
        aws_access_key_id=(arguments.credentials / "accessKeyID").read_text(),
        aws_secret_access_key=(arguments.credentials / "secretAccessKey").read_text(),
        config=Config(connect_timeout=10, read_timeout=30, retries={"max_attempts": 1}),
    )
    timeouts = {"connect_timeout": 10, "keepalives_idle": 10, "keepalives_interval": 5, "tcp_user_timeout": 30_000}
    with closing(s3), closing(psycopg2.connect(password=arguments.password_file.read_text(), **timeouts)) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        marks.append(commit_mark(cursor))
        repository = Repository(s3, arguments.repository)
        # In this order, a segment that arrives between the two listings does not look like a gap.
        archived = repository.archived_mark(marks)
        point = repository.last_point(marks[-1].system, marks)
        if point.time and not point.is_marked and len(marks) <= WARM_UP_ROUNDS:
            state = "waiting for the first mark to be archived"
        else:
            cursor.execute(sql.SQL("SELECT {}.report_backup(%s)").format(sql.Identifier(arguments.schema)), [point.time])
            state = f"restorable to {point.time.isoformat()}" if point.time else "nothing can be restored"
    logging.info("%s; %s", state, point.limit)
    if repair and archived:
        try:
            repair.check(archived, point, time.monotonic())
        except OSError as error:
            logging.error("cannot request a base backup: %s", error)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("repository", help="s3://BUCKET/PATH/CLUSTER")
    parser.add_argument("--endpoint")
    parser.add_argument("--credentials", type=Path, required=True, help="a directory with accessKeyID and secretAccessKey")
    parser.add_argument("--password-file", type=Path, required=True)
    parser.add_argument("--schema", default="cairn")
    parser.add_argument("--base-backup", type=json.loads, help="the spec of the Backup to create after a gap, as JSON")
    arguments = parser.parse_args()
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    # The first process of a container ignores a signal that has no handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    marks: deque[Mark] = deque(maxlen=MARKS_MAX)
    repair = Repair(arguments.base_backup) if arguments.base_backup else None
    while True:
        try:
            report(arguments, marks, repair)
        except Exception as error:
            # The last report then ages, which raises the alert.
            logging.error("cannot report the last restorable point: %s: %s", type(error).__name__, error)
        time.sleep(INTERVAL_SECONDS)


if __name__ == "__main__":
    main()
