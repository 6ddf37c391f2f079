"""A tenant, a bucket or a prefix is restored into the running store. That overwrites nothing and revives no access (S11)."""

import json
import random
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from harness import GatewayTest, client, error_of, eventually, http_get

EXPIRY = {"Rules": [{"ID": "old", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 30}}]}
CORS = {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["https://example.org"]}]}
SSE_C = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
LARGE = random.Random(1).randbytes(9 << 20)


def snapshot(s3: Any, bucket: str) -> dict[tuple[str, str], Any]:
    """What a client sees of every version and delete marker."""
    found = {}
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
        for entry in page.get("DeleteMarkers", []):
            found[entry["Key"], entry["VersionId"]] = entry["IsLatest"], entry["LastModified"]
        for entry in page.get("Versions", []):
            name = {"Bucket": bucket, "Key": entry["Key"], "VersionId": entry["VersionId"]}
            got = s3.get_object(**name, ChecksumMode="ENABLED", **(SSE_C if entry["Key"] == "sse-c" else {}))
            got |= {"Body": got["Body"].read(), "ResponseMetadata": None, "Expiration": None}
            tags = s3.get_object_tagging(**name)["TagSet"] if got.get("TagCount") else []
            found[entry["Key"], entry["VersionId"]] = entry["IsLatest"], entry["LastModified"], got, tags
    return found


def empty(s3: Any, bucket: str) -> None:
    for page in list(s3.get_paginator("list_object_versions").paginate(Bucket=bucket)):
        names = [
            {"Key": one["Key"], "VersionId": one["VersionId"]} for one in page.get("Versions", []) + page.get("DeleteMarkers", [])
        ]
        assert "Errors" not in s3.delete_objects(Bucket=bucket, Delete={"Objects": names}, BypassGovernanceRetention=True)


