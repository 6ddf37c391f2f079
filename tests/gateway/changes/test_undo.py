"""With default settings, an administrator undoes what the AWS CLI has done to a default bucket (V1)."""

import json
import os
from typing import Any

import pytest
from gateway.changes.receivers import Changing, contents
from gateway.changes.test_rewind import now
from harness import status_of

MIB = 1 << 20
MANIFEST = {"apiVersion": "apps.cozystack.io/v1alpha1", "kind": "Bucket", "metadata": {"name": "data"}, "spec": {}}
DESCRIBED: dict[str, Any] = {"ContentType": "text/x-test", "CacheControl": "no-cache", "Metadata": {"a": "b"}, "Tagging": "x=y"}
HEADERS = ["ETag", "ContentType", "CacheControl", "Metadata", "ServerSideEncryption"]


class Undo(Changing):
    undo_period = None

    def test_embedded(self) -> None:
        self.embedded()
        self.undo_each_mistake()
        self.deletion_by_version_id()
        self.erasure()

    @pytest.mark.sharded
    def test_clustered(self) -> None:
        self.clustered()
        self.undo_each_mistake()
        self.deletion_by_version_id()
        self.erasure()

    def fill(self) -> None:
        for key, size in {"empty": 0, "inline": 100, "folder/chunked": 70_000}.items():
            self.put(key, os.urandom(size), **DESCRIBED)
        self.put("sealed", os.urandom(70_000), ServerSideEncryption="AES256", **DESCRIBED)
        upload = {"Bucket": "data", "Key": "multipart"}
        upload["UploadId"] = self.s3.create_multipart_upload(**upload, **DESCRIBED)["UploadId"]
        parts = [
            {"PartNumber": number, "ETag": self.s3.upload_part(**upload, PartNumber=number, Body=os.urandom(size))["ETag"]}
            for number, size in enumerate([5 * MIB, 10], 1)
        ]
        self.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})

    def state(self) -> dict[str, Any]:
        found = {}
        for key, data in contents(self.s3, "data").items():
            head = self.s3.head_object(Bucket="data", Key=key)
            tags = self.s3.get_object_tagging(Bucket="data", Key=key)["TagSet"]
            found[key] = (hash(data), [head.get(name) for name in HEADERS], tags)
        return found

    def assert_looks_empty(self, bucket: str, key: str, version: str) -> None:
        listed = self.s3.list_objects_v2(Bucket=bucket, Delimiter="/") | self.s3.list_object_versions(Bucket=bucket)
        self.assertFalse(listed.keys() & {"Contents", "CommonPrefixes", "Versions", "DeleteMarkers"}, listed)
        self.assertEqual(status_of(self.s3.get_object, Bucket=bucket, Key=key, VersionId=version), 404)
        (usage,) = (item["usage"] for item in self.gateway.admin("bucket list")["items"] if item["name"] == bucket)
        self.assertEqual((usage["objects"], usage["objectBytes"], usage["noncurrentVersions"]), (0, 0, 0))

    def undo_each_mistake(self) -> None:
        (self.directory / "bucket.yaml").write_text(json.dumps(MANIFEST))
        self.admin("apply -f bucket.yaml --apply")
        secret = self.directory / "new/credentials/default/data-credentials"
        files = {"AWS_ACCESS_KEY_ID": "accessKeyID", "AWS_SECRET_ACCESS_KEY": "accessSecretKey"}
        own_key = {variable: (secret / name).read_text() for variable, name in files.items()}
        self.environment |= {"AWS_DEFAULT_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true"}
        aws = f"aws --endpoint-url {self.url} s3"
        self.fill()
        before = self.state()
        self.output(f"mkdir -p wrong ransom/folder; echo x > wrong/stray; cd ransom; echo x | tee {' '.join(before)}")

        for mistake, left in {
            "rm --recursive s3://data": [],
            "sync --delete wrong s3://data": ["stray"],
            "cp --recursive ransom s3://data": list(before),
        }.items():
            to = now()
            self.output(f"{aws} {mistake}", **own_key)
            self.assertEqual(contents(self.s3, "data"), dict.fromkeys(left, b"x\n"), mistake)
            if not left:
                self.assert_looks_empty("data", "inline", "null")
            self.assertFalse(self.gateway.admin(f"bucket rewind data --to {to} --apply")["mayBeIncomplete"], mistake)
            self.assertEqual(self.state(), before, mistake)

        # The bucket's own key may not delete the bucket.
        to = now()
        self.output(f"{aws} rb --force s3://data")
        self.assertEqual(self.s3.list_buckets()["Buckets"], [])
        self.admin("trash restore data")
        self.admin(f"bucket rewind data --to {to} --apply")
        self.assertEqual(self.state(), before)

    def deletion_by_version_id(self) -> None:
        self.admin("bucket create versioned --versioning on")
        version, to = self.put("key", b"first", "versioned"), now()
        self.s3.delete_object(Bucket="versioned", Key="key", VersionId=version)
        self.assert_looks_empty("versioned", "key", version)
        self.admin(f"bucket rewind versioned --to {to} --apply")
        self.assertEqual(contents(self.s3, "versioned"), {"key": b"first"})

    def erasure(self) -> None:
        def preview() -> tuple[int, bool]:
            result = self.gateway.admin(f"bucket rewind erased --to {to}")
            return result["restored"], result["mayBeIncomplete"]

        self.s3.create_bucket(Bucket="erased")
        keys = ["private/a", "public/b"]
        for key in keys:
            self.put(key, bucket="erased")
        to = now()
        self.s3.delete_objects(Bucket="erased", Delete={"Objects": [{"Key": key} for key in keys]})
        purge = "trash purge erased --kept-versions --prefix private/"
        self.assertIn("--apply", self.admin(f"{purge} 2>&1"))
        self.assertEqual(preview(), (2, False))
        self.admin(f"{purge} --apply")
        self.assertEqual(preview(), (1, True))

        self.admin("bucket set erased --undo-period 3d")
        self.assertEqual(preview(), (1, True))
        self.admin("bucket set erased --undo-period none --apply")
        self.refused(f"bucket rewind erased --to {to}", "undo period")
        self.s3.delete_bucket(Bucket="erased")
        self.assertEqual(self.gateway.admin("trash list")["items"], [])
