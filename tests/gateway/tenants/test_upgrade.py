"""The backups of release 0.7.0 open whole, and their keys keep their issuers when the upgrade is finalized (U1, U3)."""

import json
from datetime import UTC, datetime
from typing import Any

from gateway.tenants import older_backups as older
from gateway.tenants.test_manifests import APPLY, bucket
from harness import GatewayTest

ADMINISTRATOR = {"kind": "administrator"}


class Backups(GatewayTest):
    def restore(self, name: str) -> None:
        self.output(f"tar --extract --no-same-owner --file {older.FIXTURES}/backups/{name}.tar.xz")
        self.output("cairn backup --data new restore backup --master-key-file exported-key")
        self.embedded()
        self.gateway.wait_for("voting")
        status = self.gateway.admin("upgrade status")
        assert (status["format"], status["canRollBack"]) == (5, True), status
        assert self.gateway.admin("data-audit start --settle 1s")["whole"]

    def keys(self) -> list[Any]:
        return self.gateway.admin("key list --tenant shop")["items"]

    def issuers(self) -> dict[str, Any]:
        return {key.get("description", ""): key["managedBy"] for key in self.keys()}

    def test_a_backup_of_format_1_rises_to_format_5(self) -> None:
        began = datetime.now(UTC).replace(microsecond=0)
        self.restore("format-1")
        recorded = json.loads((older.FIXTURES / "format-1/embedded.json").read_text())
        for tenant in ["default", "acme"]:
            buckets = {found["name"]: found for found in self.gateway.admin(f"bucket list --tenant {tenant}")["items"]}
            for before in recorded[f"/v1/buckets?tenant={tenant}"]["items"]:
                assert buckets[before["name"]]["usage"].items() >= before["usage"].items()
        # Format 1 has recorded no deletions, so the history of its versions starts when it is opened.
        rewind = self.gateway.admin(f"bucket rewind versions --to {began:%Y-%m-%dT%H:%M:%SZ}")
        assert datetime.fromisoformat(rewind["completeSince"]) >= began

    def test_finalizing_converts_only_the_descriptions_of_programs(self) -> None:
        self.restore("format-5")
        self.gateway.assert_intact("kept")
        assert "These protections hold only once it is finalized" in self.admin("upgrade status")
        before = self.issuers()
        operator = {"kind": "operator", "namespace": "shop", "name": "photos", "uid": "1234", "user": "web"}
        assert before[older.OF_OPERATOR] == operator
        assert before[older.OF_COSI] == {"kind": "cosi", "bucket": "shop/photos", "account": "ba-1"}
        assert before[older.OF_MANIFEST] == {"kind": "manifest", "bucket": "photos", "user": "app", "fixed": False}
        assert before[older.TYPED_BY_TENANT] == ADMINISTRATOR

        (typed,) = (key["accessKeyId"] for key in self.keys() if key["description"] == older.TYPED_BY_TENANT)
        assert self.gateway.admin(f"key create --replaces {typed} --overlap 1d")["managedBy"] == ADMINISTRATOR

        # Release 0.7.0 could not read this policy.
        statement = {"Effect": "Allow", "Action": ["s3:GetObject", "s3:HeadObject"], "Resource": "*"}
        (self.directory / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        assert "finalize the store's upgrade" in self.shell("cairn admin --data new policy create reading policy.json").stderr

        expected = self.issuers() | {older.TYPED_BY_ADMINISTRATOR: ADMINISTRATOR}
        for _ in range(2):
            assert self.gateway.admin("upgrade finalize-format --apply")["finalized"]
            assert self.issuers() == expected
        self.admin("policy create reading policy.json")
        (self.directory / "bucket.yaml").write_text(json.dumps(bucket(namespace="shop", users={"other": {}})))
        self.admin(APPLY)
        assert expected.keys() - self.issuers().keys() == {older.OF_MANIFEST}
