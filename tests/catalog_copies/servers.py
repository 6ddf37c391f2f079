"""PostgreSQL servers, SeaweedFS clusters and gateways on loopback, whose directories the tests copy and swap."""

import hashlib
import json
import os
import secrets
import shutil
import signal
import subprocess
import tempfile
import time
import unittest
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config

BINARY = Path(os.environ["CAIRN_TEST_BINARY"])
POSTGRES_PROGRAMS = Path(os.environ["CAIRN_TEST_POSTGRES_PROGRAMS"])
ZONES = ["geneva", "gland", "lucerne"]
BUCKET = "objects"
KEY, SECRET = "CATALOGCOPIESROOTKEY", "catalog-copies-secret".ljust(40, "0")
# PostgreSQL refuses to run as root.
AS_POSTGRES = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--"] if os.geteuid() == 0 else []


def eventually(what: str, condition: Callable[[], Any], seconds: float = 120) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.5)


def body(key: str) -> bytes:
    """An object that is too large to be stored in the catalog."""
    return hashlib.sha256(key.encode()).digest() * 2000


class Machine(unittest.TestCase):
    """Owns a test's directory, ports and processes."""

    def setUp(self) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="cairn-copies-"))
        self.directory.chmod(0o755)
        self.addCleanup(shutil.rmtree, self.directory)
        self.ports = os.environ["CAIRN_TEST_PORTS"].split()
        self.master_key = self.directory / "master-key"
        self.master_key.touch(0o600)
        self.master_key.write_text(secrets.token_hex(32))
        self.environment = {
            "PATH": f"{BINARY.parent}:{POSTGRES_PROGRAMS}:/usr/bin:/bin",
            "HOME": str(self.directory),
            "LC_ALL": "C.UTF-8",
            "MASTER_KEY_FILE": str(self.master_key),
        }

    def shell(self, script: str, **variables: str) -> subprocess.CompletedProcess[str]:
        command, environment = ["sh", "-ec", script], self.environment | variables
        return subprocess.run(command, cwd=self.directory, env=environment, text=True, capture_output=True, timeout=180)

    def output(self, script: str, **variables: str) -> str:
        result = self.shell(script, **variables)
        self.assertEqual(result.returncode, 0, f"{script}\n{result.stdout}{result.stderr}")
        return result.stdout

    def spawn(self, name: str, command: list[str], **variables: str) -> subprocess.Popen[bytes]:
        """Starts a server. Its log goes to the suite's directory, which outlives the test."""
        with open(Path.home() / f"{self.id().rsplit('.', 1)[-1]}-{name}.log", "ab") as log:
            environment = self.environment | variables
            process = subprocess.Popen(command, cwd=self.directory, env=environment, stdout=log, stderr=log)
        self.addCleanup(stop, process)
        return process

    def nginx(self, http: str) -> None:
        """Starts nginx with one worker and this text in its `http` block."""
        paths = "".join(f"{kind}_temp_path .;" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
        http = f"access_log off; keepalive_requests 1000000; {paths} {http}"
        text = f"daemon off; pid pid; events {{ worker_connections 1024; }} http {{ {http} }}"
        (self.directory / "nginx.conf").write_text(text)
        self.spawn("nginx", [os.environ["CAIRN_TEST_NGINX"], "-p", str(self.directory), "-e", "stderr", "-c", "nginx.conf"])


def stop(process: subprocess.Popen[bytes]) -> None:
    process.send_signal(signal.SIGINT)
    try:
        process.wait(30)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


class Postgres:
    """A new server, or one that starts from a base backup of `original`."""

    def __init__(self, machine: Machine, name: str, original: "Postgres | None" = None) -> None:
        self.machine, self.port = machine, machine.ports.pop()
        machine.output(f"mkdir -m 700 {name}" + (f"; chown postgres {name}" if AS_POSTGRES else ""))
        create = "initdb --auth=trust --username=postgres --encoding=UTF8"
        if original:
            create = f"pg_basebackup --checkpoint=fast --dbname='{original.connection('postgres')}'"
        machine.output(f"{' '.join(AS_POSTGRES)} {create} --no-sync --pgdata={name}")
        options = ["-D", name, "-h", "127.0.0.1", "-p", self.port, "-k", "", "-c", "fsync=off"]
        machine.spawn(name, [*AS_POSTGRES, str(POSTGRES_PROGRAMS / "postgres"), *options])
        eventually("PostgreSQL runs", lambda: machine.shell(f"pg_isready -h 127.0.0.1 -p {self.port}").returncode == 0)

    def connection(self, database: str) -> str:
        return f"host=127.0.0.1 port={self.port} user=postgres dbname={database}"

    def create(self, database: str, template: str = "template0") -> str:
        self.machine.output(f"psql '{self.connection('postgres')}' -c 'CREATE DATABASE {database} TEMPLATE {template}'")
        return self.connection(database)


class Cluster:
    """A SeaweedFS master with one volume server, on the volumes in a directory."""

    def __init__(self, machine: Machine, name: str) -> None:
        self.machine, self.name, self.volumes = machine, name, machine.directory / name
        self.ports = [machine.ports.pop() for _ in range(4)]
        self.address = f"127.0.0.1:{self.ports[0]}.{self.ports[1]}"
        self.volumes.mkdir(exist_ok=True)
        self.start()

    def start(self) -> None:
        names = ["master.port", "master.port.grpc", "volume.port", "volume.port.grpc"]
        options = [f"-{name}={port}" for name, port in zip(names, self.ports, strict=True)]
        options += [f"-dir={self.volumes}", f"-master.dir={tempfile.mkdtemp(dir=self.machine.directory)}", "-ip=127.0.0.1"]
        options += ["-master.peers=none", "-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=32"]
        command = [os.environ["CAIRN_TEST_WEED"], "-logtostderr", "server", "-volume.preStopSeconds=0", *options]
        self.process = self.machine.spawn(self.name, command)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def is_up(self) -> bool:
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.ports[0]}/dir/status", timeout=5) as response:
                return b'"Url"' in response.read()
        except OSError:
            return False

    def snapshot(self, name: str) -> str:
        shutil.copytree(self.volumes, self.machine.directory / name)
        return name

    def swap_in(self, name: str) -> None:
        """Continues at the same address with the volumes of a snapshot."""
        self.stop()
        shutil.rmtree(self.volumes)
        shutil.copytree(self.machine.directory / name, self.volumes)
        self.start()


