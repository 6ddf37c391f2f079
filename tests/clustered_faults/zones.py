"""A clustered store whose masters and volume servers stop one by one, and a runner for several such stores at once."""

import hashlib
import multiprocessing
import os
import random
import shutil
import subprocess
import time
import unittest
import urllib.request
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError
from servers import BUCKET, ZONES, Gateway, Machine, Postgres, eventually

MIB = 1 << 20
SIZES = {"inline": 3_000, "replicated": 300_000, "multipart": 6 * MIB, "coded": 1_500_000}
# Each SeaweedFS process has its own loopback address, so all of them share the first four ports.
SHARED_PORTS, PORTS_PER_TEST = 4, 5
MASTER_OPTIONS = ("-peers=none", "-telemetry=false", "-volumeSizeLimitMB=64")


def content(key: str) -> bytes:
    return random.Random(key).randbytes(SIZES[key.split("-")[0]])


class Process:
    """A SeaweedFS process with its directory."""

    def __init__(self, store: "Store", name: str, ports: list[str]) -> None:
        store.addresses += 1
        self.store, self.name, self.directory = store, name, store.directory / name
        self.ip, self.ports = f"127.0.{store.number + 1}.{store.addresses}", ports
        self.http = f"{self.ip}:{ports[0]}"
        self.directory.mkdir()

    def spawn(self, *arguments: str) -> None:
        listen = [f"-ip={self.ip}", f"-port={self.ports[0]}", f"-port.grpc={self.ports[1]}"]
        self.process = self.store.spawn(self.name, [os.environ["CAIRN_TEST_WEED"], "-logtostderr", *arguments, *listen])
        self.store.addCleanup(self.process.kill)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def erase(self) -> None:
        self.stop()
        shutil.rmtree(self.directory)
        self.directory.mkdir()


class Server(Process):
    def __init__(self, zone: "Zone") -> None:
        super().__init__(zone.store, f"{zone.name}-{zone.store.addresses + 1}", zone.store.shared_ports[2:])
        self.zone = zone
        zone.servers.append(self)
        self.start()

    def start(self) -> None:
        self.spawn("volume", f"-mserver={self.zone.address}", f"-dir={self.directory}", "-max=32", "-preStopSeconds=0")

    def files(self) -> list[Path]:
        """The data files that hold more than seals."""
        return sorted(path for path in self.directory.glob("*.dat") if path.stat().st_size > 100_000)

    def volumes(self) -> set[int]:
        return {int(path.stem.rsplit("_", 1)[-1]) for path in self.directory.glob("*.dat")}

    def checksums(self) -> dict[Path, str]:
        return {path: hashlib.sha256(path.read_bytes()).hexdigest() for path in self.files()}


