"""A clustered store is backed up while it serves, and restored in either mode (S5, S6)."""

import os
from datetime import UTC, datetime, timedelta
from typing import Any

from cluster.sharded.store import CATALOG, Store, fill
from harness import Gateway, body, client, eventually, status_of

PENDING_BLOBS = "SELECT count(*) FROM cairn.blobs WHERE remaining IS NOT NULL"
SETTINGS = ["get_bucket_versioning", "get_bucket_tagging", "get_object_lock_configuration"]


def backup(store: Store, command: str, status: int, *messages: str) -> None:
    result = store.shell(f"cairn backup {command}")
    assert result.returncode == status, result.stdout + result.stderr
    assert all(message in result.stdout + result.stderr for message in messages), result.stdout + result.stderr


def furnish(s3: Any, bucket: str) -> None:
    fill(s3, bucket)
    until = datetime.now(UTC) + timedelta(days=1)
    s3.put_object(Bucket=bucket, Key="inline", Body=b"", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until)
    s3.delete_object(Bucket=bucket, Key="chunked")
    s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "owner", "Value": bucket}]})
    for key in ["multipart", "draft"]:
        upload = {"Bucket": bucket, "Key": key, "UploadId": s3.create_multipart_upload(Bucket=bucket, Key=key)["UploadId"]}
        part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=body(key))["ETag"]}
        if key == "multipart":
            s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})


def seen(gateway: Gateway, key: tuple[str, str]) -> dict[str, Any]:
    """What a client with this key and an administrator see of a tenant."""

    def content(response: dict[str, Any]) -> dict[str, Any]:
        return {name: value.read() if name == "Body" else value for name, value in response.items() if name != "ResponseMetadata"}

    s3 = client(gateway.endpoint, key=key)
    # The public URLs start with the gateway's own address.
    listed = gateway.succeeds("--json bucket list --tenant acme").replace(gateway.endpoint, "")
    found: dict[str, Any] = {"buckets": content(s3.list_buckets()), "admin": listed}
    for bucket in (entry["Name"] for entry in found["buckets"]["Buckets"]):
        for call in ["list_object_versions", "list_multipart_uploads", *SETTINGS]:
            found[f"{bucket} {call}"] = content(getattr(s3, call)(Bucket=bucket))
        for version in found[f"{bucket} list_object_versions"]["Versions"]:
            request = {"Bucket": bucket, "Key": version["Key"], "VersionId": version["VersionId"]}
            found[str(request)] = content(s3.get_object(**request, ChecksumMode="ENABLED"))
        found[f"{bucket} history"] = gateway.admin(f"bucket history {bucket} --tenant acme")["items"]
    return found


def test_a_store_is_restored_on_one_machine_and_after_its_destruction(servers: Store) -> None:
    store = servers
    store.environment |= {"CAIRN_GARBAGE_GRACE_PERIOD": "1s"}
    store.serve(databases=1)
    store.wait_until_healthy()
    key = store.tenant("acme")
    s3 = client(store.gateway.endpoint, key=key)
    s3.create_bucket(Bucket="first", ObjectLockEnabledForBucket=True)
    furnish(s3, "first")
    restore = f"restore backup --master-key-file {store.master_key}"
    backup(store, "--config gateway.toml create backup", 3, "INCOMPLETE")
    store.gateway.succeeds("master-key confirm-backup")
    backup(store, "--config gateway.toml status", 0, "is complete")
    backup(store, f"--data machine {restore}", 0)
    machine = Gateway(store, "machine", "cairn serve --data machine")
    assert seen(machine, key) == seen(store.gateway, key)
    machine.stop()

    store.serve(new_buckets=[1])
    store.wait_until_healthy()
    s3 = client(store.gateway.endpoint, key=key)
    s3.create_bucket(Bucket="second", ObjectLockEnabledForBucket=True)
    furnish(s3, "second")
    doomed = {"Bucket": "second", "Key": "doomed"}
    doomed["VersionId"] = s3.put_object(**doomed, Body=body("doomed"))["VersionId"]
    expected = seen(store.gateway, key)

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
    assert seen(store.gateway, key) == expected
    s3 = client(store.gateway.endpoint, key=key)
    for number, bucket in enumerate(["first", "second"]):
        assert status_of(s3.put_object, Bucket=bucket, Key="new", Body=body("new")) == 200
        store.review(number)
    assert store.gateway.admin("data-audit start --settle 1s")["whole"]
