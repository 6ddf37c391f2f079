"""MinIO servers."""

import os

from .clients import KEY, SECRET
from .sandbox import Sandbox
from .source import Source
from .waiting import eventually

CERTIFICATE = (
    "mkdir certs; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=minio -days 2"
    " -addext subjectAltName=IP:127.0.0.1 -keyout certs/private.key -out certs/public.crt"
)


class Minio(Source):
    """`name` is its directory, or MinIO's pattern for several. With `tls`, its certificate is in certs/public.crt."""

    def __init__(self, machine: Sandbox, name: str = "minio", tls: bool = False, key: tuple[str, str] = (KEY, SECRET)) -> None:
        self.name = name
        if tls:
            machine.output(CERTIFICATE)
        super().__init__(machine, machine.free_port(), key, str(machine.directory / "certs/public.crt") if tls else None)

    def address_for_mc(self) -> str:
        """Returns once `mc admin` works. MinIO loads its users in the background, and already serves the root user meanwhile."""
        address = self.url.replace("//", f"//{self.key[0]}:{self.key[1]}@")
        probe = "mc admin policy list minio"
        eventually("MinIO has loaded its users", lambda: self.machine.shell(probe, MC_HOST_minio=address).returncode == 0)
        return address

    def launch(self) -> None:
        options = ["--certs-dir", "certs", "--address", f"127.0.0.1:{self.port}", self.name]
        variables = {
            "MINIO_UPDATE": "off",
            "MINIO_BROWSER": "off",
            "MINIO_ROOT_USER": self.key[0],
            "MINIO_ROOT_PASSWORD": self.key[1],
            "MINIO_KMS_SECRET_KEY": "test:" + "A" * 43 + "=",
        }
        self.process = self.machine.spawn("minio", [os.environ["CAIRN_TEST_MINIO"], "server", *options], variables)
