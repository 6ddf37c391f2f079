"""`cairn admin catalog promote`, with and without a record of approvals."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness import Gateway, Machine, eventually
from members import Member
from store import Store


class Promote(Machine):
    def lose(self, *members: Member) -> None:
        for member in members:
            member.freeze()
        for member in members:
            member.lose()
            member.expire()

    def late_gateway(self, store: Store) -> Gateway:
        """A gateway that starts without a usable primary, and so cannot open the catalog."""
        gateway = store.gateway("late", wait=False)
        eventually("the new gateway responds", lambda: gateway.run("catalog promote").returncode == 0)
        self.assertIn("has not opened the catalog", gateway.run("bucket list").stderr)
        return gateway

    def assert_refused(self, gateway: Gateway, arguments: str, words: str) -> None:
        result = gateway.run(f"catalog promote {arguments}")
        self.assertEqual(result.returncode, 1, result.stdout)
        self.assertIn(words, result.stderr)

    def preview(self, gateway: Gateway, server: str, **expected: Any) -> str:
        """The text, once the JSON has these fields."""

        def matches() -> bool:
            preview = gateway.admin(f"catalog promote {server}")
            return all(preview.get(name) == value for name, value in expected.items())

        eventually(f"the preview shows {expected}", matches, seconds=180)
        return gateway.run(f"catalog promote {server}").stdout

    def promote(self, gateway: Gateway, server: str) -> None:
        """A slow machine can need longer than one command waits."""

        def is_promoted() -> bool:
            promotion = gateway.try_admin(f"catalog promote {server} --apply")
            return promotion.get("promoted", False) and promotion.get("held") != server

        eventually(f"{server} is promoted", is_promoted, seconds=180)

    def assert_review_is_pending(self, gateway: Gateway) -> None:
        self.assertTrue(gateway.wait_until_started(), gateway.output())
        status = eventually("the gateway has a status", lambda: gateway.run("catalog status").stdout)
        self.assertIn("catalog reviewed", status)

    def test_an_override_promotes_the_last_server_and_the_others_get_new_copies(self) -> None:
        store = Store(self, early_failover=False)
        cluster = store.cluster
        geneva, gland, lucerne = cluster.members
        self.preview(store.gateways[0], "gland", primary="geneva")
        self.assert_refused(store.gateways[0], "gland --apply", "geneva is the primary")
        store.put("before")
        written = geneva.sql("SELECT pg_current_wal_flush_lsn()")
        eventually("gland has the object", lambda: gland.sql(f"SELECT pg_last_wal_replay_lsn() >= '{written}'") == "t")
        geneva.proxy.cut("gland")
        store.put("lost")
        self.lose(geneva, lucerne)
        eventually("the status says that writes fail", lambda: "REJECTED" in store.gateways[0].run("zone status").stdout)
        store.gateways[0].kill()

        gateway, record = self.late_gateway(store), cluster.record()
        text = self.preview(gateway, "gland", waitsFor=["geneva", "lucerne"], obstacle=None)
        self.assertRegex(text, r"geneva +silent since 20")
        self.assertIn("Promoting gland loses every acknowledged write", text)
        self.assert_refused(gateway, "glnad --apply", "The servers are: geneva, gland, lucerne")
        self.assert_refused(gateway, "--apply", "name the server")
        self.assert_refused(gateway, "lucerne --apply", "lucerne does not respond")
        self.assertEqual(cluster.record(), record)

        with ThreadPoolExecutor() as pool:
            list(pool.map(self.promote, [gateway] * 2, ["gland"] * 2))
        record = cluster.record()
        self.assertEqual((record["first_timeline"], record["excluded"]), (2, ["geneva", "lucerne"]))
        self.promote(gateway, "gland")
        self.assertEqual(cluster.record(), record)
        self.assertFalse(cluster.etcd.get("cairn-override"))

        geneva.proxy.repair("gland")
        geneva.start()
        lucerne.start()
        cluster.hurry("both servers are readmitted", lambda: cluster.record()["excluded"] == [None, None])
        self.assertIs(cluster.wait_until_healthy(), gland)
        self.assert_review_is_pending(gateway)
        store.s3 = gateway.s3
        store.put("after")
        self.assertEqual(store.keys(), {"before", "after"})
        for member in geneva, lucerne:
            (old,) = member.home.glob("data.old-*-excluded")
            self.assertTrue((old / "global/pg_control").exists())
            self.assertFalse((old / "backup_label").exists(), "pg_rewind has changed the old database")

    def test_a_hold_of_the_previous_release_prevents_a_record_until_the_holder_is_promoted(self) -> None:
        store = Store(self, early_failover=False)
        cluster = store.cluster
        geneva, gland, lucerne = cluster.members
        store.put("held")
        written = geneva.sql("SELECT pg_current_wal_flush_lsn()")
        eventually("lucerne has the object", lambda: lucerne.sql(f"SELECT pg_last_wal_replay_lsn() >= '{written}'") == "t")
        store.gateways[0].kill()
        geneva.proxy.cut("lucerne")
        geneva.sql(f"INSERT INTO cairn.holds (server, until_ms) VALUES ('127.0.0.1:{lucerne.proxy.port}', 1)", "cairn")
        source = f"--source-server=host=127.0.0.1 port={geneva.proxy.port}"
        eventually("the hold prevents a rewind", lambda: "geneva is held" in lucerne.gate("run", "true", source).stderr)
        cluster.etcd.delete("cairn-approval")
        cluster.wait_for_problem(gland, "has held the primary")

        gateway = self.late_gateway(store)
        self.preview(gateway, "lucerne", held="geneva")
        self.assert_refused(gateway, "lucerne --apply", "must be stopped first")
        self.assertFalse(cluster.record())
        self.lose(geneva, gland)
        self.promote(gateway, "lucerne")
        gland.start()
        cluster.wait_for_exclusions("geneva")
        self.assertIs(cluster.wait_until_healthy(gland, lucerne), lucerne)
        self.assert_review_is_pending(gateway)
        store.s3 = gateway.s3
        store.put("after")
        self.assertEqual(store.keys(), {"held", "after"})
