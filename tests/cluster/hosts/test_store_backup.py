"""The gateways' backup of the whole store, and its restore on empty hosts."""

import json
import re
from pathlib import Path

import load
import machines
import pytest
from harness import client
from machines import WORKSTATION, sh
from three_hosts import (
    ADMIN,
    GENEVA,
    GLAND,
    HOSTS,
    LUCERNE,
    block,
    catalog,
    each,
    new_cluster,
    start_clients,
    start_outside_store,
    use_binary,
)


def install(settings: str) -> None:
    new_cluster(settings)
    each(lambda host: host.run(block("packages")))
    each(lambda host: host.run(block("install")), [GENEVA, GLAND])
    LUCERNE.run(block("install"))


@pytest.mark.usefixtures("empty_hosts")
def test_lost_hosts() -> None:
    """The store is backed up to the shared directory. The restored one backs up to a bucket."""
    use_binary()
    hosts = block("cluster.toml")
    install(block("backup-path.toml") + block("store-schedule.toml"))
    start_clients()
    s3 = load.client()
    for _ in range(20):
        load.put(s3)
    key = json.loads(GENEVA.run(f"{ADMIN} --json key create --bucket {load.BUCKET} 2>/dev/null"))
    # The first command may only wait for a run that began before the writes.
    GENEVA.run_until_success(block("back-up-store"))
    GLAND.run(block("back-up-store"))
    assert GENEVA.run("sudo stat -c '%U %a' /mnt/backup/store").split() == ["cairn", "700"]

    machines.cut_power(HOSTS)
    sh("cp cluster/secrets/master-key master.key; rm -r cluster hosts/share/cairn-*")
    Path("cluster.toml").write_text(hosts)
    sh(block("supply-master-key"))
    install(start_outside_store() + block("store-schedule.toml") + block("restore-from.toml"))
    each(lambda host: host.run(block("wait-for-restore").replace("24h", "4m")))
    old_key = (key["accessKeyId"], key["secretAccessKey"])
    s3 = client(f"https://{WORKSTATION}", attempts=5, key=old_key, ca="cluster/client/ca.crt")
    for name in load.acknowledged():
        load.check(s3, name)

    reviewed = re.search(r"cairn admin catalog reviewed .*", GENEVA.run(block("backup-status")))
    assert reviewed, "a restored store awaits a review"
    GENEVA.run(f"sudo {reviewed[0]}")
    assert not catalog(GENEVA)["mayLack"]
    GLAND.run_until_success(block("back-up-store"))
    assert GLAND.run("sudo stat -c '%U:%G %a' /etc/cairn/gateway/backup-credentials").split() == ["root:cairn", "640"]
