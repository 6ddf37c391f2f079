"""Faults and maintenance on three nodes, with the chart's SeaweedFS and the real CloudNativePG operator."""

import contextlib
import os
import re
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import boto3
import control_plane
import release
from client import BUCKET
from commands import (
    CONTROL_PLANE,
    NAMESPACE,
    REPOSITORY,
    STATE,
    ZONES,
    apply,
    get,
    is_ready,
    kubectl,
    report,
    resource,
    run,
    setting,
    shell,
    start,
    wait_for,
    write,
)
from node import Node
from scenario import Scenario, admin, node_of, node_of_cloudnativepg_leader, primary, switch_over, timeline

OVERLOAD_SECONDS = 300
OVERLOAD_THREADS = 256


def documented(page: str, block: str, variables: str = "") -> None:
    """Runs a marked block of a page in docs."""
    found = re.search(f"<!-- run: {block} -->\n```sh\n(.*?)```", (REPOSITORY / "docs" / page).read_text(), re.DOTALL)
    assert found, f"{page} has no block {block!r}"
    shell(f"cd {STATE}; RELEASE=cairn NAMESPACE={NAMESPACE} CHART={release.CHART} {variables}\n{found[1]}")


def instance_manager(pod: Any) -> int:
    variable = f"POD_NAME={pod['metadata']['name']}\0".encode()
    pids = run("pgrep", "--full", "^/controller/manager instance run").split()
    return next(int(pid) for pid in pids if variable in Path(f"/proc/{pid}/environ").read_bytes())


def failover_record() -> dict[str, str]:
    return dict(get("configmap/cairn-catalog-failover").get("data") or {})


class Zones(Scenario):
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

    @contextlib.contextmanager
    def without_failover(self) -> Iterator[None]:
        before = timeline(), primary()["metadata"]["uid"]
        yield
        release.wait_until_ready()
        self.assertEqual((timeline(), primary()["metadata"]["uid"]), before)
        self.assertNotIn("fence", failover_record())

    def test_kill(self) -> None:
        """Kills each node once: with the primary and CloudNativePG's leader, with the primary alone, and with a standby."""
        first = node_of_cloudnativepg_leader()
        switch_over(first)
        self.lose(first, first.kill, first.start)
        second, third = sorted({Node(zone) for zone in ZONES} - {first}, key=node_of_cloudnativepg_leader().__eq__)
        switch_over(second)
        self.lose(second, second.kill, second.start)
        switch_over(first)
        self.lose(third, third.kill, third.start)

    def test_partition(self) -> None:
        node = node_of(primary())
        self.lose(node, node.cut, node.heal)

    def test_overload(self) -> None:
        with self.without_failover(), self.history("overload", OVERLOAD_THREADS):
            time.sleep(OVERLOAD_SECONDS)

    def test_freeze(self) -> None:
        pod = primary()
        with self.under_load("freeze the primary's instance manager"):
            os.kill(instance_manager(pod), signal.SIGSTOP)
            name, restarts = pod["metadata"]["name"], pod["status"]["containerStatuses"][0]["restartCount"]
            wait_for("a restart", lambda: get(f"pod/{name}")["status"]["containerStatuses"][0]["restartCount"] > restarts)
            self.write()

    def test_api_server_outage(self) -> None:
        pid = int(control_plane.API_SERVER_PID.read_text())
        with self.without_failover(), self.under_load("hang the API server"):
            os.kill(pid, signal.SIGSTOP)
            try:
                time.sleep(30)
                self.write()
            finally:
                os.kill(pid, signal.SIGCONT)

    def test_drain(self) -> None:
        with self.under_load("drain each node"):
            for zone in ZONES:
                try:
                    documented("operations/kubernetes.md", "drain a node", f"NODE={zone}")
                    report(f"{zone} is drained")
                    self.write()
                finally:
                    kubectl(f"uncordon {zone}")
                release.wait_until_ready()

    def back_up(self) -> None:
        """Takes the Backup `nightly` with barman-cloud, into a second store outside the nodes."""
        os.environ["CAIRN_ROOT_ACCESS_KEY_ID"] = os.environ["AWS_ACCESS_KEY_ID"]
        os.environ["CAIRN_ROOT_SECRET_ACCESS_KEY"] = os.environ["AWS_SECRET_ACCESS_KEY"]
        address = f"{CONTROL_PLANE}:9200"
        start("backups", setting("BINARY"), "serve", "--data", STATE / "backups", "--listen", address)
        wait_for("the backup store", lambda: run("curl", "--include", address))
        boto3.client("s3", endpoint_url=f"http://{address}").create_bucket(Bucket="backups")
        key = {
            "accessKeyId": {"name": "cairn-root", "key": "accessKeyID"},
            "secretAccessKey": {"name": "cairn-root", "key": "secretAccessKey"},
        }
        store = {"destinationPath": "s3://backups/", "endpointURL": f"http://{address}", "s3Credentials": key}
        backup = {"target": "primary", "barmanObjectStore": store | {"data": {"immediateCheckpoint": True}}}
        values = write(STATE / "backup.json", {"clusters": {"cloudNativePG": {"spec": {"backup": backup}}}})
        run("helm", "upgrade", "cairn", release.CHART, "--reuse-values", "--values", values)
        wait_for("WAL archiving", self.archive_wal)
        apply(resource("postgresql.cnpg.io/v1", "Backup", "nightly", spec={"cluster": {"name": "cairn-catalog"}}))
        kubectl("wait backup/nightly --for=jsonpath={.status.phase}=completed --timeout=5m")
        wait_for("the backup's WAL", self.archive_wal)

    def archive_wal(self) -> bool:
        """Ends the current WAL segment, and returns whether it soon reaches the backup store."""
        query = "SELECT pg_walfile_name(pg_switch_wal())"
        segment = kubectl(f"exec {primary()['metadata']['name']} -- psql -Atc", query).strip()
        backups = boto3.client("s3", endpoint_url=f"http://{CONTROL_PLANE}:9200")
        return wait_for(segment, lambda: segment in str(backups.list_objects_v2(Bucket="backups")), 20)

    def test_restore(self) -> None:
        page = "how-to/restore-on-kubernetes.md"
        self.write("before-the-backup")
        self.back_up()
        self.write("after-the-backup")
        documented(page, "stop the gateways")
        documented(page, "restore")
        kubectl("wait --for=condition=Ready clusters.postgresql.cnpg.io/catalog-2 --timeout=10m")
        documented(page, "start the gateways")
        wait_for("the takeover", lambda: admin("catalog restored"))
        release.wait_until_ready()
        self.assertEqual(self.s3.get_object(Bucket=BUCKET, Key="before-the-backup")["Body"].read(), bytes(40_000))
        report(admin("audit"))
        review = re.search(r"cairn admin (catalog reviewed[^`\n]*)", admin("catalog status"))
        self.assertIsNotNone(review, "garbage collection is not paused")
        report(admin(review[1]))
        kubectl("delete clusters.postgresql.cnpg.io cairn-catalog")
        with self.under_load("serve from the restored catalog"):
            self.write()
