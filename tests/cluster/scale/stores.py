"""Clustered stores with separate volume servers, for the tests of erasure coding and of large stores."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from harness import BUCKET, ZONES, Cluster, Gateway, Machine, Postgres, VolumeServer, eventually


def add_server(cluster: Cluster, name: str, slots: int = 32) -> VolumeServer:
    server = VolumeServer(cluster, name, slots)
    eventually("the master knows the server", lambda: cluster.knows(server))
    return server


def master(cluster: Cluster, path: str) -> Any:
    """Fails if the master refuses the request."""
    return json.loads(cluster.request(path, 600))


class Store(Machine):
    """A catalog, three clusters, and a gateway in each of the first zones."""

    def start_store(self, name: str = "store") -> None:
        self.name, self.database = (
            name,
            Postgres(self, f"{name}-postgres").create("cairn"),
        )
        self.clusters = [Cluster(self, f"{name}-{zone}") for zone in ZONES]

    def start_gateways(self, count: int = 1, **variables: str) -> list[Gateway]:
        self.gateways = []
        for zone in ZONES[:count]:
            self.environment |= variables | {"CAIRN_OWN_ZONE": zone}
            self.gateways.append(
                Gateway.on(
                    self, f"{self.name}-gateway-{zone}", self.database, self.clusters
                )
            )
            self.gateways[-1].wait_for("serving")
        if not self.gateways[0].s3.list_buckets()["Buckets"]:
            self.gateways[0].s3.create_bucket(Bucket=BUCKET)
        return self.gateways

    def fill(self, keys: list[str]) -> None:
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(self.gateways[0].put, keys))

    def sql(self, query: str) -> str:
        Path(self.directory / "query.sql").write_text(
            f"SET search_path = cairn, public;\n{query}"
        )
        return self.output(
            f"psql '{self.database}' -qAt -v ON_ERROR_STOP=1 -f query.sql"
        ).strip()

    def zone(self, index: int = 0) -> Any:
        return self.gateways[0].admin("zone status")["zones"][index]

    def collection(self) -> str:
        """The collection of the first zone."""
        return f"cairn-{self.gateways[0].admin('zone status')['store']}-0-1"

    def grow(self, server: VolumeServer, collection: str, count: int) -> None:
        for done in range(0, count, 1000):
            query = f"collection={collection}&dataNode={server.http}&count={min(1000, count - done)}"
            master(self.clusters[0], f"/vol/grow?{query}")
