"""A store that has lost data, or that lacks copies, is not reported as healthy (B15, B16)."""

import os
import re
import shutil

from gateway.disk_faults.embedded import MIB, SMALL, Faults, Store, records
from harness import BUCKET, ZONES, eventually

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
        self.assert_fails(store.run("data-audit start --settle 1s"))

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
        store.admin("loss accept --apply")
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

    def test_small_objects_are_covered_from_the_first_corrupt_catalog_to_the_accepted_loss(self) -> None:
        store = Store(self).start()
        # A random body is stored as it is, so the test can find it.
        store.objects = {key: os.urandom(16_000) for key in ["intact", "last-copy", "lost"]}
        store.create_bucket()
        for key, body in store.objects.items():
            store.s3.put_object(Bucket=BUCKET, Key=key, Body=body)

        def restart_with_corrupt(key: str, zones: list[str]) -> None:
            store.stop_with_applied(key)
            for zone in zones:
                [path] = store.catalog_files_with(key, zone)
                path.write_bytes(path.read_bytes().replace(store.objects[key][:32], bytes(32)))
            store.start().wait()

        def catalogs() -> list[str]:
            return [path.name for zone in ZONES for path in store.zones[zone].glob("checkpoint-*")]

        restart_with_corrupt("last-copy", ["geneva", "gland"])
        store.admin("data-audit start --settle 1s")
        if store.run("zone can-stop lucerne").returncode:
            store.wait()
        self.assertEqual((catalogs(), store.unreadable()), (["checkpoint-1", "checkpoint-1", "checkpoint-0"], []))

        restart_with_corrupt("lost", list(ZONES))
        self.assertEqual(store.unreadable(), ["lost"])
        eventually("the object is listed", lambda: re.search(r" lost +null .* lost\n", store.run("loss list").stdout))
        eventually("the zones are marked", lambda: all(list(path.glob("checkpoint-*/corrupt")) for path in store.zones.values()))
        store.stop()
        doctor = self.shell(f"cairn doctor --data {store.name} {store.zone_options} --listen 127.0.0.1:0")
        self.assertEqual(doctor.stdout.count("its copy of the catalog is corrupt"), 3, doctor.stdout)
        store.start()
        eventually("the loss is still known", lambda: store.metric(WITHOUT_COPY) == 1)
        self.assert_fails(store.run("zone can-stop lucerne"), "Some data is unreadable.")

        eventually("the loss can be accepted", lambda: store.gateway.admin("loss accept")["lost"]["chunks"])
        self.assertIn("Accepted the loss", store.admin("loss accept --apply"))
        self.assertIn("Accepted as lost: 15.62 KiB in 1 chunk.", store.wait())
        self.assertEqual((catalogs(), store.unreadable()), (["checkpoint-2", "checkpoint-2", "checkpoint-1"], ["lost"]))
        self.assertRegex(store.admin("loss list"), r" lost +null .* accepted\n")

    def test_the_loss_of_a_block_of_tiny_objects_ends_when_they_are_deleted(self) -> None:
        """L11: no scan passes the block, so the catalogs are copied by key."""
        store = Store(self).start()
        store.put("tiny", 60, 300)
        store.put_parts("part", 300)
        store.stop_with_applied("tiny-59")
        # The blocks of different zones can end at different rows. These copies give all three the same corrupt block.
        for zone in ["gland", "lucerne"]:
            shutil.rmtree(store.zones[zone] / "checkpoint-0")
            shutil.copytree(store.zones["geneva"] / "checkpoint-0", store.zones[zone] / "checkpoint-0")
        body = store.objects["tiny-30"]
        for path in store.disks.glob("*/checkpoint-*/tree/tables/*"):
            path.write_bytes(path.read_bytes().replace(body, bytes(len(body))))
        lost = store.start().unreadable()
        self.assertIn("tiny-30", lost)
        self.assertLess(len(lost), 30)
        eventually("they are listed", lambda: {loss["key"] for loss in store.gateway.admin("loss list")["items"]} == set(lost))
        store.delete(*lost)
        store.wait()
        self.assertEqual(store.unreadable(), [])

    def test_the_loss_of_tiny_objects_ends_if_the_corrupt_blocks_overlap_in_part(self) -> None:
        """L11: the copy takes each body from any zone that can read it, including the zone that is replaced."""
        store = Store(self).start()
        store.put("tiny", 140, 300)
        store.stop_with_applied("tiny-139")
        # A block holds about 14 bodies. No zone can read one of the blocks, and each zone has the last copy of another.
        last_copies = dict(zip(ZONES, ["tiny-60", "tiny-85", "tiny-110"], strict=True))
        for zone in ZONES:
            for key in {"tiny-30", *last_copies.values()} - {last_copies[zone]}:
                body = store.objects[key]
                [path] = store.catalog_files_with(key, zone)
                path.write_bytes(path.read_bytes().replace(body, bytes(len(body))))
        store.start()

        def named_loss() -> set[str]:
            # A last copy is unavailable while its zone attempts a copy.
            lost = set(store.unreadable())
            listed = {loss["key"] for loss in store.gateway.admin("loss list")["items"]}
            return lost if lost == listed and lost <= {f"tiny-{number}" for number in range(15, 46)} else set()

        lost = eventually("only the block that no zone can read is lost", named_loss)
        self.assertIn("tiny-30", lost)
        store.delete(*lost)
        store.wait()
        self.assertEqual(list(store.disks.glob("*/checkpoint-0")), [])
        self.assertEqual(store.unreadable(), [])
