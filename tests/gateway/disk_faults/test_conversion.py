"""Conversion leaves space for clients, and no store hides its erasure-coded data (ADR 42)."""

import re
import shutil

from gateway.disk_faults.embedded import MIB, SMALL, Faults, Store, content
from harness import BUCKET, ZONES, Cluster, Gateway, Postgres, eventually

SHORT = "MiB more free space"
ERASURE_CODED = "--erasure-coded-class GLACIER --accept-shared-disks true"


class Space(Faults):
    def assert_waits(self, gateway: Gateway, zone: str) -> None:
        eventually("the job says why it waits", lambda: SHORT in gateway.run("job list").stdout)
        self.assertRegex(gateway.run("job list").stdout, r"conversion +- +waiting")
        eventually("the classes say so too", lambda: f"Conversion waits: zone {zone}" in gateway.run("storage-class list").stdout)

    def test_an_embedded_store_converts_one_portion_in_each_grace_period(self) -> None:
        store = Store(self, mebibytes=510).start()
        store.put("object", 20, 8 * MIB)
        store.erasure_code("STANDARD")
        self.assert_waits(store.gateway, "geneva")
        store.put("after", size=100)
        self.assertEqual(store.converted(), 0)
        store.stop()

        # This holds the reserve and a part of the shards. The rest fits only after replaced copies were deleted.
        for path in store.zones.values():
            self.resize(path, shutil.disk_usage(path).used // MIB + 352 + 8 + 70)
        store.start(grace="10s")
        eventually("a portion is converted", lambda: store.converted() > 0 and "waiting" in store.job("conversion"))
        self.assertLess(store.converted(), 20)
        store.put("meanwhile", 3, SMALL)
        store.wait_for_conversions(20)
        eventually("the job no longer waits", lambda: "waiting" not in store.job("conversion"))
        self.assertEqual(store.unreadable(), [])

    def test_a_clustered_store_waits_for_its_fullest_zone(self) -> None:
        self.mount(self.directory / "gland", 200)
        clusters = [Cluster(self, zone) for zone in ZONES]
        gateway = Gateway.on(self, "gateway", Postgres(self, "postgres").create("cairn"), clusters)
        gateway.wait_for("serving")
        gateway.s3.create_bucket(Bucket=BUCKET)
        gateway.s3.put_object(Bucket=BUCKET, Key="object", Body=content("object", 2 * MIB))
        gateway.admin("storage-class set STANDARD --layout erasure-coded --accept-shared-disks")
        self.assert_waits(gateway, "gland")
        gateway.put("after")
        self.resize(self.directory / "gland", 1024)
        eventually("the object is converted", lambda: re.search(r"\b1 blobs converted", gateway.run("job list").stdout))
        self.assertNotIn(SHORT, gateway.run("storage-class list").stdout)


class RemovedOption(Faults):
    def test_a_store_without_the_option_reports_its_shards_and_converts_them_back(self) -> None:
        store = Store(self).start()
        store.put("archive", 3, StorageClass="GLACIER")
        self.assertIsNone(store.gateway.admin("storage-class list")["items"][0]["usage"])
        store.stop()
        store.start(ERASURE_CODED).wait_for_conversions(3)
        store.pause("conversion")
        store.stop()

        store.start(grace="10s")
        eventually("the status has the shards", lambda: "6.00 MiB are erasure-coded" in store.run("zone status").stdout)
        self.assertIn("GLACIER still has 6.00 MiB of erasure-coded data", store.admin("storage-class list"))
        store.admin("job resume conversion")
        store.wait_for_conversions(3)
        eventually("no shard is reported", lambda: "erasure-coded" not in store.run("zone status").stdout)
        self.assertEqual(store.unreadable(), [])
