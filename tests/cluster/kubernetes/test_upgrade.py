"""`helm upgrade` on three nodes: to a new PostgreSQL, or from the release in the test's name, which xtask installs."""

import contextlib
import json
import threading
from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import backups
import images
import pytest
import release
import zone_tls
from client import BUCKET
from commands import NAMESPACE, REPOSITORY, STATE, WAIT_SECONDS, ZONES, get, is_ready, kubectl, report, run, write
from harness import CommandError, eventually
from node import Node
from restoring import Restoring
from scenario import admin, documented, node_of, node_other_than, primary, switch_over
from test_gate import catalog_status, record
from test_standbys import name, standbys

UPGRADE = "helm", "upgrade", "cairn", release.CHART, "--reuse-values"
VALUES = "clusters.cloudNativePG"
# Takes back what `release.without_gate` has set, apart from the gate itself.
SAFE = f"{VALUES}.acceptLostWrites=false,{VALUES}.{release.ISOLATION_CHECK}=false"


def released_chart() -> Path:
    """The archive of the chart that is installed."""
    version = get("service/cairn")["metadata"]["labels"]["app.kubernetes.io/version"]
    return REPOSITORY / f"crates/cairn-operator/fixtures/chart-{version}.tgz"


def instances() -> set[str]:
    return {pod["metadata"]["uid"] for pod in get("pods --selector=cnpg.io/podRole=instance")["items"]}


def gateway_names() -> set[str]:
    return {name(pod) for pod in get(f"pods --selector={release.GATEWAYS}")["items"]}


def new_gateways(old: set[str]) -> set[str]:
    """Empty until there is one in each zone."""
    new = gateway_names() - old
    return new if len(new) == len(ZONES) else set()


def apply_unchecked(*options: str) -> None:
    """Upgrades as `helm template | kubectl apply` does, so that neither a lookup nor a hook can stop it."""
    values = write(STATE / "installed.json", run("helm", "get", "values", "cairn", "--output=json"))
    rendering = "--no-hooks", "--is-upgrade", f"--namespace={NAMESPACE}", "--kube-version=1.34.0", f"--values={values}"
    manifest = run("helm", "template", "cairn", release.CHART, *rendering, *options)
    run("kubectl", "apply", "--server-side", "--force-conflicts", "--field-manager=helm", "--filename=-", stdin=manifest)


def pod_settings() -> list[object]:
    """The fields of the Cluster that a newer chart may change, at the cost of a restart."""
    spec = get("clusters/cairn-catalog")["spec"]
    return [spec["probes"], spec.get("env"), spec["affinity"]]


@contextlib.contextmanager
def postgresql_starts() -> Iterator[dict[str, set[str]]]:
    """Collects the start times of PostgreSQL on each node. A restart inside a running container shows in no resource."""
    starts: dict[str, set[str]] = defaultdict(set)
    stopped = threading.Event()

    def watch() -> None:
        while not stopped.wait(0.2):
            for node in map(Node, ZONES):
                for file in node.disk.glob("volume-*/pgdata/postmaster.pid"):
                    with contextlib.suppress(FileNotFoundError):
                        starts[node.name].update(file.read_text().splitlines()[2:3])

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield starts
    finally:
        stopped.set()
        thread.join()


def ask(gateway: str, command: str) -> str:
    """The output of a command whose exit status also reflects its findings."""
    try:
        return kubectl(f"exec {gateway} -- cairn {command}")
    except CommandError as error:
        return str(error)


