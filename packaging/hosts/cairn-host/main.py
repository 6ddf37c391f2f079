#!/usr/bin/python3 -BEs
"""Maintains a host that `cairn cluster init` has set up."""

from __future__ import annotations

import argparse
import os
import re
import shutil
import signal
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import archive
import backup
import disks
import etcd
import installation
import maintenance
import restore
import rotation
import standby
import survey
import upgrade
import upgrade_state
import versions
from log_queue import LogQueue
from machine import ETC, STDERR, STDOUT, Failure, Machine, Output, admin_command, as_user, repeat, run, say, utc
from recovery import Target

UPKEEP_SECONDS = 5


def duration(text: str) -> int:
    found = re.fullmatch(r"(\d+) *([smh])", text.strip().lower())
    if not found:
        raise argparse.ArgumentTypeError(f"{text!r} is not a duration such as 90s, 30m or 2h")
    return int(found[1]) * {"s": 1, "m": 60, "h": 3600}[found[2]]


def past_time(text: str) -> int:
    try:
        seconds = int(run(["date", "--date", text.strip() or "?", "+%s"]))
    except Failure:
        raise argparse.ArgumentTypeError(f"{text!r} is not a time such as '2027-01-31 14:05 UTC' or '20 minutes ago'") from None
    if seconds > time.time():
        raise argparse.ArgumentTypeError(f"{utc(seconds)} is in the future")
    return seconds


def major_version(text: str) -> int:
    found = re.fullmatch(r"(?:postgresql|pg|v)?[- ]?([0-9]{1,3})(?:\.[0-9]+)?", text.strip().lower())
    if not found:
        raise argparse.ArgumentTypeError(f"{text!r} is not a major version such as 18")
    return int(found[1])


def parser() -> argparse.ArgumentParser:
    main = argparse.ArgumentParser(prog="cairn-host", description=__doc__)
    commands = main.add_subparsers(dest="name", metavar="COMMAND", required=True)

    def add(name: str, summary: str) -> argparse.ArgumentParser:
        return commands.add_parser(name, help=summary, description=summary)

    maintain = add("maintain", "Run a command, such as an upgrade, while this host's services are stopped")
    for command in (maintain, add("restart", "Restart this host's services"), add("reboot", "Reboot this host")):
        command.add_argument("--timeout", type=duration, default="30m", help="how long to wait before and after (default: 30m)")
        command.add_argument("--force", action="store_true", help="do not check that the other two zones can carry the store")
    maintain.add_argument("command", nargs=argparse.REMAINDER, help="the command and its arguments")
    add("unlock", "Release the maintenance lock of a host that will not come back").add_argument("host")
    disk = add("replace-disk", "Start the services of a new disk, and preview the rebuild of what the old one held")
    disk.add_argument("path", type=Path, help="where the disk is mounted, as in cluster.toml")
    disk.add_argument("--apply", action="store_true", help="abandon the zone's lost volumes, and follow the rebuild")
    replace = add("restore-catalog", "Replace the catalog with its backup, start the store, and audit it")
    test = add("test-backup", "Restore the backup beside the store, and audit it")
    for command in (replace, test):
        command.add_argument("--time", type=past_time, help="such as '2027-01-31 14:05 UTC' (default: the latest state)")
        command.add_argument("--timeline", type=int, help="the PostgreSQL timeline (default: the one in use at that time)")
    replace.add_argument("--powered-off", action="append", default=[], metavar="HOST", help="a host that is surely not running")
    replace.add_argument("--yes", action="store_true", help="do not ask for confirmation, and start no audit")
    test.add_argument("--directory", type=Path, help="where to put the copy (default: beside the database)")
    add("pgbackrest", "Run pgBackRest on the catalog's repository").add_argument("arguments", nargs=argparse.REMAINDER)
    major = add("upgrade-postgresql", "Upgrade all hosts to a new major version of PostgreSQL, or resume that")
    major.add_argument("version", nargs="?", type=major_version, help="such as 18")
    major.add_argument("--cancel", action="store_true", help="take an unfinished upgrade back")
    major.add_argument("--without-backup", action="store_true", help="take no backup first")
    major.add_argument("--timeout", type=duration, default="2h", help="how long to wait for a copy or a backup (default: 2h)")
    add("check-rotation", "Check that every host has finished this host's step of a rotation of the secrets")
    # For the units and install.sh.
    for name in ("upkeep", "backup", "check-data", "rejoin-etcd", "prepare-restore", "resume-volume-growth"):
        commands.add_parser(name)
    started = commands.add_parser("check-started")
    started.add_argument("--without-gateway", action="store_true")
    started.add_argument("--may-restore", action="store_true")
    before = commands.add_parser("check-before")
    before.add_argument("--restore", action="store_true")
    before.add_argument("etc", type=Path)
    before.add_argument("postgresql", type=Path)
    before.add_argument("found", nargs="*", type=lambda text: text.split("=", 1))
    return main


