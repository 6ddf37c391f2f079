"""Job pauses, job rates and drains have their home in database 0, and the other databases follow it (ADR 16).

Each test leaves the settings of the fixture in effect.
"""

import json
import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster.sharded.store import FAULTS, MIB, Store, fill
from harness import Cluster, VolumeServer, body, eventually, status_of, throughout

FOLLOWER_NOTE = "followed-settings-1"


@pytest.fixture(scope="module")
def retired(servers: Store) -> VolumeServer:
    server = VolumeServer(servers.clusters[0], "retired")
    eventually("the master knows the server", lambda: servers.clusters[0].knows(server))
    return server


@pytest.fixture(scope="module")
def store(servers: Store, retired: VolumeServer) -> Store:
    """It had a paused job, a job's rate and a drain when it got database 1. The bucket `second` is in that database."""
    servers.environment["CAIRN_LIFECYCLE_DAY"] = "1s"
    servers.serve(databases=1)
    servers.wait_until_healthy()
    servers.s3.create_bucket(Bucket="first")
    for command in ["job pause lifecycle", "job set repair --bandwidth 2MiB", f"zone drain geneva {retired.http}"]:
        servers.gateway.succeeds(command)
    servers.serve(new_buckets=[1])
    eventually("database 1 accepts a bucket", lambda: status_of(servers.s3.create_bucket, Bucket="second") == 200)
    assert servers.records_in_second("second") == 1
    fill(servers.s3, "second")
    return servers


def wait_for_pause(store: Store, job: str, is_paused: bool = True) -> None:
    def has_followed() -> bool:
        return {(one["database"], one["state"] == "paused") for one in store.jobs(job)} == {(0, is_paused), (1, is_paused)}

    eventually(f"{job} is {'paused' if is_paused else 'resumed'} in both databases", has_followed, 60)


def wait_for_rate(store: Store, job: str, rate: int | None) -> None:
    def has_followed() -> bool:
        return {(one["database"], one["rate"]["assigned"]) for one in store.jobs(job)} == {(0, rate), (1, rate)}

    eventually(f"{job} has the rate {rate} in both databases", has_followed, 60)


def put_expiring(store: Store, key: str, days: int) -> Callable[[], int]:
    """Returns a function that gives the status of a read of the object."""
    rule = {"ID": key, "Status": "Enabled", "Filter": {"Prefix": key}, "Expiration": {"Days": days}}
    store.s3.put_bucket_lifecycle_configuration(Bucket="second", LifecycleConfiguration={"Rules": [rule]})
    store.s3.put_object(Bucket="second", Key=key, Body=b"x")
    return lambda: status_of(store.s3.head_object, Bucket="second", Key=key)


def assert_expires_only_after_a_resume(store: Store, read: Callable[[], int], days: int) -> None:
    eventually("the bucket is available", lambda: read() != 503)
    # A day lasts a second. An expiry is rounded up to a whole day, and the job has one pass per day.
    throughout("the object exists", lambda: read() == 200, days + 4)
    wait_for_pause(store, "lifecycle")
    store.gateway.succeeds("job resume lifecycle")
    eventually("the object expires", lambda: read() == 404)
    store.gateway.succeeds("job pause lifecycle")
    wait_for_pause(store, "lifecycle")


def keys_on(server: Cluster | VolumeServer, keys: list[str]) -> list[str]:
    volumes = [path.read_bytes() for path in server.directory.glob("*.dat")]
    return [key for key in keys if any(body(key) in volume for volume in volumes)]


def assert_gets_no_data(store: Store, retired: VolumeServer, bucket: str) -> None:
    keys = [f"{bucket}-{number}" for number in range(32)]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: store.gateway.put(key, bucket), keys))
    eventually("the zone has every object", lambda: {*keys_on(store.clusters[0], keys), *keys_on(retired, keys)} == {*keys})
    assert keys_on(retired, keys) == []


def test_an_added_database_keeps_a_job_paused(store: Store) -> None:
    assert_expires_only_after_a_resume(store, put_expiring(store, "added", days=1), days=1)


def test_an_added_database_has_the_rate_of_a_job(store: Store) -> None:
    assert {(job["database"], job["rate"]["assigned"]) for job in store.jobs("repair")} == {(0, 2 * MIB), (1, 2 * MIB)}


def test_an_added_database_does_not_write_to_a_drained_server(store: Store, retired: VolumeServer) -> None:
    assert_gets_no_data(store, retired, "second")


def test_no_job_of_an_added_database_complains_about_the_store_format(store: Store) -> None:
    jobs = [job for job in store.gateway.admin("job list")["items"] if job["database"] == 1]
    assert jobs
    assert [job for job in jobs if "store format" in (job["lastError"] or "")] == []


