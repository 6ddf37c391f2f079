"""The services that the tests import from, a proxy that makes them misbehave, and the gateways that import."""

import http.client
import http.server
import json
import os
import subprocess
import threading
from collections.abc import Callable
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from servers import KEY, SECRET, ZONES, Cluster, Gateway, Machine, Postgres, eventually

LONG = "CAIRN_LONG" in os.environ
CREDENTIALS = {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET}
# A new session loads S3's model again, which takes a quarter of a second. A session is not thread-safe.
SESSION, SESSION_LOCK = boto3.session.Session(region_name="us-east-1"), threading.Lock()


def client(url: str, attempts: int = 1, key: tuple[str, str] = (KEY, SECRET), **options: Any) -> Any:
    config = Config(retries={"total_max_attempts": attempts}, request_checksum_calculation="when_required")
    with SESSION_LOCK:
        keys = {"aws_access_key_id": key[0], "aws_secret_access_key": key[1]}
        return SESSION.client("s3", endpoint_url=url, config=config, **keys, **options)


def error_of(request: Callable[[], Any]) -> tuple[int, str]:
    try:
        request()
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"], error.response["Error"]["Code"]
    raise AssertionError("the request succeeded")


class Source:
    """A server that the tests can stop and start."""

    def __init__(self, machine: Machine, url: str, command: list[str], ca: str | None = None, **variables: str) -> None:
        self.machine, self.url, self.command, self.variables = machine, url, command, variables
        self.s3 = client(url, verify=ca)
        self.start()

    def start(self) -> None:
        self.process = self.machine.spawn("source", self.command, **self.variables)
        self.machine.addCleanup(self.process.kill)
        eventually("the source runs", self.is_up)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def is_up(self) -> bool:
        try:
            return bool(self.s3.list_buckets())
        except (BotoCoreError, ClientError):
            return False


def minio(machine: Machine, name: str = "minio", tls: bool = False) -> Source:
    port, ca = machine.ports.pop(), None
    if tls:
        machine.output(
            "mkdir certs; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=minio -days 2"
            " -addext subjectAltName=IP:127.0.0.1 -keyout certs/private.key -out certs/public.crt"
        )
        ca = str(machine.directory / "certs/public.crt")
    command = ["minio", "server", "--certs-dir", "certs", "--address", f"127.0.0.1:{port}", name]
    variables = {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET}
    variables["MINIO_KMS_SECRET_KEY"] = "test:" + "A" * 43 + "="
    return Source(machine, f"http{'s' * tls}://127.0.0.1:{port}", command, ca, **variables)


