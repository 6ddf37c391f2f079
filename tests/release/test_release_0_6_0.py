"""The records that contents_release_0_6_0.py has written still take effect, and its scans continue at their positions."""

import json

from clients import WAIT_SECONDS, admin, s3
from contents import MIB, body, put
from contents_format_5 import IS_EMBEDDED
from contents_release_0_6_0 import (
    COUNTED_CLASS,
    COUNTED_OBJECTS,
    JOB_RATES,
    MARKERS,
    PHOTOS,
    SCRUB_BYTES_PER_SECOND,
    SCRUBBED_BYTES,
    SEGMENT_OBJECT_BYTES,
    apply,
    count,
    job,
    leaked_manifest,
    lifecycle_pass,
    photos_manifest,
    rewind,
    summary_guards,
)
from harness import eventually
from test_store import StoreTest, read


class Manifests(StoreTest):
    def test_the_store_matches_its_manifest_and_loses_a_setting_that_leaves_it(self) -> None:
        result = apply(photos_manifest(PHOTOS), "--exit-code")
        self.assertEqual(0, result.returncode, result.stdout)
        self.assertEqual(0, s3("photos").list_objects_v2(Bucket="photos")["KeyCount"])
        self.assert_refused("AccessDenied", put, "photos", "by-reader", 10, "photos")

        self.assertEqual(1, admin("GET", "/v1/buckets/photos?tenant=declared")["quota"]["objects"])
        result = apply(photos_manifest({field: value for field, value in PHOTOS.items() if field != "quota"}), "--apply")
        self.assertEqual(0, result.returncode, result.stdout)
        self.assertIsNone(admin("GET", "/v1/buckets/photos?tenant=declared")["quota"].get("objects"))

    def test_k6_a_manifest_does_not_revive_its_deleted_key(self) -> None:
        result = apply(leaked_manifest(), "--apply")
        self.assertEqual(1, result.returncode, result.stdout)
        self.assertIn("deleted", result.stdout)
        self.assert_refused("InvalidAccessKeyId", s3("leaked").list_objects_v2, Bucket="leaked")


class Settings(StoreTest):
    def test_mfa_delete_and_acceleration_are_reported_as_off(self) -> None:
        self.assertEqual("Disabled", s3().get_bucket_versioning(Bucket="disabled-features")["MFADelete"])
        self.assertEqual("Suspended", s3().get_bucket_accelerate_configuration(Bucket="disabled-features")["Status"])

    def test_jobs_have_their_assigned_rates(self) -> None:
        for name, rate in JOB_RATES.items():
            self.assertEqual([*rate.values()], [job(name)["rate"]["assigned"]], name)

    def test_b17_each_zone_has_opened_from_its_summary(self) -> None:
        """A zone that rejects its summary deletes the guard, and gives the next guard a new number."""
        if not IS_EMBEDDED:
            self.assertEqual([], summary_guards())
            return
        self.assertEqual(json.loads(read("segments", "guards", "segments")), summary_guards())
        for key in map(str, range(64)):
            self.assertTrue(body(key, SEGMENT_OBJECT_BYTES) == read("segments", key, "segments"), key)


class Scans(StoreTest):
    def resume(self, name: str) -> None:
        self.assertEqual("paused", job(name)["state"])
        admin("POST", f"/v1/jobs/{name}/resume", {})

    def test_the_scan_of_storage_classes_continues_with_its_counts(self) -> None:
        def counted_bytes() -> int:
            (usage,) = (each["usage"] for each in admin("GET", "/v1/storage-classes")["items"] if each["name"] == COUNTED_CLASS)
            return usage["logicalBytes"]

        before = counted_bytes()
        # The position is among the noncurrent versions, so only a scan that starts again finds the current one.
        for length in (1000, 100):
            put("many", "z-new", length, "scanned", StorageClass=COUNTED_CLASS)
        self.resume("storage-classes")
        eventually("the scan has finished", lambda: counted_bytes() != before, WAIT_SECONDS)
        self.assertEqual(sum(COUNTED_OBJECTS.values()) + 1000, counted_bytes())

    def test_the_scrub_reads_only_the_rest_of_the_store(self) -> None:
        stored_bytes = sum(zone["goodBytes"] for zone in admin("GET", "/v1/audit")["zones"])
        self.assertEqual(SCRUB_BYTES_PER_SECOND, job("scrub")["rate"]["assigned"])
        admin("POST", "/v1/jobs/scrub/rate", {"bytesPerSecond": 4096 * MIB})
        self.resume("scrub")
        eventually("the scrub has finished", lambda: count("scrub", "scrub_scans"), WAIT_SECONDS)
        self.assertGreater(count("scrub", "bytes_scrubbed"), 0)
        self.assertLess(count("scrub", "bytes_scrubbed"), stored_bytes - SCRUBBED_BYTES // 2)

    def test_the_rewind_continues_with_its_counts(self) -> None:
        step = rewind()
        while not step["finished"]:
            step = rewind(step["position"])
        # The released binary has hidden `a-late`.
        self.assertEqual((2, 0), (step["removed"], step["restored"]))
        self.assert_refused("NoSuchKey", read, "many", "z-late", "scanned")

    def test_the_lifecycle_pass_has_kept_its_progress(self) -> None:
        """The pass would continue only 15 minutes after the gateway's start."""
        self.resume("lifecycle")
        self.assertIn(lifecycle_pass()["counts"]["examined"], range(1, MARKERS))
