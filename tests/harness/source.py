"""An S3 service beside the gateway under test: the source of an import, or the destination of replication."""

from botocore.exceptions import BotoCoreError, ClientError

from .clients import KEY, SECRET, client
from .sandbox import Sandbox
from .waiting import eventually


class Source:
    """A subclass starts the server in `launch`. A test can kill the server, and start it again at the same address."""

    # The value of `--kind` for this service.
    kind = "other"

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
