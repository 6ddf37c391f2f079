"""The promotion gate (P14) with the real CloudNativePG operator and the chart's admission policy."""

import json
from collections.abc import Callable
from typing import Any

import zone_tls
from client import BUCKET
from commands import CONTROL_PLANE, NAMESPACE, WAIT_SECONDS, ZONES, apply, get, kubectl, report, run
from harness import eventually
from node import Node
from scenario import (
    Phase,
    Scenario,
    admin,
    documented,
    failover_record,
    node_of,
    node_of_cloudnativepg_leader,
    primary,
    psql,
    set_target,
    timeline,
)
from test_failover import FAILOVER_MAX, FAILOVER_WITH_LEADER_MAX
from test_standbys import GUIDE, blocked, cluster_status, metric, name, send, standbys, wait_until_all_follow, without_replication

POSTMASTER = '$(head -1 "$PGDATA/postmaster.pid")'


def record() -> Any:
    return json.loads(get("lease/cairn-catalog")["metadata"].get("annotations", {}).get("cairn/approval", "null"))


def catalog_status() -> Any:
    return json.loads(admin("--json catalog status"))


def wait_until_healthy() -> None:
    wait_until_all_follow()
    eventually("the fence is gone", lambda: not failover_record(), WAIT_SECONDS)
    eventually("the Cluster is healthy", lambda: cluster_status()["phase"] == "Cluster in healthy state", WAIT_SECONDS)


