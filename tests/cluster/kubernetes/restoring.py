"""The base of the scenarios that restore the catalog."""

import re
import shutil
import time
from datetime import datetime

import backups
import release
from client import BUCKET, body
from commands import WAIT_SECONDS, get, kubectl, marked_block, report, shell
from harness import eventually
from node import directory_of
from scenario import Scenario, admin, documented, with_variables


def recover(arguments: str) -> str:
    """Runs the chart's command as the guide defines it."""
    output = shell(with_variables(marked_block(backups.GUIDE, "define recover") + f"recover {arguments}"))
    report(output)
    return output


def destroy_catalog() -> None:
    """Deleting the Cluster first would let PostgreSQL archive its last segment."""
    volumes = [directory_of(claim) for claim in get("pvc --selector=cnpg.io/cluster=cairn-catalog")["items"]]
    assert len(volumes) == 3
    for volume in volumes:
        (volume / "pgdata").rename(volume / "destroyed")
        shutil.rmtree(volume / "destroyed", ignore_errors=True)
    kubectl("delete clusters.postgresql.cnpg.io cairn-catalog")
    kubectl("delete pods --selector=cnpg.io/cluster=cairn-catalog --grace-period=1")
    kubectl("wait --for=delete pvc --selector=cnpg.io/cluster=cairn-catalog --timeout=5m")


class Restoring(Scenario):
    def write_objects(self, prefix: str, seconds: float) -> dict[str, datetime]:
        """Returns the time at which each object was acknowledged."""
        acknowledged, end = {}, time.monotonic() + seconds
        while time.monotonic() < end:
            key = f"{prefix}/{len(acknowledged):06}"
            self.s3.put_object(Bucket=BUCKET, Key=key, Body=body(key))
            acknowledged[key] = backups.now()
            time.sleep(0.2)
        return acknowledged

    def readable(self, prefix: str) -> set[str]:
        """Returns the listed keys, whose content must be intact."""
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=f"{prefix}/")
        keys = {entry["Key"] for page in pages for entry in page.get("Contents", [])}
        for key in keys:
            self.assertEqual(self.s3.get_object(Bucket=BUCKET, Key=key)["Body"].read(), body(key))
        return keys

    def conclude(self, output: str) -> None:
        """Runs the commands that restore-catalog has printed: the review, and the deletion of the old Clusters."""
        *deletions, review = re.findall(r"^  (kubectl .*)", output, re.MULTILINE)
        self.assertIn("The restore is complete", eventually("the restore has a verdict", self.verdict, 180))
        self.assertIn("The catalog needs no review", shell(review))
        shell("\n".join(deletions))
        release.wait_until_ready()

    def verdict(self) -> str:
        found = re.search("(The|ATTENTION: the) restore is (in)?complete.*", admin("catalog status"))
        return found[0] if found else ""

    def restore(self, options: str) -> None:
        """Also deletes the old Clusters."""
        started = time.monotonic()
        output = recover(f"restore-catalog {options} --apply")
        report(f"measured: restore-catalog {options}: {time.monotonic() - started:.0f} s")
        self.conclude(output)

    def restore_with_values(self, old: str, new: str) -> None:
        """The procedure for a release that Helm does not manage."""
        for block in ("stop the old Cluster", "restore", "wait for the recovery"):
            documented(backups.GUIDE, block, f"OLD={old} NEW={new} TIME=")
        # Its pods are not ready.
        kubectl(f"delete clusters.postgresql.cnpg.io {old}")
        documented(backups.GUIDE, "start the gateways")
        eventually("the takeover succeeds", lambda: admin("catalog restored"), WAIT_SECONDS)
        release.wait_until_ready()
        report(admin("data-audit start"))
        report(eventually("the restore has a verdict", self.verdict, 180))
        review = re.search(r"cairn admin (catalog reviewed[^`\n]*)", admin("catalog status"))
        self.assertIsNotNone(review, "garbage collection is not paused")
        report(admin(review[1]))
