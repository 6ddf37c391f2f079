"""An embedded store whose zone directories the tests damage."""

import hashlib
import os
import re
import shutil
import subprocess
import time
import urllib.request
from pathlib import Path
from typing import Any, NamedTuple

from botocore.exceptions import BotoCoreError, ClientError
from harness import BUCKET, KEY, SECRET, ZONES, Gateway, Machine, eventually

MIB = 1 << 20
# An object that is just too large to be stored in the catalog.
SMALL = 20_000
ENCRYPTED = {"ServerSideEncryption": "AES256"}
# How long a test watches for something that must not happen. The jobs concerned run at least every 10 s.
WATCH_SECONDS = 12


def content(seed: str, size: int) -> bytes:
    """Compresses well, which keeps the fixtures small. Its period is a prime, so no two frames or shards are equal."""
    period = hashlib.shake_256(seed.encode()).digest(1021)
    return (period * (size // len(period) + 1))[:size]


def digests(directory: Path) -> dict[Path, str]:
    def digest(path: Path) -> str:
        with open(path, "rb") as file:
            return hashlib.file_digest(file, "sha1").hexdigest()

    return {path: digest(path) if path.is_file() else "" for path in directory.rglob("*")}


class Record(NamedTuple):
    """A chunk in a segment file (docs/design/segments.md)."""

    sequence: int
    chunk: bytes
    length: int
    path: Path
    offset: int

    def overwrite(self, start: int, data: bytes) -> None:
        with open(self.path, "r+b") as file:
            os.pwrite(file.fileno(), data, self.offset + start)


def records(directory: Path) -> list[Record]:
    """The records in a directory's `segments`, oldest first."""
    found = []
    for path in directory.glob("segments/segment-*"):
        with open(path, "rb") as file:
            for offset in range(4096, path.stat().st_size, 4096):
                header = os.pread(file.fileno(), 88, offset)
                if header.startswith(b"CAIRNREC"):
                    sequence, length = (int.from_bytes(field, "little") for field in (header[40:48], header[84:88]))
                    found.append(Record(sequence, header[64:84], length, path, offset))
    return sorted(found)


class Faults(Machine):
    def mount(self, path: Path, mebibytes: int) -> None:
        path.mkdir(parents=True, exist_ok=True)
        if self.shell(f"mount -t tmpfs -o size={mebibytes}m,mode=700 tmpfs {path}").returncode:
            self.skipTest("needs root: the test mounts a tmpfs, and this system allows no user namespace")
        self.addCleanup(self.output, f"umount {path}")

    def resize(self, path: Path, mebibytes: int) -> None:
        self.output(f"mount -o remount,size={mebibytes}m {path}")

    def assert_fails(self, result: subprocess.CompletedProcess[str], *messages: str) -> None:
        self.assertEqual(result.returncode, 1, result.stdout + result.stderr)
        for message in messages:
            self.assertIn(message, result.stdout + result.stderr)


class Store:
    """Has the data directory `name`, and its zones in `name-disks`. With `mebibytes`, each zone is a tmpfs of that size."""

    def __init__(self, machine: Faults, name: str = "store", mebibytes: int | None = None) -> None:
        self.machine, self.name, self.objects = machine, name, {}
        self.data, self.disks = machine.directory / name, machine.directory / f"{name}-disks"
        self.zones = {zone: self.disks / zone for zone in ZONES}
        self.zone_options = " ".join(f"--zone {zone}={path}" for zone, path in self.zones.items())
        self.port, self.metrics_port = machine.free_port(), machine.free_port()
        for path in self.zones.values():
            path.mkdir(parents=True)
            if mebibytes:
                machine.mount(path, mebibytes)

    def command(self, options: str = "") -> str:
        return f"cairn serve --data {self.name} {self.zone_options} --metrics-listen 127.0.0.1:{self.metrics_port} {options}"

    def start(self, options: str = "", grace: str = "1h") -> Store:
        command = self.command(f"--garbage-grace-period {grace} {options}")
        self.gateway = Gateway(self.machine, self.name, command, port=self.port)
        self.s3 = self.gateway.s3
        return self

    def failed_start(self, options: str = "") -> subprocess.CompletedProcess[str]:
        variables = {"CAIRN_ROOT_ACCESS_KEY_ID": KEY, "CAIRN_ROOT_SECRET_ACCESS_KEY": SECRET, "CAIRN_CONSOLE_LISTEN": "off"}
        return self.machine.shell(f"timeout 60 {self.command(options)}", CAIRN_LISTEN="127.0.0.1:0", **variables)

    def stop(self) -> None:
        self.gateway.stop()

    def catalog_files_with(self, key: str, zone: str) -> list[Path]:
        """The files of a zone's key-value store that hold this small object. Compression leaves its start as it is."""
        files = self.zones[zone].glob("checkpoint-*/tree/*/*")
        return [path for path in files if self.objects[key][:32] in path.read_bytes()]

    def stop_with_applied(self, key: str) -> None:
        """Stops once each zone has moved this small object from its log to its key-value store."""

        def attempt() -> bool:
            self.wait()
            # Two zones apply their log every 300 ms, and nothing shows when they have. A stop leaves the rest in the log.
            time.sleep(1.5)
            self.stop()
            if all(self.catalog_files_with(key, zone) for zone in self.zones):
                return True
            self.start()
            return False

        eventually("every zone has applied the object", attempt)

    def crash(self) -> None:
        self.wait()
        # The catalog records the zones' positions within a second, and nothing shows when it has.
        time.sleep(2)
        self.gateway.kill()

    def put_last_and_crash(self) -> None:
        # A late copy of an earlier object must not become a zone's last record.
        self.wait()
        self.put("last", size=SMALL)
        self.crash()

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        return self.machine.shell(f"cairn admin --data {self.name} {command}")

    def admin(self, command: str) -> str:
        return self.machine.output(f"cairn admin --data {self.name} {command}")

    def wait(self) -> str:
        return self.admin("zone wait --timeout 2m")

    def confirm(self) -> None:
        """Ends the review that a copied or restored store awaits (P5)."""
        self.admin(f"catalog reviewed {self.gateway.admin('catalog status')['generation']}")

    def job(self, name: str) -> Any:
        return next(job for job in self.gateway.admin("job list")["items"] if job["name"] == name)

    def pause(self, job: str) -> None:
        self.admin(f"job pause {job}")
        eventually(f"{job} is paused", lambda: self.job(job)["state"] == "paused")

    def metric(self, name: str) -> float:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.metrics_port}/metrics", timeout=60) as response:
            return float(re.search(rf"^{name} (\S+)", response.read().decode(), re.MULTILINE)[1])

    def create_bucket(self) -> None:
        if not self.s3.list_buckets()["Buckets"]:
            self.s3.create_bucket(Bucket=BUCKET)

    def put(self, prefix: str, count: int = 1, size: int = 2 * MIB, **options: str) -> None:
        """An object's content depends on the store's name, so that two histories differ."""
        self.create_bucket()
        for key in (f"{prefix}-{number}" for number in range(count)):
            self.objects[key] = content(self.name + key, size)
            self.s3.put_object(Bucket=BUCKET, Key=key, Body=self.objects[key], **options)

    def put_parts(self, key: str, size: int, **options: str) -> None:
        self.create_bucket()
        data = self.objects[key] = content(self.name + key, size)
        upload, parts = {"Bucket": BUCKET, "Key": key}, []
        upload["UploadId"] = self.s3.create_multipart_upload(**upload, **options)["UploadId"]
        for number, start in enumerate(range(0, size, 5 * MIB), 1):
            part = self.s3.upload_part(**upload, PartNumber=number, Body=data[start : start + 5 * MIB])
            parts.append({"PartNumber": number, "ETag": part["ETag"]})
        self.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})

    def delete(self, *keys: str) -> None:
        for key in keys:
            self.s3.delete_object(Bucket=BUCKET, Key=key)
            del self.objects[key]

    def erasure_code(self, storage_class: str) -> None:
        self.admin(f"storage-class set {storage_class} --layout erasure-coded --accept-shared-disks")

    def converted(self) -> int:
        return self.job("conversion")["counts"].get("blobs_converted", 0)

    def wait_for_conversions(self, count: int) -> None:
        eventually(f"{count} blobs are converted", lambda: self.converted() >= count)

    def put_erasure_coded(self) -> None:
        self.put("archive", 3, StorageClass="GLACIER")
        self.erasure_code("GLACIER")
        self.wait_for_conversions(3)

    def unreadable(self, prefix: str = "") -> list[str]:
        """A read may fail, but it must never return other bytes."""

        def is_readable(key: str) -> bool:
            received = b""
            try:
                for piece in self.s3.get_object(Bucket=BUCKET, Key=key)["Body"].iter_chunks(1 << 16):
                    received += piece
            except (BotoCoreError, ClientError):
                pass
            assert self.objects[key].startswith(received), f"{key} has other bytes"
            return received == self.objects[key]

        return [key for key in self.objects if key.startswith(prefix) and not is_readable(key)]

    def wait_for_incarnations(self, *expected: int) -> None:
        def voters() -> list[int]:
            return [zone["incarnation"] for zone in self.gateway.admin("zone status")["zones"] if zone["phase"] == "voting"]

        eventually(f"the zones vote in the incarnations {expected}", lambda: voters() == list(expected))

    def assert_repaired(self) -> None:
        """Checks that the store becomes healthy, and that every copy and shard then exists."""
        self.wait()
        self.machine.assertEqual(self.unreadable(), [])
        audit = self.gateway.admin("data-audit start --settle 1s")
        self.machine.assertEqual([(zone["good"] > 0, zone["replaced"]) for zone in audit["zones"]], [(True, 0)] * 3, audit)
        self.machine.assertEqual(len({zone["good"] for zone in audit["zones"]}), 1, audit)

    def replace_disk(self, zone: str) -> None:
        shutil.rmtree(self.zones[zone])
        self.zones[zone].mkdir()

    def zero_last_record_header(self, *zones: str) -> None:
        """Zeroes one sector of the object that was written last."""
        for zone in zones:
            records(self.zones[zone])[-1].overwrite(0, bytes(512))

    def copy(self, name: str) -> Store:
        """Copies the zones of the stopped store."""
        other = Store(self.machine, name)
        self.machine.output(f"cp -a --sparse=always {self.disks}/. {other.disks}")
        other.objects = dict(self.objects)
        return other

    def take_zones(self, other: Store, *zones: str) -> None:
        for zone in zones:
            shutil.rmtree(self.zones[zone])
            other.zones[zone].rename(self.zones[zone])