def seaweedfs(machine: Machine) -> Source:
    identity = {"name": "admin", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
    (machine.directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    (machine.directory / "weed").mkdir()
    ports = {f"{name}.port{kind}": machine.ports.pop() for name in ["master", "volume", "filer", "s3"] for kind in ["", ".grpc"]}
    options = [f"-{name}={port}" for name, port in ports.items()]
    options += ["-dir=weed", "-ip=127.0.0.1", "-master.peers=none", "-master.telemetry=false", "-master.volumeSizeLimitMB=64"]
    options += ["-volume.max=64", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]
    return Source(machine, f"http://127.0.0.1:{ports['s3.port']}", ["weed", "-logtostderr", "server", *options])


class Garage(Source):
    """Accepts only keys of its own format, and serves S3 only after it has a layout."""

    KEY = ("GK" + "1" * 24, "2" * 64)

    def is_up(self) -> bool:
        node = self.machine.shell("garage node id --quiet && garage status", **self.variables)
        if node.returncode == 0:
            self.s3 = client(self.url, key=self.KEY)
            self.machine.output(
                f"garage layout assign --zone one --capacity 1G {node.stdout.split('@')[0]}; garage layout apply --version 1;"
                f"garage key import --yes -n test {' '.join(self.KEY)}; garage key allow --create-bucket {self.KEY[0]}",
                **self.variables,
            )
        return node.returncode == 0


def garage(machine: Machine) -> tuple[Source, dict[str, str]]:
    """Also returns the variables with its key."""
    rpc, s3 = (f"127.0.0.1:{machine.ports.pop()}" for _ in range(2))
    (machine.directory / "garage.toml").write_text(
        f'metadata_dir = "garage/meta"\ndata_dir = "garage/data"\nreplication_factor = 1\nrpc_secret = "{"3" * 64}"\n'
        f'rpc_bind_addr = "{rpc}"\nrpc_public_addr = "{rpc}"\n[s3_api]\ns3_region = "us-east-1"\napi_bind_addr = "{s3}"\n'
    )
    source = Garage(machine, f"http://{s3}", ["garage", "server"], GARAGE_CONFIG_FILE="garage.toml")
    return source, dict(zip(CREDENTIALS, Garage.KEY, strict=True))


def cairn(machine: Machine) -> Source:
    address = f"127.0.0.1:{machine.ports.pop()}"
    command = ["cairn", "serve", "--data", "other", "--listen", address, "--console-listen", "off"]
    return Source(machine, f"http://{address}", command, CAIRN_ROOT_ACCESS_KEY_ID=KEY, CAIRN_ROOT_SECRET_ACCESS_KEY=SECRET)


class Proxy:
    """Forwards reads to a source. `change` can replace the body of a response."""

    def __init__(self, machine: Machine, source: Source) -> None:
        self.change: Callable[[str, bytes], bytes] = lambda target, body: body
        self.methods: set[str] = set()
        proxy = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def forward(self) -> None:
                proxy.methods.add(self.command)
                connection = http.client.HTTPConnection(source.url.removeprefix("http://"))
                connection.request(self.command, self.path, headers=dict(self.headers))
                response = connection.getresponse()
                body = proxy.change(self.path, response.read())
                connection.close()
                self.send_response_only(response.status)
                for name, value in response.getheaders():
                    if name.lower() != "transfer-encoding" and (name.lower() != "content-length" or self.command == "HEAD"):
                        self.send_header(name, value)
                if self.command != "HEAD":
                    self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward

        server = http.server.ThreadingHTTPServer(("127.0.0.1", int(machine.ports.pop())), Handler)
        # The gateway closes a connection whose response it does not need.
        server.handle_error = lambda *_: None
        threading.Thread(target=server.serve_forever, daemon=True).start()
        machine.addCleanup(server.server_close)
        machine.addCleanup(server.shutdown)
        self.url = f"http://127.0.0.1:{server.server_port}"


class Importing(Machine):
    """A test with a gateway that imports from the remote `old`."""

    def setUp(self) -> None:
        super().setUp()
        self.environment |= CREDENTIALS | {"PATH": f"{self.environment['PATH']}:{os.environ['PATH']}"}

    def embedded(self, port: str | None = None) -> None:
        self.ports += [port] if port else []
        self.port = self.ports[-1]
        self.use(Gateway(self, "new", "cairn serve --data new"))

    def clustered(self) -> None:
        self.clusters = [Cluster(self, zone) for zone in ZONES]
        self.database = Postgres(self, "postgres").create("cairn")
        self.use(Gateway.on(self, "new", self.database, self.clusters))

    def use(self, gateway: Gateway) -> None:
        self.gateway, self.url = gateway, gateway.s3.meta.endpoint_url
        self.s3 = client(self.url)
        eventually("the store is open", lambda: gateway.run("bucket list").returncode == 0)
        self.admin("zone wait")

    def admin(self, command: str) -> str:
        return self.output(f"cairn admin --data new {command}")

    def refused(self, command: str, words: str, **variables: str) -> subprocess.CompletedProcess[str]:
        result = self.shell(f"cairn admin --data new {command}", **variables)
        self.assertNotEqual(result.returncode, 0, result.stdout)
        self.assertIn(words, result.stdout + result.stderr)
        return result

    def status(self, bucket: str) -> dict[str, Any]:
        return self.gateway.admin(f"import status --all-keys old/{bucket}")["items"][0]

    def rclone_remotes(self, source: Source) -> None:
        for name, url in [("OLD", source.url), ("NEW", self.url)]:
            settings = {"TYPE": "s3", "PROVIDER": "Minio", "ENV_AUTH": "true", "ENDPOINT": url}
            self.environment |= {f"RCLONE_CONFIG_{name}_{option}": value for option, value in settings.items()}
