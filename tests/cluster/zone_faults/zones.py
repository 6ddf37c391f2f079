"""A clustered store whose masters and volume servers stop one by one."""

import hashlib
import itertools
import random
import subprocess
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError
from harness import BUCKET, ZONES, Gateway, Machine, Master, Postgres, VolumeServer, eventually, http_get

MIB = 1 << 20
SIZES = {"inline": 3_000, "replicated": 300_000, "multipart": 6 * MIB, "coded": 1_500_000}
# The objects that a test may pass to `Zone.server_of`.
TARGETS = {f"replicated-{number}" for number in range(3)}
# How often each of them has been replaced with other bytes.
REWRITES: Counter[str] = Counter()


def content(key: str) -> bytes:
    return random.Random(f"{key} {REWRITES[key]}").randbytes(SIZES[key.split("-")[0]])


class Server(VolumeServer):
    def __init__(self, zone: Zone) -> None:
        super().__init__(zone, f"{zone.name}-{next(zone.numbers)}")
        zone.servers.append(self)

    def files(self) -> list[Path]:
        """The data files that hold more than seals."""
        return sorted(path for path in self.directory.glob("*.dat") if path.stat().st_size > 100_000)

    def checksums(self) -> dict[Path, str]:
        return {path: hashlib.sha256(path.read_bytes()).hexdigest() for path in self.files()}


class Zone(Master):
    """A master and its volume servers."""

    def __init__(self, machine: Machine, name: str, servers: int, **arguments: Any) -> None:
        self.servers: list[Server] = []
        self.numbers = itertools.count(1)
        super().__init__(machine, name, **arguments)
        for _ in range(servers):
            Server(self)

    def start(self, servers: Iterable[Server] | None = None) -> None:
        super().start()
        for server in self.servers if servers is None else servers:
            server.start()

    def stop(self) -> None:
        super().stop()
        for server in self.servers:
            server.stop()

    def erase(self) -> None:
        super().erase()
        for server in self.servers:
            server.erase()

    def is_up(self) -> bool:
        """Whether the master knows exactly the servers that run."""
        topology = self.request("/dir/status")
        return all((f'"{server.http}"' in topology) == (server.process.poll() is None) for server in self.servers)

    def grow(self, server: Server, collection: str) -> None:
        """Has the master create a volume on the only server that runs."""
        before, path = server.volumes(), f"/vol/grow?count=1&collection={collection}"
        eventually("the master creates a volume", lambda: server.volumes() != before or self.request(path))

    def find(self, data: bytes) -> list[tuple[Server, Path, int]]:
        """Where the zone stores these bytes."""
        places = [(server, path, path.read_bytes().find(data)) for server in self.servers for path in server.files()]
        return [place for place in places if place[2] >= 0]

    def servers_of(self, key: str) -> set[Server]:
        """The servers with the bytes of a replicated object."""
        return {server for server, _, _ in self.find(content(key)[1000:1032])}

    def server_of(self, key: str) -> Server:
        """The server with the copy of one of `TARGETS`."""
        (server,) = self.servers_of(key)
        return server

    def corrupt(self, key: str, start: int = 1000) -> None:
        """Zeroes a sector in the object's copy, or in one of its data shards."""
        for offset in range(start, len(content(key)), 300_000):
            data = content(key)[offset : offset + 32]
            # The deleted copy of a converted object is still in a file, so a shard has the bytes a second time.
            hits = [(path, at) for _, path, first in self.find(data) for at in {first, path.read_bytes().rfind(data)}]
            if len(hits) > key.startswith("coded"):
                for path, at in hits:
                    with path.open("r+b") as file:
                        file.seek(at)
                        file.write(bytes(512))
                return
        raise AssertionError(f"{self.name} has no data of {key}")


