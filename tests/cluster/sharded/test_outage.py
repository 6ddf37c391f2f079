"""An outage of an additional database affects only the buckets in that database (ADR 16)."""

import json
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import pytest
from cluster.sharded.store import FAULTS, MIB, PRIMARY_WAIT, Store, is_intact, read_status
from gateway.changes.receivers import replication, versioned
from gateway.tenants.provider import Connection
from harness import CREDENTIALS, OtherCairn, body, client, error_of, eventually, status_of

pytestmark = pytest.mark.extended

REQUESTS_MAX = 32
READERS = 200
# A request that takes longer has waited for the database. The admission queue holds a request for at most QUEUE_SECONDS.
WAITED_SECONDS, QUEUE_SECONDS = PRIMARY_WAIT / 2, 2


@dataclass
class Buckets:
    """`first` is in database 0, and `second` in database 1."""

    s3: Any
    first: str
    second: str


@dataclass
class Customer(Buckets):
    key: tuple[str, str]


@dataclass
class Read:
    start: float
    end: float
    status: int


@dataclass
class Flood:
    """The requests from the start of an outage until after `primary_wait`."""

    reads: list[Read]
    # The statuses of the same tenant's requests for a bucket in database 0.
    healthy: Counter[int]


@pytest.fixture(scope="module")
def store(servers: Store) -> Store:
    servers.environment |= CREDENTIALS
    servers.serve(CAIRN_MAX_REQUESTS=str(REQUESTS_MAX))
    servers.wait_until_healthy()
    return servers


@pytest.fixture(scope="module")
def acme(store: Store) -> Customer:
    """A tenant that uses 3 of its 4 MiB, in database 1."""
    key = store.tenant("acme")
    s3 = client(store.gateway.endpoint, key=key, signature_version="s3v4")
    acme = Customer(s3, store.filled_bucket("near", 0, s3), store.filled_bucket("far", 1, s3), key)
    s3.put_object(Bucket=acme.second, Key="large", Body=bytes(3 * MIB))
    store.gateway.succeeds("tenant set acme --size 4MiB")
    return acme


@pytest.fixture(scope="module")
def own(store: Store) -> Buckets:
    """The default tenant's buckets are versioned and have a lifecycle rule. `first` has a replica, and `second` a domain."""
    own, other = Buckets(store.s3, store.filled_bucket("first", 0), store.filled_bucket("second", 1)), OtherCairn(store)
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "old/"}, "Expiration": {"Days": 1}}
    for bucket in [own.first, own.second]:
        own.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        own.s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    versioned(other.s3, "replica")
    store.gateway.succeeds(f"remote add far --s3 {other.url} --allow replica")
    own.s3.put_bucket_replication(Bucket=own.first, ReplicationConfiguration=replication("far", "replica"))
    store.gateway.succeeds(f"domain create second.example --bucket {own.second}")
    return own


def wait_for_sample(store: Store, acme: Customer) -> None:
    def sampled_size() -> float:
        lines = store.page("/metrics/buckets").splitlines()
        return sum(float(line.split()[-1]) for line in lines if f'size_bytes{{tenant="acme",bucket="{acme.second}"}}' in line)

    eventually("the size of the bucket is sampled", lambda: sampled_size() >= 3 * MIB)


def flood_during(acme: Customer, seconds: float) -> Flood:
    url = acme.s3.generate_presigned_url("get_object", {"Bucket": acme.second, "Key": "inline"})
    flood, stopping = Flood([], Counter()), threading.Event()

    def read() -> None:
        connection = Connection(url)
        while not stopping.is_set():
            start, (status, _) = time.monotonic(), connection.send()
            flood.reads.append(Read(start, time.monotonic(), status))
            stopping.wait(1)

    with ThreadPoolExecutor(READERS) as pool:
        readers = [pool.submit(read) for _ in range(READERS)]
        try:
            end = time.monotonic() + seconds
            while time.monotonic() < end:
                flood.healthy[read_status(acme.s3, acme.first)] += 1
                flood.healthy[status_of(acme.s3.list_objects_v2, Bucket=acme.first)] += 1
                flood.healthy[status_of(acme.s3.put_object, Bucket=acme.first, Key="meanwhile", Body=b"x")] += 1
                time.sleep(0.1)
        finally:
            stopping.set()
    for reader in readers:
        reader.result()
    return flood


@pytest.fixture(scope="module", params=FAULTS, autouse=True)
def flood(request: pytest.FixtureRequest, store: Store, acme: Customer, own: Buckets) -> Iterator[Flood]:
    """Keeps database 1 down during the tests. They start when it has been down for longer than `primary_wait`."""
    wait_for_sample(store, acme)
    with store.outage(1, request.param):
        yield flood_during(acme, PRIMARY_WAIT + 3)
    for buckets in [acme, own]:
        eventually("the bucket is available again", lambda buckets=buckets: read_status(buckets.s3, buckets.second) == 200)
        assert is_intact(buckets.s3, buckets.second)


def test_waiting_readers_cause_no_error_in_the_other_buckets_of_their_tenant(flood: Flood) -> None:
    assert set(flood.healthy) == {200}, flood.healthy
    # A read can succeed before the gateway notices the outage.
    assert {read.status for read in flood.reads} - {200} == {503}


