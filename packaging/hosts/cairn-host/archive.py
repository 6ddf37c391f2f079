"""What a pgBackRest repository can restore. It is read from the files there, because the archiver also reports dropped WAL as
archived."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from machine import ETC, PROGRAMS, Failure, run

SEGMENT_BYTES = 16 << 20
# pgBackRest has one directory for the segments whose names share their first 16 digits.
SEGMENTS_PER_DIRECTORY = 256


def lsn(text: str) -> int:
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


@dataclass(frozen=True)
class Segment:
    timeline: int
    number: int

    @staticmethod
    def of(name: str) -> Segment:
        return Segment(int(name[:8], 16), int(name[8:16], 16) * SEGMENTS_PER_DIRECTORY + int(name[16:24], 16))

    @property
    def name(self) -> str:
        high, low = divmod(self.number, SEGMENTS_PER_DIRECTORY)
        return f"{self.timeline:08X}{high:08X}{low:08X}"


@dataclass(frozen=True)
class Backup:
    label: str
    is_full: bool
    # When it began and ended, in seconds since the Unix epoch.
    began: int
    ended: int
    first_segment: Segment
    end_lsn: int
    size: int
    # Its directory below archive/cairn. Each PostgreSQL cluster and major version has its own.
    archive: str
    system: str
    # pgBackRest finishes a backup whose pages have wrong checksums, and only marks it.
    is_corrupt: bool = False

    @property
    def major(self) -> int:
        return int(self.archive.partition("-")[0])


@dataclass(frozen=True)
class Stanza:
    # The finished backups, the oldest first.
    backups: list[Backup]
    # The only cluster from which the repository accepts WAL and backups.
    archive: str
    system: str


@dataclass(frozen=True)
class History:
    """A timeline, and the position at which it left each of its ancestors."""

    timeline: int
    ends: dict[int, int]

    @staticmethod
    def parse(timeline: int, text: str) -> History:
        return History(timeline, {int(number): lsn(end) for number, end in re.findall(r"^\s*(\d+)\s+(\w+/\w+)", text, re.M)})

    def segment(self, number: int) -> Segment:
        """The file that recovery reads. A new timeline begins with a copy of the segment in which it branches off."""
        earlier = [timeline for timeline, end in self.ends.items() if number < end // SEGMENT_BYTES]
        return Segment(min(earlier, default=self.timeline), number)

    def includes(self, backup: Backup) -> bool:
        timeline = backup.first_segment.timeline
        return timeline == self.timeline or backup.end_lsn <= self.ends.get(timeline, -1)

    def first_missing(self, start: int, files_in: Callable[[str], set[str]]) -> int:
        """The number of the segment at which a recovery from `start` would end."""
        listed: dict[str, set[str]] = {}
        while True:
            name = self.segment(start).name
            if name[:16] not in listed:
                listed[name[:16]] = files_in(name[:16])
            if name not in listed[name[:16]]:
                return start
            start += 1


def history_name(timeline: int) -> str:
    return f"{timeline:08X}.history"


def command(*arguments: str) -> list[str | Path]:
    if not (ETC / "backup/pgbackrest.conf").exists():
        raise Failure("no backup is set up on this host. See docs/operations/clustered-backup.md#on-hosts")
    return [PROGRAMS / "pgbackrest", f"--config-path={ETC / 'backup'}", "--stanza=cairn", *arguments]


def pgbackrest(*arguments: str, timeout: float | None = 60) -> str:
    return run(command(*arguments), user="postgres", timeout=timeout)


def backups() -> list[Backup] | None:
    found = describe()
    return found.backups if found else None


def describe() -> Stanza | None:
    """`None` if the repository has not been initialized."""
    stanza = json.loads(pgbackrest("--output=json", "info"))[0]
    status = stanza["repo"][0]["status"]
    # The codes mean: missing stanza path, and missing stanza data.
    if status["code"] in (1, 3):
        return None
    # The codes mean: ok, and no valid backups.
    if status["code"] not in (0, 2):
        raise Failure(f"cannot read the backup repository: {status['message']}")
    clusters = {cluster["id"]: cluster for cluster in stanza["db"]}

    def parse(backup: dict[str, Any]) -> Backup:
        cluster = clusters[backup["database"]["id"]]
        return Backup(
            label=backup["label"],
            is_full=backup["type"] == "full",
            began=backup["timestamp"]["start"],
            ended=backup["timestamp"]["stop"],
            first_segment=Segment.of(backup["archive"]["start"]),
            end_lsn=lsn(backup["lsn"]["stop"]),
            size=backup["info"]["size"],
            archive=f"{cluster['version']}-{cluster['id']}",
            system=str(cluster["system-id"]),
            is_corrupt=bool(backup.get("error")),
        )

    current = clusters[max(clusters)]
    return Stanza(list(map(parse, stanza["backup"])), f"{current['version']}-{current['id']}", str(current["system-id"]))


def listing(archive: str, directory: str = "") -> dict[str, Any]:
    return dict(json.loads(pgbackrest("--output=json", "repo-ls", f"archive/cairn/{archive}/{directory}".rstrip("/")) or "{}"))


def segments_in(archive: str, directory: str) -> set[str]:
    """Partial segments, backup labels and unfinished uploads have other names."""
    return {name[:24] for name in listing(archive, directory) if re.fullmatch(r"[0-9A-F]{24}-[0-9a-f]{40}(\.\w+)?", name)}


def timelines(archive: str) -> dict[int, int]:
    """When the history file of each timeline was archived. The first timeline has none."""
    files = listing(archive).items()
    return {1: 0} | {int(name[:8], 16): file["time"] for name, file in files if re.fullmatch(r"[0-9A-F]{8}\.history", name)}


def history(archive: str, timeline: int) -> History:
    text = pgbackrest("repo-get", f"archive/cairn/{archive}/{history_name(timeline)}") if timeline > 1 else ""
    return History.parse(timeline, text)
