"""Scoped access keys and temporary credentials, created with `cairn admin` and used with stock boto3."""

import json
import os
import pathlib
import subprocess
import sys
import time
import unittest
from typing import Any

import boto3
import issuer
from botocore.config import Config
from harness import eventually
from service import ENDPOINT, TestCase
from test_access import fetch
from test_forms import encode

CAIRN = os.environ.get("CAIRN_TEST_BINARY")
OWN_ROLE = "arn:aws:iam::default:role/self"


def run_admin(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([CAIRN, "admin", "--data", "data", *arguments], capture_output=True, text=True, check=False)


def admin(*arguments: str) -> Any:
    done = run_admin("--output", "json", *arguments)
    assert done.returncode == 0, done.stderr + done.stdout
    return json.loads(done.stdout)


def connect(service: str, key: Any = None, **config: Any) -> Any:
    """A client for a key from `cairn admin`, for the `Credentials` of STS, or for the root key."""
    key = {name.lower(): value for name, value in (key or {}).items()}
    return boto3.client(
        service,
        endpoint_url=ENDPOINT,
        aws_access_key_id=key.get("accesskeyid"),
        aws_secret_access_key=key.get("secretaccesskey"),
        aws_session_token=key.get("sessiontoken"),
        config=Config(retries={"total_max_attempts": 1}, **config),
    )


def assume(key: Any = None, **more: Any) -> Any:
    return connect("sts", key).assume_role(RoleArn=OWN_ROLE, RoleSessionName="test", **more)["Credentials"]


def allow(action: str, resource: str) -> str:
    statement = {"Effect": "Allow", "Action": action, "Resource": f"arn:aws:s3:::{resource}"}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


@unittest.skipUnless(CAIRN, "not applicable: an external service has no admin socket")
class KeyTestCase(TestCase):
    def new_key(self, *options: str) -> Any:
        key = admin("key", "create", *options)
        self.addCleanup(run_admin, "key", "delete", key["accessKeyId"])
        return key

    def bucket_key(self, *options: str) -> Any:
        return self.new_key("--bucket", self.bucket, *options)

    def assert_denied(self, call: Any, **more: Any) -> None:
        self.assert_error(403, "AccessDenied", call, **{"Bucket": self.bucket, **more})


class ScopedKeys(KeyTestCase):
    def test_a_prefix_limits_objects_listings_and_copies(self) -> None:
        self.put("bob/secret")
        s3 = connect("s3", self.bucket_key("--prefix", "ann/"))
        s3.put_object(Bucket=self.bucket, Key="ann/a")
        self.assertEqual(["ann/a"], [entry["Key"] for entry in s3.list_objects_v2(Bucket=self.bucket, Prefix="ann/")["Contents"]])
        self.assert_denied(s3.list_objects_v2)
        self.assert_denied(s3.list_objects_v2, Prefix="ann")
        self.assert_denied(s3.get_object, Key="bob/secret")
        self.assert_denied(s3.put_object, Key="anna")
        self.assert_denied(s3.copy_object, Key="ann/b", CopySource=f"{self.bucket}/bob/secret")
        deleted = s3.delete_objects(Bucket=self.bucket, Delete={"Objects": [{"Key": "ann/a"}, {"Key": "bob/secret"}]})
        self.assertEqual([("bob/secret", "AccessDenied")], [(error["Key"], error["Code"]) for error in deleted["Errors"]])
        self.assertEqual(["bob/secret"], self.keys())

    def test_no_delete_refuses_every_kind_of_overwrite(self) -> None:
        """Rule A5."""
        s3 = connect("s3", self.bucket_key("--no-delete", "--allow-delete", "locks/"))
        for key in ("kept", "other", "locks/1"):
            s3.put_object(Bucket=self.bucket, Key=key, Body=key.encode())
        s3.delete_object(Bucket=self.bucket, Key="locks/1")
        self.assert_denied(s3.delete_object, Key="kept")
        self.assert_denied(s3.put_object, Key="kept")
        self.assert_denied(s3.copy_object, Key="kept", CopySource=f"{self.bucket}/other")
        form = s3.generate_presigned_post(self.bucket, "kept")
        self.assertEqual(403, fetch(form["url"], "POST", *encode(form["fields"], b"new"))[0])
        upload = {"Key": "kept", "UploadId": s3.create_multipart_upload(Bucket=self.bucket, Key="kept")["UploadId"]}
        part = s3.upload_part(Bucket=self.bucket, PartNumber=1, Body=b"new", **upload)
        parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
        self.assert_denied(s3.complete_multipart_upload, MultipartUpload=parts, **upload)
        self.assertEqual(b"kept", self.get("kept"))

        self.s3.put_bucket_versioning(Bucket=self.bucket, VersioningConfiguration={"Status": "Enabled"})
        s3.complete_multipart_upload(Bucket=self.bucket, MultipartUpload=parts, **upload)
        self.assert_denied(s3.delete_object, Key="kept", VersionId="null")
        self.assertEqual((b"new", b"kept"), (self.get("kept"), self.get("kept", VersionId="null")))

    def test_a_policy_narrows_a_key_in_any_file_encoding(self) -> None:
        self.put("a")
        for encoding in ("utf-8", "utf-8-sig", "utf-16"):
            with self.subTest(encoding):
                pathlib.Path("policy.json").write_text(allow("s3:GetObject", "*") + "\r\n", encoding)
                s3 = connect("s3", self.bucket_key("--policy", "policy.json"))
                s3.get_object(Bucket=self.bucket, Key="a")
                self.assert_denied(s3.put_object, Key="a")
        self.assert_denied(s3.get_object, Bucket=self.new_bucket(), Key="a")

    def test_the_list_shows_scope_expiry_and_last_use(self) -> None:
        key = self.bucket_key("--prefix", "a/", "--expires", "2099-01-31")
        self.assertNotIn("lastUsed", key)
        connect("s3", key).put_object(Bucket=self.bucket, Key="a/1")

        def used_keys() -> list[Any]:
            return [item for item in admin("key", "list", "--bucket", self.bucket)["items"] if "lastUsed" in item]

        [listed] = eventually("the key's use is listed", used_keys, 10, interval_max=0.2)
        self.assertEqual(({"prefix": "a/"}, "2099-01-31T00:00:00.000Z"), (listed["scope"], listed["expires"]))

    def test_a_key_expires(self) -> None:
        s3 = connect("s3", self.bucket_key("--expires", "1ms"))
        time.sleep(0.1)
        self.assert_error(403, "InvalidAccessKeyId", s3.list_objects_v2, Bucket=self.bucket)

    def test_invalid_options_create_nothing(self) -> None:
        pathlib.Path("policy.json").write_text('{"Statement": [{"Effect": "Maybe"}]}')
        for options, expected in [
            (["--expires", "2020-01-01"], "in the future"),
            (["--expires", "30"], "such as 12h"),
            (["--prefix", "/a/*"], "no wildcard"),
            (["--policy", "policy.json"], "the policy cannot be used"),
            (["--policy", "missing.json"], "missing.json"),
        ]:
            with self.subTest(options):
                self.assertIn(expected, run_admin("key", "create", "--bucket", self.bucket, *options).stderr)
        self.assertEqual([], admin("key", "list", "--bucket", self.bucket)["items"])


class TemporaryCredentials(KeyTestCase):
    def test_a_session_signs_headers_urls_and_forms(self) -> None:
        session = assume(self.bucket_key(), Policy=allow("s3:PutObject", f"{self.bucket}/in/*"))
        for version in (None, "s3v4"):
            s3 = connect("s3", session, signature_version=version)
            s3.put_object(Bucket=self.bucket, Key="in/header")
            self.assert_denied(s3.put_object, Key="out")
            for key, status in [("in/a", 200), ("out", 403)]:
                with self.subTest(version=version, key=key):
                    url = s3.generate_presigned_url("put_object", Params={"Bucket": self.bucket, "Key": key})
                    self.assertEqual(status, fetch(url, "PUT", b"x")[0])
                    form = s3.generate_presigned_post(self.bucket, key)
                    self.assertEqual(204 if status == 200 else 403, fetch(form["url"], "POST", *encode(form["fields"], b"x"))[0])

    def test_a_preflight_finds_the_tenant_of_a_session(self) -> None:
        tenant = f"t-{self.bucket}"
        admin("tenant", "create", tenant)
        s3 = connect("s3", assume(self.new_key("--whole-tenant", "--tenant", tenant)), signature_version="s3v4")
        s3.create_bucket(Bucket="uploads")
        self.addCleanup(s3.delete_bucket, Bucket="uploads")
        rule = {"AllowedOrigins": ["*"], "AllowedMethods": ["PUT"]}
        s3.put_bucket_cors(Bucket="uploads", CORSConfiguration={"CORSRules": [rule]})
        url = s3.generate_presigned_url("put_object", Params={"Bucket": "uploads", "Key": "a"})
        headers = {"Origin": "https://a.example", "Access-Control-Request-Method": "PUT"}
        self.assertEqual(200, fetch(url, "OPTIONS", headers=headers)[0])

    def test_the_caller_is_identified_until_its_parent_is_revoked(self) -> None:
        key = self.bucket_key()
        number = next(found["number"] for found in admin("account", "list")["items"] if found["id"] == key["accountId"])
        self.assertRegex(number, r"^\d{12}$")
        self.assertEqual(number, connect("sts", key).get_caller_identity()["Account"])
        for owner in (number, key["accountId"]):
            self.s3.head_bucket(Bucket=self.bucket, ExpectedBucketOwner=owner)
        self.assert_error(403, "AccessDenied", self.s3.list_objects_v2, Bucket=self.bucket, ExpectedBucketOwner="0" * 12)
        self.assertEqual(200, fetch(connect("sts", key).generate_presigned_url("get_caller_identity", HttpMethod="GET"))[0])
        session = assume(key, DurationSeconds=900)
        self.assertAlmostEqual(time.time() + 900, session["Expiration"].timestamp(), delta=60)
        sts = connect("sts", session)
        self.assertEqual(f"arn:aws:sts::{number}:assumed-role/self/test", sts.get_caller_identity()["Arn"])
        admin("key", "delete", key["accessKeyId"])
        self.assert_error(403, "InvalidClientTokenId", sts.get_caller_identity)
        self.assert_error(400, "InvalidToken", connect("s3", session).list_objects_v2, Bucket=self.bucket)

    def test_brokers_get_credentials_with_or_without_a_role(self) -> None:
        policy = allow("s3:PutObject", f"{self.bucket}/table/*")
        tags = [{"Key": "polaris:table", "Value": "sales.orders"}]
        federated = connect("sts").get_federation_token(Name="ann", Policy=policy, Tags=tags)
        self.assertRegex(federated["FederatedUser"]["FederatedUserId"], r"^\d{12}:ann$")
        assumed = assume(Policy=policy, ExternalId="lake", Tags=tags, TransitiveTagKeys=["polaris:table"])
        for credentials in (federated["Credentials"], assumed):
            connect("s3", credentials).put_object(Bucket=self.bucket, Key="table/a")
            self.assert_denied(connect("s3", credentials).put_object, Key="outside")
        connect("s3", connect("sts").get_session_token()["Credentials"]).put_object(Bucket=self.bucket, Key="outside")

    def test_a_number_names_one_account(self) -> None:
        number = admin("account", "create", self.bucket)["number"]
        key = admin("key", "create", "--account", number, "--own-buckets")
        self.assertEqual(number, connect("sts", key).get_caller_identity()["Account"])
        self.assertIn("the number of another account", run_admin("account", "create", number).stderr)
        admin("key", "delete", key["accessKeyId"])
        admin("account", "delete", number)
        self.assertNotIn(number, [found["number"] for found in admin("account", "list")["items"]])

    def test_errors_have_the_types_that_the_sdk_knows(self) -> None:
        sts = connect("sts")
        with self.assertRaises(sts.exceptions.MalformedPolicyDocumentException):
            sts.assume_role(RoleArn=OWN_ROLE, RoleSessionName="test", Policy="{}")
        request = {"RoleArn": "arn:aws:iam::default:role/a", "RoleSessionName": "test"}
        with self.assertRaises(sts.exceptions.ExpiredTokenException):
            sts.assume_role_with_web_identity(WebIdentityToken=issuer.token("a", exp=1000), **request)
        with self.assertRaises(sts.exceptions.InvalidIdentityTokenException):
            sts.assume_role_with_web_identity(WebIdentityToken=issuer.token("a", aud="other"), **request)

    def test_a_workload_needs_only_three_variables(self) -> None:
        role = admin("role", "create", self.bucket, "--subject", "web", "--bucket", self.bucket, "--prefix", "web/")
        self.assertEqual([role["arn"]], [found["arn"] for found in admin("role", "list", "--bucket", self.bucket)["items"]])
        self.assertEqual([], admin("key", "list", "--bucket", self.bucket)["items"])
        inherited = ("HOME", "AWS_CA_BUNDLE", "AWS_EC2_METADATA_DISABLED")
        environment = {name: os.environ[name] for name in inherited if name in os.environ}
        environment |= {"AWS_ROLE_ARN": role["arn"], "AWS_WEB_IDENTITY_TOKEN_FILE": "token", "AWS_ENDPOINT_URL": ENDPOINT}

        def upload(subject: str, key: str) -> str:
            pathlib.Path("token").write_text(issuer.token(subject) + "\n")
            program = f"import boto3; boto3.client('s3').put_object(Bucket={self.bucket!r}, Key={key!r})"
            command = [sys.executable, "-c", program]
            return subprocess.run(command, env=environment, capture_output=True, text=True, check=False).stderr

        self.assertEqual("", upload("web", "web/a"))
        self.assertIn("(AccessDenied) when calling the AssumeRoleWithWebIdentity", upload("another", "web/b"))
        request = {"RoleArn": role["arn"], "RoleSessionName": "test", "WebIdentityToken": issuer.token("web")}
        s3 = connect("s3", connect("sts").assume_role_with_web_identity(**request)["Credentials"])
        self.assert_denied(s3.put_object, Key="outside")
        admin("role", "delete", self.bucket)
        self.assert_error(400, "InvalidToken", s3.put_object, Bucket=self.bucket, Key="web/c")
        self.assertEqual(["web/a"], self.keys())
