"""With the promotion gate, a power cut needs no review, and a restore of the same servers and their witness does (P5, P14)."""

import itertools
import shutil
import signal
import time
from pathlib import Path
from typing import Any

from harness import Gateway, Machine, eventually, stop
from store import Store

# The size field of an index entry that deletes a needle.
TOMBSTONE = b"\xff" * 4
HOUR = 3600
# Three rounds of the job that ends the review.
ATTESTATION_SECONDS = 6


class Reviews(Machine):
    def setUp(self) -> None:
        super().setUp()
        self.store = Store(self, early_failover=False)
        self.cluster, self.gateway = self.store.cluster, self.store.gateways[0]

    def catalog(self) -> dict[str, Any]:
        """The catalog's status, once the gateway has a primary and the gate protects the store."""

        def status() -> dict[str, Any] | None:
            found = self.gateway.run("catalog status").returncode == 0 and self.gateway.admin("catalog status")
            return found if found and "primary" in found and found["gate"]["state"] == "protected" else None

        return eventually("the gate protects the store", status)

    def status(self) -> str:
        result = self.shell(f"cairn status --data {self.gateway.name}")
        return result.stdout + result.stderr

    def disks(self) -> list[Path]:
        return [self.directory / "default.etcd", *(member.data for member in self.cluster.members)]

    def cut_power(self) -> None:
        self.gateway.kill()
        for member in self.cluster.members:
            member.freeze()
        for member in self.cluster.members:
            member.lose()
        stop(self.cluster.etcd.process, signal.SIGKILL)

    def lengthen_outage(self, seconds: int) -> None:
        """Changes the note of when the catalog was last served. Its value starts with an 8-byte revision."""
        earlier = f"(convert_from(substr(value, 9), 'UTF8')::bigint - ({seconds}))::text"
        update = f"UPDATE cairn.notes SET value = substr(value, 1, 8) || convert_to({earlier}, 'UTF8') WHERE key = 'last-served'"
        self.cluster.wait_for_primary().sql(update, "cairn")

    def restore_power(self, after_seconds: int = 0) -> Gateway:
        self.cluster.etcd.start()
        for member in self.cluster.members:
            member.expire()
        for member in self.cluster.members:
            member.start()
        self.cluster.wait_until_healthy()
        self.lengthen_outage(after_seconds)
        return self.store.gateway(self.gateway.name, port=self.gateway.port)

    def deleted_seals(self) -> list[int]:
        """For each zone, the number of deletions minus the number of volumes. Each volume can have one replaced seal."""
        return [
            sum(index.read_bytes().count(TOMBSTONE) - 1 for index in zone.directory.glob("*.idx")) for zone in self.store.zones
        ]

    def outdate_seals(self) -> None:
        """Writes until every zone has deleted a seal that was current at the call."""
        volumes = [len(list(zone.directory.glob("*.idx"))) for zone in self.store.zones]
        needed = [deleted + count for deleted, count in zip(self.deleted_seals(), volumes, strict=True)]
        numbers = itertools.count()

        def are_outdated() -> bool:
            self.store.put(f"since-{next(numbers)}")
            return all(deleted > least for deleted, least in zip(self.deleted_seals(), needed, strict=True))

        eventually("the seals are replaced", are_outdated, seconds=240, interval_max=0.5)

    def test_only_a_restore_needs_a_review(self) -> None:
        self.store.put("before")
        before = self.catalog()
        self.assertIn("protected by the promotion gate", self.status())
        noted = "SELECT count(*) FROM cairn.notes WHERE key = 'last-served'"
        eventually("the gateway has noted the time", lambda: self.cluster.members[0].sql(noted, "cairn") == "1")
        self.cut_power()
        for number, disk in enumerate(self.disks()):
            shutil.copytree(disk, self.directory / f"snapshot-{number}")

        self.gateway = self.restore_power(after_seconds=HOUR)
        self.gateway.wait_for("serving")
        time.sleep(ATTESTATION_SECONDS)
        self.assertTrue(self.catalog()["mayLack"], "this could be an old snapshot of whole hosts")
        self.lengthen_outage(-HOUR)
        eventually("the catalog needs no review", lambda: not self.catalog()["mayLack"])
        after = self.catalog()
        self.assertGreater(after["primary"]["timeline"], before["primary"]["timeline"])
        self.assertEqual(after["generation"], before["generation"])
        self.assertTrue(self.gateway.has("before"))
        self.outdate_seals()

        # The second outage begins in two datacentres.
        primary = self.cluster.wait_for_primary()
        lost = [primary, next(member for member in self.cluster.members if member is not primary)]
        for member in lost:
            member.lose()
            member.expire()
        waits = f"The store waits for {' or '.join(sorted(member.name for member in lost))}."
        eventually("the status names the lost servers", lambda: waits in self.status())
        self.gateway.kill()
        self.gateway = self.store.gateway(self.gateway.name, port=self.gateway.port, wait=False)
        eventually("a starting gateway names them too", lambda: waits in self.status())
        self.cut_power()
        for number, disk in enumerate(self.disks()):
            shutil.rmtree(disk)
            (self.directory / f"snapshot-{number}").rename(disk)

        self.gateway = self.restore_power()
        eventually("the seals reveal the restore", lambda: self.catalog()["generation"] > before["generation"])
        restored = self.catalog()
        self.assertTrue(restored["mayLack"], restored)
        self.assertEqual(restored["unattested"], restored["primary"]["timeline"])
        self.assertEqual(self.cluster.record()["first_timeline"], before["primary"]["timeline"], "the chain must look unbroken")
