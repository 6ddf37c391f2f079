"""After a restore of one database, no bucket loses its name unnoticed (ADR 16, P5)."""

from typing import Any

import pytest
from cluster.sharded.store import Store, fill, is_intact, read_status
from harness import client, eventually, status_of

REPORTS = ["status", "catalog status", "data-audit start --settle 1s"]


@pytest.fixture(scope="module")
def store(servers: Store) -> Store:
    """The bucket `reused` is in database 0. All later buckets go to database 1."""
    # The delay of the job `trash` after a start is a part of the day.
    servers.environment |= {"CAIRN_LIFECYCLE_DAY": "10s", "CAIRN_TRASH_RETENTION": "1s"}
    servers.serve(new_buckets=[0])
    servers.wait_until_healthy()
    create_small(servers.s3, "reused")
    servers.serve(new_buckets=[1])
    servers.wait_until_healthy()
    return servers


def create_filled(s3: Any, bucket: str) -> None:
    eventually(f"{bucket} is created", lambda: status_of(s3.create_bucket, Bucket=bucket) == 200)
    fill(s3, bucket)


def create_small(s3: Any, bucket: str) -> None:
    """The only object is stored in the catalog, so a restore brings it back although garbage collection has run."""
    eventually(f"{bucket} is created", lambda: status_of(s3.create_bucket, Bucket=bucket) == 200)
    s3.put_object(Bucket=bucket, Key="small", Body=b"small")


def delete_small(s3: Any, bucket: str) -> None:
    s3.delete_object(Bucket=bucket, Key="small")
    s3.delete_bucket(Bucket=bucket)


