"""A gateway starts without an additional database that has joined, and verifies the database before it uses it (ADR 16)."""

import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from cluster.sharded.store import CATALOG, FAULTS, Store, fill, is_intact, read_status
from harness import Gateway, eventually, status_of, throughout


@pytest.fixture(scope="module")
def buckets(store: Store) -> list[str]:
    """One bucket in each database."""
    return [store.filled_bucket(stem, database) for database, stem in enumerate(["first", "second"])]


def assert_only_the_first_database_serves(store: Store, buckets: list[str]) -> None:
    fill(store.s3, buckets[0])
    assert is_intact(store.s3, buckets[0])
    assert read_status(store.s3, buckets[1]) == 503
    assert status_of(store.s3.create_bucket, Bucket=buckets[1]) == 503
    assert set(buckets) <= {bucket["Name"] for bucket in store.s3.list_buckets()["Buckets"]}


def assert_recovers(store: Store, bucket: str) -> None:
    eventually("the gateway uses database 1", lambda: read_status(store.s3, bucket) == 200)
    assert is_intact(store.s3, bucket)
    fill(store.s3, bucket)
    status = store.catalog(1)
    assert "problem" not in status and not status["mayLack"], status


@pytest.mark.parametrize("fault", FAULTS)
def test_a_gateway_starts_while_an_additional_database_is_down(store: Store, buckets: list[str], fault: str) -> None:
    store.gateway.stop()
    with store.outage(1, fault):
        store.serve()
        assert_only_the_first_database_serves(store, buckets)
        assert store.catalog(1)["problem"]
        store.s3.create_bucket(Bucket=f"during-{fault}")
        fill(store.s3, f"during-{fault}")
    assert_recovers(store, buckets[1])


def contents(store: Store) -> list[str]:
    """The schema and the rows of database 1. pg_dump adds psql commands with a random key."""
    dump = store.output(f"pg_dump '{store.connections[1]}'")
    return [line for line in dump.splitlines() if not re.match(r"\\(un)?restrict ", line)]


@contextmanager
def impostor(store: Store, dump: Path | None) -> Iterator[None]:
    """Starts a gateway while database 1 is down. The server returns with an empty database, or with the one in `dump`."""
    server = store.databases[1]
    store.gateway.stop()
    server.execute(f"ALTER DATABASE {CATALOG} RENAME TO original")
    try:
        server.create(CATALOG)
        if dump:
            server.load(CATALOG, dump)
        before = contents(store)
        server.stop()
        store.serve()
        server.start()
        yield
        assert contents(store) == before, "the gateway has written to a database that is not its own"
    finally:
        server.heal()
        server.execute(f"DROP DATABASE {CATALOG} WITH (FORCE)")
        server.execute(f"ALTER DATABASE original RENAME TO {CATALOG}")


def wait_for_cause(store: Store, pattern: str) -> None:
    def is_reported() -> bool:
        problem = store.catalog(1).get("problem", "")
        print(problem)
        return bool(re.search(pattern, problem))

    eventually("the catalog's status gives the cause", is_reported, 60)


def test_an_empty_database_stays_closed(store: Store, buckets: list[str]) -> None:
    with impostor(store, None):
        wait_for_cause(store, "empty")
        assert_only_the_first_database_serves(store, buckets)
    assert_recovers(store, buckets[1])


def test_the_database_of_another_store_stays_closed(store: Store, buckets: list[str]) -> None:
    with closing(Store("another-store")) as other:
        # Another master key would fail the check before the store's ID does.
        other.master_key.write_text(store.master_key.read_text())
        other.serve()
        dump = store.directory / "foreign.dump"
        dump.write_bytes(other.dump(1).read_bytes())
    with impostor(store, dump):
        wait_for_cause(store, "another store|[0-9a-f]{32}")
        assert_only_the_first_database_serves(store, buckets)
        assert store.records_in_second() == 0
    assert_recovers(store, buckets[1])


def test_a_gateway_does_not_start_without_a_database_that_has_not_joined(store: Store) -> None:
    connection = f"host=127.0.0.1 port={store.free_port()} user=postgres dbname={CATALOG}"
    tables = f'{store.tables()}[[additional_databases]]\nconnection = "{connection}"\n'
    gateway = Gateway.configured(store, "early", tables, wait=False)
    try:
        gateway.wait_for_log("refused")
        # If the database had joined, the gateway would start after the first refused connection.
        throughout("the gateway has not started", lambda: "Press Ctrl-C" not in gateway.output(), 5)
    finally:
        gateway.kill()


def test_the_status_shows_the_time_lag_of_an_additional_database(store: Store) -> None:
    store.gateway.stop()
    store.sql(1, "UPDATE cairn.clock SET catalog_ms = catalog_ms - 2 * 3600 * 1000")
    store.serve()
    store.wait_for_database(1)
    assert store.gateway.admin("zone status")["catalogTimeLagSeconds"] == pytest.approx(2 * 3600, abs=600)
