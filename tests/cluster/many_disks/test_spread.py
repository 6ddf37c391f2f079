"""Writes and repairs use all volume servers of a zone, and avoid the slow ones (ADR 91)."""

import signal
import time

from cluster.zone_faults.zones import MIB, Server
from harness import BUCKET, eventually

from cluster.many_disks.many import ManyDisks, body, stored_bytes


class Spread(ManyDisks):
    def assert_spread(self, what: str, servers_min: int) -> None:
        sizes = sorted(stored_bytes(server) // MIB for server in self.geneva.servers)
        print(f"MiB on each server after {what}: {sizes}")
        self.assertGreaterEqual(sum(size > 0 for size in sizes), servers_min, sizes)
        self.assertLessEqual(max(sizes), 2 * sum(sizes) / len(sizes), sizes)

    def test_writes_and_a_rebuild_reach_all_servers(self) -> None:
        self.start_many(24)
        self.write(240, clients=8)
        self.succeeds("zone wait --timeout 120s")
        self.assert_spread("the writes", 20)

        self.succeeds("job pause repair")
        self.geneva.erase()
        self.replace(self.geneva)
        eventually("all servers have registered", self.geneva.is_up)
        self.gateway.wait_for("serving")
        self.wait_for_warm_up()
        self.succeeds("job resume repair")
        self.succeeds("zone wait --timeout 280s")
        self.assert_spread("the rebuild", 20)

    def test_three_gateways_use_added_servers_and_create_few_volumes(self) -> None:
        self.start_many(1, gateways=3)
        self.write(6)
        added = [Server(self.geneva) for _ in range(5)]
        eventually("all are used", lambda: self.write(18, clients=6) and min(map(stored_bytes, added)) > MIB)
        volumes = [len(server.volumes()) for server in added]
        print(f"volumes on the added servers: {volumes}")
        self.assertLessEqual(max(volumes), len(self.gateways))
        self.succeeds("zone wait --timeout 120s")
        self.gateway.assert_intact()


class SlowServers(ManyDisks):
    def start_in_use(self, servers: int) -> list[Server]:
        self.start_many(servers)
        eventually("all are used", lambda: self.write(4 * servers) and min(map(stored_bytes, self.geneva.servers)) > MIB)
        self.succeeds("zone wait --timeout 120s")
        return self.geneva.servers

    def write_until_named(self, servers: list[Server], seconds_min: int = 0) -> None:
        """Checks that the servers are named within a minute, and that their zone keeps getting its copies."""
        began = time.monotonic()
        objects = len(self.keys)
        repaired = self.status()["repair"]["copiesMade"]
        while self.slow_disks() != {server.http for server in servers}:
            self.assertLess(time.monotonic() - began, 60, self.status_text())
            self.write_for_a_second()
            self.write_for_a_second()
        print(f"named after {time.monotonic() - began:.0f} s")
        while time.monotonic() - began < seconds_min:
            self.write_for_a_second()
        eventually("no copy is missing", lambda: self.status()["repair"]["incompleteBlobs"] == 0)
        objects = len(self.keys) - objects
        repaired = self.status()["repair"]["copiesMade"] - repaired
        print(f"{repaired} of {objects} objects needed repair")
        self.assertLess(repaired, objects / 20)

    def assert_used_again(self, server: Server) -> None:
        began = time.monotonic()
        eventually("the idle gateway notices the recovery", lambda: not self.slow_disks())
        print(f"recovered after {time.monotonic() - began:.0f} s")
        before = stored_bytes(server)
        eventually("it gets writes", lambda: self.write(16) and stored_bytes(server) > before + 2 * MIB)

    def test_a_server_with_slow_syncs_is_named_and_avoided_until_it_recovers(self) -> None:
        server = self.start_in_use(8)[0]
        tracer = self.slow_down(server, 1)
        self.write_until_named([server], seconds_min=30)
        for text in [self.status_text(), self.output(f"cairn status --data {self.gateway.name}")]:
            self.assertIn(f"geneva: the volume server {server.http} is slow", text)
        self.assertEqual(self.metric(f'cairn_zone_slow_disk{{zone="geneva",disk="{server.http}",operation="write"}}'), 1)
        self.gateway.wait_for_log(f"a disk is slow.*geneva.*{server.http}")
        tracer.terminate()
        self.assert_used_again(server)

    def test_a_hung_and_a_slow_server_do_not_close_their_zone(self) -> None:
        hung, slow, *_ = self.start_in_use(5)
        self.slow_down(slow, 1)
        hung.process.send_signal(signal.SIGSTOP)
        self.write_until_named([hung, slow])

    def test_reads_avoid_one_of_two_servers_that_is_slow_only_for_reads(self) -> None:
        server = self.start_in_use(2)[0]
        tracer = self.slow_down(server, 0.5, "pread64")

        def is_named_after_reads() -> bool:
            for key in self.keys:
                self.assertTrue(self.gateway.s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body(key), key)
            return self.slow_disks() == {server.http}

        eventually("the server is named", is_named_after_reads, 60)
        self.assertIn(f"{server.http} is slow: a read took", self.status_text())
        self.assertTrue(self.state(self.geneva)["takesReads"])
        tracer.terminate()
        self.assert_used_again(server)
