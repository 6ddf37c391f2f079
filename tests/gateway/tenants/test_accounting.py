"""Every S3 operation and console action is billed as the billing guide says, and none exceeds a quota.

The values are random. CAIRN_SEED repeats a long run, whose seed is in each failure.
"""

import io
import random
import re
import secrets
import time
import unittest
import zipfile
import zlib
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from botocore.credentials import Credentials
from gateway.changes.receivers import Changing
from gateway.tenants.accounting import Call, Console, CountingProxy, Response, Scene, Stored
from gateway.tenants.provider import TRAFFIC
from gateway.tenants.workloads import (
    CONSOLE,
    CONSOLE_ADDING,
    S3,
    S3_ADDING,
    S3_STUBS,
    Action,
    console_actions,
    default_retention,
    in_days,
    revision,
    replication,
    routed,
    s3_operations,
    xml,
)
from harness import LONG, SEED, Gateway, eventually

ADDING = [*S3_ADDING, *CONSOLE_ADDING]
HOUR, REFERENCE_BYTES = 3600, 2_000_000
ROUNDS = 4 if LONG else 1
# The most that one S3 request of the console transfers besides object data, and the most reads and listings of one action.
DOCUMENT_BYTES_MAX, QUERIES_MAX = 2048, 12


def each(work: Callable[[Any], Any], items: Iterable[Any]) -> list[Any]:
    with ThreadPoolExecutor(4) as pool:
        return list(pool.map(work, items))


