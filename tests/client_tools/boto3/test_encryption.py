"""Server-side encryption: SSE-S3, SSE-KMS with the managed key, SSE-C, bucket defaults, multipart uploads and copies."""

import base64
import hashlib
import itertools
import json
import unittest
import urllib.parse
import zlib
from typing import Any

import service
from service import MIB, some_bytes

Parameters = dict[str, Any]

FRAME = 65_520
URL = urllib.parse.urlsplit(service.ENDPOINT)
ACCEPTS_CUSTOMER_KEYS = URL.scheme == "https" or URL.hostname in ("127.0.0.1", "localhost")


def customer(key: bytes) -> Parameters:
    """The parameters for a customer's key. boto3 encodes the key itself only for some operations."""
    encoded, md5 = (base64.b64encode(value).decode() for value in (key, hashlib.md5(key).digest()))
    return {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": encoded, "SSECustomerKeyMD5": md5}


S3 = {"ServerSideEncryption": "AES256"}
KMS = {"ServerSideEncryption": "aws:kms"}
CUSTOMER = customer(b"1" * 32)
OTHER_CUSTOMER = customer(b"2" * 32)
ENCRYPTED = [S3, KMS] + ([CUSTOMER, OTHER_CUSTOMER] if ACCEPTS_CUSTOMER_KEYS else [])


def reading(mode: Parameters) -> Parameters:
    """The parameters that a read, or a part, of an object in this mode needs."""
    return mode if "SSECustomerKey" in mode else {}


def as_source(mode: Parameters) -> Parameters:
    return {f"CopySource{name}": value for name, value in reading(mode).items()}


def crc32(data: bytes) -> str:
    return base64.b64encode(zlib.crc32(data).to_bytes(4, "big")).decode()


def md5_etag(data: bytes) -> str:
    return f'"{hashlib.md5(data).hexdigest()}"'


class EncryptionCase(service.TestCase):
    def assert_mode(self, mode: Parameters, response: Parameters) -> None:
        for name in ("ServerSideEncryption", "SSECustomerAlgorithm"):
            self.assertEqual(mode.get(name), response.get(name))

    def upload(self, key: str, parts: list[bytes], mode: Parameters, **more: str) -> tuple[Parameters, Parameters]:
        """Uploads parts with the numbers 1, 3, 5 and so on, and returns the arguments that complete the upload."""
        created = self.s3.create_multipart_upload(Bucket=self.bucket, Key=key, **mode, **more)
        self.assert_mode(mode, created)
        name = {"Bucket": self.bucket, "Key": key, "UploadId": created["UploadId"]}
        listed = []
        for number, data in zip(itertools.count(1, 2), parts):
            part = self.s3.upload_part(PartNumber=number, Body=data, **name, **reading(mode))
            self.assert_mode(mode, part)
            listed.append({"PartNumber": number, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]})
        return name, {"Parts": listed}


