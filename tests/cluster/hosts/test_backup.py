"""The backup of the catalog under load: an outage of its repository, and its test."""

import re
import time

import load
import pytest
from harness import eventually
from machines import WAIT_SECONDS, sh
from three_hosts import GLAND, backed_up, block, catalog, healthy, primary, restorable_to, sql

pytestmark = pytest.mark.usefixtures("store")


def test_dead_repository() -> None:
    """WAL is dropped before it fills the disk. The report never covers the gap."""
    backed_up()
    first = primary()
    limit = "/etc/cairn/backup/conf.d/wal-limit.conf"
    first.run(f"sudo cp {limit} limit; sudo sed -i 's/=.*/=48MiB/' {limit}")
    with load.running("a dead repository"):
        sh("chmod 0 hosts/share")
        died = time.time()
        for _ in range(8):
            sql(first, "SELECT pg_switch_wal()")
            time.sleep(1)
        eventually(
            "PostgreSQL has released the WAL",
            lambda: int(sql(first, "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'")) <= 4,
            WAIT_SECONDS,
        )
        assert restorable_to(first) <= died
        first.run(f"sudo cp limit {limit}")
        sh("chmod 755 hosts/share")
        backed_up()
    first.run("sudo journalctl -u cairn-backup | grep 'because the repository lacks the WAL segment'")


def test_backup_test() -> None:
    """The test's recovery follows the WAL to a later timeline, and adds no timeline to the repository."""
    assert "Moving the PostgreSQL primary" in primary().run("sudo cairn-host maintain true")
    healthy()
    backed_up()
    files = "find hosts/share -name '*.history' | sort"
    before = sh(files)
    assert re.search(r"/[0-9A-F]{8}\.history", before), f"the repository has only the first timeline: {before}"
    with load.running("a test of the backup"):
        assert "The backup is good" in GLAND.run(block("test-backup"))
    assert sh(files) == before and not catalog(GLAND)["mayLack"]
    assert GLAND.run("ls -d /var/lib/cairn-backup-test* 2>/dev/null || true") == ""
