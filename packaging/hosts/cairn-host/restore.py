"""Puts a recovered catalog in the place of the cluster's, or tests it beside the store (ADR 54)."""

from __future__ import annotations

import contextlib
import re
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import etcd
import maintenance
import rotation
import survey
import upgrade_state
import versions
from machine import (
    ETC,
    GATEWAY,
    PATRONI,
    PROGRAMS,
    S3_PORT,
    STDERR,
    Failure,
    Machine,
    admin_command,
    as_user,
    is_primary,
    run,
    say,
    suggested,
    state_of,
    sync,
    systemctl,
    utc,
    wait,
)
from recovery import Recovered, Target, recover

# The ID of the last restore. A file in the data directory has it too, and Patroni copies that file to each standby.
RESTORE_KEY = "/cairn/restore"
RESTORE_FILE = "cairn-restore"
# Marks a host whose etcd was replaced. That etcd knows no primary, so Patroni would promote any database, or create one.
AWAITED_FILE = "awaits-restore"
PORTS = {S3_PORT: GATEWAY, 8008: PATRONI, 5432: PATRONI}
AGE_SECONDS_MAX = 15 * 60
SURVEY = "start-after-restore"


def is_from_before_restore(machine: Machine) -> bool:
    restore, file = etcd.get(machine, RESTORE_KEY), machine.database / "data" / RESTORE_FILE
    return restore is not None and (not file.exists() or file.read_text() != restore)


def awaits_restore(machine: Machine) -> bool:
    return (machine.etc / AWAITED_FILE).exists() and etcd.get(machine, RESTORE_KEY) is None


def is_complete(machine: Machine) -> bool:
    """pg_basebackup writes this file last."""
    return (machine.database / "data/global/pg_control").exists()


def check_data(machine: Machine) -> None:
    """Runs before Patroni. It must neither promote nor rewind a database from before a restore, and it refuses half a copy."""
    wait(lambda: etcd.check_own_member(machine), 10)
    if awaits_restore(machine):
        raise Failure("install.sh --restore has replaced etcd, so Patroni waits for: sudo cairn-host restore-catalog")
    # /etc may be read-only, and the marker has no effect after the restore.
    with contextlib.suppress(OSError):
        (machine.etc / AWAITED_FILE).unlink()
    # A power cut leaves this file, and PostgreSQL does not start if another process of its user now has the ID in it.
    # Patroni then runs crash recovery on a new copy, which makes the copy diverge from the primary.
    for lock in machine.database.glob(".s.PGSQL.*.lock"):
        lock.unlink()
    if not is_complete(machine):
        machine.set_data_aside("incomplete")
    elif is_from_before_restore(machine):
        machine.set_data_aside("replaced")


def restart_if_restored(machine: Machine) -> None:
    """A Patroni that was waiting for etcd during a restore, or whose host was only cut off, has missed `check_data`."""
    if state_of(PATRONI) == "active" and is_complete(machine) and is_from_before_restore(machine):
        say(f"The catalog was restored on another host. Restarting {PATRONI}.")
        systemctl("restart", "--no-block", PATRONI)


def check_others_are_stopped(machine: Machine, powered_off: list[str]) -> None:
    problems = set()
    for host in machine.hosts:
        for port, unit in PORTS.items():
            if host == machine.own or (unit == PATRONI and not host.database):
                continue
            try:
                socket.create_connection((host.address, port), timeout=3).close()
                problems.add(f"On {host.name}, run: sudo systemctl stop {GATEWAY}{f' {PATRONI}' if host.database else ''}")
            except ConnectionRefusedError:
                pass
            except OSError:
                if host.name not in powered_off:
                    problems.add(f"{host.name} does not respond. If it is surely off, add: --powered-off {host.name}")
                break
    if problems:
        raise Failure("\n".join(["the old catalog may still be in use. Nothing was changed.", *sorted(problems)]))


def confirm(recovered: Recovered, is_confirmed: bool) -> None:
    say(f"The backup restores the catalog as of {utc(recovered.time)}. Later writes disappear.")
    if not is_confirmed and input("Replace the catalog? Type yes: ").strip().lower() != "yes":
        raise Failure("the catalog was not replaced")


