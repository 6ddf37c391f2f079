"""Upgrades the cluster to a new major version of PostgreSQL with pg_upgrade (ADR 74)."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import shutil
import signal
import time
from pathlib import Path
from typing import Any

import archive
import etcd
import gate
import maintenance
import recovery
import survey
import versions
from machine import PATRONI, PROGRAMS, Failure, Machine, admin, is_primary, is_synchronous, run, say, suggested, systemctl, wait
from restore import RESTORE_FILE
from standby import size_of
from upgrade_state import GATEWAY_ROLES, IS_CLOSED, STAGED, UPGRADE_FILE, Stage, Upgrade, advance, load, system_of

SURVEY = "upgrade"
CONFIG = etcd.PATRONI_KEYS + "config"
# pg_upgrade starts servers. In a unit of its own, they can be stopped after this command was killed.
UNIT = "cairn-pg-upgrade"
PATRONI_SECONDS = 180
# Writes wait during these polls.
POLL_SECONDS = 0.5

# For each schema of the catalog. After an unreviewed loss or on an unknown old timeline, it awaits review (P5).
ATTEST = """SELECT format($$ SET search_path = %s;
    WITH upgraded AS (UPDATE identity SET system = {new_system} WHERE system IN ({old_system}, {new_system}) AND may_lack() = 0
        RETURNING system)
    INSERT INTO timelines (system, timeline, seen_ms, attested) SELECT system, timeline(), catalog_ms,
        EXISTS (SELECT FROM timelines t WHERE t.system = {old_system} AND t.timeline = {old_timeline})
        FROM upgraded, clock ON CONFLICT DO NOTHING $$, pronamespace::regnamespace)
    FROM pg_proc WHERE proname = 'has_forgotten' \\gexec"""


def passwords_valid_until(end: str) -> str:
    """An expired password keeps the gateways out, but not this program, which logs in through the socket."""
    alter = f"EXECUTE format('ALTER ROLE %I VALID UNTIL %L', own, '{end}')"
    return f"DO $$ DECLARE own name; BEGIN FOR own IN SELECT rolname FROM {GATEWAY_ROLES} LOOP {alter}; END LOOP; END $$\n"


def check_host(machine: Machine, major: int) -> None:
    """Runs on each database host."""
    run([versions.programs_of(major) / "postgres", "--version"], user="postgres")
    found = {"Patroni": machine.request(machine.own, 8008, "/patroni")["patroni"]["version"]}
    if machine.backup_interval_seconds:
        found["pgBackRest"] = versions.of_pgbackrest()
    for program, version in found.items():
        if problem := versions.problem(program, version, [f"PostgreSQL {major}"]):
            raise Failure(problem)
    needed = size_of(machine.database / "data/base") * 5 // 4 + (1 << 30)
    if shutil.disk_usage(machine.database).free < needed:
        raise Failure(f"{machine.database} needs {needed >> 20} MiB of free space beside the old directory")


def check_standbys(machine: Machine) -> None:
    members = [machine.member(host) for host in machine.first_hosts]
    for host in machine.first_hosts:
        if not any(is_synchronous(host.name, member) for member in members) and not is_primary(machine.member(host)):
            raise Failure(f"{host.name} is not a synchronous standby. See there: journalctl -u {PATRONI}")


def check_cluster(machine: Machine, major: int) -> None:
    if json.loads(etcd.get(machine, CONFIG) or "{}").get("pause"):
        raise Failure("Patroni is paused. Run: sudo patronictl -c /etc/cairn/patroni resume")
    gate.check_none_is_excluded(machine)
    wait(lambda: check_standbys(machine), 30)
    survey.require(machine, SURVEY, major, machine.first_hosts)
    catalog = admin("catalog", "status")
    if catalog["mayLack"] or catalog["zonesDiffer"]:
        raise Failure(f"the catalog needs a review first. See: {suggested('catalog status')}")
    if machine.query("SELECT spcname FROM pg_tablespace WHERE spcname !~ '^pg_'"):
        raise Failure("the database has tablespaces, which the standbys cannot copy beside their old ones")


def become_primary(machine: Machine) -> None:
    def check() -> None:
        if not is_primary(machine.member(machine.own)):
            raise Failure(f"this host is not the primary. See: journalctl -u {PATRONI}")

    if not is_primary(machine.member(machine.own)):
        say("Moving the PostgreSQL primary to this host.")
        maintenance.switch_over("--candidate", machine.own.name)
        wait(check, PATRONI_SECONDS, is_quiet=True)


def pg_upgrade(machine: Machine, upgrade: Upgrade, *options: str) -> None:
    unit = ["systemd-run", "--quiet", "--wait", "--pipe", "--collect", f"--unit={UNIT}", "--uid=postgres"]
    command = [*unit, f"--working-directory={machine.database}", str(versions.programs_of(upgrade.new_major) / "pg_upgrade")]
    command += [f"--old-bindir={versions.programs_of(upgrade.old_major)}", "--old-datadir=data", f"--new-datadir={STAGED}"]
    # The old server runs once more without its standbys. That WAL must not reach the repository.
    command.append("--old-options=-c archive_mode=off -c synchronous_standby_names=")
    try:
        run([*command, *options], timeout=None)
    except Failure as failure:
        raise Failure("\n".join([f"pg_upgrade has failed in {machine.database}:", *str(failure).splitlines()[-12:]])) from None
    (machine.database / "delete_old_cluster.sh").unlink(missing_ok=True)


def create_cluster(machine: Machine, major: int) -> Path:
    staged = machine.database / STAGED
    shutil.rmtree(staged, ignore_errors=True)
    options = ["--data-checksums", "--encoding=UTF8", "--locale=C.UTF-8", "--auth-local=peer", "--auth-host=reject"]
    run([versions.programs_of(major) / "initdb", *options, staged], user="postgres", timeout=None)
    return staged


def check_schema(machine: Machine, major: int) -> None:
    """`pg_upgrade --check` loads no schema. For example, 18.6 rejects an option that 17.12 gives to each new column."""
    programs = versions.programs_of(major)
    dump = [f"{programs}/pg_dump", f"--host={machine.database}", "--schema-only", "--no-owner", "--no-privileges", "cairn"]
    schema = run(dump, user="postgres")
    with recovery.server(machine, programs, create_cluster(machine, major), keeps_wal=False) as socket:
        try:
            options = ["--set=ON_ERROR_STOP=1", f"--host={socket}", "--file=-", "--output=/dev/null"]
            run([programs / "psql", "-Xq1", *options], "postgres", schema)
        except Failure as failure:
            raise Failure(f"PostgreSQL {major} rejects the schema. Install its latest minor release. {failure}") from None


def prepare(machine: Machine, old_major: int, major: int) -> Upgrade:
    """Creates the empty cluster, and lets pg_upgrade compare it with the running one."""
    staged = create_cluster(machine, major)
    old_system, new_system = str(system_of(machine.database / "data")), str(system_of(staged))
    upgrade = Upgrade(Stage.PAUSED, machine.own.name, old_major, major, old_system, new_system)
    pg_upgrade(machine, upgrade, "--check", "--old-port=5432")
    return upgrade


def configuration(machine: Machine) -> etcd.Entry:
    config = etcd.entry(machine, CONFIG)
    if config is None:
        raise Failure("etcd has no configuration of Patroni")
    return config


def with_pause(config: etcd.Entry, is_paused: bool) -> dict[str, Any]:
    settings = {name: value for name, value in json.loads(config.value).items() if name != "pause"}
    return etcd.put(CONFIG, json.dumps({**settings, "pause": True} if is_paused else settings))


def stop_primary(machine: Machine) -> int:
    """Returns the timeline on which it has stopped."""

    def check() -> None:
        for host in machine.first_hosts:
            member = machine.member(host)
            if not member.get("pause") or member.get("role") != ("primary" if host == machine.own else "replica"):
                raise Failure(f"Patroni on {host.name} has not paused in its role")

    wait(check, 20, POLL_SECONDS, is_quiet=True)
    data = machine.database / "data"
    # A paused Patroni leaves its server running, and systemd would then kill it.
    run([PROGRAMS / "postgresql/pg_ctl", "stop", "-D", data, "--mode=fast", "--timeout=600"], user="postgres", timeout=None)
    systemctl("stop", PATRONI)
    lines = run(["env", "LC_ALL=C", PROGRAMS / "postgresql/pg_controldata", data], user="postgres").splitlines()
    control = {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
    if control["Database cluster state"] != "shut down":
        raise Failure(f"the primary has not shut down cleanly: it is {control['Database cluster state']}")
    return int(control["Latest checkpoint's TimeLineID"])


def convert(machine: Machine, upgrade: Upgrade) -> None:
    data, staged = machine.database / "data", machine.database / STAGED
    pg_upgrade(machine, upgrade)
    for name in (RESTORE_FILE, "postgresql.auto.conf"):
        if (data / name).exists():
            run(["cp", data / name, staged], user="postgres")
    run(["touch", staged / UPGRADE_FILE], user="postgres")
    alone = [str(versions.programs_of(upgrade.new_major) / "postgres"), "--single", f"-D{staged}", "--exit_on_error=on"]
    run([*alone, "postgres"], user="postgres", text=passwords_valid_until("epoch"))
    run(["sync", staged, *(file for file in staged.iterdir() if file.is_file())], timeout=None)


def switch(machine: Machine, previous: Upgrade | None, upgrade: Upgrade) -> Upgrade:
    machine.query("CHECKPOINT")
    config, is_leader = configuration(machine), etcd.holds(etcd.PATRONI_KEYS + "leader", machine.own.name)
    advance(machine, previous, upgrade, [etcd.is_unchanged(config), is_leader], [with_pause(config, True)])
    say("Stopping the primary. Writes wait from now on.")
    paused = configuration(machine)
    timeline = stop_primary(machine)
    say("Running pg_upgrade.")
    convert(machine, upgrade)
    old_sync = etcd.get(machine, etcd.PATRONI_KEYS + "sync") or "{}"
    switched = dataclasses.replace(upgrade, stage=Stage.SWITCHED, old_timeline=timeline, old_sync=old_sync)
    majors = {upgrade.old_system: upgrade.old_major, upgrade.new_system: upgrade.new_major}
    changes = [etcd.put(versions.MAJOR_KEYS + system, str(major)) for system, major in majors.items()]
    # Patroni sees the changes one by one, and must know the new identifier before it resumes.
    changes += [*etcd.replace_cluster(upgrade.new_system, first_primary=upgrade.host), with_pause(paused, False)]
    return advance(machine, upgrade, switched, [etcd.is_unchanged(paused)], changes)


def await_new_cluster(machine: Machine, upgrade: Upgrade, seconds: float) -> None:
    def check_primary() -> None:
        members = map(machine.member, machine.first_hosts)
        if not any(is_primary(member) and member.get("database_system_identifier") == upgrade.new_system for member in members):
            raise Failure(f"PostgreSQL {upgrade.new_major} has no primary. See on {upgrade.host}: journalctl -u {PATRONI}")

    def check_standby() -> None:
        own = machine.member(machine.own)
        if not machine.is_following() and not any(is_synchronous(other.name, own) for other in machine.other_first_hosts):
            raise Failure(f"no standby has copied the new database. See there: journalctl -u {PATRONI}")
        # Until Patroni names the standbys, the WAL stream of a running copy would count as one.
        if is_primary(own) and "*" in machine.query("SELECT current_setting('synchronous_standby_names')")[0][0]:
            raise Failure("Patroni has not named a synchronous standby")

    systemctl("start", "--no-block", PATRONI)
    wait(check_primary, PATRONI_SECONDS, POLL_SECONDS, is_quiet=True)
    say(f"PostgreSQL {upgrade.new_major} runs. The standbys are copying it.")
    wait(check_standby, seconds, POLL_SECONDS, is_quiet=True)
    become_primary(machine)


def admit_gateways(machine: Machine, upgrade: Upgrade, seconds: float) -> Upgrade:
    await_new_cluster(machine, upgrade, seconds)
    if upgrade.stage == Stage.SWITCHED:
        upgrade = advance(machine, upgrade, upgrade.at(Stage.COMMITTED), [], [])
    # Once a gateway may have committed, a later timeline is for the gateways to attest.
    if machine.query(f"SELECT EXISTS ({IS_CLOSED})") == [["t"]]:
        machine.query(ATTEST.format(**dataclasses.asdict(upgrade)), "cairn")
        machine.query(passwords_valid_until("infinity"))
    return upgrade


def finish(machine: Machine, upgrade: Upgrade, seconds: float) -> None:
    def check_backup() -> None:
        if not any(backup.system == upgrade.new_system for backup in archive.backups() or []):
            raise Failure("the new version has no backup yet. At the primary, see: journalctl -u cairn-backup")

    advance(machine, upgrade, upgrade.at(Stage.FINISHED), [], [])
    analyze = [f"{PROGRAMS}/postgresql/vacuumdb", f"--host={machine.database}", "--all", "--analyze-only"]
    run(analyze, user="postgres", timeout=None)
    wait(lambda: check_standbys(machine), seconds)
    if machine.backup_interval_seconds:
        wait(check_backup, seconds)
    maintenance.unlock(machine, upgrade.host)
    say(f"The cluster runs PostgreSQL {upgrade.new_major}. On each database host, you can delete {upgrade.old_data(machine)}.")


def go_back(machine: Machine, upgrade: Upgrade) -> None:
    """Works on any database host. No gateway has used the new cluster, so the old directories have every commit."""
    systemctl("stop", f"{UNIT}*")
    if upgrade.stage == Stage.PAUSED:
        config = configuration(machine)
        advance(machine, upgrade, upgrade.at(Stage.CANCELLED), [etcd.is_unchanged(config)], [with_pause(config, False)])
    elif upgrade.stage == Stage.SWITCHED:
        changes = etcd.replace_cluster(upgrade.old_system, sync=upgrade.old_sync)
        advance(machine, upgrade, upgrade.at(Stage.CANCELLED), [], changes)
        systemctl("stop", PATRONI)
    systemctl("start", "--no-block", PATRONI)

    def check() -> None:
        primaries = filter(is_primary, map(machine.member, machine.first_hosts))
        if upgrade.old_system not in [one.get("database_system_identifier") for one in primaries if one.get("replication")]:
            # The new primary may have published its position, timeline and approval once more. No old server could then win.
            if upgrade.old_timeline:
                has_no_leader = etcd.holds(etcd.PATRONI_KEYS + "leader", None)
                deletions = [etcd.delete(etcd.PATRONI_KEYS + name) for name in ("status", "history")]
                if str((gate.record(machine) or {}).get("system")) == upgrade.new_system:
                    deletions.append(etcd.delete(etcd.APPROVAL))
                etcd.transaction(machine, [has_no_leader], deletions)
            raise Failure(f"PostgreSQL {upgrade.old_major} has no primary with a standby. See: journalctl -u {PATRONI}")

    wait(check, PATRONI_SECONDS)
    say(f"The upgrade is cancelled, and the cluster runs PostgreSQL {upgrade.old_major}.")


def cancel(machine: Machine) -> None:
    with maintenance.exclusively(15):
        upgrade = load(machine)
        if upgrade is None or upgrade.stage == Stage.FINISHED:
            raise Failure("no upgrade is running. Only a restore takes a finished one back")
        if upgrade.stage == Stage.COMMITTED:
            raise Failure("the gateways may have used the new version. Finish the upgrade: omit --cancel")
        go_back(machine, upgrade)


def begin(machine: Machine, major: int, needs_backup: bool, seconds: float) -> Upgrade | None:
    """Does everything that needs no pause. Returns `None` if the cluster has this version."""
    old_major = versions.cluster_major(machine)
    if old_major is None:
        raise Failure("the other zones' PostgreSQL is not running. See: patronictl -c /etc/cairn/patroni list")
    if major == old_major:
        return None
    if major < old_major:
        raise Failure(f"the cluster runs PostgreSQL {old_major}, and pg_upgrade cannot go to an earlier version")
    if unsupported := versions.warning("PostgreSQL", str(major)):
        raise Failure(unsupported)
    if needs_backup and not machine.backup_interval_seconds:
        raise Failure("the catalog has no backup. Set one up (docs/operations/clustered-backup.md), or add --without-backup")
    say("Checking the hosts.")
    check_cluster(machine, major)
    check_schema(machine, major)
    wait(lambda: maintenance.lock(machine), 20)
    become_primary(machine)
    wait(lambda: check_standbys(machine), PATRONI_SECONDS, is_quiet=True)
    upgrade = prepare(machine, old_major, major)
    if needs_backup:
        say("Taking a backup.")
        # It fails while cairn-backup takes one.
        wait(lambda: archive.pgbackrest("--type=diff", "backup", timeout=None), seconds)
        if any(backup.is_corrupt for backup in (archive.backups() or [])[-1:]):
            raise Failure("this host's database has corrupt pages. Check its disk, and run the upgrade on another host")
    check_standbys(machine)
    return upgrade


def upgrade_to(machine: Machine, major: int, needs_backup: bool, seconds: float) -> None:
    """cairn-upkeep releases the maintenance lock after a failure, once this host works."""
    with maintenance.exclusively(15):
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        upgrade, planned = load(machine), None
        if upgrade and not upgrade.is_over:
            if major != upgrade.new_major or (upgrade.host != machine.own.name and upgrade.stage != Stage.COMMITTED):
                raise Failure(f"{upgrade.host} has begun an upgrade to {upgrade.new_major}. Repeat it there, or add --cancel")
            if upgrade.stage == Stage.PAUSED:
                go_back(machine, upgrade)
                wait(lambda: check_standbys(machine), seconds)
                wait(lambda: admin("catalog", "status"), PATRONI_SECONDS)
                upgrade = load(machine)
        if upgrade is None or upgrade.is_over:
            planned = begin(machine, major, needs_backup, seconds)
        attempt, began = planned or upgrade, time.monotonic()
        if attempt is None or attempt.is_over:
            say(f"The cluster already runs PostgreSQL {major}.")
            return
        try:
            attempt = admit_gateways(machine, switch(machine, upgrade, planned) if planned else attempt, seconds)
        except BaseException:
            give_up(machine, attempt)
            raise
        say(f"The gateways can use the new version{f', after {time.monotonic() - began:.0f} s' if planned else ''}.")
        finish(machine, attempt, seconds)


def give_up(machine: Machine, attempt: Upgrade) -> None:
    with contextlib.suppress(Failure):
        current = load(machine)
        if current is None or current.new_system != attempt.new_system:
            return
        if current.stage not in (Stage.COMMITTED, Stage.FINISHED):
            say("Cancelling the upgrade.")
            go_back(machine, current)
            return
    say("The upgrade is unfinished, and writes may still wait. Run this command again.")
