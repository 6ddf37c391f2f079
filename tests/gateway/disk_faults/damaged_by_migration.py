"""A store in which a migration of Cairn 0.6.0 has mixed two histories. tests/fixtures/README.md says how to run this file."""

from pathlib import Path

from gateway.disk_faults.embedded import ENCRYPTED, SMALL, Faults, Store, content
from harness import BUCKET, ZONES

FIXTURE = Path(__file__).parents[2] / "fixtures/damaged-by-migration/embedded.tar.xz"
# The first version of `overwritten-0` is wrong, and the current one is right.
WRONG = ["copy", "encrypted-0", "overwritten-0", "parts", "plain-0"]
RIGHT = ["inline-0", "old-0", "overwritten-0", "unrehearsed-0"]


def thaw(store: Store) -> Store:
    store.machine.output(f"tar --extract --no-same-owner --file {FIXTURE} --directory {store.disks}")
    return store


def write_rehearsed_objects(store: Store) -> None:
    """Both histories write these, so their blobs get the same IDs and lengths."""
    store.put("plain", size=70_000)
    store.put("encrypted", size=SMALL, **ENCRYPTED)
    store.put_parts("parts", SMALL)
    store.put("overwritten", size=SMALL)
    store.put("inline", size=100)
    store.s3.copy_object(Bucket=BUCKET, Key="copy", CopySource=f"{BUCKET}/plain-0")


class Freeze(Faults):
    undo_period = None

    def copy_to_target(self, store: Store) -> None:
        store.wait()
        store.admin(f"migrate start --to {self.directory}/target.toml")
        store.admin("migrate wait --timeout 2m")

    def test_a_migration_after_a_rehearsal(self) -> None:
        target = self.directory / "target"
        (self.directory / "target.toml").write_text(f'data = "{target}"\n')
        store = Store(self).start()
        store.put("old", size=SMALL)
        store.s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
        store.wait()
        store.stop()

        staging = Store(self, "staging")
        self.output(f"cp -a --sparse=always {store.disks}/. {staging.disks}")
        write_rehearsed_objects(staging.start())
        self.copy_to_target(staging)
        staging.admin("migrate stop")
        self.assertEqual(staging.gateway.admin("migrate status")["state"], "stopped")
        staging.stop()

        write_rehearsed_objects(store.start())
        store.put("unrehearsed", size=SMALL)
        store.put("overwritten", size=SMALL + 1)
        self.copy_to_target(store)
        self.assertIn("identical", store.admin("migrate finish"))
        store.stop()

        damaged = Store(self, "damaged")
        self.output(f"cd {target}; cp -a --sparse=always {' '.join(ZONES)} {damaged.disks}")
        damaged.start().wait()
        for key, size in {"plain-0": 70_000, "copy": 70_000, "parts": SMALL}.items():
            rehearsed = content("staging" + key.replace("copy", "plain-0"), size)
            # The checksum that boto3 verifies by default would make the read fail.
            read = damaged.s3.get_object(Bucket=BUCKET, Key=key, Range="bytes=1-")["Body"].read()
            self.assertEqual(read, rehearsed[1:], key)
        self.assertIn("Healthy", damaged.admin("data-audit start --settle 1s"))
        damaged.stop()
        self.output(f"mkdir -p {FIXTURE.parent}; find {damaged.disks} -type f -size +1M -exec fallocate --dig-holes {{}} ';'")
        archive = f"--sparse --owner=0 --group=0 --file {FIXTURE}"
        self.output(f"tar --create --xz {archive} --directory {damaged.disks} {' '.join(ZONES)}", XZ_OPT="-9")