def counted(stored: Iterable[Stored], quota: int) -> int:
    """What counts towards a quota: the data, and the metadata beyond its allowance."""
    data, metadata = map(sum, zip(*((one.data, one.metadata) for one in stored), strict=True))
    return data + max(0, metadata - max(quota // 100, 4096))


class Customer:
    """The tenant `acme`, with a key and its session in the console."""

    def __init__(self, gateway: Gateway, console: str, sizes: list[int]) -> None:
        gateway.admin("tenant create acme")
        key = gateway.admin("key create --manage-users --tenant acme")
        self.gateway, self.key, self.sizes = gateway, Credentials(key["accessKeyId"], key["secretAccessKey"]), sizes
        self.address, self.console = gateway.endpoint.removeprefix("http://"), Console(console, self.key)

    def scene(self, bucket: str) -> Scene:
        return Scene(self, bucket, f"{SEED} {bucket}")

    def alias(self, scene: Scene) -> str:
        return self.gateway.admin(f"bucket show {scene.bucket} --tenant acme")["alias"]


class Workload:
    """One operation or action, prepared in its own bucket."""

    def __init__(self, customer: Customer, name: str, scene: Scene | None = None, suffix: str = "") -> None:
        bucket = re.sub("[^a-z0-9]+", "-", f"{name.lower()}-{zlib.crc32(name.encode()) % 1000}{suffix}")
        self.name, self.scene = name, scene or customer.scene(bucket)
        self.request: Call | Action = routed(name, S3[name](self.scene)) if name in S3 else CONSOLE[name](self.scene)
        self.scene.create()

    def run(self) -> Response:
        scene, request = self.scene, self.request
        if isinstance(request, Call):
            self.response = scene.send(request)
            if self.name == "CreateMultipartUpload" and self.response.status == 200:
                scene.started(self.response, request.headers)
        else:
            method, route = self.name.split()[:2]
            path = route if route.startswith("/") else f"/buckets/{scene.bucket}/{route}".removesuffix("/.")
            self.response = scene.customer.console.send(method, path, request.fields, request.data)
        return self.response

    def is_as_expected(self) -> bool:
        status = getattr(self.request, "status", None)
        return self.response.status == status if status else self.response.status // 100 == 2

    def downloaded(self) -> int:
        """The object data that the console has sent."""
        if self.name == "GET zip":
            archive = zipfile.ZipFile(io.BytesIO(self.response.body))
            return sum(len(archive.read(name)) for name in archive.namelist())
        if self.name == "GET object":
            return len(re.search(rb"(preview )+", self.response.body.partition(b"<pre")[2])[0])
        return len(self.response.body) if self.name == "GET content" else 0


def run_all(workloads: list[Workload]) -> None:
    """The stubs share a bill, and a gateway limits its concurrent previews, so these run one at a time."""
    serial = [workload for workload in workloads if workload.name in S3_STUBS or workload.name.endswith("/preview")]
    groups = [serial, *([workload] for workload in workloads if workload not in serial)]
    each(lambda group: [workload.run() for workload in group], groups)


class Coverage(unittest.TestCase):
    """M5: a new feature must get a workload, so that it cannot be free by accident."""

    def test_every_s3_operation_has_a_workload(self) -> None:
        self.assertEqual({name.split()[0] for name in S3}, s3_operations())

    def test_every_console_action_has_a_workload(self) -> None:
        self.assertEqual({" ".join(name.split()[:2]) for name in CONSOLE}, console_actions())


class Store(Changing):
    """A test with the tenant `acme`."""

    def open_store(self, is_clustered: bool = False, options: str = "") -> None:
        console = self.free_address()
        if is_clustered:
            self.clustered()
            self.gateway.stop()
        self.script = f"cairn serve {'--config new.toml' if is_clustered else '--data new'} --website-domain web.test"
        self.serve(f"{self.script} --console-listen {console} {options}")
        self.acme = Customer(self.gateway, console, [300, 5000, 70_000, *([1_500_000] if LONG else [])])

    def add_remotes(self) -> None:
        self.other = Gateway(self, "other", "cairn serve --data other")
        for bucket in ["idle", "replica"]:
            self.other.s3.create_bucket(Bucket=bucket)
            self.other.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        self.proxy = CountingProxy(self, self.other.endpoint.removeprefix("http://"))
        self.admin(f"remote add far --s3 {self.proxy.url} --allow 'acme=*'")
        self.webhook("hook", "--tenant acme")

    def prepare(self, names: list[str]) -> list[Workload]:
        shared = self.acme.scene("stubs").create()
        own = each(lambda name: Workload(self.acme, name), [name for name in names if name not in S3_STUBS])
        return own + [Workload(self.acme, name, shared) for name in names if name in S3_STUBS]

    def case(self, name: str) -> Any:
        return self.subTest(name, seed=SEED)


@pytest.mark.extended
class Billing(Store):
    def replicate_some(self) -> Scene:
        """Replicates versions, a change of tags and a delete marker."""
        scene = self.acme.scene("replicated")
        scene.configured("replication", replication(scene, "replica"))
        keys = [scene.put() for _ in range(3)] + [scene.put(data=scene.data(17 << 20))]

        def is_replicated() -> bool:
            return all(scene.must("HEAD", key).headers["x-amz-replication-status"] == "COMPLETED" for key in keys)

        eventually("the versions are replicated", is_replicated)
        scene.must("PUT", keys[1], xml("Tagging", xml("TagSet", xml("Tag", Key="changed", Value=scene.word(200)))), tagging="")
        scene.must("DELETE", keys.pop(0))
        eventually("the marker is replicated", lambda: "DeleteMarkers" in self.other.s3.list_object_versions(Bucket="replica"))
        eventually(
            "the tags are replicated", lambda: "changed" in str(self.other.s3.get_object_tagging(Bucket="replica", Key=keys[0]))
        )
        eventually("replication has ended", is_replicated)
        return scene

    def export(self) -> dict[str, dict[str, Any]]:
        return {
            item["bucket"]: item["periods"][0] for item in self.gateway.admin("usage --from yesterday --tenant acme")["items"]
        }

    def bill(self, is_clustered: bool) -> None:
        """M5: whatever a feature sends or stores is in the usage export. M2: denials are free, but not their error documents."""
        self.open_store(is_clustered)
        first, last, trashed = map(self.acme.scene, ["first", "last", "trashed"])
        opened = time.time()
        first.put(data=bytes(REFERENCE_BYTES))
        self.add_remotes()
        workloads = self.prepare([*CONSOLE, *S3])
        run_all(workloads)
        for workload in workloads:
            with self.case(workload.name):
                response = workload.response
                self.assertTrue(workload.is_as_expected(), (response.status, response.body[:500]))
                if document := getattr(workload.request, "document", None):
                    self.assertEqual(response.body, document)
        replicated = self.replicate_some()
        trashed.put(), trashed.upload()
        scenes = list({workload.scene for workload in workloads} | {first, replicated, trashed})
        stored = dict(zip(scenes, each(Scene.stored, scenes), strict=True))
        self.admin("bucket delete trashed --tenant acme")

        # A gateway saves its counts when it stops, and samples the sizes when it starts.
        began = time.time()
        last.put(data=bytes(REFERENCE_BYTES))
        self.gateway.stop()
        self.serve(self.script)
        eventually("the sizes are sampled", lambda: self.export()["last"]["byteHours"])
        export, ended = self.export(), time.time()

        # A sample counts until the end of its hour, and covers all buckets. So each bucket has its final size for as many hours
        # as the last one. On a slow machine there are also earlier samples, for as long as the first bucket has more.
        hours = sum(export.pop("last")["byteHours"].values()) / REFERENCE_BYTES
        earlier = sum(export["first"]["byteHours"].values()) / REFERENCE_BYTES - hours
        self.assertTrue(began // HOUR + 1 - ended / HOUR - 1e-5 <= hours <= ended // HOUR + 1 - began / HOUR + 1e-5, hours)
        self.assertTrue(0 <= earlier <= (ended - opened) / HOUR, earlier)

        def assert_byte_hours(billed: int, size: int, peak: int, slack: int = 0) -> None:
            rounding = 3 + 2 * peak / REFERENCE_BYTES + earlier * HOUR
            least, most = size * hours - rounding, (size + slack) * hours + peak * earlier + rounding
            self.assertTrue(least <= billed <= most, f"{billed} byte-hours for {size} bytes are not in {least}..{most}")

        of_console = {workload.scene: workload for workload in workloads if workload.name in CONSOLE}
        for scene in scenes:
            with self.case(scene.bucket):
                used, found = export.pop(scene.bucket), stored[scene]
                rest = {name: used[name] - scene.bill[name] for name in TRAFFIC}
                if scene in of_console:
                    self.assert_action_is_billed(of_console[scene], rest)
                else:
                    self.assertEqual(rest, dict.fromkeys(TRAFFIC, 0), f"the sockets had {scene.bill}")
                self.assertEqual(used["bytesReplicated"], self.proxy.received["replica"] if scene is replicated else 0)
                live, trash = (0, found.data) if scene is trashed else (found.data, 0)
                peak = found.data + 2 * used["bytesIn"]
                assert_byte_hours(sum(used["byteHours"].values()), live, peak)
                assert_byte_hours(used["trashByteHours"], trash, trash)
                assert_byte_hours(used["metadataByteHours"], found.metadata, 32 << 10, found.slack)
        self.assertEqual(export, {}, "no other bucket is billed")
        self.assertGreater(self.proxy.received["replica"], stored[replicated].data)
        self.assertEqual(self.proxy.received.total(), self.proxy.received["replica"])

    def assert_action_is_billed(self, workload: Workload, billed: dict[str, int]) -> None:
        """Object data, writes and deletes are exact. The documents of the console's S3 requests are on no socket."""
        action, queries, downloaded = workload.request, billed["reads"] + billed["lists"], workload.downloaded()
        self.assertEqual((billed["writes"], billed["deletes"]), (action.writes, action.deletes), workload.response.body[:900])
        self.assertTrue(action.queries <= queries <= QUERIES_MAX, billed)
        changes = action.writes + action.deletes
        if action.data is None:
            self.assertIn(billed["bytesIn"], range(DOCUMENT_BYTES_MAX * changes + 1))
        else:
            self.assertEqual(billed["bytesIn"], len(action.data))
        documents = 0 if workload.name == "GET content" else queries + changes
        self.assertIn(billed["bytesOut"] - downloaded, range(DOCUMENT_BYTES_MAX * documents + 1))

    def test_embedded(self) -> None:
        self.bill(is_clustered=False)

    @pytest.mark.sharded
    def test_clustered(self) -> None:
        self.bill(is_clustered=True)


@pytest.mark.extended
class Quota(Store):
    def set_quota(self, size: int) -> None:
        self.admin(f"tenant set acme --size {size}")
        # The guide allows a limit this long to take effect. A slow machine only waits longer.
        time.sleep(1.1)

    def contain(self, is_clustered: bool) -> None:
        """M5: with one gateway, the only margin is a delete marker over each existing object."""
        self.open_store(is_clustered)
        self.add_remotes()
        self.acme.sizes = [300, 5000]
        workloads = self.prepare([*CONSOLE, *S3])
        scenes = list({workload.scene for workload in workloads})
        before = dict(zip(scenes, each(Scene.stored, scenes), strict=True))

        # Concurrent writes compete for the last space. These never delete, so the size is largest at the end.
        names = [name for name in ADDING if name not in ["POST bulk/move", "POST bulk/rename"]]
        self.acme.sizes, chance = [70_000], random.Random(SEED)
        racing = each(lambda n: Workload(self.acme, names[n % len(names)], suffix=f"-{n}"), range(ROUNDS * len(names)))
        chance.shuffle(racing)

        def contents() -> list[Stored]:
            return [*before.values(), *each(Scene.stored, [workload.scene for workload in racing])]

        present = contents()
        space = sum(one.slack for one in present) + ROUNDS * chance.randint(20_000, 90_000)
        quota = counted(present, counted(present, 0)) + space
        self.set_quota(quota)
        self.assertEqual({response.exceeds_quota() for response in each(Workload.run, racing)}, {True, False}, SEED)
        self.assertLessEqual(counted(contents(), quota), quota, SEED)

        # A full quota stays full whatever the workloads delete, so nothing may grow.
        self.set_quota(1)
        run_all(workloads)
        after = dict(zip(scenes, each(Scene.stored, scenes), strict=True))
        for workload in workloads:
            with self.case(workload.name):
                old, new, response = before[workload.scene], after[workload.scene], workload.response
                if workload.name in ADDING:
                    self.assertTrue(response.exceeds_quota(), (response.status, response.body[:900]))
                    self.assertEqual(new, old)
                else:
                    self.assertTrue(workload.is_as_expected(), (response.status, response.body[:500]))
                    self.assertLessEqual(new.data, old.data)
                    self.assertLessEqual(new.metadata, old.metadata + new.margin_since(old))

    def test_embedded(self) -> None:
        self.contain(is_clustered=False)

    @pytest.mark.sharded
    def test_clustered(self) -> None:
        self.contain(is_clustered=True)

    def test_empty_objects_fill_a_quota_with_their_names_metadata_and_tags(self) -> None:
        """M5: a tenant cannot store its data in metadata. Deleting a version frees space."""
        self.open_store()
        scene, quota = self.acme.scene("notes").versioned(), 32 << 10
        self.set_quota(quota)

        def is_refused(method: str, headers: dict[str, str]) -> bool:
            response = scene.send(Call(scene.name(scene.word(600)), headers=headers, method=method))
            self.assertTrue(response.status < 300 or response.exceeds_quota(), response)
            return response.exceeds_quota()

        self.assertTrue(any(is_refused("PUT", scene.attributes()) for _ in range(100)))
        # Delete markers take the last space. More would exceed the quota.
        self.assertFalse(any(is_refused("DELETE", {}) for _ in range(60)))
        found = scene.stored()
        self.assertIn(counted([found], quota), range(quota - found.slack - 1200, quota + 1))
        self.assertIn(self.gateway.admin("tenant show acme")["metadataBytes"] - found.metadata, range(found.slack + 1))
        for row in scene.listing(versions="").iter("Version"):
            scene.must("DELETE", row.findtext("Key"), versionId=row.findtext("VersionId"))
        eventually("space is free", lambda: not is_refused("PUT", {}))


class Retention(Store):
    def open_with_administrator(self, options: str = "") -> None:
        address = self.free_address()
        self.output(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -keyout key.pem"
            " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE -out cert.pem"
            f"; umask 077; echo ci@acme {secrets.token_hex(32)} > tokens"
        )
        files = "--admin-api-token-file tokens --admin-api-tls-cert cert.pem --admin-api-tls-key key.pem"
        self.open_store(options=f"--admin-api-listen {address} {files} {options}")
        self.as_tenant = f"cairn admin --admin-endpoint https://{address} --ca-cert cert.pem --token-file tokens"

    def test_restoring_a_bucket_does_not_restart_its_time_in_the_trash(self) -> None:
        """M6: a bucket that spends most of its time in the trash expires, although no single stay is long enough."""
        self.open_with_administrator("--trash-retention 3s")
        self.acme.scene("cold").put()
        left = time.monotonic()

        def has_expired() -> bool:
            nonlocal left
            self.output(f"{self.as_tenant} bucket delete cold")
            # Time outside the trash gives the time back, so the bucket stays longer than it was outside.
            time.sleep(time.monotonic() - left + 1)
            left = time.monotonic()
            result = self.shell(f"{self.as_tenant} trash restore cold")
            self.assertTrue(result.returncode == 0 or "trash" in result.stderr, result.stderr)
            return result.returncode != 0

        self.assertTrue(any(has_expired() for _ in range(5)))

    def test_a_tenant_restores_only_what_it_has_deleted_itself(self) -> None:
        """M6."""
        self.open_with_administrator()
        scene = self.acme.scene("cold")
        key = scene.put()
        self.output(f"{self.as_tenant} bucket delete cold; {self.as_tenant} trash restore cold")
        self.admin("bucket delete cold --tenant acme")
        self.assertRegex(self.shell(f"{self.as_tenant} trash restore cold").stderr, "administrator|provider")
        self.assertEqual(scene.send(Call(key, method="HEAD")).status, 404)
        self.admin("trash restore cold")
        eventually("the bucket is back", lambda: scene.send(Call(key, method="HEAD")).status == 200)

    def test_no_request_sets_a_retention_beyond_the_cap(self) -> None:
        """M5: the cap applies to every way of locking a version and is refused while a default retention exceeds it."""
        self.open_store()
        scene, older = self.acme.scene("locked").locked(), self.acme.scene("older").locked()
        older.configured("object-lock", default_retention(31))
        self.refused("tenant set acme --max-retention 30d", "the bucket older has a default retention of 31 days")
        older.configured("object-lock", default_retention(30))
        self.admin("tenant set acme --max-retention 30d")
        longer = routed("PutObjectLockConfiguration", Call(body=default_retention(31)))
        eventually("the cap applies", lambda: older.send(longer).status == 400)
        key = scene.put()
        for days, status in [(36_500, 400), (32, 400), (29, 200)]:
            lock = {"x-amz-object-lock-mode": "COMPLIANCE", "x-amz-object-lock-retain-until-date": in_days(days)}
            calls = {
                "PutObject": Call("new", "data", headers=lock),
                "CopyObject": Call("copy", headers=lock | {"x-amz-copy-source": f"locked/{scene.put('source')}"}),
                "CreateMultipartUpload": Call("upload", headers=lock),
                "PutObjectRetention": Call(key, xml("Retention", Mode="COMPLIANCE", RetainUntilDate=in_days(days))),
                "PutObjectLockConfiguration": Call(body=default_retention(days)),
            }
            for name, call in calls.items():
                with self.subTest(name, days=days):
                    response = scene.send(routed(name, call))
                    self.assertEqual((response.status, b"<Code>InvalidRequest<" in response.body), (status, status == 400))
            fields = {"key": key, "mode": "COMPLIANCE", "date": in_days(days)[:10], "days": days}
            fields["revision"] = revision(scene, "settings", "lock")
            for action in ["object/retention", "settings/lock"]:
                with self.subTest(action, days=days):
                    self.assertEqual(self.acme.console.send("POST", f"/buckets/locked/{action}", fields).status, status)
