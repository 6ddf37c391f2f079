"""A rollback that Cairn performs awaits a review, once (P5)."""

import shutil

from gateway.disk_faults.embedded import SMALL, Faults, Store
from harness import BUCKET


def awaits_review(store: Store) -> bool:
    return store.gateway.admin("catalog status")["mayLack"]


class Rollbacks(Faults):
    def filled_store(self) -> Store:
        store = Store(self).start()
        store.put("object", size=SMALL)
        store.wait()
        return store

    def choose(self, store: Store, zone: str) -> None:
        store.admin(f"zone choose-history {zone} {store.zone_options} --apply --accept-data-loss")

    def assert_reviewed_once(self, store: Store) -> None:
        self.assertTrue(awaits_review(store.start()))
        store.crash()
        self.assertTrue(awaits_review(store.start()))
        store.wait()
        store.confirm()
        store.stop()
        self.assertFalse(awaits_review(store.start()))
        store.wait()

    def test_the_choice_of_a_zone_from_a_snapshot_brings_back_a_rule(self) -> None:
        store = self.filled_store()
        rule = {"ID": "withdrawn", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
        store.s3.put_bucket_lifecycle_configuration(Bucket=BUCKET, LifecycleConfiguration={"Rules": [rule]})
        store.wait()
        store.stop()
        snapshot = store.copy("snapshot")
        store.start().s3.delete_bucket_lifecycle(Bucket=BUCKET)
        store.wait()
        store.stop()
        store.take_zones(snapshot, "geneva")
        self.choose(store, "geneva")
        self.assert_reviewed_once(store)
        self.assertEqual(store.s3.get_bucket_lifecycle_configuration(Bucket=BUCKET)["Rules"][0]["ID"], "withdrawn")

    def test_each_recovery_from_one_zone(self) -> None:
        """The lost zones keep their lock files, so their directories look unchanged."""
        store = self.filled_store()
        for survivor in ["geneva", "gland"]:
            store.stop()
            for lost in (path for zone, path in store.zones.items() if zone != survivor):
                for catalog in [*lost.glob("log-*"), *lost.glob("checkpoint-*")]:
                    shutil.rmtree(catalog)
            self.choose(store, survivor)
            self.assert_reviewed_once(store)

    def test_the_source_of_a_finished_migration(self) -> None:
        store = self.filled_store()
        (self.directory / "target.toml").write_text('data = "target"\n')
        for step in ["start --to target.toml", "wait", "finish"]:
            store.admin(f"migrate {step}")
        store.stop()
        self.assertTrue(awaits_review(store.start("--serve-migrated")))
        store.confirm()
        store.stop()
        self.assertFalse(awaits_review(store.start()))