def zone_tables(clusters: list[Cluster]) -> str:
    eventually("SeaweedFS runs", lambda: all(cluster.is_up() for cluster in clusters))
    pairs = zip(ZONES, clusters, strict=True)
    return "".join(f'[[zones]]\nname = "{zone}"\nmasters = ["{cluster.address}"]\n' for zone, cluster in pairs)


class Gateway:
    """A gateway with the data directory `name`, which `script` starts. It deletes chunks as early as Cairn allows."""

    def __init__(self, machine: Machine, name: str, script: str) -> None:
        self.machine, self.name, port = machine, name, machine.ports.pop()
        self.process = machine.spawn(
            name,
            ["sh", "-ec", f"exec {script}"],
            CAIRN_LISTEN=f"127.0.0.1:{port}",
            CAIRN_CONSOLE_LISTEN="off",
            CAIRN_GARBAGE_GRACE_PERIOD="10s",
            CAIRN_ROOT_ACCESS_KEY_ID=KEY,
            CAIRN_ROOT_SECRET_ACCESS_KEY=SECRET,
        )
        credentials = {"aws_access_key_id": KEY, "aws_secret_access_key": SECRET, "region_name": "us-east-1"}
        config = Config(retries={"total_max_attempts": 1})
        self.s3 = boto3.client("s3", endpoint_url=f"http://127.0.0.1:{port}", config=config, **credentials)
        eventually(f"{name} has started", lambda: self.process.poll() is not None or self.run("zone status").stdout)
        machine.assertIsNone(self.process.poll(), f"{name} has exited")

    @classmethod
    def on(cls, machine: Machine, name: str, database: str, clusters: list[Cluster], more: str = "") -> "Gateway":
        catalog = f'[postgresql]\nconnection = "{database}"\nreplication = "waived"\n'
        text = f'data = "{name}"\nmaster_key_file = "{machine.master_key}"\n{catalog}{zone_tables(clusters)}{more}'
        (machine.directory / f"{name}.toml").write_text(text)
        return cls(machine, name, f"cairn serve --config {name}.toml")

    def stop(self) -> None:
        stop(self.process)

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        return self.machine.shell(f"cairn admin --data {self.name} {command}")

    def admin(self, command: str) -> Any:
        result = self.run(f"--json {command}")
        assert result.stdout, result.stderr
        return json.loads(result.stdout)

    def phases(self) -> list[str]:
        return [zone["phase"] for zone in self.admin("zone status")["zones"]]

    def wait_for(self, phase: str) -> None:
        eventually(f"all zones of {self.name} are {phase}", lambda: self.phases() == [phase] * 3)

    def put(self, key: str, bucket: str = BUCKET) -> None:
        self.s3.put_object(Bucket=bucket, Key=key, Body=body(key))

    def has(self, key: str, bucket: str = BUCKET) -> bool:
        return self.s3.get_object(Bucket=bucket, Key=key)["Body"].read() == body(key)

    def assert_intact(self, *keys: str) -> None:
        """Checks that the objects are readable, and that every chunk already has a good copy in every zone."""
        audit = self.admin("audit --settle-seconds 1")
        counts = [(zone["good"], zone["replaced"]) for zone in audit["zones"]]
        self.machine.assertEqual(counts, [(audit["chunks"], 0)] * 3, audit)
        self.machine.assertTrue(all(self.has(key) for key in keys))


