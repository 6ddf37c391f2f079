"""One lost object never prevents a backup, and a backup keeps what the store has lost (S5, S6, ADR 59)."""

import json
import subprocess

from gateway.disk_faults.embedded import MIB, SMALL, Faults, Store, content, records
from harness import BUCKET, ZONES, eventually
from harness.settings import LONG

PARTIAL = 3


def flip_chunk(store: Store, data: bytes, ordinal: int = 0) -> None:
    """Flips the same bit in each copy of one chunk of the blob that begins with this data. A second call undoes it."""
    # All zones are listed first, because repair adds records as soon as one copy is good again.
    for found in [records(zone) for zone in store.zones.values()]:
        files = {path: path.read_bytes() for path in {record.path for record in found}}
        blob = next(record.chunk[:16] for record in found if files[record.path].startswith(data[:64], record.offset + 128))
        (record,) = (record for record in found if record.chunk == blob + ordinal.to_bytes(4, "big"))
        record.overwrite(1000, bytes([files[record.path][record.offset + 1000] ^ 1]))


class Backups(Faults):
    def backup(self, store: Store, command: str, status: int, *messages: str) -> subprocess.CompletedProcess[str]:
        result = self.shell(f"cairn backup --data {store.name} {command}")
        self.assertEqual(result.returncode, status, result.stdout + result.stderr)
        for message in messages:
            self.assertIn(message, result.stdout + result.stderr)
        return result

    def listed(self, store: Store, command: str, status: int, field: str = "lacking") -> list[str]:
        return sorted(found["key"] for found in json.loads(self.backup(store, f"{command} --json", status).stdout)[field])

    def accept(self, store: Store, count: int) -> None:
        def are_accepted() -> bool:
            store.admin("loss accept --apply")
            return [loss["state"] for loss in store.gateway.admin("loss list")["items"]] == ["accepted"] * count

        eventually("the losses are known and accepted", are_accepted)

    def restore(self, store: Store, lacking: list[str]) -> Store:
        self.backup(store, "verify backup --master-key-file key --restore-in .", PARTIAL, "The backup restores", *lacking)
        restored = Store(self, "restored")
        restored.objects = store.objects
        self.backup(restored, f"restore backup --master-key-file key {restored.zone_options}", PARTIAL, "WITHOUT", *lacking)
        restored.start().wait()
        losses = restored.gateway.admin("loss list")["items"]
        self.assertEqual(sorted((loss["key"], loss["state"]) for loss in losses), [(key, "accepted") for key in lacking])
        self.assertEqual(self.listed(restored, "create second-backup", PARTIAL), lacking)
        return restored

    def test_a_backup_saves_everything_but_the_accepted_losses(self) -> None:
        store = Store(self).start()
        store.pause("scrub")
        store.put("early", size=SMALL)
        store.admin("master-key export key")
        self.backup(store, "create backup", 0)
        store.put("intact", size=SMALL)
        store.put("returns", size=SMALL)
        deed, part = content("deed", 9 * MIB), content("part", SMALL)
        store.s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        store.s3.put_object(Bucket="locked", Key="deed", Body=deed, ObjectLockLegalHoldStatus="ON")
        upload = store.s3.create_multipart_upload(Bucket=BUCKET, Key="draft")["UploadId"]
        store.s3.upload_part(Bucket=BUCKET, Key="draft", UploadId=upload, PartNumber=1, Body=part)
        store.wait()
        for data in (store.objects["early-0"], store.objects["returns-0"], deed, part):
            flip_chunk(store, data)

        # The backup is the first to read them. It fails, and the previous one stays.
        self.backup(store, "create backup", 1, '"deed"', "bucket locked", upload, "loss accept --apply")
        self.assertEqual(self.listed(store, "verify backup", 0), [])
        store.run("data-audit start --settle 1s")
        self.accept(store, 4)
        self.backup(store, "create backup", PARTIAL, "is PARTIAL", "LACKS the data of 3 objects", "early-0")
        self.assertEqual(self.listed(store, "status", PARTIAL, "preserved"), ["early-0"])
        self.assertEqual([store.metric(f"cairn_backup_{name}") for name in ("lacking_objects", "failed")], [3, 0])

        # One object returns, and the store loses the half of another that the backup has.
        flip_chunk(store, store.objects["returns-0"])
        flip_chunk(store, deed, 1)
        for command in ("create backup", "verify backup"):
            self.assertEqual(self.listed(store, command, PARTIAL), ["deed", "draft"])
        restored = self.restore(store, ["deed", "draft"])
        self.assertEqual(restored.unreadable(), [])
        self.assertEqual(restored.s3.get_object(Bucket="locked", Key="deed", Range="bytes=-100")["Body"].read(), deed[-100:])

    def test_a_backup_survives_corrupt_catalogs_and_keeps_a_lost_small_object(self) -> None:
        store = Store(self).start()
        store.put("early", size=9_000)
        store.admin("master-key export key")
        self.backup(store, "create backup", 0)
        # While the backup reads these, Cairn begins to replace the corrupt catalog from which the backup has its snapshot.
        store.put("between", 2500 if LONG else 0, 16_000)
        store.put("small", 4, 9_000)
        # A rebuild moves the bodies from the log to the catalog's files.
        for zone in ZONES:
            store.stop()
            store.replace_disk(zone)
            store.start().wait()
        store.stop_with_applied("small-3")
        corrupt = {"early-0": ZONES, "small-0": ZONES, "small-1": ZONES[:2], "small-2": ZONES[1:]}
        for key, zones in corrupt.items():
            data = store.objects[key]
            for path in (path for zone in zones for path in store.zones[zone].glob("checkpoint-*/tree/blobs/*")):
                path.write_bytes(path.read_bytes().replace(data[:32], bytes(32), 1))
        store.start()

        failure = self.backup(store, "create backup", 1, '"small-0"', "loss accept --apply").stderr
        self.assertNotRegex(failure, "early|small-[123]")
        self.accept(store, 2)
        for _ in range(2):
            self.assertEqual(self.listed(store, "create backup", PARTIAL), ["small-0"])
        restored = self.restore(store, ["small-0"])
        self.assertEqual(restored.unreadable(), ["small-0"])
