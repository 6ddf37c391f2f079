"""etcd. By default it has one member, which stands for the majority that survives the loss of a datacentre."""

import base64
import json
import os
import ssl
from collections.abc import Sequence
from subprocess import Popen
from typing import Any
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

from harness import Sandbox, eventually

PREFIX = "/service/cairn/"
USER, PASSWORD = "patroni", "etcd secret"


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def issue_certificates(machine: Sandbox) -> tuple[str, str, str]:
    """Returns the files of a CA, a certificate and its key. etcd's JSON API rejects a common name if it needs a password."""
    new = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    host = "-CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    # Python rejects a CA without a key usage.
    authority = "-subj /O=ca -addext keyUsage=keyCertSign"
    machine.output(f"{new} {authority} -keyout ca.key -out ca.crt; {new} -subj /O=host -keyout host.key -out host.crt {host}")
    return str(machine.directory / "ca.crt"), str(machine.directory / "host.crt"), str(machine.directory / "host.key")


class Etcd:
    """With `tls` it requires a client certificate. Keys are named relative to Patroni's prefix.

    `address`, `url` and `process` are the first member's. Only gateways use the `others`, which are names.
    """

    def __init__(self, machine: Sandbox, *, tls: bool = False, password: bool = False, others: Sequence[str] = ()) -> None:
        self.machine, self.address = machine, machine.free_address()
        self.scheme, self.tls_files = ("https", issue_certificates(machine)) if tls else ("http", ())
        self.url, self.has_password = f"{self.scheme}://{self.address}", False
        self.urls = {"default": self.url} | {name: f"{self.scheme}://{machine.free_address()}" for name in others}
        self.peers = {name: f"http://{machine.free_address()}" for name in self.urls}
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if tls:
            context.load_verify_locations(self.tls_files[0])
            context.load_cert_chain(*self.tls_files[1:])
        self.client = build_opener(ProxyHandler({}), HTTPSHandler(context=context))
        self.others = {name: self.spawn(name) for name in others}
        self.start()
        if password:
            self.require_password()

    def spawn(self, member: str) -> Popen[bytes]:
        cluster = ",".join(f"{name}={peer}" for name, peer in self.peers.items())
        command = [os.environ["CAIRN_TEST_ETCD"], f"--name={member}", f"--initial-cluster={cluster}", "--bcrypt-cost=4"]
        # On a busy machine, several members would keep electing each other with the short timeout.
        command += ["--heartbeat-interval=50", f"--election-timeout={250 if len(self.peers) == 1 else 1500}"]
        command += [f"--{name}-urls={self.urls[member]}" for name in ["listen-client", "advertise-client"]]
        command += [f"--{name}-urls={self.peers[member]}" for name in ["listen-peer", "initial-advertise-peer"]]
        if self.tls_files:
            command += ["--client-cert-auth", "--trusted-ca-file=ca.crt", "--cert-file=host.crt", "--key-file=host.key"]
        return self.machine.spawn("etcd" if member == "default" else f"etcd-{member}", command)

    def start(self) -> None:
        self.process = self.spawn("default")
        eventually("etcd runs", self.is_up)

    def is_up(self) -> bool:
        try:
            self.get("leader")
        except OSError:
            return False
        return True

    def require_password(self) -> None:
        """`USER` may read and write only Patroni's keys."""
        for name in ["root", USER]:
            self.call("auth/user/add", name=name, password=PASSWORD)
            self.call("auth/role/add", name=name)
            self.call("auth/user/grant", user=name, role=name)
        keys = {"permType": "READWRITE", "key": encode(PREFIX), "range_end": encode(f"{PREFIX[:-1]}0")}
        self.call("auth/role/grant", name=USER, perm=keys)
        self.call("auth/enable")
        self.has_password = True

    def call(self, path: str, **body: Any) -> Any:
        """Sends a request to etcd's JSON API."""
        headers = {}
        if self.has_password and path != "auth/authenticate":
            headers["Authorization"] = self.call("auth/authenticate", name="root", password=PASSWORD)["token"]
        with self.client.open(Request(f"{self.url}/v3/{path}", json.dumps(body).encode(), headers), timeout=60) as response:
            return json.load(response)

    def row(self, key: str) -> dict[str, str]:
        return self.call("kv/range", key=encode(PREFIX + key)).get("kvs", [{}])[0]

    def get(self, key: str) -> str | None:
        row = self.row(key)
        return base64.b64decode(row.get("value", "")).decode() if row else None

    def json(self, key: str) -> Any:
        """An empty dictionary if the key is absent."""
        return json.loads(self.get(key) or "{}")

    def put(self, key: str, value: str) -> None:
        self.call("kv/put", key=encode(PREFIX + key), value=encode(value))

    def delete(self, key: str) -> None:
        self.call("kv/deleterange", key=encode(PREFIX + key))
