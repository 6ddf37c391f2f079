"""The records that contents_format_2.py has written still take effect."""

import os
import subprocess
import sys
import urllib.request
from pathlib import Path

import boto3

from clients import ANONYMOUS, admin, s3
from contents import body, put
from contents_format_2 import API_DOMAIN, DOMAIN, SUBJECT, policy
from test_store import StoreTest, read

ENDPOINT = os.environ["AWS_ENDPOINT_URL_S3"]


class Format2(StoreTest):
    def test_only_what_was_published_is_public(self) -> None:
        for key in ("by-policy/index.html", "by-prefix/a", "by-acl"):
            self.assertEqual(body(key, 10), read("public", key, ANONYMOUS))
        self.assertIn("Contents", s3("partner").list_objects_v2(Bucket="public"))
        for signer in (ANONYMOUS, "partner"):
            self.assert_refused("AccessDenied", read, "public", "private", signer)
        public = policy("Allow", "s3:GetObject", "objects/*", Principal="*")
        self.assert_refused("AccessDenied", s3("acme").put_bucket_policy, Bucket="objects", Policy=public)

    def test_the_custom_domain_serves_the_website(self) -> None:
        with urllib.request.urlopen(urllib.request.Request(f"{ENDPOINT}/by-policy/", headers={"Host": DOMAIN})) as response:
            self.assertEqual(body("by-policy/index.html", 10), response.read())

    def test_the_custom_domain_serves_the_s3_api(self) -> None:
        with urllib.request.urlopen(urllib.request.Request(f"{ENDPOINT}/by-acl", headers={"Host": API_DOMAIN})) as response:
            self.assertEqual(body("by-acl", 10), response.read())

    def test_the_service_still_blocks_public_acls(self) -> None:
        self.assert_refused("AccessDenied", put, "public", "new", 10, ACL="public-read")

    def test_every_released_way_to_name_an_account_still_matches_it(self) -> None:
        keys = [entry["Key"] for entry in s3().list_objects_v2(Bucket="shared", Prefix="by-")["Contents"]]
        self.assertEqual(7, len(keys))
        for key in keys:
            with self.subTest(key):
                self.assertEqual(body(key, 10), read("shared", key, "partner"))
                self.assert_refused("AccessDenied", read, "shared", key, ANONYMOUS)
        self.assertEqual(body("owned-by-partner", 10), read("shared", "owned-by-partner", "partner"))
        self.assert_refused("AccessDenied", read, "shared", "private", "partner")

    def test_keys_keep_their_scopes(self) -> None:
        put("public", "backup/a", 10, "scoped")
        self.assert_refused("AccessDenied", s3("scoped").delete_object, Bucket="public", Key="backup/a")
        s3("scoped").delete_object(Bucket="public", Key="backup/locks/a")
        self.assert_refused("AccessDenied", read, "public", "private", "scoped")
        self.assertEqual(body("private", 10), read("public", "private", "policy"))
        self.assert_refused("AccessDenied", read, "public", "backup/a", "policy")

    def test_the_role_can_be_assumed(self) -> None:
        token = subprocess.check_output(
            [sys.executable, Path(__file__).parents[1] / "client_tools/boto3/issuer.py", SUBJECT], text=True
        )
        (role,) = (role for role in admin("GET", "/v1/roles")["items"] if role["name"] == "web")
        request = {"RoleArn": role["arn"], "RoleSessionName": "fixture", "WebIdentityToken": token.strip()}
        issued = boto3.client("sts", endpoint_url=ENDPOINT).assume_role_with_web_identity(**request)["Credentials"]
        client = boto3.Session(issued["AccessKeyId"], issued["SecretAccessKey"], issued["SessionToken"]).client("s3")
        client.put_object(Bucket="public", Key="web/a")
        self.assert_refused("AccessDenied", client.get_object, Bucket="public", Key="private")

    def test_defaults_apply_to_new_objects(self) -> None:
        self.assertEqual("aws:kms", put("encrypted", "new", 10)["ServerSideEncryption"])
        written = put("lifecycle", "dated/new", 10)
        self.assertEqual("AES256", written["ServerSideEncryption"])
        self.assertIn("01 Jan 2120", written["Expiration"])

    def test_a_disabled_key_decrypts_again_when_it_is_enabled(self) -> None:
        admin("POST", "/v1/kms-keys/disabled/enable", {})
        self.assertEqual(body("sse-kms/disabled", 100), read("encrypted", "sse-kms/disabled"))

    def test_the_encrypted_upload_can_be_completed_under_its_policy(self) -> None:
        (upload,) = s3().list_multipart_uploads(Bucket="encrypted")["Uploads"]
        target = {"Bucket": "encrypted", "Key": "open-upload", "UploadId": upload["UploadId"]}
        (part,) = s3().list_parts(**target)["Parts"]
        parts = [{field: part[field] for field in ("PartNumber", "ETag", "ChecksumCRC32")}]
        s3().complete_multipart_upload(**target, MultipartUpload={"Parts": parts})
        self.assertEqual(body("open-upload 1", 100), read("encrypted", "open-upload"))
