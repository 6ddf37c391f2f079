"""Planned work on the hosts under load."""

import subprocess

import load
import pytest
from harness import eventually
from machines import WAIT_SECONDS, Host
from three_hosts import ADMIN, GLAND, PATRONICTL, block, copy, each, healthy, others, primary, protected, use_binary

pytestmark = pytest.mark.usefixtures("store")


def test_reboots() -> None:
    """All three are told at once, and take turns."""

    def reboot(host: Host) -> None:
        init = host.init()
        output = subprocess.run(host.ssh(block("reboot")), capture_output=True, text=True).stdout
        assert "Rebooting" in output, output
        eventually("the host has rebooted", lambda: host.init() not in (None, init), WAIT_SECONDS)
        host.run_until_success("sudo journalctl -u cairn-upkeep | grep 'maintenance of this host has ended'")

    with load.running("a reboot of each host"):
        each(reboot)
        healthy()


def test_upgrades() -> None:
    use_binary(suffix="+1")
    each(copy)
    with load.running("an upgrade of Cairn"):
        each(lambda host: host.run(block("upgrade-cairn")))
    with load.running("upgrades of SeaweedFS and PostgreSQL"):
        assert "Moving the PostgreSQL primary" in primary().run(block("upgrade-postgresql"))
        GLAND.run(block("upgrade-seaweedfs"))
        assert "false exited with 1" in GLAND.run("sudo cairn-host maintain false", fails=True)
        healthy()


def test_promotion_gate() -> None:
    """A switchover is approved. A disabled gate stops the store, and keeps install.sh from changing a host."""
    old = primary()
    assert old.run("systemd-analyze verify /etc/systemd/system/cairn*.service") == ""
    new = others(old)[0]
    with load.running("an approved switchover"):
        old.run(f"{PATRONICTL} switchover --force --candidate {new.name}")
        assert protected() == new
    old.run("sudo cairn promotion-gate disable /etc/cairn/patroni")
    eventually("the store is degraded", lambda: "promotion-gate enable" in new.run(block("check"), fails=True), WAIT_SECONDS)
    assert "the promotion gate is disabled" in old.run(block("install"), fails=True)
    old.run("sudo cairn promotion-gate enable /etc/cairn/patroni")
    assert protected() == new


def test_can_stop() -> None:
    """Each part alone says no. The zone that has the fault can still stop."""
    first = primary()
    faulty, other = others(first)
    reasons = {"cairn-etcd": "etcd members", "cairn-patroni": "PostgreSQL servers", "cairn-master": "not healthy"}
    for unit, reason in reasons.items():
        first.run_until_success(f"{ADMIN} zone can-stop {other.zone}")
        faulty.run(f"sudo systemctl stop {unit}")
        eventually(
            "the command names the faulty unit",
            lambda reason=reason: reason in first.run(f"{ADMIN} zone can-stop {other.zone}", fails=True),
            30,
        )
        assert "Nothing was stopped" in other.run("sudo cairn-host restart --timeout 1s", fails=True)
        first.run_until_success(f"{ADMIN} zone can-stop {faulty.zone}", 60)
        faulty.run(f"sudo systemctl start {unit}")
    healthy()
