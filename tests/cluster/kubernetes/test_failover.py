"""A node or the catalog's primary fails under load, with the chart's SeaweedFS and the real CloudNativePG operator."""

import os
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import backups
from commands import WAIT_SECONDS, ZONES, get, kubectl, run
from harness import eventually
from node import Node
from scenario import (
    Phase,
    Scenario,
    announce_fault,
    failover_record,
    node_of,
    node_of_cloudnativepg_leader,
    node_of_primary_alone,
    node_other_than,
    primary,
    switch_over,
    timeline,
)

# The longest that a request may take, in seconds.
PAUSE_MAX = 5
FAILOVER_MAX = 20
FAILOVER_WITH_LEADER_MAX = 25


def instance_manager(pod: Any) -> int:
    variable = f"POD_NAME={pod['metadata']['name']}\0".encode()
    pids = run("pgrep", "--full", "^/controller/manager instance run").split()
    return next(int(pid) for pid in pids if variable in Path(f"/proc/{pid}/environ").read_bytes())


class Failover(Scenario):
    def setUp(self) -> None:
        super().setUp()
        # A standby looks for WAL in the bucket before it is promoted, and before it streams.
        backups.enable()

    def lose(self, node: Node, fault: Callable[[], None], recovery: Callable[[], None]) -> None:
        """The node stays lost until Kubernetes has noticed. A primary on it must be replaced behind a fence (P9)."""
        has_primary, has_leader = node_of(primary()) == node, node_of_cloudnativepg_leader() == node
        name = f"{fault.__name__} {node.name} ({'primary' if has_primary else 'standby'}{', leader' * has_leader})"
        failover_max = FAILOVER_WITH_LEADER_MAX if has_leader else FAILOVER_MAX
        with self.under_load(name, node) as phases:
            phases.append(Phase(name, PAUSE_MAX, failover_max if has_primary else PAUSE_MAX))
            fault()
            try:
                kubectl(f"wait node/{node.name} --for=condition=Ready=Unknown --timeout=3m")
                eventually("another node has the primary", lambda: node_of(primary()) != node, WAIT_SECONDS)
                self.write()
                self.assertEqual("fence" in failover_record(), has_primary)
                announce_fault()
                phases.append(Phase(f"{recovery.__name__} {node.name}", PAUSE_MAX, PAUSE_MAX))
            finally:
                recovery()
        eventually("the fence is gone", lambda: not failover_record(), WAIT_SECONDS)

    def test_kill_primary_with_leader(self) -> None:
        """The node also has CloudNativePG's leader. After its return, it can have the primary again."""
        node = node_of_cloudnativepg_leader()
        switch_over(node)
        self.lose(node, node.kill, node.start)
        switch_over(node)
        self.write()

    def test_kill_primary_alone(self) -> None:
        node = node_of_primary_alone()
        self.lose(node, node.kill, node.start)

    def test_kill_on_1_30(self) -> None:
        """xtask installs the previous version of CloudNativePG."""
        self.test_kill_primary_alone()

    def test_hang_primary_alone(self) -> None:
        node = node_of_primary_alone()
        self.lose(node, node.hang, node.resume)

    def test_partition_primary_alone(self) -> None:
        node = node_of_primary_alone()
        self.lose(node, node.cut, node.heal)

    def test_return_during_election(self) -> None:
        """The old primary is still running when its partition heals behind the fence."""
        node, before = node_of_primary_alone(), timeline()
        name = f"cut {node.name} (primary) until the fence"
        with self.under_load(name, node) as phases:
            phases.append(Phase(name))
            node.cut()
            try:
                kubectl("wait configmap/cairn-catalog-failover --for=jsonpath={.data.fence} --timeout=1m")
            finally:
                node.heal()
            eventually("the fence is gone", lambda: not failover_record(), WAIT_SECONDS)
        self.assertEqual(timeline(), before + 1)

    def test_kill_standby(self) -> None:
        node = node_of_cloudnativepg_leader()
        if node_of(primary()) == node:
            switch_over(node_other_than(node))
        self.lose(node, node.kill, node.start)

    def test_successive_kills(self) -> None:
        """The second failover needs the node that has returned from the first."""
        first = node_of_cloudnativepg_leader()
        switch_over(first)
        self.lose(first, first.kill, first.start)
        spared = first, node_of_cloudnativepg_leader()
        second = next(node for node in map(Node, ZONES) if node not in spared)
        switch_over(second)
        self.lose(second, second.kill, second.start)

    def test_partition_primary_with_leader(self) -> None:
        node = node_of_cloudnativepg_leader()
        switch_over(node)
        self.lose(node, node.cut, node.heal)

    def test_freeze(self) -> None:
        pod = primary()
        with self.under_load("freeze the primary's instance manager"):
            announce_fault(90)
            os.kill(instance_manager(pod), signal.SIGSTOP)
            name, restarts = pod["metadata"]["name"], pod["status"]["containerStatuses"][0]["restartCount"]
            eventually(
                "the container has restarted",
                lambda: get(f"pod/{name}")["status"]["containerStatuses"][0]["restartCount"] > restarts,
                WAIT_SECONDS,
            )
            self.write()
