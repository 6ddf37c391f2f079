"""The audit in clustered mode: gateways share it, and it says what a restored catalog hides from it (P5, B12)."""

from typing import Any

from harness import BUCKET, ZONES, Cluster, Gateway, Machine, Postgres, eventually
from harness.seaweedfs import outdate_dumps

KEYS = [f"object-{number}" for number in range(12)]
# The three copies of an object take a second.
SLOW = "--bandwidth 192KB"


def report(gateway: Gateway) -> Any:
    return gateway.admin("data-audit status")


def chunks_audited(gateway: Gateway) -> int:
    (job,) = (job for job in gateway.admin("job list")["items"] if job["name"] == "audit")
    return job["counts"].get("chunks_audited", 0)


class Audit(Machine):
    def setUp(self) -> None:
        super().setUp()
        self.clusters = [Cluster(self, zone) for zone in ZONES]
        self.postgres = Postgres(self, "postgres")
        self.catalog = self.postgres.create("cairn")
        self.first = self.serve("first", self.catalog)
        self.first.s3.create_bucket(Bucket=BUCKET)
        for key in KEYS:
            self.first.put(key)
        self.assertEqual(self.first.run("zone wait").returncode, 0)

    def serve(self, name: str, database: str) -> Gateway:
        gateway = Gateway.on(self, name, database, self.clusters)
        gateway.wait_for("serving")
        return gateway

    def assert_complete(self, audit: Any) -> None:
        self.assertEqual((audit["whole"], audit["objects"]["versions"], audit["chunks"]), (True, len(KEYS), len(KEYS)), audit)
        self.assertEqual([(zone["good"], zone["listed"]) for zone in audit["zones"]], [(len(KEYS), len(KEYS))] * 3)

    def test_gateways_share_an_audit(self) -> None:
        first, second = self.first, self.serve("second", self.catalog)
        self.assertRegex(second.run("job list").stdout, r"catalog-heartbeat +- +idle")
        started = first.admin(f"data-audit start --no-wait {SLOW} --settle 1s")["started"]
        self.assertIn("already running", second.run("data-audit start --no-wait").stderr)
        eventually("the audit is done", lambda: report(second)["state"] == "done")
        self.assert_complete(report(second))
        self.assertEqual((report(first), report(first)["started"]), (report(second), started))
        eventually("each chunk is counted once", lambda: chunks_audited(first) + chunks_audited(second) == len(KEYS))
        self.assertNotIn(0, [chunks_audited(first), chunks_audited(second)])

        first.admin("data-audit start --no-wait --bandwidth 1KiB")
        self.assertEqual(second.admin("data-audit stop")["state"], "stopped")
        self.assertEqual(report(first)["state"], "stopped")

        # The gateway that has started an audit leaves in the middle of it.
        first.admin(f"data-audit start --no-wait {SLOW} --settle 1s")
        eventually("copies are being read", lambda: report(second)["state"] != "objects")
        first.stop()
        eventually("the audit is done", lambda: report(second)["state"] == "done")
        self.assert_complete(report(second))

    def test_a_restored_catalog_hides_unreferenced_copies_until_its_review(self) -> None:
        self.first.admin("data-audit start --no-wait --bandwidth 1KiB")
        self.output(f"pg_dump '{self.catalog}' > dump.sql")
        self.first.admin("data-audit stop")
        # The dump lacks one object, and has another whose chunk is gone.
        self.first.put("later")
        self.first.s3.delete_object(Bucket=BUCKET, Key=KEYS[0])
        eventually(
            "the chunk is deleted",
            lambda: [zone["listed"] for zone in self.first.admin("data-audit start --settle 0s")["zones"]] == [len(KEYS)] * 3,
        )
        outdate_dumps(self.clusters)
        self.first.stop()
        database = self.postgres.create("restored")
        self.output(f"psql --quiet '{database}' < dump.sql")
        restored = Gateway.on(self, "restored", database, self.clusters)
        restored.wait_for("unproven")
        self.assertIn("the catalog was restored", report(restored)["reason"])

        result = restored.run("data-audit start --settle 1s")
        self.assertEqual(result.returncode, 1, result.stdout)
        self.assertRegex(result.stdout, r"geneva .* unknown +unknown\n")
        self.assertIn("Review the catalog, wait for the next sweep", result.stdout)
        self.assertNotIn("upload these objects again", result.stdout)
        audit = report(restored)
        self.assertEqual((audit["awaitsReview"], [each["key"] for each in audit["damagedObjects"]]), (True, KEYS[:1]))
