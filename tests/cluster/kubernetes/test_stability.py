"""Disturbances on three nodes that must not start a failover."""

import contextlib
import os
import signal
import time
from collections.abc import Iterator

import control_plane
import release
from commands import kubectl
from scenario import Phase, Scenario, failover_record, node_of, node_other_than, primary, timeline

OVERLOAD_SECONDS = 180
OVERLOAD_THREADS = 256
OVERLOAD_PAUSE_MAX = 10


def stall_api_server() -> None:
    pid = int(control_plane.API_SERVER_PID.read_text())
    os.kill(pid, signal.SIGSTOP)
    try:
        time.sleep(30)
    finally:
        os.kill(pid, signal.SIGCONT)


def scale_gateways(replicas: int) -> None:
    kubectl(f"scale deployments --selector={release.GATEWAYS} --replicas={replicas}")
    release.wait_until_ready()


class Stability(Scenario):
    @contextlib.contextmanager
    def without_failover(self) -> Iterator[None]:
        def state() -> object:
            pod = primary()
            return timeline(), pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"]

        before = state()
        yield
        release.wait_until_ready()
        self.assertEqual(state(), before)
        self.assertNotIn("fence", failover_record())

    def test_overload(self) -> None:
        """Each zone has the guide's two gateways."""
        scale_gateways(2)
        self.addCleanup(scale_gateways, 1)
        with self.without_failover(), self.under_load("overload", flood_threads=OVERLOAD_THREADS) as phases:
            phases.append(Phase("overload", OVERLOAD_PAUSE_MAX, OVERLOAD_PAUSE_MAX))
            time.sleep(OVERLOAD_SECONDS)

    def test_api_server_outage(self) -> None:
        with self.without_failover(), self.under_load("hang the API server") as phases:
            phases.append(Phase("hang the API server", 5, 5))
            stall_api_server()

    def test_api_server_outage_without_standby(self) -> None:
        """No witness can confirm the primary (P4), so requests wait. CloudNativePG must not stop it."""
        node = node_other_than(node_of(primary()))
        with self.without_failover(), self.under_load(f"hang the API server while {node.name} is cut", node):
            node.cut()
            try:
                stall_api_server()
                self.write()
            finally:
                node.heal()
