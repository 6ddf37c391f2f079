"""Compares an import with `rclone sync` between the same MinIO and Cairn. It asserts all but the timings."""

import statistics
import time
from collections import Counter
from pathlib import Path

from gateway.imports.sources import Importing
from harness import Minio

ROUNDS = 3
# Twice the measured peak.
PEAK_MIB_MAX = 166
# How much the peak may grow with ten times the objects.
GROWTH_MAX = 1.25


class Benchmark(Importing):
    def fill(self, bucket: str, count: int, size: int) -> None:
        self.output(f"mkdir files; head -c {count * size} /dev/urandom | split -a 6 -b {size} - files/")
        self.output(f"rclone copy --transfers 32 --no-check-dest --s3-no-head files old:{bucket}; rm -r files")

    def copy(self, bucket: str) -> None:
        self.admin(f"import start old/{bucket}")
        self.admin(f"import wait old/{bucket}")

    def assert_copied(self, bucket: str, count: int, size: int) -> None:
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
        self.assertEqual(Counter(item["Size"] for page in pages for item in page.get("Contents", [])), {size: count})

    def test_speed(self) -> None:
        self.embedded()
        source = Minio(self)
        self.rclone_remotes(source)
        for bucket, count, size in [("small", 3000, 4096), ("large", 64, 10 << 20)]:
            self.fill(bucket, count, size)
            seconds: dict[str, list[float]] = {"import": [], "rclone": []}
            for tool in [*seconds] * ROUNDS:
                self.gateway.stop()
                self.output("rm -r new; sync")
                self.embedded(self.gateway.port)
                self.admin(f"remote add old --s3 {source.url}")
                started = time.monotonic()
                if tool == "rclone":
                    self.output(f"rclone sync --transfers 32 old:{bucket} new:{bucket}")
                else:
                    self.copy(bucket)
                seconds[tool].append(time.monotonic() - started)
                self.assert_copied(bucket, count, size)
            own, peer = (statistics.median(times) for times in seconds.values())
            print(f"{count} x {size} B: import {own:.1f} s, rclone {peer:.1f} s, ratio {peer / own:.2f}", flush=True)

    def test_switch(self) -> None:
        """The pause of the applications, for buckets that have caught up."""
        self.embedded()
        source, buckets = Minio(self), [f"bucket-{number}" for number in range(60)]
        for bucket in buckets:
            source.s3.create_bucket(Bucket=bucket)
            source.s3.put_object(Bucket=bucket, Key="old", Body=b"old")
        for command in [f"remote add old --s3 {source.url}", "import start old", "import wait old"]:
            self.admin(command)
        started = time.monotonic()
        self.assertIn("Switched 60 buckets", self.admin("import switch old"))
        print(f"60 idle buckets switch in {time.monotonic() - started:.1f} s", flush=True)
        for bucket in buckets:
            self.s3.put_object(Bucket=bucket, Key="new", Body=b"new")

    def test_memory(self) -> None:
        """In clustered mode, because the caches of an embedded catalog fill with the number of objects."""
        self.clustered()
        source = Minio(self)
        self.rclone_remotes(source)
        self.admin(f"remote add old --s3 {source.url}")
        counts, peaks = {"few": 2000, "many": 20_000}, {}
        for bucket, count in counts.items():
            self.fill(bucket, count, 4096)
            self.copy(bucket)
            status = Path(f"/proc/{self.gateway.process.pid}/status").read_text()
            peaks[bucket] = int(status.split("VmHWM:")[1].split()[0]) >> 10
            print(f"peak after {count} objects: {peaks[bucket]} MiB", flush=True)
        for bucket, count in counts.items():
            self.assert_copied(bucket, count, 4096)
        self.assertLessEqual(peaks["many"], min(PEAK_MIB_MAX, GROWTH_MAX * peaks["few"]), peaks)
