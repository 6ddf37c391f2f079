"""The record of a major upgrade in etcd, and the data directory that each host needs for its stage (ADR 74)."""

from __future__ import annotations

import dataclasses
import enum
import json
import sys
from pathlib import Path
from typing import Any

import etcd
from machine import ASIDE, PATRONI, Failure, Machine, say, state_of, sync, systemctl

KEY = "/cairn/upgrade"
STAGED = "data.upgraded"
# In a data directory that pg_upgrade has made. Patroni copies it to each standby.
UPGRADE_FILE = "cairn-upgrade"
GATEWAY_ROLES = "pg_roles WHERE rolname ~ '^cairn(_[0-9]+)?$'"
IS_CLOSED = f"SELECT FROM {GATEWAY_ROLES} AND rolvaliduntil < now()"


class Stage(enum.Enum):
    PAUSED = "paused"
    SWITCHED = "switched"
    COMMITTED = "committed"
    FINISHED = "finished"
    CANCELLED = "cancelled"


@dataclasses.dataclass(frozen=True)
class Upgrade:
    stage: Stage
    host: str
    old_major: int
    new_major: int
    old_system: str
    new_system: str
    # From the switch on: the timeline on which the old primary stopped, and Patroni's key `sync` at that time.
    old_timeline: int = 0
    old_sync: str = ""

    @property
    def text(self) -> str:
        return json.dumps({**dataclasses.asdict(self), "stage": self.stage.value})

    @property
    def is_over(self) -> bool:
        return self.stage in (Stage.FINISHED, Stage.CANCELLED)

    def at(self, stage: Stage) -> Upgrade:
        return dataclasses.replace(self, stage=stage)

    def old_data(self, machine: Machine) -> Path:
        """The name belongs to one attempt, so that no other brings this directory back."""
        return machine.database / f"{ASIDE}{self.old_major}-upgrade-{self.new_system}"


def load(machine: Machine) -> Upgrade | None:
    fields = json.loads(etcd.get(machine, KEY) or "{}")
    return Upgrade(**{**fields, "stage": Stage(fields["stage"])}) if fields else None


def advance(
    machine: Machine, old: Upgrade | None, new: Upgrade, conditions: list[dict[str, Any]], changes: list[dict[str, Any]]
) -> Upgrade:
    """The transaction may run twice, so only the record shows whether it has succeeded."""
    etcd.transaction(machine, [etcd.holds(KEY, old.text if old else None), *conditions], [etcd.put(KEY, new.text), *changes])
    if load(machine) != new:
        raise Failure("another command has changed the upgrade, or Patroni's leader or configuration")
    return new


def system_of(data: Path) -> str | None:
    """The control file of every version starts with the system identifier."""
    try:
        return str(int.from_bytes((data / "global/pg_control").read_bytes()[:8], sys.byteorder))
    except FileNotFoundError:
        return None


def has_wrong_data(machine: Machine, upgrade: Upgrade) -> bool:
    system = system_of(machine.database / "data")
    if upgrade.stage == Stage.CANCELLED:
        return system == upgrade.new_system or (system is None and upgrade.old_data(machine).exists())
    return upgrade.stage != Stage.PAUSED and system == upgrade.old_system


def select_data(machine: Machine) -> None:
    """Runs before Patroni. It only renames, and a crash between two renames leaves the second for the next start."""
    upgrade, data, staged = load(machine), machine.database / "data", machine.database / STAGED
    if upgrade is None:
        return
    if has_wrong_data(machine, upgrade):
        if upgrade.stage != Stage.CANCELLED:
            data.rename(upgrade.old_data(machine))
        else:
            machine.set_data_aside("cancelled")
            if upgrade.old_data(machine).exists():
                upgrade.old_data(machine).rename(data)
    if upgrade.stage == Stage.SWITCHED and system_of(staged) == upgrade.new_system:
        staged.rename(data)
    sync(machine.database)


def restart_if_switched(machine: Machine) -> None:
    upgrade = load(machine)
    if upgrade and has_wrong_data(machine, upgrade) and state_of(PATRONI) == "active":
        say(f"The upgrade of PostgreSQL is {upgrade.stage.value}. Restarting {PATRONI}.")
        systemctl("restart", "--no-block", PATRONI)
