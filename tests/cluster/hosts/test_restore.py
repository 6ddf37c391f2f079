"""Restores of the catalog, the reviews that follow them, and the other recoveries from a permanent loss."""

import time
from pathlib import Path

import load
import machines
import pytest
import recoveries
from three_hosts import (
    DATABASE,
    GENEVA,
    LUCERNE,
    backed_up,
    block,
    boot,
    each,
    follow_steps,
    healthy,
    old_directories,
    others,
    primary,
    restore,
    review,
    start_outside_store,
)


@pytest.mark.usefixtures("store")
def test_restore_to_a_time() -> None:
    """The administrator goes back too far, and tries again. One host is off meanwhile, with the newest old catalog."""
    s3, times, keys = load.client(), [], []
    for _ in range(3):
        keys.append(load.put(s3))
        time.sleep(2)
        times.append(int(time.time()))
        time.sleep(2)
    backed_up()
    off = primary()
    one, other = others(off)
    assert "Nothing was changed" in one.run("sudo cairn-host restore-catalog --yes", fails=True)
    before = old_directories(off)
    machines.cut_power([off])
    each(lambda host: host.run(block("stop-catalog")), [one, other])
    assert "--powered-off" in one.run("sudo cairn-host restore-catalog --yes", fails=True)
    restore(one, f"--time @{times[0]} --powered-off {off.name}")
    assert load.present() & set(keys) == {keys[0]}
    boot(off)
    primary()
    assert len(old_directories(off)) == len(before) + 1 and load.present() & set(keys) == {keys[0]}
    each(lambda host: host.run(block("stop-catalog")))
    # After a power cut, the lock of the socket can name a process that has got the old server's ID.
    one.run("sudo systemd-run --uid=postgres --unit=unrelated sleep 900")
    one.run(f"sudo systemctl show --value -p MainPID unrelated | sudo -u postgres tee {DATABASE}/.s.PGSQL.5432.lock")
    reviewed = restore(other, f"--time '{time.strftime('%F %T UTC', time.gmtime(times[1]))}'")
    assert load.present() & set(keys) == set(keys[:2])
    load.forget({keys[2]})
    review(other, reviewed)
    healthy()


@pytest.mark.usefixtures("store")
def test_lost_catalog() -> None:
    """All three copies are destroyed under load, and the backup is in an outside bucket."""
    bucket = start_outside_store()
    Path("cluster.toml").write_text(block("cluster.toml").split("[backup]")[0] + bucket)
    with load.running("a change of the repository"):
        follow_steps()
        backed_up()
    with load.running("the loss of the catalog", may_fail=True):
        time.sleep(70)
        each(lambda host: host.run(f"sudo systemctl kill -s STOP cairn-patroni; sudo sh -c 'rm -r {DATABASE}/data*'"))
        destroyed = time.time()
        each(lambda host: host.run("sudo systemctl kill -s KILL cairn-patroni; sudo systemctl stop cairn"))
    each(lambda host: host.run(block("stop-catalog")))
    reviewed = restore(LUCERNE)
    assert each(old_directories) == [[], [], []]
    times = load.acknowledged()
    lost = set(times) - load.present()
    age = destroyed - min((times[key] for key in lost), default=destroyed)
    print(f"measured: {load.verify(destroyed - 60)} objects restored; the oldest lost write was {age:.0f} s old", flush=True)
    load.forget(lost)
    review(LUCERNE, reviewed)
    healthy()
    backed_up()
    assert "The backup is good" in GENEVA.run(block("test-backup"))


@pytest.mark.timeout(2400)
@pytest.mark.usefixtures("empty_hosts")
def test_recoveries() -> None:
    """One installation goes through the page on recovery. Every object is compared after each step."""
    recoveries.install()
    recoveries.lose_a_data_disk()
    recoveries.lose_the_primarys_database_disk()
    recoveries.lose_a_datacentre()
    recoveries.prove_the_backup()
    recoveries.lose_the_catalog()
    recoveries.lose_two_first_hosts()
