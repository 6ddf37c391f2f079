"""R4: of simultaneous changes to different parts of a setting, each succeeds and holds, whichever gateways serve them."""

import contextlib
import html
import http.client
import http.server
import json
import os
import re
import socket
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from gateway.tenants.accounting import Console, Response, exchange
from gateway.tenants.iam import allow, policy
from harness import ZONES, Cluster, Gateway, GatewayTest, Postgres, serve_http
from harness.settings import LONG

ROUNDS = 40 if LONG else 3
CONSOLE = {"CAIRN_CONSOLE_LISTEN": "127.0.0.1:0"}
BUCKET = "/v1/buckets/data"
POLICY = policy(allow("s3:GetObject"))


class Webhook(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        """The test event is of no interest."""


class Side:
    """The clients of one gateway. A request must succeed unless its caller expects another status."""

    def __init__(self, gateway: Gateway) -> None:
        self.gateway = gateway
        address = gateway.announced("The console is").split("/")[2]
        self.user = Console(address, Credentials(*gateway.root_key))
        self.administrator = Console(address, gateway.admin("console")["url"])

    def run(self, command: str) -> None:
        result = self.gateway.run(command)
        assert result.returncode == 0, f"{command}: {result.stderr}"

    def api(self, method: str, path: str, body: Any = None, revision: str = "", status: int | None = 200) -> Response:
        connection = http.client.HTTPConnection("localhost")
        with socket.socket(socket.AF_UNIX) as connection.sock:
            # The full path can exceed the limit of a socket's address.
            directory = os.open(self.gateway.machine.directory / self.gateway.name, os.O_PATH)
            connection.sock.connect(f"/proc/self/fd/{directory}/admin.sock")
            os.close(directory)
            headers = {"cairn-if-revision": revision} if revision else {}
            # The gateway can refuse a header and close before the body is sent. Its response is still readable.
            with contextlib.suppress(BrokenPipeError):
                connection.request(method, path, None if body is None else json.dumps(body), headers)
            raw = connection.getresponse()
            response = Response(raw.status, raw.headers, raw.read())
        assert status in [None, response.status], (path, response)
        return response

    def console(self, method: str, path: str, fields: dict[str, Any], status: int = 200) -> str:
        response = (self.administrator if path.startswith("/admin") else self.user).send(method, path, fields)
        assert response.status == status, (path, response)
        return response.body.decode()

    def tags(self, method: str, account: str, body: str = "") -> str:
        path = "/v20180820/tags/arn%3Aaws%3As3%3A%3A%3Adata"
        request = AWSRequest(method, self.gateway.endpoint + path, {"x-amz-account-id": account}, body.encode())
        S3SigV4Auth(Credentials(*self.gateway.root_key), "s3", "us-east-1").add_auth(request)
        response = exchange(self.gateway.endpoint.split("/")[2], method, path, body.encode(), dict(request.headers))
        assert response.status in [200, 204], response
        return response.body.decode()


Change = str | Callable[[Side], Any]


def form(path: str, **fields: Any) -> Change:
    return lambda side: side.console("POST", path, fields)


def post(path: str, **body: Any) -> Change:
    return lambda side: side.api("POST", path, body)


class Settings(GatewayTest):
    def test_two_gateways(self) -> None:
        clusters = [Cluster(self, zone) for zone in ZONES]
        database = Postgres(self, "postgres").create("cairn")
        self.prepare([Gateway.on(self, name, database, clusters, **CONSOLE) for name in ["new", "second"]])
        self.run_pairs(ROUNDS)
        self.outdated_forms()

    def test_embedded(self) -> None:
        self.prepare([Gateway(self, "new", "cairn serve --data new", **CONSOLE)] * 2)
        self.run_pairs(2)
        self.conditional_requests()
        self.mistakes_change_nothing()

    def prepare(self, gateways: list[Gateway]) -> None:
        self.use(gateways[0])
        self.sides = [Side(gateway) for gateway in gateways]
        (self.directory / "policy.json").write_text(POLICY)
        self.admin("bucket create data --versioning on")
        self.admin(f"remote create hook --webhook http://127.0.0.1:{serve_http(self, Webhook)}/")
        for command in ["tenant create acme", "user create app", "group create team", "policy create reading policy.json"]:
            self.admin(command)

    def get(self, path: str) -> Any:
        return json.loads(self.sides[0].api("GET", path).body)

    def document(self, kind: str) -> str:
        return self.get(f"{BUCKET}/config/{kind}").get("document", "")

    def together(self, *changes: Change) -> list[Any]:
        """Starts the changes at the same time, through alternating gateways."""
        barrier = threading.Barrier(len(changes))

        def run(index: int) -> Any:
            change, side = changes[index], self.sides[index % 2]
            barrier.wait()
            return side.run(change) if isinstance(change, str) else change(side)

        with ThreadPoolExecutor(len(changes)) as pool:
            return list(pool.map(run, range(len(changes))))

    def run_pairs(self, rounds: int) -> None:
        for name in [name for name in dir(self) if name.startswith("pair_of_")]:
            with self.subTest(name):
                for number in range(1, rounds + 1):
                    getattr(self, name)(number)

    def pair_of_quotas(self, n: int) -> None:
        self.together(f"bucket set data --size {n}GiB", f"bucket set data --objects {n}000")
        self.assertEqual(self.get(BUCKET)["quota"], {"bytes": n << 30, "objects": n * 1000})

    def pair_of_bucket_rates(self, n: int) -> None:
        self.together(f"bucket set data --requests {n}0000", f"bucket set data --bandwidth {n}GiB/s")
        self.assertEqual(self.get(f"{BUCKET}/limits"), {"requestsPerSecond": n * 10_000, "bytesPerSecond": n << 30})

    def pair_of_tenant_limits(self, n: int) -> None:
        options = [f"--requests {n}", f"--bandwidth {n}GiB/s", f"--size {n}", f"--max-retention {n}d", f"--buckets {n}"]
        self.together(*(f"tenant set acme {option}" for option in options), f"tenant {['resume', 'suspend'][n % 2]} acme")
        limits = self.get("/v1/tenants/acme/limits")
        self.assertEqual(limits["rate"], {"requestsPerSecond": n, "bytesPerSecond": n << 30})
        self.assertEqual([limits[name] for name in ["bytesMax", "retentionDaysMax", "bucketsMax"]], [n] * 3)
        self.assertEqual(limits["state"], ["active", "suspended"][n % 2])

    def pair_of_public_prefixes(self, _: int) -> None:
        for verb, expected in [("publish", ["a/", "b/", "c/", "d/"]), ("unpublish", [])]:
            self.together(*(f"bucket {verb} data --prefix {name}/" for name in "ab"))
            self.together(*(form(f"/admin/buckets/default/data/access/{verb}", prefix=f"{name}/") for name in "cd"))
            self.assertEqual(self.get(f"{BUCKET}/public-prefixes")["prefixes"], expected)

    def pair_of_lifecycle_rules(self, n: int) -> None:
        self.together(*(f"lifecycle set data --prefix {name}{n}/ --expire 9d --apply" for name in "ab"))
        for page, names in [("/admin/buckets/default/data", "cd"), ("/buckets/data", "ef")]:
            self.together(*(form(f"{page}/lifecycle/add", name=f"{name}{n}", prefix=f"{name}{n}/", Days=9) for name in names))
        self.assertEqual(self.document("lifecycle").count("<Rule>"), 6 * n)

    def pair_of_cors_rules(self, n: int) -> None:
        origins = [f"https://{name}{n}.example" for name in "ab"]
        self.together(*(form("/buckets/data/cors/add", AllowedOrigin=origin, AllowedMethod="GET") for origin in origins))
        self.assertEqual(self.document("cors").count("<CORSRule>"), 2 * n)

    def pair_of_notification_rules(self, n: int) -> None:
        rule = {"destination": "hook", "Event": "s3:ObjectRemoved:*"}
        self.together(*(form("/buckets/data/notification/add", name=f"{x}{n}", prefix=f"{x}{n}/", **rule) for x in "ab"))
        self.assertEqual(self.document("notification").count("<Id>"), 2 * n)

    def pair_of_website_parts(self, n: int) -> None:
        """A file with only routing rules keeps the index document."""
        path = f"{BUCKET}/config/website"
        self.together(post(path, document=json.dumps({"IndexDocument": {"Suffix": "old.html"}})))
        documents = [[{"Redirect": {"HostName": "example.org"}}], {"IndexDocument": {"Suffix": f"{n}.html"}}]
        self.together(*(post(path, document=json.dumps(document)) for document in documents))
        self.assertIn(f">{n}.html<", self.document("website"))

    def pair_of_policy_statements(self, _: int) -> None:
        for verb, expected in [("publish", 2), ("unpublish", 0)]:
            self.together(*(form(f"/buckets/data/access/{verb}", prefix=f"{name}/") for name in "ab"))
            self.assertEqual(self.document("policy").count("s3:GetObject"), expected)

    def pair_of_tags(self, _: int) -> None:
        self.s3.delete_bucket_tagging(Bucket="data")
        account = self.get(BUCKET)["ownerId"]
        body = "<TagResourceRequest><Tags><Tag><Key>{}</Key><Value>v</Value></Tag></Tags></TagResourceRequest>"
        self.together(*(lambda side, key=key: side.tags("POST", account, body.format(key)) for key in "ab"))
        self.assertEqual(self.sides[0].tags("GET", account).count("<Key>"), 2)

    def pair_of_remote_options(self, n: int) -> None:
        self.admin(f"tenant create tenant{n}")
        self.together(f"remote set hook --tenant tenant{n}", f"remote set hook --backlog-limit {n}000")
        (remote,) = self.get("/v1/remotes")["items"]
        self.assertEqual([len(remote["allow"]), remote["backlogLimit"]], [n + 1, n * 1000])

    def pair_of_key_changes(self, _: int) -> None:
        """Neither a longer expiry nor wider grants may undo the other change."""
        key = self.gateway.admin("key create --whole-tenant")["accessKeyId"]
        path = f"/v1/keys/{key}"
        soon, _later = self.together(post(f"{path}/expiry", seconds=3600), post(f"{path}/expiry", seconds=360_000))
        read, write = ([{"scope": "tenant", "access": access}] for access in ["read", "write"])
        self.together(
            post(f"{path}/narrow", grants=read),
            lambda side: side.api("POST", f"{path}/narrow", {"grants": write}, status=None),
            post(f"{path}/state", enabled=False),
        )
        (found,) = [item for item in self.get("/v1/keys")["items"] if item["accessKeyId"] == key]
        self.assertEqual([found["grants"], found["enabled"]], [read, False])
        self.assertLessEqual(found["expires"], json.loads(soon.body)["expires"])

    def pair_of_entity_changes(self, n: int) -> None:
        for path in ["/v1/iam/users/app", "/v1/iam/groups/team"]:
            self.together(*(post(path, inline={f"{name}{n}": POLICY}) for name in "ab"))
            self.assertEqual(len(self.get(path)["documents"]), 2 * n)
        texts = {policy(allow("s3:GetObject", f"arn:aws:s3:::data/{name}{n}")) for name in "ab"}
        self.together(*(post("/v1/iam/policies/reading", document=text) for text in texts))
        self.assertLessEqual(texts, {version["text"] for version in self.get("/v1/iam/policies/reading")["documents"]})

    def pair_of_kms_changes(self, n: int) -> None:
        self.admin(f"kms create key{n}")
        self.together(post(f"/v1/kms-keys/key{n}/rotate"), post(f"/v1/kms-keys/key{n}/disable"))
        (key,) = [item for item in self.get("/v1/kms-keys")["items"] if item["name"] == f"key{n}"]
        self.assertEqual([key["versions"], key["enabled"]], [2, False])

    def outdated_forms(self) -> None:
        """Two people open the same form. The second one to save it is told, although their gateway's cache is older."""
        self.s3.put_object(Bucket="data", Key="file")
        first, second = self.sides
        text = policy(allow("s3:ListBucket"))
        for page, query, action, fields in [
            ("/admin/buckets", {}, "buckets/quota", {"objects": 77}),
            ("/admin/usage/limits", {}, "buckets/limits", {"requests": 7777}),
            ("/admin/usage/limits", {"tenant": "acme"}, "tenants/limits", {"requests": 77}),
            ("/admin/usage/limits", {"tenant": "acme"}, "tenants/quota", {"buckets": 77}),
            ("/admin/users/show", {"name": "app"}, "users/put-inline", {"document": text}),
            ("/admin/users/show", {"kind": "policies", "name": "reading"}, "users/update", {"document": text}),
            ("/admin/buckets/default/data/lifecycle", {}, "lifecycle/remove", {}),
            ("/buckets/data/cors", {}, "cors/remove", {}),
            ("/buckets/data/access", {}, "access/block", {"BlockPublicAcls": "on"}),
            ("/buckets/data/settings", {}, "settings/encryption", {"algorithm": "AES256", "block_sse_c": "on"}),
            ("/buckets/data/settings", {}, "settings/lock", {"mode": "GOVERNANCE", "days": 1}),
            ("/buckets/data/object", {"key": "file"}, "object/tags", {"tag": "a", "value": "b"}),
        ]:
            with self.subTest(action):
                urls = map(html.unescape, re.findall(r' action="([^"]*)"', first.console("GET", page, query)))
                url = next(url for url in urls if action in url)
                first.console("POST", url, fields)
                self.assertIn("has changed since this page was loaded", second.console("POST", url, fields, 409))

    def conditional_requests(self) -> None:
        api = self.sides[0].api
        for read, method, path, body in [
            (BUCKET, "POST", f"{BUCKET}/quota", {"objects": 77}),
            (BUCKET, "POST", f"{BUCKET}/object-lock", {}),
            (None, "POST", f"{BUCKET}/limits", {}),
            (None, "POST", f"{BUCKET}/public-prefixes", {"prefixes": ["z/"]}),
            (None, "DELETE", f"{BUCKET}/public-prefixes", None),
            (None, "DELETE", f"{BUCKET}/config/cors", None),
            (None, "POST", "/v1/tenants/acme/limits", {}),
            (None, "POST", "/v1/iam/users/app", {"inline": {"z": POLICY}}),
        ]:
            revision = api("GET", read or path).headers["cairn-revision"]
            api(method, path, body, revision[1:], 400)
            api(method, path, body, revision)
            self.assertEqual(json.loads(api(method, path, body, revision, 412).body)["code"], "Outdated")
            api(method, path, body)
        api("POST", f"{BUCKET}/versioning", {"enabled": True}, revision, 400)

    def mistakes_change_nothing(self) -> None:
        queue = {"QueueArn": "arn:minio:sqs::absent:webhook", "Events": ["s3:ObjectCreated:*"]}
        for name, document in {
            "cors": {"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["OPTIONS"]}]},
            "logging": {"LoggingEnabled": {"TargetBucket": "absent", "TargetPrefix": ""}},
            "notification": {"QueueConfigurations": [queue]},
        }.items():
            (self.directory / f"{name}.json").write_text(json.dumps(document))
        self.admin("user set app --group team")
        paths = ["/v1/buckets", "/v1/tenants", "/v1/tenants/acme/limits", "/v1/iam/users/app"]
        before = list(map(self.get, paths))
        for command, cause in [
            ("bucket create other --cors cors.json", "OPTIONS"),
            ("bucket create other --logging logging.json", "absent does not exist"),
            ("bucket create other --notification notification.json", "may not send events"),
            ("bucket set data --size 1 --versioning off", "Object Lock"),
            ("tenant create other --max-retention 101y", "at most"),
            ("tenant set acme --requests 9 --max-retention 101y", "at most"),
            ("group set team --remove-user app --attach absent", "absent"),
            ("group set team --remove-user app --inline bad=cors.json", "CORSRules"),
        ]:
            with self.subTest(command):
                self.refused(command, cause)
                self.assertEqual(list(map(self.get, paths)), before)
