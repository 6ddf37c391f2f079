"""Sends the same requests to MinIO and to its imported copy, under generated bucket policies (I8)."""

import http.client
import json
import random
from typing import Any

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from gateway.imports.sources import Importing
from harness import KEY, LONG, SECRET, SEED, Minio

KEYS = ["public/a", "private/a", "index"]
OBJECT_ACTIONS = "s3:* s3:Get* s3:GetObject s3:GetObjectVersion s3:PutObject s3:DeleteObject s3:DeleteObjectVersion".split()
OBJECT_ACTIONS += ["s3:GetObjectTagging", "s3:PutObjectTagging", "s3:*Object"]
BUCKET_ACTIONS = ["s3:ListBucket", "s3:ListBucketVersions", "s3:GetBucketLocation", "s3:GetBucketPolicy", "s3:*"]
CONDITIONS = [
    {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}},
    {"NotIpAddress": {"aws:SourceIp": "127.0.0.0/8"}},
    {"Bool": {"aws:SecureTransport": "false"}},
    {"StringNotLike": {"aws:Referer": "https://app.example/*"}},
    {"StringEquals": {"aws:principaltype": "User"}},
]
TAGS = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
ROOT, READER, OUTSIDER = (KEY, SECRET), ("reader", "reader-secret"), ("outsider", "outsider-secret")
CONFIGURATION = "requests for configuration"


def statement(effect: str, actions: list[str], resources: list[str], **more: Any) -> dict[str, Any]:
    return {"Effect": effect, "Principal": {"AWS": ["*"]}, "Action": actions, "Resource": resources} | more


def generate(choices: random.Random, arn: str) -> list[dict[str, Any]]:
    statements = []
    for index in range(choices.randint(1, 4)):
        effect = "Allow" if index == 0 or choices.random() < 0.4 else "Deny"
        if choices.random() < 0.3:
            actions = choices.sample(BUCKET_ACTIONS, 2)
            added = statement(effect, actions, [arn, f"{arn}/*"] if "s3:*" in actions else [arn])
        else:
            pattern = choices.choice(["*", "*", "public/*", "private/*", "index", "p?blic/*"])
            added = statement(effect, choices.sample(OBJECT_ACTIONS, choices.randint(1, 3)), [f"{arn}/{pattern}"])
        if choices.random() < 0.25:
            added["Condition"] = choices.choice(CONDITIONS)
        if choices.random() < 0.1:
            added["Principal"] = {"AWS": ["reader"]}
        statements.append(added)
    return statements


def requests(versions: dict[str, str], spare: dict[str, str]) -> list[tuple[str, str, str, str]]:
    """Each is its kind as the plan names it, a method, a target and a body. Only a `spare` version is ever deleted."""
    found = [
        ("s3:ListBucket", "GET", "?list-type=2", ""),
        ("s3:ListBucket", "HEAD", "", ""),
        ("s3:ListBucketVersions", "GET", "?versions=", ""),
        ("s3:ListBucketMultipartUploads", "GET", "?uploads=", ""),
        ("s3:GetBucketLocation", "GET", "?location=", ""),
        (CONFIGURATION, "GET", "?policy=", ""),
        (CONFIGURATION, "GET", "?versioning=", ""),
    ]
    for key in KEYS:
        version = f"versionId={versions[key]}"
        found += [
            ("s3:GetObject", "GET", f"/{key}", ""),
            ("s3:GetObject", "HEAD", f"/{key}", ""),
            ("s3:GetObjectVersion", "GET", f"/{key}?{version}", ""),
            ("s3:GetObjectTagging", "GET", f"/{key}?tagging=", ""),
            ("s3:GetObjectVersionTagging", "GET", f"/{key}?tagging=&{version}", ""),
            ("s3:PutObjectTagging", "PUT", f"/{key}?tagging=", TAGS),
            ("s3:PutObjectVersionTagging", "PUT", f"/{key}?tagging=&{version}", TAGS),
            ("s3:DeleteObjectVersion", "DELETE", f"/{key}?versionId={spare[key]}", ""),
            ("s3:PutObject", "PUT", f"/{key}", "new"),
            ("s3:DeleteObject", "DELETE", f"/{key}", ""),
        ]
    return found


