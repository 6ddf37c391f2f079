"""A start withdraws what an earlier version of its declaration has granted, and widens nothing (K7)."""

import re
from typing import Any

import pytest
from botocore.exceptions import ClientError
from gateway.changes.receivers import Changing
from gateway.tenants import test_manifests
from gateway.tenants.test_manifests import APPLY, FIXED, bucket, secret
from gateway.tenants.test_settings import CONSOLE, Side
from harness import Gateway, client, eventually, http_get

ALL = {"prefixes": [""]}
NEXT = ("next", "the-next-secret")
OF = {"Bucket": "photos"}


def expiry(days: int, prefix: str = "") -> dict[str, Any]:
    return {"prefix": prefix, "expireDays": days}


class Narrowing(Changing):
    save = test_manifests.Manifests.save
    key = test_manifests.Manifests.key
    writes = test_manifests.Manifests.writes
    issued = test_manifests.Manifests.issued
    drift = test_manifests.Manifests.drift

    def start(self, *resources: dict[str, Any], options: str = "") -> None:
        """Starts or restarts the gateway with these resources as its manifest."""
        port = None
        if hasattr(self, "gateway"):
            port = self.gateway.port
            self.gateway.stop()
        if resources:
            self.save(*resources)
            options += " --manifest bucket.yaml"
        self.use(Gateway(self, "new", f"cairn serve --data new {options}", port=port, **CONSOLE))

    def status(self) -> str:
        return self.shell("cairn status --data new").stdout

    def run_suggested_apply(self) -> None:
        suggestion = re.search(r"`(cairn admin apply [^`]*)`", self.status())
        assert suggestion, self.status()
        self.output(suggestion[1])

    def prefixes(self, name: str = "photos") -> list[str]:
        return self.gateway.admin(f"bucket show {name}")["settings"].get("publicPrefixes", [])

    def expiries(self) -> dict[str, int]:
        if "lifecycle" not in self.gateway.admin("bucket show photos")["settings"]["documents"]:
            return {}
        rules = self.s3.get_bucket_lifecycle_configuration(**OF)["Rules"]
        return {rule["Filter"].get("Prefix", ""): rule["Expiration"]["Days"] for rule in rules}

    def reads(self, key: tuple[str, str], name: str = "a") -> bool:
        try:
            client(self.url, key=key).head_object(**OF, Key=name)
        except ClientError as error:
            assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 403, error
            return False
        return True

    def test_public_access_and_expiry_only_shrink(self) -> None:
        self.start(bucket(public=ALL, lifecycle=[expiry(30)], objectOwnership="ObjectWriter", website={}))
        self.s3.put_object(**OF, Key="shared", Body=b"open", ACL="public-read")
        self.s3.put_bucket_acl(**OF, ACL="public-read")
        self.admin("bucket publish photos --prefix logos/")
        self.admin("lifecycle set photos --prefix tmp/ --expire 2d --apply")

        self.start(bucket(public={"prefixes": ["img/"]}, lifecycle=[expiry(60)]))
        assert (self.prefixes(), self.expiries()) == (["img/", "logos/"], {"": 60, "tmp/": 2})
        assert http_get(f"{self.url}/photos/shared") == http_get(f"{self.url}/photos") == ""
        assert "website" not in self.gateway.admin("bucket show photos")["settings"]["documents"]

        self.start(bucket(public=ALL, lifecycle=[expiry(7, "old/")], objectOwnership="ObjectWriter"))
        assert (self.prefixes(), self.expiries()) == (["img/", "logos/"], {"old/": 60, "tmp/": 2})
        assert http_get(f"{self.url}/photos/shared") == ""

        self.start(bucket(public={"prefixes": []}, lifecycle=[]))
        assert (self.prefixes(), self.expiries()) == (["logos/"], {"tmp/": 2})

    def test_the_suggested_apply_widens_and_the_next_version_takes_that_back(self) -> None:
        self.start(bucket(users={"web": {"readonly": True}}))
        self.s3.put_object(**OF, Key="a")
        web, keys = self.key("default/photos-web-credentials"), self.issued()
        wider = bucket(public=ALL, lifecycle=[expiry(1)], users={"web": {}, "new": {}, "app": {}})
        self.start(wider, secret(name="photos-app-credentials"))
        assert (self.prefixes(), self.expiries(), self.issued()) == ([], {}, keys)
        assert self.reads(web) and not self.writes(web)
        self.run_suggested_apply()
        assert self.drift() == 0 and self.writes(FIXED)
        self.start(bucket())
        assert (self.prefixes(), self.expiries(), self.reads(FIXED)) == ([], {}, False)

    def test_a_block_does_not_keep_a_wider_prefix(self) -> None:
        self.start(bucket(public=ALL))
        self.admin("public-access block --all")
        self.start(bucket(public={"prefixes": ["img/"]}))
        assert self.prefixes() == []

    def test_keys_lose_what_their_users_have_lost(self) -> None:
        self.start(bucket(users={"reader": {}, "scoped": {}, "gone": {}, "app": {}}), secret(name="photos-app-credentials"))
        for name in ["a", "img/a"]:
            self.s3.put_object(**OF, Key=name)
        default = self.key()
        reader, scoped, gone = (self.key(f"default/photos-{user}-credentials") for user in ["reader", "scoped", "gone"])
        made = self.gateway.admin("key create --bucket photos")
        # The Secret of the fixed key is missing.
        users = {"reader": {"readonly": True}, "scoped": {"prefix": "img/"}, "app": {"readonly": True}}
        self.start(bucket(users=users, defaultUser=False))
        assert all(self.reads(key) and not self.writes(key) for key in [reader, FIXED])
        assert not any(self.reads(key) for key in [default, scoped, gone])
        successor = self.key("default/photos-scoped-credentials")
        assert self.reads(successor, "img/a") and not self.reads(successor)
        assert self.writes((made["accessKeyId"], made["secretAccessKey"]))
        assert self.drift() == 0 and "manifest" not in self.status()

    def test_a_fixed_key_ends_with_its_secret_and_an_outdated_file_ends_no_successor(self) -> None:
        self.start(bucket(), secret())
        self.start(bucket(), secret(NEXT))
        assert self.writes(NEXT) and not self.writes(FIXED)
        self.start(bucket(), secret())
        assert self.writes(NEXT) and not self.writes(FIXED) and "key enable app" in self.status()
        self.start(bucket(), secret((NEXT[0], "another-secret")))
        assert not self.writes(NEXT) and "another accessKeyID" in self.status()

    def test_a_bucket_that_leaves_the_declaration_keeps_only_its_data(self) -> None:
        self.start(bucket(public=ALL, lifecycle=[expiry(1)]), secret(), options="--buckets media:public,kept:public")
        self.s3.put_object(**OF, Key="a")
        self.save(bucket("applied", public=ALL), bucket("named", public=ALL))
        self.admin(APPLY)

        self.start()
        assert self.prefixes("media") == [""]
        self.start(options="--buckets kept:public")
        assert self.prefixes("media") == []
        assert self.prefixes() == [""] and self.expiries() and self.writes(FIXED), "a missing manifest is no narrower one"

        self.start(bucket("other"), options="--buckets kept:public,named")
        assert self.prefixes() == [] and not self.expiries() and not self.reads(FIXED)
        assert self.reads(self.gateway.root_key) and self.prefixes("kept") == [""]
        for name in ["applied", "named"]:
            assert self.prefixes(name) == [""] and self.writes(self.key(f"default/{name}-credentials"), name)

        # The bucket is the administrator's from now on.
        self.admin("key enable app")
        self.admin("bucket publish photos --all")
        self.start(bucket("other"), options="--buckets kept")
        assert self.prefixes() == [""] and self.writes(FIXED) and self.prefixes("kept") == []

    def test_the_buckets_of_an_earlier_release_narrow_too(self) -> None:
        self.start(bucket(public=ALL, users={"web": {}}), options="--buckets media:public,gone:public")
        self.save(bucket("applied", public=ALL))
        self.admin(APPLY)
        for name in ["photos", "media", "gone", "applied"]:
            Side(self.gateway).api("POST", f"/v1/buckets/{name}/applied-fields", {"field": "origin"})
        self.start(bucket(), options="--buckets media")
        assert [self.prefixes(name) for name in ["photos", "media", "gone", "applied"]] == [[], [], [], [""]]
        assert not self.writes(self.key("default/photos-web-credentials"))

    def test_a_removed_rule_deletes_nothing_that_became_due_while_the_gateway_was_stopped(self) -> None:
        self.start(bucket(lifecycle=[expiry(1)]))
        self.s3.put_object(**OF, Key="a")
        self.start(bucket(), options="--lifecycle-day 100ms")
        assert self.reads(self.gateway.root_key)

    @pytest.mark.extended
    def test_a_bucket_that_left_the_declaration_in_the_trash_is_narrowed_when_it_returns(self) -> None:
        self.start(options="--buckets photos:public")
        self.s3.put_object(**OF, Key="a")
        self.admin("bucket delete photos")
        self.start(options="--buckets other")
        self.admin("trash restore photos")
        eventually("the bucket is private", lambda: not self.prefixes())

    @pytest.mark.extended
    def test_a_retry_leaves_what_an_administrator_applies_meanwhile(self) -> None:
        self.start(bucket())
        self.start(bucket(public=ALL))
        assert "differs from the manifest" in self.status()
        self.save(bucket(public=ALL, users={"app": {}}), secret(name="photos-app-credentials"))
        self.admin(APPLY)
        eventually("the gateway has retried", lambda: "differs from the manifest" not in self.status())
        assert self.writes(FIXED)

    @pytest.mark.sharded
    def test_new_gateways_of_a_cluster_narrow_at_the_same_time(self) -> None:
        self.clustered()
        self.save(bucket(public=ALL, users={"app": {}}, defaultUser=False), secret(name="photos-app-credentials"))
        self.clustered_gateway("first", CAIRN_MANIFEST="bucket.yaml", CAIRN_BUCKETS="media:public").stop()
        assert self.writes(FIXED)
        self.save(bucket(users={"app": {"readonly": True}}, defaultUser=False), secret(name="photos-app-credentials"))
        others = [self.clustered_gateway(name, CAIRN_MANIFEST="bucket.yaml", wait=False) for name in ["second", "third"]]
        assert all(other.wait_until_started() for other in others)
        eventually("nothing is public", lambda: self.prefixes() == self.prefixes("media") == [])
        eventually("the key only reads", lambda: not self.writes(FIXED) and self.reads(FIXED))
