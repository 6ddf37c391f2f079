"""Puts a new disk into service. It needs none of the files that install.sh brings."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import installation
import maintenance
import standby
from machine import PATRONI, Failure, Machine, Tools, admin, say, suggested, sync, systemctl, wait

UNITS = Path("/etc/systemd/system")
VOLUME_SERVER = "cairn-volume-"
DATABASE_UNITS = ("cairn-promotion-gate", PATRONI, "cairn-backup")
REGISTER_SECONDS = 30


@dataclass(frozen=True)
class Service:
    unit: str
    user: str
    # A directory at the top of the service's disk.
    data: Path
    # The smallest disk for a volume server, as in install.sh.
    bytes_min: int

    @staticmethod
    def load(unit: str) -> Service:
        text = (UNITS / f"{unit}.service").read_text()
        settings = dict(re.findall(r"^(User|RequiresMountsFor)=(.*)$", text, re.M))
        volume_mib = re.search(r"volume-slots\.sh \S+ (\d+)", text)
        return Service(
            unit, settings["User"], Path(settings["RequiresMountsFor"]), 6 * int(volume_mib[1]) << 20 if volume_mib else 0
        )

    @property
    def identity(self) -> Path:
        return Path(f"{self.data}.identity")

    @property
    def is_empty(self) -> bool:
        return not self.data.is_dir() or not any(self.data.iterdir())

    def has_identity(self, identity: str) -> bool:
        return self.identity.exists() and self.identity.read_text() == identity


def device_of(path: Path) -> int | None:
    """It is unknown for a disk that has failed."""
    with contextlib.suppress(OSError):
        return path.stat().st_dev
    return None


def is_in_fstab(path: Path) -> bool:
    return subprocess.run(["findmnt", "--fstab", "--mountpoint", path], capture_output=True).returncode == 0


def check_disk(disk: Path, own: list[Service], others: list[Service], identity: str) -> None:
    """A server on an empty mount point would look like one that has lost its data."""
    device = device_of(disk)
    if device in (None, device_of(Path("/"))) or (is_in_fstab(disk) and not disk.is_mount()):
        raise Failure(f"no disk is mounted at {disk}. Mount the new one there, and update /etc/fstab")
    for service in own:
        if not service.is_empty and not service.has_identity(identity):
            raise Failure(f"{service.data} holds data of another store or host. Move it away")
        if shutil.disk_usage(disk).total < service.bytes_min:
            raise Failure(f"{disk} is smaller than six volumes, which need {service.bytes_min >> 20} MiB. Use a larger disk")
    if any(service.unit.startswith(VOLUME_SERVER) for service in own):
        for other in others:
            if other.unit.startswith(VOLUME_SERVER) and device_of(other.data.parent) == device:
                raise Failure(f"{disk} is on the same file system as {other.data.parent}. Mount its own")


def check_catalog(machine: Machine) -> None:
    status = admin("catalog", "status")
    if not standby.others_carry_the_catalog(machine) or not status.get("primary") or status["mayLack"]:
        raise Failure(
            "the old disk may hold commits that the other PostgreSQL servers lack, so keep it. They must run as the primary "
            f"and its standby, and the catalog must need no review. See: {suggested('catalog status')}"
        )


def prepare(service: Service, identity: str) -> None:
    if not service.has_identity(identity):
        # A crash must not leave an empty file, which install.sh would refuse.
        new = Path(f"{service.identity}.new")
        new.write_text(identity)
        sync(new)
        new.rename(service.identity)
    service.data.mkdir(exist_ok=True)
    os.chmod(service.data, 0o700)
    shutil.chown(service.data, service.user, service.user)
    sync(service.data.parent)


def check_registered(machine: Machine) -> None:
    for server in admin("zone", "replace", machine.own.zone, "--missing", "--accept-data-loss")["servers"]:
        if server["address"].startswith(f"{machine.own.address}:") and server["state"] in ("silent", "unregistered"):
            raise Failure(f"volume server {server['address']} has not registered")


def replace(machine: Machine, disk: Path, applies: bool) -> list[str]:
    """Starts the services of the disk. Returns the arguments of the `cairn admin` command that continues, if one does."""
    services = [Service.load(unit) for unit in machine.units if unit.startswith(VOLUME_SERVER) or unit in DATABASE_UNITS]
    own = [service for service in services if service.data.parent.resolve() == disk.resolve()]
    if not own:
        known = ", ".join(sorted({str(service.data.parent) for service in services})) or "none"
        raise Failure(f"{disk} is not a disk of this host. Its disks are: {known}")
    identity = (machine.etc / "identity").read_text()
    is_new_database = any(service.unit == PATRONI and service.is_empty for service in own)
    with maintenance.exclusively():
        check_disk(disk, own, [service for service in services if service not in own], identity)
        if is_new_database:
            check_catalog(machine)
        # A service that still runs has the old disk open. One that has data on this disk keeps running.
        new = [service for service in own if not service.has_identity(identity) or not service.data.is_dir()]
        if new:
            systemctl("stop", *(service.unit for service in new))
        for service in own:
            prepare(service, identity)
        # systemd makes the mount units from /etc/fstab.
        systemctl("daemon-reload")
        # Patroni's start can fail until etcd responds. systemd repeats it, and the checks below report a lasting failure.
        systemctl("start", "--no-block", *(service.unit for service in own))
    say(f"Started on {disk}: {', '.join(service.unit for service in own)}")
    if any(service.unit == PATRONI for service in own):
        tools = Tools()
        wait(lambda: installation.check_database(machine, tools), installation.START_SECONDS)
        say(f"PostgreSQL follows the primary, or is copying it. See: journalctl -u {PATRONI}")
    if not any(service.unit.startswith(VOLUME_SERVER) for service in own):
        return []
    if not applies:
        # The preview itself reports a server that does not start.
        with contextlib.suppress(Failure):
            wait(lambda: check_registered(machine), REGISTER_SECONDS, is_quiet=True)
    return ["zone", "replace", machine.own.zone, "--missing", *(["--apply"] if applies else [])]
