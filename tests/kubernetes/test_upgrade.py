"""`helm upgrade` from a released chart and binary, on three nodes. xtask installs the release that the test's name gives."""

import backups
import release
from commands import get, run, wait_for
from scenario import Scenario, admin


class Upgrade(Scenario):
    def test_from_latest(self) -> None:
        self.upgrade()

    def test_from_0_3_0(self) -> None:
        self.upgrade()

    def test_from_0_1_0(self) -> None:
        """This upgrade also restarts PostgreSQL."""
        self.upgrade()

    def upgrade(self) -> None:
        def instances() -> set[str]:
            return {pod["metadata"]["uid"] for pod in get("pods --selector=cnpg.io/podRole=instance")["items"]}

        old, probes = instances(), get("clusters/cairn-catalog")["spec"]["probes"]
        with self.under_load("helm upgrade"):
            notes = run("helm", "upgrade", "cairn", release.CHART, "--reuse-values", "--set=image.tag=current")
            self.assertIn("NO BACKUP", notes)
            if get("clusters/cairn-catalog")["spec"]["probes"] != probes:
                wait_for("CloudNativePG to apply the new probes", lambda: not old & instances())
                old = instances()
            release.wait_until_ready()
            admin("upgrade finalize")
            self.write()
        backups.enable()
        self.assertEqual(instances(), old, "PostgreSQL was restarted without need")
