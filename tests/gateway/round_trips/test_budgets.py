"""Every S3 operation stays within a budget of round trips to the catalog, from a datacentre without the primary."""

import datetime
import itertools
import re
import sys
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from botocore import xform_name
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from gateway.changes.receivers import Changing, replication, versioned
from gateway.round_trips.counter import ANNOUNCE_COMMITS, Counter
from gateway.tenants.iam import busy_user
from harness import KEY, SECRET, ZONES, Cluster, Gateway, Postgres, client, error_of

OPERATIONS = Path(__file__).parents[3] / "crates/cairn-s3/src/operation/table.rs"
# A request is repeated until no background job adds to its count. It fails after this time and this many attempts.
SECONDS_MAX, ATTEMPTS_MIN = 40, 12
# A repetition waits for this long, so that the events of its own preparation are delivered before it.
PAUSE_SECONDS = 0.3
MIB = 1 << 20
PARTS = 20
TAGS = {"TagSet": [{"Key": "team", "Value": "storage"}]}
ENCRYPTION = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
LOCK = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
POLICY = '{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::settings/x"}}'
RULES = {"Rules": [{"Status": "Enabled", "Filter": {"Prefix": "old/"}, "Expiration": {"Days": 9}}]}
EVENTS = {"QueueConfigurations": [{"QueueArn": "arn:aws:sqs:::hook", "Events": ["s3:ObjectCreated:*"]}]}
# A configuration's name, the arguments of its Put, and the budgets of its Put, its Get and its Delete, if it has one.
CONFIGURATIONS: list[tuple[str, dict[str, Any], tuple[int, ...]]] = [
    ("BucketVersioning", {"VersioningConfiguration": {"Status": "Enabled"}}, (8, 0)),
    ("BucketOwnershipControls", {"OwnershipControls": {"Rules": [{"ObjectOwnership": "ObjectWriter"}]}}, (8, 2, 14)),
    ("BucketAcl", {"ACL": "private"}, (8, 2)),
    ("BucketEncryption", {"ServerSideEncryptionConfiguration": ENCRYPTION}, (8, 0, 8)),
    ("BucketCors", {"CORSConfiguration": {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}}, (8, 0, 8)),
    ("BucketNotificationConfiguration", {"NotificationConfiguration": EVENTS}, (14, 0)),
    ("BucketReplication", {"ReplicationConfiguration": replication("far", "replica")}, (20, 0, 10)),
    ("BucketLifecycleConfiguration", {"LifecycleConfiguration": RULES}, (8, 0, 8)),
    ("BucketWebsite", {"WebsiteConfiguration": {"IndexDocument": {"Suffix": "index.html"}}}, (8, 0, 8)),
    ("BucketTagging", {"Tagging": TAGS}, (8, 2, 8)),
    ("BucketLogging", {"BucketLoggingStatus": {"LoggingEnabled": {"TargetBucket": "logs", "TargetPrefix": ""}}}, (10, 0)),
    ("BucketPolicy", {"Policy": POLICY}, (8, 2, 8)),
    ("PublicAccessBlock", {"PublicAccessBlockConfiguration": {"BlockPublicAcls": True}}, (8, 0, 8)),
    ("ObjectLockConfiguration", {"ObjectLockConfiguration": LOCK}, (8, 0)),
]


