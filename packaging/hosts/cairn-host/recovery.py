"""Recovers the catalog from its backup into a directory of its own, on a server that no other host can reach."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import archive
import versions
from archive import SEGMENT_BYTES, Backup, History, Segment
from machine import POLL_SECONDS, Failure, Machine, as_user, run, say, utc

ACCESS = "local all postgres peer\nlocal cairn cairn peer map=catalog\n"
USERS = "catalog postgres cairn\ncatalog cairn cairn\n"


@dataclass(frozen=True)
class Target:
    # In seconds since the Unix epoch. `None` is the latest state.
    time: int | None = None
    timeline: int | None = None


@dataclass(frozen=True)
class Recovered:
    data: Path
    # The directory of the server's socket.
    socket: Path
    system: str
    major: int
    # The time of the last commit, in seconds since the Unix epoch.
    time: int
    is_corrupt: bool


def cluster_for(target: Target, backups: list[Backup]) -> list[Backup]:
    """The backups of the cluster that the store had at that time. Each major upgrade starts another, at timeline 1."""
    earlier = [backup for backup in backups if target.time is None or backup.ended < target.time] or backups[:1]
    return [backup for backup in backups if backup.archive == earlier[-1].archive]


def timeline_for(target: Target, backups: list[Backup], archived: dict[int, int]) -> int:
    """The timeline that the store had at that time. A later one may have branched off earlier, in another restore."""
    if target.timeline is not None:
        if target.timeline not in archived:
            raise Failure(f"the repository has no timeline {target.timeline}, only {', '.join(map(str, sorted(archived)))}")
        return target.timeline
    until = time.time() + 86400 if target.time is None else target.time
    # A copy of the repository changes the times of its files, but not those of its backups.
    known = [backup.first_segment.timeline for backup in backups if backup.ended < until]
    return max(known + [timeline for timeline, at in archived.items() if at <= until])


def backup_for(target: Target, backups: list[Backup], history: History) -> Backup:
    usable = [backup for backup in backups if history.includes(backup) and (target.time is None or backup.ended < target.time)]
    if not usable:
        raise Failure(f"no backup of timeline {history.timeline} is old enough. The oldest ended at {utc(backups[0].ended)}")
    return ([backup for backup in usable if not backup.is_corrupt] or usable)[-1]


def last_segment(backup: Backup, history: History) -> int:
    """The number of the last segment that the repository has of a timeline, gaps or not."""
    directories = sorted(name for name in archive.listing(backup.archive) if len(name) == 16 and "." not in name)
    for directory in reversed(directories):
        segments = map(Segment.of, archive.segments_in(backup.archive, directory))
        numbers = [segment.number for segment in segments if history.segment(segment.number) == segment]
        if numbers:
            return max(numbers)
    return 0


@contextlib.contextmanager
def recover(machine: Machine, target: Target, data: Path, keeps_wal: bool) -> Iterator[Recovered]:
    """Runs the recovered server until the block ends. It archives nothing, so the repository does not change."""
    backups = archive.backups()
    if not backups:
        raise Failure("the repository has no backup. Check that it is mounted, and see: sudo cairn-host pgbackrest info")
    backups = cluster_for(target, backups)
    programs = versions.programs_of(backups[-1].major)
    history = archive.history(backups[-1].archive, timeline_for(target, backups, archive.timelines(backups[-1].archive)))
    backup = backup_for(target, backups, history)
    last = last_segment(backup, history)
    # The store may be using this disk.
    disk = shutil.disk_usage(data.parent)
    needed = backup.size * 5 // 4 + min(disk.total // 10, 10 << 30)
    if disk.free < needed:
        raise Failure(f"{data.parent} needs {needed >> 20} MiB of free space, and has {disk.free >> 20} MiB")
    run(["mkdir", "--mode=700", data], user="postgres")
    if backup.is_corrupt:
        say("warning: every usable backup has pages with wrong checksums.")
    say(f"Restoring the backup {backup.label} of PostgreSQL {backup.major}, and replaying timeline {history.timeline}.")
    # PostgreSQL wants a history file for any timeline that is given by number, and the first has none.
    timeline = "current" if history.timeline == backup.first_segment.timeline else history.timeline
    options = [f"--pg1-path={data}", f"--set={backup.label}", f"--target-timeline={timeline}"]
    if target.time is not None:
        options += ["--type=time", f"--target={utc(target.time).replace(' UTC', '+00')}", "--target-action=promote"]
    # These releases stop at the first page with a wrong checksum, and older ones refuse the option.
    if versions.numbers(versions.of_pgbackrest()) >= (2, 60):
        options.append("--no-checksum-page-error")
    archive.pgbackrest(*options, "restore", timeout=None)
    # Patroni 4.0.7 can write an invalid value, with which PostgreSQL does not start. Patroni writes this file anew.
    run(["sed", "--in-place", "/^synchronous_standby_names/d", data / "postgresql.conf"], user="postgres")
    with server(machine, programs, data, keeps_wal) as socket:
        (reached, replayed), *_ = machine.query(
            "SELECT extract(epoch FROM pg_last_xact_replay_timestamp())::bigint, pg_last_wal_replay_lsn()", directory=socket
        )
        moment = int(reached or backup.ended)
        # PostgreSQL takes an error of the repository for the end of the WAL.
        if target.time is None and archive.lsn(replayed) <= last * SEGMENT_BYTES:
            raise Failure(
                f"recovery ended at {utc(moment)}, but the repository has later WAL. A segment is missing or cannot be read. "
                "Try again, or accept the loss with a --time before that"
            )
        yield Recovered(data, socket, backup.system, backup.major, moment, backup.is_corrupt)


@contextlib.contextmanager
def server(machine: Machine, programs: Path, data: Path, keeps_wal: bool) -> Iterator[Path]:
    """Starts PostgreSQL on a socket, and waits for the end of its recovery."""
    with tempfile.TemporaryDirectory(prefix="cairn-recovery-", dir="/run") as name:
        socket = Path(name)
        for file, text in (("hba", ACCESS), ("ident", USERS)):
            (socket / file).write_text(text)
            (socket / file).chmod(0o644)
        socket.chmod(0o755)
        shutil.chown(socket, "postgres")
        settings = {
            "listen_addresses": "",
            "unix_socket_directories": name,
            "hba_file": f"{name}/hba",
            "ident_file": f"{name}/ident",
            "ssl": "off",
            "hot_standby": "off",
            "synchronous_standby_names": "",
            "logging_collector": "off",
            "log_min_messages": "warning",
            # With an empty command, the files of the new timeline wait until Patroni runs this directory.
            "archive_mode": "on" if keeps_wal else "off",
            "archive_timeout": "0",
            "archive_command": "",
        }
        command = [f"{programs}/postgres", f"-D{data}", *(f"--{key}={value}" for key, value in settings.items())]
        with tempfile.TemporaryFile("w+") as log:
            process = subprocess.Popen(as_user("postgres", command), stdout=log, stderr=log, cwd="/")
            try:
                while not accepts_connections(machine, socket):
                    if process.poll() is not None:
                        log.seek(0)
                        raise Failure(explain(log.readlines()))
                    time.sleep(POLL_SECONDS)
                yield socket
            finally:
                if process.poll() is None:
                    run([programs / "pg_ctl", "-D", data, "-m", "fast", "--no-wait", "stop"], user="postgres")
                process.wait()


def accepts_connections(machine: Machine, socket: Path) -> bool:
    try:
        return machine.query("SELECT pg_is_in_recovery()", directory=socket) == [["f"]]
    except Failure:
        return False


def explain(log: list[str]) -> str:
    lines = "".join([line for line in log if "the database system is" not in line and "Hot standby" not in line][-12:])
    if "recovery ended before configured recovery target" in lines:
        advice = "Choose an earlier one, or omit --time. If a failover came soon after it, pass the next --timeline"
        return f"this timeline's WAL ends before that time. {advice}. PostgreSQL says:\n{lines}"
    return f"the recovery has failed. PostgreSQL says:\n{lines}"
