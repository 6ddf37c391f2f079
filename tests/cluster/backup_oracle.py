"""Fills a tenant with everything that a backup must keep, and reads it back through S3 and the admin API alone (S5, S6)."""

import hashlib
import http.client
import json
import random
import subprocess
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from botocore.exceptions import ClientError
from harness import BINARY, body, client, eventually, status_of

TENANT = "acme"
KMS_KEY = "application"
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "customer".ljust(32, "0")}
# More than a chunk, and more than one part of an upload to a remote.
PART_BYTES = 9 << 20
# The statuses of a read and of a listing with each of the tenant's access keys.
ACCESS = {"owner": (200, 200), "reader": (200, 200), "user": (200, 403), "disabled": (403, 403)}
# The status of an anonymous read of each object. A public prefix opens the first, and the bucket policy the second.
ANONYMOUS = {"public/logo": 200, "shared/notes": 200, "inline": 403}
SETTINGS = [
    "get_bucket_acl",
    "get_bucket_cors",
    "get_bucket_encryption",
    "get_bucket_lifecycle_configuration",
    "get_bucket_policy",
    "get_bucket_tagging",
    "get_bucket_versioning",
    "get_bucket_website",
    "get_object_lock_configuration",
]
LISTS = ["account", "bucket", "domain", "group", "key", "kms", "policy", "user"]
# The admin API's fields that depend on the gateway's configuration, or that the gateways update in the background.
UNSTABLE = {"urls", "warnings", "lastUsed", "usedBytes", "metadataBytes"}

type Keys = dict[str, tuple[str, str]]


@dataclass
class Subject:
    """A gateway's S3 endpoint, and the data directory that has its admin socket."""

    endpoint: str
    data: Path

    def admin(self, command: str, stdin: str = "") -> Any:
        arguments = [BINARY, "admin", "--json", "--data", self.data, *command.split()]
        result = subprocess.run(arguments, env={}, input=stdin, text=True, capture_output=True, timeout=120)
        assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
        return json.loads(result.stdout)

    def in_tenant(self, command: str, stdin: str = "") -> Any:
        return self.admin(f"{command} --tenant {TENANT}", stdin)

    def s3(self, key: tuple[str, str]) -> Any:
        return client(self.endpoint, attempts=5, key=key)

    def get_anonymously(self, path: str, host: str | None = None) -> tuple[int, bytes | None]:
        with closing(http.client.HTTPConnection(urlsplit(self.endpoint).netloc, timeout=60)) as connection:
            connection.request("GET", path, headers={"Host": host} if host else {})
            response = connection.getresponse()
            return response.status, response.read() if response.status == 200 else None


def policy(**statement: str) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", **statement}]})


def fill(s3: Any, bucket: str) -> None:
    """Retries, because the zones reject writes for a moment after a start."""
    request = {"Bucket": bucket, "Key": "chunked", "Body": body(bucket)}
    eventually(f"{bucket} accepts a write", lambda: status_of(s3.put_object, **request) == 200)
    s3.put_object(Bucket=bucket, Key="inline", Body=bucket.encode())


def create_tenant(subject: Subject) -> Keys:
    """Creates the tenant with its limits, users, keys and a bucket without settings. Returns the keys of `ACCESS`."""
    subject.admin(f"tenant create {TENANT}")
    subject.admin(f"tenant set {TENANT} --size 1TiB --buckets 100 --requests 100000 --bandwidth 10GiB --max-retention 30d")
    subject.in_tenant(f"kms create {KMS_KEY}")
    subject.in_tenant("policy create reading -", policy(Resource="arn:aws:s3:::*"))
    subject.in_tenant("group create readers --attach reading")
    subject.in_tenant("user create ann --group readers")
    options = {
        "owner": "--manage-users",
        "reader": "--whole-tenant --read-only --expires 90d --description reports",
        "user": "--user ann",
        "disabled": "--whole-tenant",
    }
    created = {name: subject.in_tenant(f"key create {words}") for name, words in options.items()}
    keys = {name: (key["accessKeyId"], key["secretAccessKey"]) for name, key in created.items()}
    subject.in_tenant(f"key disable {keys['disabled'][0]}")
    s3 = subject.s3(keys["owner"])
    s3.create_bucket(Bucket="plain")
    fill(s3, "plain")
    return keys


def create_bucket(subject: Subject, keys: Keys, bucket: str) -> None:
    """Creates a versioned bucket with each kind of object and setting. It leaves no blob to delete."""
    s3 = subject.s3(keys["owner"])
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    fill(s3, bucket)
    write_objects(subject, s3, bucket)
    configure(subject, s3, bucket)
    assert access(subject, keys, bucket) == ACCESS

    def is_public() -> bool:
        return all(status == ANONYMOUS[key] for (key, _), (status, _) in public(subject, bucket).items())

    eventually(f"the public URLs of {bucket} work", is_public, 10)