class Budgets(Changing):
    def setUp(self) -> None:
        super().setUp()
        self.numbers, self.measured, self.problems = itertools.count(), set(), []
        clusters, postgres = [Cluster(self, zone) for zone in ZONES], Postgres(self, "postgres")
        self.counter, database = Counter(self, postgres.port), postgres.create("cairn")
        self.other = Gateway(self, "other", "cairn serve --data other")
        self.use(Gateway.on(self, "new", database.replace(str(postgres.port), str(self.counter.port)), clusters))
        self.output('psql "$DATABASE" -v ON_ERROR_STOP=1 -c "$SQL"', DATABASE=database, SQL=ANNOUNCE_COMMITS)
        self.webhook("hook")
        for name in ["old", "far"]:
            self.admin(f"remote add {name} --s3 {self.other.endpoint} --allow '*'")

    def check(self, title: str, budget: int, prepare: Callable[[], Callable[[], Any]]) -> None:
        """`prepare` returns the request. The title starts with the operation's name."""
        best, deadline = sys.maxsize, time.monotonic() + SECONDS_MAX
        attempts = itertools.count()
        while best > budget and (next(attempts) < ATTEMPTS_MIN or time.monotonic() < deadline):
            request = prepare()
            if best != sys.maxsize:
                time.sleep(PAUSE_SECONDS)
            # A change of any setting makes the next request read its key and its bucket again.
            self.user.head_bucket(Bucket=self.bucket)
            # DeleteBucket ends with a second in which the caches of all gateways expire.
            best = min(best, self.counter.count(request, 1 if title == "DeleteBucket" else 0))
        self.measured.add(title.split()[0])
        print(f"{best:2} {title} in {self.bucket}", file=sys.stderr)
        if best > budget:
            self.problems.append(f"{title} in {self.bucket}: {best} round trips, and the budget is {budget}")

    def expect(self, title: str, budget: int, fresh: Callable[[], dict[str, Any] | None] = dict, **arguments: Any) -> None:
        """Checks a call of boto3. `fresh` prepares each attempt, and returns further arguments."""

        def prepare() -> Callable[[], Any]:
            all_arguments = {"Bucket": self.bucket} | arguments | (fresh() or {})
            return lambda: self.call(title.split()[0], **all_arguments)

        self.check(title, budget, prepare)

    def call(self, operation: str, **arguments: Any) -> None:
        response = getattr(self.user, xform_name(operation))(**arguments)
        if "Body" in response:
            response["Body"].read()

    def new_key(self) -> dict[str, str]:
        return {"Key": f"new/{next(self.numbers)}"}

    def small(self) -> dict[str, str]:
        key = self.new_key()
        self.s3.put_object(Bucket=self.bucket, Body=b"x" * 20_000, **key)
        return key

    def upload(self, parts: int = 0) -> dict[str, Any]:
        key = self.new_key()
        upload = key | {"UploadId": self.s3.create_multipart_upload(Bucket=self.bucket, **key)["UploadId"]}
        for number in range(1, parts + 1):
            self.s3.upload_part_copy(Bucket=self.bucket, PartNumber=number, CopySource=f"{self.bucket}/part", **upload)
        return upload

    def completion(self, parts: int) -> dict[str, Any]:
        upload = self.upload(parts)
        listed = self.s3.list_parts(Bucket=self.bucket, **upload)["Parts"]
        return upload | {"MultipartUpload": {"Parts": [{name: part[name] for name in ("PartNumber", "ETag")} for part in listed]}}

    def test_every_operation_has_a_budget_and_keeps_it(self) -> None:
        self.user = self.s3
        self.other.s3.create_bucket(Bucket="imported")
        self.other.s3.put_object(Bucket="imported", Key="old", Body=b"old")
        for step in ["start", "wait", "switch", "wait"]:
            self.gateway.run(f"import {step} old/imported")
        self.assertEqual(self.gateway.admin("import status old/imported")["items"][0]["phase"], "complete")
        for name in ["plain", "limited", "subscribed", "protected"]:
            self.s3.create_bucket(Bucket=name)
        versioned(self.s3, "encrypted")
        self.s3.put_bucket_encryption(Bucket="encrypted", ServerSideEncryptionConfiguration=ENCRYPTION)
        versioned(self.s3, "locked", ObjectLockEnabledForBucket=True)
        self.s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=LOCK)
        self.notify("subscribed", "hook")
        self.admin("bucket set limited --requests 100000 --bandwidth 10GiB")
        self.admin("bucket set limited --size 1TiB")
        key_id, secret = re.findall(r"^aws_\w+ = (.*)", self.admin("key create --bucket protected --no-delete"), re.MULTILINE)
        # Jobs would add to the counts. Some cannot be paused.
        for job in self.gateway.admin("job list")["items"]:
            self.gateway.run(f"job pause {job['name']}")
        self.buckets()
        for self.bucket in ["plain", "encrypted", "locked", "subscribed", "limited", "imported", "protected"]:
            self.user = client(self.url, key=(key_id, secret)) if self.bucket == "protected" else self.s3
            self.objects()
            self.uploads()
            if self.bucket != "protected":
                self.changes_of_objects()
            if self.bucket in ("plain", "encrypted"):
                self.listings()
        iam = client(self.url, service="iam")
        key = busy_user(iam, "busy", "plain")
        self.bucket, self.user = "plain", client(self.url, key=(key["AccessKeyId"], key["SecretAccessKey"]))
        self.expect("GetObject by a user in five groups", 1, Key="twice")
        operations = set(re.findall(r"^        (\w+): [A-Z]+ \w+ \[", OPERATIONS.read_text(), re.MULTILINE))
        self.assertGreater(len(operations), 60)
        self.assertEqual(operations - self.measured, set(), "these operations have no budget")
        self.assertEqual(self.problems, [], "\n".join(self.problems))

    def buckets(self) -> None:
        self.bucket = "settings"
        for bucket in [self.bucket, "logs"]:
            self.s3.create_bucket(Bucket=bucket)
        versioned(self.other.s3, "replica")
        for name, arguments, (put, get, *delete) in CONFIGURATIONS:
            self.expect(f"Put{name}", put, **arguments)
            self.expect(f"Get{name}", get)
            if name == "BucketPolicy":
                self.expect("GetBucketPolicyStatus", 2)
            for budget in delete:
                restore = partial(self.call, f"Put{name}", Bucket=self.bucket, **arguments)
                self.expect(f"Delete{name.removesuffix('Configuration')}", budget, restore)
        self.expect("HeadBucket", 0)
        self.expect("GetBucketLocation", 0)

        def new_bucket() -> dict[str, str]:
            return {"Bucket": f"bucket-{next(self.numbers)}"}

        def empty_bucket() -> dict[str, str]:
            self.s3.create_bucket(**(bucket := new_bucket()))
            return bucket

        self.expect("CreateBucket", 11, new_bucket)
        self.expect("DeleteBucket", 24, empty_bucket)
        for _ in range(40):
            empty_bucket()
        self.check("ListBuckets", 2, lambda: self.s3.list_buckets)
        self.account = self.s3.list_buckets()["Owner"]["ID"]
        tag = "<TagResourceRequest><Tags><Tag><Key>team</Key><Value>storage</Value></Tag></Tags></TagResourceRequest>"
        untag = partial(self.control, "DELETE", "?tagKeys=team")
        self.check("TagResource", 11, lambda: partial(self.control, "POST", "", tag))
        self.check("ListTagsForResource", 2, lambda: partial(self.control, "GET"))
        self.check("UntagResource", 11, lambda: self.control("POST", "", tag) or untag)

    def control(self, method: str, query: str = "", body: str = "") -> None:
        """A request of the S3 Control API, for which boto3 would put the account before the host name."""
        url = f"{self.url}/v20180820/tags/arn%3Aaws%3As3%3A%3A%3A{self.bucket}{query}"
        request = AWSRequest(method, url, data=body.encode())
        request.headers["x-amz-account-id"] = self.account
        S3SigV4Auth(Credentials(KEY, SECRET), "s3", "us-east-1").add_auth(request)
        urllib.request.urlopen(urllib.request.Request(request.url, request.data, dict(request.headers), method=method)).close()

    def objects(self) -> None:
        bucket, s3, commit = self.bucket, self.s3, self.commit()
        s3.put_object(Bucket=bucket, Key="part", Body=b"p" * 5 * MIB)
        s3.complete_multipart_upload(Bucket=bucket, **(parts := self.completion(PARTS)))
        version = s3.put_object(Bucket=bucket, Key="twice", Body=b"first").get("VersionId", "null")
        s3.put_object(Bucket=bucket, Key="twice", Body=b"second")

        def unread() -> dict[str, str]:
            """A copy of the object with parts, which the gateway has not cached."""
            s3.copy_object(Bucket=bucket, CopySource=f"{bucket}/{parts['Key']}", **(key := self.new_key()))
            return key

        self.expect("PutObject", commit, self.new_key, Body=b"small")
        self.expect("PutObject of a chunk", commit, self.new_key, Body=b"x" * 20_000)
        self.check("PostObject", commit, self.form)
        self.expect("GetObject", 1, self.small)
        self.expect("GetObject by version ID", 1, Key="twice", VersionId=version)
        self.expect("GetObject of a range of 20 parts", 3, unread, Range=f"bytes={35 * MIB - 9}-{35 * MIB + 9}")
        self.expect("GetObject of that range again", 1, Key=parts["Key"], Range=f"bytes={35 * MIB - 9}-{35 * MIB + 9}")
        missing = partial(self.user.get_object, Bucket=bucket, Key="missing")
        self.check("GetObject of a missing key", 2, lambda: partial(error_of, missing))
        self.expect("HeadObject", 1, Key="twice")
        self.expect("HeadObject of a part", 2, Key=parts["Key"], PartNumber=7)
        self.expect("GetObjectAttributes", 2, Key=parts["Key"], ObjectAttributes=["ObjectParts", "ETag"], MaxParts=1000)
        self.expect("GetObjectAcl", 1, Key="twice")
        self.expect("GetObjectTagging", 1, Key="twice")
        self.expect("ListObjectAnnotations", 1, Key="twice")
        copy = 4 if commit == 2 else 6
        self.expect("CopyObject", copy, self.new_key, CopySource=f"{bucket}/part")
        self.expect("CopyObject of 20 parts", copy + 2, lambda: self.new_key() | {"CopySource": f"{bucket}/{unread()['Key']}"})

    def commit(self) -> int:
        """The round trips of a write. A default retention and a key that cannot delete need the state machine."""
        return 3 if self.bucket in ("locked", "protected") else 2

    def form(self) -> Callable[[], Any]:
        form = self.user.generate_presigned_post(self.bucket, self.new_key()["Key"])
        fields = [(name, "", value) for name, value in form["fields"].items()] + [("file", '; filename="a"', "text")]
        head = "--part\r\nContent-Disposition: form-data"
        parts = [f'{head}; name="{name}"{more}\r\n\r\n{value}\r\n' for name, more, value in fields]
        headers = {"Content-Type": "multipart/form-data; boundary=part"}
        request = urllib.request.Request(form["url"], f"{''.join(parts)}--part--\r\n".encode(), headers)
        return lambda: urllib.request.urlopen(request).close()

    def uploads(self) -> None:
        upload, commit = self.upload(), self.commit()
        part = (upload | {"PartNumber": number} for number in itertools.count(1)).__next__
        self.expect("CreateMultipartUpload", 3, self.new_key)
        self.expect("UploadPart", 1 + commit, part, Body=b"x" * 20_000)
        self.expect("UploadPartCopy", 7, part, CopySource=f"{self.bucket}/part", CopySourceRange="bytes=0-99999")
        self.expect("ListParts", 2, **upload)
        self.expect("CompleteMultipartUpload", 4, lambda: self.completion(PARTS if self.bucket == "plain" else 1))
        self.expect("AbortMultipartUpload", 4, self.upload)

    def changes_of_objects(self) -> None:
        self.expect("PutObjectTagging", 4, self.small, Tagging=TAGS)
        self.expect("DeleteObjectTagging", 4, self.small)
        self.expect("PutObjectAcl", 4, self.small, ACL="bucket-owner-full-control")
        self.expect("DeleteObject", self.commit(), self.small)
        self.expect("DeleteObjects of 30", 4, lambda: {"Delete": {"Objects": [self.small() for _ in range(30)]}})
        restore = partial(self.user.restore_object, Bucket=self.bucket, Key="twice", RestoreRequest={"Days": 1})
        self.check("RestoreObject", 1, lambda: partial(error_of, restore))
        if self.bucket == "locked":
            until = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=3)
            self.expect("PutObjectRetention", 4, self.small, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": until})
            self.expect("GetObjectRetention", 1, Key="twice")
            self.expect("PutObjectLegalHold", 4, Key="twice", LegalHold={"Status": "ON"})
            self.expect("GetObjectLegalHold", 1, Key="twice")
        if self.bucket == "encrypted":

            def version() -> dict[str, str]:
                key = self.small()
                return key | {"VersionId": self.s3.put_object(Bucket=self.bucket, Body=b"x" * 20_000, **key)["VersionId"]}

            self.expect("DeleteObject by version ID", 5, version)
            self.expect("DeleteObjects of 30 versions", 5, lambda: {"Delete": {"Objects": [version() for _ in range(30)]}})

    def listings(self) -> None:
        def add(number: int) -> None:
            key = {"Bucket": self.bucket, "Key": f"tree/{number // 5}/{number}"}
            self.s3.put_object(**key)
            self.s3.create_multipart_upload(**key)

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(add, range(150)))
        for title, scope in [("of 150 keys", {"Prefix": "tree/"}), ("of 30 folders", {"Prefix": "tree/", "Delimiter": "/"})]:
            for operation in ["ListObjects", "ListObjectsV2", "ListObjectVersions", "ListMultipartUploads"]:
                self.expect(f"{operation} {title}", 1, **scope)
            for operation in ["ListObjectVersions", "ListMultipartUploads"]:
                self.expect(f"{operation} {title}, a later page", 2, KeyMarker="tree/1/7", **scope)
