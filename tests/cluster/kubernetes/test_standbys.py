"""A PostgreSQL standby cannot follow the primary (P13)."""

import contextlib
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import release
from commands import WAIT_SECONDS, get, kubectl, report, run
from harness import eventually
from scenario import (
    Phase,
    Scenario,
    announce_fault,
    failover_record,
    node_of,
    node_of_primary_alone,
    primary,
    psql,
    timeline,
)

# In seconds.
OUTAGE_MAX = 90
PAUSE_MAX = 5
SEGMENT_BYTES = "SELECT pg_size_bytes(current_setting('wal_segment_size'))"
GUIDE = "operations/recover-kubernetes.md"


def name(pod: Any) -> str:
    return str(pod["metadata"]["name"])


def standbys() -> list[Any]:
    return list(get(f"pods --selector=cnpg.io/podRole=instance,cnpg.io/instanceName!={name(primary())}")["items"])


def volume(pod: Any) -> str:
    return str(get(f"pvc/{name(pod)}")["spec"]["volumeName"])


def wal_directory(pod: Any) -> Path:
    return node_of(pod).disk / Path(get(f"pv/{volume(pod)}")["spec"]["local"]["path"]).name / "pgdata/pg_wal"


def process(pod: Any, kind: str) -> str:
    return psql(pod, f"SELECT pid FROM pg_stat_activity WHERE backend_type = '{kind}'")


def send(pod: Any, signal: str, pid: str) -> None:
    kubectl(f"exec {name(pod)} --container=postgres -- sh -c", f"kill -{signal} {pid}")


def cluster_status() -> Any:
    return get("clusters/cairn-catalog")["status"]


def annotations() -> dict[str, str]:
    return dict(get("configmap/cairn-catalog-failover")["metadata"].get("annotations", {}))


def metric(series: str) -> list[float]:
    """The values of the gateways that report it."""
    pods = get(f"pods --selector={release.GATEWAYS}")["items"]
    port = next(port["containerPort"] for port in pods[0]["spec"]["containers"][0]["ports"] if port["name"] == "metrics")
    pages = [run("curl", "--fail", "--max-time", "20", f"http://{pod['status']['podIP']}:{port}/metrics") for pod in pods]
    return [float(line.split()[-1]) for page in pages for line in page.splitlines() if line.startswith(f"{series} ")]


def wait_until_all_follow() -> None:
    position = psql(primary(), "SELECT pg_current_wal_flush_lsn()")
    query = f"SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum' AND least(sent_lsn, replay_lsn) > '{position}'"
    eventually("both standbys follow", lambda: psql(primary(), query) == "2", 300)
    release.wait_until_ready()


@contextlib.contextmanager
def blocked(pod: Any, address: str, port: int) -> Iterator[None]:
    """The pod's node resets the pod's connections to this port."""
    iptables = "nsenter", "--net", f"--target={node_of(pod).pid}", "iptables", "--wait"
    rule = f"FORWARD -s {pod['status']['podIP']} -d {address} -p tcp --dport {port}"
    arguments = f"{rule} -j REJECT --reject-with tcp-reset".split()
    run(*iptables, "--insert", *arguments)
    try:
        yield
    finally:
        run(*iptables, "--delete", *arguments)


@contextlib.contextmanager
def without_replication(standby: Any, source: Any) -> Iterator[None]:
    with blocked(standby, source["status"]["podIP"], 5432):
        query = f"SELECT count(*) FROM pg_stat_replication WHERE application_name = '{name(standby)}'"
        eventually("the stream has ended", lambda: psql(source, query) == "0", 30)
        yield


