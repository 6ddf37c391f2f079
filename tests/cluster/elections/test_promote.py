"""`cairn admin catalog promote`, with the gate and for a hold."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness import Gateway, Machine, eventually
from members import Member, hosts_settings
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
        store = Store(self, gate=True, early_failover=False)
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

    def test_either_side_of_a_hold_can_be_kept(self) -> None:
        store = Store(self, early_failover=False, postgresql=hosts_settings()["postgresql"] | {"use_pg_rewind": False})
        cluster = store.cluster
        geneva, gland, lucerne = cluster.members
        geneva.proxy.cut("gland")
        store.put("held")
        # Only a pause lets an administrator promote a standby that is behind.
        geneva.request("/config", {"pause": True}, "PATCH")
        cluster.hurry("Patroni is paused", lambda: all(member.status().get("pause") for member in cluster.members))
        self.lose(geneva)
        gland.request("/failover", {"candidate": "gland"}, seconds=1)
        cluster.hurry("gland is promoted", gland.is_primary)
        gland.request("/config", {"pause": None}, "PATCH")

        gateway = self.late_gateway(store)
        text = self.preview(gateway, "lucerne", held="gland", holders=["lucerne"])
        self.assertIn("gland must be stopped first", text)
        self.assert_refused(gateway, "lucerne --apply", "gland must be stopped first")
        self.assertIn("gland stays the primary", gateway.run("catalog promote gland --apply").stdout)
        self.assertEqual(gland.sql("SELECT cairn.is_held()", "cairn"), "f")

        # The primary has had no standby, so the administrator can still choose the holder instead.
        self.lose(gland)
        self.promote(gateway, "lucerne")
        gland.data.rename(gland.home / "data.old")
        gland.start()
        self.assertIs(cluster.wait_until_healthy(gland, lucerne), lucerne)
        store.put("after")
        self.assertEqual(store.keys(), {"held", "after"})
        self.assert_review_is_pending(gateway)
