"""`verify` and `wait` report only what the destination really has (N8), and no key can destroy a replica (N5, N10)."""

import contextlib
import json
import os
import time
from datetime import UTC, datetime
from typing import Any

import pytest
from botocore.exceptions import ClientError
from gateway.changes.receivers import EXISTING, Changing, contents, in_days, replication, versioned, versions
from harness import KEY, SECRET, Minio, OtherCairn, Source, client, error_of, eventually


def changing_client(url: str, key: tuple[str, str], query: str = "", **headers: str) -> Any:
    """A client that adds a query and headers to each request."""

    def change(request: Any, **_: Any) -> None:
        request.url += query
        for name, value in headers.items():
            request.headers[name.replace("_", "-")] = value

    s3 = client(url, key=key)
    s3.meta.events.register("before-sign.s3", change)
    return s3


def retentions(s3: Any, bucket: str) -> dict[str, tuple[str, int] | None]:
    """The mode and the remaining days of each current object's retention."""
    found = {}
    for row in s3.list_objects_v2(Bucket=bucket)["Contents"]:
        head = s3.head_object(Bucket=bucket, Key=row["Key"])
        until = head.get("ObjectLockRetainUntilDate")
        found[row["Key"]] = until and (head["ObjectLockMode"], round((until - datetime.now(UTC)).total_seconds() / 86400))
    return found