def keys(s3: Any, bucket: str) -> list[str]:
    return [item["Key"] for item in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def names(s3: Any) -> list[str]:
    return [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]


def assert_names(store: Store, report: str, *buckets: str) -> None:
    text = store.text(report)
    assert [bucket for bucket in buckets if bucket not in text] == [], text


class TestTheFirstDatabaseIsRestored:
    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def restored(cls, store: Store) -> None:
        """Database 1 has buckets that are newer than the backup. The tenant `late` and the account `clerk` are newer too."""
        dump = store.dump(0)
        delete_small(store.s3, "reused")
        for bucket in ["early", "newer", "untouched", "reused"]:
            create_filled(store.s3, bucket)
        store.s3.create_bucket(Bucket="vacant")
        late = client(store.gateway.endpoint, key=store.tenant("late"))
        for bucket in ["ledgers", "drafts", "archive"]:
            create_filled(late, bucket)
        store.gateway.succeeds("account create clerk")
        key = store.gateway.admin("key create --own-buckets --account clerk")
        create_filled(client(store.gateway.endpoint, key=(key["accessKeyId"], key["secretAccessKey"])), "invoices")

        store.replace(0, dump)
        store.serve(new_buckets=[1])
        # Applications create their buckets at each start, before and after the administrator has recorded the restore.
        assert status_of(store.s3.create_bucket, Bucket="early") in (200, 409, 503)
        store.gateway.succeeds("catalog restored --database 0")
        assert status_of(store.s3.create_bucket, Bucket="newer") in (200, 409)

    @pytest.mark.parametrize("bucket", ["early", "newer"])
    def test_create_bucket_does_not_hide_the_objects_of_a_newer_bucket(self, store: Store, bucket: str) -> None:
        assert is_intact(store.s3, bucket)

    def test_newer_buckets_get_their_names_back(self, store: Store) -> None:
        assert {"untouched", "vacant"} <= set(names(store.s3))
        assert is_intact(store.s3, "untouched")

    @pytest.mark.parametrize("report", REPORTS)
    def test_a_report_names_the_buckets_without_a_name(self, store: Store, report: str) -> None:
        assert_names(store, report, "reused", "ledgers", "invoices")

    def test_a_new_tenant_does_not_inherit_the_buckets_of_a_lost_one(self, store: Store) -> None:
        s3 = client(store.gateway.endpoint, key=store.tenant("late"))
        # A gateway reconciles the names at its start.
        store.serve(new_buckets=[1])
        create_small(s3, "fresh")
        assert names(s3) == ["fresh"]
        assert store.nameless("ledgers")["objects"] == 2

    def test_a_bucket_whose_name_is_taken_gets_another_one(self, store: Store) -> None:
        entry = store.nameless("reused")["id"]
        assert store.gateway.run(f"trash restore {entry}").returncode == 1
        store.gateway.succeeds(f"trash restore {entry} --as renamed")
        assert is_intact(store.s3, "renamed", filled_as="reused")
        assert keys(store.s3, "reused") == ["small"]
        assert store.trash("reused") == []

    def test_a_bucket_whose_account_is_gone_gets_a_name(self, store: Store) -> None:
        store.gateway.succeeds(f"trash restore {store.nameless('invoices')['id']} --as bills")
        assert is_intact(store.s3, "bills", filled_as="invoices")

    def test_a_bucket_whose_tenant_is_gone_gets_another_tenant(self, store: Store) -> None:
        entry, heir = store.nameless("ledgers")["id"], client(store.gateway.endpoint, key=store.tenant("heir"))
        refused = store.gateway.run(f"trash restore {entry} --as books")
        assert refused.returncode == 1 and "--tenant" in refused.stderr, refused
        assert "rewind" not in store.text(f"trash restore {entry} --as books --tenant hier")
        assert "The tenant heir now owns it" in store.text(f"trash restore {entry} --as books --tenant heir")
        assert is_intact(heir, "books", filled_as="ledgers")
        assert read_status(store.s3, "books") == 404
        assert "ledgers" not in store.text("catalog status")

    def test_a_bucket_without_a_name_can_be_purged_but_does_not_expire(self, store: Store) -> None:
        kept = store.nameless("archive")
        store.review(0)
        store.gateway.succeeds(f"trash purge {store.nameless('drafts')['id']} --apply")
        # The expiry of this bucket shows that the job `trash` has had its turn.
        create_small(store.s3, "expiring")
        store.gateway.succeeds("bucket delete expiring")
        eventually("both buckets are deleted", lambda: not any(map(store.records_in_second, ["drafts", "expiring"])))
        assert "drafts" not in store.text("catalog status")
        assert [(item["id"], item["objects"]) for item in store.trash("archive")] == [(kept["id"], 2)]


class TestTheSecondDatabaseIsRestored:
    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def restored(cls, store: Store) -> None:
        """After the backup, `undone` was created, and `returning` and the tenant with the bucket `remains` were deleted."""
        key = store.tenant("former")
        former = client(store.gateway.endpoint, key=key)
        create_small(former, "remains")
        create_small(store.s3, "returning")
        create_filled(store.s3, "older")
        dump = store.dump(1)
        create_filled(store.s3, "undone")
        delete_small(store.s3, "returning")
        delete_small(former, "remains")
        store.gateway.succeeds(f"key delete {key[0]}")
        store.gateway.succeeds("tenant delete former")
        store.restore(1, dump, new_buckets=[1])

    def test_the_buckets_of_the_backup_are_readable(self, store: Store) -> None:
        assert is_intact(store.s3, "older")
        eventually("the deleted bucket has its name again", lambda: "returning" in names(store.s3), 60)
        assert keys(store.s3, "returning") == ["small"]

    def test_the_bucket_of_a_deleted_tenant_is_listed(self, store: Store) -> None:
        assert store.nameless("remains")["objects"] == 1

    @pytest.mark.parametrize("report", REPORTS)
    def test_a_report_names_the_lost_bucket_and_the_one_without_a_tenant(self, store: Store, report: str) -> None:
        assert_names(store, report, "undone", "remains")

    def test_the_name_of_a_lost_bucket_is_reserved_until_the_review(self, store: Store) -> None:
        assert (read_status(store.s3, "undone"), status_of(store.s3.create_bucket, Bucket="undone")) == (503, 503)
        store.review(1)
        eventually("the name is free", lambda: "undone" not in names(store.s3), 60)
        assert "undone" not in store.text("catalog status")
        store.s3.create_bucket(Bucket="undone")
        assert keys(store.s3, "undone") == []
