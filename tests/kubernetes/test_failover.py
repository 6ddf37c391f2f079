"""A node or the catalog's primary fails under load, with the chart's SeaweedFS and the real CloudNativePG operator."""

import os
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

from commands import ZONES, get, is_ready, run, wait_for
from node import Node
from scenario import Scenario, failover_record, node_of, node_of_cloudnativepg_leader, node_other_than, primary, switch_over


def instance_manager(pod: Any) -> int:
    variable = f"POD_NAME={pod['metadata']['name']}\0".encode()
    pids = run("pgrep", "--full", "^/controller/manager instance run").split()
    return next(int(pid) for pid in pids if variable in Path(f"/proc/{pid}/environ").read_bytes())


class Failover(Scenario):
    def lose(self, node: Node, fault: Callable[[], None], recovery: Callable[[], None]) -> None:
        """The node stays lost until Kubernetes has noticed. A primary on it must be replaced behind a fence (P9)."""
        has_primary = node_of(primary()) == node
        roles = ("primary" if has_primary else "standby") + (", leader" if node_of_cloudnativepg_leader() == node else "")
        with self.under_load(f"{fault.__name__} {node.name} ({roles})", node):
            fault()
            try:
                wait_for("Kubernetes to notice", lambda: not is_ready(get(f"node/{node.name}")))
                wait_for("a primary on another node", lambda: node_of(primary()) != node)
                self.write()
                self.assertEqual("fence" in failover_record(), has_primary)
            finally:
                recovery()
        wait_for("the fence to go", lambda: not failover_record())

    def test_kill_primary_with_leader(self) -> None:
        """The node also has CloudNativePG's leader. After its return, it can have the primary again."""
        node = node_of_cloudnativepg_leader()
        switch_over(node)
        self.lose(node, node.kill, node.start)
        switch_over(node)
        self.write()

    def test_kill_primary_alone(self) -> None:
        node = node_other_than(node_of_cloudnativepg_leader())
        switch_over(node)
        self.lose(node, node.kill, node.start)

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

    def test_partition(self) -> None:
        """The node has the primary and CloudNativePG's leader."""
        node = node_of_cloudnativepg_leader()
        switch_over(node)
        self.lose(node, node.cut, node.heal)

    def test_freeze(self) -> None:
        pod = primary()
        with self.under_load("freeze the primary's instance manager"):
            os.kill(instance_manager(pod), signal.SIGSTOP)
            name, restarts = pod["metadata"]["name"], pod["status"]["containerStatuses"][0]["restartCount"]
            wait_for("a restart", lambda: get(f"pod/{name}")["status"]["containerStatuses"][0]["restartCount"] > restarts)
            self.write()
