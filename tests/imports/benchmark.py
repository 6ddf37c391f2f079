"""Compares an import with `rclone sync` between the same MinIO and Cairn. It prints figures and asserts none."""

import statistics
import time
from pathlib import Path

import sources
from sources import Importing

ROUNDS = 3


class Benchmark(Importing):
    def fill(self, bucket: str, count: int, size: int) -> None:
        self.output(f"mkdir files; head -c {count * size} /dev/urandom | split -a 6 -b {size} - files/")
        self.output(f"rclone copy --transfers 32 --no-check-dest --s3-no-head files old:{bucket}; rm -r files")

    def copy(self, bucket: str) -> None:
        self.admin(f"import start old/{bucket}")
        self.admin(f"import wait old/{bucket}")

    def test_speed(self) -> None:
        self.embedded()
        source = sources.minio(self)
        self.rclone_remotes(source)
        for bucket, count, size in [("small", 3000, 4096), ("large", 64, 10 << 20)]:
            self.fill(bucket, count, size)
            seconds: dict[str, list[float]] = {"import": [], "rclone": []}
            for tool in [*seconds] * ROUNDS:
                self.gateway.stop()
                self.output("rm -r new; sync")
                self.embedded(self.port)
                self.admin(f"remote add old --s3 {source.url}")
                started = time.monotonic()
                if tool == "rclone":
                    self.output(f"rclone sync --transfers 32 old:{bucket} new:{bucket}")
                else:
                    self.copy(bucket)
                seconds[tool].append(time.monotonic() - started)
            own, peer = (statistics.median(times) for times in seconds.values())
            print(f"{count} x {size} B: import {own:.1f} s, rclone {peer:.1f} s, ratio {peer / own:.2f}", flush=True)

    def test_memory(self) -> None:
        """In clustered mode, because the caches of an embedded catalog fill with the number of objects."""
        self.clustered()
        source = sources.minio(self)
        self.rclone_remotes(source)
        self.admin(f"remote add old --s3 {source.url}")
        for bucket, count in [("few", 2000), ("many", 20_000)]:
            self.fill(bucket, count, 4096)
            self.copy(bucket)
            status = Path(f"/proc/{self.gateway.process.pid}/status").read_text()
            print(f"peak after {count} objects: {int(status.split('VmHWM:')[1].split()[0]) >> 10} MiB", flush=True)
