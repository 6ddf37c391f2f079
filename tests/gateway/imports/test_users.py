"""Imports the users of a real MinIO, and compares which requests both servers allow."""

import base64
import hashlib
import http.client
import json
import shlex
import time
import unittest
import zipfile
from typing import Any

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness import Gateway, Minio, Sandbox, client

ROOT = ("root-user", "root-secret")
TAGS = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
RULE = "<Rule><Status>Enabled</Status><Filter><Prefix>x</Prefix></Filter><Expiration><Days>9</Days></Expiration></Rule>"
DELETE = "<Delete><Object><Key>gone</Key>{}</Object></Delete>"
LOCK = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"

# Each request is a method, a target, and optionally a body and headers. None changes the result of another.
REQUESTS: dict[str, tuple[Any, ...]] = {
    "list buckets": ("GET", "/"),
    "create bucket": ("PUT", "/data-new"),
    "delete bucket": ("DELETE", "/data"),
    "head bucket": ("HEAD", "/data"),
    "location": ("GET", "/data?location"),
    "list": ("GET", "/data?list-type=2&prefix="),
    "list home": ("GET", "/data?list-type=2&prefix=home%2Fhome%2F"),
    "list private": ("GET", "/data?delimiter=%2F&prefix=private%2F"),
    "list other": ("GET", "/other?list-type=2&prefix="),
    "list versions": ("GET", "/data?versions&prefix="),
    "list uploads": ("GET", "/data?uploads&prefix="),
    "get versioning": ("GET", "/data?versioning"),
    "put versioning": ("PUT", "/data?versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"),
    "get policy": ("GET", "/data?policy"),
    "delete policy": ("DELETE", "/data?policy"),
    "get bucket tags": ("GET", "/data?tagging"),
    "put bucket tags": ("PUT", "/data?tagging", TAGS),
    "get lifecycle": ("GET", "/data?lifecycle"),
    "put lifecycle": ("PUT", "/data?lifecycle", f"<LifecycleConfiguration>{RULE}</LifecycleConfiguration>"),
    "get encryption": ("GET", "/data?encryption"),
    "get lock": ("GET", "/data?object-lock"),
    "put lock": ("PUT", "/data?object-lock", LOCK),
    "get bucket acl": ("GET", "/data?acl"),
    "get": ("GET", "/data/file"),
    "head": ("HEAD", "/data/file"),
    "get missing": ("GET", "/data/missing"),
    "get home": ("GET", "/data/home/home/file"),
    "get private": ("GET", "/data/private/file"),
    "get other": ("GET", "/other/file"),
    "get version": ("GET", "/data/file?versionId=VERSION"),
    "get tags": ("GET", "/data/file?tagging"),
    "get version tags": ("GET", "/data/file?tagging&versionId=VERSION"),
    "put tags": ("PUT", "/data/file?tagging", TAGS),
    "put version tags": ("PUT", "/data/file?tagging&versionId=VERSION", TAGS),
    "delete tags": ("DELETE", "/data/file?tagging"),
    "get retention": ("GET", "/data/file?retention"),
    "get hold": ("GET", "/data/file?legal-hold"),
    "put hold": ("PUT", "/data/file?legal-hold", "<LegalHold><Status>OFF</Status></LegalHold>"),
    "put": ("PUT", "/data/new", "x"),
    "put with acl": ("PUT", "/data/new", "x", {"x-amz-acl": "private"}),
    "put with tags": ("PUT", "/data/new", "x", {"x-amz-tagging": "a=b"}),
    "put home": ("PUT", "/data/home/home/new", "x"),
    "put private": ("PUT", "/data/private/new", "x"),
    "put other": ("PUT", "/other/new", "x"),
    "copy": ("PUT", "/other/copy", "", {"x-amz-copy-source": "/data/private/file"}),
    "start upload": ("POST", "/data/upload?uploads"),
    "list parts": ("GET", "/data/upload?uploadId=UPLOAD"),
    "abort upload": ("DELETE", "/data/elsewhere?uploadId=UPLOAD"),
    "delete": ("DELETE", "/data/gone"),
    "delete version": ("DELETE", "/data/gone?versionId=null"),
    "delete many": ("POST", "/data?delete", DELETE.format("")),
    "delete many versions": ("POST", "/data?delete", DELETE.format("<VersionId>null</VersionId>")),
}


def allow(actions: str, paths: str = "*", **elements: Any) -> dict[str, Any]:
    resources = [f"arn:aws:s3:::{path}" for path in paths.split()]
    return {"Effect": "Allow", "Action": [f"s3:{name}" for name in actions.split()], "Resource": resources, **elements}


def deny(actions: str, paths: str = "*", **elements: Any) -> dict[str, Any]:
    return allow(actions, paths, Effect="Deny", **elements)


