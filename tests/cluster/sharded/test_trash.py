"""The trash holds the buckets of an additional database (ADR 16, M6)."""

import pytest
from cluster.sharded.store import Store, fill, is_intact, read_status
from harness import client, eventually, status_of


@pytest.fixture(scope="module")
def store(servers: Store) -> Store:
    # The interval of the job `tenant-deletion`, and the delay of the job `trash` after a start, are parts of the day.
    servers.environment["CAIRN_LIFECYCLE_DAY"] = "10s"
    servers.serve(new_buckets=[1])
    servers.wait_until_healthy()
    return servers


def names(store: Store) -> list[str]:
    return [bucket["Name"] for bucket in store.s3.list_buckets()["Buckets"]]


def test_a_bucket_returns_with_its_objects_and_its_key(store: Store) -> None:
    bucket = store.filled_bucket("photos", 1)
    key = store.gateway.admin(f"key create --bucket {bucket}")
    application = client(store.gateway.endpoint, key=(key["accessKeyId"], key["secretAccessKey"]))
    assert is_intact(application, bucket)

    deleted = store.gateway.admin(f"bucket delete {bucket}")
    (item,) = store.trash(bucket)
    assert (item["id"], item["objects"], item.get("nameless", False)) == (deleted["id"], 2, False)
    assert bucket not in names(store)
    assert read_status(store.s3, bucket) == 404
    assert read_status(application, bucket) in (403, 404)

    store.gateway.succeeds(f"trash restore {bucket}")
    assert store.trash(bucket) == []
    assert bucket in names(store)
    eventually("the key works again", lambda: read_status(application, bucket) == 200, 30)
    assert is_intact(application, bucket)


def test_a_bucket_whose_name_was_reused_needs_another_name(store: Store) -> None:
    bucket = store.filled_bucket("reports", 1)
    store.gateway.succeeds(f"bucket delete {bucket}")
    store.s3.create_bucket(Bucket=bucket)
    store.s3.put_object(Bucket=bucket, Key="successor", Body=b"x")
    assert store.gateway.run(f"trash restore {bucket}").returncode == 1
    assert len(store.trash(bucket)) == 1

    store.gateway.succeeds(f"trash restore {bucket} --as earlier")
    assert is_intact(store.s3, "earlier", filled_as=bucket)
    assert [item["Key"] for item in store.s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["successor"]


def test_the_operator_and_the_console_name_a_bucket_by_its_creation_time(store: Store) -> None:
    bucket = store.filled_bucket("dated", 1)
    created = store.gateway.admin(f"bucket show {bucket}")["created"]
    assert store.call("POST", f"buckets/{bucket}/trash?created=2001-01-01T00:00:00.000Z", {})[0] == 404
    assert store.call("POST", f"buckets/{bucket}/trash?created={created}", {})[0] == 200
    store.gateway.succeeds(f"trash restore {bucket}")
    assert store.gateway.admin(f"bucket show {bucket}")["created"] == created


def test_object_lock_keeps_a_bucket_out_of_the_trash(store: Store) -> None:
    bucket = store.create_bucket("locked", 1, ObjectLockEnabledForBucket=True)
    fill(store.s3, bucket)
    store.s3.put_object(Bucket=bucket, Key="held", Body=b"x", ChecksumAlgorithm="CRC32", ObjectLockLegalHoldStatus="ON")
    refused = store.gateway.run(f"bucket delete {bucket}")
    assert refused.returncode == 1 and "legal hold" in refused.stderr, refused
    assert store.trash(bucket) == []
    assert is_intact(store.s3, bucket)


def test_a_bucket_in_the_trash_keeps_its_tenant_until_the_termination(store: Store) -> None:
    key = store.tenant("leaving")
    bucket = store.filled_bucket("belongings", 1, client(store.gateway.endpoint, key=key))
    store.gateway.succeeds(f"bucket delete {bucket} --tenant leaving")
    store.gateway.succeeds(f"key delete {key[0]}")
    assert [item["name"] for item in store.gateway.admin("trash list --tenant leaving")["items"]] == [bucket]
    refused = store.gateway.run("tenant delete leaving")
    assert refused.returncode == 1 and "trash" in refused.stderr, refused

    store.gateway.succeeds("tenant terminate leaving --grace 0s --apply")
    eventually("the tenant is deleted", lambda: "leaving" not in store.gateway.succeeds("tenant list"))
    assert (store.trash(bucket), store.records_in_second(bucket)) == ([], 0)


def test_a_bucket_is_deleted_when_it_expires_or_is_purged(store: Store) -> None:
    kept, purged, expiring = (store.filled_bucket(stem, 1) for stem in ["kept", "purged", "expiring"])
    store.gateway.succeeds(f"bucket delete {kept}")
    entry = store.gateway.admin(f"bucket delete {purged}")["id"]
    store.gateway.succeeds(f"trash purge {entry} --apply")
    assert store.trash(purged) == []
    assert store.gateway.run(f"trash restore {entry}").returncode == 1

    # A bucket keeps the retention that applied at its deletion. The short one also makes the job `trash` run more often.
    store.serve(new_buckets=[1], CAIRN_TRASH_RETENTION="1s")
    try:
        store.wait_until_healthy()
        store.gateway.succeeds(f"bucket delete {expiring}")
        eventually("both buckets are deleted", lambda: store.records_in_second(purged) + store.records_in_second(expiring) == 0)
    finally:
        store.serve(new_buckets=[1])
    store.wait_until_healthy()
    assert (store.trash(purged), store.trash(expiring)) == ([], [])
    assert status_of(store.s3.create_bucket, Bucket=expiring) == 200
    # The restart has reconciled the names, which must not take a bucket out of the trash.
    assert kept not in names(store)
    store.gateway.succeeds(f"trash restore {kept}")
    assert is_intact(store.s3, kept)