class Standbys(Scenario):
    def test_diverged(self) -> None:
        """The loser of the election gets the old primary's last segment, as it can from an archive."""
        node = node_of_primary_alone()
        old = primary()
        candidates = {name(pod): pod for pod in standbys()}
        recoveries = {name(pod): process(pod, "startup") for pod in candidates.values()}
        directories = {name(pod): wal_directory(pod) for pod in (old, *candidates.values())}
        eventually("the primary is complete", lambda: annotations().get("cairn/complete-primary", "").startswith(name(old)), 60)
        before = timeline()
        title = f"cut {node.name} (primary), and a standby diverges"
        with self.under_load(title, node) as phases, contextlib.ExitStack() as away:
            announce_fault(OUTAGE_MAX)
            phases.append(Phase(title, OUTAGE_MAX, OUTAGE_MAX))
            node.cut()
            away.callback(node.heal)
            # The promotion waits until the loser has diverged.
            for pod in candidates.values():
                send(pod, "STOP", recoveries[name(pod)])
            winner = eventually("a candidate is elected", lambda: candidates.pop(cluster_status()["targetPrimary"], None), 60)
            (loser,) = candidates.values()
            fork, size = psql(winner, "SELECT pg_last_wal_receive_lsn()", SEGMENT_BYTES).split()
            high, low = (int(half, 16) for half in fork.split("/"))
            segment = directories[name(old)] / f"{before:08X}{high:08X}{low // int(size):08X}"
            run("cp", "--preserve", segment, directories[name(loser)])
            send(loser, "CONT", recoveries[name(loser)])
            eventually("the loser has diverged", lambda: psql(loser, f"SELECT pg_last_wal_replay_lsn() > '{fork}'") == "t", 30)
            send(winner, "CONT", recoveries[name(winner)])
            self.write()
            seconds = time.time() - phases[0].start
            report(f"measured: {title}; a write succeeded {seconds:.0f} s after the cut")
            is_by_operator = "ephemeralContainers" in get(f"pod/{name(loser)}")["spec"]
            report(f"measured: {title}; {'the operator' if is_by_operator else 'a gateway'} started the rewind")
            self.assertLess(seconds, OUTAGE_MAX)
            self.assertEqual(wal_directory(loser), directories[name(loser)], "a rewind keeps the volume")
            announce_fault()
            phases.append(Phase(f"heal {node.name}", PAUSE_MAX, PAUSE_MAX))
        wait_until_all_follow()
        eventually("the fence is gone", lambda: not failover_record(), WAIT_SECONDS)
        self.assertTrue(annotations()["cairn/lifted-fence"].endswith(name(winner)))
        self.assertGreater(sum(metric("cairn_catalog_standby_rewinds_total")), 0)

    def test_lost_slot(self) -> None:
        key = "clusters.cloudNativePG.spec.postgresql.parameters"
        limits = f"--set={key}.max_slot_wal_keep_size=64MB,{key}.wal_keep_size=32MB"
        run("helm", "upgrade", "cairn", release.CHART, "--reuse-values", limits)
        source = primary()
        eventually("the new limit applies", lambda: psql(source, "SHOW max_slot_wal_keep_size") == "64MB", 60)
        standby = standbys()[0]
        before = volume(standby)
        title = "a standby outlives its slot"
        with self.under_load(title) as phases:
            phases.append(Phase(title, PAUSE_MAX, PAUSE_MAX))
            with without_replication(standby, source):
                # The gateways replace the slot within seconds, so only the missing WAL shows that it was invalidated.
                position = psql(standby, "SELECT pg_last_wal_replay_lsn() - '0/0'")
                step = "SELECT pg_switch_wal()", "CHECKPOINT", f"SELECT cloudnativepg.keeps_wal({position})"
                eventually("the primary has removed its WAL", lambda: psql(source, *step).endswith("f"), 90)
            started = time.time()
            eventually("the operator has cloned the standby", lambda: "cairn/cloned-at" in annotations(), 200)
            announce_fault()
            wait_until_all_follow()
            report(f"measured: {title}; its clone followed {time.time() - started:.0f} s after its return")
        self.assertNotIn(before, map(volume, standbys()))