BUILT_IN = ["readonly", "writeonly", "readwrite", "diagnostics", "consoleAdmin"]
# Each policy has a user with its name.
CUSTOM = {
    "bucket": [allow("*", "data/*"), allow("ListAllMyBuckets")],
    "home": [
        allow("GetObject PutObject PutObjectTagging", "data/home/${aws:username}/*"),
        allow("ListBucket", "data", Condition={"StringLike": {"s3:prefix": ["", "home/${aws:username}/*"]}}),
    ],
    "except": [allow("*"), deny("*", "data/private/*"), deny("DeleteObjectVersion PutBucket*")],
    "negated": [
        {"Effect": "Allow", "Action": ["s3:Get*", "s3:List*", "s3:*Tagging"], "NotResource": ["arn:aws:s3:::other/*"]},
        allow("ListAllMyBuckets"),
    ],
    "network": [
        allow("Get*", Condition={"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}),
        allow("PutObject", Condition={"Bool": {"aws:SecureTransport": "true"}}),
        allow("ListAllMyBuckets"),
    ],
    "hiding": [deny("ListBucket GetBucketLocation", "other/*")],
    "unknown": [allow("*"), deny("GetObject", "other/*", Condition={"StringEquals": {"aws:groups": "nobody"}})],
}
# The parent and the inline policy of each service account.
SERVICE_ACCOUNTS = {
    "inherits": ("home", None),
    "inline": ("except", [allow("GetObject ListBucket DeleteObject", "data/*"), allow("ListAllMyBuckets")]),
    "of-root": (ROOT[0], [allow("*", "other/*"), allow("ListAllMyBuckets")]),
    "of-disabled": ("disabled", None),
}
KEYS = [*BUILT_IN, *CUSTOM, *SERVICE_ACCOUNTS, "member", "suspended", "disabled", "both"]
# What only MinIO allows, and a part of the note that must report it.
NARROWED = {
    "writeonly": ({"put with tags"}, "upload with tags"),
    "member": ({"put with tags"}, "upload with tags"),
    "home": ({"list buckets"}, "ListBuckets"),
    "inherits": ({"list buckets"}, "ListBuckets"),
    "both": ({"list buckets"}, "ListBuckets"),
    "unknown": ({"get other"}, "aws:groups"),
}


def secret(key: str) -> str:
    return f"secret of {key}"


class Server:
    """An S3 server on loopback, with the buckets and objects that the requests use."""

    def __init__(self, port: int) -> None:
        self.port = port
        s3 = client(f"http://127.0.0.1:{port}", key=ROOT)
        s3.create_bucket(Bucket="data", ObjectLockEnabledForBucket=True)
        s3.create_bucket(Bucket="other")
        s3.put_object(Bucket="other", Key="file", Body=b"x")
        for key in ["home/home/file", "private/file", "file"]:
            self.version = s3.put_object(Bucket="data", Key=key, Body=b"x")["VersionId"]
        self.upload = s3.create_multipart_upload(Bucket="data", Key="upload")["UploadId"]
        s3.close()

    def send(self, key: tuple[str, str], method: str, target: str, body: str = "", headers: Any = None) -> tuple[int, bytes]:
        target = target.replace("VERSION", self.version).replace("UPLOAD", self.upload)
        headers = {"content-md5": base64.b64encode(hashlib.md5(body.encode()).digest()).decode(), **(headers or {})}
        request = AWSRequest(method, f"http://127.0.0.1:{self.port}{target}", headers, body.encode())
        S3SigV4Auth(Credentials(*key), "s3", "us-east-1").add_auth(request)
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=20)
        try:
            connection.request(method, target, body.encode(), dict(request.headers))
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def allowed(self, key: tuple[str, str]) -> set[str]:
        """The requests that pass authorization. Some then fail for another reason, such as a bucket that is not empty."""
        responses = {name: self.send(key, *request) for name, request in REQUESTS.items()}
        self.send(ROOT, "DELETE", "/data-new")
        assert all(status < 500 for status, _ in responses.values()), responses
        # DeleteObjects reports a denial in the body of a successful response.
        return {name for name, (status, body) in responses.items() if status != 403 and (status != 200 or b"<Error>" not in body)}


class ImportUsers(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.sandbox = Sandbox("ImportUsers")
        cls.addClassCleanup(cls.sandbox.close)
        cls.directory, minio = cls.sandbox.directory, Minio(cls.sandbox, key=ROOT)
        cls.gateway = Gateway(cls.sandbox, "cairn-data", "cairn serve", key=ROOT)
        cls.sandbox.environment["MC_HOST_old"] = minio.address_for_mc()
        cls.minio, cls.cairn = Server(minio.port), Server(cls.gateway.port)
        cls.create_users()
        cls.mc("cluster iam export old --output users.zip")
        cls.dry_run = cls.import_users("users.zip", "--root-user", ROOT[0], "--dry-run")
        cls.keys_after_dry_run = json.loads(cls.execute("cairn", "admin", "key", "list", "--json"))["items"]
        cls.report = cls.import_users("users.zip", "--root-user", ROOT[0])

    @classmethod
    def execute(cls, *command: str) -> str:
        return cls.sandbox.output(shlex.join(command))

    @classmethod
    def mc(cls, words: str, *arguments: str) -> None:
        cls.execute("mc", "admin", *words.split(), *arguments)

    @classmethod
    def policy_file(cls, statements: list[dict[str, Any]]) -> str:
        (cls.directory / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
        return "policy.json"

    @classmethod
    def create_users(cls) -> None:
        for name, statements in CUSTOM.items():
            cls.mc(f"policy create old {name}", cls.policy_file(statements))
        own = {"member": "writeonly", "suspended": "readwrite", "disabled": "readwrite", "both": "readonly,hiding"}
        users = [*BUILT_IN, *CUSTOM, *own]
        # `user add` and `policy attach` each spend about half a second on a key derivation.
        with zipfile.ZipFile(cls.directory / "seed.zip", "w") as seed:
            for name, entry in {
                "users": lambda user: {"secretKey": secret(user), "status": "enabled"},
                "user_mappings": lambda user: {"policy": own.get(user, user)},
            }.items():
                seed.writestr(f"iam-assets/{name}.json", json.dumps({user: entry(user) for user in users}))
        cls.mc("cluster iam import old seed.zip")
        for key, (parent, statements) in SERVICE_ACCOUNTS.items():
            inline = ["--policy", cls.policy_file(statements)] if statements else []
            expiry = time.strftime("%Y-%m-%d", time.gmtime(time.time() + 30 * 86_400))
            cls.mc(f"user svcacct add old {parent} --access-key {key} --expiry {expiry} --secret-key", secret(key), *inline)
        cls.mc("group add old readers member")
        cls.mc("policy attach old readonly --group readers")
        cls.mc("group add old former suspended")
        cls.mc("group disable old former")
        cls.mc("user disable old disabled")

    @classmethod
    def import_users(cls, *arguments: str) -> dict[str, Any]:
        report = json.loads(cls.execute("cairn", "admin", "import", "users", "--json", *arguments))
        return {identity.get("accessKeyId", identity["user"]): identity for identity in report["identities"]}

    def test_both_servers_allow_the_same_requests(self) -> None:
        for server in [self.minio, self.cairn]:
            self.assertEqual(server.allowed(ROOT), set(REQUESTS))
        for key in KEYS:
            with self.subTest(key):
                on_minio, on_cairn = (server.allowed((key, secret(key))) for server in [self.minio, self.cairn])
                narrowed, note = NARROWED.get(key, (set(), ""))
                self.assertEqual(on_cairn - on_minio, set(), "access was widened")
                self.assertEqual(on_minio - on_cairn, narrowed)
                self.assertIn(note, " ".join(self.report[key]["notes"]))
                self.assertEqual(self.report[key]["outcome"], "created")

    def test_the_structure_is_kept(self) -> None:
        users = {user["name"]: user for user in json.loads(self.execute("cairn", "admin", "user", "list", "--json"))["items"]}
        self.assertEqual((users["member"]["groups"], users["member"]["policies"]), (["readers"], ["writeonly"]))
        self.assertEqual({name for name, user in users.items() if not user["enabled"]}, {"suspended", "disabled"})
        self.assertEqual(users["home"]["usedByCount"], 2)
        self.assertIn("${aws:username}", self.execute("cairn", "admin", "policy", "show", "home"))

    def test_a_dry_run_reports_the_same_and_changes_nothing(self) -> None:
        self.assertEqual(self.dry_run, self.report)
        self.assertEqual([key["accessKeyId"] for key in self.keys_after_dry_run], [ROOT[0]])

    def test_a_service_account_keeps_its_expiry(self) -> None:
        keys = {key["accessKeyId"]: key for key in json.loads(self.execute("cairn", "admin", "key", "list", "--json"))["items"]}
        self.assertIsNotNone(keys["inline"]["expires"])
        self.assertEqual(keys["inline"]["expires"], self.report["inline"]["expires"])

    def test_a_later_export_changes_nothing(self) -> None:
        self.mc("cluster iam export old --output again.zip")
        again = self.import_users("again.zip", "--root-user", ROOT[0])
        for key, identity in self.report.items():
            self.assertEqual(again[key]["outcome"], identity["outcome"].replace("created", "unchanged"), key)

    def test_an_existing_key_is_never_changed(self) -> None:
        keys = [("readonly", secret("readonly")), ("writeonly", "another secret"), ROOT, ("new", secret("new")), ("weak", "any")]
        identities = [
            {"name": id, "credentials": [{"accessKey": id, "secretKey": key}], "actions": ["Admin"]} for id, key in keys
        ]
        (self.directory / "s3.json").write_text(json.dumps({"identities": identities}))
        report = self.import_users("s3.json")
        self.assertEqual([report[id]["outcome"] for id, _ in keys], ["conflict", "conflict", "conflict", "created", "skipped"])
        self.assertEqual([self.cairn.send(key, *REQUESTS["put"])[0] for key in keys], [403, 403, 200, 200, 403])
        self.execute("cairn", "admin", "tenant", "create", "team")
        self.assertIn("another tenant", self.import_users("s3.json", "--tenant", "team")["new"]["notes"][0])

    def test_no_output_has_a_secret(self) -> None:
        text = self.execute("cairn", "admin", "import", "users", "users.zip")
        log = self.gateway.complete_output()
        self.assertIn("key imported", log)
        self.assertIn("--root-user", text)
        self.assertNotIn(secret(""), text + log + json.dumps(self.report))
