"""Upgrades of hosts that a release has installed. xtask takes the release from the name of the test."""

import json
from pathlib import Path

import load
import pytest
from harness import eventually
from machines import WAIT_SECONDS, sh
from three_hosts import (
    ADMIN,
    GENEVA,
    HOSTS,
    PATRONICTL,
    backed_up,
    block,
    copy,
    each,
    follow_steps,
    healthy,
    install,
    new_cluster,
    primary,
    protected,
    start_clients,
    use_binary,
)

RELEASED = "CAIRN_TEST_RELEASED_BINARY"

pytestmark = pytest.mark.usefixtures("empty_hosts")


def test_from_latest() -> None:
    upgrade("the latest release")


def test_from_0_6_0() -> None:
    """The rollback skips the step that disables the promotion gate, and replaces the files before the package."""
    upgrade("0.6.0", finalizes=False)
    use_binary(RELEASED)
    sh(block("init"))
    each(copy)
    with load.running("a rollback in the wrong order"):
        each(lambda host: host.run(block("install")))
        first = primary()
        for host in sorted(HOSTS, key=lambda host: host != first):
            host.run(block("upgrade-cairn").replace("--yes", "--yes --allow-downgrades"))
        healthy()
    each(lambda host: host.run("systemctl is-active cairn-promotion-gate", fails=True))


def test_from_0_5_0() -> None:
    upgrade("0.5.0")


def test_from_0_4_0() -> None:
    """This upgrade also turns on the PROXY protocol, which that release lacks."""
    upgrade("0.4.0")


def upgrade(release: str, *, finalizes: bool = True) -> None:
    install(RELEASED)
    use_binary()
    each(copy)
    with load.running(f"an upgrade from {release}"):
        each(lambda host: host.run(block("upgrade-cairn")))
        sh("sed -i 's/^# load_balancers/load_balancers/' cluster.toml")
        follow_steps()
        assert "send-proxy-v2" in block("haproxy.cfg")
        if finalizes:
            assert json.loads(GENEVA.run(f"{ADMIN} --json upgrade finalize"))["finalized"]
        healthy()
        protected()
        backed_up()
    assert set(each(lambda host: host.run("cairn --version"))) == {sh("cairn --version")}
    assert "The backup is good" in GENEVA.run(block("test-backup"))


def test_from_0_3_0() -> None:
    use_binary(RELEASED)
    new_cluster("")
    each(lambda host: host.run(block("packages") + block("install")))
    # In that release, a Patroni that starts before the third member of etcd waits for ever.
    eventually(
        "etcd has all its members",
        lambda: all(host.run("sudo journalctl -u cairn-etcd | grep 'cluster version.*3.5'") for host in HOSTS),
        WAIT_SECONDS,
    )
    stuck = "if sudo journalctl -u cairn-patroni | grep '404 page'; then sudo systemctl restart cairn-patroni; fi"
    each(lambda host: host.run(stuck))
    start_clients()
    use_binary()
    with load.running("an upgrade from 0.3.0"):
        for host in HOSTS:
            copy(host)
            host.run("sudo apt-get install --yes -o Dpkg::Options::=--force-confold ./cairn_*.deb")
            healthy()
        assert "No backup of the catalog is known" in GENEVA.run(block("check"), fails=True)
        Path("cluster.toml").write_text(block("cluster.toml") + block("backup-path.toml"))
        follow_steps()
        GENEVA.run(f"{ADMIN} upgrade finalize")
        backed_up()
    assert "member_slots_ttl: 30d" in GENEVA.run(f"{PATRONICTL} show-config")
