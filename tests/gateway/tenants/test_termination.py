"""A provider follows the customer guide to the deletion of a tenant (M7), with locks (K3, M5) and a trash (M6)."""

import csv
import re
from collections import Counter
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from gateway.tenants.iam import FULL_ACCESS, Caller, allow, manager, outcome, policy
from gateway.tenants.provider import Provider
from harness import body, eventually

GUIDE = (Path(__file__).parents[3] / "docs/how-to/customers.md").read_text()
BLOCKS = dict(re.findall(r"<!-- run: (.*?) -->\n```sh\n(.*?)```", GUIDE, re.DOTALL))
# The tables that describe the deployment or the usage history, or that queue work which ends by itself.
OTHER_TABLES = {
    *["backup_report", "clock", "demands", "fence", "identity", "lanes", "leases", "meta", "note_entries", "notes"],
    *["sessions", "timelines", "zones", "meters", "blobs", "completed", "completed_due", "restore_report", "wal_switch"],
    *["holds", "receipts"],
}


def key_in(output: str) -> dict[str, str]:
    return {name.replace("_", ""): value for name, value in re.findall(r"aws_(\w+) = (\S+)", output)}


class Termination(Provider):
    def setUp(self) -> None:
        super().setUp()
        # The job that deletes tenants runs as often as lifecycle rules do.
        self.environment["CAIRN_LIFECYCLE_DAY"] = "2s"

    def follow(self, block: str) -> str:
        self.followed.add(block)
        return self.output(BLOCKS[block], CAIRN_DATA="new")

    def bill(self, block: str) -> dict[str, str]:
        self.follow(block)
        return next(csv.DictReader((self.directory / "acme.csv").read_text().splitlines()), {})

    def exists(self, tenant: str) -> bool:
        return tenant in [item["name"] for item in self.gateway.admin("tenant list")["items"]]

    def chunks(self) -> int:
        return self.gateway.admin("data-audit start --settle 1s")["chunks"]

    def rows(self) -> Counter[str]:
        return sum((Counter(self.rows_in(database)) for database in [self.database, *self.additional]), Counter())

    def rows_in(self, database: str) -> dict[str, int]:
        """Counts PostgreSQL's rows in every table that can hold a tenant's, also in tables that are added later."""

        def query(text: str) -> list[str]:
            return self.output('psql -At "$DATABASE" -c "$QUERY"', DATABASE=database, QUERY=text).split()

        tables = set(query("SELECT schemaname || '.' || tablename FROM pg_tables WHERE schemaname !~ '^(pg_|information_)'"))
        counted = [table for table in tables if table.split(".")[1] not in OTHER_TABLES]
        counted += [f"{table} WHERE refs > 0" for table in tables if table.endswith(".blobs")]
        # The IDs of deleted keys (K6) and the tenant's retired name outlive the tenant. They are settings of these kinds.
        counted = [f"{one} WHERE get_byte(key, 0) NOT IN (30, 41)" if one.endswith(".store_settings") else one for one in counted]
        counts = query(" UNION ALL ".join(f"SELECT '{table.split()[0]}', count(*) FROM {table}" for table in counted))
        return {table: int(count) for table, count in (line.split("|") for line in counts)}

    def fill(self, acme: Caller) -> None:
        """Gives the tenant one of everything."""
        s3, iam = acme.s3, acme.iam
        self.admin("kms create secret --tenant acme")
        for bucket in ["data", "old"]:
            s3.create_bucket(Bucket=bucket)
            s3.put_object(Bucket=bucket, Key="file", Body=body(bucket))
        s3.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": "Enabled"})
        s3.put_bucket_tagging(Bucket="data", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "old"}, "Expiration": {"Days": 1}}
        s3.put_bucket_lifecycle_configuration(Bucket="data", LifecycleConfiguration={"Rules": [rule]})
        s3.put_object(Bucket="data", Key="file", Body=body("new"), ServerSideEncryption="aws:kms", SSEKMSKeyId="secret")
        s3.put_object(Bucket="data", Key="small", Body=b"x", Tagging="a=b")
        s3.delete_object(Bucket="data", Key="small")
        for key in ["complete", "incomplete"]:
            upload = {"Bucket": "data", "Key": key, "UploadId": s3.create_multipart_upload(Bucket="data", Key=key)["UploadId"]}
            part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=body(key))["ETag"]}
            if key == "complete":
                s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        iam.create_user(UserName="ann")
        iam.create_access_key(UserName="ann")
        iam.create_group(GroupName="staff")
        iam.add_user_to_group(GroupName="staff", UserName="ann")
        iam.attach_user_policy(UserName="ann", PolicyArn=FULL_ACCESS)
        arn = iam.create_policy(PolicyName="read", PolicyDocument=policy(allow("s3:GetObject")))["Policy"]["Arn"]
        iam.attach_group_policy(GroupName="staff", PolicyArn=arn)
        self.admin("domain add files.acme.test --bucket data --tenant acme")
        self.admin("bucket set data --requests 400 --tenant acme")
        self.admin("public-access block --tenant acme")
        self.admin("bucket delete old --tenant acme")

    def guide(self, is_clustered: bool) -> None:
        self.followed: set[str] = set()
        month = datetime.now(UTC).month
        neighbour = manager(self.gateway, "neighbour")
        neighbour.s3.put_object(Bucket="data", Key="large", Body=body("large"))
        chunks, rows = self.chunks(), is_clustered and self.rows()

        acme = Caller(self.gateway, key_in(self.follow("sign up")))
        self.fill(acme)
        self.assertGreater(self.chunks(), chunks)
        # The guide's bill covers the current month, which can begin during the test.
        eventually("the bill has a request", lambda: acme.read() == "OK" and int(self.bill("bill").get("reads", 0)))

        def access() -> tuple[str, str]:
            return acme.read(), outcome(acme.s3.put_object, Bucket="data", Key="new", Body=b"x")

        for block, expected in [
            ("read-only", ("OK", "AccountProblem")),
            ("suspend", ("AllAccessDisabled", "AllAccessDisabled")),
            ("resume", ("OK", "OK")),
            ("preview", ("OK", "OK")),
            ("terminate", ("OK", "AccountProblem")),
            ("resume", ("OK", "OK")),
            ("terminate", ("OK", "AccountProblem")),
        ]:
            self.follow(block)
            self.assertEqual(access(), expected, block)
        preview = self.follow("preview")
        for name in ["data", "old"]:
            self.assertRegex(preview, rf"\b{name}\b")
        self.assertEqual(acme.s3.get_object(Bucket="data", Key="file")["Body"].read(), body("new"))

        self.follow("delete")
        eventually("the tenant is deleted", lambda: not self.exists("acme"))
        self.assertEqual(acme.read(), "InvalidAccessKeyId")
        self.assertEqual(self.gateway.admin("trash list")["items"], [])
        eventually("only the neighbour's chunks are live", lambda: self.chunks() == chunks)
        if is_clustered:
            eventually("the parts are released", lambda: self.rows()["cairn.parts"] == 0)
            self.assertEqual(self.rows(), rows)
        self.assertEqual(neighbour.s3.get_object(Bucket="data", Key="large")["Body"].read(), body("large"))

        bill = self.bill("last bill")
        if month == datetime.now(UTC).month:
            self.assertEqual((bill["tenant_deleted"], int(bill["reads"]) > 0), ("true", True))
        self.assertEqual(self.followed, set(BLOCKS))

    def locks(self) -> None:
        self.admin("tenant create vault")
        s3 = Caller(self.gateway, self.gateway.admin("key create --whole-tenant --tenant vault")).s3
        until = datetime.now(UTC) + timedelta(days=400)
        locks: dict[str, dict[str, Any]] = {
            "compliance": {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until},
            "governance": {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": until + timedelta(days=9)},
            "held": {"ObjectLockLegalHoldStatus": "ON"},
        }

        def put(bucket: str, key: str, **lock: Any) -> str:
            return outcome(s3.put_object, Bucket=bucket, Key=key, Body=b"x", ChecksumAlgorithm="CRC32", **lock)

        for bucket, lock in locks.items():
            s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
            self.assertEqual((put(bucket, "locked", **lock), put(bucket, "plain")), ("OK", "OK"))
        self.admin("tenant set vault --max-retention 30d")
        self.assertEqual(put("compliance", "longer", **locks["compliance"]), "InvalidRequest")
        self.refused("bucket delete held --tenant vault", "legal hold")

        def objects() -> dict[str, int]:
            return {item["name"]: item["usage"]["objects"] for item in self.gateway.admin("bucket list --tenant vault")["items"]}

        self.admin("tenant terminate vault --grace 0s --apply")
        eventually("only locked versions are left", lambda: objects() == {"compliance": 1, "governance": 1, "held": 1})
        self.refused("tenant resume vault", "begun")
        self.assertRegex(self.admin("tenant terminate vault"), "legal hold will be kept")

        self.admin("tenant terminate vault --lift-locks --apply")
        eventually("the other locks are lifted", lambda: objects() == {"compliance": 1})
        self.assertRegex(self.admin("tenant terminate vault"), rf"compliance.*{until:%Y-%m-%d}")
        self.assertEqual(objects(), {"compliance": 1})

    def purge(self) -> None:
        manager(self.gateway, "purged")
        self.admin("bucket delete data --tenant purged")
        (trashed,) = self.gateway.admin("trash list")["items"]
        self.assertIn(trashed["expires"][:10], self.admin("trash list"))
        self.admin(f"trash purge {trashed['id']} --apply")
        self.refused(f"trash restore {trashed['id']}", "trash")
        self.assertEqual(self.gateway.admin("trash list")["items"], [])
        # A bucket that waits for the job `trash` does not hold up its tenant's deletion.
        self.admin("tenant terminate purged --grace 0s --apply")
        eventually("the tenant is deleted", lambda: not self.exists("purged"))

    def termination(self, is_clustered: bool) -> None:
        self.guide(is_clustered)
        self.refused("tenant terminate default --grace 0s --apply", "default")
        self.refused("tenant terminate neighbor --apply", "neighbor")
        self.locks()
        self.purge()

    def test_embedded(self) -> None:
        self.embedded()
        self.termination(is_clustered=False)

    @pytest.mark.sharded
    def test_clustered(self) -> None:
        self.clustered()
        self.termination(is_clustered=True)
