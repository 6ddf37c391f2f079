"""Measures fairness, the accuracy and the cost of limits, and the export of a month. It asserts all but the timings."""

import base64
import hashlib
import json
import multiprocessing
import os
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from gateway.tenants import costly_policies
from gateway.tenants.costly import Administered, Call
from gateway.tenants.iam import Caller, busy_user, manager
from gateway.tenants.provider import Connection, Flood, Provider, Tenant
from harness import Gateway, client, nginx

OBJECTS, BUCKETS, DAYS = 1000, 10_000, 31
# One round of the cost varies by 6 %, which is more than the cost itself.
FAIRNESS_ROUNDS, COST_ROUNDS = 9, 61
ADMIN_CLIENTS, POLICY_CLIENTS = 8, 16
WAIT_MAX, CPU_RATIO_MAX = 0.1, 1.03
# How far the accepted rate may be from its limit.
TOLERANCE = 0.1
# A quarter more than the measured sizes. docs/reference/performance.md states these bounds.
MEGABYTES_MAX = {"hours": 304, "days": 70}


def numbers(*values: int) -> bytes:
    """The catalog's variable-length integers."""
    encoded = bytearray()
    for value in values:
        while value >= 128:
            encoded.append(value & 127 | 128)
            value >>= 7
        encoded.append(value)
    return bytes(encoded)


def accepted_rate(urls: list[str], spread: tuple[int, ...]) -> float:
    """The successful requests per second of a flood with this many connections to each URL, once the limits have settled."""
    with Flood([url for url, count in zip(urls, spread, strict=True) for _ in range(count)], pause=0.01) as flood:
        time.sleep(3)
        return flood.rate(6)


class AdminBenchmark(Administered):
    def flood(self) -> None:
        with ThreadPoolExecutor(ADMIN_CLIENTS) as pool:
            list(pool.map(self.send_all, [f"own-{number}" for number in range(ADMIN_CLIENTS)]))

    def test_costly_admin_requests(self) -> None:
        """The flood has its own process, so that it does not hold the interpreter lock of the measuring client."""
        self.start()
        self.fill(OBJECTS)
        self.quiet.s3.put_object(Bucket="data", Key="file", Body=bytes(4096))
        connection, waits = Connection(self.quiet.url(self.gateway, "file")), []
        flood = multiprocessing.get_context("fork").Process(target=self.flood)
        flood.start()
        began, changes = time.monotonic(), []

        def change() -> None:
            while not flood.join(0.5) and flood.exitcode is None:
                started = time.monotonic()
                self.send(Call("createBucket", {"name": f"bucket-{len(changes)}"}), "quiet")
                changes.append(time.monotonic() - started)

        with ThreadPoolExecutor(1) as pool:
            changing = pool.submit(change)
            while not changing.done():
                started = time.monotonic()
                self.assertEqual(connection.send(), (200, 4096))
                waits.append(time.monotonic() - started)
                time.sleep(0.005)
            changing.result()
        self.assertEqual(flood.exitcode, 0)
        print(f"{ADMIN_CLIENTS} clients sent the costliest admin requests for {time.monotonic() - began:.0f} s", flush=True)
        for name, times in {"GETs": waits, "admin changes": changes}.items():
            median, slowest = statistics.median(times) * 1000, max(times) * 1000
            print(f"{len(times)} {name} of another tenant: median {median:.1f} ms, slowest {slowest:.0f} ms", flush=True)


def repeat(requests: list[Connection], seconds: float) -> None:
    """Sends each request on its own connection for this long."""
    end = time.monotonic() + seconds

    def send(connection: Connection) -> None:
        while time.monotonic() < end:
            # Policies that exceed their tenant's share of the memory get 503.
            status, _ = connection.send()
            assert status in {200, 403, 503}, status

    with ThreadPoolExecutor(len(requests)) as pool:
        list(pool.map(send, requests))