def restore(machine: Machine, target: Target, powered_off: list[str], is_confirmed: bool) -> None:
    staged, identifier = machine.database / "data.restored", secrets.token_hex(8)
    for name in set(powered_off) - {host.name for host in machine.hosts}:
        raise Failure(f"there is no host {name}")
    if not is_confirmed and not sys.stdin.isatty():
        raise Failure("there is no terminal to confirm the restore. Add --yes")
    with maintenance.exclusively(15):
        check_others_are_stopped(machine, powered_off)
        if (upgrade := upgrade_state.load(machine)) and upgrade.stage == upgrade_state.Stage.PAUSED:
            raise Failure("an upgrade has paused Patroni. First run: sudo cairn-host upgrade-postgresql --cancel")
        maintenance.lock(machine)
        try:
            # A primary archives its last WAL when it stops.
            systemctl("stop", GATEWAY, PATRONI)
            shutil.rmtree(staged, ignore_errors=True)
            with recover(machine, target, staged, keeps_wal=True) as recovered:
                confirm(recovered, is_confirmed)
                # Garbage collection is paused before any gateway can see this catalog (P5).
                machine.call_in_catalog("has_forgotten", "0", recovered.socket)
                rotation.apply_roles(machine, recovered.socket)
                machine.query("ALTER SYSTEM RESET ALL", directory=recovered.socket)
            check_others_are_stopped(machine, powered_off)
        except BaseException:
            shutil.rmtree(staged, ignore_errors=True)
            maintenance.unlock(machine, machine.own.name)
            if is_complete(machine) and not is_from_before_restore(machine) and not awaits_restore(machine):
                say(f"The old catalog is unchanged. To use it again, start {PATRONI} and {GATEWAY} on each host.")
            raise
        switch(machine, recovered, identifier)
        take_over(machine, powered_off)
    # A script must not wait for hours, and an audit cannot read the copies on a host that is off.
    begin_review(audits=not is_confirmed and not powered_off)


def switch(machine: Machine, recovered: Recovered, identifier: str) -> None:
    """After a crash in here no host has a database that Patroni runs, and the restore is simply repeated."""
    file = recovered.data / RESTORE_FILE
    run(["tee", file], user="postgres", text=identifier)
    run(["sync", file, recovered.data], user="postgres")
    changes = etcd.replace_cluster(recovered.system, first_primary=machine.own.name)
    changes += [etcd.put(RESTORE_KEY, identifier), etcd.delete(upgrade_state.KEY)]
    changes.append(etcd.put(versions.MAJOR_KEYS + recovered.system, str(recovered.major)))
    etcd.transaction(machine, [], changes)
    machine.set_data_aside("replaced")
    recovered.data.rename(machine.database / "data")
    sync(machine.database)


def start_services(machine: Machine, _: int) -> None:
    """Each cairn-upkeep runs this once after a restore. `check_data` then moves the old database aside."""
    say("The catalog was restored. Starting this host's services.")
    systemctl("start", "--no-block", *(unit for unit in machine.units if unit in (PATRONI, GATEWAY)))


def start_other_hosts(machine: Machine, powered_off: list[str]) -> None:
    running = [host for host in machine.hosts if host != machine.own and host.name not in powered_off]
    try:
        survey.require(machine, SURVEY, 0, running)
    except Failure as failure:
        say(f"warning: {failure}.\nRun there: sudo systemctl start {GATEWAY}, and on a database host also {PATRONI}", STDERR)
    finally:
        # A host that is installed later must not start its gateway unasked.
        with contextlib.suppress(Failure):
            etcd.transaction(machine, [], [etcd.delete(survey.REQUESTS + SURVEY)])