def test_at_most_a_quarter_of_the_requests_wait(flood: Flood) -> None:
    waiting = [read for read in flood.reads if read.end - read.start > WAITED_SECONDS]
    middles = [(read.start + read.end) / 2 for read in waiting]
    counts = [sum(read.start + QUEUE_SECONDS < moment < read.end - QUEUE_SECONDS for read in waiting) for moment in middles]
    # Some requests must wait, because a failover fails no request.
    assert 0 < max(counts, default=0) <= REQUESTS_MAX // 4


def test_no_request_waits_after_the_wait_for_a_primary(own: Buckets) -> None:
    def is_rejected_without_waiting() -> bool:
        start = time.monotonic()
        assert read_status(own.s3, own.second) == 503
        return time.monotonic() - start < WAITED_SECONDS

    eventually("the wait has ended", is_rejected_without_waiting, 3 * PRIMARY_WAIT)
    assert all(is_rejected_without_waiting() for _ in range(5))


def test_changes_of_its_buckets_get_503(own: Buckets) -> None:
    target = {"Bucket": own.second}
    statuses = {
        "put": status_of(own.s3.put_object, **target, Key="new", Body=b"x"),
        "delete": status_of(own.s3.delete_object, **target, Key="inline"),
        "create bucket": status_of(own.s3.create_bucket, **target),
        "delete bucket": status_of(own.s3.delete_bucket, **target),
    }
    assert statuses == dict.fromkeys(statuses, 503)


def test_new_buckets_go_to_the_database_that_is_up(own: Buckets) -> None:
    for bucket in [f"new-{number}" for number in range(8)]:
        own.s3.create_bucket(Bucket=bucket)
        assert status_of(own.s3.list_objects_v2, Bucket=bucket) == 200
        own.s3.delete_bucket(Bucket=bucket)


def assert_quota_applies(s3: Any, bucket: str) -> None:
    eventually("a write fits", lambda: status_of(s3.put_object, Bucket=bucket, Key="fits", Body=body("fits")) == 200, 60)
    assert error_of(lambda: s3.put_object(Bucket=bucket, Key="excess", Body=bytes(2 * MIB)))[0] == 403


def test_its_buckets_count_towards_the_quota_of_their_tenant(acme: Customer) -> None:
    assert_quota_applies(acme.s3, acme.first)


def test_a_new_gateway_takes_their_size_from_the_last_sample(store: Store, acme: Customer) -> None:
    gateway = store.another_gateway("late")
    try:
        assert_quota_applies(client(gateway.endpoint, key=acme.key), acme.first)
    finally:
        gateway.kill()


def test_a_partial_size_is_not_shown_as_the_size_of_the_tenant(store: Store) -> None:
    shown = json.loads(store.gateway.succeeds("--json tenant show acme"))
    assert shown.get("usedBytes", 0) >= 3 * MIB or "unknown" in store.text("tenant show acme"), shown


def test_a_pause_reports_what_it_has_changed(store: Store) -> None:
    for action, is_paused in [("pause", True), ("resume", False)]:
        assert "Nothing was changed" not in store.gateway.succeeds(f"job {action} scrub")
        eventually("the job follows", lambda expected=is_paused: (store.jobs("scrub")[0]["state"] == "paused") == expected, 60)
        assert "Nothing was changed" in store.gateway.succeeds(f"job {action} scrub")


def test_reports_give_what_they_know_and_name_the_database(store: Store, own: Buckets) -> None:
    commands = ["notification status", "replication status", "lifecycle status", "import status"]
    with ThreadPoolExecutor() as pool:
        results = dict(zip(commands, pool.map(store.gateway.run, commands), strict=True))
    for command, result in results.items():
        assert result.returncode == 0 or "database 1" in result.stdout + result.stderr, (command, result)
        assert "no catalog database" not in result.stdout + result.stderr, (command, result)
    for command in ["replication status", "lifecycle status"]:
        assert own.first in results[command].stdout, results[command]
        assert "database 1" in results[command].stdout + results[command].stderr, results[command]


def test_a_healthy_bucket_is_replicated(store: Store, own: Buckets) -> None:
    own.s3.put_object(Bucket=own.first, Key="replicated", Body=b"x")
    result = store.gateway.run(f"replication wait {own.first} --timeout 60s")
    assert result.returncode == 0, result


def test_a_versioned_bucket_is_not_shown_as_unversioned(store: Store, own: Buckets) -> None:
    rows = {words[0]: words for line in store.text("bucket list").splitlines() if (words := line.split())}
    assert "on" in rows[own.first], rows
    assert "unknown" in rows[own.second] and "off" not in rows[own.second], rows


def test_a_live_domain_is_not_shown_as_a_leftover(store: Store) -> None:
    """docs/how-to/customers.md tells administrators to delete a domain whose bucket this list does not find."""
    listed = store.gateway.succeeds("domain list")
    assert "second.example" in listed and "not found" not in listed, listed


def test_the_metrics_are_served(store: Store) -> None:
    assert "cairn_job_paused" in store.page("/metrics")
