"""Faults and maintenance on three nodes, with the chart's SeaweedFS and the real CloudNativePG operator."""

import contextlib
import os
import re
import shutil
import signal
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import backups
import boto3
import control_plane
import cosi
import release
from botocore.exceptions import ClientError
from client import BUCKET, body
from commands import CONTROL_PLANE, ZONES, CommandError, get, is_ready, kubectl, report, run, wait_for
from node import Node
from scenario import Scenario, admin, documented, node_of, node_of_cloudnativepg_leader, primary, switch_over, timeline

RESTORE = "how-to/restore-on-kubernetes.md"
OVERLOAD_SECONDS = 300
OVERLOAD_THREADS = 256


def catalog_volumes() -> list[Path]:
    claims = get("pvc --selector=cnpg.io/cluster=cairn-catalog")["items"]
    names = (claim["spec"]["volumeName"].split("-") for claim in claims)
    return [Node(node).disk / f"volume-{number}" for node, number in names]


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

    def test_cosi(self) -> None:
        def clients(access: Any) -> list[Any]:
            """One client for each gateway."""
            key = access["credentials"]["s3"]["secrets"]
            session = boto3.Session(key["accessKeyID"], key["accessSecretKey"], region_name=key["region"])
            pods = get(f"pods --selector={release.GATEWAYS}")["items"]
            return [session.client("s3", endpoint_url=f"http://{pod['status']['podIP']}:9000") for pod in pods]

        cosi.install()
        bucket_id = cosi.claim("photos")
        photo, content = {"Bucket": bucket_id.split("/")[1], "Key": "photo"}, os.urandom(100_000)
        writer = cosi.grant("photos", bucket_id, "cairn")
        self.assertEqual(writer["credentials"]["s3"]["secrets"]["endpoint"], "http://cairn.storage.svc")
        for s3 in clients(writer):
            s3.put_object(**photo, Body=content)

        # The driver and its keys outlive the catalog's primary and the driver's pod.
        switch_over(next(node for node in map(Node, ZONES) if node != node_of(primary())))
        kubectl("delete pod --selector=app.kubernetes.io/component=cosi")
        release.wait_until_ready()
        reader = cosi.grant("photos", bucket_id, "cairn-readonly")
        for s3 in clients(reader) + clients(writer):
            self.assertEqual(s3.get_object(**photo)["Body"].read(), content)
        for s3 in clients(reader):
            self.assertRaisesRegex(ClientError, "AccessDenied", s3.delete_object, **photo)

        for access in (reader, writer):
            revoked = clients(access)
            cosi.call("RevokeBucketAccess", bucketId=bucket_id, accountId=access["accountId"])
            # R3 allows a gateway this long.
            time.sleep(1)
            for s3 in revoked:
                self.assertRaisesRegex(ClientError, "InvalidAccessKeyId", s3.get_object, **photo)
        kubectl(f"--namespace={cosi.NAMESPACE} delete bucketaccesses,bucketclaims --all")
        cosi.call("DeleteBucket", bucketId=bucket_id)
        self.assertIn(photo["Bucket"], admin("bucket trash"))
        run("helm", "upgrade", "cairn", release.CHART, "--reuse-values", "--set=cosi.enabled=false")

    def write_objects(self, prefix: str, seconds: float) -> dict[str, datetime]:
        """Returns the time at which each object was acknowledged."""
        acknowledged, end = {}, time.monotonic() + seconds
        while time.monotonic() < end:
            key = f"{prefix}/{len(acknowledged):06}"
            self.s3.put_object(Bucket=BUCKET, Key=key, Body=body(key))
            acknowledged[key] = backups.now()
            time.sleep(0.2)
        return acknowledged

    def readable(self, prefix: str) -> set[str]:
        """Returns the listed keys, whose content must be intact."""
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=f"{prefix}/")
        keys = {entry["Key"] for page in pages for entry in page.get("Contents", [])}
        for key in keys:
            self.assertEqual(self.s3.get_object(Bucket=BUCKET, Key=key)["Body"].read(), body(key))
        return keys

    def restore(self, old: str, new: str, point: str = "") -> None:
        started = time.monotonic()
        for block in ("restore", "wait for the recovery", "start the gateways"):
            documented(RESTORE, block, f"OLD={old} NEW={new} TIME={point}")
        wait_for("the takeover", lambda: admin("catalog restored"))
        release.wait_until_ready()
        report(f"measured: restore {old} to {point or 'the latest state'}: {time.monotonic() - started:.0f} s")
        report(admin("audit"))
        review = re.search(r"cairn admin (catalog reviewed[^`\n]*)", admin("catalog status"))
        self.assertIsNotNone(review, "garbage collection is not paused")
        report(admin(review[1]))

    def lose_backups(self, store: Any) -> None:
        """The reported point follows the bucket's content, and the documented commands repair the backup."""

        def keys(directory: str) -> list[str]:
            listing = store.list_objects_v2(Bucket=backups.BUCKET, Prefix=f"cairn/cairn-catalog/{directory}/")
            return [entry["Key"] for entry in listing["Contents"]]

        before = backups.restorable_to()
        for key in keys("wals")[-3:]:
            store.delete_object(Bucket=backups.BUCKET, Key=key)
        wait_for("the gap to be reported", lambda: (point := backups.restorable_to()) is None or point < before, 120)
        for key in keys("base"):
            store.delete_object(Bucket=backups.BUCKET, Key=key)
        wait_for("no restorable point", lambda: backups.restorable_to() is None, 120)
        documented(RESTORE, "take a base backup", "CLUSTER=cairn-catalog")
        backups.wait_until_restorable("a new base backup")

    def lose_bucket(self) -> None:
        """Suspending the backup releases the WAL that an unusable bucket holds back, and resuming it takes a base backup."""

        def unarchived() -> int:
            query = "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'"
            return int(kubectl(f"exec {primary()['metadata']['name']} -- psql -Atc", query))

        upgrade = "helm", "upgrade", "cairn", release.CHART, "--reuse-values", "--set"
        endpoint = "clusters.cloudNativePG.backup.endpoint"
        run(*upgrade, f"{endpoint}=https://{CONTROL_PLANE}:9201")
        wait_for("unarchived WAL", lambda: unarchived() >= 2)
        self.write()
        documented(RESTORE, "suspend the backup")
        wait_for("PostgreSQL to release the WAL", lambda: unarchived() == 0)
        run(*upgrade, f"{endpoint}=https://{backups.ADDRESS},clusters.cloudNativePG.backup.suspend=false")
        backups.wait_until_restorable("the backup is resumed")

    def test_restore(self) -> None:
        self.assertIn("NO BACKUP", run("helm", "get", "notes", "cairn"))
        self.lose_backups(backups.enable())
        self.lose_bucket()
        # The recovery must then follow the WAL to another timeline.
        switch_over(next(node for node in map(Node, ZONES) if node != node_of(primary())))
        backups.wait_until_restorable("a switchover")

        volumes = catalog_volumes()
        self.assertEqual(len(volumes), 3)
        acknowledged = self.write_objects("lost", 100)
        reported, destroyed = backups.restorable_to(), backups.now()
        # Deleting the Cluster first would let PostgreSQL archive its last segment.
        for volume in volumes:
            (volume / "pgdata").rename(volume / "destroyed")
            shutil.rmtree(volume / "destroyed", ignore_errors=True)
        kubectl("delete clusters.postgresql.cnpg.io cairn-catalog")
        kubectl("delete pods --selector=cnpg.io/cluster=cairn-catalog --grace-period=1")
        kubectl("wait --for=delete pvc --selector=cnpg.io/cluster=cairn-catalog --timeout=5m")
        with self.assertRaisesRegex(CommandError, "is gone"):
            run("helm", "upgrade", "cairn", release.CHART, "--reuse-values")
        kubectl("delete backups.postgresql.cnpg.io --all")
        self.restore("cairn-catalog", "catalog-2")
        lost = [acknowledged[key] for key in acknowledged.keys() - self.readable("lost")]
        first_lost = min(lost, default=destroyed)
        seconds = (destroyed - first_lost).total_seconds()
        report(f"measured: {len(lost)} of {len(acknowledged)} objects are lost, those of the last {seconds:.0f} s")
        self.assertLess(seconds, 60)
        self.assertGreater(first_lost, reported)

        # The new Cluster has backups of its own, and the reported point is a valid target.
        before = self.write_objects("before", 2)
        point = backups.wait_until_restorable("a restore")
        self.write_objects("after", 2)
        backups.wait_until_restorable("later writes")
        self.restore("catalog-2", "catalog-3", point.isoformat().replace("+00:00", "Z"))
        self.assertEqual((self.readable("before"), self.readable("after")), (set(before), set()))
        kubectl("delete clusters.postgresql.cnpg.io catalog-2")
        # The guide starts two gateways per zone. Two cores cannot carry the clients of six gateways beside the backup.
        kubectl("scale deployment --replicas=1", *(f"cairn-{zone}" for zone in ZONES))
        wait_for("one gateway per zone", lambda: len(get(f"pods --selector={release.GATEWAYS}")["items"]) == len(ZONES))
        with self.under_load("serve from the restored catalog"):
            self.write()