class PolicyBenchmark(Provider):
    def measure(self, name: str, requests: list[Connection]) -> float:
        """Returns the slowest GET of the quiet tenant. The flood has its own process, and starts with a miss in the cache."""
        flood, waits = multiprocessing.get_context("fork").Process(target=repeat, args=(requests, 3)), []
        flood.start()
        while not flood.join(0.005) and flood.exitcode is None:
            started = time.monotonic()
            self.assertEqual(self.quiet.send(), (200, 4096))
            waits.append(time.monotonic() - started)
        self.assertEqual(flood.exitcode, 0)
        median, peak = statistics.median(waits), costly_policies.peak_mib(self.gateway)
        print(f"| {name} | {len(waits)} | {median * 1000:.1f} | {max(waits) * 1000:.0f} | {peak} |", flush=True)
        return max(waits)

    def test_costly_policies(self) -> None:
        self.serve(costly_policies.SERVE)
        quiet, owner = Tenant(self.gateway, "quiet"), manager(self.gateway, "noisy")
        quiet.s3.put_object(Bucket="data", Key="file", Body=bytes(4096))
        url, alias = quiet.url(self.gateway, "file"), self.gateway.admin("bucket show data --tenant noisy")["alias"]
        user = costly_policies.BusyUser(self.gateway, owner, distinct=220)
        key, headers = costly_policies.KEY, costly_policies.HEADERS
        signer = client(self.url, key=user.key, signature_version="s3v4")
        upload = signer.generate_presigned_url("put_object", {"Bucket": "data", "Key": key, "Tagging": headers["x-amz-tagging"]})
        batch = f"<Delete>{f'<Object><Key>{key}</Key></Object>' * 1000}</Delete>".encode()
        digest = {"Content-MD5": base64.b64encode(hashlib.md5(batch).digest()).decode()}
        headers_of_batch = digest | {name: headers[name] for name in ["Referer", "User-Agent"]}
        deletion = AWSRequest("POST", f"{self.url}/data?delete")
        S3SigV4QueryAuth(Credentials(*user.key), "s3", "us-east-1").add_auth(deletion)
        print("\n| Policies | GETs of another tenant | Median, ms | Slowest, ms | Peak memory, MiB |")
        slowest = []
        for name, shape in costly_policies.SHAPES.items():
            user.set_policies(costly_policies.largest(shape))
            statements = costly_policies.largest(shape, Principal="*")
            # A bucket policy cannot name another bucket.
            if name not in {"statements", "actions"}:
                owner.s3.put_bucket_policy(Bucket="data", Policy=costly_policies.text_of(statements))
            self.quiet = Connection(url)
            requests = [Connection(upload, b"", **headers) for _ in range(POLICY_CLIENTS - 6)]
            requests += [Connection(f"{self.url}/{alias}/{key}", b"", **headers) for _ in range(4)]
            requests += [Connection(deletion.url, batch, "POST", **headers_of_batch) for _ in range(2)]
            slowest.append(self.measure(name, requests))
        print(f"the slowest GET took {max(slowest):.3f} s; the target is {WAIT_MAX} s", flush=True)
        self.assertLess(costly_policies.peak_mib(self.gateway), costly_policies.BUDGET_MIB)


class GatewayOfBinary(Gateway):
    """An embedded store whose commands run the gateway's own binary."""

    def __init__(self, machine: Provider, name: str, binary: str) -> None:
        self.binary = binary
        super().__init__(machine, name, f"{binary} serve --data {name}")

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        return self.machine.shell(f"{self.binary} admin --data {self.name} {command}")


