"""Disks that are not mounted do not become a new store (L9)."""

import shutil

from gateway.disk_faults.embedded import SMALL, Faults, Store
from harness import ZONES, Gateway, eventually

EMPTY = "are all empty or missing"
SYSTEM_FOLDERS = ["lost+found", ".snapshot", "@eaDir"]


class UnmountedDisks(Faults):
    def served(self, name: str = "store") -> Store:
        store = Store(self, name).start()
        store.put("object", size=SMALL)
        store.stop()
        return store

    def assert_refuses_empty_disks(self, store: Store) -> None:
        """Leaves the disks mounted again."""
        away = self.directory / "away"
        store.disks.rename(away)
        self.assert_fails(store.failed_start(), EMPTY, f"touch {store.data}/new-store")
        self.assertFalse(store.disks.exists())
        for path in store.zones.values():
            for name in SYSTEM_FOLDERS:
                (path / name).mkdir(parents=True)
        self.assert_fails(store.failed_start(), EMPTY)
        self.assert_fails(self.shell(f"cairn doctor --data {store.name} {store.zone_options}"), EMPTY)
        self.assertEqual(sorted(path.name for path in store.disks.glob("*/*")), sorted(SYSTEM_FOLDERS * 3))
        shutil.rmtree(store.disks)
        away.rename(store.disks)

    def test_a_data_directory_that_has_served_refuses_them(self) -> None:
        store = self.served()
        self.assert_refuses_empty_disks(store)
        # The default directories are empty too.
        self.assert_fails(self.shell("timeout 60 cairn serve --data store --listen 127.0.0.1:0 --console-listen off"), EMPTY)
        (store.data / "lock").unlink()
        self.assert_refuses_empty_disks(store)
        self.assertEqual(store.start().unreadable(), [])

    def test_so_does_one_that_release_030_has_served(self) -> None:
        store = self.served()
        for later in set(store.data.iterdir()) - {store.data / "lock"}:
            later.unlink()
        self.assertEqual([path.name for path in store.data.iterdir()], ["lock"])
        self.assert_refuses_empty_disks(store)
        self.assertEqual(store.start().unreadable(), [])

    def test_a_first_start_that_failed_or_was_killed_can_be_repeated(self) -> None:
        store = Store(self)
        (store.zones["gland"] / "foreign").touch()
        self.assert_fails(store.failed_start(), "does not belong in a zone")
        (store.zones["gland"] / "foreign").rename(store.zones["gland"] / "Thumbs.db")
        gateway = Gateway(self, store.name, store.command(), wait=False)

        def has_an_identity() -> bool:
            self.assertIsNone(gateway.process.poll())
            return any(store.disks.glob("*/identity"))

        # The interval is short, so that the gateway is killed while it creates the store.
        eventually("a zone has an identity", has_an_identity, interval_max=0.001)
        gateway.kill()
        store.start().put("object", size=SMALL)

    def test_a_store_starts_beside_the_files_of_other_programs_and_keeps_them(self) -> None:
        store = self.served()
        directories = [path for path in store.disks.glob("*/**/*") if path.is_dir()]
        for directory in directories:
            (directory / "Thumbs.db").write_text("stray")
            (directory / "@eaDir").mkdir()
        self.assertEqual(store.start().unreadable(), [])
        store.stop()
        self.assertEqual([len(list(store.disks.rglob(name))) for name in ["Thumbs.db", "@eaDir"]], [len(directories)] * 2)

    def test_an_administrator_permits_one_new_store(self) -> None:
        store = self.served()
        original = store.copy("original")
        shutil.rmtree(store.disks)
        (store.data / "new-store").touch()
        self.assertEqual(store.start().s3.list_buckets()["Buckets"], [])
        store.stop()
        self.assert_refuses_empty_disks(store)

        # The disks are mounted over the new store.
        store.take_zones(original, *ZONES)
        self.assert_fails(store.failed_start(), "hold another store")
        (store.data / "new-store").touch()
        self.assertEqual(store.start().unreadable(), [])
        store.stop()

        # Other directories in the configuration need no permission.
        other = self.served("other")
        store.zone_options, store.objects = other.zone_options, other.objects
        self.assertEqual(store.start().unreadable(), [])

    def test_a_restore_and_a_migration_record_their_store(self) -> None:
        store, target = self.served().start(), Store(self, "target")
        self.output("cairn admin --data store master-key export key; cairn backup --data store create backup")
        store.stop()
        shutil.rmtree(store.disks)
        self.output(f"cairn backup --data store restore backup --master-key-file key {store.zone_options}")
        self.assert_refuses_empty_disks(store)
        self.assertEqual(store.start().unreadable(), [])

        zones = "".join(f'[[zones]]\nname = "{zone}"\ndirectory = "{path}"\n' for zone, path in target.zones.items())
        (self.directory / "target.toml").write_text(f'data = "{target.data}"\n{zones}')
        for command in ["start --to target.toml", "wait", "finish"]:
            store.admin(f"migrate {command}")
        store.stop()
        self.assert_refuses_empty_disks(target)
        target.objects = store.objects
        self.assertEqual(target.start().unreadable(), [])
