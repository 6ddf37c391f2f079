"""Uses a released store: its restrictions still apply, unfinished work can be finished, and it accepts new data.

These tests change the store, so they run once on each unpacked fixture.
"""

import datetime
import os
import unittest
import urllib.request
from collections.abc import Callable
from typing import Any

from botocore.exceptions import ClientError

import contents
from clients import admin, admin_request, s3
from contents import CHUNK_MAX, KIB, body, put


def read(bucket: str, key: str, signer: str = "root") -> bytes:
    return s3(signer).get_object(Bucket=bucket, Key=key)["Body"].read()


def current_version(bucket: str, key: str) -> dict[str, str]:
    return {"Bucket": bucket, "Key": key, "VersionId": s3().head_object(Bucket=bucket, Key=key)["VersionId"]}


class StoreTest(unittest.TestCase):
    def assert_refused(self, code: str, operation: Callable[..., Any], *arguments: Any, **parameters: Any) -> None:
        with self.assertRaises(ClientError) as raised:
            operation(*arguments, **parameters)
        self.assertEqual(code, raised.exception.response["Error"]["Code"])


class ReleasedStore(StoreTest):
    def test_locked_versions_cannot_be_deleted(self) -> None:
        for key in ("compliance", "governance", "legal-hold", "default-retention"):
            with self.subTest(key):
                self.assert_refused("AccessDenied", s3().delete_object, **current_version("locked", key))
        for key in ("compliance", "legal-hold"):
            version = current_version("locked", key)
            self.assert_refused("AccessDenied", s3().delete_object, **version, BypassGovernanceRetention=True)
        status, error = admin_request("POST", "/v1/buckets/locked/trash", {})
        self.assertEqual((409, "Retained"), (status, error["code"]))

    def test_default_retention_applies_to_new_objects(self) -> None:
        put("locked", "new", 10)
        head = s3().head_object(Bucket="locked", Key="new")
        self.assertEqual("GOVERNANCE", head["ObjectLockMode"])
        # Catalog time resumes from the moment when the fixture was written, but the period starts at Last-Modified.
        old = s3().head_object(Bucket="locked", Key="default-retention")
        new_period, old_period = (each["ObjectLockRetainUntilDate"] - each["LastModified"] for each in (head, old))
        self.assertLess(abs(new_period - old_period), datetime.timedelta(minutes=1))
        self.assert_refused("AccessDenied", s3().delete_object, **current_version("locked", "new"))

    def test_keys_keep_their_grants(self) -> None:
        for key in ("reader", "writer", "expiring"):
            self.assertEqual(body("inline", 100), read("objects", "inline", key))
            self.assert_refused("AccessDenied", read, "locked", "governance", key)
        self.assert_refused("AccessDenied", put, "objects", "by-reader", 10, "reader")
        put("objects", "by-writer", 10, "writer")
        self.assertEqual(body("document", 30), read("versions", "document", "writer"))
        self.assert_refused("AccessDenied", put, "versions", "by-writer", 10, "writer")

    def test_revoked_and_expired_keys_are_refused(self) -> None:
        for key in ("revoked", "expired"):
            self.assert_refused("InvalidAccessKeyId", read, "objects", "inline", key)

    def test_deletions_are_recorded_at_once(self) -> None:
        put("objects", "recorded", 10)
        s3().delete_object(Bucket="objects", Key="recorded")
        history = admin("GET", "/v1/buckets/objects/history?key=recorded")
        self.assertEqual(["account root"], [item["caller"] for item in history["items"]])

    def test_tenants_stay_separate(self) -> None:
        self.assertEqual(body("inline", 77), read("objects", "inline", "acme"))
        self.assert_refused("NoSuchBucket", read, "versions", "document", "acme")

    def test_quotas_are_enforced(self) -> None:
        self.assert_refused("QuotaExceeded", put, "quota", "too-large", 401)
        put("quota", "second", 10)
        self.assert_refused("QuotaExceeded", put, "quota", "third", 10)
        self.assert_refused("TooManyBuckets", s3("acme").create_bucket, Bucket="second")

    def test_cors_rules_apply(self) -> None:
        headers = {"Origin": contents.ORIGIN, "Access-Control-Request-Method": "PUT"}
        url = f"{os.environ['AWS_ENDPOINT_URL_S3']}/objects/inline"
        with urllib.request.urlopen(urllib.request.Request(url, headers=headers, method="OPTIONS")) as response:
            self.assertEqual(contents.ORIGIN, response.headers["Access-Control-Allow-Origin"])
            self.assertEqual("600", response.headers["Access-Control-Max-Age"])

    def test_open_upload_can_be_completed(self) -> None:
        (upload,) = s3().list_multipart_uploads(Bucket="objects")["Uploads"]
        target = {"Bucket": "objects", "Key": "open-upload", "UploadId": upload["UploadId"]}
        lengths = {**contents.OPEN_UPLOAD_PARTS, 2: contents.PART_MIN}
        bodies = {number: body(f"open-upload {number}", length) for number, length in sorted(lengths.items())}
        s3().upload_part(**target, PartNumber=2, Body=bodies[2], ChecksumAlgorithm="CRC32C")
        fields = ("PartNumber", "ETag", "ChecksumCRC32C")
        parts = [{field: part[field] for field in fields} for part in s3().list_parts(**target)["Parts"]]
        s3().complete_multipart_upload(**target, MultipartUpload={"Parts": parts})
        response = s3().get_object(Bucket="objects", Key="open-upload")
        self.assertTrue(response["Body"].read() == b"".join(bodies.values()))
        for field in ("Metadata", "ContentType", "CacheControl"):
            self.assertEqual(contents.HEADERS[field], response[field])
        self.assertEqual(2, response["TagCount"])

    def test_trashed_bucket_can_be_restored(self) -> None:
        self.assert_refused("NoSuchBucket", read, "trashed", "inline")
        # From format 6 on, the bucket `metered` is there too, for its kept version (V1).
        (trashed,) = (item for item in admin("GET", "/v1/trash?tenant=default")["items"] if item["name"] != "metered")
        admin("POST", f"/v1/trash/{trashed['id']}/restore", {})
        for key, length in contents.TRASHED_OBJECTS.items():
            self.assertTrue(body(key, length) == read("trashed", key, "trashed"))
        self.assertEqual([{"Key": "state", "Value": "trashed"}], s3().get_bucket_tagging(Bucket="trashed")["TagSet"])
        self.assertEqual([contents.ORIGIN], s3().get_bucket_cors(Bucket="trashed")["CORSRules"][0]["AllowedOrigins"])

    def test_copies_outlive_their_source(self) -> None:
        expected = read("objects", "multi-chunk")
        s3().delete_object(Bucket="objects", Key="multi-chunk")
        self.assertTrue(expected == read("objects", "copies/multi-chunk"))

    def test_version_history_continues(self) -> None:
        old = s3().list_object_versions(Bucket="versions", Prefix="recreated")["Versions"]
        new = put("versions", "recreated", 70)
        listed = s3().list_object_versions(Bucket="versions", Prefix="recreated")["Versions"]
        self.assertEqual([entry["VersionId"] for entry in [new, *old]], [entry["VersionId"] for entry in listed])
        (marker,) = s3().list_object_versions(Bucket="versions", Prefix="deleted")["DeleteMarkers"]
        s3().delete_object(Bucket="versions", Key="deleted", VersionId=marker["VersionId"])
        self.assertEqual(body("deleted", 40), read("versions", "deleted"))

    def test_new_buckets_and_objects_can_be_written(self) -> None:
        s3().create_bucket(Bucket="new")
        for length in (100, 100 * KIB, CHUNK_MAX + 1):
            put("new", f"object-{length}", length, **contents.HEADERS)
        s3().copy_object(Bucket="new", Key="copy", CopySource="objects/chunked")
        self.assertEqual(read("objects", "chunked"), read("new", "copy"))
        tags = [{"Key": "written", "Value": "after the upgrade"}]
        for bucket in ("new", "objects"):
            s3().put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": tags})
            self.assertEqual(tags, s3().get_bucket_tagging(Bucket=bucket)["TagSet"])