class Benchmark(Provider):
    def load(self, tenant: Tenant, options: str) -> dict[str, Any]:
        """Linux schedules each session as one group. A client with 256 threads then gets no more CPU time than one with 4."""
        command = f"{os.environ['CAIRN_TEST_LOAD']} --endpoint {self.url.removeprefix('http://')} --bucket data {options}"
        result = json.loads(self.output(f"setsid --wait {command}", **tenant.keys))
        self.assertEqual(result["failed"], 0, result)
        self.assertGreater(result["requests"], 0, result)
        return result

    def tenant(self, name: str) -> Tenant:
        tenant = Tenant(self.gateway, name)
        self.assertEqual(self.load(tenant, f"--objects {OBJECTS} --connections 16 put")["requests"], OBJECTS)
        return tenant

    def test_fairness_embedded(self) -> None:
        self.embedded()
        self.fairness("embedded")

    def test_fairness_clustered(self) -> None:
        self.clustered()
        self.fairness("clustered")

    def test_fairness_behind_nginx(self) -> None:
        self.embedded()
        address = self.free_address()
        upstream = f"upstream cairn {{ server {self.url.removeprefix('http://')}; keepalive 300; keepalive_requests 1000000; }}"
        headers = 'proxy_set_header Connection ""; proxy_set_header Host $http_host;'
        location = f"proxy_pass http://cairn; proxy_http_version 1.1; proxy_buffering off; proxy_request_buffering off; {headers}"
        nginx(self, f"{upstream} server {{ listen {address} backlog=1024; location / {{ {location} }} }}")
        self.url = f"http://{address}"
        self.fairness("embedded, behind nginx")

    def fairness(self, setting: str) -> None:
        """Both tenants have one address."""
        if Path("/proc/sys/kernel/sched_autogroup_enabled").read_text().strip() != "1":
            print("kernel.sched_autogroup_enabled is off, so the flood's client takes CPU time from the quiet one", flush=True)
        noisy, quiet = self.tenant("noisy"), self.tenant("quiet")

        def p99(flood: str, connections: int) -> float:
            with ThreadPoolExecutor(1) as pool:
                flooding = pool.submit(self.load, noisy, f"--connections {connections} --seconds 4 {flood}")
                time.sleep(1)
                result = self.load(quiet, f"--objects {OBJECTS} --seconds 2.5 get")
                flooding.result()
            return result["p99_us"] / 1000

        for name, flood in {"GET": f"--objects {OBJECTS} get", "PUT": "--prefix new/ --unsigned put"}.items():
            rounds = [(p99(flood, 4), p99(flood, 256)) for _ in range(FAIRNESS_ROUNDS)]
            few, many = (statistics.median(each) for each in zip(*rounds, strict=True))
            ratios = sorted(second / first for first, second in rounds)
            summary = f"{statistics.median(ratios):.1f}x ({ratios[0]:.1f} to {ratios[-1]:.1f})"
            print(f"{setting}: p99 beside 4 and 256 connections of {name}: {few:.2f} and {many:.2f} ms, {summary}", flush=True)

    def test_cost(self) -> None:
        self.embedded()
        tenant = self.tenant("acme")

        def rate(limits: str) -> float:
            self.admin(f"tenant set acme {limits}")
            self.admin(f"bucket set data --tenant acme {limits}")
            result = self.load(tenant, f"--objects {OBJECTS} --connections 16 --seconds 1 get")
            return result["requests"] / result["seconds"]

        unlimited = "--requests none --bandwidth none"
        ratios = [rate("--requests 10000000 --bandwidth 100GB") / rate(unlimited) for _ in range(COST_ROUNDS)]
        print(
            f"4 KiB GET under four limits that are not reached: {statistics.median(ratios):.3f} of the rate without", flush=True
        )

    def test_cost_of_a_user(self) -> None:
        self.embedded()
        tenant = self.tenant("acme")
        key = busy_user(Caller(self.gateway, self.gateway.admin("key create --manage-users --tenant acme")).iam, "busy", "data")
        plain, user = tenant.keys, {"AWS_ACCESS_KEY_ID": key["AccessKeyId"], "AWS_SECRET_ACCESS_KEY": key["SecretAccessKey"]}

        def rate(keys: dict[str, str]) -> float:
            tenant.keys = keys
            result = self.load(tenant, f"--objects {OBJECTS} --connections 16 --seconds 1 get")
            return result["requests"] / result["seconds"]

        ratios = [rate(user) / rate(plain) for _ in range(COST_ROUNDS)]
        print(
            f"4 KiB GET by a user in five groups with ten policies: {statistics.median(ratios):.3f} of a plain key's", flush=True
        )

    def test_cpu_time_of_a_get(self) -> None:
        """Both binaries must have the same build profile."""
        subjects, self.undo_period = [], None
        for name, binary in {"other": os.environ["CAIRN_TEST_RELEASED_BINARY"], "current": "cairn"}.items():
            self.gateway = self.opened(GatewayOfBinary(self, name, binary))
            self.url = self.gateway.endpoint
            tenant = self.tenant("acme")
            owner = Caller(self.gateway, self.gateway.admin("key create --manage-users --tenant acme"))
            key = busy_user(owner.iam, "busy", "data")
            user = {"AWS_ACCESS_KEY_ID": key["AccessKeyId"], "AWS_SECRET_ACCESS_KEY": key["SecretAccessKey"]}
            subjects.append((self.gateway, tenant, {"a plain key": tenant.keys, "a user with ten policies": user}))

        def nanoseconds(gateway: Gateway) -> int:
            return time.clock_gettime_ns(~gateway.process.pid << 3 | 2)  # The clock that `clock_getcpuclockid` returns.

        def cost(subject: int, caller: str) -> float:
            gateway, tenant, keys = subjects[subject]
            self.url, tenant.keys, before = gateway.endpoint, keys[caller], nanoseconds(gateway)
            result = self.load(tenant, f"--objects {OBJECTS} --connections 16 --seconds 0.5 get")
            return (nanoseconds(gateway) - before) / result["requests"]

        for caller in subjects[0][2]:
            rounds = [{one: cost(one, caller) for one in [number % 2, 1 - number % 2]} for number in range(COST_ROUNDS)]
            ratio = statistics.median(costs[1] / costs[0] for costs in rounds)
            print(f"4 KiB GET by {caller}: {ratio:.3f} of the other binary's CPU time; the target is {CPU_RATIO_MAX}", flush=True)

    def test_accuracy(self) -> None:
        gateways = self.three_gateways()
        acme = Tenant(self.gateway, "acme")
        for key, length in {"small": 1, "large": 250_000}.items():
            acme.s3.put_object(Bucket="data", Key=key, Body=bytes(length))
        for key, limit, per_second in [("small", "--requests 100", 100), ("large", "--bandwidth 10MB", 40)]:
            urls = [acme.url(gateway, key) for gateway in gateways]
            self.admin("tenant set acme --requests none --bandwidth none")
            unlimited = accepted_rate(urls, (3, 3, 3)) / per_second
            self.assertGreater(unlimited, 1 + 2 * TOLERANCE, f"the clients are too slow to exceed {limit}")
            self.admin(f"tenant set acme {limit}")
            for spread in [(3, 3, 3), (9, 0, 0), (0, 1, 8)]:
                share = accepted_rate(urls, spread) / per_second
                print(f"{limit} over {spread} connections: {share:.2f} of the limit", flush=True)
                self.assertAlmostEqual(share, 1, delta=TOLERANCE, msg=f"{limit} over {spread} connections")

    def test_export(self) -> None:
        """Every bucket is busy in every hour. The rows are inserted with SQL, because a gateway writes only the current day."""
        self.clustered()
        today, hour = (int(time.time()) // 86400, [50_000, 5000, 500, 50, 10**9, 10**10, 1, 10**12])
        day = [value if value == 1 else 24 * value for value in hour]
        records = [numbers(24) + b"".join(numbers(each, *hour) for each in range(24)), numbers(1, 0, *day)]
        psql = f"PGOPTIONS=--search_path=cairn psql '{self.database}' -At"
        for section, (unit, periods) in enumerate(zip(MEGABYTES_MAX, records, strict=True)):
            key = f"'\\x0{section}'::bytea || int4send(d) || int8send(100 + b / 10) || int8send(b)"
            names = "'\\x010b'::bytea || ('tenant-' || to_char(b / 10, 'FM0000'))::bytea || '\\x2b' || "
            names += "('bucket-' || md5(b::text) || '-000')::bytea"
            series = f"generate_series({today - DAYS}, {today - 1}) d, generate_series(0::bigint, {BUCKETS - 1}) b"
            insert = f"INSERT INTO meters SELECT {key}, {names} || '\\x{periods.hex()}00' FROM {series} ORDER BY 1"
            size = "SELECT pg_total_relation_size('meters') / 1000000"
            before, after = map(int, self.output(f'{psql} -q -c "{size}" -c "{insert}" -c "{size}"').split())
            print(f"{DAYS} days of {unit}: {after - before} MB", flush=True)
            self.assertIn(after - before, range(1, MEGABYTES_MAX[unit] + 1))
        first = time.strftime("%F", time.gmtime((today - DAYS) * 86400))
        for options, lines in [("--by tenant", BUCKETS // 10), ("--by bucket", BUCKETS), ("--step day", BUCKETS * DAYS)]:
            started = time.monotonic()
            rows = self.admin(f"usage --from {first} --to yesterday --output csv {options}").splitlines()[1:]
            print(f"export {options}: {time.monotonic() - started:.1f} s", flush=True)
            reads = sum(int(row.split(",")[-15]) for row in rows)
            self.assertEqual((len(rows), reads), (lines, BUCKETS * DAYS * day[0]))
