"""`helm upgrade` from a released chart and binary, on three nodes. xtask installs the release that the test's name gives."""

from datetime import datetime

import backups
import images
import release
from client import BUCKET
from commands import REPOSITORY, CommandError, get, run, wait_for
from restoring import Restoring
from scenario import admin, documented

UPGRADE = "helm", "upgrade", "cairn", release.CHART, "--reuse-values"


def instances() -> set[str]:
    return {pod["metadata"]["uid"] for pod in get("pods --selector=cnpg.io/podRole=instance")["items"]}


class Upgrade(Restoring):
    def test_from_latest(self) -> None:
        """The release has the built-in backup. A restore from its base backup crosses the move to the plugin."""
        version = get("service/cairn")["metadata"]["labels"]["app.kubernetes.io/version"]
        backups.configure(REPOSITORY / f"crates/cairn-operator/fixtures/chart-{version}.tgz")
        backups.wait_until_restorable("the built-in backup is configured")
        self.upgrade("stops working with CloudNativePG 1.32")
        point = self.move_to_plugin()
        objects = self.etags()
        self.write("after-the-point")
        backups.wait_until_restorable("a later write")
        self.restore("cairn-catalog", "catalog-2", point.isoformat().replace("+00:00", "Z"))
        self.assertEqual(self.etags(), objects)

    def test_from_0_3_0(self) -> None:
        self.upgrade("NO BACKUP")
        backups.enable()

    def test_from_0_1_0(self) -> None:
        """This upgrade also restarts PostgreSQL."""
        self.upgrade("NO BACKUP")
        backups.enable()

    def etags(self) -> dict[str, str]:
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET)
        return {entry["Key"]: entry["ETag"] for page in pages for entry in page["Contents"]}

    def upgrade(self, warning: str) -> None:
        old, probes = instances(), get("clusters/cairn-catalog")["spec"]["probes"]
        with self.under_load("helm upgrade"):
            self.assertIn(warning, run(*UPGRADE, "--set=image.tag=current"))
            if get("clusters/cairn-catalog")["spec"]["probes"] != probes:
                wait_for("CloudNativePG to apply the new probes", lambda: not old & instances())
                old = instances()
            release.wait_until_ready()
            admin("upgrade finalize")
            self.write()
        self.assertEqual(instances(), old, "PostgreSQL was restarted without need")

    def move_to_plugin(self) -> datetime:
        """Returns a restorable point after the move."""
        with self.assertRaisesRegex(CommandError, "lacks the Barman Cloud plugin"):
            documented(backups.GUIDE, "move to the plugin")
        run(*UPGRADE, f"--set=clusters.cloudNativePG.backup.image={images.BARMAN_CLOUD}")
        base = backups.keys("base")
        backups.install_plugin()
        with self.under_load("move to the plugin"):
            documented(backups.GUIDE, "move to the plugin")
            backups.wait_for_sidecars()
        point = backups.wait_until_restorable("the move")
        self.assertEqual(backups.keys("base"), base, "a new base backup would hide a gap")
        return point