class Verification(Changing):
    def put_in_parts(self, key: str, bucket: str) -> None:
        name = {"Bucket": bucket, "Key": key}
        name["UploadId"] = self.s3.create_multipart_upload(**name)["UploadId"]
        parts = [
            {"PartNumber": number, "ETag": self.s3.upload_part(**name, PartNumber=number, Body=bytes(size))["ETag"]}
            for number, size in [(1, 5 << 20), (2, 9)]
        ]
        self.s3.complete_multipart_upload(**name, MultipartUpload={"Parts": parts})

    def differences(self, bucket: str = "data", options: str = "") -> list[tuple[str, str]]:
        report = self.gateway.admin(f"replication verify {bucket} {options}")
        return [(difference["key"], difference["kind"]) for difference in report["differences"]]

    def test_cairn(self) -> None:
        self.embedded_with_metrics()
        other = OtherCairn(self)
        self.pair(other, ObjectLockEnabledForBucket=True)
        self.damage(other)
        self.an_undelete(other)
        self.mistakes(other)
        self.a_schedule(other)
        self.a_failover(other)
        self.s3.delete_bucket_replication(Bucket="shared")
        self.other_destinations(other)

        self.replicate("shared", "far", "data", Status="Disabled")
        self.admin("bucket delete shared")
        versioned(self.s3, "shared")
        self.refused("replication wait shared", "no replication configuration")

    def damage(self, other: Source) -> None:
        for key in ["hidden", "lost", "overwritten", "whole"]:
            self.put(key, b"first")
            self.put(key, b"second")
        self.admin("replication wait data")
        self.assertIn("found no difference", self.admin("replication verify data"))
        lost = other.s3.list_object_versions(Bucket="data", Prefix="lost")["Versions"][1]["VersionId"]
        # The job could notice the loss, and repair it.
        self.gateway.stop()
        self.embedded_with_metrics("--deliver-changes false")
        other.s3.delete_object(Bucket="data", Key="lost", VersionId=lost)
        other.s3.delete_object(Bucket="data", Key="hidden")
        for key in ["foreign", "overwritten"]:
            other.s3.put_object(Bucket="data", Key=key, Body=b"foreign")
        before = versions(other.s3, "data")
        expected = [("foreign", "extra"), ("hidden", "current"), ("lost", "missing"), ("overwritten", "current")]
        self.assertEqual((self.differences(), self.differences(options="--prefix l")), (expected, expected[2:3]))
        self.refused("replication verify data", '"lost"')
        self.assertEqual((versions(other.s3, "data"), self.queues("replication")["far"]["verified"]["differences"]), (before, 3))
        self.gateway.stop()
        self.embedded_with_metrics()
        self.assertIn("1 object that replication has not written", self.admin("replication wait data"))
        other.s3.delete_object(Bucket="data", Key="foreign")
        self.assertEqual(contents(other.s3, "data"), contents(self.s3, "data"))
        self.assertIn(b"first", versions(other.s3, "data")["lost"])

    def a_schedule(self, other: Source) -> None:
        self.pair(other, "nightly")
        self.put("key", bucket="nightly")
        self.admin("replication wait nightly --no-verify")
        other.s3.delete_object(Bucket="nightly", Key="key")
        self.refused("replication verify nightly --every 5s", "from a minute")
        self.admin("replication verify nightly --every 1d")
        eventually("the first verification raises the alert", lambda: self.metric("cairn_replication_differences") == 1)
        self.s3.delete_bucket_replication(Bucket="nightly")

    def a_failover(self, other: Source) -> None:
        """N12: the other store takes over, and replicates to a new bucket here."""
        self.pair(other, "first")
        for number in range(3):
            self.put(f"received-{number}", bucket="first")
        self.admin("replication wait first")
        self.s3.delete_bucket_replication(Bucket="first")
        other.s3.put_object(Bucket="first", Key="received-0", Body=b"own")
        versioned(self.s3, "third")
        there = "cairn admin --data other"
        self.output(f"{there} remote add near --s3 {self.url} --allow third")
        other.s3.put_bucket_replication(Bucket="first", ReplicationConfiguration=replication("near", "third"))
        self.assertIn("ExistingObjectReplication", self.shell(f"{there} replication send-received first").stderr)
        other.s3.put_bucket_replication(Bucket="first", ReplicationConfiguration=replication("near", "third", **EXISTING))
        self.assertRegex(self.output(f"{there} replication wait first"), "(?s)only a part.* 1 of 4 versions.* 3 versions")
        self.assertIn(" 1 of 4 ", self.output(f"{there} replication status"))
        self.output(f"{there} replication send-received first")
        self.assertIn("Verified 4 versions", self.output(f"{there} replication wait first"))
        self.assertEqual(contents(self.s3, "third"), contents(other.s3, "first"))
        self.assertEqual(set(versions(self.s3, "third")["received-0"]), {b"own", b"x"})

    def an_undelete(self, other: Source) -> None:
        self.put("undeleted", b"data")
        marker = self.s3.delete_object(Bucket="data", Key="undeleted")["VersionId"]
        self.admin("replication wait data --no-verify")
        self.s3.delete_object(Bucket="data", Key="undeleted", VersionId=marker)
        self.assertIn("not verified", self.admin("replication wait data --no-verify"))
        self.assertEqual(contents(other.s3, "data")["undeleted"], b"data")

    def mistakes(self, other: Source) -> None:
        versioned(self.s3, "shared")
        self.admin(f"remote add self --s3 {self.url} --allow shared")
        self.assertEqual(error_of(lambda: self.replicate("shared", "self", "shared")), (400, "InvalidArgument"))
        self.replicate("shared", "far", "data")
        self.assertIn("shares the destination", self.admin("replication wait shared 2>&1"))
        self.replicate("shared", "far", "data", Status="Disabled")
        replaced = self.shell(f"cairn admin --data new remote add far --s3 {other.url} --replace")
        self.assertIn("the bucket data of the tenant default may no longer replicate", replaced.stdout + replaced.stderr)
        self.admin(f"remote add far --s3 {other.url} --replace --allow '*'")

    def other_destinations(self, other: Source) -> None:
        self.put("locked", b"locked", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=in_days(1))
        self.put("locked", b"current")
        self.admin("replication wait data")
        before = versions(other.s3, "data")
        self.s3.delete_bucket_replication(Bucket="data")
        self.replicate("data", "far", "data", **EXISTING)
        self.admin("replication wait data")
        self.assertEqual(versions(other.s3, "data"), before)

        # Another URL, and then an empty server at the same URL. Neither needs a verification.
        minio = Minio(self)
        versioned(minio.s3, "data", ObjectLockEnabledForBucket=True)
        self.admin(f"remote add far --s3 {minio.url} --replace --allow '*'")
        self.admin("replication wait data --no-verify")
        self.assertEqual(versions(minio.s3, "data"), versions(self.s3, "data"))
        minio.stop()
        self.refused("replication wait data", "cannot verify the replica")
        self.put("late")
        self.assertRegex(self.refused("replication wait data --timeout 2s", "timed out").stderr, r"The lag is \d+ second")
        self.output("rm -r minio")
        minio.start()
        versioned(minio.s3, "data", ObjectLockEnabledForBucket=True)
        self.put("next")
        self.admin("replication wait data --no-verify")
        self.assertEqual(versions(minio.s3, "data"), versions(self.s3, "data"))

    @pytest.mark.extended
    def test_reading_obeys_the_limit_on_bytes(self) -> None:
        """At this limit, the object takes more than one step to read."""
        self.embedded()
        self.pair(Minio(self))
        self.put("sealed", os.urandom(5 << 20), ServerSideEncryption="AES256")
        self.admin("replication wait data")
        self.admin("bucket set data --bandwidth 256KiB")
        started = time.monotonic()
        self.assertIn("Read the data of 1 of 1 version (5.00 MiB)", self.admin("replication verify data --read-data"))
        self.assertGreater(time.monotonic() - started, 16)

    def test_minio(self) -> None:
        self.embedded()
        minio = Minio(self)
        self.the_key_cannot_destroy_a_replica(minio)
        self.a_default_retention(minio)

        # Without versioning, a deletion after the switch leaves nothing that could be replicated.
        minio.s3.create_bucket(Bucket="moved")
        for key in ["deleted", "kept"]:
            minio.s3.put_object(Bucket="moved", Key=key, Body=b"x")
        self.admin(f"remote add old --s3 {minio.url} --allow moved")
        for step in ["start", "switch", "wait"]:
            self.admin(f"import {step} old/moved")
        self.s3.delete_object(Bucket="moved", Key="deleted")
        for s3 in [minio.s3, self.s3]:
            s3.put_bucket_versioning(Bucket="moved", VersioningConfiguration={"Status": "Enabled"})
        self.replicate("moved", "old", "moved", **EXISTING)
        self.refused("replication wait moved", "1 deleted")
        self.assertEqual(self.differences("moved"), [("deleted", "deleted")])
        minio.s3.delete_object(Bucket="moved", Key="deleted")
        self.other_bytes(minio)

    def other_bytes(self, minio: Source) -> None:
        """N8: no version here has an ETag that is known to be an MD5. In MinIO, a PUT replaces the version that it names."""
        self.admin("kms create own")
        self.put("plain", b"plain", "moved")
        self.put("sse-s3", b"sse-s3", "moved", ServerSideEncryption="AES256")
        self.put("sse-kms", b"sse-kms", "moved", ServerSideEncryption="aws:kms", SSEKMSKeyId="own")
        self.put_in_parts("parts", "moved")
        self.assertIn("5 versions by size and ETag, and 0 by size only", self.admin("replication wait moved"))
        keys = ["parts", "plain", "sse-kms", "sse-s3"]
        for key in keys:
            replica = minio.s3.head_object(Bucket="moved", Key=key)
            in_place = changing_client(minio.url, (KEY, SECRET), f"?versionId={replica['VersionId']}")
            in_place.put_object(Bucket="moved", Key=key, Body=b"!" * replica["ContentLength"], ServerSideEncryption="AES256")
        self.assertEqual(self.differences("moved"), [(key, "different") for key in keys])
        self.assertIn("Read the data of 5 of 5 versions", self.admin("replication wait moved --read-data"))
        self.assertEqual(contents(minio.s3, "moved"), contents(self.s3, "moved"))
        self.assertIn("Read the data of 1 of 5 versions", self.admin("replication verify moved --sample 0.0001%"))
        self.refused("replication verify moved --sample 5", "such as 5%")

    def a_default_retention(self, minio: Source) -> None:
        """N10, beginning with the policy that release 0.4.0 printed."""
        key, vault = self.restricted_key(minio, "vault"), {"Bucket": "vault"}
        policy = json.loads((self.directory / "policy.json").read_text())
        policy["Statement"][0]["Action"].remove("s3:GetBucketObjectLockConfiguration")
        (self.directory / "released.json").write_text(json.dumps(policy))
        self.output("mc admin policy create far vault released.json")
        for s3 in [self.s3, minio.s3]:
            versioned(s3, "vault", ObjectLockEnabledForBucket=True)
        rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 30}}
        minio.s3.put_object_lock_configuration(**vault, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule})
        self.admin(f"remote add vault --s3 {minio.url} --allow vault --credentials {self.save_key('vault.ini', key)}")
        self.replicate("vault", "vault", "vault")
        self.put("old", bucket="vault")
        purged = self.put("purged", bucket="vault")
        self.assertIn("locks at the destination are unknown", self.admin("replication wait vault"))
        self.assertIn("The locks of vault are unknown", self.admin("replication status"))
        self.refused("replication lock vault", "replication policy")
        self.s3.delete_object(**vault, Key="purged", VersionId=purged)

        self.output("mc admin policy create far vault policy.json")
        for name in ["new", "folder/"]:
            self.put(name, b"", "vault")
        self.put_in_parts("parts", "vault")
        self.put("held", bucket="vault", ObjectLockLegalHoldStatus="ON")
        for name, days in [("shorter", 1), ("longer", 90)]:
            self.put(name, bucket="vault", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=in_days(days))
        self.refused("replication wait vault", "1 of the 6 replicas that were checked lack their retention")
        self.assertEqual(self.differences("vault"), [("old", "unlocked")])
        self.assertIn("Would lock 2 of 8 replicas", self.admin("replication lock vault"))
        default = dict.fromkeys(["new", "parts", "held", "shorter"], ("COMPLIANCE", 30))
        expected = default | {"longer": ("GOVERNANCE", 90), "folder/": None, "old": None, "purged": None}
        self.assertEqual(retentions(minio.s3, "vault"), expected)
        self.assertIn("Locked 2 of 8 replicas", self.admin("replication lock vault --apply"))
        self.assertEqual(retentions(minio.s3, "vault"), expected | dict.fromkeys(["old", "purged"], ("COMPLIANCE", 30)))
        self.s3.put_object_legal_hold(**vault, Key="held", LegalHold={"Status": "OFF"})
        self.s3.delete_object(**vault, Key="folder/")
        self.admin("replication wait vault")
        self.assertIn("COMPLIANCE, 30 days; 6 checked", self.admin("replication status"))

        ordinary = ("ordinary", "ordinary-secret")
        self.output(f"mc admin user add far {' '.join(ordinary)}; mc admin policy attach far readwrite --user ordinary")
        replicas = minio.s3.list_object_versions(**vault)["Versions"]
        self.assertEqual(len(replicas), 7)
        for s3 in [client(minio.url, key=key), client(minio.url, key=ordinary)]:
            for row in replicas:
                name = {"Key": row["Key"], "VersionId": row["VersionId"]}
                bypass = {"BypassGovernanceRetention": row["Key"] != "longer"}
                self.assertRaises(ClientError, s3.delete_object, **vault, **name, **bypass)
                s3.delete_objects(**vault, Delete={"Objects": [name]}, **bypass)
        self.assertEqual(minio.s3.list_object_versions(**vault)["Versions"], replicas)

    def the_key_cannot_destroy_a_replica(self, minio: Source) -> None:
        key = self.restricted_key(minio, "data")
        self.admin(f"remote add far --s3 {minio.url} --allow data --credentials {self.save_key('far.ini', key)}")
        self.pair(minio, ObjectLockEnabledForBucket=True)
        self.put("plain", b"plain")
        self.put("locked", b"locked", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=in_days(1))
        self.admin("replication wait data")

        def stolen(query: str = "", **headers: str) -> Any:
            return changing_client(minio.url, key, query, **headers)

        for row in minio.s3.list_object_versions(Bucket="data")["Versions"]:
            name, version = {"Bucket": "data", "Key": row["Key"]}, row["VersionId"]
            batch = {"Bucket": "data", "Delete": {"Objects": [{"Key": row["Key"], "VersionId": version}]}}
            for request, arguments in [
                (stolen().delete_object, name | {"VersionId": version}),
                (stolen().delete_object, name | {"VersionId": version, "BypassGovernanceRetention": True}),
                (stolen().delete_objects, batch),
                (stolen(x_minio_force_delete="true").delete_object, name),
                (stolen(f"?versionId={version}").put_object, name | {"Body": b"ransom"}),
                (stolen().put_bucket_versioning, {"Bucket": "data", "VersioningConfiguration": {"Status": "Suspended"}}),
                (stolen(x_minio_force_delete="true").delete_bucket, {"Bucket": "data"}),
            ]:
                with contextlib.suppress(ClientError):
                    request(**arguments)
        self.assertEqual(versions(minio.s3, "data"), {"locked": [b"locked"], "plain": [b"plain"]})
