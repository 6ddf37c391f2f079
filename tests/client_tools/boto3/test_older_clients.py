"""Older and stricter clients: exact header names, Signature Version 2 in a header, and uploads without a length."""

import base64
import email.utils
import hmac
import json
import os
import socket
import time
import unittest
import urllib.parse

from botocore.exceptions import ClientError
from service import ENDPOINT, MIB, TestCase, client, some_bytes
from test_access import TLS, fetch


class ExactClients(TestCase):
    def test_header_names_are_spelled_as_on_aws(self) -> None:
        """htslib and libs3 compare the names exactly."""
        self.put("a", b"body", Metadata={"Colour": "teal"})
        url = self.s3.generate_presigned_url("get_object", Params={"Bucket": self.bucket, "Key": "a"})
        expected = {"Content-Length", "Content-Type", "ETag", "Last-Modified", "x-amz-meta-colour", "x-amz-request-id"}
        self.assertLessEqual(expected, set(fetch(url)[1].keys()))

    def test_a_batch_delete_with_a_control_character_has_a_response_that_boto3_can_parse(self) -> None:
        self.put("scan\x10.png", b"body")
        objects = [{"Key": "scan\x10.png"}]
        with self.assertRaisesRegex(ClientError, "MalformedXML"):
            self.s3.delete_objects(Bucket=self.bucket, Delete={"Objects": objects})
        self.assertEqual(b"body", self.get("scan\x10.png"))
        self.s3.delete_objects(Bucket=self.bucket, Delete={"Objects": objects, "Quiet": True})
        self.assertEqual([], self.keys())


class SignatureVersion2(TestCase):
    def test_boto3_manages_buckets_and_objects(self) -> None:
        self.s3 = client(signature_version="s3")
        self.bucket = self.new_bucket()
        key = "dir/a b+c%2F&é"
        self.put(key, b"body", Metadata={"colour": "teal"}, ContentType="text/plain")
        self.assertEqual((b"body", [key]), (self.get(key), self.keys(Prefix="dir/a b+c%2F&")))
        rules = [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}]
        self.s3.put_bucket_cors(Bucket=self.bucket, CORSConfiguration={"CORSRules": rules})
        self.assertEqual(rules, self.s3.get_bucket_cors(Bucket=self.bucket)["CORSRules"])

    def test_a_policy_can_deny_it(self) -> None:
        self.put("a", b"body")
        statement = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{self.bucket}/*"}
        statement["Condition"] = {"StringEquals": {"s3:signatureversion": "AWS"}}
        self.s3.put_bucket_policy(Bucket=self.bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        self.assertEqual(b"body", self.get("a"))
        self.assert_error(403, "AccessDenied", client(signature_version="s3").get_object, Bucket=self.bucket, Key="a")

    def test_only_the_signed_request_is_accepted(self) -> None:
        self.put("a", b"body")
        for age, target, more, expected in [
            (0, "a", {}, b"body"),
            (0, "a", {"Date": "ignored"}, b"body"),
            (3600, "a", {}, b"RequestTimeTooSkewed"),
            (3600, "a", {"Date": email.utils.formatdate()}, b"RequestTimeTooSkewed"),
            (0, "a", {"x-amz-date": "soon"}, b"AccessDenied"),
            (0, "a/", {}, b"SignatureDoesNotMatch"),
            (0, "a?acl", {}, b"SignatureDoesNotMatch"),
            (0, "a", {"x-amz-meta-a": "b"}, b"SignatureDoesNotMatch"),
            (0, "a?retention", {}, b"InvalidArgument"),
            (0, "a?x-amz-meta-a=b", {}, b"InvalidArgument"),
        ]:
            with self.subTest(age=age, target=target, headers=more):
                date = email.utils.formatdate(time.time() - age)
                text = f"GET\n\n\n\nx-amz-date:{date}\n/{self.bucket}/a"
                digest = hmac.digest(os.environ["AWS_SECRET_ACCESS_KEY"].encode(), text.encode(), "sha1")
                authorization = f"AWS {os.environ['AWS_ACCESS_KEY_ID']}:{base64.b64encode(digest).decode()}"
                headers = {"x-amz-date": date, "Authorization": authorization, **more}
                self.assertIn(expected, fetch(f"{ENDPOINT}/{self.bucket}/{target}", headers=headers)[2])


class ChunkedTransferEncoding(TestCase):
    def url(self, operation: str, **more: object) -> str:
        return self.s3.generate_presigned_url(operation, Params={"Bucket": self.bucket, "Key": "a", **more})

    def test_objects_and_parts_need_no_length(self) -> None:
        for options in [{}, {"ServerSideEncryption": "AES256"}]:
            for length in [0, 100, MIB + 1]:
                with self.subTest(length=length, **options):
                    body = some_bytes(length)
                    self.assertEqual(200, fetch(self.url("put_object", **options), "PUT", iter([body[:7], body[7:]]))[0])
                    self.assertEqual(body, self.get("a"))
                    upload = self.s3.create_multipart_upload(Bucket=self.bucket, Key="a", **options)["UploadId"]
                    _, headers, _ = fetch(self.url("upload_part", UploadId=upload, PartNumber=1), "PUT", iter([body, b"!"]))
                    parts = {"Parts": [{"PartNumber": 1, "ETag": headers["ETag"]}]}
                    self.s3.complete_multipart_upload(Bucket=self.bucket, Key="a", UploadId=upload, MultipartUpload=parts)
                    self.assertEqual(body + b"!", self.get("a"))

    @unittest.skipIf(TLS, "not applicable: the test closes one direction of a plain connection")
    def test_a_body_without_its_end_is_not_stored(self) -> None:
        url = urllib.parse.urlsplit(self.url("put_object"))
        for rest in ["Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n", "\r\n"]:
            with socket.create_connection((url.hostname, url.port), timeout=60) as connection:
                connection.sendall(f"PUT {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\n{rest}".encode())
                connection.shutdown(socket.SHUT_WR)
                self.assertNotEqual(b"HTTP/1.1 200", connection.recv(12))
            self.assertEqual([], self.keys())
