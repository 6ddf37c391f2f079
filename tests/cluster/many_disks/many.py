"""A clustered store with many volume servers in the zone geneva, whose disks can be slowed."""

import os
import random
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster.zone_faults.zones import MIB, Server, Store, Zone
from harness import BUCKET, ZONES, Postgres, eventually

MASTER_OPTIONS = ("-peers=none", "-telemetry=false", "-electionTimeout=1s", "-volumeSizeLimitMB=1000")


def stored_bytes(server: Server) -> int:
    return sum(path.stat().st_size for path in server.directory.glob("*.dat"))


def body(key: str, size: int = MIB) -> bytes:
    return random.Random(key).randbytes(size)


class ManyDisks(Store):
    def start_many(self, servers: int, gateways: int = 1) -> None:
        """The other two zones have one server each."""
        self.zones = [Zone(self, name, servers if name == "geneva" else 1, options=MASTER_OPTIONS) for name in ZONES]
        self.database = Postgres(self, "postgres").create("cairn")
        self.additional = None
        self.serve(gateways)
        self.wait_for_warm_up()

    def wait_for_warm_up(self) -> None:
        """A master creates only one volume in its first 15 s."""
        eventually("the master creates volumes", lambda: sum(len(server.volumes()) for server in self.geneva.servers) > 1)

    def write(self, count: int, size: int = MIB, clients: int = 4) -> list[str]:
        """Stores new objects through all gateways, and returns their keys."""
        keys = [f"object-{len(self.keys) + number}" for number in range(count)]
        self.keys += keys
        connections = [gateway.s3 for gateway in self.gateways]

        def put(number: int) -> None:
            connections[number % len(connections)].put_object(Bucket=BUCKET, Key=keys[number], Body=body(keys[number], size))

        with ThreadPoolExecutor(clients) as pool:
            list(pool.map(put, range(count)))
        return keys

    def write_for_a_second(self) -> None:
        began = time.monotonic()
        self.write(4)
        time.sleep(max(0.0, began + 1 - time.monotonic()))

    def slow_down(self, server: Server, seconds: float, call: str = "fsync") -> subprocess.Popen[bytes]:
        """Delays each such system call of the server, until the returned process is terminated."""
        scope = Path("/proc/sys/kernel/yama/ptrace_scope")
        if os.getuid() != 0 and scope.exists() and scope.read_text().strip() != "0":
            self.skipTest("only root may attach strace to a volume server")
        options = ["-qf", "-o", os.devnull, "-e", f"trace={call}", "-e", f"inject={call}:delay_exit={round(seconds * 1e6)}"]
        command = [os.environ["CAIRN_TEST_STRACE"], *options, "-p", str(server.process.pid)]
        tracer = self.spawn(f"strace-{server.name}", command, stop_signal=signal.SIGTERM)
        status = Path(f"/proc/{server.process.pid}/status")
        eventually("strace has attached", lambda: "TracerPid:\t0\n" not in status.read_text())
        return tracer

    def slow_disks(self) -> set[str]:
        return {slow["disk"] for zone in self.status()["zones"] for slow in zone.get("slowDisks", [])}
