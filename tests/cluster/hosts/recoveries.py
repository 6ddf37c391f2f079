"""The losses of docs/operations/recover-hosts.md. Each step needs a healthy store, and recovers with the page's commands."""

import re
import time
from pathlib import Path

import load
import machines
import three_hosts
from harness import eventually
from machines import WAIT_SECONDS, Host
from three_hosts import (
    ADMIN,
    GENEVA,
    GLAND,
    HOSTS,
    LUCERNE,
    backed_up,
    block,
    boot,
    catalog,
    copy,
    database,
    each,
    old_directories,
    others,
    primary,
    protected,
    restore,
    review,
)

DATA_DISK, DATABASE_DISK = "disk2", "disk3"


def expect(pattern: str, output: str) -> None:
    assert re.search(pattern, output), f"{pattern!r} is not in:\n{output}"


def write(count: int = 20) -> None:
    s3 = load.client()
    for _ in range(count):
        load.put(s3)


def compare(loss: str, began: float) -> None:
    """A client can read from two zones, so only the audit shows that the third has its copies again."""
    seconds = time.monotonic() - began
    GLAND.run(f"{ADMIN} data-audit start --settle 2s")
    print(f"measured: {loss}: recovered in {seconds:.0f} s, {load.verify()} objects compared", flush=True)


def check_result(recovered: Host) -> None:
    recovered.run_until_success(block("check-result").replace("gland", others(recovered)[0].zone))


def reinstall(host: Host) -> None:
    boot(host)
    copy(host)
    host.run(block("packages"))


def install() -> None:
    """PostgreSQL gets a disk of its own."""
    Path("cluster.toml").write_text(block("cluster.toml").replace("disks =", f'database = "/mnt/{DATABASE_DISK}"\ndisks ='))
    three_hosts.install()
    protected()
    write(60)


def lose_a_data_disk() -> None:
    host = max(HOSTS, key=lambda host: int(host.run(f"sudo du -s /mnt/{DATA_DISK}").split()[0]))
    with load.running("a failed data disk"):
        host.break_disk(DATA_DISK)
        load.verify()
        host.run(block("unmount-disk"))
        expect("no disk is mounted", host.run(block("preview-disk"), fails=True))
        host.mount_new_disk(DATA_DISK)
        began = time.monotonic()
        preview = host.run(block("preview-disk"))
        expect(r"runs without these volumes(.|\n)*Unreadable: +none\nUnder-replicated.* chunks?\n", preview)
        expect("Abandoned these volumes(.|\n)*fully replicated", host.run(block("replace-disk")))
    check_result(host)
    compare("a data disk", began)


def lose_the_primarys_database_disk() -> None:
    host = protected()
    with load.running("a failed database disk"):
        host.break_disk(DATABASE_DISK)
        host.run(block("unmount-disk").replace(DATA_DISK, DATABASE_DISK))
        host.mount_new_disk(DATABASE_DISK)
        eventually(
            "there is a new primary",
            lambda: catalog(host).get("primary", {}).get("host") not in (None, host.address),
            WAIT_SECONDS,
        )
        eventually("the catalog needs no review", lambda: not catalog(host)["mayLack"], WAIT_SECONDS)
        began = time.monotonic()
        expect("PostgreSQL follows the primary", host.run(block("replace-database-disk")))
    check_result(host)
    assert protected() != host
    compare("a database disk", began)


def lose_a_datacentre() -> None:
    with load.running("a lost datacentre"):
        machines.cut_power([GENEVA])
        GENEVA.erase(with_disks=True)
        write()
    reinstall(GENEVA)
    began = time.monotonic()
    expect("Replaced the etcd member", GENEVA.run(block("rejoin-host")))
    expect(r"the whole zone:\nUnreadable: +none", GENEVA.run(block("preview-zone")))
    expect("is rebuilding the whole zone(.|\n)*fully replicated", GENEVA.run(block("replace-zone")))
    check_result(GENEVA)
    compare("a datacentre", began)


def prove_the_backup() -> None:
    backed_up()
    before, began = catalog(GENEVA), time.monotonic()
    expect("The backup is good", GENEVA.run(block("test-backup")))
    print(f"measured: the test of the backup took {time.monotonic() - began:.0f} s", flush=True)
    after = catalog(GENEVA)
    assert all(after[field] == before[field] for field in ("primary", "generation", "mayLack", "zonesDiffer")), (before, after)


def lose_the_catalog() -> None:
    """The backup must have every object already."""
    each(lambda host: host.run(f"sudo systemctl kill -s STOP cairn-patroni; sudo sh -c 'rm -r {database()}/data*'"))
    each(lambda host: host.run("sudo systemctl kill -s KILL cairn-patroni"))
    began = time.monotonic()
    each(lambda host: host.run(block("stop-catalog")))
    review(LUCERNE, restore(LUCERNE))
    write()
    compare("the catalog", began)


def lose_two_first_hosts() -> None:
    """The primary and a standby lose their systems and their databases. Their data disks survive."""
    backed_up()
    old = primary()
    other, survivor = others(old)
    lost = [old, other]
    machines.cut_power(lost)
    for host in lost:
        host.erase(with_disks=False)
        host.erase_disk(DATABASE_DISK)
    each(reinstall, lost)
    copy(survivor)
    expect(f"{survivor.name} still runs a member(.|\n)*Nothing was changed", old.run(block("prepare-restore"), fails=True))
    began = time.monotonic()
    survivor.run(block("prepare-restore"))
    each(lambda host: host.run(block("prepare-restore")), lost)
    review(old, restore(old))
    assert any(name.endswith("-replaced") for name in old_directories(survivor))
    check_result(old)
    write()
    compare("two database hosts", began)
    backed_up()
