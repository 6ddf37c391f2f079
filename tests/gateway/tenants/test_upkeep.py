"""An administrator rotates a key, frees space and locks a bucket. S3 clients check each result."""

import json
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import Any

from gateway.changes.receivers import Changing
from harness import client, eventually, status_of

OF = {"Bucket": "data"}


class Upkeep(Changing):
    def setUp(self) -> None:
        super().setUp()
        self.embedded()

    def client_of(self, key: dict[str, Any]) -> Any:
        return client(self.url, key=(key["accessKeyId"], key["secretAccessKey"]))

    def versions(self, bucket: str = "data") -> list[tuple[str, str]]:
        pages = list(self.s3.get_paginator("list_object_versions").paginate(Bucket=bucket))
        kinds = ["Versions", "DeleteMarkers"]
        return sorted((item["Key"], item["VersionId"]) for page in pages for kind in kinds for item in page.get(kind, []))

    def test_a_rotated_key_keeps_its_limits_and_the_history_tells_the_two_apart(self) -> None:
        for bucket in ["data", "other", "gone"]:
            self.admin(f"bucket create {bucket}")
        limits = "--bucket data --bucket gone --prefix app/ --no-delete --allow-delete app/locks/ --expires 90d --description web"
        old = self.gateway.admin(f"key create {limits}")
        self.admin("bucket delete gone")
        rotate = f"key create --replaces {old['accessKeyId']} --overlap"
        new = self.gateway.admin(f"{rotate} 1h")
        for field in ["scope", "expires", "description", "account", "tenant"]:
            assert new[field] == old[field], field
        assert new["grants"] == old["grants"][:1]
        assert datetime.fromisoformat(new["replaced"]["expires"]) < datetime.now(UTC) + timedelta(minutes=61)
        for name, key in {"old": old, "new": new}.items():
            s3 = self.client_of(key)
            puts = [("data", f"app/{name}"), ("data", f"app/locks/{name}"), ("data", name), ("other", f"app/{name}")]
            assert [status_of(s3.put_object, Bucket=bucket, Key=key) for bucket, key in puts] == [200, 200, 403, 403]
            assert [status_of(s3.delete_object, **OF, Key=key) for key in [f"app/{name}", f"app/locks/{name}"]] == [403, 204]
        for name, key in {"old": old, "new": new}.items():
            found = self.gateway.admin(f"bucket history data --access-key-id {key['accessKeyId']}")["items"]
            assert [item["key"] for item in found] == [f"app/locks/{name}"]
        self.refused("bucket history data --access-key-id ''", "empty")

        # The first run has shortened the old key's life, which a second run must not copy.
        for overlap in ["1h", "0"]:
            self.refused(f"{rotate} {overlap}", "rotated already")
        self.refused(f"{rotate} 1h --read-only", "cannot be used with")
        self.refused(rotate.removesuffix(" --overlap"), "--overlap")
        third = self.gateway.admin(f"key create --replaces {new['accessKeyId']} --overlap 0")
        eventually("the key has ended", lambda: status_of(self.client_of(new).head_object, **OF, Key="app/new") == 403)
        assert status_of(self.client_of(third).head_object, **OF, Key="app/new") == 200

    def test_a_rotation_never_gives_more_access_or_takes_a_managed_key(self) -> None:
        self.admin("bucket create data")
        self.admin("tenant create shop")
        self.admin("user create ann")
        of_user = self.gateway.admin("key create --user ann")
        rotated = self.gateway.admin(f"key create --replaces {of_user['accessKeyId']} --overlap 0")
        assert (rotated["user"], status_of(self.client_of(rotated).list_objects_v2, **OF)) == ("ann", 403)

        keys = [self.gateway.admin(f"key create {access}") for access in ["--bucket data", "--whole-tenant"]]
        principals = [f"arn:aws:iam::{key['accountId']}:user/{key['accessKeyId']}" for key in keys]
        deny = {"Effect": "Deny", "Principal": {"AWS": principals}, "Action": "s3:PutObject", "Resource": "arn:aws:s3:::data/*"}
        self.s3.put_bucket_policy(**OF, Policy=json.dumps({"Statement": deny}))
        homes = {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::records/${aws:username}/*"}
        (self.directory / "homes.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": homes}))
        self.write_manifest({})
        self.admin("apply -f bucket.yaml --apply")
        with_home = self.gateway.admin("key create --bucket records --policy homes.json")
        before = self.gateway.admin("key list")["items"]
        for key in keys:
            self.refused(f"key create --replaces {key['accessKeyId']} --overlap 1h", "the policy of the bucket data")
        self.refused(f"key create --replaces {with_home['accessKeyId']} --overlap 1h", "own policy")
        self.s3.put_object(**OF, Key="keeps the bucket in the trash")
        self.admin("bucket delete data")
        self.refused(f"key create --replaces {keys[1]['accessKeyId']} --overlap 1h", "in the trash")
        (declared,) = (key["accessKeyId"] for key in before if key.get("description", "").startswith("Manifest"))
        self.refused(f"key create --replaces {declared} --overlap 1h", "manifest")
        self.refused(f"key create --replaces {self.gateway.root_key[0]} --overlap 1h", "root key")
        self.refused(f"key create --replaces {rotated['accessKeyId']} --overlap 1h --tenant shop", "there is no key")
        after = self.gateway.admin("key list")["items"]
        assert [(key["accessKeyId"], key.get("expires")) for key in after] == [
            (key["accessKeyId"], key.get("expires")) for key in before
        ]

    def test_freeing_space_keeps_what_is_current_or_locked_and_stores_no_rule(self) -> None:
        self.admin("bucket create data --object-lock")
        until = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": datetime.now(UTC) + timedelta(days=1)}
        locks = {"a/held": {"ObjectLockLegalHoldStatus": "ON"}, "a/retained": until}
        kept = [(key, self.put(key, ChecksumAlgorithm="CRC32", **lock)) for key, lock in locks.items()]
        kept.append(("b/outside", self.put("b/outside")))
        for _ in range(70):
            self.put("a/busy", b"old")
        self.put("a/deleted", b"old")
        self.s3.delete_object(**OF, Key="a/deleted")
        kept += [(key, self.put(key, b"new")) for key in [*locks, "a/busy", "b/outside"]]
        for key in ["a/upload", "b/upload"]:
            self.s3.create_multipart_upload(**OF, Key=key)

        free = "lifecycle set data --prefix a/ --expire-noncurrent now --abort-uploads now"
        before = self.versions()
        preview = self.gateway.admin(free)["counts"]
        expected = {"deleted": 71, "deletedBytes": 213, "markersRemoved": 1, "uploadsAborted": 1, "locked": 2}
        assert preview.items() >= expected.items() and "Object Lock: 2" in self.admin(free)
        self.refused(f"{free} --expire 1d --apply", "separate command")
        self.refused("lifecycle set data --expire now --apply", "whole days")
        assert self.versions() == before

        with ThreadPoolExecutor() as pool:
            runs = list(pool.map(self.gateway.admin, [f"{free} --apply"] * 2))
        assert sum(run["counts"]["deleted"] for run in runs) == 71
        assert self.versions() == sorted(kept)
        assert [upload["Key"] for upload in self.s3.list_multipart_uploads(**OF)["Uploads"]] == ["b/upload"]
        assert status_of(self.s3.get_bucket_lifecycle_configuration, **OF) == 404
        history = self.gateway.admin("bucket history data --key a/busy")["items"]
        assert [item["caller"] for item in history if item["result"] != "overwritten"] == ["store administrator"] * 70

        self.admin("lifecycle set data --abort-uploads 3d --apply")
        (rule,) = self.s3.get_bucket_lifecycle_configuration(**OF)["Rules"]
        assert rule["AbortIncompleteMultipartUpload"] == {"DaysAfterInitiation": 3}

    def test_freeing_space_waits_for_the_review_of_a_restore(self) -> None:
        self.admin("bucket create data --versioning on")
        self.put("a")
        self.put("a")
        self.admin("catalog restored")
        self.refused("lifecycle set data --expire-noncurrent now --apply", "catalog status")
        assert len(self.versions()) == 2

    def retention(self, bucket: str) -> dict[str, Any] | None:
        lock = self.s3.get_object_lock_configuration(Bucket=bucket)["ObjectLockConfiguration"]
        return lock.get("Rule", {}).get("DefaultRetention")

    def test_the_command_line_sets_a_default_retention(self) -> None:
        self.admin("bucket create plain --retention none")
        assert status_of(self.s3.get_object_lock_configuration, Bucket="plain") == 404
        self.refused("bucket set plain --retention compliance:1d --versioning off", "needs versioning")
        self.refused("bucket set plain --retention 7y", "a mode and a period")
        for _ in range(2):
            self.admin("bucket create data --retention compliance:7y --ignore-existing")
        assert self.retention("data") == {"Mode": "COMPLIANCE", "Days": 2555}
        version = self.put("deed", ChecksumAlgorithm="CRC32")
        assert "differs" in self.shell("cairn admin --data new bucket create data --retention none --ignore-existing").stderr
        self.admin("bucket set data --object-lock")
        assert self.retention("data") == {"Mode": "COMPLIANCE", "Days": 2555}
        self.admin("bucket set data --retention none")
        assert self.retention("data") is None
        assert status_of(self.s3.delete_object, **OF, Key="deed", VersionId=version, BypassGovernanceRetention=True) == 403

    def write_manifest(self, spec: dict[str, Any]) -> None:
        resource = {"apiVersion": "apps.cozystack.io/v1alpha1", "kind": "Bucket", "metadata": {"name": "records"}, "spec": spec}
        (self.directory / "bucket.yaml").write_text(json.dumps(resource))

    def test_a_manifest_with_cozystacks_fields_publishes_and_locks_no_version(self) -> None:
        spec = {"locking": True, "lockingDefaultRetention": False, "publicRead": True, "ui": True, "storagePool": "ssd"}
        for is_public in [True, False]:
            self.write_manifest(spec | {"publicRead": is_public})
            self.admin("apply -f bucket.yaml --apply")
            self.admin("apply -f bucket.yaml --exit-code")
            found = self.gateway.admin("bucket show records")
            assert (found["public"], found["objectLock"]) == (is_public, {})
        assert "lockingDefaultRetention: false" in self.admin("export")

    def test_a_manifest_sets_a_default_retention(self) -> None:
        retention = {"mode": "GOVERNANCE", "days": 30}
        for spec, words in [
            ({"retention": retention, "locking": True}, "either locking or retention"),
            ({"retention": retention, "versioning": False}, "requires versioning"),
            ({"retention": {"days": 30}}, "mode is required"),
            ({"retention": None}, "has no value"),
        ]:
            self.write_manifest(spec)
            self.refused("apply -f bucket.yaml --apply", words)
        for mode, days in [("GOVERNANCE", 30), ("COMPLIANCE", 2555)]:
            self.write_manifest({"retention": {"mode": mode, "days": days}, "locking": False})
            self.admin("apply -f bucket.yaml --apply")
            assert self.retention("records") == {"Mode": mode, "Days": days}
            self.admin("apply -f bucket.yaml --exit-code")
        self.write_manifest({"retention": retention})
        assert "LESS protection" in self.admin("apply -f bucket.yaml")
        self.write_manifest({})
        self.admin("apply -f bucket.yaml --apply")
        assert self.retention("records") == {"Mode": "COMPLIANCE", "Days": 2555}
