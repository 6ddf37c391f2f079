"""Upgrades of hosts that a release has installed. xtask takes the release from the name of the test."""

import json

import load
import pytest
from machines import sh
from three_hosts import ADMIN, GENEVA, HOSTS, backed_up, block, copy, each, follow_steps, healthy, install, protected, use_binary

RELEASED = "CAIRN_TEST_RELEASED_BINARY"

pytestmark = pytest.mark.usefixtures("empty_hosts")


def test_from_latest() -> None:
    """The hosts are upgraded, rolled back, and upgraded again."""
    install(RELEASED)
    use_binary()
    with load.running("an upgrade"):
        replace_release()
    for host in HOSTS:
        host.run("! systemctl cat cairn-patroni cairn-promotion-gate | grep promotion-gate.sh")
        host.run(block("install"))
        assert host.run("sudo ls /etc/cairn/promotion-gate").split() == ["pg_basebackup", "pg_rewind"]
    use_binary(RELEASED)
    with load.running("a rollback"):
        replace_release()
    use_binary()
    with load.running("another upgrade"):
        replace_release()
        assert json.loads(GENEVA.run(f"{ADMIN} --json upgrade finalize-format --apply"))["finalized"]
        healthy()
        backed_up()
    assert "The backup is good" in GENEVA.run(block("test-backup"))


def replace_release() -> None:
    """Each restart of the primary's host needs an election, so every mixture of the two releases has one."""
    each(copy)
    each(lambda host: host.run(block("upgrade-cairn").replace("--yes", "--yes --allow-downgrades")))
    follow_steps()
    healthy()
    protected()
    assert set(each(lambda host: host.run("cairn --version"))) == {sh("cairn --version")}
