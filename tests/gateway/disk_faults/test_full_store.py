"""A store that is short of space frees what was deleted, without waiting for the grace period (S12)."""

import time
from typing import Any

import pytest
from botocore.exceptions import BotoCoreError
from gateway.disk_faults.embedded import MIB, WATCH_SECONDS, Faults, Store, content
from harness import BUCKET, ZONES, Cluster, Gateway, Postgres, eventually, status_of


def fill(s3: Any, size: int, pause: float = 0) -> list[str]:
    """Writes objects until the store refuses one, and returns their keys."""
    keys: list[str] = []
    for key in map(str, range(200)):
        if status_of(s3.put_object, Bucket=BUCKET, Key=key, Body=content(key, size)) == 507:
            return keys
        keys.append(key)
        time.sleep(pause)
    raise AssertionError("the store is never full")


def put_in_parts(s3: Any, key: str, data: bytes) -> None:
    upload = {"Bucket": BUCKET, "Key": key, "UploadId": s3.create_multipart_upload(Bucket=BUCKET, Key=key)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=data)["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})


def delete(s3: Any, keys: list[str]) -> None:
    s3.delete_objects(Bucket=BUCKET, Delete={"Objects": [{"Key": key} for key in keys]})


def accepts_writes(s3: Any) -> bool:
    return status_of(s3.put_object, Bucket=BUCKET, Key="again", Body=content("again", 4 * MIB)) == 200


def deleted_early(gateway: Gateway) -> int:
    return sum(job["counts"].get("blobs_deleted_early", 0) for job in gateway.admin("job list")["items"])


class FullStore(Faults):
    # What is deleted is first kept, and has to give way (V3).
    undo_period = None

    def test_embedded(self) -> None:
        store = Store(self, mebibytes=480).start()
        s3 = store.s3
        store.put("kept", size=MIB)
        large = content("large", 150 * MIB)
        put_in_parts(s3, "large", large)
        fill(s3, 4 * MIB)
        download = s3.get_object(Bucket=BUCKET, Key="large")["Body"]
        received = download.read(MIB)

        # A catalog that may be a copy deletes nothing, however full the store is (P5).
        store.admin("catalog restored")
        delete(s3, ["large"])
        time.sleep(2.5 * WATCH_SECONDS)
        assert not accepts_writes(s3)
        assert "garbage collection waits" in self.shell(f"cairn status --data {store.name}").stdout
        store.confirm()
        eventually("writes succeed", lambda: accepts_writes(s3), 60)

        # The download fails, and has received no wrong byte. Nothing counts as lost.
        eventually("every zone has deleted it", lambda: deleted_early(store.gateway) >= len(ZONES))
        pieces = []
        with pytest.raises(BotoCoreError):
            pieces.extend(download.iter_chunks(MIB))
        assert large.startswith(received + b"".join(pieces))
        assert store.unreadable() == []
        assert store.gateway.admin("data-audit start --settle 1s")["whole"]
        assert store.gateway.admin("loss list")["items"] == []

    def test_a_raised_grace_period_is_kept(self) -> None:
        store = Store(self, mebibytes=300).start(grace="2h")
        store.s3.create_bucket(Bucket=BUCKET)
        delete(store.s3, fill(store.s3, 4 * MIB))
        time.sleep(2.5 * WATCH_SECONDS)
        assert deleted_early(store.gateway) == 0 and not accepts_writes(store.s3)

    def test_clustered(self) -> None:
        clusters = [Cluster(self, zone, "-volume.max=2", "-master.volumeSizeLimitMB=16") for zone in ZONES]
        gateway = Gateway.on(self, "gateway", Postgres(self, "postgres").create("cairn"), clusters)
        gateway.wait_for("serving")
        gateway.s3.create_bucket(Bucket=BUCKET)
        gateway.put("kept")
        delete(gateway.s3, fill(gateway.s3, 2 * MIB, pause=0.5))
        eventually("writes succeed", lambda: accepts_writes(gateway.s3), 300)
        # The write may have found room in two zones only.
        eventually("every zone has a copy", lambda: gateway.admin("data-audit start --settle 1s")["whole"], 300)
        gateway.assert_intact("kept")