class Upgrade(Restoring):
    @pytest.mark.timeout(2400)
    def test_postgresql(self) -> None:
        """The upgrade needs no review (P5), and the backups of both major versions can be restored."""
        backups.enable()
        # The old archive gets a timeline history, whose name the new version will use again.
        switch_over(node_other_than(node_of(primary())))
        before = self.write_objects("before", 2)
        backups.wait_until_restorable("writes to PostgreSQL 15")
        self.upgrade_postgresql()
        after = self.write_objects("after", 2)
        backups.wait_until_restorable("writes to PostgreSQL 18")
        self.restore("--stop-store")
        self.assertEqual((self.readable("before"), self.readable("after")), (set(before), set(after)))
        earlier = f"{VALUES}.spec.imageName={images.POSTGRESQL},{VALUES}.backup.serverNameSuffix="
        self.restore(f"--stop-store --from cairn-catalog --set {earlier}")
        self.assertEqual((self.readable("before"), self.readable("after")), (set(before), set()))

    def upgrade_postgresql(self) -> None:
        image = images.postgresql_18()
        for node in map(Node, ZONES):
            node.load(image)
        with self.assertRaisesRegex(CommandError, "would overwrite the archived WAL"):
            run(*UPGRADE, f"--set={VALUES}.spec.imageName={images.POSTGRESQL_18}")
        started = backups.now()
        documented("operations/upgrade-kubernetes.md", "upgrade PostgreSQL", f"MAJOR=18 IMAGE={images.POSTGRESQL_18}")
        release.wait_until_ready()
        report(f"measured: upgrade PostgreSQL: {(backups.now() - started).total_seconds():.0f} s")
        self.assertFalse(json.loads(admin("--json catalog status"))["mayLack"], "the catalog awaits review (P5)")

    def test_from_latest(self) -> None:
        """The store starts without the gate, and the upgrade restarts PostgreSQL while the operator creates the first record."""
        # As in a release that began before the gate existed, `auto` leaves it off.
        run("helm", "upgrade", "cairn", released_chart(), "--reuse-values", f"--set={VALUES}.promotionGate=auto")
        self.assertEqual((get("validatingadmissionpolicies")["items"], record()), ([], None))
        self.upgrade("NO BACKUP", f"--set={SAFE}")
        self.assertEqual(record()["excluded"], [None, None])
        eventually("the gate protects the store", lambda: catalog_status()["gate"]["state"] == "protected", 60)
        with self.under_load("the changeover to TLS"):
            zone_tls.change_over()

    def test_from_latest_on_1_30(self) -> None:
        """The upgrade says why it waits, and the store keeps serving. That holds even if no check runs before it."""
        old, settings, gateways = instances(), pod_settings(), gateway_names()
        options = f"--set=image.tag=current,{VALUES}.promotionGate=true,{SAFE}"
        with self.under_load("a refused upgrade"):
            with self.assertRaisesRegex(CommandError, r"needs CloudNativePG 1\.31"):
                run(*UPGRADE, options)
            self.assertEqual(gateway_names(), gateways)
            with self.assertRaisesRegex(CommandError, "immediateShutdownTimeout"):
                apply_unchecked(options)
            for pod in eventually("each zone has a new gateway", lambda: new_gateways(gateways), 120):
                eventually("it says why it waits", lambda pod=pod: "needs CloudNativePG 1.31" in ask(pod, "status"), WAIT_SECONDS)
            self.write()
            self.assertEqual({pod for pod in gateway_names() if is_ready(get(f"pod/{pod}"))}, gateways)
            with self.assertRaisesRegex(CommandError, "has not approved this instance"):
                claim = json.dumps({"spec": {"holderIdentity": name(standbys()[0])}})
                kubectl("patch lease/cairn-catalog --dry-run=server --type=merge --patch", claim)
            zone_tls.start_before_the_gateways(ZONES[0])
            with self.assertRaisesRegex(CommandError, "disruption budget"):
                zone_tls.evict(ZONES[1])
            self.write()
            kubectl(f"rollout undo deployments --selector={release.GATEWAYS}")
            kubectl(f"rollout undo statefulsets {zone_tls.SERVERS}")
            kubectl(f"delete pods {zone_tls.SERVERS},cairn/zone={ZONES[0]}")
        self.assertEqual((instances(), pod_settings(), record()), (old, settings, None))

    def test_from_0_7_0_on_the_plugin(self) -> None:
        """The plugin's backup continues after the upgrade, which creates the SQL functions."""
        backups.install_plugin()
        backups.configure(released_chart(), method="plugin", image=images.BARMAN_CLOUD)
        backups.wait_for_sidecars()
        backups.wait_until_restorable("the backup is configured")
        with postgresql_starts() as starts:
            self.upgrade("backed up to s3://", f"--set={SAFE}")
            kubectl("wait --for=condition=Complete job --selector=app.kubernetes.io/component=functions --timeout=5m")
            backups.wait_until_restorable("the upgrade")
            release.wait_until_ready()
        restarts = [len(starts[zone]) - 1 for zone in ZONES]
        report(f"measured: helm upgrade; restarts of each PostgreSQL instance: {restarts}")
        self.assertLessEqual(set(restarts), {0, 1})
        self.assertNotIn("cloudnativepg.request_rewind", ask("deployment/cairn-geneva", "doctor"))

    def test_from_0_7_0(self) -> None:
        """The release has the built-in backup. A restore from its base backup crosses the move to the plugin."""
        backups.configure(released_chart())
        backups.wait_until_restorable("the built-in backup is configured")
        self.upgrade("stops working with CloudNativePG 1.32", f"--set={SAFE}")
        point = self.move_to_plugin()
        objects = self.etags()
        self.write("after-the-point")
        backups.wait_until_restorable("a later write")
        self.restore(f"--stop-store --time {point.isoformat()}")
        self.assertEqual(self.etags(), objects)

    def etags(self) -> dict[str, str]:
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET)
        return {entry["Key"]: entry["ETag"] for page in pages for entry in page["Contents"]}

    def upgrade(self, warning: str, *options: str) -> None:
        old, settings = instances(), pod_settings()
        with self.under_load("helm upgrade"):
            self.assertIn(warning, run(*UPGRADE, "--set=image.tag=current", *options))
            if pod_settings() != settings:
                eventually("CloudNativePG has replaced every pod", lambda: len(instances() - old) == len(old), WAIT_SECONDS)
                old = instances()
            release.wait_until_ready()
            admin("upgrade finalize-format --apply")
            self.write()
        self.assertEqual(instances(), old, "PostgreSQL was restarted without need")

    def move_to_plugin(self) -> datetime:
        """Returns a restorable point after the move."""
        with self.assertRaisesRegex(CommandError, "lacks the Barman Cloud plugin"):
            documented(backups.GUIDE, "move to the plugin")
        run(*UPGRADE, f"--set=clusters.cloudNativePG.backup.image={images.BARMAN_CLOUD}")
        base = backups.keys("base")
        backups.install_plugin()
        with self.under_load("move to the plugin"):
            documented(backups.GUIDE, "move to the plugin")
            backups.wait_for_sidecars()
        point = backups.wait_until_restorable("the move")
        self.assertEqual(backups.keys("base"), base, "a new base backup would hide a gap")
        return point
