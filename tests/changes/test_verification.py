"""`verify` and `wait` report only what the destination really has (N8), and its key cannot destroy a replica (N5)."""

import contextlib
from typing import Any

from botocore.exceptions import ClientError
from changes.receivers import EXISTING, Changing, contents, in_days, versioned, versions
from harness import Minio, OtherCairn, Source, client, error_of, eventually


class Verification(Changing):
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
        self.output("rm -r minio")
        minio.start()
        versioned(minio.s3, "data", ObjectLockEnabledForBucket=True)
        self.put("next")
        self.admin("replication wait data --no-verify")
        self.assertEqual(versions(minio.s3, "data"), versions(self.s3, "data"))

    def test_minio(self) -> None:
        self.embedded()
        minio = Minio(self)
        self.the_key_cannot_destroy_a_replica(minio)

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

    def the_key_cannot_destroy_a_replica(self, minio: Source) -> None:
        key = self.restricted_key(minio, "data")
        self.admin(f"remote add far --s3 {minio.url} --allow data --credentials {self.save_key('far.ini', key)}")
        self.pair(minio, ObjectLockEnabledForBucket=True)
        self.put("plain", b"plain")
        self.put("locked", b"locked", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=in_days(1))
        self.admin("replication wait data")

        def stolen(query: str = "", **headers: str) -> Any:
            def change(request: Any, **_: Any) -> None:
                request.url += query
                for name, value in headers.items():
                    request.headers[name.replace("_", "-")] = value

            s3 = client(minio.url, key=key)
            s3.meta.events.register("before-sign.s3", change)
            return s3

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
