"""Write access sets a legal hold, but only an administering key or a policy lifts it (A2)."""

from typing import Any

from botocore.exceptions import ClientError
from gateway.tenants.iam import FULL_ACCESS, Caller, allow, manager, outcome, policy
from gateway.tenants.provider import Provider

HOLD = "s3:PutObjectLegalHold"
OBJECT = {"Bucket": "locked", "Key": "deed"}


class LegalHolds(Provider):
    def key(self, options: str, *statements: dict[str, Any]) -> Caller:
        if statements:
            (self.directory / "key.json").write_text(policy(*statements))
            options += " --policy key.json"
        return Caller(self.gateway, self.gateway.admin(f"key create {options} --tenant acme"))

    def session(self, parent: Caller, *statements: dict[str, Any]) -> Caller:
        role = {"RoleArn": "arn:aws:iam::acme:role/self", "RoleSessionName": "job", "Policy": policy(*statements)}
        return Caller(self.gateway, parent.sts.assume_role(**role)["Credentials"])

    def lifts(self, caller: Caller) -> bool:
        """Whether the caller lifts a hold. The stored state and `access explain` must agree with the response."""
        self.acme.s3.put_object_legal_hold(**OBJECT, LegalHold={"Status": "ON"})
        found = outcome(caller.s3.put_object_legal_hold, **OBJECT, LegalHold={"Status": "OFF"})
        status = self.acme.s3.get_object_legal_hold(**OBJECT)["LegalHold"]["Status"]
        self.assertIn((found, status), [("OK", "OFF"), ("AccessDenied", "ON")])
        if caller.key[2] is None:
            question = f"locked/deed --action {HOLD} --header x-amz-object-lock-legal-hold:OFF --access-key-id {caller.id}"
            self.assertEqual(self.gateway.admin(f"access explain {question}")["allowed"], found == "OK")
        return found == "OK"

    def test_who_lifts_a_hold(self) -> None:
        self.embedded()
        self.acme = manager(self.gateway, "acme")
        s3 = self.acme.s3
        s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True, ObjectOwnership="ObjectWriter")
        writer = self.key("--bucket locked")
        version = writer.s3.put_object(**OBJECT, ObjectLockLegalHoldStatus="OFF")["VersionId"]
        writer.s3.put_object_legal_hold(**OBJECT, LegalHold={"Status": "ON"})
        with self.assertRaisesRegex(ClientError, f"AccessDenied.*administers the bucket, or allow {HOLD} by name"):
            writer.s3.put_object_legal_hold(**OBJECT, VersionId=version, LegalHold={"Status": "OFF"})
        self.assertEqual(outcome(writer.s3.delete_object, **OBJECT, VersionId=version), "AccessDenied")

        guest = self.gateway.admin("account create guest --tenant acme")
        s3.put_bucket_acl(Bucket="locked", GrantFullControl=f"id={guest['id']}")
        s3.put_object_acl(**OBJECT, GrantFullControl=f"id={guest['id']}")
        self.admin("user create clerk --tenant acme")
        self.admin(f"user set clerk --attach {FULL_ACCESS} --tenant acme")
        named = self.key("--bucket locked", allow("s3:*"), allow(HOLD, "locked/*"))
        for name, caller, expected in [
            ("a session policy", self.session(writer, allow(HOLD)), False),
            ("a wildcard", self.key("--bucket locked", allow("s3:*")), False),
            ("another prefix", self.key("--bucket locked", allow("s3:*"), allow(HOLD, "locked/other/*")), False),
            ("a reader", self.key("--bucket locked --read-only", allow(HOLD)), False),
            ("an ACL", self.key("--own-buckets --account guest"), False),
            ("a key policy", named, True),
            ("its session", self.session(named, allow("s3:*")), True),
            ("a user", self.key("--user clerk"), True),
            ("an administering key", self.key("--whole-tenant"), True),
        ]:
            with self.subTest(name):
                self.assertEqual(self.lifts(caller), expected)

        other = self.key("--bucket locked")
        principal = {"AWS": f"arn:aws:iam::acme:user/{writer.id}"}
        for action, expected in [("s3:*", False), (HOLD, True)]:
            s3.put_bucket_policy(Bucket="locked", Policy=policy(allow(action, "locked/*", Principal=principal)))
            self.assertEqual([self.lifts(writer), self.lifts(other)], [expected, False], action)
        s3.put_bucket_policy(Bucket="locked", Policy=policy(allow(HOLD, "locked/*", Principal="*")))
        self.assertTrue(self.lifts(other))
        s3.put_public_access_block(Bucket="locked", PublicAccessBlockConfiguration={"RestrictPublicBuckets": True})
        self.assertFalse(self.lifts(other))
