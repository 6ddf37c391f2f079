"""The steps of install.sh that talk to other hosts."""

from __future__ import annotations

import contextlib
import re
import subprocess
from pathlib import Path

import archive
import etcd
import gate
import restore
import rotation
import versions
from machine import (
    ETC,
    GATEWAY,
    PATRONI,
    PROGRAMS,
    STDERR,
    Failure,
    Machine,
    Tools,
    Unreachable,
    admin,
    is_primary,
    patroni_processes,
    run,
    say,
    state_of,
    sync,
    systemctl,
    wait,
)

START_SECONDS = 120
# A gateway that cannot open the backup to restore exits within this time.
RESTORE_START_SECONDS = 40


def check_before(machine: Machine, found: dict[str, str], default: Path, restores: bool = False) -> None:
    """Checks the programs' versions and the order of a rotation. Prints the directory of the PostgreSQL that this host needs."""
    cases, problems = [], []
    if machine.own.database:
        major = None
        # A new cluster has no etcd yet.
        with contextlib.suppress(Failure):
            major = versions.needed_major(machine)
        try:
            programs = versions.programs_of(major) if major and major != versions.major_in(default) else default
        except Failure as failure:
            raise Failure(f"the cluster's {failure}") from None
        say(str(programs))
        found = {**found, "PostgreSQL": str(versions.major_in(programs))}
        cases.append(f"PostgreSQL {found['PostgreSQL']}")
    backup = machine.etc / "backup/pgbackrest.conf"
    if backup.exists() and re.search(r"^repo1-s3-bucket=.*\.", backup.read_text(), re.M):
        cases.append(versions.DOTTED_BUCKET)
    for program, version in found.items():
        if problem := versions.problem(program, version, cases):
            problems.append(problem)
        elif warning := versions.warning(program, version):
            say(f"warning: {warning}.", STDERR)
    if problems:
        raise Failure(". ".join([*problems, "See docs/reference/versions.md"]))
    rotation.check_order(machine)
    if restores:
        etcd.check_can_reset(machine)
    else:
        gate.check_is_enabled(machine)


def prepare_restore(machine: Machine) -> None:
    """Stops every service that could carry the state of the old etcd into the new one. Without a backup, it stops none."""
    if not archive.backups():
        raise Failure("the repository has no backup, so --restore has stopped nothing. See: sudo cairn-host pgbackrest info")
    systemctl("stop", GATEWAY, PATRONI, "cairn-promotion-gate")
    if etcd.own_member_works(machine):
        say("etcd works on this host, so its member stays.")
        return
    (machine.etc / restore.AWAITED_FILE).touch()
    sync(machine.etc)
    etcd.reset(machine)


def check_majority(machine: Machine) -> None:
    """A member without a majority does not respond. One that rejects this host's certificate is an error of its own."""
    running = 0
    for host in machine.first_hosts:
        with contextlib.suppress(Unreachable):
            running += etcd.is_formed(machine, host)
    if running < 2:
        raise Unreachable("etcd needs its other members")


def check_started(machine: Machine, has_gateway: bool, may_restore: bool) -> None:
    """Fails unless this host works, or only waits for other hosts or for the restore of the store."""
    if machine.own.database and machine.backup_interval_seconds:
        archive.backups()
    try:
        wait(lambda: check_majority(machine), 8)
    except Unreachable:
        say("This host waits for the database hosts of the other zones. If they are installed, open the ports between them.")
        return
    tools = Tools()
    wait(lambda: check_database(machine, tools), START_SECONDS)
    if has_gateway and any(machine.member(host).get("replication") for host in machine.first_hosts):
        check_gateway(may_restore)


def gateway_process() -> int:
    return int(run(["systemctl", "show", "--value", "--property=MainPID", GATEWAY]))


def check_gateway(may_restore: bool) -> None:
    """A restore can take hours, so its gateways only have to keep running."""
    process = gateway_process()
    try:
        wait(lambda: admin("catalog", "status"), RESTORE_START_SECONDS if may_restore else START_SECONDS)
    except Failure as failure:
        if not (may_restore and process and process == gateway_process()):
            raise Failure(f"the gateway cannot use the catalog: {failure}. See: journalctl -u {GATEWAY}") from None
        say(f"The gateway serves once the backup is restored. Do not stop a gateway until then. See: journalctl -u {GATEWAY}")


def check_database(machine: Machine, tools: Tools) -> None:
    name = etcd.get(machine, etcd.PATRONI_KEYS + "leader")
    leader = next((host for host in machine.first_hosts if host.name == name), None)
    if leader and not is_primary(machine.member(leader)):
        raise Failure(f"{name} is the leader, but its Patroni does not report a primary on port 8008")
    if not machine.own.database or leader == machine.own:
        return
    is_running = state_of(PATRONI) == "active" and bool(machine.member(machine.own))
    if leader:
        works = machine.is_following() or tools.are_working(patroni_processes())
    else:
        # A cluster that has been created and has no leader waits for another host, or for a restore.
        works = bool(etcd.get(machine, etcd.PATRONI_KEYS + "initialize"))
    if not (is_running and works):
        raise Failure(f"PostgreSQL does not run as a member of the cluster. See: journalctl -u {PATRONI}")


def weed_shell(machine: Machine, command: str) -> str:
    shell = [str(PROGRAMS / "weed"), "-logtostderr=true", "shell", f"-master={machine.own.address}:9333"]
    try:
        done = subprocess.run(shell, input=command, capture_output=True, text=True, cwd=ETC / "seaweedfs", timeout=30)
    except subprocess.TimeoutExpired:
        raise Failure("the SeaweedFS master does not respond. See: journalctl -u cairn-master") from None
    if done.returncode != 0:
        raise Failure(f"weed shell failed: {done.stderr.strip()[-1000:]}")
    return done.stdout


def resume_volume_growth(machine: Machine) -> None:
    """A recent master that has lost its state creates no volumes, because it could reuse the number of an offline one."""
    expected = sum(host.disks for host in machine.hosts if host.zone == machine.own.zone)

    def check() -> None:
        # volume.list omits a server that has no volume yet.
        count = re.search(r"\* volume servers (\d+)", weed_shell(machine, "cluster.ps\n"))
        found = int(count[1]) if count else 0
        if found < expected:
            raise Failure(f"the SeaweedFS master has {found} of the {expected} volume servers of {machine.own.zone}")

    wait(check, START_SECONDS)
    if "volume.growth.resume" in weed_shell(machine, "help\n"):
        weed_shell(machine, "lock\nvolume.growth.resume\nunlock\n")
    say(f"The SeaweedFS master has all {expected} volume servers of {machine.own.zone}.")