class Zone(Process):
    """A master and its volume servers."""

    def __init__(self, store: "Store", name: str, servers: int, options: Iterable[str] = MASTER_OPTIONS) -> None:
        super().__init__(store, name, store.shared_ports[:2])
        self.address, self.servers, self.options = f"{self.http}.{self.ports[1]}", [], options
        self.start()
        for _ in range(servers):
            Server(self)

    def start(self, servers: Iterable[Server] | None = None) -> None:
        self.spawn("master", *self.options, f"-mdir={self.directory}")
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

    def request(self, path: str) -> str:
        try:
            with urllib.request.urlopen(f"http://{self.http}{path}", timeout=30) as response:
                return response.read().decode()
        except OSError:
            return ""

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

    def server_of(self, key: str) -> Server:
        """The server with the copy of a replicated object."""
        return self.find(content(key)[1000:1032])[0][0]

    def corrupt(self, key: str) -> None:
        """Zeroes a sector in the object's copy, or in one of its data shards."""
        for offset in range(1000, len(content(key)), 300_000):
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
    number = 0

    def setUp(self) -> None:
        super().setUp()
        self.shared_ports, self.addresses, self.keys = self.ports[:SHARED_PORTS], 0, []

    def start(self, servers: int = 3, gateways: int = 1, is_sharded: bool = False) -> None:
        self.ports = self.ports[SHARED_PORTS + self.number * PORTS_PER_TEST :][:PORTS_PER_TEST]
        self.zones = [Zone(self, name, servers) for name in ZONES]
        self.geneva, self.gland, self.lucerne = self.zones
        postgres = Postgres(self, "postgres")
        self.database = postgres.create("cairn")
        self.additional = postgres.create("second") if is_sharded else None
        self.environment["CAIRN_CHUNK_CACHE_SIZE"] = "0"
        self.gateway_ports = {zone: (self.ports.pop(), self.ports.pop()) for zone in ZONES[:gateways]}
        self.gateways = [self.start_gateway(zone) for zone in self.gateway_ports]
        self.gateway = self.gateways[0]
        self.gateway.wait_for("serving")
        self.gateway.s3.create_bucket(Bucket=BUCKET)

    def start_gateway(self, zone: str) -> Gateway:
        port, metrics = self.gateway_ports[zone]
        self.ports.append(port)
        self.environment |= {"CAIRN_OWN_ZONE": zone, "CAIRN_METRICS_LISTEN": f"127.0.0.1:{metrics}"}
        more = f'[[additional_databases]]\nconnection = "{self.additional}"\n' if self.additional else ""
        gateway = Gateway.on(self, f"gateway-{zone}", self.database, self.zones, more)
        del self.environment["CAIRN_METRICS_LISTEN"]
        return gateway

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
        self.succeeds("zone wait --timeout 120s")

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

    def metric(self, sample: str, zone: str = "geneva") -> float | None:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.gateway_ports[zone][1]}/metrics", timeout=30) as response:
            lines = response.read().decode().splitlines()
        return next((float(line.split()[-1]) for line in lines if line.startswith(f"{sample} ")), None)

    def missing(self, zone: Zone) -> str:
        """Waits until the zone's stopped or erased server is noticed, and returns its volumes as arguments."""
        eventually(f"the master of {zone.name} has noticed", zone.is_up)
        eventually(f"{zone.name} has missing volumes", lambda: self.state(zone).get("missingVolumes"))
        return " ".join(map(str, self.state(zone)["missingVolumes"]))

    def replace(self, zone: Zone, options: str = "") -> None:
        """Replaces an erased zone as soon as that is allowed, and starts its new cluster."""
        command = f"zone replace {zone.name} {options}"
        eventually(f"{zone.name} can be replaced", lambda: self.gateway.run(command).returncode == 0 or time.sleep(2), 300)
        self.succeeds(f"{command} --confirm")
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
        self.succeeds("zone wait --timeout 170s")
        audit = self.gateway.admin("audit --settle-seconds 1")
        self.assertEqual([zone["absent"] + zone["damaged"] + zone["unread"] for zone in audit["zones"]], [0, 0, 0], audit)
        self.assert_readable()


class Concurrent(unittest.TestSuite):
    """Runs each test in its own process, because the tests mostly wait for the gateway's timers."""

    def run(self, result: Any, debug: bool = False) -> Any:
        context, running = multiprocessing.get_context("fork"), []
        for number, test in enumerate(self):
            test.number = number
            reader, writer = context.Pipe(duplex=False)
            running.append((test, reader, context.Process(target=self.run_one, args=(test, writer))))
            running[-1][2].start()
            writer.close()
        for test, reader, process in running:
            problems = reader.recv()
            process.join()
            result.startTest(test)
            if problems:
                result.addFailure(test, (AssertionError, AssertionError("\n".join(problems)), None))
            else:
                result.addSuccess(test)
            result.stopTest(test)
        return result

    @staticmethod
    def run_one(test: unittest.TestCase, writer: Any) -> None:
        started, own = time.monotonic(), unittest.TestResult()
        test.run(own)
        print(f"{test.id()} took {time.monotonic() - started:.0f} s", flush=True)
        writer.send([text for _, text in own.failures + own.errors])