def test_doctor_names_the_database_of_each_finding(store: Store) -> None:
    findings = json.loads(store.shell("cairn doctor --json --config gateway.toml").stdout)["findings"]
    texts = [json.dumps(finding) for finding in findings if finding["check"].startswith("database")]
    numbers = [re.search(r'database(?: |": )(\d)', text, re.IGNORECASE) for text in texts]
    assert {number and number[1] for number in numbers} == {"0", "1"}, texts


@pytest.mark.extended
def test_a_drain_finishes_although_a_database_was_added(store: Store, retired: VolumeServer) -> None:
    def is_done() -> bool:
        store.gateway.put("meanwhile", "second")
        (drain,) = store.gateway.admin("zone status")["zones"][0]["drains"]
        return drain["server"] == retired.http and drain["done"]

    # A drain ends after a rotation of the sessions. They rotate after 2, 4 and 8 minutes.
    eventually("the server is drained", is_done, 660)


@pytest.mark.parametrize("fault", FAULTS)
def test_a_change_during_an_outage_applies_before_the_database_works_again(store: Store, fault: str) -> None:
    for command in ["job resume lifecycle", "job pause scrub"]:
        store.gateway.succeeds(command)
    wait_for_pause(store, "lifecycle", False)
    wait_for_pause(store, "scrub")
    read = put_expiring(store, fault, days=4)
    with store.outage(1, fault):
        for command in ["job pause lifecycle", "job resume scrub", "job set compaction --bandwidth 3MiB"]:
            assert store.gateway.admin(command)["changed"], command
        assert "Nothing was changed" in store.gateway.succeeds("job pause lifecycle")
    assert_expires_only_after_a_resume(store, read, days=4)
    wait_for_pause(store, "scrub", False)
    wait_for_rate(store, "compaction", 3 * MIB)
    store.gateway.succeeds("job set compaction --bandwidth default")
    wait_for_rate(store, "compaction", None)


def prefer(store: Store, job: str, other: str) -> None:
    """Pauses `job` and gives it the lower rate. Resumes `other` and gives it the higher rate."""
    for name, action, mebibytes in [(job, "pause", 2), (other, "resume", 8)]:
        store.gateway.succeeds(f"job {action} {name}")
        store.gateway.succeeds(f"job set {name} --bandwidth {mebibytes}MiB")
        wait_for_pause(store, name, action == "pause")
        wait_for_rate(store, name, mebibytes * MIB)


def assert_the_safer_values_win(store: Store) -> None:
    for job in ["scrub", "compaction"]:
        wait_for_pause(store, job)
        wait_for_rate(store, job, 2 * MIB)
    # Database 0 is their home again, so an administrator can remove them.
    for job in ["scrub", "compaction"]:
        store.gateway.succeeds(f"job resume {job}")
        store.gateway.succeeds(f"job set {job} --bandwidth default")
    for job in ["scrub", "compaction"]:
        wait_for_pause(store, job, False)
        wait_for_rate(store, job, None)


def test_databases_that_disagree_keep_the_safer_values(store: Store) -> None:
    """In release 0.6.0, each database has its own settings, and none has the follower's note."""
    prefer(store, "scrub", "compaction")
    store.sql(1, "CREATE TABLE public.earlier AS TABLE cairn.store_settings")
    prefer(store, "compaction", "scrub")
    store.gateway.stop()
    store.sql(1, "DELETE FROM cairn.store_settings; INSERT INTO cairn.store_settings TABLE earlier; DROP TABLE earlier")
    assert store.sql(1, f"DELETE FROM cairn.notes WHERE key = '{FOLLOWER_NOTE}' RETURNING 1") == "1"
    store.serve(new_buckets=[1])
    assert_the_safer_values_win(store)


def test_a_restore_of_the_first_database_keeps_the_safer_values(store: Store, retired: VolumeServer) -> None:
    def drains() -> list[str]:
        return [drain["server"] for drain in store.gateway.admin("zone status")["zones"][0].get("drains", [])]

    fill(store.s3, "first")
    store.gateway.succeeds(f"zone undrain geneva {retired.http}")
    eventually("no database has the drain", lambda: drains() == [])
    prefer(store, "scrub", "compaction")
    dump = store.dump(0)
    store.gateway.succeeds(f"zone drain geneva {retired.http} --accept-unhealthy-zones")
    prefer(store, "compaction", "scrub")
    store.restore(0, dump, new_buckets=[1])
    assert_the_safer_values_win(store)
    store.review(0)
    assert drains() == [retired.http]
    fill(store.s3, "first")
    assert_gets_no_data(store, retired, "first")