class FailingOver:
    """A clustered store with three PostgreSQL servers. The third follows the second, and is its synchronous standby later."""

    def __init__(self, machine: Machine) -> None:
        self.machine, self.clusters = machine, [Cluster(machine, zone) for zone in ZONES]
        self.ports = [machine.ports.pop() for _ in range(3)]
        self.primary, *_ = [self.postgres(*pair) for pair in zip(self.ports, [None, *self.ports], strict=False)]

    def postgres(self, port: str, upstream: str | None) -> subprocess.Popen[bytes]:
        machine, name = self.machine, f"postgres-{port}"
        machine.output(f"mkdir -m 700 {name}" + (f"; chown postgres {name}" if AS_POSTGRES else ""))
        create = "initdb -A trust -U postgres -E UTF8"
        if upstream:
            create = f"pg_basebackup -R -c fast -h 127.0.0.1 -p {upstream} -U postgres"
        machine.output(f"{' '.join(AS_POSTGRES)} {create} --no-sync --pgdata={name}")
        options = ["-D", name, "-h", "127.0.0.1", "-p", port, "-k", "", "-c", "synchronous_standby_names=ANY 1 (*)"]
        process = machine.spawn(name, [*AS_POSTGRES, str(POSTGRES_PROGRAMS / "postgres"), *options])
        eventually("PostgreSQL runs", lambda: machine.shell(f"pg_isready -h 127.0.0.1 -p {port}").returncode == 0)
        return process

    def gateway(self, name: str) -> Gateway:
        connection = f"host={','.join(['127.0.0.1'] * 3)} port={','.join(self.ports)} user=postgres dbname=postgres"
        catalog = f'[postgresql]\nconnection = "{connection}"\nwatchdog = true\n'
        text = f'data = "{name}"\nmaster_key_file = "{self.machine.master_key}"\n{catalog}{zone_tables(self.clusters)}'
        (self.machine.directory / f"{name}.toml").write_text(text)
        return Gateway(self.machine, name, f"cairn serve --config {name}.toml")

    def fail_over(self) -> None:
        self.primary.send_signal(signal.SIGQUIT)
        self.primary.wait()
        self.machine.output(f"psql -h 127.0.0.1 -p {self.ports[1]} -U postgres -c 'SELECT pg_promote()'")
