"""Drains, lost volumes and shared rebuilds on real SeaweedFS and PostgreSQL."""

import time

from cluster.scale.stores import Store, add_server
from harness import Cluster, VolumeServer, eventually


class Repair(Store):
    def with_data_on_a_second_server(
        self, gateways: int = 1
    ) -> tuple[VolumeServer, list[str]]:
        self.start_store()
        server = add_server(self.clusters[0], "second")
        self.start_gateways(gateways)
        self.grow(server, self.collection(), 3)
        keys: list[str] = []
        while (
            sum(path.stat().st_size for path in server.directory.glob("*.dat"))
            < 4 << 20
        ):
            keys += [f"key-{len(keys) + number}" for number in range(100)]
            self.fill(keys[-100:])
        return server, keys

    def test_a_drained_server_can_be_turned_off(self) -> None:
        server, keys = self.with_data_on_a_second_server(2)
        gateway = self.gateways[0]
        for command, message in [
            ("drain geneva 127.0.0.1:1", "It knows 127.0.0.1:"),
            (f"drain genf {server.http}", "there is no zone"),
            (f"undrain geneva {server.http}", "is not being drained"),
            (f"drain gland 127.0.0.1:{self.clusters[1].volume_port}", "Add a server first"),
        ]:
            result = gateway.run(f"zone {command}")
            self.assertEqual(
                (result.returncode, message in result.stderr), (1, True), result.stderr
            )
        for verb in ["drain", "undrain", "drain", "drain"]:
            self.assertEqual(
                gateway.run(
                    f"zone {verb} geneva http://{server.http}/"
                ).returncode,
                0,
            )
        self.assertIn(
            f"geneva: {server.http} is being drained",
            gateway.run("zone status").stdout,
        )

        def is_done() -> bool:
            keys.append(f"key-{len(keys)}")
            self.gateways[len(keys) % 2].put(keys[-1])
            return bool(self.zone()["drains"][0]["done"])

        # A drain ends after a rotation of the sessions. They rotate after 2, 4 and 8 minutes.
        eventually("the server is drained", is_done, 660)
        self.assertIn(
            "is drained and can be turned off", gateway.run("zone status").stdout
        )
        server.erase()
        time.sleep(12)
        self.assertEqual(gateway.run("zone wait --timeout 30s").returncode, 0)
        gateway.assert_intact(*keys)

    def test_the_chunks_of_a_lost_server_are_found_through_the_index(self) -> None:
        server, keys = self.with_data_on_a_second_server()
        self.gateways[0].stop()
        gateway = self.start_gateways()[0]
        eventually(
            "the blobs are indexed",
            lambda: int(
                self.sql(
                    "SELECT count(*) FROM note_entries WHERE key LIKE 'volumes-1%'"
                )
            ),
        )
        volumes = server.volumes()
        server.stop()
        eventually(
            "volumes are missing",
            lambda: "on no reachable server" in str(self.zone().get("notices")),
        )
        for volume in volumes:
            gateway.run(f"zone abandon-volume geneva {volume} --apply")
        eventually(
            "copies were made",
            lambda: gateway.admin("zone status")["repair"]["copiesMade"] > 0,
        )
        self.assertEqual(gateway.run("zone wait --timeout 60s").returncode, 0)
        gateway.assert_intact(*keys)

    def test_three_gateways_rebuild_a_zone_together(self) -> None:
        self.start_store()
        # At the lowest rate, the rebuild takes long enough for an estimate.
        gateways = self.start_gateways(3, CAIRN_REPAIR_RATE="1MiB")
        keys = [f"key-{number}" for number in range(1500)]
        self.fill(keys)
        self.assertEqual(gateways[0].run("zone wait --timeout 60s").returncode, 0)
        before = [
            gateway.admin("zone status")["repair"]["copiesMade"] for gateway in gateways
        ]
        lost: Cluster = self.clusters[2]
        lost.erase()
        lost.start()
        eventually(
            "the zone is replaced",
            lambda: gateways[0].run("zone replace lucerne --apply").returncode == 0,
        )
        started = time.monotonic()
        eventually(
            "the time left is shown",
            lambda: " left, about 1 minute" in gateways[0].run("zone status").stdout,
        )
        self.assertEqual(gateways[0].run("zone wait --timeout 150s").returncode, 0)
        made = [
            gateway.admin("zone status")["repair"]["copiesMade"] - old
            for gateway, old in zip(gateways, before, strict=True)
        ]
        print(
            f"copies by gateway: {made}, in {time.monotonic() - started:.0f} s",
            flush=True,
        )
        self.assertEqual(sum(made), len(keys))
        self.assertGreater(min(made), len(keys) / 5)
        gateways[0].assert_intact(*keys[::50])
