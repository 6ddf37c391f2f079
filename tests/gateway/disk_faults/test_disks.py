"""Small disks, zones in memory, and files that one zone cannot read."""

import itertools
import os
import shutil
import unittest

from gateway.disk_faults.embedded import MIB, SMALL, Faults, Store
from harness import Gateway, eventually

# Root ignores permissions unless it drops these capabilities. So does an ordinary user in the suite's user namespace.
DROPPED = "--bounding-set=-dac_override,-dac_read_search" if os.geteuid() == 0 else "--ambient-caps=-all"
AS_A_USER = f"setpriv {DROPPED} --inh-caps=-all "


class Disks(Faults):
    def test_three_zones_in_411_mebibytes_of_memory_accept_writes_and_get_a_warning(self) -> None:
        self.mount(self.directory / "store-disks", 411)
        store = Store(self).start()
        store.put("first", size=MIB)
        store.wait()
        self.assertLess(shutil.disk_usage(store.disks).used, 30 * MIB)
        store.put("more", 4, 8 * MIB)
        store.wait()
        self.assertGreater(shutil.disk_usage(store.disks).free, (411 - 3 * (33 + 8)) * MIB)
        self.assertEqual(store.unreadable(), [])
        doctor = self.shell(f"cairn doctor --data store {store.zone_options}").stdout
        for zone in store.zones:
            self.assertIn(f"WARNING  Zone {zone} is in memory (tmpfs).", doctor)

    def test_a_start_leaves_out_the_zone_with_the_newest_log_if_its_checkpoint_is_unreadable(self) -> None:
        numbers = itertools.count()

        def attempt() -> bool:
            store = Store(self, f"store-{next(numbers)}").start()
            store.put("object", size=SMALL)
            store.stop()
            current = store.zones["lucerne"] / "checkpoint-0/tree/current"
            current.unlink()
            current.mkdir()
            # A retry without that zone must not be locked out of the others.
            store.start().put("later", size=SMALL)
            self.assertEqual(store.unreadable(), [])
            store.stop()
            return "the zone with the newest log cannot join" in store.gateway.output()

        # Among equal logs, startup chooses the last zone's. A stop waits for only two zones, so that log can lack a batch.
        eventually("a start has chosen the damaged zone's log", attempt)

    def test_one_unreadable_key_share_is_replaced_and_two_are_named(self) -> None:
        """K1."""
        store = Store(self).start()
        store.put("secret", size=SMALL, ServerSideEncryption="AES256")
        store.stop()
        first, second = (store.zones[zone] / "key-share-1" for zone in ("geneva", "gland"))
        first.chmod(0)
        second.rename(self.directory / "share")
        second.mkdir()
        gateway = Gateway(self, "store", AS_A_USER + store.command(), wait=False)
        self.assertFalse(gateway.wait_until_started())
        self.assertIn(f"\n  {first}: Permission denied", gateway.output())
        self.assertIn(f"\n  {second}: Is a directory", gateway.output())

        second.rmdir()
        (self.directory / "share").rename(second)
        doctor = self.shell(f"{AS_A_USER}cairn doctor --data store {store.zone_options} --listen 127.0.0.1:0").stdout
        self.assertIn(f"WARNING  Zone geneva: cannot open {first}: Permission denied", doctor)
        store.gateway = Gateway(self, "store", AS_A_USER + store.command(), port=store.port)
        self.assertEqual(store.unreadable(), [])
        store.wait()
        self.assertTrue(first.exists() and first.with_name("key-share-2").exists())

    @unittest.skipIf(os.geteuid() != 0, "not applicable: only root can give a file to another user")
    def test_zones_with_the_files_of_another_user_get_the_command_that_corrects_them(self) -> None:
        store = Store(self).start()
        store.put("object", size=SMALL)
        store.stop()
        for zone in store.zones.values():
            for path in zone.glob("log-*/*.log"):
                os.chown(path, 65532, 65532)
        gateway = Gateway(self, "store", AS_A_USER + store.command(), wait=False)
        self.assertFalse(gateway.wait_until_started())
        self.assertIn(".log belongs to user 65532, but Cairn runs as user 0.", gateway.output())
        self.assertNotIn("mount its disk", gateway.output())
        self.output(gateway.output().partition("  sudo ")[2].splitlines()[0])
        store.gateway = Gateway(self, "store", AS_A_USER + store.command(), port=store.port)
        self.assertEqual(store.unreadable(), [])

    def test_a_mounted_disk_is_replaced_while_the_server_runs(self) -> None:
        """The steps of docs/operations/recover-one-machine.md."""
        store = Store(self, mebibytes=400).start()
        store.put("small", size=100)
        store.put("secret", ServerSideEncryption="AES256")
        store.put_parts("parts", 6 * MIB)
        store.wait()
        self.output(f"umount --lazy {store.zones['gland']}")
        try:
            store.put("meanwhile")
        finally:
            self.output(f"mount -t tmpfs -o size=400m,mode=700 tmpfs {store.zones['gland']}")
        store.wait_for_incarnations(1, 2, 1)
        store.assert_repaired()

    def test_a_start_on_read_only_disks_says_how_to_copy_the_zones(self) -> None:
        self.mount(self.directory / "store-disks", 900)
        store = Store(self).start()
        store.put("object", size=SMALL)
        store.crash()
        self.output(f"mount -o remount,ro,bind {store.disks}")
        refusal = store.failed_start()
        self.assert_fails(refusal, "cannot start on a read-only disk")
        copy = Store(self, "copy")
        commands = [line for line in refusal.stderr.splitlines() if "cp -a" in line]
        for command, path in zip(commands, copy.zones.values(), strict=True):
            self.output(command.replace("NEW-DIRECTORY", str(path)).removesuffix(" && sync"))
        copy.objects = store.objects
        copy.start().assert_repaired()
