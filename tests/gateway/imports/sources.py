"""Garage as a source, a proxy that makes a source misbehave, and the base of the tests that import."""

import http.client
import http.server
from collections.abc import Callable
from typing import Any

from harness import GatewayTest, Machine, Source, serve_http


class Garage(Source):
    """Accepts only keys of its own format, and serves S3 only after it has a layout."""

    KEY = ("GK" + "1" * 24, "2" * 64)
    VARIABLES = {"GARAGE_CONFIG_FILE": "garage.toml"}

    def __init__(self, machine: Machine) -> None:
        rpc, port = machine.free_address(), machine.free_port()
        (machine.directory / "garage.toml").write_text(
            f'metadata_dir = "garage/meta"\ndata_dir = "garage/data"\nreplication_factor = 1\nrpc_secret = "{"3" * 64}"\n'
            f'rpc_bind_addr = "{rpc}"\nrpc_public_addr = "{rpc}"\n'
            f'[s3_api]\ns3_region = "us-east-1"\napi_bind_addr = "127.0.0.1:{port}"\n'
        )
        super().__init__(machine, port, self.KEY)

    def launch(self) -> None:
        self.process = self.machine.spawn("garage", ["garage", "server"], self.VARIABLES)

    def is_up(self) -> bool:
        node = self.machine.shell("garage node id --quiet && garage status", **self.VARIABLES)
        if node.returncode == 0:
            self.machine.output(
                f"garage layout assign --zone one --capacity 1G {node.stdout.split('@')[0]}; garage layout apply --version 1;"
                f"garage key import --yes -n test {' '.join(self.KEY)}; garage key allow --create-bucket {self.KEY[0]}",
                **self.VARIABLES,
            )
        return node.returncode == 0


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

        self.url = f"http://127.0.0.1:{serve_http(machine, Handler)}"


class Importing(GatewayTest):
    """A test with a gateway that imports from the remote `old`."""

    def status(self, bucket: str) -> dict[str, Any]:
        return self.gateway.admin(f"import status --all-keys old/{bucket}")["items"][0]

    def rclone_remotes(self, source: Source) -> None:
        for name, url in [("OLD", source.url), ("NEW", self.url)]:
            settings = {"TYPE": "s3", "PROVIDER": "Minio", "ENV_AUTH": "true", "ENDPOINT": url}
            self.environment |= {f"RCLONE_CONFIG_{name}_{option}": value for option, value in settings.items()}
