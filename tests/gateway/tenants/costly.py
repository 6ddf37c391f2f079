"""The costliest valid input of each admin operation that a tenant can call, and a tenant with the state that it needs."""

import http.client
import json
import secrets
import ssl
from dataclasses import dataclass, field
from datetime import date, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from gateway.tenants.iam import allow, policy
from gateway.tenants.provider import Provider, Tenant

OPENAPI = json.loads((Path(__file__).parents[3] / "docs/reference/openapi.json").read_text())
OPERATIONS = {
    operation["operationId"]: (method.upper(), path, operation)
    for path, methods in OPENAPI["paths"].items()
    for method, operation in methods.items()
}
OF_TENANTS = {name for name, (*_, operation) in OPERATIONS.items() if "tenant administrator" in operation.get("description", "")}
DOCUMENT_BODY_BYTES = 2 << 20

PREFIX, TAGS = "p" * 150, {f"k{number}": "v" for number in range(10)}
# Every rule applies to every object and overrides no other rule, so no comparison ends early.
RULE = {
    "Status": "Enabled",
    "Filter": {"And": {"Prefix": PREFIX, "Tags": [{"Key": key, "Value": value} for key, value in TAGS.items()]}},
    "Expiration": {"Days": 400},
    "Transitions": [{"Days": 100, "StorageClass": "GLACIER"}],
    "NoncurrentVersionExpiration": {"NoncurrentDays": 400},
}
RULES = json.dumps({"Rules": [RULE | {"ID": f"r{number}"} for number in range(1000)]}).ljust(DOCUMENT_BODY_BYTES - 200_000)
CORS = json.dumps(
    {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": [f"{a}.{b}" for b in range(12)]} for a in range(100)]}
)
# Each pattern is compared with every action.
PATTERNS = policy(allow(["s3:*e*t*"] * 1650))
GRANTS = [{"scope": "bucket", "bucket": f"bucket-{number}", "access": "read"} for number in range(100)]
PUBLIC = {"prefixes": [f"{number}/".ljust(640, "p") for number in range(100)]}
USER = {
    "join": [f"group-{number % 10}" for number in range(140)],
    "attach": [f"policy-{number % 20}" for number in range(150)],
    "inline": dict.fromkeys("abc", PATTERNS),
}
CONSOLE_PAGES = [
    *(f"/admin/{page}" for page in ["buckets", "keys", "users", "history", "usage", "usage.csv", "usage/history?range=365+days"]),
    *(f"/admin/{page}" for page in ["people", "trash", "queues", "requests", "usage/limits"]),
    *(f"/admin/buckets/noisy/data/{tab}" for tab in ["access", "cors", "lifecycle", "settings"]),
]


def principals(bucket: str) -> str:
    """The warnings about a bucket policy look up each principal."""
    users = [f"arn:aws:iam::root:user/user-{number}" for number in range(580)]
    return policy(allow("s3:GetObject", f"{bucket}/*", Principal={"AWS": users}))


@dataclass(frozen=True)
class Call:
    """`path` overrides the path parameters, whose defaults include those of earlier responses."""

    operation: str
    body: Any = None
    query: dict[str, str] = field(default_factory=dict)
    path: dict[str, str] = field(default_factory=dict)
    statuses: tuple[int, ...] = (200,)


def calls(own: str, time: str) -> list[Call]:
    """They read the bucket `data`, and create and delete a bucket, a user and a key with the name `own`."""
    bucket, user, noisy = {"name": own}, {"kind": "users", "entity": own}, {"name": "noisy"}
    documents = {"lifecycle": RULES, "cors": CORS, "policy": principals("data")}
    lists = ["listBuckets", "listAllBuckets", "listKeys", "listPeople", "listQueues", "listTenants", "listTrash", "listLocks"]
    settings = ["getBucket", "getBucketConfig", "exportBucketConfig", "getBucketLimits", "getPublicPrefixes"]
    key = {"grants": GRANTS, "scope": {"policy": PATTERNS}, "description": own, "ifMissing": True}
    question = {"bucket": "data", "key": PREFIX.ljust(1024, "k"), "user": "user-0", "headers": "a:b\n" * 1000}
    trace = {"operations": ["GetObject"] * 32, "statuses": ["5xx"] * 32, "prefix": "p" * 1024, "last": True}
    return [
        *map(Call, [*lists, *settings, "getOpenapi", "getPrefixUsage"]),
        Call("getTenant", path=noisy),
        Call("getTenantLimits", path=noisy),
        Call("getPublicAccessBlock", query={"bucket": "data"}),
        Call("getUsage", query={"from": str(date.today() - timedelta(days=390)), "step": "day"}),
        Call("listBucketHistory", query={"prefix": "p" * 1024}),
        Call("listTenantHistory", query={"prefix": "p" * 1024}),
        Call("listEntities", path=user),
        Call("explainAccess", query=question),
        Call("traceRequests", trace, statuses=(200, 409)),
        Call("createConsoleLink", {}),
        Call("checkBucketSettings", {"documents": documents, "onlyCompares": True}),
        Call("checkBucketSettings", {"documents": documents}),
        Call("previewLifecycle", {"configuration": RULES}),
        Call("expireNow", {"noncurrentVersions": True, "uploads": True}),
        Call("rewindBucket", {"to": time, "apply": True}, statuses=(200, 409)),
        Call("purgeKeptVersions", {}),
        Call("getUndo"),
        Call("setUndoPeriod", {}),
        Call("createBucket", bucket),
        Call("setVersioning", {"enabled": True}, path=bucket),
        Call("setObjectLock", {}, path=bucket),
        Call("setBucketConfig", {"document": RULES}, path=bucket),
        Call("setBucketConfig", {"document": principals(own)}, path=bucket | {"kind": "policy"}),
        Call("setPublicPrefixes", PUBLIC, path=bucket),
        Call("trashBucket", {}, path=bucket),
        Call("restoreBucket", {}),
        Call("makeBucketPrivate", {}, path=bucket),
        Call("deletePublicPrefixes", path=bucket),
        Call("deleteBucketConfig", path=bucket),
        Call("deleteBucket", path=bucket),
        Call("createEntity", USER | {"name": own}, path=user),
        Call("checkEntityChange", USER, path=user),
        Call("changeEntity", USER, path=user),
        Call("getEntity", path=user),
        # The gateway must parse this list before it can refuse it.
        Call("changeEntity", {"join": ["g"] * (DOCUMENT_BODY_BYTES // 5 - 10)}, path=user, statuses=(400,)),
        Call("deleteEntity", query={"withKeys": "true"}, path=user),
        Call("createKey", key | {"ifMissing": False}),
        Call("createKey", key, statuses=(409,)),
        Call("narrowKey", {"grants": GRANTS}),
        Call("expireKey", {"seconds": 3600}),
        Call("setKeyState", {"enabled": False}),
        Call("revokeKey"),
        # The rotation of a key for the whole tenant reads the policy of each bucket.
        Call("createKey", {"grants": [{"scope": "tenant", "access": "read"}]}),
        Call("rotateKey", {"overlapSeconds": 0}),
        Call("revokeKey"),
        # Only single sign-on creates a person.
        Call("removePerson", path={"personId": "sso:nobody"}, statuses=(404,)),
    ]


class Administered(Provider):
    """The tenants `noisy` and `quiet`, whose administrators have tokens for the admin API and the console."""

    def start(self, command: str = "cairn serve --data new") -> None:
        self.api, self.console = self.free_address(), self.free_address()
        self.output(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=admin -days 2 -keyout tls.key"
            " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE -out tls.crt"
        )
        self.tls = ssl.create_default_context(cafile=self.directory / "tls.crt")
        self.tokens = {tenant: secrets.token_hex(32) for tenant in ["noisy", "quiet"]}
        (self.directory / "tokens").touch(0o600)
        (self.directory / "tokens").write_text("".join(f"ci@{tenant} {token}\n" for tenant, token in self.tokens.items()))
        options = f"--admin-api-listen {self.api} --admin-api-token-file tokens --admin-api-tls-cert tls.crt"
        self.serve(f"{command} {options} --admin-api-tls-key tls.key --console-listen {self.console}")
        self.noisy, self.quiet = Tenant(self.gateway, "noisy"), Tenant(self.gateway, "quiet")

    def send(self, call: Call, tenant: str = "noisy", **defaults: str) -> Any:
        method, path, _ = OPERATIONS[call.operation]
        target = path.format_map({"name": "data", "kind": "lifecycle"} | defaults | call.path) + "?" + urlencode(call.query)
        connection = http.client.HTTPSConnection(self.api, context=self.tls, timeout=90)
        try:
            body = None if call.body is None else json.dumps(call.body)
            connection.request(method, target, body, {"authorization": f"Bearer {self.tokens[tenant]}"})
            response = connection.getresponse()
            text = response.read()
        finally:
            connection.close()
        self.assertIn(response.status, call.statuses, f"{call.operation}: {text[:500]!r}")
        return json.loads(text)

    def visit(self, path: str, cookie: str = "", form: dict[str, str] | None = None) -> str:
        """Requests a page of the console, or submits a form. Returns the cookie that the response sets."""
        connection = http.client.HTTPConnection(self.console, timeout=90)
        try:
            headers = {"origin": f"http://{self.console}", "cookie": cookie}
            connection.request("POST" if form else "GET", path, form and urlencode(form), headers)
            response = connection.getresponse()
            text = response.read()
        finally:
            connection.close()
        self.assertEqual(response.status, 200, f"{path}: {text[-1000:]!r}")
        return response.headers.get("set-cookie", "").split(";")[0]

    def visit_pages(self) -> None:
        cookie = self.visit("/admin/sign-in", form={"token": self.tokens["noisy"]})
        for page in CONSOLE_PAGES:
            self.visit(page, cookie)
        key = dict(zip(["key", "secret"], self.noisy.keys.values(), strict=True))
        self.visit("/buckets/data/lifecycle", self.visit("/sign-in", form=key))

    def fill(self, count: int) -> None:
        """Gives `noisy` this many objects, buckets, users and keys, and the largest configuration."""
        self.send(Call("setVersioning", {"enabled": True}))
        self.send(Call("setObjectLock", {}))
        for number in range(count):
            self.noisy.s3.put_object(Bucket="data", Key=f"{PREFIX}{number}/file", Tagging=urlencode(TAGS))
        for number in range(count):
            self.time = self.send(Call("createBucket", {"name": f"bucket-{number}"}))["created"]
        for kind, name, amount, more in [("groups", "group", 10, {}), ("policies", "policy", 20, {"document": PATTERNS})]:
            for number in range(amount):
                self.send(Call("createEntity", {"name": f"{name}-{number}", **more}), kind=kind)
        for number in range(count):
            self.send(Call("createEntity", {"name": f"user-{number}", **(USER if number == 0 else {})}), kind="users")
            self.send(Call("createKey", {"user": f"user-{number}"}))
        for kind, document in {"lifecycle": RULES, "cors": CORS, "policy": principals("data")}.items():
            self.send(Call("setBucketConfig", {"document": document}), kind=kind)
        self.send(Call("setPublicPrefixes", PUBLIC))

    def send_all(self, own: str) -> None:
        kept: dict[str, str] = {}
        for call in calls(own, self.time):
            response = self.send(call, **kept)
            kept |= {name: response[name] for name in ["id", "accessKeyId"] if name in response}
        self.visit_pages()
