"""Repeated outages in a store that is too large for a verdict without a survey (B16)."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

from cluster.zone_faults.zones import Store
from harness import BUCKET, eventually

OBJECTS = 1_050


class Outages(Store):
    def verdicts(self) -> list[Any]:
        return [gateway.admin("zone status")["verdict"] for gateway in self.gateways]

    def all_in(self, *states: str) -> list[Any]:
        """Waits until each gateway reports one of these states, and returns their verdicts."""

        def reached() -> list[Any]:
            verdicts = self.verdicts()
            return verdicts if all(verdict["state"] in states for verdict in verdicts) else []

        return eventually(f"each verdict is one of {states}", reached)

    def test_no_gateway_reuses_the_figures_of_an_outage_that_ended_during_a_pause(self) -> None:
        self.start(servers=2, gateways=2)
        s3 = self.gateway.s3
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda number: s3.put_object(Bucket=BUCKET, Key=str(number), Body=bytes(17_000)), range(OBJECTS)))
        # The second outage degrades the store only if the server has a chunk besides the deleted one. On a busy machine, the
        # small objects can all be on the other server. Of three objects on two servers, two always share a server.
        self.fill(replicated=3)
        servers = [self.geneva.server_of(key) for key in self.keys]
        key, server = next((key, server) for key, server in zip(self.keys, servers, strict=True) if servers.count(server) > 1)
        server.stop()
        first = self.all_in("degraded")[0]["figures"]

        self.succeeds("job pause survey")
        server.start()
        self.all_in("healthy")
        self.gateway.s3.delete_object(Bucket=BUCKET, Key=key)
        server.stop()
        self.assertEqual([verdict["state"] for verdict in self.all_in("unknown", "degraded")], ["unknown"] * 2)

        self.succeeds("job resume survey")
        for verdict in self.all_in("degraded"):
            self.assertEqual(verdict["figures"]["degraded"]["chunks"], first["degraded"]["chunks"] - 1)
