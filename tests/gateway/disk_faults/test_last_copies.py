"""A second fault does not cost an embedded store the copies that its disks still hold (B13, B14)."""

import shutil
import time

from gateway.disk_faults.embedded import MIB, WATCH_SECONDS, Faults, Store, digests, records
from gateway.disk_faults.retired_stores import thaw
from harness import ZONES, eventually, throughout


class BadSectors(Faults):
    def test_one_in_each_zone_loses_only_the_object_that_it_belongs_to(self) -> None:
        store = Store(self).start()
        store.put("old", 3)
        store.put_last_and_crash()
        store.zero_last_record_header(*ZONES)
        store.start().wait_for_incarnations(1, 1, 1)
        eventually("the older objects are readable", lambda: not store.unreadable("old"))
        store.delete("last-0")
        store.assert_repaired()

    def test_erasure_coded_data_survives_one_and_a_lost_zone(self) -> None:
        store = Store(self).start()
        store.put_erasure_coded()
        store.put_last_and_crash()
        store.replace_disk("geneva")
        store.zero_last_record_header("gland")
        store.start().assert_repaired()

    def test_two_on_nearly_full_disks_cost_no_shard(self) -> None:
        store = Store(self, mebibytes=560).start()
        store.put_erasure_coded()
        store.put("replicated", 14, 8 * MIB)
        store.put_last_and_crash()
        store.zero_last_record_header("geneva", "gland")
        store.start().assert_repaired()


class RetiredByRelease030(Faults):
    def assert_recovers(self, store: Store) -> None:
        eventually("every object is readable", lambda: not store.unreadable())
        store.confirm()
        store.assert_repaired()
        eventually("the retired contents are deleted", lambda: not list(store.disks.glob("*/retired-*")))
        store.stop()
        self.assertEqual(store.start().unreadable(), [])

    def test_three_retired_zones_recover(self) -> None:
        self.assert_recovers(thaw(Store(self), "three").start())

    def test_erasure_coded_data_in_two_retired_zones_recovers(self) -> None:
        self.assert_recovers(thaw(Store(self), "two").start())

    def test_the_last_shards_are_not_deleted_to_make_space(self) -> None:
        store = thaw(Store(self, mebibytes=1024), "two").start()
        store.pause("repair")
        store.confirm()
        segments = list(store.disks.glob("*/retired-*/segments/*"))
        needed = {record.path for retired in store.disks.glob("*/retired-*") for record in records(retired)}
        self.assertTrue(needed, segments)
        for path in store.zones.values():
            self.resize(path, shutil.disk_usage(path).used // MIB + 60)
        time.sleep(WATCH_SECONDS)
        self.assertEqual([path for path in needed if not path.exists()], [])
        for path in store.zones.values():
            self.resize(path, 1024)
        store.admin("job resume repair")
        self.assert_recovers(store)


class AnotherHistory(Faults):
    def test_its_chunks_with_the_same_ids_are_never_served_or_deleted(self) -> None:
        store = thaw(Store(self), "diverged")
        before = [digests(path / "diverged-1-0") for path in store.zones.values()]

        lost = ["lost-plain-0", "lost-encrypted-0"]
        store.start().confirm()
        eventually("the loss is known", lambda: store.unreadable() == lost and store.metric("cairn_chunks_without_copy") == 2)
        throughout("only those objects are unreadable", lambda: store.unreadable() == lost, WATCH_SECONDS)
        store.delete(*lost)
        store.assert_repaired()
        time.sleep(WATCH_SECONDS)
        self.assertEqual([digests(path / "diverged-1-0") for path in store.zones.values()], before)
