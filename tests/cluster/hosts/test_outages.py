"""Hosts lose their network, their system or their power under load, and rejoin."""

import time

import load
import machines
import pytest
from harness import eventually
from machines import WAIT_SECONDS, WORKSTATION, sh
from three_hosts import (
    ADMIN,
    GENEVA,
    HOSTS,
    PATRONICTL,
    block,
    boot,
    catalog,
    copy,
    healthy,
    old_directories,
    others,
    primary,
    protected,
    sql,
)

pytestmark = pytest.mark.usefixtures("store")


def test_partition() -> None:
    """The old primary has WAL that the others lack."""
    with load.running("a partition of the primary"):
        old = primary()
        old.connect(False)
        eventually(
            "there is a new primary",
            lambda: catalog(others(old)[0]).get("primary", {}).get("host") not in (None, old.address),
            WAIT_SECONDS,
        )
        time.sleep(30)
        old.connect(True)
        healthy()
    assert not any(name.endswith("stuck") for name in old_directories(old))
    journal = primary().run("sudo journalctl -u cairn-patroni")
    assert "host.key` exited with 0" in journal and "Cannot read the leader lock" not in journal


def test_long_outage() -> None:
    """A standby misses more WAL than is kept."""
    first = primary()
    away = others(first)[0]
    assert "member_slots_ttl: 30d" in first.run(f"{PATRONICTL} show-config")
    first.run(f"{PATRONICTL} edit-config --force -p max_slot_wal_keep_size=64MB -p wal_keep_size=16MB")
    with load.running("a standby that misses more WAL than is kept"):
        machines.cut_power([away])
        oldest = "SELECT min(name) FROM pg_ls_waldir() WHERE length(name) = 24 AND name LIKE "
        oldest += "left(pg_walfile_name(pg_current_wal_lsn()), 8) || '%'"
        needed = sql(first, "SELECT pg_walfile_name(pg_current_wal_lsn())")
        eventually(
            "the needed WAL is gone",
            lambda: sql(first, "SELECT pg_switch_wal(); CHECKPOINT") and sql(first, oldest) > needed,
            WAIT_SECONDS,
            interval_max=1,
        )
        # While a review is pending, the old directory stays where it is.
        first.run(f"{ADMIN} catalog restored")
        boot(away)
        away.run_until_success("sudo journalctl -u cairn-upkeep | grep 'the catalog needs a review'")
        assert old_directories(away) == []
        first.run(f"{ADMIN} catalog reviewed {catalog(first)['generation']}")
        healthy()
    assert len(old_directories(away)) == 1
    eventually(
        "both standbys stream",
        lambda: sql(first, "SELECT count(*) FROM pg_replication_slots WHERE active AND wal_status <> 'lost'") == "2",
        WAIT_SECONDS,
    )
    first.run(f"{PATRONICTL} edit-config --force -p max_slot_wal_keep_size=4GB -p wal_keep_size=256MB")


def test_reinstallation() -> None:
    with load.running("the reinstallation of a database host"):
        host = primary()
        machines.cut_power([host])
        host.erase(with_disks=False)
        boot(host)
        copy(host)
        host.run(block("packages"))
        assert "add --rejoin" in host.run(block("install"), fails=True)
        assert "Replaced the etcd member" in host.run(block("rejoin"))
        assert "its member stays" in host.run(block("rejoin"))
        healthy()
        host.run_until_success(f"{ADMIN} zone can-stop {others(host)[0].zone}")


def test_power_cut() -> None:
    with load.running("a power cut of all three", may_fail=True):
        time.sleep(5)
        machines.cut_power(HOSTS)
        began = time.monotonic()
        for host in HOSTS:
            host.power_on()
    eventually(
        "a gateway is ready",
        lambda: sh(f"curl --fail --include --cacert cluster/client/ca.crt https://{WORKSTATION}/minio/health/ready"),
        WAIT_SECONDS,
        interval_max=1,
    )
    load.put(load.client())
    print(f"measured: the first write succeeded {time.monotonic() - began:.0f} s after the power returned", flush=True)
    healthy()
    # No gateway has outlived the cut, but the gate has approved every promotion.
    protected()
    status = catalog(GENEVA)
    assert status["generation"] == status["reviewed"] and not status["mayLack"], status
