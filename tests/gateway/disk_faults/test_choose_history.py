"""`zone choose-history` shows what a choice abandons, and needs a separate option if that is anything (L12)."""

import json
import shutil
import subprocess

from gateway.disk_faults.embedded import MIB, SMALL, Faults, Store, digests
from harness import BUCKET, eventually


class ChooseHistory(Faults):
    def choose(self, store: Store, zone: str, options: str = "") -> subprocess.CompletedProcess[str]:
        return store.run(f"zone choose-history {zone} {store.zone_options} {options}")

    def cost(self, store: Store, zone: str) -> dict[str, object]:
        """The figures of a dry run that are not zero."""
        result = self.choose(store, zone, "--json")
        self.assertEqual(result.returncode, 0, result.stderr)
        cost = json.loads(result.stdout)["cost"]
        unknown = {"unknown": len(reasons)} if (reasons := cost.pop("unknown")) else {}
        return {name: (amount["versions"], amount["bytes"]) for name, amount in cost.items() if amount["versions"]} | unknown

    def test_the_current_zone_keeps_erasure_coded_objects_against_two_zones_of_a_backup(self) -> None:
        store = Store(self).start()
        store.put("deleted", size=100)
        store.put_erasure_coded()
        store.stop()
        backup = store.copy("backup")
        store.start().put("later", size=100)
        store.delete("deleted-0")
        store.crash()
        store.take_zones(backup, "gland", "lucerne")
        before = digests(store.disks)
        self.assertEqual(self.cost(store, "geneva"), {"lessProtected": (3, 6 * MIB)})
        self.assertEqual(self.cost(store, "gland"), {"onlyInOtherHistories": (1, 100), "lessProtected": (3, 6 * MIB)})
        self.assert_fails(self.choose(store, "gland", "--apply"), "1 version (100 B)", "--accept-data-loss")
        self.assertEqual(self.choose(store, "gland", "--accept-data-loss").returncode, 0)
        self.assertEqual(digests(store.disks), before)
        self.assertIn("abandons no version", self.choose(store, "geneva", "--apply").stdout)
        store.start().assert_repaired()

    def test_shards_that_the_other_zones_lack_are_counted_as_erasure_coded_data(self) -> None:
        store = Store(self).start()
        store.put("replicated")
        store.wait()
        store.stop()
        backup = store.copy("backup")
        store.start(grace="10s").put_parts("parts", 6 * MIB, StorageClass="GLACIER")
        store.erasure_code("GLACIER")
        store.wait_for_conversions(2)
        store.stop()
        store.take_zones(backup, "gland", "lucerne")
        lost = (1, 6 * MIB)
        expected = {"unreadable": lost, "unreadableErasureCoded": lost, "lessProtected": (1, 2 * MIB)}
        self.assertEqual(self.cost(store, "geneva"), expected)
        self.assert_fails(self.choose(store, "geneva", "--apply"), "erasure-coded: 1 version (6.00 MiB)")
        self.assertIn("Done.", self.choose(store, "geneva", "--apply --accept-data-loss").stdout)
        store.start()
        eventually("the replicated object is readable", lambda: not store.unreadable("replicated"))

    def test_a_clone_has_its_own_versions_and_may_have_deleted_shards(self) -> None:
        store = Store(self).start(grace="10s")
        store.put_erasure_coded()
        store.s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
        store.stop()
        clone = store.copy("clone")
        for history in [store, clone]:
            history.start(grace="10s").put("same-key", size=SMALL)
            history.put("same-key", size=SMALL)
        clone.confirm()
        clone.s3.delete_object(Bucket=BUCKET, Key="archive-0", VersionId="null")

        def chunks() -> list[int]:
            return [zone["chunks"]["count"] for zone in clone.gateway.admin("zone status")["zones"]]

        store.wait()
        store.stop()
        eventually("the clone has only two objects' shards and its own copies", lambda: chunks() == [2 * 3 + 2] * 3)
        clone.stop()
        store.take_zones(clone, "gland", "lucerne")
        expected = {"onlyInOtherHistories": (2, 2 * SMALL), "lessProtected": (4, 4 * MIB + 2 * SMALL)}
        lost = {"unreadable": (1, 2 * MIB), "unreadableErasureCoded": (1, 2 * MIB)}
        self.assertEqual(self.cost(store, "geneva"), expected | lost)

    def test_a_catalog_that_cannot_be_read_makes_the_cost_unknown(self) -> None:
        store = Store(self).start()
        store.put("object", size=SMALL)
        store.wait()
        store.stop()
        for zone in ["gland", "lucerne"]:
            shutil.rmtree(store.zones[zone] / "log-0")
        self.assertEqual(self.cost(store, "geneva"), {"lessProtected": (1, SMALL), "unknown": 2})
        self.assert_fails(self.choose(store, "geneva", "--apply"), "is unknown: zone gland", "--accept-data-loss")
        for zone in ["gland", "lucerne"]:
            shutil.rmtree(store.zones[zone] / "checkpoint-0")
        self.assertIn("Done.", self.choose(store, "geneva", "--apply").stdout)
        store.start().assert_repaired()
