"""Compares the end of a recovery with the end of its archive (ADR 81).

PostgreSQL takes a failed download for the end of the archive, and starts a new timeline there. That timeline's history records
the position, and is the first history that the new Cluster archives.
"""

import math
import struct
from dataclasses import dataclass
from typing import Literal

from repository import Fork, Repository, segment_name, segment_start

# The start of a WAL page: its flags, its position, and the remaining length of a record from the previous page.
PAGE_HEADER = struct.Struct("=2xH4xQI4x")
# The first page of a segment also has the size of a page.
LONG_PAGE_HEADER = struct.Struct("=36xI")
CONTINUES_RECORD = 1
RECORD_LENGTH = struct.Struct("=I")
ALIGNMENT = 8
# How a history describes a recovery that has stopped at its target. One that cannot reach its target fails.
TARGET_REASONS = ("before ", "after ", "at restore point ", "reached consistency")


@dataclass(frozen=True)
class Verdict:
    state: Literal["complete", "incomplete", "unknown"]
    detail: str


def format_position(position: int) -> str:
    return f"{position >> 32:X}/{position & 0xFFFFFFFF:X}"


def last_record_end(segment: bytes, start: int) -> int | None:
    """Returns the position after the last record that ends in the segment at `start`."""
    (page_bytes,) = LONG_PAGE_HEADER.unpack_from(segment)
    if PAGE_HEADER.unpack_from(segment)[1] != start:
        raise ValueError(f"the WAL segment at {format_position(start)} is corrupt")
    for page in reversed(range(0, len(segment), page_bytes)):
        flags, position, remaining = PAGE_HEADER.unpack_from(segment, page)
        # Unused pages are empty, or have the content of an earlier segment.
        if position != start + page:
            continue
        first = offset = page + (PAGE_HEADER if page else LONG_PAGE_HEADER).size
        length = remaining if flags & CONTINUES_RECORD else RECORD_LENGTH.unpack_from(segment, offset)[0]
        while 0 < length <= page + page_bytes - offset:
            offset += length + -length % ALIGNMENT
            length = RECORD_LENGTH.unpack_from(segment, offset)[0] if offset < len(segment) else 0
        if offset > first:
            return start + offset
    return None


def archive_end(source: Repository, wal: dict[str, str], history: list[Fork], size: int) -> int | None:
    """Returns the end of the archived WAL on the timelines that the recovery followed, even if it lies beyond a gap."""
    ends = {fork.timeline: fork.position for fork in history[:-1]} | {history[-1].timeline: math.inf}
    segments = (name for name in wal if not name.endswith(".history"))
    # Of the files for one position, PostgreSQL prefers the latest timeline, and Barman prefers a complete segment.
    for name in sorted(segments, key=lambda name: (name[8:24], name[:8], -len(name)), reverse=True):
        start = segment_start(name, size)
        limit = ends.get(int(name[:8], 16), 0)
        if start < limit:
            content = source.read(wal[name])
            if len(content) != size:
                raise ValueError(f"the WAL segment {name} has {len(content)} of {size} bytes")
            if end := last_record_end(content, start):
                return int(min(end, limit))
    return None


def compare(source: Repository, own: Repository, size: int) -> Verdict:
    histories = [key for name, key in own.wal().items() if name.endswith(".history")]
    if not histories:
        return Verdict("unknown", f"the new Cluster has not archived its timeline history to {own.url}")
    history = own.history(min(histories))
    fork = history[-1]
    if fork.reason.startswith(TARGET_REASONS):
        return Verdict("complete", f"the recovery stopped at its target ({fork.reason})")
    wal = source.wal()
    ended = f"the recovery ended at {format_position(fork.position)} on timeline {fork.timeline}"
    # A major upgrade can leave an earlier segment of the old version, whose timeline may be higher.
    later = (name for name in wal if name.endswith(".history") or segment_start(name, size) + size >= fork.position)
    latest = max((int(name[:8], 16) for name in later), default=0)
    if latest > fork.timeline:
        return Verdict("incomplete", f"{ended}, but {source.url} continues on timeline {latest}")
    end = archive_end(source, wal, history, size)
    if end and end > fork.position:
        needed = segment_name(fork.timeline, fork.position, size)
        return Verdict("incomplete", f"{ended} (segment {needed}), but {source.url} has WAL up to {format_position(end)}")
    if not end or latest < fork.timeline or end + size <= fork.position:
        return Verdict("unknown", f"{ended}, and {source.url} lacks that WAL")
    return Verdict("complete", f"{ended}, where the WAL in {source.url} ends")


def verdict(source: Repository, own: Repository, size: int) -> Verdict:
    """`own` is the repository of the restored Cluster, and `size` that of a WAL segment."""
    try:
        return compare(source, own, size)
    except Exception as error:
        return Verdict("unknown", f"the archive cannot be read: {type(error).__name__}: {error}")