def write_objects(subject: Subject, s3: Any, bucket: str) -> None:
    def put(key: str, data: bytes | None = None, **options: Any) -> None:
        s3.put_object(Bucket=bucket, Key=key, Body=body(key) if data is None else data, **options)

    until = datetime.now(UTC) + timedelta(days=1)
    put("inline", b"", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until)
    put("held", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=until, ObjectLockLegalHoldStatus="ON")
    s3.delete_object(Bucket=bucket, Key="chunked")
    headers = {"ContentType": "text/csv", "CacheControl": "max-age=60", "Metadata": {"origin": bucket}}
    put("described/ä +", Tagging="class=report&year=2027", StorageClass="STANDARD_IA", ChecksumAlgorithm="SHA256", **headers)
    put("public/logo")
    put("shared/notes", b"notes")
    modes = {
        "sse-s3": {"ServerSideEncryption": "AES256"},
        "sse-kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": KMS_KEY},
        "sse-c": CUSTOMER_KEY,
    }
    for name, mode in modes.items():
        put(f"{name}/inline", name.encode(), **mode)
        put(f"{name}/chunked", **mode)
    subject.in_tenant(f"kms rotate {KMS_KEY}")
    put("sse-kms/rotated", **modes["sse-kms"])
    for key, parts in {"multipart": [random.Random(bucket).randbytes(PART_BYTES), b"tail"], "draft": [body("draft")]}.items():
        upload = {"Bucket": bucket, "Key": key, "UploadId": s3.create_multipart_upload(Bucket=bucket, Key=key)["UploadId"]}
        sent = [
            {"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=data)["ETag"]}
            for number, data in enumerate(parts, 1)
        ]
        if key == "multipart":
            s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": sent})


def configure(subject: Subject, s3: Any, bucket: str) -> None:
    s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "owner", "Value": bucket}]})
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(Principal="*", Resource=f"arn:aws:s3:::{bucket}/shared/*"))
    cors = {"AllowedOrigins": ["https://app.example"], "AllowedMethods": ["GET"]}
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [cors]})
    expiry = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "old/"}, "Expiration": {"Days": 365}}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [expiry]})
    s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
    encryption = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [encryption]})
    subject.in_tenant(f"bucket set {bucket} --size 10GiB --objects 1000 --requests 50000")
    subject.in_tenant(f"bucket publish {bucket} --prefix public/")
    subject.in_tenant(f"domain create {bucket}.example.org --bucket {bucket}")


def access(subject: Subject, keys: Keys, bucket: str) -> dict[str, tuple[int, int]]:
    clients = {name: subject.s3(key) for name, key in keys.items()}
    return {
        name: (status_of(s3.head_object, Bucket=bucket, Key="inline"), status_of(s3.list_objects_v2, Bucket=bucket))
        for name, s3 in clients.items()
    }


def public(subject: Subject, bucket: str) -> dict[tuple[str, str], tuple[int, bytes | None]]:
    """The responses to anonymous reads, by object and URL. A URL omits the gateway's own address."""
    path = urlsplit(subject.in_tenant(f"bucket show {bucket}")["urls"]["path"]).path
    domain = f"{bucket}.example.org"
    found = {(key, f"{path}{key}"): subject.get_anonymously(f"{path}{key}") for key in ANONYMOUS}
    if bucket != "plain":
        found |= {(key, f"{domain}/{key}"): subject.get_anonymously(f"/{key}", domain) for key in ANONYMOUS}
    return found


def stable(document: Any) -> Any:
    if isinstance(document, dict):
        return {name: stable(value) for name, value in document.items() if name not in UNSTABLE}
    return [stable(item) for item in document] if isinstance(document, list) else document


def content(response: dict[str, Any]) -> dict[str, Any]:
    del response["ResponseMetadata"]
    return response | {"Body": hashlib.sha256(response["Body"].read()).hexdigest()} if "Body" in response else response


def seen(subject: Subject, keys: Keys) -> dict[str, Any]:
    """What the tenant's clients, anonymous clients and an administrator see of the tenant."""
    s3 = subject.s3(keys["owner"])
    found = {command: stable(subject.admin(command)) for command in ["tenant list", f"tenant show {TENANT}"]}
    for command in [*(f"{kind} list" for kind in LISTS), "policy show reading"]:
        found[command] = stable(subject.in_tenant(command))
    found["list_buckets"] = content(s3.list_buckets())
    for bucket in (entry["Name"] for entry in found["list_buckets"]["Buckets"]):
        found[f"{bucket} show"] = stable(subject.in_tenant(f"bucket show {bucket}"))
        found[f"{bucket} history"] = subject.in_tenant(f"bucket history {bucket}")["items"]
        found[f"{bucket} access"] = access(subject, keys, bucket)
        found[f"{bucket} public"] = public(subject, bucket)
        for call in SETTINGS:
            try:
                found[f"{bucket} {call}"] = content(getattr(s3, call)(Bucket=bucket))
            except ClientError as error:
                if error.response["ResponseMetadata"]["HTTPStatusCode"] != 404:
                    raise
        found |= seen_objects(s3, bucket)
    return found


def seen_objects(s3: Any, bucket: str) -> dict[str, Any]:
    versions, uploads = content(s3.list_object_versions(Bucket=bucket)), content(s3.list_multipart_uploads(Bucket=bucket))
    found = {f"{bucket} versions": versions, f"{bucket} uploads": uploads}
    for version in versions["Versions"]:
        request = {"Bucket": bucket, "Key": version["Key"], "VersionId": version["VersionId"]}
        name = " ".join(request.values())
        customer_key = CUSTOMER_KEY if version["Key"].startswith("sse-c/") else {}
        found[name] = content(s3.get_object(**request, **customer_key, ChecksumMode="ENABLED"))
        found[f"{name} tags"] = content(s3.get_object_tagging(**request))
        if version["Key"] == "multipart":
            found[f"{name} last part"] = content(s3.get_object(**request, PartNumber=2))
    for upload in uploads.get("Uploads", []):
        request = {"Bucket": bucket, "Key": upload["Key"], "UploadId": upload["UploadId"]}
        found[" ".join(request.values())] = content(s3.list_parts(**request))
    return found


def assert_same(expected: dict[str, Any], found: dict[str, Any]) -> None:
    names = sorted(name for name in expected.keys() | found.keys() if expected.get(name) != found.get(name))
    assert not names, "\n".join(f"{name}:\n  was {expected.get(name)}\n  is  {found.get(name)}" for name in names)
