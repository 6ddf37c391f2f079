"""The documented maintenance of each of three nodes under load."""

import release
from commands import ZONES, kubectl, report
from scenario import Scenario, documented


class Drain(Scenario):
    def test_drain(self) -> None:
        with self.under_load("drain each node"):
            for zone in ZONES:
                try:
                    documented("operations/kubernetes.md", "drain a node", f"NODE={zone}")
                    report(f"{zone} is drained")
                    self.write()
                finally:
                    kubectl(f"uncordon {zone}")
                release.wait_until_ready()