def upkeep(machine: Machine) -> None:
    steps: list[Callable[[], object]] = [partial(maintenance.unlock_if_back, machine)]
    steps.append(partial(survey.respond, machine, restore.SURVEY, restore.start_services))
    if machine.own.database:
        steps += [partial(standby.apply_settings, machine), partial(restore.restart_if_restored, machine)]
        steps += [partial(upgrade_state.restart_if_switched, machine), partial(rotation.apply_roles_if_primary, machine)]
        steps += [partial(standby.drop_lost_slots, machine), standby.Standby(machine).rejoin]
        steps.append(partial(survey.respond, machine, upgrade.SURVEY, upgrade.check_host))
    steps.append(partial(survey.respond, machine, rotation.SURVEY, rotation.check_runs))
    repeat(steps, UPKEEP_SECONDS)


def check_data(machine: Machine) -> None:
    restore.check_data(machine)
    upgrade_state.select_data(machine)
    versions.select_programs(machine)


def upgrade_postgresql(machine: Machine, options: argparse.Namespace) -> None:
    # This fails on a host without a database.
    os.chdir(machine.database)
    if options.cancel:
        upgrade.cancel(machine)
    elif options.version is None:
        raise Failure("name the new major version, as in: cairn-host upgrade-postgresql 18")
    else:
        upgrade.upgrade_to(machine, options.version, not options.without_backup, options.timeout)


def maintain(machine: Machine, options: argparse.Namespace) -> None:
    command = getattr(options, "command", [])
    command = command[1:] if command[:1] == ["--"] else command
    if options.name == "maintain" and not (command and shutil.which(command[0])):
        raise Failure(f"there is no command {command[0]}" if command else "usage: cairn-host maintain COMMAND...")
    maintenance.maintain(machine, command, options.timeout, options.force, reboots=options.name == "reboot")


def unlock(machine: Machine, host: str) -> None:
    if not maintenance.unlock(machine, host):
        raise Failure(f"the lock is held by {etcd.get(machine, maintenance.LOCK) or 'no host'}, not by {host}")
    say("Released the lock.")


def replace_disk(machine: Machine, options: argparse.Namespace) -> None:
    if arguments := disks.replace(machine, options.path, options.apply):
        execute(as_user(None, admin_command(*arguments)))


def dispatch(machine: Machine, options: argparse.Namespace) -> None:
    target = Target(getattr(options, "time", None), getattr(options, "timeline", None))
    if target.time is not None:
        say(f"The target is {utc(target.time)}.")
    actions: dict[str, Callable[[], object]] = {
        **dict.fromkeys(("maintain", "restart", "reboot"), lambda: maintain(machine, options)),
        "unlock": lambda: unlock(machine, options.host),
        "replace-disk": lambda: replace_disk(machine, options),
        "restore-catalog": lambda: restore.restore(machine, target, options.powered_off, options.yes),
        "test-backup": lambda: restore.test(machine, target, options.directory and options.directory.resolve()),
        "pgbackrest": lambda: execute(as_user("postgres", archive.command(*options.arguments))),
        "upgrade-postgresql": lambda: upgrade_postgresql(machine, options),
        "check-rotation": lambda: rotation.report(machine),
        "upkeep": lambda: upkeep(machine),
        "backup": lambda: repeat([backup.Backups(machine, machine.backup_interval_seconds or 0).round], backup.ROUND_SECONDS),
        "check-data": lambda: check_data(machine),
        "check-before": lambda: installation.check_before(machine, dict(options.found), options.postgresql, options.restore),
        "rejoin-etcd": lambda: etcd.rejoin(machine),
        "prepare-restore": lambda: installation.prepare_restore(machine),
        "resume-volume-growth": lambda: installation.resume_volume_growth(machine),
        "check-started": lambda: installation.check_started(machine, not options.without_gateway, options.may_restore),
    }
    actions[options.name]()


def execute(command: list[str]) -> None:
    os.execvp(command[0], command)


def main() -> int:
    options = parser().parse_args()
    # systemd runs these, and Patroni's start waits for the last.
    if options.name in ("upkeep", "backup", "check-data"):
        Output.queue = LogQueue(STDOUT)
    # The clean-up of a command also runs after SIGTERM, and when its terminal is gone.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda caught, _: sys.exit(0 if options.name in ("upkeep", "backup") else 128 + caught))
    try:
        if os.geteuid() != 0 and options.name != "backup":
            raise Failure("run this as root, with sudo")
        dispatch(Machine.load(getattr(options, "etc", ETC)), options)
    except (Failure, OSError) as failure:
        say(f"error: {failure}", STDERR)
        return 1
    except (KeyboardInterrupt, EOFError):
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
