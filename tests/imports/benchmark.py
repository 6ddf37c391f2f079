"""Compares an import with `rclone sync` between the same MinIO and Cairn. It prints figures and asserts none."""

import statistics
import time
from pathlib import Path

import sources
from sources import Importing

ROUNDS = 3


class Benchmark(Importing):
    def measure(self, source: sources.Source, bucket: str, count: int, size: int, rounds: int) -> None:
        self.output(f"mkdir files; head -c {count * size} /dev/urandom | split -a 6 -b {size} - files/")
        self.output(f"rclone copy --transfers 32 --no-check-dest --s3-no-head files old:{bucket}; rm -r files")
        seconds: dict[str, list[float]] = {"import": [], "rclone": []}
        memory = []
        for tool in [*seconds] * rounds:
            self.gateway.stop()
            self.output("rm -r new; sync")
            self.embedded(self.port)
            self.admin(f"remote add old --s3 {source.url}")
            started = time.monotonic()
            if tool == "rclone":
                self.output(f"rclone sync --transfers 32 old:{bucket} new:{bucket}")
            else:
                self.admin(f"import start old/{bucket}")
                self.admin(f"import wait old/{bucket}")
            seconds[tool].append(time.monotonic() - started)
            status = Path(f"/proc/{self.gateway.process.pid}/status").read_text()
            memory += [int(status.split("VmHWM:")[1].split()[0]) >> 10] * (tool == "import")
        own, peer = (statistics.median(times) for times in seconds.values())
        print(f"{count} x {size} B: import {own:.1f} s, rclone {peer:.1f} s, ratio {peer / own:.2f}, peak {max(memory)} MiB", flush=True)

    def test_speed_and_memory(self) -> None:
        self.embedded()
        source = sources.minio(self)
        self.rclone_remotes(source)
        self.measure(source, "small", 3000, 4096, ROUNDS)
        self.measure(source, "large", 64, 10 << 20, ROUNDS)
        self.measure(source, "many", 30_000, 4096, 1)
