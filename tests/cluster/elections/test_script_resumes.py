"""Without the gate, `holds_lock.py` must not block an election that can lose nothing."""

from harness import ZONES, Machine, eventually
from members import Member, PatroniCluster


def has_commit(member: Member) -> bool:
    return member.try_sql("SELECT count(*) FROM committed") == "0"


class ScriptResumes(Machine):
    def test_after_a_power_cut_and_in_a_switchover_with_one_member_down(self) -> None:
        cluster = PatroniCluster(self, tls=True, password=True)
        geneva, *standbys = cluster.members
        geneva.sql("CREATE TABLE committed ()")
        for step in (Member.freeze, Member.lose, Member.expire):
            for member in cluster.members:
                step(member)
        for member in standbys:
            member.start()
        primary = cluster.wait_until_healthy(*standbys)
        assert has_commit(primary)

        (successor,) = set(standbys) - {primary}
        cluster.switch_over(successor)
        cluster.hurry(f"{successor.name} is the primary", lambda: cluster.primary() is successor)

    def test_once_a_nofailover_standby_with_more_wal_loses_its_tag(self) -> None:
        cluster = PatroniCluster(self)
        geneva, gland, lucerne = cluster.members
        geneva.proxy.stall(gland.name)
        geneva.sql("CREATE TABLE committed ()")
        lucerne.config["tags"]["nofailover"] = True
        lucerne.reload()
        cluster.hurry("only gland is in the quorum", lambda: cluster.quorum() == {gland.name})
        geneva.lose()
        geneva.expire()
        gland.wait_for_log("lucerne has more WAL, but the tag nofailover")
        lucerne.config["tags"].clear()
        lucerne.reload()
        assert has_commit(cluster.wait_until_healthy(gland, lucerne))

    def test_with_two_members_and_after_a_restore_on_one(self) -> None:
        cluster = PatroniCluster(self, names=ZONES[:2])
        geneva, gland = cluster.members
        geneva.sql("CREATE TABLE committed ()")
        cluster.hurry("Patroni retains both slots", lambda: len(cluster.etcd.json("status").get("retain_slots") or []) == 2)
        geneva.lose()
        geneva.expire()
        eventually("gland is the primary", gland.is_primary)
        assert has_commit(gland)

        # `cairn-host` deletes these keys in a restore and in a major upgrade.
        gland.lose()
        gland.expire()
        for key in ("sync", "status", "history"):
            cluster.etcd.delete(key)
        gland.start()
        assert cluster.wait_for_primary() is gland
