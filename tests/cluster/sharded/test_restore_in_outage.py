"""Database 0 is restored while database 1 is down, so no gateway knows which names are missing (ADR 16)."""

from collections.abc import Iterator
from contextlib import contextmanager

from cluster.sharded.store import Store, is_intact, read_status
from harness import eventually, status_of


@contextmanager
def restored_in_an_outage(store: Store, stem: str) -> Iterator[str]:
    """Yields the name of a bucket in database 1 that is newer than the backup. That database returns afterwards."""
    dump = store.dump(0)
    bucket = store.filled_bucket(stem, 1)
    store.replace(0, dump)
    with store.outage(1):
        store.serve()
        store.gateway.succeeds("catalog restored --database 0")
        yield bucket
    store.review(0)


def test_no_bucket_is_created_until_the_other_database_responds(store: Store) -> None:
    with restored_in_an_outage(store, "guarded") as bucket:
        assert [status_of(store.s3.create_bucket, Bucket=name) for name in [bucket, "unrelated"]] == [503, 503]
        # This gateway learns of the restore from the catalog alone.
        other = store.another_gateway("other-gateway")
        assert status_of(other.s3.create_bucket, Bucket=bucket) == 503
        other.kill()
    eventually("a bucket can be created", lambda: status_of(store.s3.create_bucket, Bucket="unrelated") == 200)
    assert is_intact(store.s3, bucket)


def test_an_administrator_accepts_unreconciled_names(store: Store) -> None:
    with restored_in_an_outage(store, "displaced") as bucket:
        assert status_of(store.s3.create_bucket, Bucket=bucket) == 503
        store.gateway.succeeds("catalog restored --database 0 --accept-unreconciled-names")
        eventually("the name can be taken", lambda: status_of(store.s3.create_bucket, Bucket=bucket) == 200, 60)
        metrics = store.page("/metrics")
        assert "cairn_catalog_unreconciled_databases" in metrics and "cairn_unreachable_buckets 0" not in metrics
    entry = store.nameless(bucket)
    assert read_status(store.s3, bucket) == 404
    assert bucket in store.text("status")
    store.gateway.succeeds(f"trash restore {entry['id']} --as rescued")
    assert is_intact(store.s3, "rescued", filled_as=bucket)
