"""boto3 with stock settings, through a reverse proxy that terminates TLS.

AWS_ENDPOINT_URL_S3 names the proxy, and AWS_CA_BUNDLE the CA of its certificate.
"""

import hashlib
import http.client
import io
import os
import random
import ssl
import unittest
import uuid
from urllib.parse import urlsplit

import boto3
from botocore.config import Config

ENDPOINT = os.environ["AWS_ENDPOINT_URL_S3"]
MIB = 1024 * 1024
AWKWARD_KEYS = [
    "a b+c",
    "a//b",
    "/leading",
    "trailing/",
    "a/./b",
    "a/../b",
    "100%2F%",
    "what?a=b&c#d",
    "semi;colon,(x)*'!$@=",
    "Zürich/日本語/🪨",
    "é" * 512,
]


def send(
    method: str, url: str, body: bytes | None = None, headers: dict[str, str] | None = None
) -> tuple[http.client.HTTPResponse, bytes]:
    """Sends a request for the URL to the proxy, with the URL's host in Host and its path unchanged."""
    context = ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"])
    connection = http.client.HTTPSConnection(urlsplit(ENDPOINT).netloc, context=context, timeout=60)
    parts = urlsplit(url)
    try:
        connection.request(method, f"{parts.path}?{parts.query}", body, {"Host": parts.netloc, **(headers or {})})
        response = connection.getresponse()
        return response, response.read()
    finally:
        connection.close()


class ReverseProxyTest(unittest.TestCase):
    def setUp(self) -> None:
        self.s3 = boto3.client("s3")
        self.bucket = f"proxy-{uuid.uuid4().hex}"
        self.s3.create_bucket(Bucket=self.bucket)

    def read(self, key: str) -> bytes:
        return self.s3.get_object(Bucket=self.bucket, Key=key)["Body"].read()

    def test_large_streamed_upload(self) -> None:
        """Over TLS, boto3 sends one chunked request with a trailing checksum."""
        data = random.Random(1).randbytes(48 * MIB + 1)
        self.s3.put_object(Bucket=self.bucket, Key="large", Body=io.BytesIO(data))
        self.assertEqual(hashlib.sha256(data).digest(), hashlib.sha256(self.read("large")).digest())

    def test_multipart_location_is_the_proxy_url(self) -> None:
        upload = {"Bucket": self.bucket, "Key": "a video"}
        upload["UploadId"] = self.s3.create_multipart_upload(**upload)["UploadId"]
        etag = self.s3.upload_part(**upload, PartNumber=1, Body=b"frames")["ETag"]
        done = self.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
        self.assertEqual(f"{ENDPOINT}/{self.bucket}/a%20video", done["Location"])

    def test_form_location_is_the_proxy_url(self) -> None:
        form = self.s3.generate_presigned_post(self.bucket, "form")
        fields = [*form["fields"].items(), ("file", "data")]
        body = "".join(f'--x\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in fields)
        response, _ = send("POST", form["url"], f"{body}--x--\r\n".encode(), {"Content-Type": "multipart/form-data; boundary=x"})
        self.assertEqual((204, f"{ENDPOINT}/{self.bucket}/form"), (response.status, response.getheader("Location")))

    def test_presigned_urls(self) -> None:
        virtual = Config(signature_version="s3v4", s3={"addressing_style": "virtual"})
        signers = {
            "stock": self.s3,
            "version 4": boto3.client("s3", config=Config(signature_version="s3v4")),
            "default port": boto3.client("s3", endpoint_url=f"https://{os.environ['CAIRN_TEST_DOMAIN']}:443", config=virtual),
        }
        for name, signer in signers.items():
            with self.subTest(name):
                target = {"Bucket": self.bucket, "Key": f"{name}//a b+c"}
                response, _ = send("PUT", signer.generate_presigned_url("put_object", target), b"data")
                self.assertEqual(200, response.status)
                response, body = send("GET", signer.generate_presigned_url("get_object", target))
                self.assertEqual((200, b"data"), (response.status, body))
                self.assertEqual(b"data", self.read(target["Key"]))

    def test_awkward_keys_arrive_unchanged(self) -> None:
        for key in AWKWARD_KEYS:
            self.s3.put_object(Bucket=self.bucket, Key=key, Body=key.encode())
        listed = [entry["Key"] for entry in self.s3.list_objects_v2(Bucket=self.bucket)["Contents"]]
        self.assertEqual(sorted(AWKWARD_KEYS), listed)
        for key in AWKWARD_KEYS:
            self.assertEqual(key.encode(), self.read(key))

    def test_metadata_names_and_empty_headers_pass(self) -> None:
        metadata = {"snake_case": "1", "dotted.name": "2", "blank": "", "long": "x" * 2000}
        self.s3.put_object(Bucket=self.bucket, Key="k", Body=b"", Metadata=metadata, ACL="")
        self.assertEqual(metadata, self.s3.head_object(Bucket=self.bucket, Key="k")["Metadata"])
