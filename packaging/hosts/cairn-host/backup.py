"""The service cairn-backup. On the primary's host it takes the backups that are due, and reports what can be restored."""

from __future__ import annotations

import subprocess
import threading
import time
from collections import deque

import archive
from archive import SEGMENT_BYTES, Backup, History, Segment
from machine import Failure, Machine, say
from restore import RESTORE_FILE
from upgrade_state import IS_CLOSED, UPGRADE_FILE

ROUND_SECONDS = 15
# Each full backup is followed by differential ones for this many intervals.
INTERVALS_PER_FULL = 7
RETRY_SECONDS = 120
# A round lists only the new WAL. This often, it lists all WAL since the backup.
RECHECK_SECONDS = 3600

POSITION = """SELECT extract(epoch FROM now())::bigint, pg_walfile_name(pg_current_wal_insert_lsn()),
    (SELECT system_identifier FROM pg_control_system()), current_setting('archive_command') LIKE '%pgbackrest%',
    (SELECT min(name) FROM pg_ls_archive_statusdir() WHERE name ~ '^[0-9A-F]{24}[.]ready$'),
    (SELECT last_failed_wal FROM pg_stat_archiver)
    WHERE NOT pg_is_in_recovery()"""


def kind_due(usable: list[Backup], has_gap: bool, interval: int, now: int) -> str | None:
    """The type of the backup to take. WAL after a gap is useless without a new one."""
    fulls = [backup for backup in usable if backup.is_full]
    if fulls and not has_gap and now - usable[-1].began < interval:
        return None
    return "diff" if fulls and now - fulls[-1].began < interval * INTERVALS_PER_FULL else "full"


def restorable_to(backup: Backup, missing: int, samples: deque[tuple[int, int]]) -> int | None:
    """The latest time whose commits all precede the missing segment. A sample has a time, and the segment written then."""
    if missing * SEGMENT_BYTES < backup.end_lsn:
        return None
    return max([backup.ended, *(at for at, number in samples if number < missing)])


def relay(process: subprocess.Popen[bytes]) -> None:
    """With the service's own output, a broken log would stop the backup."""
    for line in process.stdout or ():
        say(line.decode(errors="replace").rstrip())


class Backups:
    def __init__(self, machine: Machine, interval: int) -> None:
        self.machine, self.interval = machine, interval
        self.wal = machine.database / "data/pg_wal"
        self.running: subprocess.Popen[bytes] | None = None
        self.running_name = ""
        self.retry_at = 0.0
        # The backup, timeline and hour to which `missing` applies.
        self.checked: tuple[str, int, int] | None = None
        self.missing = 0
        self.refused, self.foreign = ("", False), -1
        self.expired_after = ""
        self.samples: deque[tuple[int, int]] = deque(maxlen=86400 // ROUND_SECONDS)

    def round(self) -> None:
        self.reap()
        rows = self.machine.query(POSITION)
        if not rows:
            self.samples.clear()
            self.checked = None
            return
        (now_text, current_name, system, is_archiving, waiting_name, failed_name), *_ = rows
        now, current = int(now_text), Segment.of(current_name)
        self.samples.append((now, current.number))
        if is_archiving != "t":
            raise Failure("PostgreSQL does not archive its WAL yet. Run: sudo cairn-host restart")
        found = self.backups_of(system)
        file = self.wal / archive.history_name(current.timeline)
        history = History.parse(current.timeline, file.read_text() if current.timeline > 1 else "")
        usable = [backup for backup in found if history.includes(backup)]
        point, has_gap = None, False
        if usable:
            self.check_wal(usable[-1], history)
            # A segment that is in the repository and cannot be archived is that of a lost server with the same timeline.
            refused = (waiting_name, waiting_name == failed_name != "" and Segment.of(waiting_name).number < self.missing)
            if refused == self.refused and refused[1]:
                self.foreign = Segment.of(waiting_name).number
            self.refused = refused
            if self.foreign >= usable[-1].first_segment.number:
                self.missing = min(self.missing, self.foreign)
            # The archiver had finished with every segment before these two when the listing began.
            has_gap = self.missing < min(Segment.of(waiting_name or current_name).number, current.number - 1)
            point = restorable_to(usable[-1], self.missing, self.samples)
        kind = kind_due(usable, has_gap, self.interval, now)
        if kind and not self.running and time.monotonic() >= self.retry_at:
            cause = f", because the repository lacks the WAL segment {history.segment(self.missing).name}" if has_gap else ""
            say(f"Taking a backup of type {kind}{cause}.")
            self.start(f"--type={kind}", "backup")
        if usable and usable[-1].is_corrupt:
            raise Failure(f"the backup {usable[-1].label} has corrupt pages. Check this host's disk, and move the primary away")
        self.report(point)
        if point and not self.running and self.expired_after != usable[-1].label:
            self.expired_after = usable[-1].label
            self.start("expire")

    def backups_of(self, system: str) -> list[Backup]:
        """Prepares the repository for this cluster. An empty one on reinstalled hosts must not become the latest backup."""
        stanza = archive.describe()
        if stanza and stanza.system == system:
            return [backup for backup in stanza.backups if backup.archive == stanza.archive]
        if self.machine.query(f"SELECT EXISTS ({IS_CLOSED})") == [["t"]]:
            raise Failure("backups wait for the end of the upgrade of PostgreSQL")
        self.report(None)
        if stanza and not any(self.wal.with_name(name).exists() for name in (UPGRADE_FILE, RESTORE_FILE)):
            raise Failure("the repository has the backups of another database. Restore the catalog, or change the destination")
        archive.pgbackrest("stanza-upgrade" if stanza else "stanza-create")
        # Positions in the WAL of another cluster mean nothing in this one.
        self.samples.clear()
        self.foreign = -1
        return []

    def check_wal(self, backup: Backup, history: History) -> None:
        scope = (backup.label, history.timeline, int(time.monotonic() // RECHECK_SECONDS))
        if scope != self.checked:
            # A restore follows the latest timeline, and takes the first number without a history file for its own.
            for timeline in {history.timeline, *history.ends} - set(archive.timelines(backup.archive)):
                if (file := self.wal / archive.history_name(timeline)).exists():
                    archive.pgbackrest("--reset-archive-push-queue-max", "archive-push", str(file))
            latest = max(archive.timelines(backup.archive))
            if latest != history.timeline:
                raise Failure(f"the repository has timeline {latest}, but the primary has {history.timeline}")
            self.checked, self.missing = scope, backup.first_segment.number
        self.missing = history.first_missing(self.missing, lambda directory: archive.segments_in(backup.archive, directory))

    def start(self, *arguments: str) -> None:
        self.running = subprocess.Popen(archive.command(*arguments), stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self.running_name = arguments[-1]
        threading.Thread(target=relay, args=[self.running], daemon=True).start()

    def reap(self) -> None:
        if self.running and self.running.poll() is not None:
            has_failed, name, self.running = self.running.returncode != 0, self.running_name, None
            self.retry_at = time.monotonic() + (RETRY_SECONDS if has_failed else 0)
            say(f"warning: pgBackRest's {name} has failed." if has_failed else f"pgBackRest's {name} has finished.")

    def report(self, point: int | None) -> None:
        self.machine.call_in_catalog("report_backup", "NULL" if point is None else f"to_timestamp({point})")
