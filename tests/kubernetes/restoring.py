"""The base of the scenarios that restore the catalog."""

import re
import time
from datetime import datetime

import backups
import release
from client import BUCKET, body
from commands import kubectl, report, wait_for
from scenario import Scenario, admin, documented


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

    def recover(self, old: str, new: str, point: str = "", values: str = "") -> None:
        for block in ("stop the old Cluster", "restore", "wait for the recovery"):
            documented(backups.GUIDE, block, f"OLD={old} NEW={new} TIME={point} VALUES={values}")
        # Its pods are not ready, and the nodes have few volumes.
        kubectl(f"delete clusters.postgresql.cnpg.io {old} --ignore-not-found")

    def take_over(self) -> None:
        documented(backups.GUIDE, "start the gateways")
        wait_for("the takeover", lambda: admin("catalog restored"))

    def review(self) -> None:
        report(wait_for("the verdict", lambda: re.search("restore is (in)?complete.*", admin("catalog status")), 180)[0])
        review = re.search(r"cairn admin (catalog reviewed[^`\n]*)", admin("catalog status"))
        self.assertIsNotNone(review, "garbage collection is not paused")
        report(admin(review[1]))

    def restore(self, old: str, new: str, point: str = "", values: str = "") -> None:
        """Also deletes the old Cluster."""
        started = time.monotonic()
        self.recover(old, new, point, values)
        self.take_over()
        release.wait_until_ready()
        report(f"measured: restore {old} to {point or 'the latest state'}: {time.monotonic() - started:.0f} s")
        report(admin("audit"))
        self.review()
