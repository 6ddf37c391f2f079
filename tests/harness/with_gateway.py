"""The base of the tests that have one gateway and use it as an administrator and as a client."""

import subprocess
from typing import Any

from .clients import CREDENTIALS, client
from .gateway import Gateway
from .postgres import Postgres
from .sandbox import Machine
from .seaweedfs import ZONES, Cluster, zone_tables
from .settings import SHARDED


class GatewayTest(Machine):
    """The gateway has the data directory `new`. Commands find the root key in AWS's variables."""

    def setUp(self) -> None:
        super().setUp()
        self.environment |= CREDENTIALS

    def embedded(self, port: int | None = None) -> None:
        self.serve("cairn serve --data new", port)

    def clustered(self) -> None:
        self.clusters = [Cluster(self, zone) for zone in ZONES]
        self.database = Postgres(self, "postgres").create("cairn")
        self.additional = [Postgres(self, "postgres-additional").create("cairn")] if SHARDED else []
        self.use(self.clustered_gateway("new"))

    def clustered_gateway(self, name: str, **options: Any) -> Gateway:
        """Starts a gateway of the store that `clustered` has created. `options` go to `Gateway`."""
        if not self.additional:
            return Gateway.on(self, name, self.database, self.clusters, **options)
        first = f'[postgresql]\nconnection = "{self.database}"\nreplication = "waived"\nnew_buckets = false\n'
        others = "".join(f'[[additional_databases]]\nconnection = "{one}"\nnew_buckets = true\n' for one in self.additional)
        return Gateway.configured(self, name, first + others + zone_tables(self.clusters), **options)

    def serve(self, command: str, port: int | None = None) -> None:
        self.use(Gateway(self, "new", command, port=port))

    def use(self, gateway: Gateway) -> None:
        self.gateway, self.url = gateway, gateway.endpoint
        self.s3 = client(self.url)
        self.admin("zone wait")

    def admin(self, command: str) -> str:
        return self.output(f"cairn admin --data new {command}")

    def refused(self, command: str, words: str, **variables: str) -> subprocess.CompletedProcess[str]:
        result = self.shell(f"cairn admin --data new {command}", **variables)
        self.assertNotEqual(result.returncode, 0, result.stdout)
        self.assertIn(words, result.stdout + result.stderr)
        return result
