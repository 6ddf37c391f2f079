"""On one node with `mode: directories`, a volume is replaced, and the backup is turned on and restored as documented."""

import shutil
import unittest

import images
import release
from commands import STATE, get, kubectl, marked_block, run, shell
from harness import CommandError, eventually
from node import Node, directory_of
from store_backups import SIZES, Application, admin, confirm_store, documented


class StoreBackup(unittest.TestCase):
    def replace_volume(self, zone: str, objects: dict[str, str]) -> None:
        """The zone's disk fails while the gateway runs."""
        old = directory_of(get(f"pvc/zone-{zone}-cairn-0"))
        shutil.rmtree(old / "store")
        shell(f"ZONE={zone}\n" + marked_block("operations/recover-kubernetes.md", "replace a zone's volume"))
        new = directory_of(get(f"pvc/zone-{zone}-cairn-0"))
        self.assertNotEqual(new, old)
        self.assertEqual(self.application.read(), objects)
        admin("data-audit start")
        self.assertGreater(sum(file.stat().st_size for file in new.rglob("*")), max(SIZES))

    def test_a_restore_returns_every_object(self) -> None:
        self.application = Application()
        objects = self.application.write("before")
        self.replace_volume("gland", objects)
        documented("export the key")
        documented("turn on")
        eventually("the gateway has taken a backup", lambda: "is complete" in kubectl("exec cairn-0 -- cairn backup status"), 90)
        objects |= self.application.write("after")
        self.assertIn("/backup/store is complete", documented("back up now"))
        self.assertIn("is intact", documented("verify in the pod"))
        self.assertIn("The backup restores", documented("test the backup"))
        self.application.write("too-late")

        # Two zones lose everything, so the gateway cannot start.
        node = Node("geneva")
        kubectl("scale statefulset/cairn --replicas=0")
        kubectl("wait --for=delete pod/cairn-0 --timeout=2m")
        for zone in ("gland", "lucerne"):
            shutil.rmtree(directory_of(get(f"pvc/zone-{zone}-cairn-0")) / "store")
        kubectl("scale statefulset/cairn --replicas=1")
        eventually("the gateway has failed", lambda: "needs two zones" in kubectl("logs cairn-0"), 90)
        documented("restore", "FROM=store TO=restored-1")
        documented("check the restore")
        self.assertEqual(self.application.read(), objects)
        confirm_store()

        # A restart does not repeat the restore, and needs no key.
        objects |= self.application.write("later")
        kubectl("delete pod cairn-0")
        release.wait_until_ready(is_clustered=False)
        self.assertEqual(self.application.read(), objects)
        with self.assertRaisesRegex(CommandError, "the store is in the directory restored-1"):
            run("helm", "upgrade", "cairn", release.CHART, "--values", STATE / "values.json")
        self.assertIn("/backup/restored-1 is complete", documented("back up now"))

        documented("delete the old backup", f"FROM=store TOOLS={images.TOOLBOX}")

        def backups() -> set[str]:
            return {path.parent.name for path in node.disk.glob("*/*/manifest-*")}

        eventually("the old backup is gone", lambda: backups() == {"restored-1"}, 60)