class Objects(EncryptionCase):
    def test_every_size_reads_back_with_its_checksum_and_ranges(self) -> None:
        for mode, length in itertools.product(ENCRYPTED[:3], (0, 1, 16_384, FRAME, 3 * FRAME + 7)):
            with self.subTest(mode=mode, length=length):
                data = some_bytes(length)
                written = self.put("a", data, **mode)
                self.assert_mode(mode, written)
                self.assertEqual(crc32(data), written["ChecksumCRC32"])
                self.assertEqual(mode is S3, written["ETag"] == md5_etag(data))
                self.assertEqual(data, self.get("a", **reading(mode)))
                head = self.head("a", ChecksumMode="ENABLED", **reading(mode))
                self.assert_mode(mode, head)
                self.assertEqual((length, crc32(data)), (head["ContentLength"], head["ChecksumCRC32"]))
                [listed] = self.s3.list_objects_v2(Bucket=self.bucket)["Contents"]
                self.assertEqual((length, written["ETag"]), (listed["Size"], listed["ETag"]))
                if length > 1:
                    self.assertEqual(data[9:-1], self.get("a", Range=f"bytes=9-{length - 2}", **reading(mode)))

    def test_multipart_uploads_keep_their_parts_and_checksums(self) -> None:
        parts = [some_bytes(5 * MIB + 1), some_bytes(100)]
        for mode in ENCRYPTED[:3]:
            with self.subTest(mode=mode):
                name, listed = self.upload("a", parts, mode, ChecksumAlgorithm="CRC32", ChecksumType="FULL_OBJECT")
                again = self.s3.upload_part(PartNumber=3, Body=parts[1], **name, **reading(mode))
                self.assertEqual(listed["Parts"][1]["ETag"], again["ETag"])
                found = self.s3.list_parts(**name, **reading(mode))["Parts"]
                self.assertEqual([(len(p), crc32(p)) for p in parts], [(p["Size"], p["ChecksumCRC32"]) for p in found])
                # The second completion is a retry after a lost response.
                for _ in range(2):
                    done = self.s3.complete_multipart_upload(MultipartUpload=listed, **name, **reading(mode))
                    self.assertEqual(crc32(b"".join(parts)), done["ChecksumCRC32"])
                    self.assertEqual(mode.get("ServerSideEncryption"), done.get("ServerSideEncryption"))
                self.assertEqual(b"".join(parts), self.get("a", **reading(mode)))
                self.assertEqual(parts[1], self.get("a", PartNumber=2, **reading(mode)))
                self.assertEqual(parts[0][-3:] + parts[1], self.get("a", Range="bytes=-103", **reading(mode)))
                attributes = self.s3.get_object_attributes(
                    Bucket=self.bucket, Key="a", ObjectAttributes=["ObjectParts", "Checksum"], **reading(mode)
                )
                self.assertEqual(done["ChecksumCRC32"], attributes["Checksum"]["ChecksumCRC32"])
                self.assertEqual(crc32(parts[1]), attributes["ObjectParts"]["Parts"][1]["ChecksumCRC32"])

    def test_copies_between_any_two_modes(self) -> None:
        data = some_bytes(2 * FRAME + 5)
        source = {"Bucket": self.bucket, "Key": "source"}
        for old in [{}, *ENCRYPTED[:3]]:
            etag = self.put("source", data, **old)["ETag"]
            for new in [{}, *ENCRYPTED]:
                with self.subTest(old=old, new=new):
                    copied = self.s3.copy_object(Bucket=self.bucket, Key="a", CopySource=source, **as_source(old), **new)
                    self.assert_mode(new, copied)
                    result = copied["CopyObjectResult"]
                    self.assertEqual(crc32(data), result["ChecksumCRC32"])
                    self.assertEqual(new in ({}, S3), result["ETag"] == md5_etag(data))
                    if new not in ({}, S3):
                        self.assertEqual(new == old, result["ETag"] == etag, "only the same key shares the data")
                    self.assertEqual(data, self.get("a", **reading(new)))

                    name, _ = self.upload("b", [], new)
                    part = self.s3.upload_part_copy(
                        PartNumber=1, CopySource=source, CopySourceRange="bytes=7-70000", **name, **as_source(old), **reading(new)
                    )
                    self.assert_mode(new, part)
                    listed = {"Parts": [{"PartNumber": 1, "ETag": part["CopyPartResult"]["ETag"]}]}
                    self.s3.complete_multipart_upload(MultipartUpload=listed, **name)
                    self.assertEqual(data[7:70001], self.get("b", **reading(new)))

    def test_a_shared_multipart_copy_outlives_its_source(self) -> None:
        name, listed = self.upload("source", [b"only part"], KMS)
        self.s3.complete_multipart_upload(MultipartUpload=listed, **name)
        source = {"Bucket": self.bucket, "Key": "source"}
        copied = self.s3.copy_object(Bucket=self.bucket, Key="a", CopySource=source, ChecksumAlgorithm="CRC32", **KMS)
        self.assertEqual(crc32(b"only part"), copied["CopyObjectResult"]["ChecksumCRC32"])
        self.s3.delete_object(**source)
        self.assertEqual(b"only part", self.get("a"))

    def test_a_copy_onto_itself_encrypts_an_object(self) -> None:
        self.put("a", b"data", Metadata={"kept": "yes"})
        self.s3.copy_object(Bucket=self.bucket, Key="a", CopySource={"Bucket": self.bucket, "Key": "a"}, **S3)
        self.assert_mode(S3, self.head("a"))
        self.assertEqual((b"data", {"kept": "yes"}), (self.get("a"), self.head("a")["Metadata"]))

    def test_kms_parameters_are_reported(self) -> None:
        context = base64.b64encode(json.dumps({"team": "a"}).encode()).decode()
        arn = "arn:aws:kms:us-east-1:111122223333:alias/aws/s3"
        written = self.put("a", SSEKMSKeyId=arn, SSEKMSEncryptionContext=context, BucketKeyEnabled=True, **KMS)
        self.assertEqual(context, written["SSEKMSEncryptionContext"])
        self.assertEqual((arn, True), (self.head("a")["SSEKMSKeyId"], self.head("a")["BucketKeyEnabled"]))

    def test_a_key_is_reported_by_the_arn_that_named_it(self) -> None:
        arn = "arn:aws:kms:eu-west-1:111122223333:alias/aws/s3"
        named = {"SSEKMSKeyId": arn, **KMS}
        source = {"Bucket": self.bucket, "Key": "a"}
        created = self.s3.create_multipart_upload(Bucket=self.bucket, Key="parts", **named)
        upload = {"Bucket": self.bucket, "Key": "parts", "UploadId": created["UploadId"]}
        part = self.s3.upload_part(**upload, PartNumber=1, Body=b"part")
        parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
        responses = [created, part, self.s3.complete_multipart_upload(**upload, MultipartUpload=parts)]
        responses.append(self.put("a", b"data", **named))
        responses.append(self.s3.copy_object(Bucket=self.bucket, Key="copy", CopySource=source, **named))
        self.s3.copy_object(Bucket=self.bucket, Key="unnamed", CopySource=source, **KMS)
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": arn}}
        self.s3.put_bucket_encryption(Bucket=self.bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
        responses.append(self.put("default", b"data"))
        responses += [self.head(key) for key in ("parts", "a", "copy", "default")]
        self.assertEqual([arn] * 10, [response["SSEKMSKeyId"] for response in responses])
        self.assertEqual("alias/aws/s3", self.head("unnamed")["SSEKMSKeyId"])

    def test_invalid_parameters_store_nothing(self) -> None:
        for status, code, parameters in [
            (400, "InvalidArgument", {"ServerSideEncryption": "aes:kms"}),
            (400, "InvalidArgument", {"SSEKMSKeyId": "a"}),
            (400, "InvalidArgument", {"SSEKMSKeyId": "a", **S3}),
            (400, "InvalidArgument", {"SSEKMSEncryptionContext": "W10=", **KMS}),
            (400, "InvalidArgument", {**S3, **CUSTOMER}),
            (400, "InvalidArgument", {"SSECustomerAlgorithm": "AES256"}),
            (400, "InvalidArgument", customer(b"short")),
            (400, "InvalidArgument", {**CUSTOMER, "SSECustomerKeyMD5": "A" * 22 + "=="}),
            (400, "KMS.NotFoundException", {"SSEKMSKeyId": "missing", **KMS}),
            (400, "KMS.NotFoundException", {"SSEKMSKeyId": "0/other", **KMS}),
            (501, "NotImplemented", {"ServerSideEncryption": "aws:kms:dsse"}),
        ]:
            with self.subTest(parameters):
                self.assert_error(status, code, self.put, "a", b"a", **parameters)
        self.assertEqual([], self.keys())


@unittest.skipUnless(ACCEPTS_CUSTOMER_KEYS, "not applicable: SSE-C needs TLS or loopback")
class CustomerKeys(EncryptionCase):
    def test_every_read_needs_the_right_key(self) -> None:
        for data in (b"", b"data"):
            written = self.put("a", data, **CUSTOMER)
            self.assertIn("customer-key", self.head("a", **CUSTOMER)["ResponseMetadata"]["HTTPHeaders"]["vary"])
            source = {"Bucket": self.bucket, "Key": "b", "CopySource": {"Bucket": self.bucket, "Key": "a"}}
            for status, code, key in [(400, "InvalidRequest", {}), (403, "AccessDenied", OTHER_CUSTOMER)]:
                self.assert_error(status, code, self.get, "a", **key)
                self.assert_error(status, code, self.get, "a", IfNoneMatch=written["ETag"], **key)
                self.assert_error(status, str(status), self.head, "a", **key)
                self.assert_error(status, code, self.s3.copy_object, **source, **as_source(key), **key)
                attributes = {"Bucket": self.bucket, "Key": "a", "ObjectAttributes": ["Checksum"]}
                self.assert_error(status, code, self.s3.get_object_attributes, **attributes, **key)
        self.put("plain", b"data")
        self.assert_error(400, "InvalidRequest", self.get, "plain", **CUSTOMER)

    def test_every_part_needs_the_key_of_its_upload(self) -> None:
        name, listed = self.upload("a", [b"part"], CUSTOMER, ChecksumAlgorithm="CRC32")
        for key in ({}, OTHER_CUSTOMER):
            self.assert_error(400, "InvalidRequest", self.s3.upload_part, PartNumber=2, Body=b"x", **name, **key)
            self.assert_error(400, "InvalidRequest", self.s3.complete_multipart_upload, MultipartUpload=listed, **name, **key)


class BucketDefaults(EncryptionCase):
    def configure(self, **rule: object) -> None:
        self.s3.put_bucket_encryption(Bucket=self.bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})

    def test_the_default_applies_unless_the_request_names_another(self) -> None:
        self.put("before", b"data")
        for mode, other in [(S3, KMS), (KMS, S3)]:
            rule = {
                "ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": mode["ServerSideEncryption"]},
                "BucketKeyEnabled": True,
            }
            self.configure(**rule)
            found = self.s3.get_bucket_encryption(Bucket=self.bucket)["ServerSideEncryptionConfiguration"]
            self.assertEqual({"Rules": [rule]}, found)
            self.assert_mode(mode, self.put("a", b"data"))
            self.assert_mode(mode, self.s3.create_multipart_upload(Bucket=self.bucket, Key="a"))
            self.assert_mode(mode, self.s3.copy_object(Bucket=self.bucket, Key="b", CopySource=f"{self.bucket}/before"))
            self.assert_mode(other, self.put("c", b"data", **other))
        self.s3.delete_bucket_encryption(Bucket=self.bucket)
        self.assert_mode({}, self.put("d", b"data"))
        self.assertEqual([b"data"] * 5, [self.get(key) for key in self.keys()])

    def test_invalid_configurations_are_refused(self) -> None:
        for code, default in [
            ("MalformedXML", {"SSEAlgorithm": "DES"}),
            ("InvalidArgument", {"SSEAlgorithm": "AES256", "KMSMasterKeyID": "a"}),
            ("InvalidArgument", {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "not a name"}),
        ]:
            self.assert_error(400, code, self.configure, ApplyServerSideEncryptionByDefault=default)
        self.assert_error(400, "MalformedXML", self.configure)

    @unittest.skipUnless(ACCEPTS_CUSTOMER_KEYS, "not applicable: SSE-C needs TLS or loopback")
    def test_customer_keys_can_be_blocked(self) -> None:
        self.put("before", b"data", **CUSTOMER)
        self.configure(BlockedEncryptionTypes={"EncryptionType": ["SSE-C"]})
        self.assert_error(403, "AccessDenied", self.put, "a", b"data", **CUSTOMER)
        self.assertEqual(b"data", self.get("before", **CUSTOMER))