def take_over(machine: Machine, powered_off: list[str]) -> None:
    systemctl("start", "--no-block", *machine.units)

    def check_is_primary() -> None:
        if not is_primary(machine.member(machine.own)):
            raise Failure(f"the restored database is not the primary yet. See: journalctl -u {PATRONI}")

    wait(check_is_primary, 600)
    say("The catalog is restored. The other hosts now start, move their old databases aside, and copy this one.")
    say(f"If this is interrupted, start their services and run: {suggested('catalog restored')}")
    start_other_hosts(machine, powered_off)
    wait(lambda: run(admin_command("catalog", "restored", "--database", "0"), timeout=180), float("inf"))
    maintenance.unlock(machine, machine.own.name)
    say("The store accepts writes again.")


def begin_review(audits: bool) -> None:
    """Ends with the command that resumes garbage collection. The audit's findings do not make the restore fail."""
    purpose = "names the objects whose chunks were deleted after that time"
    try:
        if audits:
            say(f"An audit now {purpose}.")
            subprocess.call(admin_command("data-audit", "start"))
    finally:
        say(f"\n{run(admin_command('catalog', 'status'))}")
    if not audits:
        say(f"First run `{suggested('data-audit start')}`, which {purpose}.")


def kept_configuration() -> str:
    """The gateway's file with only its master key and its zones. Any other setting could reach the store's own catalog."""
    settings, separator, zones = (ETC / "cairn.toml").read_text().partition("\n[[zones]]")
    if re.search(r"^\s*\[", settings, re.M):
        raise Failure("gateway_settings has a table, such as a further database. See docs/operations/clustered-backup.md")
    kept = re.findall(r"^\s*(?:master_key_file|vault\.\w+|postgresql\.schema)\s*=.*", settings, re.M)
    return "\n".join(kept) + separator + zones


def test_configuration(kept: str, recovered: Recovered, directory: Path) -> str:
    own = [f'data = "{directory}"', 's3.listen = "127.0.0.1:0"', 'console.listen = "off"', 'postgresql.replication = "waived"']
    own.append(f'postgresql.connection = "host={recovered.socket} user=cairn dbname=cairn"')
    return "\n".join([*own, kept])


def test(machine: Machine, target: Target, parent: Path | None) -> None:
    """Audits a recovered copy through a gateway that cannot change the zones."""
    began = time.time()
    # The recovery can take hours, so a configuration that cannot be tested is refused first.
    kept = kept_configuration()
    with tempfile.TemporaryDirectory(prefix="cairn-backup-test-", dir=parent or machine.database.parent) as name:
        directory, database = Path(name, "gateway"), Path(name, "postgresql")
        for path, owner in ((directory, "cairn"), (database, "postgres")):
            path.mkdir(mode=0o700)
            shutil.chown(path, owner)
        Path(name).chmod(0o711)
        with recover(machine, target, database / "data", keeps_wal=False) as recovered, open(Path(name, "log"), "w+") as log:
            say(f"The backup restores the catalog as of {utc(recovered.time)}.")
            if recovered.is_corrupt or (target.time is None and began - recovered.time > AGE_SECONDS_MAX):
                raise Failure("the backup is corrupt, or over 15 minutes old. At the primary, see: journalctl -u cairn-backup")
            say("Reading every chunk that it references.")
            file = directory / "cairn.toml"
            run(["tee", file], user="cairn", text=test_configuration(kept, recovered, directory))
            serve = as_user("cairn", [PROGRAMS / "cairn", "serve", "--config", file, "--test-backup"])
            gateway = subprocess.Popen(serve, stdout=subprocess.DEVNULL, stderr=log, cwd="/", env={"PATH": "/usr/bin:/bin"})
            admin = [str(PROGRAMS / "cairn"), "admin", "--data", str(directory)]
            try:
                # The errors would advise the reader to start a gateway.
                wait(lambda: gateway.poll() is not None or run([*admin, "catalog", "status"]), 120, is_quiet=True)
                if gateway.poll() is not None:
                    log.seek(0)
                    raise Failure(f"a gateway cannot use the restored catalog:\n{log.read()[-2000:]}")
                if subprocess.call([*admin, "data-audit", "start"]) != 0:
                    raise Failure("the audit of the restored catalog has failed; see above")
            finally:
                gateway.terminate()
                gateway.wait()
    say("The backup is good.")
