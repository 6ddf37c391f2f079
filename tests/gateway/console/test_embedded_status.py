"""What clients and administrators are told after downtime, under a wrong clock, on full disks and about lost data."""

import os
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from botocore.exceptions import ClientError
from harness import BINARY, eventually
from pages import BrowserTest, Gateway, clock, extended, fetch, with_own_mounts

LISTENERS = ("--console-listen=127.0.0.1:0", "--health-listen=127.0.0.1:0", "--metrics-listen=127.0.0.1:0")


def error_of(operation: Any, **parameters: Any) -> dict[str, str] | None:
    try:
        operation(**parameters)
    except ClientError as error:
        return error.response["Error"]
    return None


def code_of(operation: Any, **parameters: Any) -> str | None:
    return (error_of(operation, **parameters) or {}).get("Code")


def zone_status(gateway: Gateway) -> str:
    return subprocess.check_output([BINARY, "admin", "--data", gateway.name, "zone", "status"], env={}, text=True)


def metric(gateway: Gateway, name: str) -> float:
    lines = fetch(gateway.announced("Metrics are").rstrip(".")).text.splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))


class Status(BrowserTest):
    def start(self, name: str, *options: str, **more: Any) -> Gateway:
        gateway = Gateway(name, *LISTENERS, *options, **more)
        self.addCleanup(gateway.stop)
        return gateway

    def test_dates_are_wall_clock_time_after_two_days_of_downtime(self) -> None:
        self.start("weekend", **clock("-2d")).stop()
        gateway = self.start("weekend")
        s3, plain, kept = gateway.s3, {"Bucket": "vault", "Key": "plain"}, {"Bucket": "vault", "Key": "kept"}
        s3.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
        s3.put_object(**plain)
        past = datetime.now(UTC) - timedelta(hours=1)
        self.assertEqual(
            "InvalidArgument", code_of(s3.put_object, **plain, ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=past)
        )
        retention = {"Mode": "COMPLIANCE", "RetainUntilDate": past}
        self.assertEqual("InvalidArgument", code_of(s3.put_object_retention, **plain, Retention=retention))

        # The lag does not postpone a lock on a new version.
        soon = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=5)
        brief = s3.put_object(**plain, ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=soon)["VersionId"]
        eventually("the lock has ended", lambda: code_of(s3.delete_object, **plain, VersionId=brief) is None)
        self.assertGreaterEqual(datetime.now(UTC), soon)

        rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
        s3.put_object_lock_configuration(Bucket="vault", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule})
        version = s3.put_object(**kept)["VersionId"]
        head = s3.head_object(**kept)
        self.assertEqual(timedelta(days=1), head["ObjectLockRetainUntilDate"].replace(microsecond=0) - head["LastModified"])
        self.assertEqual("AccessDenied", code_of(s3.delete_object, **kept, VersionId=version))

        created = datetime.fromisoformat(gateway.admin("kms", "create", "app")["created"])
        self.assertLess(abs(datetime.now(UTC) - created), timedelta(hours=1))

        self.assertAlmostEqual(2 * 86400, gateway.admin("zone", "status")["catalogTimeLagSeconds"], delta=1800)
        self.assertAlmostEqual(2 * 86400, metric(gateway, "cairn_catalog_time_lag_seconds"), delta=1800)
        self.assertIn("Catalog time is 48 hours behind the clock", zone_status(gateway))
        self.page.goto(gateway.admin("console")["url"])
        self.sees("Catalog time is 48 hours behind the clock")

    def test_a_clock_that_is_set_ahead_releases_nothing_and_the_error_says_why(self) -> None:
        gateway, name = self.start("ahead"), {"Bucket": "vault", "Key": "kept"}
        gateway.s3.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
        until = datetime.now(UTC) + timedelta(minutes=9)
        version = gateway.s3.put_object(**name, ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until)["VersionId"]
        gateway.stop()
        # A request is valid for 15 minutes.
        error = error_of(self.start("ahead", **clock("+10m")).s3.delete_object, **name, VersionId=version)
        assert error
        self.assertEqual("AccessDenied", error["Code"])
        self.assertRegex(error["Message"], "its clock was changed.* The lock ends in about [0-9]+ minutes")

    @extended
    def test_the_reserve_for_deletions_is_reported_everywhere(self) -> None:
        disk = Path("disk").absolute()
        disk.mkdir()
        # The file system exists only in the gateway's mount namespace.
        mount = with_own_mounts("mount -t tmpfs -o size=4g none disk")
        gateway = self.start("full", *(f"--zone={name}={disk / name}" for name in ["a", "b", "c"]), wrapper=mount)
        gateway.bucket("photos", "first")
        ready = gateway.announced("Health is").replace("/healthz", "/readyz")

        def resize(size: int) -> None:
            remount = ["mount", "--options-mode=ignore", "-o", f"remount,size={size}", disk]
            user = ["--user", "--preserve-credentials"] if os.geteuid() else []
            subprocess.check_call(["nsenter", "--mount", *user, f"--target={gateway.process.pid}", *remount])

        usage = os.statvfs(f"/proc/{gateway.process.pid}/root{disk}")
        resize((usage.f_blocks - usage.f_bfree) * usage.f_frsize + (200 << 20))
        eventually("PUTs fail", lambda: code_of(gateway.s3.put_object, Bucket="photos", Key="second") == "InsufficientStorage")
        status = gateway.admin("zone", "status")
        self.assertEqual([False, True, False], [status["ready"], status["zones"][0]["isFull"], status["zones"][0]["takesWrites"]])
        self.assertIn("Writes are REJECTED: too little free space in a, b, c (the last 256 MiB", zone_status(gateway))
        self.assertEqual(0, metric(gateway, "cairn_ready"))
        self.assertEqual(503, fetch(gateway.announced("serves S3") + "/minio/health/cluster").status)
        # A load balancer must keep sending deletions.
        self.assertEqual(200, fetch(ready).status)
        self.assertIn("ready for reads and deletions only: too little free space", fetch(ready).text)
        gateway.s3.delete_object(Bucket="photos", Key="first")
        self.page.goto(gateway.admin("console")["url"])
        self.sees("Writes are rejected")
        self.sees("reserved for deletions")
        resize(4 << 30)
        eventually("writes are accepted", lambda: "Writes are accepted." in zone_status(gateway))

    def test_the_console_names_a_damaged_object_and_shows_a_rebuild(self) -> None:
        gateway, body = self.start("lost"), os.urandom(100_000)
        gateway.bucket("photos")
        gateway.s3.put_object(Bucket="photos", Key="<b>lost</b>", Body=body)
        gateway.admin("zone", "wait")
        gateway.stop()
        for segment in Path("lost").glob("*/segments/*"):
            with segment.open("r+b") as file:
                if (at := file.read(1 << 20).find(body[:100])) >= 0:
                    file.seek(at)
                    file.write(bytes(100))
        Path("lost/gland").rename("lost-gland")
        gateway = self.start("lost")
        self.page.goto(gateway.admin("console")["url"])
        self.sees("0 B of 97")
        self.assertIn("Rebuilding", self.page.get_by_label("Zone gland").inner_text())
        self.assertEqual(0, self.page.get_by_label("Repair", exact=True).get_by_role("progressbar").count())
        self.assertNotIn("Nothing", self.page.get_by_label("Repair", exact=True).inner_text())
        gateway.admin("job", "pause", "repair")
        self.sees("Repair is paused")
        gateway.admin("job", "resume", "repair")
        gateway.admin("data-audit", "start", "--no-wait", "--settle=0s")
        self.follow("Data audit")
        self.sees("1 version cannot be read in full")
        self.assertIn("photos", self.row("<b>lost</b>").inner_text())
        self.check_page("audit-damaged")
