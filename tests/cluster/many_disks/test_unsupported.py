"""An upgrade waits for the conversion of volume servers with a LevelDB index, and nothing else does."""

import shutil

from harness import Gateway, eventually

from cluster.zone_faults.zones import Server, Store


class UnsupportedServers(Store):
    def restart_with(self, server: Server, index: str) -> None:
        server.stop()
        for directory in server.directory.glob("*.ldb"):
            shutil.rmtree(directory)
        server.start(f"-index={index}")
        eventually("the master has its server", server.master.is_up)

    def another_gateway(self) -> Gateway:
        return Gateway(self, "another", "cairn serve --config another.toml", wait=False)

    def test_only_the_first_start_after_an_upgrade_is_refused(self) -> None:
        self.start(servers=1, is_sharded=True)
        self.fill(replicated=2)
        configuration = (self.directory / "gateway-geneva.toml").read_text()
        (self.directory / "another.toml").write_text(configuration.replace("gateway-geneva", "another"))
        (server,) = self.gland.servers

        self.restart_with(server, "leveldb")
        eventually("the zone is refused", lambda: "LevelDB" in self.status_text())
        self.assertEqual(self.metric('cairn_zone_unsupported_servers{zone="gland"}'), 1)
        self.fails("zone can-stop lucerne")
        restarted = self.another_gateway()
        self.assertTrue(restarted.wait_until_started(), restarted.output())
        restarted.stop()

        # Release 0.7.0 leaves a catalog without this note.
        self.output(f"psql -d '{self.database}' -c \"DELETE FROM cairn.notes WHERE key = 'volume-servers-checked'\"")
        refused = self.another_gateway()
        self.assertFalse(refused.wait_until_started())
        self.assertRegex(refused.output(), rf"the upgrade must wait.*\n.*Zone gland: volume server {server.http} .*-index=memory")

        self.geneva.stop()
        self.lucerne.stop()
        eventually("the unsupported server serves reads", lambda: all(map(self.is_readable, self.keys)))

        # The upgrade does not wait for a datacentre that is down.
        self.geneva.start()
        self.restart_with(server, "memory")
        eventually("geneva runs", self.geneva.is_up)
        self.gateway = self.another_gateway()
        self.assertTrue(self.gateway.wait_until_started(), self.gateway.output())
        self.lucerne.start()
        self.succeeds("zone wait --timeout 280s")
        self.fill(replicated=1)
        self.assert_readable()
