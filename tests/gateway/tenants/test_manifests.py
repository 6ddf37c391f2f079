"""Bucket manifests without Kubernetes: `cairn admin apply`, `export`, `cairn check` and `cairn serve --manifest`."""

import json
import re
import stat
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError
from gateway.changes.receivers import Changing
from harness import Gateway, client, eventually, http_get

EVERY_FIELD = Path(__file__).parents[2] / "fixtures/every-field.yaml"
APPLY = "apply -f bucket.yaml --apply"
FIXED = ("app", "a-fixed-secret")
CORS = [{"allowedOrigins": ["https://app.example"], "allowedMethods": ["GET"]}]


def bucket(name: str = "photos", namespace: str | None = None, **spec: Any) -> dict[str, Any]:
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": "apps.cozystack.io/v1alpha1", "kind": "Bucket", "metadata": metadata, "spec": spec}


def secret(key: tuple[str, str] = FIXED, name: str = "photos-credentials") -> dict[str, Any]:
    data = {"accessKeyID": key[0], "accessSecretKey": key[1]}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}


class Manifests(Changing):
    def save(self, *resources: dict[str, Any]) -> None:
        (self.directory / "bucket.yaml").write_text("\n---\n".join(json.dumps(resource) for resource in resources))

    def apply(self, *resources: dict[str, Any]) -> str:
        """Also checks that the preview changes nothing, and that nothing differs afterwards."""
        self.save(*resources)
        preview = self.gateway.admin("apply -f bucket.yaml")
        assert self.drift() == (3 if preview["changed"] else 0)
        output = self.admin(APPLY)
        assert self.drift() == 0, self.admin("apply -f bucket.yaml")
        return output

    def drift(self, file: str = "bucket.yaml") -> int:
        return self.gateway.run(f"apply -f {file} --exit-code").returncode

    def key(self, name: str = "default/photos-credentials", directory: str = "new/credentials") -> tuple[str, str]:
        files = self.directory / directory / name
        return (files / "accessKeyID").read_text(), (files / "accessSecretKey").read_text()

    def writes(self, key: tuple[str, str], name: str = "photos") -> bool:
        try:
            client(self.url, key=key).put_object(Bucket=name, Key="a", Body=b"a")
        except ClientError as error:
            assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 403, error
            return False
        return True

    def assert_stops_writing(self, key: tuple[str, str]) -> None:
        eventually("the key is refused", lambda: not self.writes(key), seconds=30)

    def issued(self) -> list[str]:
        keys = self.gateway.admin("key list")["items"]
        return sorted(key["accessKeyId"] for key in keys if key.get("description", "").startswith("Manifest"))

    def restart(self, options: str = "--manifest bucket.yaml") -> str:
        self.gateway.stop()
        self.serve(f"cairn serve --data new {options}", self.gateway.port)
        return self.gateway.output()

    def check_every_field(self) -> None:
        self.webhook("events")
        self.admin("bucket create copy --versioning on")
        self.admin(f"remote create offsite --s3 {self.url} --allow default=copy")
        self.admin("kms create main")
        self.save(bucket("logs"))
        both = f"-f {EVERY_FIELD} -f bucket.yaml"
        assert "Changed 2 of 2 buckets" in self.admin(f"apply {both} --apply")
        # S3 reports the settings without the command's own comparison.
        of = {"Bucket": "everything"}
        assert self.s3.get_object_lock_configuration(**of)["ObjectLockConfiguration"]["Rule"]["DefaultRetention"]["Days"] == 365
        assert self.s3.get_bucket_cors(**of)["CORSRules"][0]["MaxAgeSeconds"] == 600
        assert self.s3.get_bucket_lifecycle_configuration(**of)["Rules"][0]["Expiration"] == {"Days": 90}
        assert self.s3.get_bucket_logging(**of)["LoggingEnabled"]["TargetBucket"] == "logs"
        owner = client(self.url, key=self.key("default/everything-credentials"))
        assert owner.put_object(Key="site/a", Body=b"open", **of)["ServerSideEncryption"] == "aws:kms"
        assert not self.writes(self.key("default/everything-reader-credentials"), "everything")
        assert not self.writes(self.key("default/everything-uploader-credentials"), "everything")
        history = self.gateway.admin("bucket history everything")
        assert "No difference in 2 buckets" in self.admin(f"apply {both} --apply")
        assert self.gateway.admin("bucket history everything")["items"] == history["items"]
        for options in ["", "--json"]:
            exported = self.gateway.run(f"export {options}")
            assert exported.stderr == "" and self.key("default/logs-credentials")[1] not in exported.stdout
            (self.directory / "exported.yaml").write_text(exported.stdout)
            assert self.admin("apply -f exported.yaml --strict").endswith("\nNo difference in 3 buckets.\n")

    def test_every_field_is_applied_once_and_exported(self) -> None:
        self.embedded()
        self.check_every_field()

    @pytest.mark.sharded
    def test_a_clustered_store_takes_manifests_and_never_revives_a_key(self) -> None:
        """K6."""
        self.clustered()
        self.check_every_field()
        self.save(bucket(versioning=True), secret())
        options = {"CAIRN_MANIFEST": "bucket.yaml", "CAIRN_BUCKETS": "photos,media:public", "wait": False}
        others = [self.clustered_gateway(name, **options) for name in ["second", "third"]]
        assert all(other.wait_until_started() for other in others)
        assert self.gateway.admin("bucket show media")["public"]
        assert self.writes(FIXED) and self.s3.get_bucket_versioning(Bucket="photos")["Status"] == "Enabled"
        self.admin("key delete app")
        assert "never creates a key again" in others[0].run(APPLY).stdout
        self.assert_stops_writing(FIXED)

    def test_generated_keys_are_private_and_outlive_their_files(self) -> None:
        self.embedded()
        assert "+ tenant" in self.apply(bucket(), bucket(namespace="shop"))
        key = self.key()
        files = self.directory / "new/credentials/default/photos-credentials"
        fields = {"accessKeyID", "accessSecretKey", "accessKey", "secretKey", "bucketInfo", "bucketName", "endpoint"}
        assert {file.name for file in files.iterdir()} == fields
        assert {stat.S_IMODE(path.stat().st_mode) for path in [files, *files.iterdir()]} == {0o700, 0o600}
        assert json.loads((files / "bucketInfo").read_text())["endpoint"] == self.url
        assert self.writes(key) and "Contents" not in client(self.url, key=self.key("shop/photos-credentials")).list_objects(
            Bucket="photos"
        )
        keys = self.issued()
        self.output("rm -r new/credentials")
        assert "does not have the key" in self.admin(APPLY)
        first = self.gateway
        self.restart()
        assert self.issued() == keys and self.writes(key)
        assert key[1] not in self.gateway.complete_output() + first.complete_output()

    def test_deleted_and_disabled_keys_stay_so(self) -> None:
        """K6."""
        self.embedded()
        self.apply(bucket(users={"old": {}, "off": {}}), secret())
        old = self.key("default/photos-old-credentials")
        off = self.key("default/photos-off-credentials")
        for command in ["delete app", f"delete {old[0]}", f"disable {off[0]}"]:
            self.admin(f"key {command}")
        assert "never creates a key again" in self.restart()
        assert self.issued() == [off[0]]
        self.refused(APPLY, "never creates a key again")
        assert [self.writes(key) for key in [FIXED, old, off, self.key("default/photos-old-credentials")]] == [
            False,
            False,
            False,
            True,
        ]
        self.save(bucket(), secret(("app", "another-secret")))
        self.refused(APPLY, "never creates a key again")

    def test_keys_follow_the_users_and_other_keys_stay(self) -> None:
        self.embedded()
        self.apply(bucket(users={"web": {}, "gone": {}}), secret())
        web = self.key("default/photos-web-credentials")
        gone = self.key("default/photos-gone-credentials")
        made = self.gateway.admin("key create --bucket photos")
        self.apply(bucket(users={"web": {"prefix": "img/"}}), secret(("next", "the-next-secret")))
        for key in [FIXED, web, gone]:
            self.assert_stops_writing(key)
        assert self.writes(("next", "the-next-secret")) and self.writes((made["accessKeyId"], made["secretAccessKey"]))
        for stolen in [(made["accessKeyId"], "a-wrong-secret"), self.gateway.root_key]:
            self.save(bucket("other"), secret(stolen, "other-credentials"))
            self.refused(APPLY, "hoose another accessKeyID")
        assert self.writes(self.gateway.root_key) and not self.writes((made["accessKeyId"], made["secretAccessKey"]), "other")

    def test_a_fixed_key_is_not_lost_with_its_secret(self) -> None:
        self.embedded()
        self.apply(bucket(users={"web": {}}), secret(name="photos-web-credentials"))
        self.apply(bucket(users={"web": {}}))
        self.save(bucket(users={"web": {"readonly": True}}))
        self.refused(APPLY, "Add its Secret")
        assert self.writes(FIXED)
        self.apply(bucket(users={"web": {"readonly": True}}), secret(name="photos-web-credentials"))
        self.assert_stops_writing(FIXED)
        client(self.url, key=FIXED).head_object(Bucket="photos", Key="a")

    def test_a_key_that_was_refused_and_then_deleted_is_not_imported(self) -> None:
        """K6."""
        self.embedded()
        self.admin(f"key import --whole-tenant --access-key-id {FIXED[0]} --secret-access-key {FIXED[1]}")
        self.save(bucket(), secret())
        self.refused(APPLY, "other permissions")
        self.admin("key delete app")
        self.refused(APPLY, "never creates a key again")

    def test_later_changes_by_an_administrator_are_not_removed(self) -> None:
        self.embedded()
        public = {"prefixes": ["img/"]}
        self.apply(bucket(public=public, cors=CORS))
        rule = {"AllowedOrigins": ["*"], "AllowedMethods": ["PUT"]}
        self.s3.put_bucket_cors(Bucket="photos", CORSConfiguration={"CORSRules": [rule]})
        self.admin("public-access block --all")
        assert "does not name them: cors" in self.apply(bucket(public=public))
        settings = self.gateway.admin("bucket show photos")["settings"]
        assert settings["publicPrefixes"] == ["img/"] and "cors" in settings["documents"]

    def test_a_start_finishes_a_new_bucket_before_it_gets_keys(self) -> None:
        logs = bucket("logs", notifications=[{"remote": "events"}])
        self.save(bucket(public={"prefixes": [""]}, logging={"bucket": "logs"}), secret(), logs)
        self.use(Gateway(self, "new", "cairn serve --data new --manifest bucket.yaml"))
        assert not self.writes(FIXED)
        self.admin("bucket make-private photos")
        self.webhook("events")
        assert self.restart() and self.writes(FIXED)
        shown = self.gateway.admin("bucket show photos")
        assert not shown["public"] and "logging" in shown["settings"]["documents"]

    def test_only_what_a_manifest_has_set_is_removed(self) -> None:
        self.embedded()
        self.admin("bucket create other")
        self.admin("bucket create photos --size 1GB")
        self.s3.put_bucket_website(Bucket="photos", WebsiteConfiguration={"IndexDocument": {"Suffix": "a.html"}})
        self.s3.put_object(Bucket="photos", Key="a", Body=b"open")
        expiry = [{"prefix": "", "expireDays": 3}]
        assert "does not name them: quota, website" in self.apply(bucket(public={"prefixes": [""]}, lifecycle=expiry, cors=CORS))
        url = self.gateway.admin("bucket show photos")["urls"]["path"] + "a"
        assert http_get(url) == "open"
        self.s3.delete_bucket_cors(Bucket="photos")
        assert self.drift() == 3
        self.apply(bucket())
        shown = self.gateway.admin("bucket show photos")
        assert list(shown["settings"]["documents"]) == ["website"] and shown["quota"] == {"bytes": 10**9}
        eventually("the object is private", lambda: http_get(url) == "")
        self.s3.head_bucket(Bucket="other")

    def test_refused_manifests_change_nothing(self) -> None:
        self.embedded()
        self.admin("tenant create shop.prod --uid 1234")
        self.admin("public-access block --all")
        for resource, cause in [
            (bucket(namespace="shop.prod"), "belongs to a Kubernetes namespace"),
            (bucket(notifications=[{"remote": "absent"}]), "absent"),
            (bucket(public={"prefixes": [""]}), "public-access unblock"),
        ]:
            self.save(resource)
            assert self.refused(APPLY, cause).returncode == 1
        self.save(
            bucket("fine"),
            bucket(lifecycle=[{"prefix": "", "expireDays": 5, "transition": {"days": 9, "storageClass": "GLACIER"}}]),
        )
        assert self.refused(APPLY, "bucket.yaml:3: spec.lifecycle: ").returncode == 2
        assert self.s3.list_buckets()["Buckets"] == [] and self.gateway.admin("bucket list --tenant shop.prod")["items"] == []

    def test_simultaneous_runs_issue_one_key(self) -> None:
        self.embedded()
        for prefix in ["a/", "b/"]:
            self.save(*(bucket(f"data-{index}", "shop", cors=CORS, users={"web": {"prefix": prefix}}) for index in range(5)))
            with ThreadPoolExecutor(3) as pool:
                list(pool.map(self.admin, [APPLY] * 3))
            held = [self.key(f"shop/data-{index}{user}-credentials")[0] for index in range(5) for user in ["", "-web"]]
            assert self.issued() == sorted(held)

    def test_the_files_of_one_store_give_no_access_to_another(self) -> None:
        self.embedded()
        self.apply(bucket())
        other = Gateway(self, "other", "cairn serve --data other")
        assert "the key of another store" in other.run(f"{APPLY} --credentials-dir new/credentials").stdout
        assert self.key()[0] not in other.run("key list").stdout and self.writes(self.key())

    def test_a_start_creates_only_what_is_missing(self) -> None:
        self.save(bucket(public={"prefixes": [""]}), secret())
        self.use(Gateway(self, "new", "cairn serve --data new --manifest bucket.yaml"))
        assert self.writes(FIXED)
        self.admin("bucket make-private photos")
        later = bucket("later", notifications=[{"remote": "events"}])
        self.save(bucket(public={"prefixes": [""]}, lifecycle=[{"prefix": "", "expireDays": 1}]), secret(), later)
        metrics = self.free_address()
        self.restart(f"--manifest bucket.yaml --metrics-listen {metrics}")
        self.metrics = metrics
        self.gateway.wait_for_log("differs from the manifest in public, lifecycle")
        shown = self.gateway.admin("bucket show photos")
        assert not shown["public"] and shown["settings"]["documents"] == {}
        assert self.metric("cairn_manifest_failed_buckets") == 1
        self.webhook("events")
        eventually("the gateway has retried", lambda: self.metric("cairn_manifest_failed_buckets") == 0)
        assert self.writes(self.key("default/later-credentials"), "later")

    def test_an_export_names_what_it_cannot_express(self) -> None:
        self.embedded()
        self.admin("bucket create photos --size 1500MB")
        self.admin("key create --bucket photos")
        tagged = {"ID": "a", "Status": "Enabled", "Filter": {"Tag": {"Key": "old", "Value": "yes"}}, "Expiration": {"Days": 1}}
        self.s3.put_bucket_lifecycle_configuration(Bucket="photos", LifecycleConfiguration={"Rules": [tagged]})
        rule = {"ID": "mine", "AllowedOrigins": ["*"], "AllowedMethods": ["PUT"], "AllowedHeaders": ["no", "12"]}
        self.s3.put_bucket_cors(Bucket="photos", CORSConfiguration={"CORSRules": [rule]})
        exported = self.gateway.run("export photos > bucket.yaml")
        assert re.search("not exported from default/photos: lifecycle.*the key .* can read and write", exported.stderr)
        text = (self.directory / "bucket.yaml").read_text()
        assert "expireDays" not in text and "size: 1500M" in text
        assert "Nothing to change in 1 bucket, but" in self.admin(APPLY)
        assert self.s3.get_bucket_lifecycle_configuration(Bucket="photos")["Rules"] == [tagged]
        assert self.s3.get_bucket_cors(Bucket="photos")["CORSRules"] == [rule]

    @pytest.mark.extended
    def test_files_are_checked_without_a_store(self) -> None:
        def check(name: str, content: bytes) -> subprocess.CompletedProcess[str]:
            (self.directory / name).write_bytes(content)
            return self.shell(f"cairn check {name}")

        text = EVERY_FIELD.read_text().replace("\n", "\r\n")
        for encoding in ["utf-8-sig", "utf-16"]:
            assert check("a.YML", text.encode(encoding)).stdout == "1 Bucket is valid.\n"
        assert check("cairn.toml", b'data = "/absent"\n[s3]\ntls_cert = "a.pem"\ntls_key = "a.key"\n').returncode == 0
        for name, content, expected in [
            ("cairn.toml", b'data = "d"\n[s3]\nlisen = "a"\n', "cairn.toml.*3.*Did you mean listen"),
            ("cairn.toml", b'[s3]\ntls_cert = "a.pem"\n', "cairn.toml: s3.tls_cert is set without"),
            ("a.yaml", text.replace("exposeHeaders", "exposedHeaders").encode(), "a.yaml:25: .*Did you mean exposeHeaders"),
            ("a.yaml", b"# nothing\n", "there is no Bucket"),
        ]:
            result = check(name, content)
            assert result.returncode == 2 and re.search(expected, result.stderr, re.DOTALL), result.stderr
        refused = Gateway(self, "new", "cairn serve --data new --manifest a.yaml", wait=False)
        assert not refused.wait_until_started() and not (self.directory / "new").exists()
        assert refused.process.returncode == 2
        (self.directory / "a.yaml").unlink()
        beside = self.shell("cairn check .")
        assert beside.returncode == 2 and "cairn.toml: s3.tls_cert" in beside.stderr, beside

    @pytest.mark.extended
    def test_a_store_that_takes_no_changes_still_starts(self) -> None:
        self.clustered()
        self.gateway.stop()
        self.save(bucket())
        # A file is in the way of the keys' directory.
        (self.directory / "keys").touch()
        self.use(self.clustered_gateway("new", CAIRN_MANIFEST="bucket.yaml", CAIRN_CREDENTIALS_DIR="keys"))
        self.gateway.wait_for_log("will retry: Cannot use keys")
        (self.directory / "keys").unlink()
        eventually("the key exists", self.issued)
        assert self.writes(self.key(directory="keys"))
