"""A cluster without a record of approvals gets one, and loses no commit on the way (P14)."""

import shutil

import pytest
from harness import Machine, eventually
from members import Member, PatroniCluster
from store import Store


def lose(*members: Member) -> None:
    for step in (Member.freeze, Member.lose, Member.expire):
        for member in members:
            step(member)


class FirstRecord(Machine):
    def test_the_first_primary_dies_before_any_standby_has_copied_it(self) -> None:
        cluster = PatroniCluster(self, start=False)
        geneva, gland, lucerne = cluster.members
        geneva.bootstrap()
        geneva.sql("CREATE TABLE committed ()", commit="local")
        lose(geneva)
        del lucerne.config["tags"]["cairn_gate"]
        for member in (gland, lucerne, geneva):
            member.start()
        assert cluster.wait_until_healthy() is geneva
        cluster.wait_for_problem(geneva, "lucerne lacks the Patroni tag")
        assert not cluster.record()
        lucerne.config["tags"]["cairn_gate"] = True
        lucerne.reload()
        cluster.wait_for_exclusions()
        assert cluster.approved() == ("geneva", 2)
        assert gland.sql("SELECT count(*) FROM committed") == "0"

    def test_the_record_is_lost_with_the_primary(self) -> None:
        cluster = PatroniCluster(self)
        geneva, gland, lucerne = cluster.members
        geneva.proxy.stall(gland.name)
        geneva.sql("CREATE TABLE committed ()")
        geneva.lose()
        cluster.etcd.delete("cairn-approval")
        geneva.expire()
        assert cluster.wait_until_healthy(gland, lucerne) is lucerne
        cluster.wait_for_exclusions("geneva")
        assert cluster.approved() == ("lucerne", 2)
        assert gland.sql("SELECT count(*) FROM committed") == "0"

        # Its crash recovery writes WAL that the new primary lacks, and an excluded server is never rewound.
        geneva.start()
        cluster.wait_for_exclusions()
        assert cluster.wait_until_healthy() is lucerne
        (old,) = geneva.home.glob("data.old-*-excluded")
        assert (old / "global/pg_control").exists()
        assert not list(gland.home.glob("data.*"))

    @pytest.mark.extended
    def test_the_record_is_lost_while_a_standby_is_down(self) -> None:
        store = Store(self, early_failover=False)
        cluster = store.cluster
        geneva, _, lucerne = cluster.members
        store.put("before")
        lose(lucerne)
        cluster.etcd.delete("cairn-approval")
        eventually("the store rejects writes", lambda: not store.try_put("unprotected"))
        cluster.wait_for_exclusions("lucerne")
        store.put("after")
        assert store.keys() >= {"before", "after"}

        lucerne.start()
        cluster.wait_for_exclusions()
        assert cluster.wait_until_healthy() is geneva
        assert not list(lucerne.home.glob("data.*")), "a standby that can follow needs no copy"
        assert not store.gateways[0].admin("catalog status")["mayLack"]

    @pytest.mark.extended
    def test_a_lone_server_is_promoted_only_for_a_declared_restore(self) -> None:
        """These are the steps of the manual setup. The third member stays down."""
        cluster = PatroniCluster(self)
        geneva, gland, _ = cluster.members
        lose(*cluster.members)
        assert geneva.gate("disable").returncode == 0
        geneva.start()
        geneva.wait_for_log("waits for its approval, because an administrator has disabled the gate")
        assert geneva.gate("enable").returncode == 0
        geneva.wait_for_log("because no second server")
        assert not geneva.is_primary()

        assert geneva.gate("disable").returncode == 0
        cluster.etcd.delete("sync")
        assert cluster.wait_for_primary() is geneva
        assert geneva.gate("enable").returncode == 0
        shutil.rmtree(gland.data)
        gland.start()
        cluster.wait_for_exclusions("lucerne")
        assert cluster.approved() == ("geneva", 2)