class Store(Machine):
    def setUp(self) -> None:
        super().setUp()
        self.keys: list[str] = []

    def start(self, servers: int = 3, gateways: int = 1, is_sharded: bool = False) -> None:
        self.zones = [Zone(self, name, servers) for name in ZONES]
        postgres = Postgres(self, "postgres")
        self.database = postgres.create("cairn")
        self.additional = postgres.create("second") if is_sharded else None
        self.serve(gateways)

    def serve(self, gateways: int) -> None:
        self.geneva, self.gland, self.lucerne = self.zones
        self.environment["CAIRN_CHUNK_CACHE_SIZE"] = "0"
        self.metrics = {zone: self.free_address() for zone in ZONES[:gateways]}
        self.gateways = [self.start_gateway(zone) for zone in self.metrics]
        self.gateway = self.gateways[0]
        self.gateway.wait_for("serving")
        self.gateway.s3.create_bucket(Bucket=BUCKET)

    def start_gateway(self, zone: str) -> Gateway:
        self.environment["CAIRN_OWN_ZONE"] = zone
        more = f'[[additional_databases]]\nconnection = "{self.additional}"\n' if self.additional else ""
        return Gateway.on(self, f"gateway-{zone}", self.database, self.zones, more, CAIRN_METRICS_LISTEN=self.metrics[zone])

    def fill(self, **counts: int) -> None:
        """Stores objects of each kind, and waits until they are fully protected."""
        s3, new = self.gateway.s3, []
        for kind, count in counts.items():
            new += [f"{kind}-{len(self.named(kind)) + number}" for number in range(count)]
        for key in new:
            target = {"Bucket": BUCKET, "Key": key}
            if key.startswith("multipart"):
                target["UploadId"] = s3.create_multipart_upload(**target)["UploadId"]
                bodies = enumerate([content(key)[: 5 * MIB], content(key)[5 * MIB :]], 1)
                parts = [{"PartNumber": n, "ETag": s3.upload_part(**target, PartNumber=n, Body=b)["ETag"]} for n, b in bodies]
                s3.complete_multipart_upload(**target, MultipartUpload={"Parts": parts})
            else:
                s3.put_object(**target, Body=content(key), StorageClass="GLACIER" if key.startswith("coded") else "STANDARD")
        self.keys += new
        if "coded" in counts:
            self.succeeds("storage-class set GLACIER --layout erasure-coded")
            size = len(self.named("coded")) * SIZES["coded"]
            eventually("the objects are converted", lambda: self.status().get("erasureCoding", {}).get("bytes") == size, 240)
        eventually("each target has one copy in each zone", lambda: not self.rewrite_hedged(TARGETS.intersection(new)))

    def rewrite_hedged(self, keys: Iterable[str]) -> list[str]:
        """A slow write is repeated on another server (ADR 91), and the files do not show which of the two copies counts."""
        self.succeeds("zone wait --timeout 120s")
        hedged = [key for key in keys if any(len(zone.servers_of(key)) > 1 for zone in self.zones)]
        for key in hedged:
            REWRITES[key] += 1
            self.gateway.s3.put_object(Bucket=BUCKET, Key=key, Body=content(key))
        return hedged

    def named(self, kind: str) -> list[str]:
        return [key for key in self.keys if key.startswith(kind)]

    def succeeds(self, command: str) -> str:
        result = self.gateway.run(command)
        self.assertEqual(result.returncode, 0, f"{command}\n{result.stdout}{result.stderr}")
        return result.stdout

    def fails(self, command: str, *messages: str) -> None:
        result = self.gateway.run(command)
        self.assertEqual(result.returncode, 1, f"{command}\n{result.stdout}{result.stderr}")
        for message in messages:
            self.assertIn(message, result.stdout + result.stderr)

    def status(self) -> Any:
        return self.gateway.admin("zone status")

    def status_text(self) -> str:
        return self.gateway.run("zone status").stdout

    def state(self, zone: Zone) -> Any:
        return self.status()["zones"][ZONES.index(zone.name)]

    def quarantine_job(self, zone: Zone) -> Any:
        jobs = self.gateway.admin("job list")["items"]
        return next(job for job in jobs if (job["name"], job.get("zone")) == ("quarantine", zone.name))

    def doctor(self, zone: str = "geneva") -> subprocess.CompletedProcess[str]:
        return self.shell(f"cairn doctor --config gateway-{zone}.toml")

    def metric(self, sample: str, zone: str = "geneva") -> float:
        """The first value that the gateway exports. It omits some samples while the catalog responds slowly."""

        def values() -> list[float]:
            lines = http_get(f"http://{self.metrics[zone]}/metrics").splitlines()
            return [float(line.split()[-1]) for line in lines if line.startswith(f"{sample} ")]

        return eventually(f"the gateway exports {sample}", values)[0]

    def missing(self, zone: Zone) -> str:
        """Waits until the zone's stopped or erased server is noticed, and returns its volumes as arguments."""
        eventually(f"the master of {zone.name} has noticed", zone.is_up)
        eventually(f"{zone.name} has missing volumes", lambda: self.state(zone).get("missingVolumes"))
        return " ".join(map(str, self.state(zone)["missingVolumes"]))

    def replace(self, zone: Zone, options: str = "") -> None:
        """Replaces an erased zone as soon as that is allowed, and starts its new cluster."""
        command = f"zone replace {zone.name} {options}"
        eventually(f"{zone.name} can be replaced", lambda: self.gateway.run(command).returncode == 0, 300)
        self.succeeds(f"{command} --apply")
        zone.start()

    def is_readable(self, key: str) -> bool:
        try:
            data = self.gateway.s3.get_object(Bucket=BUCKET, Key=key)["Body"].read()
        except (BotoCoreError, ClientError):
            return False
        self.assertTrue(data == content(key), f"{key} has wrong contents")
        return True

    def assert_readable(self, keys: Iterable[str] | None = None) -> None:
        self.assertEqual([key for key in keys or self.keys if not self.is_readable(key)], [])

    def assert_recovered(self) -> None:
        """Checks that the store becomes healthy, and that it then has every copy and shard."""
        self.succeeds("zone wait --timeout 280s")
        audit = self.gateway.admin("data-audit start --settle 1s")
        self.assertEqual([zone["absent"] + zone["damaged"] + zone["unread"] for zone in audit["zones"]], [0, 0, 0], audit)
        self.assert_readable()