class Gate(Scenario):
    def setUp(self) -> None:
        super().setUp()
        eventually("the gate protects the store", lambda: catalog_status()["gate"]["state"] == "protected", 120)

    def assert_readable(self, key: str) -> None:
        self.assertEqual(self.s3.get_object(Bucket=BUCKET, Key=key)["Body"].read(), bytes(40_000))

    def refuse_lagging_standby(self) -> None:
        old, (behind, ahead), before = primary(), standbys(), timeline()
        title = "a wrong targetPrimary"
        with self.under_load(title) as phases, without_replication(behind, old):
            self.write("not-on-the-target")
            phases.append(Phase(title, writes_max=FAILOVER_MAX))
            set_target(behind, "Switchover in progress")
            eventually("there is a new primary", lambda: name(primary()) != name(old), 90)
            self.assertEqual(name(primary()), name(ahead))
        self.assert_readable("not-on-the-target")
        self.assertEqual(timeline(), before + 1)

    def refuse_without_second_server(self) -> None:
        """The only standby with the write accepts no connection, and the old primary stops for the switchover."""
        old, (behind, ahead) = primary(), standbys()
        with self.under_load("a wrong targetPrimary, and a silent standby"), without_replication(behind, old):
            self.write("only-on-silent-servers")
            send(ahead, "STOP", POSTMASTER)
            try:
                set_target(behind, "Switchover in progress")
                eventually("targetPrimary has changed", lambda: cluster_status()["targetPrimary"] != name(behind), 90)
                self.assertEqual(psql(behind, "SELECT pg_is_in_recovery()"), "t")
            finally:
                send(ahead, "CONT", POSTMASTER)
            self.assert_readable("only-on-silent-servers")
            self.write()

    def lose_primary(self, fault: Callable[[Node], None], recovery: Callable[[Node], None]) -> None:
        node = node_of(primary())
        operators = [node_of(pod) for pod in get("pods --selector=app.kubernetes.io/component=operator")["items"]]
        self.assertEqual(len(set(operators)), 2, "the operator's replicas share a zone")
        has_leader = node_of_cloudnativepg_leader() == node
        title = f"{fault.__name__} {node.name} (primary{', leader' * has_leader}{', operator' * (node in operators)})"
        with self.under_load(title, node) as phases:
            phases.append(Phase(title, writes_max=FAILOVER_WITH_LEADER_MAX if has_leader else FAILOVER_MAX))
            fault(node)
            try:
                eventually("another node has the primary", lambda: node_of(primary()) != node, 120)
                self.write()
            finally:
                recovery(node)
            wait_until_all_follow()

    def drain_primary(self) -> None:
        node = node_of(primary())
        title = f"drain {node.name} (primary)"
        with self.under_load(title, node) as phases:
            phases.append(Phase(title, writes_max=FAILOVER_MAX))
            try:
                documented("operations/kubernetes.md", "drain a node", f"NODE={node.name}")
                self.write()
                self.assertNotEqual(node_of(primary()), node)
            finally:
                kubectl(f"uncordon {node.name}")

    def test_elections(self) -> None:
        first = record()["first_timeline"]
        checks = {
            "wrong target": self.refuse_lagging_standby,
            "kill": lambda: self.lose_primary(Node.kill, Node.start),
            "partition": lambda: self.lose_primary(Node.cut, Node.heal),
            "drain": self.drain_primary,
            "silent standby": self.refuse_without_second_server,
        }
        for title, check in checks.items():
            with self.subTest(title):
                wait_until_healthy()
                check()
                found = record()
                self.assertEqual(found["first_timeline"], first, "the chain of approvals is broken")
                self.assertEqual((found["approved"]["server"], found["approved"]["timeline"]), (name(primary()), timeline()))

    def test_rendered(self) -> None:
        """For this test, the cluster starts with the output of `helm template`, so the scheduler places the zones."""
        self.assertEqual(run("helm", "list", "--short").strip(), "", "Helm has installed the release")

        def nodes(selector: str) -> list[str]:
            return sorted({node_of(pod).name for pod in get(f"pods --selector={selector}")["items"]})

        self.assertEqual(sorted(nodes(f"cairn/zone={zone}") for zone in ZONES), [[name] for name in ZONES])
        self.assertEqual(nodes("cnpg.io/podRole=instance"), ZONES)
        wait_until_healthy()
        zone_tls.check_servers()
        self.write("before-the-kill")
        self.lose_primary(Node.kill, Node.start)
        self.assert_readable("before-the-kill")

    def stall_candidate(self) -> None:
        """The approved instance cannot reach the API server, so it never learns that it is the target."""
        (stalled, other), before = standbys(), record()
        with blocked(stalled, CONTROL_PLANE, 6443):
            set_target(stalled, "Switchover in progress")
            eventually("it is approved", lambda: record()["approved"]["server"] == name(stalled), 60)
            eventually("the other standby is the primary", lambda: name(primary()) == name(other), 120)
            self.write()
        wait_until_healthy()
        self.assertEqual((record()["first_timeline"], timeline()), (before["first_timeline"], before["approved"]["timeline"] + 1))

    def fill_candidate(self) -> None:
        """The nodes share a file system, so the test replaces the SQL function that measures it."""
        (full, other), function = standbys(), "FUNCTION cloudnativepg.has_wal_space"
        self.assertEqual(psql(full, "SELECT cloudnativepg.has_wal_space()"), "t")
        answer = f"CREATE {function}() RETURNS boolean RETURN inet_server_addr() <> '{full['status']['podIP']}'"
        psql(primary(), f"ALTER {function} RENAME TO measure", answer)
        wait_until_all_follow()
        set_target(full, "Switchover in progress")
        eventually("the other standby is the primary", lambda: name(primary()) == name(other), 90)
        self.write()
        psql(primary(), f"DROP {function}", "ALTER FUNCTION cloudnativepg.measure RENAME TO has_wal_space")

    def lose_record(self, pod: Any) -> None:
        """The record is lost together with this instance's node."""
        node, key = node_of(pod), f"before-the-loss-of-{name(pod)}"
        self.write(key)
        node.kill()
        try:
            kubectl("annotate lease/cairn-catalog cairn/approval-")
            self.assertIn(name(pod), eventually("there is a new record", record, 180)["excluded"])
            eventually("another node has the primary", lambda: node_of(primary()) != node, 120)
            self.write()
            self.assert_readable(key)
        finally:
            node.start()
        eventually("no instance is excluded", lambda: record()["excluded"] == [None, None], WAIT_SECONDS)

    def test_recoveries(self) -> None:
        """Two healthy datacentres are enough, whatever happens to the candidate or to the record."""
        checks = {
            "stalled candidate": self.stall_candidate,
            "full candidate": self.fill_candidate,
            "lost record and standby": lambda: self.lose_record(standbys()[0]),
            "lost record and primary": lambda: self.lose_record(primary()),
        }
        for title, check in checks.items():
            with self.subTest(title):
                wait_until_healthy()
                report(title)
                check()

    def test_override(self) -> None:
        """Two instances are stopped, and the administrator promotes the third. Afterwards, the policy is deleted."""
        self.write("before-the-override")
        wait_until_healthy()
        chosen, stopped = (name(pod) for pod in standbys())
        others = [name(primary()), stopped]
        kubectl("annotate clusters/cairn-catalog", f"cnpg.io/fencedInstances={json.dumps(others)}")
        eventually("the preview succeeds", lambda: admin(f"catalog promote {chosen}"), 120)
        report(admin(f"catalog promote {chosen} --apply"))
        self.assertEqual((record()["approved"]["server"], sorted(record()["excluded"])), (chosen, sorted(others)))
        eventually("the server is promoted", lambda: name(primary()) == chosen, 120)
        kubectl("annotate clusters/cairn-catalog cnpg.io/fencedInstances-")
        for other in others:
            documented(GUIDE, "replace a standby", f"POD={other}")
            eventually(f"{other} is readmitted", lambda other=other: other not in record()["excluded"], 180)
        wait_until_all_follow()
        self.assert_readable("before-the-override")
        self.write()
        self.assertTrue(catalog_status()["mayLack"], "an override needs a review (P5)")
        binding = get(f"validatingadmissionpolicybinding/{NAMESPACE}.cairn-promotion-gate")
        kubectl(f"delete validatingadmissionpolicybinding/{binding['metadata']['name']}")
        eventually("no gateway has a lease", lambda: metric("cairn_catalog_has_primary") == [0, 0, 0], 60)
        apply(binding | {"metadata": {"name": binding["metadata"]["name"]}})
        eventually("there is a new record", record, 120)
        self.write()
