"""Replication to MinIO and to another Cairn, and the way back."""

import io
import json
import os
import re
import time
from typing import Any

import pytest
from gateway.changes.receivers import Changing, contents, replication, versioned, versions
from harness import ZONES, Cluster, Gateway, Minio, OtherCairn, Postgres, SeaweedS3, Source, error_of, eventually

TAGS = [{"Key": "a b", "Value": "c=d"}]


class Replication(Changing):
    def status_of(self, key: str, s3: Any = None, bucket: str = "data") -> str | None:
        return (s3 or self.s3).head_object(Bucket=bucket, Key=key).get("ReplicationStatus")

    def test_minio_gets_objects_with_their_metadata_and_locks(self) -> None:
        self.embedded()
        minio, s3 = Minio(self), self.s3
        versioned(s3, "data", ObjectLockEnabledForBucket=True)
        versioned(minio.s3, "copy", ObjectLockEnabledForBucket=True)
        minio.s3.create_bucket(Bucket="copy-plain")
        s3.create_bucket(Bucket="plain")
        self.admin(f"remote add far --s3 {minio.url} --allow 'copy*'")
        # N6, and versioning on both sides.
        for destination in ["other", "copy-plain", "copy-missing"]:
            self.assertEqual(error_of(lambda name=destination: self.replicate("data", "far", name)), (400, "InvalidArgument"))
        self.assertEqual(error_of(lambda: self.replicate("plain", "far", "copy")), (409, "InvalidBucketState"))
        self.refused("replication wait data", "no replication configuration")

        s3.put_object(Bucket="data", Key="old", Body=b"old")
        self.replicate("data", "far", "copy")
        self.assertEqual(
            s3.get_bucket_replication(Bucket="data")["ReplicationConfiguration"], replication("far", "copy", ID="rule-1")
        )
        until = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 3600))
        described = {"ContentType": "text/x-test", "CacheControl": "max-age=1", "Metadata": {"colour": "blue"}}
        first = s3.put_object(Bucket="data", Key="a b/é+", Body=b"first", Tagging="x=y", **described)["VersionId"]
        s3.put_object(Bucket="data", Key="empty", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=until)
        s3.put_object(
            Bucket="data", Key="sealed", Body=b"sealed", ServerSideEncryption="AES256", StorageClass="REDUCED_REDUNDANCY"
        )
        (self.directory / "large").write_bytes(os.urandom(17 << 20))
        s3.upload_file(str(self.directory / "large"), "data", "large")
        s3.put_object(Bucket="data", Key="gone", Body=b"gone", StorageClass="GLACIER")  # MinIO lacks this class.
        s3.delete_object(Bucket="data", Key="gone")
        self.admin("replication wait data")
        self.assertEqual([self.status_of("old"), self.status_of("large")], [None, "COMPLETED"])
        self.assertEqual(contents(minio.s3, "copy") | {"old": b"old"}, contents(s3, "data"))

        def replica(key: str) -> dict[str, Any]:
            return minio.s3.head_object(Bucket="copy", Key=key)

        self.assertEqual({name: replica("a b/é+")[name] for name in described}, described)
        self.assertEqual(replica("sealed")["StorageClass"], "REDUCED_REDUNDANCY")
        self.assertEqual(replica("large")["ETag"], s3.head_object(Bucket="data", Key="large")["ETag"])
        self.assertEqual(
            (replica("sealed")["ServerSideEncryption"], replica("empty")["ObjectLockMode"]), ("AES256", "GOVERNANCE")
        )

        s3.put_object_tagging(Bucket="data", Key="a b/é+", Tagging={"TagSet": TAGS})
        s3.put_object_legal_hold(Bucket="data", Key="sealed", LegalHold={"Status": "ON"})
        s3.put_object_retention(Bucket="data", Key="large", Retention={"Mode": "GOVERNANCE", "RetainUntilDate": until})
        self.admin("replication wait data")
        self.assertEqual(minio.s3.get_object_tagging(Bucket="copy", Key="a b/é+")["TagSet"], TAGS)
        self.assertEqual(
            (replica("sealed")["ObjectLockLegalHoldStatus"], replica("large")["ObjectLockMode"]), ("ON", "GOVERNANCE")
        )

        # N5: the deletion of a version does not follow. A comparison sends existing objects, and what the destination has lost.
        s3.delete_object(Bucket="data", Key="a b/é+", VersionId=first)
        minio.s3.delete_object(Bucket="copy", Key="sealed")
        self.replicate("data", "far", "copy", ExistingObjectReplication={"Status": "Enabled"})
        self.admin("replication wait data")
        self.assertEqual(contents(minio.s3, "copy"), contents(s3, "data") | {"a b/é+": b"first"})

        self.admin("kms create revoked")
        minio.stop()
        s3.put_object(Bucket="data", Key="unreadable", Body=b"x", ServerSideEncryption="aws:kms", SSEKMSKeyId="revoked")
        self.admin("kms disable revoked")
        minio.start()
        self.refused("replication wait data", "1 version could not be replicated")
        self.assertIn('"unreadable"', self.admin("replication failures data"))
        self.admin("kms enable revoked")
        self.admin("replication compare data")
        self.admin("replication wait data")
        self.assertEqual(self.status_of("unreadable"), "COMPLETED")

    def test_a_lost_store_is_recovered_from_another_cairn(self) -> None:
        self.serve("cairn serve --data new --lifecycle-day 1s")
        other, s3 = OtherCairn(self), self.s3
        versioned(s3, "data")
        versioned(other.s3, "data")
        self.admin(f"remote add far --s3 {other.url} --allow data --backlog-limit 100")
        self.a_rule_needs_read_permission()
        self.replicate("data", "far", "data")
        suspend = {"Bucket": "data", "VersioningConfiguration": {"Status": "Suspended"}}
        self.assertEqual(error_of(lambda: s3.put_bucket_versioning(**suspend)), (409, "InvalidBucketState"))

        # N3 and N4: a version whose change was dropped stays pending, and lifecycle rules wait for it.
        other.stop()
        for number in range(150):
            s3.put_object(Bucket="data", Key=f"key-{number % 50}", Body=str(number).encode())
        s3.delete_object(Bucket="data", Key="key-7")
        rule = {"Status": "Enabled", "Filter": {"Prefix": ""}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}
        s3.put_bucket_lifecycle_configuration(Bucket="data", LifecycleConfiguration={"Rules": [rule]})

        def has_waited() -> bool:
            finished = self.gateway.admin("lifecycle status")["items"][0]["finished"]
            return bool(finished) and finished["counts"]["skipped"] == 101

        eventually("lifecycle rules have skipped the pending versions", has_waited)
        eventually("changes are dropped", lambda: self.queues("replication")["far"]["dropped"] == 51)
        self.assertEqual(self.status_of("key-1"), "PENDING")
        self.assertGreater(self.queues("replication")["far"]["lagSeconds"], 0)
        other.start()
        self.admin("replication wait data")
        before = contents(s3, "data")
        self.assertEqual((len(before), contents(other.s3, "data")), (49, before))
        expected = {f"key-{key}": [str(key + 50 * turn).encode() for turn in range(3)] for key in range(50)}
        self.assertEqual(versions(other.s3, "data"), expected)
        eventually("lifecycle rules apply", lambda: len(s3.list_object_versions(Bucket="data")["Versions"]) == 49)
        s3.delete_bucket_lifecycle(Bucket="data")

        # A replica is not replicated again, so a rule in the other direction sends nothing back.
        self.assertEqual(self.status_of("key-1", other.s3), "REPLICA")
        self.output(f"cairn admin --data other remote add near --s3 {self.url} --allow data")
        other.s3.put_bucket_replication(Bucket="data", ReplicationConfiguration=replication("near", "data"))
        s3.put_object(Bucket="data", Key="once", Body=b"once")
        self.admin("replication wait data")
        self.output("cairn admin --data other replication wait data")
        self.assertEqual(len(s3.list_object_versions(Bucket="data", Prefix="once")["Versions"]), 1)

        # An older version must not hide one that was written at the destination.
        self.replicate("data", "far", "data", Status="Disabled")
        s3.put_object(Bucket="data", Key="once", Body=b"older")
        other.s3.put_object(Bucket="data", Key="once", Body=b"once")
        self.output("cairn admin --data other replication wait data")
        self.replicate("data", "far", "data")
        self.refused("replication wait data", "1 version could not be replicated")
        other.s3.delete_bucket_replication(Bucket="data")

        self.assertEqual(contents(other.s3, "data"), before | {"once": b"once"})
        self.gateway.stop()
        self.output("rm -r new")
        self.embedded()
        self.move_in_and_replicate_back(other)

    @pytest.mark.extended
    def test_the_old_store_stays_current_after_a_migration(self) -> None:
        for start in [Minio, SeaweedS3]:
            with self.subTest(start.__name__):
                self.output("rm -rf new")
                self.embedded()
                old = start(self)
                versioned(old.s3, "data")
                for number in range(6):
                    old.s3.put_object(Bucket="data", Key=f"key-{number % 3}", Body=str(number).encode())
                self.move_in_and_replicate_back(old)
                # N8: a service's listing must agree with the ETags that it gives to uploads.
                self.put("whole", bytes(9 << 20))
                self.s3.upload_fileobj(io.BytesIO(bytes(17 << 20)), "data", "parts")
                self.assertIn(" 0 by size only", self.admin("replication wait data --read-data"))
                self.gateway.stop()

    def test_every_database_replicates_and_compares_after_a_restore(self) -> None:
        postgres, other, buckets = Postgres(self, "postgres"), OtherCairn(self), [f"data-{number}" for number in range(8)]
        second = postgres.create("second")
        shard = f'[[additional_databases]]\nconnection = "{second}"\n'
        self.use(Gateway.on(self, "new", postgres.create("first"), [Cluster(self, zone) for zone in ZONES], shard))
        self.admin(f"remote add far --s3 {other.url} --allow 'data-*'")
        webhook = self.webhook("hook")
        for bucket in buckets:
            versioned(self.s3, bucket)
            versioned(other.s3, bucket)
            self.replicate(bucket, "far", bucket)
            self.notify(bucket, "hook")
            self.s3.put_object(Bucket=bucket, Key="sealed", Body=b"first", ServerSideEncryption="AES256")
            self.assertIn("1 version by size and ETag", self.admin(f"replication wait {bucket}"))
            self.assertEqual(contents(other.s3, bucket), {"sealed": b"first"})
            # This stands for a write that the restore will lose.
            other.s3.put_object(Bucket=bucket, Key="sealed", Body=b"lost")
        self.assertIn(int(self.output(f"psql '{second}' -Atc 'SELECT count(*) FROM cairn.queues'")), range(2, 16))
        eventually("every bucket has sent its event", lambda: len(webhook.records) == len(buckets))

        for database in range(2):
            self.admin(f"catalog restored --database {database}")

        def are_waiting() -> list[bool]:
            return ["lost commits" in (queue["error"] or "") for queue in self.gateway.admin("replication status")["items"]]

        eventually("replication waits for the review (P5)", lambda: are_waiting() == [True] * len(buckets))
        self.assertEqual(contents(other.s3, buckets[0]), {"sealed": b"lost"})
        for command in re.findall(r"cairn admin (catalog reviewed .*)", self.gateway.run("catalog status").stdout):
            self.admin(command)
        for bucket in buckets:
            self.admin(f"replication wait {bucket}")
            self.assertEqual(contents(other.s3, bucket), {"sealed": b"first"})

    def move_in_and_replicate_back(self, other: Source) -> None:
        self.admin(f"remote add far --s3 {other.url} --allow data")
        for command in ["start", "switch", "wait"]:
            self.admin(f"import {command} far/data")
        self.assertEqual(contents(self.s3, "data"), contents(other.s3, "data"))
        count = len(other.s3.list_object_versions(Bucket="data")["Versions"])
        self.s3.put_object(Bucket="data", Key="key-1", Body=b"after the switch")
        self.s3.delete_object(Bucket="data", Key="key-2")
        (self.directory / "rules.json").write_text(
            json.dumps(replication("far", "data", ExistingObjectReplication={"Status": "Enabled"}))
        )
        self.admin("bucket set data --replication rules.json")
        self.admin("replication wait data")
        self.assertEqual(contents(other.s3, "data"), contents(self.s3, "data"))
        self.assertEqual(len(other.s3.list_object_versions(Bucket="data")["Versions"]), count + 1)

    def a_rule_needs_read_permission(self) -> None:
        """N6: a Deny for a part of the prefix is enough to refuse the rule."""
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/hr/*.pdf"}
        self.s3.put_bucket_policy(Bucket="data", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
        for prefix in ["", "h", "hr/2026/"]:
            self.assertEqual(
                error_of(lambda prefix=prefix: self.replicate("data", "far", "data", Filter={"Prefix": prefix}))[0], 403
            )
        self.replicate("data", "far", "data", Filter={"Prefix": "img/"})
        self.s3.delete_bucket_replication(Bucket="data")
        self.s3.delete_bucket_policy(Bucket="data")
