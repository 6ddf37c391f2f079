"""A loop overwrites five times the capacity of small disks. Its first victims stay, and no other kept version is in its way.

Each test runs the loop on two stores at once: one with the default undo period, and one with none.
"""

import http.client
import itertools
import os
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

from gateway.changes.receivers import contents
from gateway.changes.test_rewind import now
from gateway.disk_faults.embedded import MIB, SMALL, Faults, Store
from harness import BUCKET, LONG, ZONES, Cluster, Gateway, Postgres, client

PERIODS = {"default": None, "none": "none"}
# The smallest disk on which a new embedded store starts, and what Cairn's reserves leave of it for data.
DISK_MIB, DATA_MIB = 330, 74
VOLUMES, VOLUME_MIB = 2, 16
# About how long a full store needs to free deleted data (S12).
WAIT_SECONDS = 15
VICTIMS = {f"victim-{size}-{number}": os.urandom(size) for size in [100, SMALL] for number in range(2)}


def overwrite(gateway: Gateway, size: int, total: int, connections: int) -> int:
    """Writes `total` bytes, each connection to a key of its own. Returns the number of failures, each of which costs 1 s."""
    # boto3 would need more CPU time for a small request than the gateway.
    signer = client(gateway.endpoint, signature_version="s3v4")
    urls = [signer.generate_presigned_url("put_object", {"Bucket": BUCKET, "Key": f"loop-{key}"}) for key in range(connections)]
    numbers = itertools.count()
    deadline = time.monotonic() + 1000

    def succeeds(connection: http.client.HTTPConnection, target: str) -> bool:
        try:
            connection.request("PUT", target, os.urandom(size))
            response = connection.getresponse()
            response.read()
        except OSError:
            # The gateway may refuse a write before it has read the body.
            assert gateway.process.poll() is None, gateway.output()
            connection.close()
            return False
        assert response.status == 200 or response.status >= 500, response.status
        return response.status == 200

    def loop(url: str) -> int:
        parts, failures = urlsplit(url), 0
        connection = http.client.HTTPConnection(parts.netloc, timeout=120)
        while next(numbers) * size < total:
            while not succeeds(connection, f"{parts.path}?{parts.query}"):
                assert time.monotonic() < deadline, f"{gateway.name} stays full"
                failures += 1
                time.sleep(1)
        return failures

    with ThreadPoolExecutor(connections) as pool:
        return sum(pool.map(loop, urls))


class OverwriteLoop(Faults):
    def compare(self, gateways: list[Gateway], size: int, capacity_mib: int) -> None:
        for gateway in gateways:
            gateway.succeeds("zone wait")
            gateway.s3.create_bucket(Bucket=BUCKET)
            for key, data in VICTIMS.items():
                gateway.s3.put_object(Bucket=BUCKET, Key=key, Body=data)
        to = now()
        for gateway, key in itertools.product(gateways, VICTIMS):
            gateway.s3.put_object(Bucket=BUCKET, Key=key, Body=b"ransom")

        total, connections, started = 5 * capacity_mib * MIB, 16 if size < MIB else 1, time.monotonic()
        with ThreadPoolExecutor() as pool:
            default, none = pool.map(lambda gateway: overwrite(gateway, size, total, connections), gateways)
        report = f"{default} failed writes with the default period and {none} with none"
        report += f", in {total // size:,} writes of {size:,} bytes and {time.monotonic() - started:.0f} s"
        print(report)
        self.log("result").write_text(report + "\n")

        gateways[0].succeeds(f"bucket rewind {BUCKET} --to {to} --apply")
        assert contents(gateways[0].s3, BUCKET) == VICTIMS, report
        # The loop has a sixteenth less room, because the first victims may take that much (V3). It can also end in one more wait.
        assert default <= none * 16 / 15 + (WAIT_SECONDS * connections if none else 0), report

    def embedded(self, size: int, capacity_mib: int) -> None:
        gateways = []
        for name, period in PERIODS.items():
            self.undo_period = period
            gateways.append(Store(self, name, mebibytes=DISK_MIB).start().gateway)
        self.compare(gateways, size, capacity_mib)

    def clustered(self, size: int) -> None:
        postgres, gateways = Postgres(self, "postgres"), []
        options = [f"-volume.max={VOLUMES}", f"-master.volumeSizeLimitMB={VOLUME_MIB}"]
        for name, period in PERIODS.items():
            clusters = [Cluster(self, f"{name}-{zone}", *options) for zone in ZONES]
            variables = {"CAIRN_UNDO_PERIOD": period, "CAIRN_GARBAGE_GRACE_PERIOD": None}
            gateways.append(Gateway.on(self, name, postgres.create(f"cairn_{name}"), clusters, "", **variables))
        self.compare(gateways, size, VOLUMES * VOLUME_MIB)

    def test_embedded_large(self) -> None:
        self.embedded(4 * MIB, DISK_MIB)

    def test_embedded_small(self) -> None:
        self.embedded(4096, DISK_MIB if LONG else DATA_MIB)

    def test_clustered_large(self) -> None:
        self.clustered(2 * MIB)

    def test_clustered_small(self) -> None:
        """These objects are in PostgreSQL, whose disk is not small here. They stay far below the catalog's limit of 2 GiB."""
        self.clustered(4096)
