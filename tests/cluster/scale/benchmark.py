"""Compares a zone of 20,000 real volumes with one of 200. It asserts all figures but the timings.

The benchmark writes the volumes' seals and entries itself, because a gateway adopts a volume only when it is assigned one.
"""

import hashlib
import http.client
import json
import os
import re
import resource
import secrets
import statistics
import struct
import time
from pathlib import Path

from cluster.scale.stores import Store, add_server
from harness import BUCKET, VolumeServer, eventually

COUNTS = [int(count) for count in os.environ.get("CAIRN_VOLUMES", "200 20000").split()]
# A volume server keeps two files open for each volume.
VOLUMES_PER_SERVER = min(5000, resource.getrlimit(resource.RLIMIT_NOFILE)[1] // 3)
IDLE_SECONDS = 60
TRAFFIC_RATIO_MAX = 1.5
# Twice the measured memory with few volumes, and of each additional one. docs/reference/performance.md states these bounds.
BASE_MIB_MAX, VOLUME_KIB_MAX = 182, 4
NOTE = b"cluster 0 1"


def crc32c(data: bytes) -> int:
    value = 0xFFFFFFFF
    for byte in data:
        value ^= byte
        for _ in range(8):
            value = value >> 1 ^ 0x82F63B78 * (value & 1)
    return value ^ 0xFFFFFFFF


def seal(
    connection: http.client.HTTPConnection,
    server: VolumeServer,
    collection: str,
    volume: int,
) -> bytes:
    """Writes a volume's first seal, and returns its entry."""
    nonce = secrets.token_bytes(16)
    data = (
        b"CRNS\1\0\0\0"
        + bytes.fromhex(collection.split("-")[1])
        + struct.pack(">QQI", 1, 1, volume)
        + nonce
    )
    connection.request(
        "PUT",
        f"/{volume},0500000006",
        data + struct.pack(">I", crc32c(data)),
        {"Content-Type": "application/x-cairn"},
    )
    response = connection.getresponse()
    assert response.status == 201 and response.read(), response.read()
    first = {"key": 5, "cookie": 6, "number": 1, "nonce": list(nonce)}
    mark = {
        "revision": 0,
        "bytes": (server.directory / f"{collection}_{volume}.dat").stat().st_size,
    }
    known = {
        "birth": first,
        "seal": first,
        "previous": None,
        "mark": mark,
        "servers": [server.http],
        "copies": 1,
        "suspect": None,
    }
    return json.dumps({"known": known, "is_lost": False}).encode()


class Benchmark(Store):
    def record(self, entries: dict[int, bytes]) -> None:
        """Adds entries to the first zone's cluster record, as its next revision."""
        row = bytes.fromhex(
            self.sql(
                f"SELECT encode(value, 'hex') FROM notes WHERE key = '\\x{NOTE.hex()}'"
            )
        )
        revision, head = (
            int.from_bytes(row[:8]) + 1,
            json.loads(row[8:].splitlines()[0]),
        )
        rows = []
        for volume, entry in entries.items():
            key = struct.pack(">QI", revision, volume)
            head["entries_hash"] = (
                head["entries_hash"]
                + int.from_bytes(hashlib.sha256(key + entry).digest()[:8])
            ) % 2**64
            rows.append(f"('\\x{NOTE.hex()}0000{key.hex()}', '\\x{entry.hex()}')")
        text = json.dumps(head).encode()
        note = revision.to_bytes(8) + text + b"\n%08x\n" % crc32c(text)
        self.sql(f"INSERT INTO note_entries VALUES {','.join(rows)}")
        self.sql(
            f"UPDATE notes SET value = '\\x{note.hex()}' WHERE key = '\\x{NOTE.hex()}'"
        )

    def cpu_milliseconds(self) -> float:
        tasks = Path(f"/proc/{self.gateways[0].process.pid}/task").iterdir()
        return (
            sum(int((task / "schedstat").read_text().split()[0]) for task in tasks)
            / 1e6
        )

    def catalog_bytes(self) -> dict[str, int]:
        """The bytes so far of each open connection to PostgreSQL."""
        lines = self.output(
            f"ss -HtiO dport = :{self.database.split('port=')[1].split()[0]}"
        ).splitlines()
        return {
            line.split()[3]: sum(
                map(int, re.findall(r"bytes_(?:sent|received):(\d+)", line))
            )
            for line in lines
        }

    def idle_work(self) -> list[float]:
        """The gateway's CPU time and catalog traffic per second. Connections come and go, so they are sampled."""
        cpu, before = self.cpu_milliseconds(), self.catalog_bytes()
        after = dict(before)
        for _ in range(IDLE_SECONDS):
            time.sleep(1)
            after |= self.catalog_bytes()
        return [
            (self.cpu_milliseconds() - cpu) / IDLE_SECONDS,
            (sum(after.values()) - sum(before.values())) / IDLE_SECONDS,
        ]

    def put_latencies(self, size: int) -> list[float]:
        body, times, end = secrets.token_bytes(size), [], time.monotonic() + 15
        while (started := time.monotonic()) < end:
            self.gateways[0].s3.put_object(
                Bucket=BUCKET, Key=f"{size}-{len(times)}", Body=body
            )
            times.append((time.monotonic() - started) * 1000)
        return [statistics.median(times), statistics.quantiles(times, n=100)[-1]]

    def measure(self, count: int) -> list[float]:
        self.start_store(f"volumes-{count}")
        gateway, entries, servers = self.start_gateways()[0], {}, []
        collection = self.collection()
        gateway.stop()
        for done in range(0, max(COUNTS), VOLUMES_PER_SERVER):
            share = count * min(VOLUMES_PER_SERVER, max(COUNTS) - done) // max(COUNTS)
            servers.append(
                server := add_server(
                    self.clusters[0], f"{self.name}-{done}", 3 * share
                )
            )
            self.grow(server, collection, share)
            connection = http.client.HTTPConnection(server.http)
            entries |= {
                volume: seal(connection, server, collection, volume)
                for volume in sorted(server.volumes())
            }
        self.record(entries)
        time.sleep(6)
        started = time.monotonic()
        gateway = self.start_gateways()[0]
        startup = time.monotonic() - started
        # The gateway observes the clusters for 30 s.
        time.sleep(40)
        eventually("the zone is healthy", lambda: not self.zone().get("notices"))
        idle = self.idle_work()
        memory = (
            int(
                Path(f"/proc/{gateway.process.pid}/status")
                .read_text()
                .split("VmRSS:")[1]
                .split()[0]
            )
            / 1024
        )
        figures = [*idle, *self.put_latencies(256 << 10), startup, memory]
        self.assertEqual(
            (len(entries) >= count, self.zone().get("notices")), (True, None)
        )
        gateway.stop()
        for process in [*servers, *self.clusters]:
            process.stop()
        return figures

    def test_volumes(self) -> None:
        small, large = (self.measure(count) for count in COUNTS)
        names = [
            "Idle CPU, ms/s",
            "Idle catalog traffic, B/s",
            "PUT 256 KiB p50, ms",
            "PUT 256 KiB p99, ms",
            "Startup, s",
            "Memory, MiB",
        ]
        print(f"\n| | {COUNTS[0]:,} volumes | {COUNTS[1]:,} volumes | Ratio |")
        for name, one, other in zip(names, small, large, strict=True):
            print(
                f"| {name} | {one:,.1f} | {other:,.1f} | {other / one:.2f} |",
                flush=True,
            )
        (_, traffic, *_, memory), (_, large_traffic, *_, large_memory) = small, large
        self.assertLessEqual(large_traffic / traffic, TRAFFIC_RATIO_MAX)
        self.assertLessEqual(memory, BASE_MIB_MAX)
        self.assertLessEqual((large_memory - memory) * 1024 / (COUNTS[1] - COUNTS[0]), VOLUME_KIB_MAX)
