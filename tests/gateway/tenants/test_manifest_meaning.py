"""What a manifest owns, what `apply` reports besides its changes, and what an export omits (ADR 109)."""

import json
from pathlib import Path
from typing import Any

from gateway.changes.receivers import Changing
from harness import client, http_get

MANUALS = Path(__file__).parents[2] / "fixtures/manual-buckets.yaml"
CORS = {"allowedOrigins": ["https://app.example"], "allowedMethods": ["GET"]}
OTHER_CORS = {"AllowedOrigins": ["https://other.example"], "AllowedMethods": ["PUT"]}
OF = {"Bucket": "photos"}


def statement(effect: str, action: str, resource: str) -> dict[str, Any]:
    return {"Effect": effect, "Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::photos/{resource}"}


class Meaning(Changing):
    def setUp(self) -> None:
        super().setUp()
        self.embedded()

    def apply(self, options: str = "--apply", **spec: Any) -> dict[str, Any]:
        """The outcome for the bucket `photos`."""
        resource = {"apiVersion": "apps.cozystack.io/v1alpha1", "kind": "Bucket", "metadata": {"name": "photos"}, "spec": spec}
        (self.directory / "bucket.yaml").write_text(json.dumps(resource))
        (outcome,) = self.gateway.admin(f"apply -f bucket.yaml {options}")["buckets"]
        assert outcome["errors"] == []
        return outcome

    def settings(self) -> dict[str, Any]:
        return self.gateway.admin("bucket show photos")["settings"]

    def exported(self, options: str = "") -> tuple[dict[str, Any], bool, str]:
        """The spec, whether the default user gets a key, and the warnings."""
        result = self.gateway.run(f"--json export photos {options}")
        (item,) = json.loads(result.stdout)["items"]
        assert self.gateway.admin(f"export {options}")["items"] == [item], "a list of all buckets gives the same export"
        skips_key = "apps.cozystack.io/default-key" in item["metadata"].get("annotations", {})
        return item["spec"], not skips_key and item["spec"].get("defaultUser", True), result.stderr

    def test_an_omitted_field_takes_its_own_entries_and_an_empty_list_all(self) -> None:
        self.webhook("ours")
        self.webhook("theirs")
        # The largest list of rules, whose digests must fit the record.
        moves = {"days": 1, "storageClass": "GLACIER"}
        actions = {"noncurrentExpireDays": 5, "abortUploadDays": 2, "transition": moves, "noncurrentTransition": moves}
        for days in [8, 9]:
            rules = [{"prefix": f"{days}-{index}/", "expireDays": days, **actions} for index in range(32)]
            self.apply(public={"prefixes": ["drafts/"]}, lifecycle=rules, cors=[CORS], notifications=[{"remote": "ours"}])
        self.admin("bucket publish photos --prefix logos/")
        self.admin("lifecycle set photos --prefix 9-0/ --expire 70d --apply")
        cors = self.s3.get_bucket_cors(**OF)["CORSRules"]
        self.s3.put_bucket_cors(**OF, CORSConfiguration={"CORSRules": [OTHER_CORS, *cors]})
        self.notify("photos", "ours", "theirs")

        undeclared = self.apply()["undeclared"]
        assert [line.split(":")[0] for line in undeclared] == ["public", "lifecycle", "cors", "notifications"]
        assert self.settings()["publicPrefixes"] == ["logos/"] and "logos/" in undeclared[0]
        (rule,) = self.s3.get_bucket_lifecycle_configuration(**OF)["Rules"]
        assert set(rule) == {"ID", "Filter", "Status", "Expiration"} and rule["Expiration"] == {"Days": 70}
        assert self.s3.get_bucket_cors(**OF)["CORSRules"] == [OTHER_CORS]
        (queue,) = self.s3.get_bucket_notification_configuration(**OF)["QueueConfigurations"]
        assert queue["QueueArn"].endswith("theirs")
        assert [self.gateway.run(f"apply -f bucket.yaml {flag}").returncode for flag in ["--exit-code", "--strict"]] == [0, 3]

        empty: dict[str, Any] = {"public": {"prefixes": []}, "lifecycle": [], "cors": [], "notifications": []}
        assert [change["action"] for change in self.apply("", **empty)["changes"]] == ["delete"] * 4
        self.apply(**empty)
        assert not self.settings().get("publicPrefixes") and self.settings()["documents"] == {}
        assert self.admin("apply -f bucket.yaml --strict") == "No difference in 1 bucket.\n"

    def test_an_export_disables_the_acls_that_a_block_restricts(self) -> None:
        self.apply(objectOwnership="ObjectWriter")
        self.admin("public-access block --bucket photos")
        assert self.exported()[0] == {"objectOwnership": "BucketOwnerEnforced"}

    def test_settings_that_cannot_work_are_reported(self) -> None:
        spec = {"encryption": {"kmsKey": "main"}, "lifecycle": [{"prefix": "", "noncurrentExpireDays": 3}], "website": {}}
        warnings = self.apply("", **spec)["warnings"]
        for warning, cause in zip(warnings, ["has no key main", "without versioning", "only public objects"], strict=True):
            assert cause in warning
        self.admin("kms create main")
        self.admin("kms disable main")
        disabled, anonymous = self.apply(**spec, versioning=True, public={"prefixes": [""]})["warnings"]
        assert "is disabled" in disabled and "anonymous clients cannot read" in anonymous
        assert self.apply(public={"prefixes": [""]})["warnings"] == []
        self.admin("public-access block --all")
        assert "Block Public Access" in self.apply(public={"prefixes": [""]})["warnings"][0]

    def test_acls_that_the_gateway_enables_are_named_for_a_new_bucket(self) -> None:
        self.gateway.stop()
        self.serve("cairn serve --data new --default-object-ownership object-writer")
        assert "ObjectWriter" in self.apply()["undeclared"][0]

    def test_an_export_omits_only_the_grants_that_a_restriction_concerns(self) -> None:
        users = {"reader": {"readonly": True, "prefix": "img/"}, "writer": {"prefix": "img/"}, "off": {"prefix": "img/"}}
        rules = [{"prefix": "tmp/", "expireDays": 1}]
        self.apply(versioning=True, users=users, public={"prefixes": ["img/", "doc/"]}, lifecycle=rules)
        self.admin("key disable $(cat new/credentials/default/photos-off-credentials/accessKeyID)")
        exports = set()
        for resource in ["doc/secret/*", "doc/private/*"]:
            self.s3.put_bucket_policy(**OF, Policy=json.dumps({"Statement": statement("Deny", "s3:GetObject", resource)}))
            exports.add(self.admin("export"))
        assert len(exports) == 2, "a changed policy changes the export"
        spec, has_default_key, warnings = self.exported()
        assert ("public" in spec, list(spec["users"]), has_default_key) == (False, ["reader", "writer"], False)
        assert all(words in warnings for words in ["doc/", "default user", "Deny", "disabled"]), warnings

        lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Years": 7}}}
        self.s3.put_object_lock_configuration(**OF, ObjectLockConfiguration=lock)
        kms = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}
        self.s3.put_bucket_encryption(**OF, ServerSideEncryptionConfiguration={"Rules": [kms]})
        writer = users["writer"] | {"readonly": False}
        retention, kept = {"mode": "COMPLIANCE", "days": 2555}, {"reader": users["reader"], "writer": writer}
        assert self.exported()[0] == {"versioning": True, "retention": retention, "lifecycle": rules, "users": kept}
        # The source keeps what its export omits.
        assert "Nothing to change" in self.admin("export | cairn admin --data new apply -f - --exit-code")

    def test_an_export_of_a_suspended_tenant_grants_nothing(self) -> None:
        prefixes = {"prefixes": ["a\u202e\U000e0041/"]}
        self.apply("--apply --tenant shop", users={"reader": {"readonly": True}}, public=prefixes)
        assert "No difference" in self.admin("export --tenant shop | cairn admin --data new apply -f - --strict")
        self.admin("tenant suspend shop --read-only")
        assert self.exported("--tenant shop")[:2] == ({"users": {"reader": {"readonly": True}}, "public": prefixes}, False)
        self.admin("tenant suspend shop")
        assert self.exported("--tenant shop")[:2] == ({}, False)

    def test_the_examples_of_released_manuals_give_the_same_buckets_and_keys(self) -> None:
        self.webhook("uploads")
        self.admin("bucket create acme-photos --versioning on")
        self.admin(f"remote create offsite --s3 {self.url} --allow default=acme-photos")
        plain = {"versioning": "unversioned", "quota": {}, "prefixes": [], "documents": [], "keys": ["write"]}
        versioned = plain | {"versioning": "enabled"}
        with_reader = versioned | {"keys": ["read", "write"]}
        # In the order of the file. `None` needs Kubernetes.
        expected = [
            plain,
            plain | {"prefixes": ["img/"], "documents": ["cors"]},
            None,
            versioned | {"documents": ["encryption", "lifecycle"]},
            versioned | {"documents": ["notification", "replication"]},
            with_reader | {"quota": {"bytes": 10 << 30, "objects": 100000}},
            plain,
            versioned,
            with_reader | {"quota": {"bytes": 10 << 30}},
        ]
        shown = {}
        for index, (text, wanted) in enumerate(zip(MANUALS.read_text().split("---\n")[1:], expected, strict=True)):
            (self.directory / "example.yaml").write_text(text)
            tenant = "default" if "remote:" in text else f"example-{index}"
            if wanted is None:
                self.refused("apply -f example.yaml", "needs Kubernetes")
                continue
            (outcome,) = self.gateway.admin(f"apply -f example.yaml --tenant {tenant} --apply")["buckets"]
            assert (outcome["errors"], outcome["warnings"], outcome["undeclared"]) == ([], [], []), text
            name = outcome["bucket"]
            bucket = self.gateway.admin(f"bucket show {name} --tenant {tenant}")
            keys = self.gateway.admin(f"key list --bucket {name} --tenant {tenant}")["items"]
            assert wanted == {
                "versioning": bucket["versioning"],
                "quota": bucket["quota"],
                "prefixes": bucket["settings"].get("publicPrefixes", []),
                "documents": sorted(bucket["settings"]["documents"]),
                "keys": sorted(grant["access"] for key in keys for grant in key["grants"] if "scope" not in key),
            }, text
            files = self.directory / f"new/credentials/{tenant}/{name}-credentials"
            s3 = client(self.url, key=((files / "accessKeyID").read_text(), (files / "accessSecretKey").read_text()))
            shown[name] = s3, s3.put_object(Bucket=name, Key="img/a", Body=b"a")
            assert http_get(bucket["urls"]["path"] + "img/a") == ("a" if wanted["prefixes"] else ""), text
        rule = {"AllowedOrigins": ["https://app.example"], "AllowedMethods": ["GET", "HEAD"]}
        assert shown["assets"][0].get_bucket_cors(Bucket="assets")["CORSRules"] == [rule]
        expiry, abort = shown["logs"][0].get_bucket_lifecycle_configuration(Bucket="logs")["Rules"]
        assert (expiry["Filter"], expiry["Expiration"]) == ({"Prefix": "app/"}, {"Days": 90})
        assert expiry["NoncurrentVersionExpiration"] == {"NoncurrentDays": 7}
        assert abort["AbortIncompleteMultipartUpload"] == {"DaysAfterInitiation": 7}
        assert shown["logs"][1]["ServerSideEncryption"] == "AES256"
