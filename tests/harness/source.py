"""S3 services beside the gateway under test: the sources of imports, and the destinations of replication."""

import json

from botocore.exceptions import BotoCoreError, ClientError
from .clients import KEY, SECRET, client
from .gateway import Gateway
from .sandbox import Sandbox
from .seaweedfs import Cluster
from .waiting import eventually


class Source:
    """A subclass starts the server in `launch`. A test can kill the server, and start it again at the same address."""

    def __init__(self, machine: Sandbox, port: int, key: tuple[str, str] = (KEY, SECRET), ca: str | None = None) -> None:
        self.machine, self.port, self.key = machine, port, key
        self.url = f"{'https' if ca else 'http'}://127.0.0.1:{port}"
        self.s3 = client(self.url, key=key, ca=ca)
        self.start()

    def launch(self) -> None:
        """Sets `process`."""
        raise NotImplementedError

    def start(self) -> None:
        self.launch()
        eventually(f"{type(self).__name__} runs", self.is_up)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def is_up(self) -> bool:
        try:
            return bool(self.s3.list_buckets())
        except (BotoCoreError, ClientError):
            return False


class OtherCairn(Source):
    """An embedded store with the data directory `other`."""

    def __init__(self, machine: Sandbox) -> None:
        super().__init__(machine, machine.free_port())

    def launch(self) -> None:
        self.process = Gateway(self.machine, "other", "cairn serve --data other", port=self.port).process


class SeaweedS3(Source):
    """SeaweedFS with its own S3 gateway. It cannot start again, because a `Cluster` keeps only its volumes."""

    def __init__(self, machine: Sandbox) -> None:
        super().__init__(machine, machine.free_port())

    def launch(self) -> None:
        identity = {"name": "admin", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
        (self.machine.directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
        options = [f"-{name}={self.machine.free_port()}" for name in ["filer.port", "filer.port.grpc", "s3.port.grpc"]]
        options += ["-s3", f"-s3.port={self.port}", "-s3.config=s3.json", "-s3.port.iceberg=0", "-volume.max=64"]
        self.process = Cluster(self.machine, "weed", *options).process