class Parts(GatewayTest):
    def backup(self, command: str, status: int = 0) -> str:
        result = self.shell(f"cairn backup --data new {command}")
        self.assertEqual(result.returncode, status, result.stdout + result.stderr)
        return result.stdout + result.stderr

    def restore(self, options: str, status: int = 0) -> dict[str, Any]:
        """Restores, and checks that the preview has announced the same counts and has changed nothing."""
        previews = [json.loads(self.backup(f"restore backup {options} --json", status))["buckets"] for _ in range(2)]
        buckets = json.loads(self.backup(f"restore backup {options} --apply --json", status))["buckets"]
        assert previews == [buckets, buckets]
        return {bucket["name"]: bucket for bucket in buckets}

    def test_embedded(self) -> None:
        self.environment["CAIRN_ALLOW_SSE_C_WITHOUT_TLS"] = "true"
        self.embedded()
        self.scenario()
        self.damage()

    @pytest.mark.sharded
    def test_clustered(self) -> None:
        self.environment["CAIRN_ALLOW_SSE_C_WITHOUT_TLS"] = "true"
        self.clustered()
        self.scenario()

    def furnish(self, s3: Any) -> None:
        s3.create_bucket(Bucket="plain")
        s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        for key in ["a/1", "a/2", "a/\u00e9 +%", "b"]:
            s3.put_object(Bucket="plain", Key=key, Body=key.encode(), Tagging="kind=text", Metadata={"origin": "test"})
        s3.put_object(Bucket="plain", Key="empty")
        s3.put_object(Bucket="plain", Key="large", Body=LARGE, ChecksumAlgorithm="SHA256", StorageClass="GLACIER_IR")
        s3.put_object(Bucket="plain", Key="sse-c", Body=LARGE[:70_000], **SSE_C)
        s3.put_object(Bucket="plain", Key="sse-kms", Body=b"managed", ServerSideEncryption="aws:kms")
        for key, options in {"parts": {"ServerSideEncryption": "AES256"}, "shared": {}}.items():
            name = {"Bucket": "plain", "Key": key}
            name["UploadId"] = s3.create_multipart_upload(**name, **options)["UploadId"]
            ranged = {"CopySource": "plain/large", "CopySourceRange": f"bytes={(4 << 20) - 7}-{len(LARGE) - 2}"}
            first = s3.upload_part_copy(**name, PartNumber=2, **ranged)["CopyPartResult"]["ETag"]
            last = s3.upload_part(**name, PartNumber=5, Body=b"tail")["ETag"]
            parts = [{"PartNumber": 2, "ETag": first}, {"PartNumber": 5, "ETag": last}]
            s3.complete_multipart_upload(**name, MultipartUpload={"Parts": parts})
        until = datetime.now(UTC) + timedelta(days=1)
        for key in ["kept", "kept", "hidden", "hidden"]:
            s3.put_object(
                Bucket="locked", Key=key, Body=random.randbytes(9), ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=until
            )
        s3.delete_object(Bucket="locked", Key="hidden")
        s3.put_bucket_cors(Bucket="plain", CORSConfiguration=CORS)
        s3.put_bucket_lifecycle_configuration(Bucket="plain", LifecycleConfiguration=EXPIRY)

    def tenant(self, name: str) -> Any:
        self.admin(f"tenant create {name}")
        key = self.gateway.admin(f"key create --tenant {name} --whole-tenant")
        return client(self.url, key=(key["accessKeyId"], key["secretAccessKey"]))

    def scenario(self) -> None:
        self.admin("encryption disable")
        s3 = self.tenant("acme")
        self.furnish(s3)
        self.admin("bucket publish plain --tenant acme --all")

        def read_anonymously() -> str:
            return http_get(f"{self.url}/{self.gateway.admin('bucket show plain --tenant acme')['alias']}/b")

        assert read_anonymously() == "b"
        original = {bucket: snapshot(s3, bucket) for bucket in ["plain", "locked"]}
        self.admin("master-key confirm-backup")
        self.backup("create backup")

        # A prefix gets back what is missing, and keeps what was written since.
        for key in ["a/1", "a/\u00e9 +%", "b"]:
            s3.delete_object(Bucket="plain", Key=key)
        s3.put_object(Bucket="plain", Key="a/2", Body=b"newer")
        expected = snapshot(s3, "plain") | {
            name: seen for name, seen in original["plain"].items() if name[0] in ["a/1", "a/\u00e9 +%"]
        }
        text = self.backup("restore backup --tenant acme --bucket plain --prefix a/", 3)
        assert all(words in text for words in ["public access", "lifecycle rules", "--to-bucket", "--apply"]), text
        counts = self.restore("--tenant acme --bucket plain --prefix a/", 3)["plain"]
        assert [counts[name] for name in ["restored", "present", "skipped"]] == [2, 0, 1]
        assert snapshot(s3, "plain") == expected
        assert self.restore("--tenant acme --bucket plain --prefix a/", 3)["plain"]["restored"] == 0
        self.restore("--tenant acme --bucket plain --prefix a/2 --to-bucket earlier")
        assert snapshot(s3, "earlier") == {("a/2", "null"): original["plain"]["a/2", "null"]}

        # Deleted versions return with their IDs, below a newer version.
        empty(s3, "locked")
        newer = s3.put_object(Bucket="locked", Key="kept", Body=b"newer")["VersionId"]
        assert self.restore("--tenant acme --bucket locked")["locked"]["restored"] == 5
        assert s3.get_object(Bucket="locked", Key="kept")["Body"].read() == b"newer"
        s3.delete_object(Bucket="locked", Key="kept", VersionId=newer)
        assert snapshot(s3, "locked") == original["locked"]

        trashed = self.gateway.admin("bucket delete plain --tenant acme")["id"]
        assert "is in the trash" in self.backup("restore backup --tenant acme --bucket plain --apply", 3)
        self.admin(f"trash restore {trashed}")

        # Deleted buckets return without their public access and their lifecycle rules.
        for bucket in original:
            empty(s3, bucket)
            s3.delete_bucket(Bucket=bucket)
        buckets = self.restore("--tenant acme")
        assert buckets["plain"]["omittedSettings"] == ["public access", "a lifecycle configuration"]
        assert {bucket: snapshot(s3, bucket) for bucket in original} == original
        assert s3.get_bucket_cors(Bucket="plain")["CORSRules"] == CORS["CORSRules"]
        assert error_of(lambda: s3.get_bucket_lifecycle_configuration(Bucket="plain"))[0] == 404
        shown = self.gateway.admin("bucket show plain --tenant acme")
        assert not shown["public"] and shown["usage"]["objects"] == len(original["plain"])
        assert read_anonymously() == ""

        # A bucket that was created again without its versioning would lose the older versions unnoticed.
        other = self.tenant("successor")
        other.create_bucket(Bucket="locked")
        assert "it had versioning" in self.backup("restore backup --tenant acme --bucket locked --to-tenant successor --apply", 3)
        other.delete_bucket(Bucket="locked")
        self.restore("--tenant acme --to-tenant successor")
        assert {bucket: snapshot(other, bucket).keys() for bucket in original} == {
            name: seen.keys() for name, seen in original.items()
        }
        assert self.gateway.admin("data-audit start --settle 1s")["whole"]

        assert 'no tenant "acne"' in self.backup("restore backup --tenant acne", 1)
        assert 'no bucket "plain" in the tenant default' in self.backup("restore backup --bucket plain", 1)
        assert "has no key that starts" in self.backup("restore backup --tenant acme --bucket locked --prefix /kept", 1)
        self.backup("restore backup --tenant acme --bucket locked --prefix /kept --to-bucket mistyped --apply", 1)
        assert "the restore creates it" in self.backup("restore backup --tenant acme --bucket locked --to-bucket mistyped")
        assert "it has no Object Lock" in self.backup("restore backup --tenant acme --bucket locked --to-bucket earlier", 3)
        assert "<DESTINATION>" not in self.backup("restore --prefix a/", 2).partition("Usage")[0]
        assert "no backup is scheduled" in self.backup("restore --tenant acme", 1)

    def damage(self) -> None:
        """A damaged version is named and left out, and no older version takes its place."""
        s3 = self.tenant("gone")
        s3.create_bucket(Bucket="data")
        s3.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": "Enabled"})
        for key, data in [("damaged", b"old"), ("damaged", b"\xa5" * 50_000), ("intact", b"intact")]:
            s3.put_object(Bucket="data", Key=key, Body=data)
        self.backup("create backup")
        (file,) = [file for file in (self.directory / "backup/blobs").glob("*/*") if b"\xa5" * 100 in file.read_bytes()]
        file.write_bytes(file.read_bytes().replace(b"\xa5", b"\xa4", 100))
        empty(s3, "data")
        assert f"{file.name} is corrupt" in self.backup("restore backup --tenant gone --apply", 3)
        assert [key for key, _ in snapshot(s3, "data")] == ["intact"]

        # A later tenant with the same name may be another customer.
        self.admin("tenant terminate gone --grace 0s --apply")
        eventually("the tenant is deleted", lambda: "gone" not in self.admin("tenant list"), 120)
        self.admin("tenant create gone --reuse-name")
        assert "--to-tenant" in self.backup("restore backup --tenant gone --apply", 1)


