"""Measures reads and conversion of erasure-coded objects in embedded mode, beside MinIO. It asserts all but the timings."""

import json
import os
import statistics
import time
from pathlib import Path

from cluster.scale.erasure_coding import Coded
from harness import KEY, SECRET, Minio, eventually

OBJECTS, BYTES, ROUNDS = 160, 10 << 20, 5


class Benchmark(Coded):
    def rate(self, address: str, operation: str) -> float:
        options = f"--endpoint {address} --bucket objects --objects {OBJECTS} --bytes {BYTES} --connections 16"
        started = time.monotonic()
        output = self.output(
            f"{os.environ['CAIRN_TEST_LOAD']} {options} {operation}",
            AWS_ACCESS_KEY_ID=KEY,
            AWS_SECRET_ACCESS_KEY=SECRET,
        )
        result = json.loads(output)
        self.assertEqual((result["failed"], result["bytes"]), (0, 0 if operation == "create-bucket" else OBJECTS * BYTES), result)
        return OBJECTS * BYTES / (time.monotonic() - started) / (1 << 20)

    def uncached(self, address: str, directory: str) -> float:
        os.sync()
        for path in Path(self.directory / directory).rglob("*"):
            if path.is_file():
                with path.open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return self.rate(address, "get-each")

    def start_minio(self) -> str:
        """Nine directories with four parity shards, which is the same code."""
        self.environment |= {"MINIO_CI_CD": "on", "MINIO_STORAGE_CLASS_STANDARD": "EC:4"}
        url = Minio(self, "minio/{1...9}").url
        eventually("MinIO runs", lambda: self.shell(f"curl -sf {url}/minio/health/cluster").returncode == 0)
        return url.removeprefix("http://")

    def test_reads_and_conversion(self) -> None:
        self.environment["CAIRN_CONVERSION_RATE"] = "64GiB"
        gateway, minio = self.start_embedded(), self.start_minio()
        cairn = gateway.endpoint.removeprefix("http://")
        for address in (minio, cairn):
            self.rate(address, "create-bucket")
            os.sync()
            put = self.rate(address, "put")
        replicated = statistics.median(self.uncached(cairn, "embedded") for _ in range(ROUNDS))

        def converted() -> int:
            return int(
                next(job for job in gateway.admin("job list")["items"] if job["name"] == "conversion")["counts"].get(
                    "blobs_converted", 0
                )
            )

        for command in ["job pause deletion", "storage-class set STANDARD --layout erasure-coded --accept-shared-disks"]:
            self.output(f"cairn admin --data embedded {command}")
        eventually("the conversion has begun", converted)
        first, started = converted(), time.monotonic()
        eventually("all is converted", lambda: converted() == OBJECTS)
        conversion = (OBJECTS - first) * BYTES / (time.monotonic() - started) / (1 << 20)
        print(
            f"PUT {put:.0f} MiB/s, conversion {conversion:.0f} MiB/s, ratio {conversion / put:.2f}",
            flush=True,
        )
        self.wait_until_coded(gateway, "STANDARD", OBJECTS * BYTES)

        for state in ("all zones", "a zone lost"):
            rates = [(self.uncached(cairn, "embedded"), self.uncached(minio, "minio")) for _ in range(ROUNDS)]
            own, peer = (statistics.median(column) for column in zip(*rates, strict=True))
            ratio = statistics.median(own / peer for own, peer in rates)
            print(
                f"GET with {state}: {own:.0f} MiB/s, healthy MinIO {peer:.0f}, ratio {ratio:.2f}; replicated {replicated:.0f}",
                flush=True,
            )
            if state == "all zones":
                self.output("mv embedded/geneva lost")
                eventually("the zone is offline", lambda: gateway.phases()[0] != "voting")
