"""The audit finds the objects that have another history's bytes in valid frames (B13)."""

import json

from gateway.disk_faults.damaged_by_migration import RIGHT, WRONG, thaw
from gateway.disk_faults.embedded import SMALL, Faults, Store, records
from harness import BUCKET, ZONES

AUDIT = "data-audit start --settle 1s"


def falsify(store: Store, zone: str, data: bytes) -> None:
    """Changes a zone's copy by a multiple of the CRC-32C polynomial, which its frame's checksum does not detect."""
    copies = records(store.zones[zone])
    (record,) = (found for found in copies if found.path.read_bytes().startswith(data[:64], found.offset + 128))
    changed = int.from_bytes(data[:5], "little") ^ (0x82F63B78 << 1 | 1)
    record.overwrite(128, changed.to_bytes(5, "little"))


class WrongObjects(Faults):
    def test_a_backup_copies_again_what_the_audit_has_corrected(self) -> None:
        store = Store(self).start()
        store.put("scan", 8, SMALL)
        store.wait()
        store.stop()
        for zone in ZONES[:2]:
            for data in store.objects.values():
                falsify(store, zone, data)
        store.start().wait()
        store.admin("master-key export key")
        create = f"cairn backup --data {store.name} create backup --json"
        verify = "cairn backup verify backup --master-key-file key --restore-in . --generation 1"
        self.output(create)
        self.assert_fails(self.shell(verify), "found problems")
        store.admin(AUDIT)
        self.assertEqual([json.loads(self.output(create))["blobsCopied"] for _ in range(2)], [8, 0])
        self.assertIn("The backup restores", self.output(verify))

    def test_the_audit_names_what_a_rehearsed_migration_has_damaged(self) -> None:
        store = thaw(Store(self)).start()
        store.wait()
        # The store's last audit has compared no contents, so its verdict is discarded.
        self.assert_fails(store.run("data-audit status"), "no audit has run yet")

        result = store.run(AUDIT)
        self.assert_fails(result, "PROBLEMS FOUND", "5 objects may return other bytes than were stored")
        audit = store.gateway.admin("data-audit status")
        self.assertEqual([each["key"] for each in audit["damagedObjects"]], WRONG)
        self.assertEqual((audit["whole"], audit["contents"]["verified"], audit["contents"]["wrong"]), (False, len(RIGHT), 5))
        current = store.s3.head_object(Bucket=BUCKET, Key="overwritten-0")["VersionId"]
        self.assertNotIn(current, [each["versionId"] for each in audit["damagedObjects"]])

        # The checksums of a backup cover the wrong bytes, so only a restore finds them.
        store.admin("master-key export key")
        self.output(f"cairn backup --data {store.name} create backup && cairn backup verify backup --master-key-file key")
        self.assert_fails(self.shell("cairn backup verify backup --master-key-file key --restore-in ."), *WRONG)

        # The audit of another bucket neither passes for the store nor ends the alert.
        store.s3.create_bucket(Bucket="other")
        store.s3.put_object(Bucket="other", Key="object", Body=bytes(SMALL))
        store.wait()
        text = store.admin(f"{AUDIT} --bucket other")
        self.assertIn("covers only the bucket other", text)
        self.assertNotIn("Healthy", text)
        limited = store.gateway.admin("data-audit status")
        self.assertEqual((limited["whole"], limited["bucket"]["intact"], limited["objects"]["versions"]), (False, True, 1))
        self.assert_fails(store.run(f"{AUDIT} --bucket othre"), "othre")
        self.assertEqual(store.metric("cairn_wrong_versions"), 5)
        self.assert_fails(self.shell(f"cairn status --data {store.name}"), "WRONG BYTES", "An audit has found 5 object versions")

        for each in audit["damagedObjects"]:
            store.s3.delete_object(Bucket=BUCKET, Key=each["key"], VersionId=each["versionId"])
        store.admin(f"{AUDIT} --bucket {BUCKET}")
        self.assertEqual(store.metric("cairn_wrong_versions"), 0)
        self.assertIn("Healthy", store.admin(AUDIT))
