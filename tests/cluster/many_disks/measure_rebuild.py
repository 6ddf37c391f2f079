"""Compares rebuilds onto 3 and 12 throttled volume servers (ADR 92). It is timed, so it is not part of the suite.

Run `python -m unittest many_disks.measure_rebuild` in `tests`, with the variables of the harness and CAIRN_TEST_STRACE.
Set CAIRN_TEST_DIRECTORY to a directory for the logs.
"""

import time
from typing import ClassVar

from harness import eventually

from cluster.many_disks.many import ManyDisks, stored_bytes


class Rebuild(ManyDisks):
    objects = 500
    size = 256 << 10
    # Unlike a sync, a write is not shared by a batch of chunks, so its delay limits the bandwidth.
    call = "pwrite64"
    delay = 0.08
    # SeaweedFS writes a chunk to the data file and to the index.
    calls_per_chunk = 2
    seconds: ClassVar[dict[int, float]] = {}

    def rebuild(self, servers: int) -> None:
        self.start_many(servers)
        self.succeeds("job pause repair")
        self.write(self.objects, self.size)
        self.geneva.erase()
        self.replace(self.geneva)
        eventually("all servers have registered", self.geneva.is_up)
        self.gateway.wait_for("serving")
        self.wait_for_warm_up()
        for server in self.geneva.servers:
            self.slow_down(server, self.delay, self.call)
        self.succeeds("job resume repair")
        resumed = time.monotonic()
        eventually("the first chunk is copied", lambda: self.copied() >= 1, interval_max=0.1)
        began = time.monotonic()
        eventually("most chunks are copied", lambda: self.copied() >= self.objects * 3 / 4, interval_max=0.1)
        print(self.status_text())
        eventually("all chunks are copied", lambda: self.copied() >= self.objects, interval_max=0.1)
        self.seconds[servers] = time.monotonic() - began
        chunks = [stored_bytes(server) // self.size for server in self.geneva.servers]
        print(f"{servers} servers: {self.seconds[servers]:.1f} s, after {began - resumed:.1f} s to start; chunks: {chunks}")
        # The delays of two volumes on one server can overlap, which those of one disk could not.
        chunks_max = 1 + self.seconds[servers] / (self.calls_per_chunk * self.delay)
        self.assertLessEqual(max(chunks), chunks_max, "a server was faster than its throttle allows")
        self.succeeds("zone wait --timeout 120s")

    def copied(self) -> int:
        return sum(map(stored_bytes, self.geneva.servers)) // self.size

    def test_3_servers(self) -> None:
        self.rebuild(3)

    def test_12_servers(self) -> None:
        self.rebuild(12)

    @classmethod
    def tearDownClass(cls) -> None:
        super().tearDownClass()
        if len(cls.seconds) == 2 and cls.seconds[3] < 3 * cls.seconds[12]:
            raise AssertionError(f"12 servers are less than three times as fast as 3: {cls.seconds}")
