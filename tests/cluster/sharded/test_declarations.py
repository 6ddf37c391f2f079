"""Checks what each admin endpoint and each job declares to do while an additional catalog database is unavailable."""

import datetime
import json
import re
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from string import Template
from typing import Any
from urllib.parse import quote, urlencode

import pytest
from cluster.sharded.declared import CALLS, JOBS, SKIPS, UNCHECKED, WAITS, Call
from cluster.sharded.store import FAULTS, PRIMARY_WAIT, Store, fill
from gateway.changes.receivers import replication, versioned
from harness import KEY, SECRET, Gateway, eventually, status_of

pytestmark = pytest.mark.extended

# A response that takes this long has waited for the database.
SECONDS_MAX = PRIMARY_WAIT * 0.7
# The gateway starts while the database is down.
UNOPENED = "unopened"
NAMED = "catalog database 1"
JOB_KINDS = {name: kind for kind, names in JOBS.items() for name in names.split()}
RULES = {"Rules": [{"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "old/"}, "Expiration": {"Days": 9}}]}


@dataclass
class Response:
    status: int
    # One for each page of a list.
    bodies: list[Any]
    seconds: float

    @property
    def text(self) -> str:
        return json.dumps(self.bodies)


class Site:
    """The bucket `first` is in database 0, and `second` in database 1. New buckets go to database 0."""

    def __init__(self, store: Store) -> None:
        self.store, self.console = store, store.free_address()
        # An embedded store, which serves as the source of imports and the destination of replication.
        self.other = Gateway(store, "other", "cairn serve --data other")
        versioned(self.other.s3, "replica")
        store.environment["CAIRN_OIDC_ISSUER"] = f"https://{store.free_address()}"
        self.serve(1)
        store.wait_until_healthy()
        credentials = {"accessKeyId": KEY, "secretAccessKey": SECRET}
        self.api("remotes", {"name": "source", "s3": self.other.endpoint, "credentials": credentials, "allow": [{"bucket": "*"}]})
        self.create("second")
        self.api("tenants", {"name": "leaving"})
        self.api("buckets", {"name": "kept", "tenant": "leaving"})
        self.api("buckets", {"name": "deleted"})
        self.other.s3.create_bucket(Bucket="imported")
        self.second = {
            "bucket": "second",
            "spare": "second",
            "source": "imported",
            "import": self.api("imports", {"remote": "source", "bucket": "imported"})["id"],
            "trash": self.api("buckets/deleted/trash", {})["id"],
        }
        self.serve(0)
        store.wait_until_healthy()
        self.create("first")
        rules = replication("source", "replica", ExistingObjectReplication={"Status": "Enabled"})
        self.api("buckets/first/config/replication", {"document": json.dumps(rules)})
        assert store.records_in_second("second") and not store.records_in_second("first")
        store.gateway.succeeds("data-audit start --bucket first --settle 1s")
        self.paths = self.api("openapi.json")["paths"]
        self.healthy = self.run("healthy")

    def serve(self, new_buckets: int) -> None:
        self.store.serve(new_buckets=[new_buckets], CAIRN_CONSOLE_LISTEN=self.console)

    def create(self, bucket: str) -> None:
        versioned(self.store.s3, bucket)
        self.store.s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration=RULES)
        fill(self.store.s3, bucket)
        self.api("domains", {"bucket": bucket, "domain": f"{bucket}.example.com"})

    def request(self, method: str, target: str, body: Any = None) -> Response:
        """Follows the pages of a list."""
        started, bodies, page = time.monotonic(), [], target
        while True:
            status, document = self.store.call(method, page, body)
            bodies.append(document)
            if method != "GET" or not bodies[-1].get("next"):
                return Response(status, bodies, time.monotonic() - started)
            page = f"{target}{'&' if '?' in target else '?'}after={quote(bodies[-1]['next'])}"

    def api(self, target: str, body: Any = None) -> Any:
        """Sends a GET, or a POST if there is a body. It must succeed."""
        response = self.request("GET" if body is None else "POST", target, body)
        assert response.status == 200, f"{target}: {response}"
        return response.bodies[0]

    def operation(self, call: Call) -> Any:
        method, target = call.line.split()
        matching = [
            methods[method.lower()]
            for path, methods in self.paths.items()
            if method.lower() in methods and re.fullmatch(re.sub(r"\{\w+\}", "[^/]+", path), f"/v1/{target.partition('?')[0]}")
        ]
        assert len(matching) == 1, call.line
        return matching[0]

    def declaration(self, call: Call) -> str:
        return self.operation(call)["x-cairn-database-outage"]

    def send(self, call: Call, variables: dict[str, str]) -> Response:
        now = datetime.datetime.now(datetime.UTC).isoformat()
        # The generation is a number, so its quotes go too.
        text = json.dumps([call.line, call.body]).replace('"$generation"', "$generation")
        line, body = json.loads(Template(text).substitute(variables, now=now))
        method, target = line.split()
        response = self.request(method, target, body)
        if response.status == 200:
            variables.update({name: str(response.bodies[0][field]) for name, field in call.keeps.items()})
        return response

    def run(self, name: str) -> list[list[Response]]:
        """The responses to each call: for database 0, and during an outage also for database 1 if the bucket matters."""
        self.other.s3.create_bucket(Bucket=f"{name}-source")
        variables = {
            "run": name,
            "bucket": "first",
            "spare": f"{name}-spare",
            "source": f"{name}-source",
            "webhook": f"http://{self.store.free_address()}",
            "volume_server": f"127.0.0.1:{self.store.clusters[0].volume_port}",
            "generation": str(self.api("catalog")["generation"]),
        }
        responses = []
        for call in CALLS:
            kind, is_healthy = self.declaration(call), name == "healthy"
            # A healthy store would carry out these changes.
            responses.append([] if is_healthy and kind == "refused" else [self.send(call, variables)])
            if kind == "bucket" and not is_healthy:
                responses[-1].append(self.send(call, variables | self.second))
        return responses

    def jobs(self) -> dict[tuple[str, int, str | None], Any]:
        return {(job["name"], job["database"], job["zone"]): job for job in self.api("jobs")["items"]}

    def pages(self, *paths: str) -> list[str]:
        """Pages of the console, as an administrator sees them."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        form = urlencode({"link": self.api("console-links", {})["url"].split("#")[1]}).encode()
        headers = {"origin": f"http://{self.console}"}
        with opener.open(urllib.request.Request(f"http://{self.console}/admin/sign-in", form, headers)) as reply:
            headers |= {"cookie": reply.headers["set-cookie"].split(";")[0], "x-cairn-proof": json.load(reply)["proof"]}
        texts = []
        for path in paths:
            with opener.open(urllib.request.Request(f"http://{self.console}{path}", None, headers), timeout=SECONDS_MAX) as reply:
                texts.append(reply.read().decode())
        return texts


@dataclass
class Outage:
    name: str
    responses: list[list[Response]]
    jobs_before: dict[tuple[str, int, str | None], Any]


@pytest.fixture(scope="module")
def site(servers: Store) -> Site:
    return Site(servers)


@pytest.fixture(scope="module", params=[*FAULTS, UNOPENED])
def outage(site: Site, request: pytest.FixtureRequest) -> Iterator[Outage]:
    store, name = site.store, request.param
    if name == UNOPENED:
        store.gateway.stop()
    with store.outage(1, "stop" if name == UNOPENED else name):
        if name == UNOPENED:
            site.serve(0)
            fill(store.s3, "first")
        eventually("the gateway knows of the outage", lambda: site.api("zones").get("unavailableDatabases") == [1], 10)
        jobs = site.jobs()
        yield Outage(name, site.run(name), jobs)
    store.wait_until_healthy()


def test_every_endpoint_has_a_call(site: Site) -> None:
    operations = {operation["operationId"] for methods in site.paths.values() for operation in methods.values()}
    called = {site.operation(call)["operationId"] for call in CALLS}
    assert operations - called == set(UNCHECKED), "update tests/cluster/sharded/declared.py"


def test_every_job_is_declared(site: Site) -> None:
    jobs = site.jobs()
    assert {name for name, _, _ in jobs} <= set(JOB_KINDS), "update tests/cluster/sharded/declared.py"
    per_database = {name for name, database, _ in jobs if database == 1}
    assert per_database == {name for name, _, _ in jobs if JOB_KINDS[name] == WAITS}


def is_marked(call: Call, response: Response) -> bool:
    """Whether a response says that a part of it is unknown."""
    if "withLimits" in call.line:
        return all("limits" not in tenant for tenant in response.bodies[0]["items"] if tenant["name"] == "default")
    return '"unavailableDatabases": [1]' in response.text or '"problem"' in response.text or NAMED in response.text.lower()


def violation(kind: str, call: Call, healthy: list[Response], responses: list[Response]) -> str | None:
    if any(response.seconds > SECONDS_MAX for response in responses):
        return "it is slow"
    if any(re.search("invalid (request body|parameter)", response.text) for response in healthy + responses):
        return "the request is malformed"
    if kind in ("bucket", "refused"):
        refused = responses[-1]
        if refused.status != 503 or NAMED not in refused.text or "Nothing was changed" not in refused.text:
            return "it is not refused with the name of the database"
    if kind == "refused":
        return None
    if responses[0].status != healthy[0].status and not (call.may_vary and responses[0].status < 500):
        return f"a healthy store responds with {healthy[0].status}"
    if kind == "partial" and (responses[0].status != 200 or not is_marked(call, responses[0])):
        return "it does not mark what is unknown"
    if kind == "partial" and '"unavailableDatabases"' in healthy[0].text:
        return "it has the mark in a healthy store"
    return None


def test_each_endpoint_does_what_it_declares(site: Site, outage: Outage) -> None:
    violations = []
    for call, healthy, responses in zip(CALLS, site.healthy, outage.responses, strict=True):
        kind = site.declaration(call)
        if found := violation(kind, call, healthy, responses):
            violations.append(f"{call.line} is {kind}, but {found}: {[str(response)[:400] for response in responses]}")
    assert not violations, "\n".join(violations)


def test_the_jobs_serve_the_other_database(site: Site, outage: Outage) -> None:
    bucket = f"{outage.name}-live"
    site.other.s3.create_bucket(Bucket=bucket)
    site.other.put("copied", bucket)
    started = site.api("imports", {"remote": "source", "bucket": bucket})
    site.store.s3.put_object(Bucket="first", Key=outage.name, Body=b"x")
    site.store.gateway.succeeds("replication wait first --timeout 60s")
    assert status_of(site.other.s3.head_object, Bucket="replica", Key=outage.name) == 200

    def is_imported() -> bool:
        return any(item["id"] == started["id"] and item["upToDate"] and item["versions"] for item in site.api("imports")["items"])

    eventually("the import has copied its bucket", is_imported, 60)


def test_each_job_does_what_it_declares(site: Site, outage: Outage) -> None:
    for key, job in site.jobs().items():
        name, database, _ = key
        assert job["panics"] == 0, job
        assert ("problem" in job) == (database == 1), job
        if database == 0 and JOB_KINDS[name] != SKIPS:
            assert job["state"] != "failing" and job["errors"] <= outage.jobs_before[key]["errors"], job
        if database == 0:
            assert job["stalledSeconds"] < 2 * PRIMARY_WAIT, job


def test_commands_show_what_is_unknown(site: Site, outage: Outage) -> None:
    gateway = site.store.gateway
    lists = ["domain list", "job list", "loss list", "storage-class list", "trash list", "usage", "tenant show default"]
    statuses = [f"{group} status" for group in ["import", "lifecycle", "notification", "replication", "upgrade", "zone"]]
    for command in lists + statuses:
        text = gateway.succeeds(command)
        assert "unknown" in text and NAMED in text and "not found" not in text, f"{command}:\n{text}"
    rows = {row.split()[0]: row.split()[1:5] for row in gateway.succeeds("bucket list").splitlines() if row}
    assert rows["second"] == ["unknown"] * 4 and "unknown" not in rows["first"], rows
    assert "unknown" not in gateway.succeeds("lifecycle status first")
    for command in ["replication status second", "zone can-stop geneva", "data-audit status"]:
        result = gateway.run(command)
        assert result.returncode == 1 and NAMED in result.stdout + result.stderr, result


def test_nothing_calls_the_store_healthy(site: Site, outage: Outage) -> None:
    store, started = site.store, time.monotonic()
    result = store.shell("cairn status --data gateway --json")
    status = json.loads(result.stdout)
    assert (result.returncode, status["safe"], status["verdict"]["state"]) == (3, False, "unknown"), status
    assert any(NAMED in finding for finding in status["attention"]), status["attention"]
    metrics = store.page("/metrics")
    assert time.monotonic() - started < 2 * SECONDS_MAX
    assert 'cairn_catalog_database_available{database="1"} 0' in metrics
    assert 'cairn_data_state{state="healthy"} 0' in metrics
    for page in site.pages("/admin", "/admin/imports", "/admin/jobs", "/admin/queues", "/admin/trash"):
        assert f"{NAMED} is unavailable" in page.lower(), page


def test_the_marks_end_with_the_outage(site: Site) -> None:
    # pytest ends the last outage only after the last test of this file.
    site.store.databases[1].heal()
    site.store.wait_until_healthy()
    assert site.api("buckets/second")["versioning"] == "enabled"
    assert [item["id"] for item in site.api("trash")["items"] if item["name"] == "deleted"] == [site.second["trash"]]

    def failing() -> list[Any]:
        return [key for key, job in site.jobs().items() if JOB_KINDS[key[0]] == WAITS and job["state"] == "failing"]

    eventually("the waiting jobs continue", lambda: not failing(), 60)
    assert not any("problem" in job for job in site.jobs().values())
