"""`helm upgrade` from a released chart and binary, on three nodes."""

import backups
import release
from commands import get, run, wait_for
from scenario import Scenario, admin


class Upgrade(Scenario):
    def test_upgrade(self) -> None:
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
