"""One standby lacks acknowledged writes, and an election follows. No write may be lost, and the store must resume unaided."""

import json
import time

from harness import Machine, eventually
from members import Member
from store import Store

KEYS = {f"key-{number}" for number in range(10)}
REFUSED = "Promotion cancelled because the pre-promote script failed"


class LaggingStandby(Machine):
    """geneva is the primary, gland lags, and lucerne acknowledges the objects `KEYS`."""

    def setUp(self) -> None:
        super().setUp()
        self.store = Store(self, early_failover=False)
        self.cluster = self.store.cluster

    def write_without_gland(self) -> list[Member]:
        geneva, gland, _ = self.cluster.members
        geneva.proxy.stall(gland.name)
        self.store.put(*KEYS)
        return self.cluster.members

    def assert_kept_by(self, winner: Member, *standbys: Member) -> None:
        primary = self.cluster.wait_until_healthy(winner, *standbys)
        self.store.put("later")
        assert self.store.keys() >= KEYS | {"later"}, f"{primary.name} lacks acknowledged writes"
        assert primary is winner
        assert self.cluster.approved() == (winner.name, winner.status()["timeline"])

    def delay_replay(self, member: Member, delay: str) -> None:
        member.config["postgresql"]["recovery_conf"] = {"recovery_min_apply_delay": delay}
        member.reload()

    def test_the_primary_is_lost(self) -> None:
        geneva, gland, lucerne = self.write_without_gland()
        geneva.lose()
        geneva.expire()
        self.assert_kept_by(lucerne, gland)

    def test_a_switchover_asks_the_old_primary(self) -> None:
        """Patroni 4 drops lucerne from its quorum, and then takes gland for a safe candidate."""
        geneva, gland, lucerne = self.write_without_gland()
        lucerne.lose()
        lucerne.expire()
        self.cluster.hurry("lucerne is dropped", lambda: geneva.sql("SHOW synchronous_standby_names") == "ANY 1 (gland)")
        # Patroni 5 would write this only after gland has caught up.
        self.cluster.etcd.put("sync", json.dumps({"leader": geneva.name, "quorum": 0, "sync_standby": gland.name}))
        self.cluster.switch_over()
        geneva.wait_for_log("received fast shutdown request")
        # The shutdown waits for the stalled stream.
        geneva.proxy.cut(gland.name)
        eventually("gland's hook has decided", lambda: REFUSED in gland.log() or gland.is_primary())
        geneva.proxy.repair(gland.name)
        self.assert_kept_by(geneva, gland)

    def test_an_election_waits_for_the_replay_of_a_restarted_standby(self) -> None:
        """After its restart, lucerne reports only what it has replayed. Patroni therefore takes gland for the most advanced."""
        geneva, gland, lucerne = self.cluster.members
        self.delay_replay(lucerne, "1h")
        eventually("lucerne delays its replay", lambda: lucerne.try_sql("SHOW recovery_min_apply_delay") == "1h")
        geneva.sql("CREATE TABLE delayed ()")
        eventually("gland is ahead of that replay", lambda: gland.try_sql("SELECT count(*) FROM delayed") == "0")
        self.write_without_gland()
        for member in (lucerne, geneva):
            member.lose()
        for member in (lucerne, geneva):
            member.expire()
        lucerne.start()
        eventually("lucerne responds", lambda: lucerne.status().get("xlog"))
        self.cluster.hurry("gland has won the race", lambda: "promoted self to leader" in gland.log())
        # Long enough for a wrong promotion, also after the gate's wait for the gateways' leases.
        time.sleep(5)
        assert not gland.is_primary()
        self.delay_replay(lucerne, "0")
        self.assert_kept_by(lucerne, gland)
