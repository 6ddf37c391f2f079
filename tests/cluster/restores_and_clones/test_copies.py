"""The procedures and the table of docs/operations/clustered-backup.md (P5, P8)."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from copy import copy as duplicate
from pathlib import Path
from typing import Any

from botocore.exceptions import ClientError
from harness import BUCKET, ZONES, Cluster, Gateway, Machine, Postgres, body, eventually, zone_tables
from harness.seaweedfs import outdate_dumps

PAGE = (Path(__file__).parents[3] / "docs/operations/clustered-backup.md").read_text()
# A gateway observes the clusters for 30 s, and then deletes what is due within 5 s.
UNTIL_DELETION = 40


def documented(block: str) -> str:
    found = re.search(f"<!-- run: {block} -->\n```sh\n(.*?)```", PAGE, re.DOTALL)
    assert found, f"the page has no block {block!r}"
    return found[1]


class Copies(Machine):
    def setUp(self) -> None:
        super().setUp()
        self.clusters = [Cluster(self, zone) for zone in ZONES]
        self.postgres = Postgres(self, "postgres")
        self.catalog = self.postgres.create("cairn")
        self.live = self.serve("live", self.catalog)
        self.live.wait_for("serving")
        self.live.s3.create_bucket(Bucket=BUCKET)
        self.live.put("before")
        # A snapshot with only one volume would leave a repair nowhere to write.
        eventually("all volumes exist", lambda: all(len(list(one.directory.glob("*.dat"))) >= 3 for one in self.clusters))

    def serve(self, name: str, database: str, more: str = "") -> Gateway:
        return Gateway.on(self, name, database, self.clusters, more)

    def assert_refused(self, gateway: Gateway, command: str, reason: str) -> None:
        result = gateway.run(command)
        self.assertNotEqual(result.returncode, 0, result.stdout)
        self.assertIn(reason, result.stderr)

    def assert_read_only(self, gateway: Gateway) -> None:
        gateway.wait_for("unproven")
        status = gateway.admin("catalog status")
        self.assertTrue(status["mayLack"] and status["zonesDiffer"], status)
        self.assert_refused(gateway, f"catalog reviewed {status['generation']}", "do not match this catalog")
        self.assertRaises(ClientError, gateway.put, "refused")

    def assert_undisturbed(self, *keys: str) -> None:
        self.assertFalse(self.live.admin("catalog status")["mayLack"])
        self.assertEqual([zone.get("notices") for zone in self.live.admin("zone status")["zones"]], [None] * 3)
        self.live.assert_intact(*keys)

    def zones_with(self, key: str) -> int:
        """How many zones have ever stored the object."""
        return sum(any(body(key) in file.read_bytes() for file in cluster.directory.glob("*.dat")) for cluster in self.clusters)

    def test_backups_are_tested_and_restored(self) -> None:
        scratch = Postgres(self, "scratch")
        (self.directory / "zones.toml").write_text(zone_tables(self.clusters))
        self.output(documented("dump"), CATALOG=self.catalog)
        self.output(documented("restore the copy"), SCRATCH=scratch.create("cairn"))
        self.output(documented("configure the test"), SCRATCH=scratch.connection("cairn"))
        test = Gateway(self, "backup-test", documented("start the test"))
        self.assertTrue(test.has("before"))
        test.s3.delete_object(Bucket=BUCKET, Key="before")
        self.assert_refused(test, "catalog restored", "--test-backup")

        # The mistake: a base backup of this instant, which PostgreSQL cannot tell from the original, and no --test-backup.
        copy = self.serve("copy", Postgres(self, "base-backup", self.postgres).connection("cairn"))
        started = time.monotonic()
        copy.s3.delete_object(Bucket=BUCKET, Key="before")
        self.assert_read_only(copy)
        self.assert_refused(copy, "catalog restored", "another copy of the catalog")
        time.sleep(max(0, started + UNTIL_DELETION - time.monotonic()))
        self.live.put("after")
        eventually("every zone has the object", lambda: self.zones_with("after") == 3)
        self.assert_undisturbed("before", "after")
        copy.stop()
        test.stop()

        self.output(documented("restore the copy"), SCRATCH=scratch.create("again"))
        self.output(documented("configure the test"), SCRATCH=scratch.connection("again"))
        test = Gateway(self, "backup-test", documented("start the test"))
        self.assertIn("Healthy", self.output(documented("check the copy").replace("audit start", "audit start --settle 1s")))
        test.stop()

        # The dump replaces the catalog on its own server, so the system identifier does not reveal the restore.
        self.live.stop()
        self.output(documented("restore the copy"), SCRATCH=self.postgres.create("restored"))
        restored = self.serve("restored", self.postgres.connection("restored"))
        self.assert_read_only(restored)
        self.assertTrue(restored.has("before"))
        self.output(documented("take over"), CAIRN_DATA="restored")
        self.assertEqual(restored.phases(), ["serving"] * 3)
        restored.put("since")
        review = re.search("cairn admin (catalog reviewed.*)", self.output(documented("show the review"), CAIRN_DATA="restored"))
        self.assertFalse(restored.admin(review[1])["mayLack"])

        # The replaced catalog is started again. It must not take the restored one's chunks for orphans.
        self.live = self.serve("live", self.catalog)
        self.assert_read_only(self.live)
        self.assertTrue(self.live.has("after"))
        self.assertFalse(restored.admin("catalog status")["mayLack"])
        restored.assert_intact("before", "since")

    def start_staging(self) -> tuple[Gateway, list[Cluster], str]:
        """Clones the whole store, and lets the two diverge."""
        self.live.stop()
        database = self.postgres.create("staging", template="cairn")
        clusters = [Cluster(self, cluster.snapshot(f"staging-{cluster.name}")) for cluster in self.clusters]
        self.live, staging = self.serve("live", self.catalog), Gateway.on(self, "staging", database, clusters)
        for gateway in (self.live, staging):
            gateway.wait_for("serving")
            gateway.put(gateway.name)
        staging.s3.delete_object(Bucket=BUCKET, Key="before")
        time.sleep(UNTIL_DELETION + 20)
        self.assert_undisturbed("before", "live")
        staging.assert_intact("staging")
        return staging, clusters, database

    def assert_repaired(self, zone: int, *keys: str) -> None:
        def status() -> Any:
            return self.live.admin("zone status")["zones"][zone]

        def is_repaired() -> bool:
            audit = self.live.admin("data-audit start --settle 1s")
            return audit["zones"][zone]["good"] == audit["chunks"]

        eventually("the zone is quarantined", lambda: status().get("quarantinedVolumes"))
        self.assertTrue(all(self.live.has(key) for key in keys))
        if missing := status().get("missingVolumes"):
            self.live.admin(f"zone abandon-volume {ZONES[zone]} {' '.join(map(str, missing))} --apply")
        eventually("the zone is repaired", is_repaired)
        self.live.assert_intact(*keys)

    def test_a_staging_zone_is_swapped_in(self) -> None:
        staging, clusters, _ = self.start_staging()
        # The clone runs for longer, so its seals look newer than the production catalog.
        self.live.stop()
        time.sleep(40)
        staging.stop()
        self.clusters[1].swap_in(clusters[1].snapshot("swapped"))
        self.live = self.serve("live", self.catalog)
        self.assert_repaired(1, "before", "live")

    def test_an_old_snapshot_of_a_zone_is_swapped_in(self) -> None:
        snapshot = self.clusters[0].snapshot("snapshot")
        self.live.put("after")
        time.sleep(25)
        self.clusters[0].swap_in(snapshot)
        self.assert_repaired(0, "before", "after")
        self.assertFalse(self.live.admin("catalog status")["mayLack"])

    def test_a_staging_catalog_is_swapped_in(self) -> None:
        staging, _, database = self.start_staging()
        self.live.stop()
        time.sleep(40)
        staging.stop()
        swapped = self.serve("swapped", database)
        self.assert_read_only(swapped)
        time.sleep(UNTIL_DELETION)
        self.assert_read_only(swapped)
        swapped.stop()
        self.live = self.serve("live", self.catalog)
        self.live.wait_for("serving")
        self.assert_undisturbed("before", "live")

    def test_a_copy_starts_just_after_the_original(self) -> None:
        self.live.stop()
        database = self.postgres.create("copy", template="cairn")
        self.live = self.serve("live", self.catalog)
        time.sleep(6)
        copy = self.serve("copy", database)
        copy.s3.delete_object(Bucket=BUCKET, Key="before")
        self.assert_read_only(copy)
        self.assert_undisturbed("before")

    def test_two_zones_name_one_cluster(self) -> None:
        alias = duplicate(self.clusters[0])
        alias.address = alias.address.replace("127.0.0.1", "localhost")
        wrong = Gateway.on(self, "wrong", self.catalog, [self.clusters[0], alias, self.clusters[2]])
        eventually("the second zone is refused", lambda: wrong.phases() == ["serving", "unproven", "serving"])
        wrong.put("after")
        wrong.stop()
        eventually("the third copy is made", lambda: self.live.admin("zone status")["repair"]["incompleteBlobs"] == 0)
        self.assert_undisturbed("before", "after")

    def test_one_shard_is_restored_alone(self) -> None:
        def serve(second: str) -> Gateway:
            shard = f'[[additional_databases]]\nconnection = "{second}"\n'
            gateway = self.serve("live", self.catalog, shard)
            eventually("the zones are probed", lambda: "opening" not in gateway.phases())
            return gateway

        self.live.stop()
        self.live, second = serve(self.postgres.create("second")), self.postgres.connection("second")
        buckets = [f"bucket-{number}" for number in range(8)]
        for bucket in buckets:
            self.live.s3.create_bucket(Bucket=bucket)
            self.live.put("old", bucket)
        self.output(documented("dump"), CATALOG=second)
        time.sleep(25)
        outdate_dumps(self.clusters, databases=2)
        self.live.stop()
        self.output(documented("restore the copy"), SCRATCH=self.postgres.create("restored"))
        self.live = serve(self.postgres.connection("restored"))
        self.live.wait_for("unproven")
        status = self.live.admin("catalog status")
        self.assertEqual([(one["mayLack"], one["zonesDiffer"]) for one in (status, *status["further"])], [(0, 0), (1, 1)])
        self.live.put("in the first database")
        self.live.admin("catalog restored --database 1")
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda bucket: self.live.put("new", bucket), buckets))
        self.assertTrue(all(self.live.has(key, bucket) for key in ("old", "new") for bucket in buckets))
