"""A store that has lost data, or that lacks copies, is not reported as healthy (B15, B16)."""

import re

from faults.embedded import MIB, SMALL, Faults, Store, records
from harness import eventually

WITHOUT_COPY = "cairn_chunks_without_copy"


class Verdict(Faults):
    def test_chunks_with_too_few_shards_raise_the_alert(self) -> None:
        store = Store(self).start()
        store.put_erasure_coded()
        store.pause("repair")
        for zone, incarnations in [("geneva", (2, 1, 1)), ("gland", (2, 2, 1))]:
            store.stop()
            store.replace_disk(zone)
            store.start().wait_for_incarnations(*incarnations)
            eventually("the zone has a share of the master key", lambda zone=zone: list(store.zones[zone].glob("key-share-*")))
        store.admin("job resume repair")
        eventually("the metric shows the loss", lambda: store.metric(WITHOUT_COPY) == 3)
        self.assertEqual(len(store.unreadable()), 3)
        self.assertNotIn("No action is needed", store.run("zone status").stdout)
        self.assert_fails(store.run("audit --settle-seconds 1"))

    def test_a_zone_that_lacks_a_segment_file_is_repaired_before_zone_wait_ends(self) -> None:
        store = Store(self).start()
        store.pause("scrub")
        store.put("object", 10, 8 * MIB)
        store.wait()
        store.stop()
        records(store.zones["gland"])[0].path.unlink()
        counts = re.findall(r"(\d+) chunks,", store.start().wait())
        self.assertEqual((len(counts), len(set(counts))), (3, 1), counts)
        store.assert_repaired()

    def with_known_loss(self) -> Store:
        store = Store(self).start()
        store.put("intact", size=SMALL)
        store.wait()
        store.put("lost", 2, SMALL)
        store.wait()
        store.stop()
        for path in store.zones.values():
            for record in records(path)[-2:]:
                record.overwrite(4096, bytes(512))
        store.start().pause("scrub")
        eventually("the loss is known", lambda: store.unreadable() and store.metric(WITHOUT_COPY) == 2)
        store.stop()
        # Nothing reads the objects after the restart, so only the catalog knows of the loss.
        store.start()
        eventually("the loss is still known", lambda: store.metric(WITHOUT_COPY) == 2)
        eventually("the objects are listed", lambda: all(key in store.run("loss list").stdout for key in ["lost-0", "lost-1"]))
        self.assertNotIn("intact-0", store.run("loss list").stdout)
        self.assert_fails(store.run("zone wait --timeout 3s"))
        return store

    def test_a_known_loss_survives_a_restart_until_it_is_accepted(self) -> None:
        store = self.with_known_loss()
        store.admin("loss accept")
        self.assert_fails(store.run("zone wait --timeout 3s"))
        store.admin("loss accept --confirm")
        store.wait()
        store.stop()
        store.start().wait()
        self.assertEqual(store.unreadable(), ["lost-0", "lost-1"])

    def test_a_known_loss_ends_when_its_objects_are_deleted(self) -> None:
        store = self.with_known_loss()
        store.delete("lost-0")
        self.assert_fails(store.run("zone wait --timeout 3s"))
        store.delete("lost-1")
        store.assert_repaired()
        self.assertEqual(store.metric(WITHOUT_COPY), 0)
        self.assertNotIn("lost-", store.admin("loss list"))
