"""A real Vault with TLS and file storage, and the checks that the tests of both deployment modes share."""

import base64
import contextlib
import json
import socket
import ssl
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from harness import BUCKET, SUITE_DIRECTORY, Gateway, Machine, body, eventually

CERTIFICATE = """
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ca -keyout ca.key -out ca.pem
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=server -keyout server.key -out server.pem \
    -CA ca.pem -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
"""


class Vault:
    """Has the transit key `cairn`. The token in the file `gateway-token` can only decrypt, and `admin-token` can also encrypt."""

    def __init__(self, machine: Machine) -> None:
        port = machine.free_port()
        self.machine, self.port = machine, port
        self.address = f"https://127.0.0.1:{port}"
        machine.output(CERTIFICATE)
        listener = {"address": f"127.0.0.1:{port}", "tls_cert_file": "server.pem", "tls_key_file": "server.key"}
        listener["cluster_address"] = machine.free_address()
        settings = {"storage": {"file": {"path": "vault-data"}}, "listener": {"tcp": listener}, "disable_mlock": True}
        (machine.directory / "vault.json").write_text(json.dumps(settings))
        self.token = ""
        self.start()
        secrets = self.call("sys/init", secret_shares=1, secret_threshold=1)
        self.unseal_key, self.token = secrets["keys"][0], secrets["root_token"]
        self.unseal()
        self.call("sys/mounts/transit", type="transit")
        self.call("transit/keys/cairn")
        for name, operations in [("gateway", ["decrypt"]), ("admin", ["decrypt", "encrypt"])]:
            rules = [f'path "transit/{operation}/*" {{ capabilities = ["update"] }}' for operation in operations]
            self.call(f"sys/policies/acl/{name}", policy="\n".join(rules))
            self.issue_token(name)

    def start(self) -> None:
        """Starts the server, which is then sealed."""
        self.process = self.machine.spawn("vault", ["vault", "server", "-config=vault.json"])
        eventually("Vault listens", self.is_listening)

    def is_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def unseal(self) -> None:
        self.call("sys/unseal", key=self.unseal_key)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def delete_key(self) -> None:
        self.call("transit/keys/cairn/config", deletion_allowed=True)
        self.call("transit/keys/cairn", "DELETE")

    def call(self, path: str, method: str = "POST", **fields: Any) -> Any:
        url, headers = f"{self.address}/v1/{path}", {"X-Vault-Token": self.token}
        request = urllib.request.Request(url, json.dumps(fields).encode(), headers, method=method)
        context = ssl.create_default_context(cafile=self.machine.directory / "ca.pem")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        with urllib.request.urlopen(request, timeout=60, context=context) as response:
            return json.loads(response.read() or "null")

    def issue_token(self, policy: str) -> None:
        write_secret(self.machine, f"{policy}-token", self.call("auth/token/create", policies=[policy])["auth"]["client_token"])

    def options(self, token: str = "gateway") -> str:
        return f"--vault-address {self.address} --vault-ca ca.pem --vault-token-file {token}-token"

    def master_key(self, command: str) -> str:
        """Runs `cairn master-key-file` as an administrator."""
        return self.machine.output(f"cairn master-key-file {command} {self.options('admin')}")

    def keys_of(self, file: str) -> list[bytes]:
        """Unwraps a master key file without Cairn."""
        lines = [line for line in (self.machine.directory / file).read_text().splitlines() if not line.startswith("#")]
        responses = [self.call("transit/decrypt/cairn", ciphertext=line.split()[0]) for line in lines]
        return [base64.b64decode(response["data"]["plaintext"]) for response in responses]


def write_secret(machine: Machine, name: str, text: str) -> None:
    """Replaces the file atomically, because a waiting gateway may be reading it."""
    temporary = machine.directory / f"{name}.new"
    temporary.touch(0o600)
    temporary.write_text(text)
    temporary.rename(machine.directory / name)


def put_encrypted(gateway: Gateway, key: str) -> None:
    if not gateway.s3.list_buckets()["Buckets"]:
        gateway.s3.create_bucket(Bucket=BUCKET)
    gateway.s3.put_object(Bucket=BUCKET, Key=key, Body=body(key), ServerSideEncryption="AES256")


def stored_as(gateway: Gateway) -> list[tuple[str, str | None, int | None]]:
    return [(key["state"], key.get("inFile"), key.get("shares")) for key in gateway.admin("master-key status")["masterKeys"]]


def assert_fails(machine: Machine, script: str, *causes: str) -> None:
    result = machine.shell(script, CAIRN_LISTEN="127.0.0.1:0", CAIRN_CONSOLE_LISTEN="off")
    machine.assertNotEqual(result.returncode, 0, script)
    for cause in causes:
        machine.assertIn(cause, result.stdout + result.stderr)


def files_with(machine: Machine, keys: list[bytes], *running: Gateway) -> list[str]:
    """The files of the test and its logs that hold a share, or one of the keys as bytes, hexadecimal digits or Base64."""
    forms = [form for key in keys for form in (key, key.hex().encode(), base64.b64encode(key))] + [b"CAIRNSHR"]
    for gateway in running:
        gateway.complete_output()
    logs = SUITE_DIRECTORY.glob(machine.log("*").name)
    found = []
    for path in [*machine.directory.rglob("*"), *logs]:
        # A running server may remove a file during the scan.
        with contextlib.suppress(FileNotFoundError):
            content = path.read_bytes() if path.is_file() else b""
            if any(form in content for form in forms):
                found.append(path.name)
    return sorted(found)


class StartingGateway(Gateway):
    """A gateway that is not expected to be ready at once."""

    def __init__(self, machine: Machine, options: str) -> None:
        self.health, self.metrics = machine.free_port(), machine.free_port()
        listeners = f"--health-listen 127.0.0.1:{self.health} --metrics-listen 127.0.0.1:{self.metrics}"
        super().__init__(machine, "starting", f"cairn serve {options} {listeners}", wait=False)

    def get(self, path: str) -> str:
        port = self.metrics if path == "/metrics" else self.health
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=30) as response:
                return f"{response.status} {response.read().decode()}"
        except urllib.error.HTTPError as error:
            return f"{error.code} {error.read().decode()}"
        except OSError:
            return ""

    def wait_for_readiness(self, text: str) -> None:
        eventually(f"/readyz has {text!r}", lambda: self.process.poll() is not None or text in self.get("/readyz"))
        assert self.process.poll() is None, "the gateway has exited"


class WithVault(Machine):
    def setUp(self) -> None:
        super().setUp()
        self.vault = Vault(self)
        self.wrapped = f"--master-key-file wrapped {self.vault.options()}"

    def serve(self, options: str = "", name: str = "store") -> Gateway:
        return Gateway(self, name, f"cairn serve --data {name} {options}")

    def copies(self, name: str = "store") -> list[Path]:
        return sorted(self.directory.glob(f"{name}/*/key-share-wrapped"))