def send(url: str, key: tuple[str, str] | None, method: str, target: str, body: str) -> int:
    request = AWSRequest(method, url + target, data=body.encode())
    if key:
        S3SigV4Auth(Credentials(*key), "s3", "us-east-1").add_auth(request)
    connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=30)
    try:
        connection.request(method, target, body.encode(), dict(request.headers))
        return connection.getresponse().status
    finally:
        connection.close()


class Policies(Importing):
    def test_cairn_allows_no_request_that_minio_denies(self) -> None:
        self.embedded()
        source, choices = Minio(self), random.Random(SEED)
        old, buckets = source.s3, {}
        self.environment["MC_HOST_old"] = source.address_for_mc()
        self.output(
            f"mc admin user add old {' '.join(READER)}; mc admin policy attach old readonly --user reader;"
            f"mc admin user add old {' '.join(OUTSIDER)}; mc admin policy attach old writeonly --user outsider;"
            "mc admin cluster iam export old --output users.zip"
        )
        self.admin("import users users.zip")
        fixed = [
            # A Deny of reads also covers a version, and no Deny applies to a signed request.
            lambda arn: [statement("Allow", ["s3:Get*"], [f"{arn}/*"]), statement("Deny", ["s3:GetObject"], [f"{arn}/priv*"])],
            lambda arn: [statement("Allow", ["s3:GetObject"], [f"{arn}/*"]), statement("Deny", ["s3:PutObject"], [f"{arn}/*"])],
            lambda arn: [statement("Allow", ["s3:ListBucket"], [arn]), statement("Allow", ["s3:GetObject"], [f"{arn}/*"])],
        ]
        for number in range(150 if LONG else 10):
            name = f"site-{number}"
            old.create_bucket(Bucket=name)
            old.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
            spare, versions = ({key: old.put_object(Bucket=name, Key=key, Body=b"x")["VersionId"] for key in KEYS} for _ in "ab")
            while name not in buckets:
                arn = f"arn:aws:s3:::{name}"
                statements = fixed.pop()(arn) if fixed else generate(choices, arn)
                try:
                    old.put_bucket_policy(Bucket=name, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))
                    buckets[name] = statements, requests(versions, spare)
                except ClientError as error:
                    self.assertEqual(error.response["Error"]["Code"], "MalformedPolicy")
        self.admin(f"remote add old --s3 {source.url}")
        planned = self.gateway.admin("import start old --dry-run")["items"]
        plan = {bucket["bucket"]: " ".join(bucket["notes"]) for bucket in planned}
        for command in ["start", "switch", "wait"]:
            self.admin(f"import {command} old")

        allowed = 0
        for name, (statements, sent) in buckets.items():
            with self.subTest(seed=SEED, policy=json.dumps(statements), plan=plan[name]):
                for kind, method, target, body in sent:
                    # An imported user's own permissions have their own comparison.
                    is_public = False
                    for key in [None, *([READER, OUTSIDER, ROOT] if kind in ["s3:GetObject", "s3:PutObject"] else [])]:
                        theirs, ours = (send(url, key, method, f"/{name}{target}", body) for url in [source.url, self.url])
                        what = f"{key and key[0]} {method} {target}: MinIO {theirs}, Cairn {ours}"
                        allowed += key is None and ours < 300
                        # A user may sign a request that MinIO serves without a signature.
                        is_public |= key is None and theirs != 403
                        self.assertFalse(theirs == 403 and ours != 403 and not is_public, what)
                        if ours == 403 and theirs != 403:
                            self.assertIsNone(key, what)
                            self.assertRegex(plan[name], f"lose this access.*{kind}\\b", what)
        self.assertGreater(allowed, 20)
        self.assertIn("No imported policy needs a review", self.admin("import check-policies"))
