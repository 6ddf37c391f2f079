"""The bucket history says who deleted or overwrote a key or changed a bucket, and what it may lack."""

import json
import time
from collections import Counter
from datetime import UTC, datetime
from typing import Any

import pytest
from gateway.audit_trail.trail import HOSTILE, Trail, enable, request_id
from gateway.changes.receivers import versioned
from gateway.tenants.provider import Tenant
from harness import LONG, Gateway, client, eventually


def summary(history: Any) -> list[tuple[str, str, str | None]]:
    return [(item["operation"], item["result"], item["key"]) for item in history["items"]]


class History(Trail):
    def user(self, name: str) -> tuple[str, str]:
        self.admin(f"user create {name} --attach AmazonS3FullAccess")
        key = self.gateway.admin(f"key create --user {name}")
        return key["accessKeyId"], key["secretAccessKey"]

    def find_mc_rm(self, asked: Gateway) -> None:
        """H2: a deletion is in the answer of every gateway at once."""
        self.s3.create_bucket(Bucket="photos")
        for key in ["2027/cat.jpg", "2027/dog.jpg"]:
            self.put(key, bucket="photos")
        ann = self.user("ann")
        self.output("mc rm store/photos/2027/cat.jpg", MC_HOST_store=self.url.replace("://", f"://{':'.join(ann)}@"))
        answer = asked.run("bucket history photos --key 2027/cat.jpg").stdout
        print(answer)
        self.assertRegex(answer, rf"DeleteObjects +deleted +user ann +{ann[0]} +127\.0\.0\.1 +\S+ +2027/cat\.jpg\n")
        self.assertNotIn("Warning", answer)
        self.assertRegex(answer, r"run: cairn admin bucket rewind photos .*--to \S+\.\d{3}\S+ .*--key '?2027/cat\.jpg'?\n$")
        [item] = self.history("photos", "--prefix", "2027/", gateway=asked)["items"]
        self.assertLess(abs(datetime.fromisoformat(item["time"]) - datetime.now(UTC)).total_seconds(), 120)
        self.assertIn("No deletion of this key", asked.run("bucket history photos --key 2027/dog.jpg").stdout)
        self.refused("bucket history fotos", "has no bucket fotos")

    def test_text_that_looks_like_a_command_is_shown_as_it_is(self) -> None:
        self.embedded()
        text = "todo: cairn admin zone wait"
        self.s3.create_bucket(Bucket="photos")
        self.put(text, bucket="photos")
        self.s3.delete_object(Bucket="photos", Key=text)
        key = self.gateway.admin(f"key create --bucket photos --description '{text}'")["accessKeyId"]
        for command in ["bucket history photos --prefix todo", "key list", f"key show {key}"]:
            shown = self.gateway.run(command).stdout
            self.assertIn(text, shown)
            self.assertNotIn("--data", shown.partition("To preview a rewind")[0])

    def test_who_deleted_an_object(self) -> None:
        self.embedded()
        self.find_mc_rm(self.gateway)
        self.put(HOSTILE, bucket="photos")
        deleted = request_id(self.s3.delete_object(Bucket="photos", Key=HOSTILE))
        self.s3.delete_object(Bucket="photos", Key="missing")
        self.gateway.stop()

        self.embedded()
        history = self.history("photos")
        expected = [("DeleteObject", "deleted", HOSTILE), ("DeleteObjects", "deleted", "2027/cat.jpg")]
        self.assertEqual(summary(history), [*expected, ("CreateBucket", "changed", None)])
        self.assertEqual((history["items"][0]["requestId"], history["coverage"]["gaps"]), (deleted, []))
        shown = self.admin("bucket history photos").split("\n")
        self.assertEqual((len(shown), [line for line in shown if not line.isprintable()]), (8, []))
        cut_off = self.admin("bucket history photos --limit 1")
        self.assertIn("may have begun earlier", cut_off)
        self.assertNotIn("bucket rewind", cut_off)

        self.s3.delete_object(Bucket="photos", Key="2027/dog.jpg")
        self.gateway.kill()
        self.embedded()
        self.assertIn("Warning: a gateway has crashed", self.admin("bucket history photos --key 2027/dog.jpg"))
        after_restart = datetime.now(UTC).isoformat(timespec="milliseconds")
        self.assertEqual(self.gaps("photos", "--since", after_restart), [])

    @pytest.mark.extended
    def test_who_deleted_an_object_through_another_gateway(self) -> None:
        _, second, third = self.three_gateways()
        self.find_mc_rm(second)
        third.stop()
        self.assertEqual(self.gaps("photos"), [])
        second.kill()
        self.assertEqual(self.gaps("photos"), ["gateway-silent"])

    def test_an_entry_says_what_has_changed(self) -> None:
        self.serve(f"cairn serve --data new {self.admin_api_options('acme')}")
        s3 = Tenant(self.gateway, "acme").s3
        s3.put_object(Bucket="data", Key="file")
        s3.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": "Suspended"})
        s3.delete_object(Bucket="data", Key="file")
        self.admin("lifecycle set data --tenant acme --expire 9d --apply")
        key = self.gateway.admin("key create --tenant acme --bucket data --description support")["accessKeyId"]
        self.admin("bucket delete data --tenant acme")
        self.admin("trash restore data --tenant acme --as renamed")

        restore, _, grant, rule, *deletion, versioning, _ = json.loads(self.as_tenant("bucket history data").stdout)["items"]
        self.assertEqual([rule["settings"], versioning["settings"]], [["lifecycle"], ["versioning"]])
        self.assertEqual([item["result"] for item in deletion], ["marker-added", "deleted"])
        self.assertEqual((grant["result"], grant["caller"]), ("access-granted", "store administrator"))
        self.assertIn(f"{key}: support", grant["detail"])
        self.assertEqual(restore["otherName"], "renamed")
        self.assertIn("earlier history is under the name data", self.admin("bucket history renamed --tenant acme --key file"))

    def test_overwrites_and_the_history_of_a_tenant(self) -> None:
        """H2, K4."""
        self.serve(f"cairn serve --data new {self.admin_api_options('acme')}")
        acme, other = Tenant(self.gateway, "acme"), Tenant(self.gateway, "other")
        created = self.gateway.admin("key create --whole-tenant --tenant acme")
        first_id, second_id = acme.keys["AWS_ACCESS_KEY_ID"], created["accessKeyId"]
        second = client(self.url, key=(second_id, created["secretAccessKey"]))
        acme.s3.create_bucket(Bucket="more")
        for bucket, key in [("data", "put"), ("data", "copied"), ("more", "parts"), ("data", "new")]:
            acme.s3.put_object(Bucket=bucket, Key=key)
        for _ in range(2):
            other.s3.put_object(Bucket="data", Key="foreign")

        put = request_id(acme.s3.put_object(Bucket="data", Key="put"))
        second.copy_object(Bucket="data", Key="copied", CopySource="data/new")
        upload = {"Bucket": "more", "Key": "parts"}
        upload["UploadId"] = second.create_multipart_upload(**upload)["UploadId"]
        part = {"PartNumber": 1, "ETag": second.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}
        second.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        acme.s3.delete_object(Bucket="data", Key="new")

        history = json.loads(self.as_tenant("bucket history").stdout)
        fields = ["operation", "result", "bucketName", "key", "accessKeyId"]
        expected = [
            ["DeleteObject", "deleted", "data", "new", first_id],
            ["CompleteMultipartUpload", "overwritten", "more", "parts", second_id],
            ["CopyObject", "overwritten", "data", "copied", second_id],
            ["PutObject", "overwritten", "data", "put", first_id],
            ["CreateBucket", "changed", "more", None, first_id],
            ["CreateBucket", "changed", "data", None, first_id],
        ]
        self.assertCountEqual([[item[field] for field in fields] for item in history["items"]], expected)
        self.assertIn("overwritesSince", history["coverage"])
        self.assertEqual((history["coverage"]["gaps"], history["coverage"].get("overwriteGaps")), ([], None))
        newest = self.history("--tenant", "acme", "--limit", "2")
        self.assertCountEqual(newest["items"], history["items"][:2])
        self.assertIn("next", newest)
        [item] = self.history("data", "--tenant", "acme", "--key", "put")["items"]
        self.assertEqual(item["requestId"], put)
        self.assertRegex(self.admin("bucket history --tenant other"), r"PutObject +overwritten .* data/foreign\n")
        refused = self.as_tenant("bucket history --tenant other")
        self.assertNotEqual(refused.returncode, 0)
        self.assertNotIn("foreign", refused.stdout + refused.stderr)

    def test_a_tenant_sees_only_its_own_history(self) -> None:
        """K4, A2."""
        # The job that deletes tenants runs as often as lifecycle rules do.
        self.serve(f"cairn serve --data new --lifecycle-day 2s {self.admin_api_options('acme')}")
        acme, other = Tenant(self.gateway, "acme"), Tenant(self.gateway, "other")
        for tenant, key in [(acme, "own"), (other, "foreign")]:
            tenant.s3.put_object(Bucket="data", Key=key)
            tenant.s3.delete_object(Bucket="data", Key=key)
        self.admin("bucket delete data --tenant acme")
        own = json.loads(self.as_tenant("bucket history data").stdout)
        self.assertEqual([item["key"] for item in own["items"]], [None, "own", None])
        self.assertEqual((own["items"][0]["caller"], own["items"][0]["session"]), ("store administrator", None))
        refused = self.as_tenant("bucket history data --tenant other")
        self.assertNotEqual(refused.returncode, 0)
        self.assertNotIn("foreign", refused.stdout + refused.stderr)

        self.admin("tenant terminate other --grace 0s --apply")
        eventually("the tenant is deleted", lambda: "other" not in self.admin("tenant list"))
        Tenant(self.gateway, "other", "--reuse-name")
        self.assertEqual(summary(self.history("data", "--tenant", "other")), [("CreateBucket", "changed", None)])

    @pytest.mark.extended
    def test_settings_rewinds_and_lifecycle_rules_are_named(self) -> None:
        self.serve("cairn serve --data new --lifecycle-day 1s --bucket-log-interval 1s")
        self.s3.create_bucket(Bucket="logs")
        versioned(self.s3, "data")
        enable(self.s3, "data")
        time.sleep(1.1)
        before = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"
        self.put("damage")
        self.admin(f"bucket rewind data --to {before} --apply")
        self.put("old/report")
        rule = {"Status": "Enabled", "Filter": {"Prefix": "old/"}, "Expiration": {"Days": 1}}
        rules = {"Rules": [rule | {"NoncurrentVersionExpiration": {"NoncurrentDays": 1}}]}
        self.admin(f"lifecycle set data --rules {self.saved('rules', rules)} --apply")
        eventually("the key is gone", lambda: len(self.history("data", "--key", "old/report")["items"]) == 3)

        results = ["marker-removed", "deleted", "marker-added"]
        expired = self.history("data", "--key", "old/report")["items"]
        self.assertCountEqual([(item["caller"], item["result"]) for item in expired], [("lifecycle rule", it) for it in results])
        self.assertEqual(summary(self.history("data", "--key", "damage")), [("RewindBucket", "marker-added", "damage")])
        changes = [(item["operation"], item["caller"]) for item in self.history("data", "--settings")["items"]]
        by_root = [(name, "account root") for name in ["PutBucketLogging", "PutBucketVersioning", "CreateBucket"]]
        self.assertEqual(changes, [("SetBucketConfig", "store administrator"), *by_root])

        def own_deletions() -> Counter[tuple[str, str]]:
            return Counter((line.operation, line.key) for line in self.lines(self.s3) if line.requester == "Cairn")

        eventually("the lines have arrived", lambda: own_deletions().total() >= 4)
        expected = {("S3.CREATE.DELETEMARKER", "old/report"): 1, ("S3.EXPIRE.OBJECT", "old/report"): 2}
        self.assertEqual(own_deletions(), expected | {("CAIRN.REWIND.OBJECT", "damage"): 1})

    @pytest.mark.extended
    def test_a_flood_of_deletions_hides_neither_others_nor_its_author(self) -> None:
        """H3."""
        self.serve("cairn serve --data new --history-size 64KiB")
        versioned(self.s3, "data")
        bob, eve = (client(self.url, key=self.user(name)) for name in ["bob", "eve"])
        bob.delete_object(Bucket="data", Key="of-bob")
        eve.delete_object(Bucket="data", Key="of-eve")
        batches = 100 if LONG else 6
        for batch in range(batches):
            keys = [{"Key": f"{number}/{batch}/{'x' * 20}"} for number in range(1000)]
            self.assertNotIn("Errors", eve.delete_objects(Bucket="data", Delete={"Objects": keys, "Quiet": True}))

        def is_pruned() -> Any:
            history = self.history("data", "--limit", "200000")
            return len(history["items"]) < 2000 and history

        eventually("the history is pruned", is_pruned)
        history = is_pruned()
        self.assertEqual([item["caller"] for item in history["items"] if item["key"] == "of-bob"], ["user bob"])
        kept = sum(item["caller"] == "user eve" for item in history["items"])
        [gap] = self.history("data", "--key", "of-eve")["coverage"]["gaps"]
        self.assertRegex(gap["message"], rf"user eve made with the key \w+: {batches * 1000 + 1 - kept} between .* from 127")

        # Neighbouring keys share no prefix, so each entry takes 1 KB.
        self.s3.create_bucket(Bucket="busy")
        eve.put_object(Bucket="busy", Key="deleted")
        eve.delete_object(Bucket="busy", Key="deleted")
        for letter in "ab" * 60:
            eve.put_object(Bucket="busy", Key=letter * 1000)
        eventually("overwrites are dropped", lambda: self.history("busy")["coverage"].get("overwriteGaps"))
        history = self.history("busy", "--key", "deleted")
        self.assertEqual((summary(history), history["coverage"]["gaps"]), ([("DeleteObject", "deleted", "deleted")], []))
        self.assertIn("Warning: the size limit has removed overwrites that user eve made", self.admin("bucket history"))

    @pytest.mark.extended
    def test_old_entries_are_deleted(self) -> None:
        """H3."""
        self.serve("cairn serve --data new --history-retention 3s")
        self.s3.create_bucket(Bucket="data")
        self.assertEqual(len(self.history("data")["items"]), 1)
        # A row is old only if the catalog's time says so too, and a commit advances that.
        eventually("the entry is gone", lambda: self.put(f"{time.time_ns()}") and not self.history("data")["items"])
