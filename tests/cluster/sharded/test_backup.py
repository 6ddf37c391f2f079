"""A clustered store is backed up while it serves, and restored in either mode (S5, S6)."""

import os

from cluster.backup_oracle import Subject, assert_same, create_bucket, create_tenant, seen
from cluster.sharded.store import CATALOG, Store
from harness import Gateway, body, client, eventually, status_of

PENDING_BLOBS = "SELECT count(*) FROM cairn.blobs WHERE remaining IS NOT NULL"


def backup(store: Store, command: str, status: int, *messages: str) -> None:
    result = store.shell(f"cairn backup {command}")
    assert result.returncode == status, result.stdout + result.stderr
    assert all(message in result.stdout + result.stderr for message in messages), result.stdout + result.stderr


def subject(gateway: Gateway) -> Subject:
    return Subject(gateway.endpoint, gateway.machine.directory / gateway.name)


def test_a_store_is_restored_on_one_machine_and_after_its_destruction(servers: Store) -> None:
    store = servers
    store.environment |= {"CAIRN_GARBAGE_GRACE_PERIOD": "1s"}
    store.serve(databases=1)
    store.wait_until_healthy()
    keys = create_tenant(subject(store.gateway))
    create_bucket(subject(store.gateway), keys, "first")
    restore = f"restore backup --master-key-file {store.master_key}"
    backup(store, "--config gateway.toml create backup", 3, "INCOMPLETE")
    store.gateway.succeeds("master-key confirm-backup")
    backup(store, "--config gateway.toml status", 0, "is complete")
    backup(store, f"--data machine {restore}", 0)
    machine = Gateway(store, "machine", "cairn serve --data machine")
    assert_same(seen(subject(store.gateway), keys), seen(subject(machine), keys))
    machine.stop()

    store.serve(new_buckets=[1])
    store.wait_until_healthy()
    create_bucket(subject(store.gateway), keys, "second")
    s3 = client(store.gateway.endpoint, key=keys["owner"])
    doomed = {"Bucket": "second", "Key": "doomed"}
    doomed["VersionId"] = s3.put_object(**doomed, Body=body("doomed"))["VersionId"]
    expected = seen(subject(store.gateway), keys)

    # A FIFO in place of a blob's file blocks the run of another gateway after its snapshots.
    other = store.another_gateway("other", new_buckets=[1])
    fifo = next((store.directory / "backup/blobs").glob("*/*"))
    fifo.unlink()
    os.mkfifo(fifo)
    run = store.spawn("run", ["cairn", "backup", "--config", "other.toml", "create", "backup"], {})

    def has_snapshots() -> bool:
        latest = store.call("GET", "backup")[1]
        return latest["state"] == "running" and bool(latest["contents"])

    eventually("the run has its snapshots", has_snapshots)
    backup(store, "--config gateway.toml create elsewhere", 1, "is already running")
    s3.delete_object(**doomed)
    due = "SELECT count(*) FROM cairn.blobs, cairn.clock WHERE remaining IS NOT NULL AND due_ms + 6000 < catalog_ms"
    eventually("the hold keeps the blob beyond its grace period", lambda: int(store.sql(1, due)) == 1)
    with fifo.open("wb"):
        assert run.wait(120) == 0
    eventually("the blob is deleted after the run", lambda: int(store.sql(1, PENDING_BLOBS)) == 0)
    backup(store, f"--config gateway.toml {restore}", 1, "is not empty")
    backup(store, f"--data too-small {restore}", 1, "catalog databases is 2 in the backup")

    for gateway in [other, store.gateway]:
        gateway.kill()
    for database in store.databases:
        database.sql(CATALOG, "DROP SCHEMA cairn CASCADE")
    for cluster in store.clusters:
        cluster.erase()
        cluster.start()
    backup(store, f"--config gateway.toml {restore}", 0, "Restored the store")
    store.serve()
    store.wait_until_healthy()
    assert_same(expected, seen(subject(store.gateway), keys))
    s3 = client(store.gateway.endpoint, key=keys["owner"])
    for number, bucket in enumerate(["first", "second"]):
        assert status_of(s3.put_object, Bucket=bucket, Key="new", Body=body("new")) == 200
        store.review(number)
    assert store.gateway.admin("data-audit start --settle 1s")["whole"]
