"""Imports a bucket with every kind of version from each kind of source, and compares both sides at each phase."""

import hashlib
import json
import os
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from gateway.imports.sources import Importing
from harness import LONG, Minio, OtherCairn, SeaweedS3, Source, error_of

AWKWARD = ["a b+c", "100%25 & <x>?y=#", "ünï/ço∂é 🪨", "quote'\"", "x" * 200 + "/" + "y" * 200, "log", "log-1", "log.txt"]
# In directory order, `data/` comes before `data-old/`.
SIBLINGS = [f"{folder}/{number:02}" for folder in ["data", "data-old", "data.v2"] for number in range(20)]
HEADERS = ["ETag", "LastModified", "ContentType", "CacheControl", "Metadata", "StorageClass", "ChecksumCRC32", "ChecksumSHA256"]
HEADERS += ["ObjectLockMode", "ObjectLockRetainUntilDate", "ObjectLockLegalHoldStatus"]
PARTS = [os.urandom(5 << 20), os.urandom((5 << 20) + 7), b"end"]
POLICY = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::all/data/*"]}
RULE = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 30}}


def upload(s3: Any, bucket: str, key: str, **checksum: str) -> None:
    name = {"Bucket": bucket, "Key": key}
    name["UploadId"] = s3.create_multipart_upload(**name, **checksum)["UploadId"]
    parts = [s3.upload_part(**name, PartNumber=n, Body=body, **checksum) | {"PartNumber": n} for n, body in enumerate(PARTS, 1)]
    parts = [{field: part[field] for field in ["PartNumber", "ETag", "ChecksumSHA256"] if field in part} for part in parts]
    s3.complete_multipart_upload(**name, MultipartUpload={"Parts": parts})


def listing(s3: Any, operation: str, bucket: str, size: int = 1000, **options: str) -> list[Any]:
    """The entries of all pages. Those of one page are sorted, because boto3 separates them by kind."""
    entries = []
    for page in s3.get_paginator(operation).paginate(Bucket=bucket, PaginationConfig={"PageSize": size}, **options):
        for kind in ["Contents", "Versions", "DeleteMarkers", "CommonPrefixes"]:
            entries += [
                (item.get("Key") or item["Prefix"], kind, item.get("VersionId"), item.get("Size")) for item in page.get(kind, [])
            ]
    return sorted(entries, key=lambda entry: entry[:2])


def contents(s3: Any, bucket: str) -> list[Any]:
    """Every version with its data and its attributes, in the order of its key's versions."""

    def read(entry: Any) -> Any:
        key, kind, version, _ = entry
        if kind == "DeleteMarkers":
            return entry
        found = s3.get_object(Bucket=bucket, Key=key, VersionId=version, ChecksumMode="ENABLED")
        tags = s3.get_object_tagging(Bucket=bucket, Key=key, VersionId=version)["TagSet"] if found.get("TagCount") else []
        headers = {
            name: found[name] for name in HEADERS if found.get(name) not in (None, "STANDARD", "OFF", "binary/octet-stream")
        }
        return entry, hashlib.md5(found["Body"].read()).hexdigest(), headers, sorted(map(str, tags))

    with ThreadPoolExecutor(4) as pool:
        return list(pool.map(read, listing(s3, "list_object_versions", bucket)))


class Buckets(Importing):
    def fill(self, old: Any) -> None:
        old.create_bucket(Bucket="all", ObjectLockEnabledForBucket=True)
        old.create_bucket(Bucket="plain")
        for key in AWKWARD + SIBLINGS:
            old.put_object(Bucket="all", Key=key, Body=key.encode(), ContentType="text/plain")
        for key in [*AWKWARD[:3], "changed", "deleted"]:
            old.put_object(Bucket="plain", Key=key, Body=b"plain", ContentType="text/plain")
        old.put_object(Bucket="plain", Key="large", Body=PARTS[0] + PARTS[1], ContentType="text/plain")
        for number in range(20):
            old.put_object(Bucket="all", Key="many", Body=os.urandom(2000 * number), ContentType="text/plain")
            if number % 7 == 3:
                old.delete_object(Bucket="all", Key="many")
        old.put_object(Bucket="all", Key="gone/key", Body=b"old", ContentType="text/plain")
        old.delete_object(Bucket="all", Key="gone/key")
        headers = {"ContentType": "a/b", "CacheControl": "max-age=5", "Metadata": {"color": "red"}, "Tagging": "a=1&b=2"}
        old.put_object(
            Bucket="all", Key="rich", Body=b"rich", ChecksumAlgorithm="CRC32", StorageClass="REDUCED_REDUNDANCY", **headers
        )
        self.until = (datetime.now(UTC) + timedelta(days=2)).replace(microsecond=0)
        lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": self.until, "ChecksumAlgorithm": "CRC32"}
        self.locked = old.put_object(Bucket="all", Key="locked", Body=b"locked", ContentType="a/b", **lock)["VersionId"]
        upload(old, "all", "parts")
        retention = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}
        self.lock = {"ObjectLockEnabled": "Enabled", "Rule": retention}
        old.put_bucket_policy(Bucket="all", Policy=json.dumps({"Version": "2012-10-17", "Statement": [POLICY]}))

    def check(self, source: Source, is_complete_s3: bool = True, uses_rclone: bool = False) -> None:
        old, new = source.s3, self.s3
        self.fill(old)
        if is_complete_s3:
            upload(old, "all", "composite", ChecksumAlgorithm="SHA256")
            old.put_bucket_tagging(Bucket="all", Tagging={"TagSet": [{"Key": "team", "Value": "a"}]})
            old.put_bucket_lifecycle_configuration(Bucket="all", LifecycleConfiguration={"Rules": [RULE]})
        self.admin(f"remote add old --s3 {source.url}")
        plan = {bucket["bucket"]: bucket for bucket in self.gateway.admin("import start old --dry-run")["items"]}
        self.assertEqual(plan["all"]["versions"] + plan["all"]["deleteMarkers"], len(listing(old, "list_object_versions", "all")))
        self.assertEqual(new.list_buckets()["Buckets"], [])

        self.admin("import start old")
        self.assertIn("The copy has caught up", self.admin("import wait old"))
        self.assertEqual(error_of(lambda: new.put_object(Bucket="all", Key="early", Body=b"")), (409, "InvalidBucketState"))
        self.assertNotIn("ObjectLockMode", new.head_object(Bucket="all", Key="locked"))
        self.assertEqual(self.gateway.admin("lifecycle status")["items"], [])

        # These changes follow the last pass, so only the switch can find them.
        self.admin("job pause import")
        old.put_object(Bucket="plain", Key="changed", Body=b"other", ContentType="text/plain")
        old.delete_object(Bucket="plain", Key="deleted")
        old.put_object(Bucket="all", Key="late/key", Body=b"late", ContentType="text/plain")
        oldest = old.list_object_versions(Bucket="all", Prefix="many")["Versions"][-2]["VersionId"]
        old.delete_object(Bucket="all", Key="many", VersionId=oldest)
        old.put_object_tagging(Bucket="all", Key="rich", Tagging={"TagSet": [{"Key": "c", "Value": "3"}]})
        old.put_object_legal_hold(Bucket="all", Key="log", LegalHold={"Status": "ON"})
        old.put_object_lock_configuration(Bucket="all", ObjectLockConfiguration=self.lock)
        self.admin("import switch old")

        expected = {bucket: contents(old, bucket) for bucket in ["all", "plain"]}
        for is_from_source in [True, False]:
            for bucket, versions in expected.items():
                self.assertEqual(contents(new, bucket), versions)
            self.compare_listings(old)
            second = new.get_object(Bucket="all", Key="parts", PartNumber=2)
            self.assertEqual((second["PartsCount"], second["Body"].read() == PARTS[1]), (3, True))
            self.assertEqual(new.get_object(Bucket="all", Key="rich", Range="bytes=1-2")["Body"].read(), b"ic")
            for key in ["gone/key", "missing", "data//00", "data\\00", "data", "x/../log"]:
                self.assertEqual(error_of(lambda key=key: new.get_object(Bucket="all", Key=key)), (404, "NoSuchKey"), key)
            if is_from_source:
                self.assertFalse(self.status("all")["sourceCanBeTurnedOff"])
                self.admin("job resume import")
                self.assertIn("the source can be turned off", self.admin("import wait old"))
        self.assertEqual(self.status("all")["keys"], [])
        # I9: the versions that were deleted after the last pass are kept.
        for bucket, key, length in [("plain", "deleted", 5), ("all", "many", 2000)]:
            kept = self.status(bucket)["removed"]["bucket"]
            new.delete_bucket_policy(Bucket=kept)
            self.assertEqual(len(new.get_object(Bucket=kept, Key=key)["Body"].read()), length)
        if uses_rclone:
            self.compare_with_rclone(source)

        source.stop()
        self.assertEqual(contents(new, "all"), expected["all"])
        self.assertEqual(new.get_object_lock_configuration(Bucket="all")["ObjectLockConfiguration"], self.lock)
        self.assertEqual(json.loads(new.get_bucket_policy(Bucket="all")["Policy"])["Statement"][0]["Effect"], "Allow")
        self.assertEqual(error_of(lambda: new.delete_object(Bucket="all", Key="locked", VersionId=self.locked))[0], 403)
        if is_complete_s3:
            self.assertEqual(new.get_bucket_tagging(Bucket="all")["TagSet"], [{"Key": "team", "Value": "a"}])
            self.assertEqual(new.get_bucket_lifecycle_configuration(Bucket="all")["Rules"], [RULE])
            self.assertEqual(len(self.gateway.admin("lifecycle status")["items"]), 1)
        self.admin("remote remove old")
        self.use_foreign_ids()

    def compare_with_rclone(self, source: Source) -> None:
        self.rclone_remotes(source)
        self.output("rclone check old:all new:all; rclone check --download old:plain new:plain")
        self.assertNotIn("Skipped", self.output("rclone sync --dry-run old:all new:all 2>&1"))

    def compare_listings(self, old: Any) -> None:
        versions = listing(old, "list_object_versions", "all")
        self.assertEqual(listing(self.s3, "list_object_versions", "all", 7), versions)
        current = [entry[0] for entry in versions if entry[0] != "gone/key"]
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket="all", PaginationConfig={"PageSize": 9})
        self.assertEqual([item["Key"] for page in pages for item in page["Contents"]], sorted(set(current), key=str.encode))
        top = sorted({key.partition("/")[0] + key.partition("/")[1] for key in current})
        self.assertEqual([entry[0] for entry in listing(self.s3, "list_objects_v2", "all", 3, Delimiter="/")], top)

    def use_foreign_ids(self) -> None:
        """Imported versions are overwritten, copied and deleted like any others."""
        new, before = self.s3, self.s3.head_object(Bucket="all", Key="rich")["VersionId"]
        new.put_object_lock_configuration(Bucket="all", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
        after = new.put_object(Bucket="all", Key="rich", Body=b"newer")["VersionId"]
        new.copy_object(Bucket="plain", Key="copy", CopySource={"Bucket": "all", "Key": "rich", "VersionId": before})
        self.assertEqual(new.get_object(Bucket="plain", Key="copy")["Body"].read(), b"rich")
        new.delete_object(Bucket="all", Key="rich", VersionId=after)
        self.assertEqual(new.head_object(Bucket="all", Key="rich")["VersionId"], before)
        new.delete_objects(Bucket="all", Delete={"Objects": [{"Key": "rich", "VersionId": before}]})
        self.assertEqual(error_of(lambda: new.get_object(Bucket="all", Key="rich", VersionId=before)), (404, "NoSuchVersion"))
        self.assertTrue(self.gateway.admin("data-audit start --settle 1s")["whole"])

    def test_minio_to_embedded(self) -> None:
        self.embedded()
        self.check(Minio(self))

    def test_minio_to_clustered(self) -> None:
        self.clustered()
        self.check(Minio(self))

    @pytest.mark.extended
    def test_rclone_compares_minio_with_embedded(self) -> None:
        self.embedded()
        self.check(Minio(self), uses_rclone=True)

    @pytest.mark.extended
    def test_rclone_compares_minio_with_clustered(self) -> None:
        self.clustered()
        self.check(Minio(self), uses_rclone=True)

    @pytest.mark.extended
    def test_seaweedfs(self) -> None:
        self.embedded()
        self.check(SeaweedS3(self), is_complete_s3=False, uses_rclone=True)

    @pytest.mark.extended
    def test_cairn(self) -> None:
        self.embedded()
        self.check(OtherCairn(self), uses_rclone=True)

    def test_seaweedfs_pages_skip_nothing(self) -> None:
        self.check_pages(SeaweedS3(self))

    def test_minio_pages_skip_nothing(self) -> None:
        self.check_pages(Minio(self))

    def check_pages(self, source: Source) -> None:
        """Both sources omit keys from a listing that resumes in `data/`."""
        self.embedded()
        old = source.s3
        old.create_bucket(Bucket="pages")
        # SeaweedFS keeps listing these two objects after they were overwritten and deleted.
        for key in ["log", "gone"]:
            old.put_object(Bucket="pages", Key=key, Body=b"null")
        old.put_bucket_versioning(Bucket="pages", VersioningConfiguration={"Status": "Enabled"})
        old.delete_object(Bucket="pages", Key="gone")
        # A page has 1,000 entries.
        counts = {"data/": 1100, "data-old/": 1100, "log-": 1100} if LONG else {"data/": 1010, "data-old/": 10, "log-": 10}
        keys = [f"{start}{n:04}" for start, count in counts.items() for n in range(count)] + ["data.txt", "log"]
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda key: old.put_object(Bucket="pages", Key=key, Body=b""), keys))
        self.admin(f"remote add old --s3 {source.url}")
        self.admin("job pause import")
        self.admin("import start old")
        self.admin("import switch old")
        expected = sorted([*keys, "log", "gone", "gone"])
        for _ in range(2):
            self.assertEqual([entry[0] for entry in listing(self.s3, "list_object_versions", "pages")], expected)
            self.admin("job resume import")
            self.admin("import wait old")
        self.assertEqual(self.s3.get_object(Bucket="pages", Key="log", VersionId="null")["Body"].read(), b"null")