class Declared(GatewayTest):
    def status(self) -> Any:
        return json.loads(self.shell("cairn backup --data new status --json").stdout or "{}")

    def test_a_setting_schedules_the_backup_for_as_long_as_it_is_present(self) -> None:
        def restart(options: str) -> None:
            self.gateway.stop()
            self.serve(f"cairn serve --data new {options}")

        self.embedded()
        self.s3.create_bucket(Bucket="data")
        self.s3.put_object(Bucket="data", Key="key", Body=b"data")
        self.admin("master-key confirm-backup")
        restart("--backup-destination s3://backups --backup-endpoint http://127.0.0.1:1 --backup-credentials-file missing")
        assert "missing" in self.shell("cairn backup --data new create").stderr

        restart(f"--backup-destination {self.directory}/backup --backup-schedule @yearly")
        eventually("the first run is complete", lambda: self.status().get("state") == "done", 60)
        assert self.status()["schedule"]["next"].endswith("-01-01T00:00:00.000Z")
        for command in ["unschedule", "schedule elsewhere"]:
            assert "backup.destination" in self.shell(f"cairn backup --data new {command}").stderr
        assert "Generation:   2" in self.output("cairn backup --data new create")
        self.s3.delete_object(Bucket="data", Key="key")
        self.output("cairn backup --data new restore --bucket data --apply")
        assert self.s3.get_object(Bucket="data", Key="key")["Body"].read() == b"data"

        restart("")
        assert "schedule" not in self.status()
