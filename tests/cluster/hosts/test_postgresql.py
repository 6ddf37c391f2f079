"""The upgrade from PostgreSQL 17 to 18 under load, and life with the new version."""

import subprocess
import time

import load
import machines
import pytest
from harness import eventually
from machines import POSTGRESQL_18, WAIT_SECONDS, Host
from three_hosts import (
    DATABASE,
    GENEVA,
    GLAND,
    LUCERNE,
    PATRONICTL,
    backed_up,
    block,
    boot,
    catalog,
    copy,
    each,
    healthy,
    others,
    primary,
    protected,
    restore,
    sql,
)

pytestmark = pytest.mark.usefixtures("store")


def install_18(host: Host) -> None:
    host.run(f"sudo ln -sfn {POSTGRESQL_18} /usr/lib/postgresql/18")


def prepare_for_18() -> None:
    """Debian's 17.12 gives each column the option `pg_attver`, which conda-forge's older 18.6 rejects."""
    each(install_18)
    statement = "UPDATE pg_attribute SET attoptions = NULL WHERE attoptions IS NOT NULL"
    primary().run(f"cd /; sudo -u postgres psql -h {DATABASE} -c '{statement}' cairn")


def check_runs(major: int, may_lack: bool = False) -> None:
    primary()
    assert each(lambda host: int(sql(host, "SHOW server_version_num")) // 10000) == [major] * 3
    assert eventually("the catalog has a status", lambda: catalog(GENEVA), WAIT_SECONDS)["mayLack"] == may_lack
    if not may_lack:
        protected()
    load.verify()


def upgrade(host: Host) -> None:
    output = host.run(block("upgrade-major"))
    print(output, flush=True)
    assert "The cluster runs PostgreSQL 18" in output


def cut_power_at(host: Host, message: str) -> None:
    with subprocess.Popen(host.ssh(block("upgrade-major")), stdout=subprocess.PIPE, text=True) as process:
        assert any(message in line for line in process.stdout), f"the command has ended before {message!r}"
        machines.cut_power([host])
        process.kill()


@pytest.mark.timeout(2400)
def test_major_upgrade() -> None:
    """A backup of each version is then restored. The first restore follows the WAL across a failover."""
    each(install_18, [GENEVA, GLAND])
    assert "lucerne-1: PostgreSQL 18 is not installed" in GENEVA.run(block("upgrade-major"), fails=True)
    assert "cannot go to an earlier version" in GENEVA.run("sudo cairn-host upgrade-postgresql 16", fails=True)
    install_18(LUCERNE)
    output = GENEVA.run(block("upgrade-major"), fails=True)
    assert "PostgreSQL 18 rejects the schema" in output and "Stopping" not in output, output
    prepare_for_18()
    before, kept = int(time.time()), set(load.acknowledged())
    with load.running("the upgrade of PostgreSQL"):
        upgrade(others(primary())[0])
    check_runs(18)
    assert "already runs PostgreSQL 18" in GLAND.run(block("upgrade-major"))
    restore_across_a_failover(18)
    each(lambda host: host.run(block("stop-catalog")))
    restore(GLAND, f"--time @{before}")
    load.forget(set(load.acknowledged()) - kept)
    check_runs(17, may_lack=True)
    backed_up()


def restore_across_a_failover(major: int) -> None:
    old, backups = primary(), "sudo cairn-host pgbackrest info | grep 'backup: '"
    taken, new = old.run(backups), others(old)[0]
    with load.running("a failover"):
        machines.cut_power([old])
        eventually(
            "there is a new primary", lambda: catalog(new).get("primary", {}).get("host") not in (None, old.address), WAIT_SECONDS
        )
        boot(old)
        healthy()
    backed_up()
    assert old.run(backups) == taken, "the restore would start on the new timeline"
    each(lambda host: host.run(block("stop-catalog")))
    restore(new)
    check_runs(major, may_lack=True)


def test_restore_across_timelines() -> None:
    restore_across_a_failover(17)


@pytest.mark.timeout(2400)
def test_interrupted_upgrade() -> None:
    """The host loses its power before and after the switch. Another cancels the upgrade, or the same command finishes it."""
    prepare_for_18()
    with load.running("a cancelled upgrade", may_fail=True):
        host = primary()
        cut_power_at(host, "The standbys are copying")
        other = others(host)[0]
        assert "Repeat it there, or add --cancel" in other.run(block("upgrade-major"), fails=True)
        assert "the cluster runs PostgreSQL 17" in other.run("sudo cairn-host upgrade-postgresql --cancel")
        eventually("the catalog has a status", lambda: catalog(other), WAIT_SECONDS)
        load.put(load.client())
        boot(host)
    check_runs(17)
    with load.running("an upgrade with two power cuts", may_fail=True):
        for message in ("Running pg_upgrade", "The standbys are copying"):
            cut_power_at(host, message)
            boot(host)
        upgrade(host)
    check_runs(18)
    backed_up()
    assert "The backup is good" in other.run(block("test-backup"))


def invalidate_a_slot(first: Host) -> None:
    """The log has the evidence, because the slot can be dropped at any moment."""
    count = "sudo journalctl -u cairn-patroni | grep -c 'invalidating obsolete replication slot' || true"
    before = int(first.run(count))
    eventually(
        "a slot is invalidated",
        lambda: sql(first, "SELECT pg_switch_wal(); CHECKPOINT") and int(first.run(count)) > before,
        WAIT_SECONDS,
        interval_max=1,
    )


@pytest.mark.timeout(2400)
def test_rejoin_with_18() -> None:
    """A reinstalled host takes the cluster's version, and rejoins although its replication slot was invalidated.
    Patroni 4.0.7 drops the slot of a missing host itself, so only a standby that runs depends on `cairn-upkeep`."""
    prepare_for_18()
    first = primary()
    first.run(block("upgrade-major"))
    first.run(f"{PATRONICTL} edit-config --force -p max_slot_wal_keep_size=64MB -p wal_keep_size=16MB")
    host = others(first)[0]
    with load.running("a reinstallation with PostgreSQL 18"):
        machines.cut_power([host])
        host.erase(with_disks=False)
        boot(host)
        copy(host)
        host.run(block("packages"))
        invalidate_a_slot(first)
        assert "the cluster's PostgreSQL 18 is not installed" in host.run(block("rejoin"), fails=True)
        install_18(host)
        host.run(block("rejoin"))
        healthy()
    with load.running("a standby that falls behind"):
        host.run("sudo pkill -STOP -u postgres -f walreceiver")
        invalidate_a_slot(first)
        host.run("sudo pkill -CONT -u postgres -f walreceiver")
        healthy()
    first.run("sudo journalctl -u cairn-upkeep | grep 'Dropped the invalidated replication slot'")
    check_runs(18)
