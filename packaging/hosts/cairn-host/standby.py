"""Keeps this host's PostgreSQL in the cluster: Patroni's settings, and a standby that cannot catch up (ADR 54)."""

from __future__ import annotations

import contextlib
import json
import re
import shutil
import time
from pathlib import Path

import etcd
import gate
from archive import SEGMENT_BYTES, Segment
from machine import (
    ASIDE,
    PATRONI,
    Failure,
    Machine,
    Tools,
    admin,
    is_primary,
    is_synchronous,
    patroni_processes,
    patronictl,
    say,
    suggested,
    state_of,
    systemctl,
)
from maintenance import exclusively

# `bootstrap.dcs` applies only to a new cluster. Patroni otherwise drops the slot of a missing standby after 30 minutes.
# max_slot_wal_keep_size still limits the WAL that the slot keeps. patroni.yml gives the reasons for the other two.
SETTINGS = {"member_slots_ttl": "30d", "maximum_lag_on_failover": str(1 << 62), "check_timeline": "true"}
# The gateways write WAL twice a second, so a standby that works never stands still for this long.
STUCK_SECONDS = 60
# A copy that does not help must not fill the disk with old directories.
COPY_INTERVAL_SECONDS = 6 * 3600


def apply_settings(machine: Machine) -> None:
    """Adds the settings that the cluster lacks. A value that an administrator has set stays."""
    if is_primary(machine.member(machine.own)):
        present = json.loads(etcd.get(machine, etcd.PATRONI_KEYS + "config") or "{}")
        for name, value in SETTINGS.items():
            if present and name not in present:
                patronictl("edit-config", "--force", "--quiet", "--set", f"{name}={value}")
                say(f"Set Patroni's {name} to {value}.")


def drop_lost_slots(machine: Machine) -> None:
    """PostgreSQL 18 refuses an invalidated slot, even to a new copy. Patroni before 4.0.10 and 4.1.4 keeps that of a running
    standby. The slot of a host that is still down is left to Patroni, because a new one would retain WAL again."""
    own = machine.member(machine.own)
    for other in machine.other_first_hosts if is_primary(own) else []:
        if not is_synchronous(other.name, own) and machine.member(other):
            lost = f"slot_name = '{re.sub('[-.]', '_', other.name)[:63]}' AND wal_status = 'lost' AND NOT active"
            if machine.query(f"SELECT slot_name, pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE {lost}"):
                say(f"Dropped the invalidated replication slot of {other.name}.")


def others_carry_the_catalog(machine: Machine) -> bool:
    one, other = machine.other_first_hosts
    pairs = [(machine.member(one), other), (machine.member(other), one)]
    return any(is_primary(member) and is_synchronous(standby.name, member) for member, standby in pairs)


class Progress:
    """Decides from the positions of a standby what it needs. It does no I/O."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.since: float | None = None
        self.highest = (0, 0)
        self.was_restarted = False

    def observe(self, received: int, replayed: int, now: float) -> str | None:
        """Returns "restart" or "copy" if the standby is stuck. A server in a crash loop repeats positions that it had."""
        highest = (max(self.highest[0], received), max(self.highest[1], replayed))
        if self.since is None or highest != self.highest:
            self.since, self.highest = now, highest
        stuck = now - self.since
        if stuck < STUCK_SECONDS:
            return None
        return "copy" if self.was_restarted else "restart"

    def restarted(self) -> None:
        self.reset()
        self.was_restarted = True


class Standby:
    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.progress = Progress()
        self.tools = Tools()

    def rejoin(self) -> None:
        machine, running = self.machine, patroni_processes()
        own = machine.member(machine.own)
        is_busy, is_stopped = self.tools.are_working(running), state_of(PATRONI) in ("inactive", "deactivating")
        if is_stopped or is_busy or is_primary(own) or machine.is_following():
            self.progress.reset()
            return
        if not others_carry_the_catalog(machine):
            self.progress.reset()
            raise Failure("PostgreSQL follows no primary. It is left alone until the other two zones have one with a standby")
        # A server that is not consistent yet accepts no connection, and only the title of a process shows its position.
        titles = re.findall(r"startup recovering ([0-9A-F]{24})", "\n".join(running.values()))
        position = own.get("xlog", {})
        replayed = max([position.get("replayed_location") or 0, *(Segment.of(name).number * SEGMENT_BYTES for name in titles)])
        action = self.progress.observe(position.get("received_location") or 0, replayed, time.monotonic())
        if action == "restart":
            # The primary may be held, because only this server has some changes (P12). A diverged server cannot start again.
            if "primary" not in admin("catalog", "status"):
                raise Failure("PostgreSQL follows no primary. It is left alone until the gateways use one")
            with exclusively():
                say(f"PostgreSQL has not followed the primary for {STUCK_SECONDS} s. Restarting {PATRONI}.")
                self.progress.restarted()
                systemctl("restart", PATRONI)
        elif action == "copy":
            with exclusively():
                self.copy_again()

    def copy_again(self) -> None:
        machine = self.machine
        try:
            self.check_copy()
            systemctl("stop", PATRONI)
            try:
                self.check_copy()
                say("PostgreSQL cannot catch up with the primary. Patroni will copy the database again.")
                machine.set_data_aside("stuck")
            finally:
                self.progress.reset()
                systemctl("start", "--no-block", PATRONI)
        except Failure as failure:
            raise Failure(f"PostgreSQL cannot catch up with the primary, and is not copied again: {failure}") from None

    def check_copy(self) -> None:
        """After a loss of commits, this directory may be the only one that has them (P5)."""
        machine = self.machine
        catalog = admin("catalog", "status")
        if catalog["mayLack"] or catalog["zonesDiffer"]:
            raise Failure(f"the catalog needs a review. See: {suggested('catalog status')}")
        if "primary" not in catalog or not others_carry_the_catalog(machine):
            raise Failure("the other two zones do not have a primary and a synchronous standby")
        gate.check_other_primary(machine)
        # Patroni copies nothing without its own member of etcd.
        etcd.check_own_member(machine)
        for aside in machine.database.glob(f"{ASIDE}*-stuck"):
            if abs(time.time() - aside.stat().st_ctime) < COPY_INTERVAL_SECONDS:
                raise Failure(f"it was copied less than six hours ago. To try again, move {aside} to another directory")
        needed = size_of(machine.database / "data/base") * 5 // 4
        if shutil.disk_usage(machine.database).free < needed:
            raise Failure(f"{machine.database} needs {needed >> 20} MiB of free space beside the old directory")


def size_of(directory: Path) -> int:
    total = 0
    for file in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            total += file.stat().st_size
    return total
