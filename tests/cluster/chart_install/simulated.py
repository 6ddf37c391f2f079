"""A real Kubernetes control plane on loopback. Its nodes are only objects, so no pod runs but those of the chart's hooks."""

import json
import os
import secrets
import subprocess
from pathlib import Path
from typing import Any

from harness import Sandbox, eventually

REPOSITORY = Path(__file__).parents[3]
CHART = REPOSITORY / "charts/cairn"
RELEASED = REPOSITORY / "crates/cairn-operator/fixtures/chart-0.6.0.tgz"
ZONE = "topology.kubernetes.io/zone"
NAMES = ["geneva", "gland", "lucerne"]
# Released charts have no default zones.
ZONES = {"clusters": {"zones": [{"name": name} for name in NAMES]}}
# Without the node lifecycle controller, the nodes stay ready.
CONTROLLERS = [
    "deployment-controller",
    "replicaset-controller",
    "statefulset-controller",
    "job-controller",
    "garbage-collector-controller",
    "serviceaccount-controller",
    "root-ca-certificate-publisher-controller",
    "persistentvolume-binder-controller",
]
# All that a release needs besides its mode. Several releases cannot own the CRD, and old charts make a certificate slowly.
REQUIRED = "image.repository=example/cairn,clusters.masterKeySecret=key,crd.install=false,admin.tlsSecret=admin"
CHECK = "jobs --selector=app.kubernetes.io/component=check"

Resource = dict[str, Any]


class RefusedError(Exception):
    """Helm or kubectl has failed."""


def resource(api_version: str, kind: str, name: str, labels: dict[str, str] | None = None, **fields: Any) -> Resource:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "labels": labels or {}}, **fields}


def node(name: str, datacentre: str | None, cores: int = 100, labels: dict[str, str] | None = None, **spec: Any) -> Resource:
    """The scheduler prefers the node with the most cores."""
    labels = {"kubernetes.io/hostname": name} | ({ZONE: datacentre} if datacentre else {}) | (labels or {})
    capacity = {"cpu": str(cores), "memory": f"{4 * cores}Gi", "pods": "1000"}
    return resource("v1", "Node", name, labels, spec=spec, status={"capacity": capacity, "allocatable": capacity})


class ControlPlane(Sandbox):
    def __init__(self) -> None:
        super().__init__("kubernetes")
        etcd, peer, port, token = f"http://{self.free_address()}", self.free_address(), self.free_port(), secrets.token_hex(16)
        self.output(f"""
            openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=api -keyout key -out certificate \
              -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1
            echo {token},admin,admin,system:masters > tokens
            kubectl config set-cluster test --server=https://127.0.0.1:{port} --certificate-authority=certificate
            kubectl config set-credentials admin --token={token}
            kubectl config set-context test --cluster=test --user=admin
            kubectl config use-context test
        """)
        self.start(f"""
            etcd --unsafe-no-fsync --data-dir=etcd --listen-client-urls={etcd} --advertise-client-urls={etcd}
            --listen-peer-urls=http://{peer}
        """)
        self.start(f"""
            kube-apiserver --etcd-servers={etcd} --bind-address=127.0.0.1 --secure-port={port} --endpoint-reconciler-type=none
            --tls-cert-file=certificate --tls-private-key-file=key --token-auth-file=tokens --authorization-mode=RBAC
            --service-account-key-file=certificate --service-account-signing-key-file=key --service-account-issuer=test
            --service-cluster-ip-range=10.0.0.0/16 --disable-admission-plugins=TaintNodesByCondition
        """)
        eventually("the API server is ready", lambda: self.shell("kubectl get --raw /readyz").returncode == 0)
        common = "--kubeconfig=.kube/config --leader-elect=false --secure-port=0 --kube-api-qps=500 --kube-api-burst=500"
        self.start(f"kube-controller-manager {common} --root-ca-file=certificate --controllers={','.join(CONTROLLERS)}")
        self.start(f"kube-scheduler {common}")
        self.spawn("hooks", [Path(__file__).with_name("run-hooks.sh")])
        self.run("kubectl", "create", "--filename", os.environ["CAIRN_TEST_CLOUDNATIVEPG"])
        # `kubectl wait` fails for a CRD that has no conditions yet.
        eventually("the CRDs are served", lambda: self.shell("kubectl get clusters,scheduledbackups").returncode == 0)

    def start(self, command: str) -> None:
        self.spawn(command.split()[0], command.split(), {"GOGC": "400"})

    def run(self, *command: str | Path, stdin: str = "") -> str:
        place = {"cwd": self.directory, "env": self.environment | {"GOGC": "400"}}
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=300, **place)
        if result.returncode:
            raise RefusedError(result.stderr)
        return result.stdout


class Release:
    """The release `cairn` in a new namespace, on one node in each of three datacentres."""

    def __init__(self, plane: ControlPlane) -> None:
        self.plane, self.namespace = plane, f"test-{secrets.token_hex(4)}"
        self.kubectl(f"create namespace {self.namespace}")
        self.set_nodes(*(node(name, name) for name in "abc"))

    def kubectl(self, arguments: str, *more: str, stdin: str = "") -> str:
        return self.plane.run("kubectl", f"--namespace={self.namespace}", *arguments.split(), *more, stdin=stdin)

    def items(self, arguments: str) -> list[Resource]:
        found = json.loads(self.kubectl(f"get {arguments} --output=json"))
        return list(found.get("items", [found]))

    def create(self, *resources: Resource) -> None:
        manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": resources})
        self.kubectl("create --validate=false --filename=-", stdin=manifest)

    def set_nodes(self, *nodes: Resource) -> None:
        self.kubectl("delete nodes --all --wait=false")
        self.create(*nodes)

    def add_volumes(self) -> None:
        """One for each pod of SeaweedFS. Any node can mount them, so only the chart's rules place the pods."""
        driver = {"driver": "none", "volumeHandle": "none"}
        spec = {"capacity": {"storage": "1Ti"}, "accessModes": ["ReadWriteOnce"], "csi": driver}
        names = [f"data-cairn-{zone}-{role}-0" for zone in NAMES for role in ("master", "volume")]
        # Without the reference, the claims of an earlier test would take them.
        specs = {name: spec | {"claimRef": {"namespace": self.namespace, "name": name}} for name in names}
        self.create(*(resource("v1", "PersistentVolume", f"{self.namespace}-{name}", spec=specs[name]) for name in names))

    def helm(self, command: str, *options: str, values: Any = None, chart: Path = CHART) -> str:
        """Uses `mode: clusters`. The values are a dictionary or YAML."""
        text = values if isinstance(values, str) else json.dumps(values or {})
        common = [f"--namespace={self.namespace}", f"--set=mode=clusters,{REQUIRED}", "--values=-"]
        return self.plane.run("helm", command, "cairn", chart, *common, *options, stdin=text)

    def sync(self, *options: str, values: Any = None) -> None:
        """Does what Argo CD does: renders without lookups, and applies the manifests only if the check has passed."""
        options = ("--api-versions=postgresql.cnpg.io/v1", "--kube-version=1.34.0", *options)
        apply = "apply --server-side --force-conflicts --field-manager=helm --filename=-"
        self.kubectl(f"delete {CHECK}")
        self.kubectl(apply, stdin=self.helm("template", *options, "--show-only=templates/check.yaml", values=values))
        outcome = "--output=jsonpath={.items[*].status.conditions[*].type}"
        if "Success" not in eventually("the check has ended", lambda: self.kubectl(f"get {CHECK} {outcome}"), 60):
            raise RefusedError(self.check_log())
        self.kubectl(apply, stdin=self.helm("template", *options, "--no-hooks", values=values))

    def check_log(self) -> str:
        """Without a kubelet, Helm cannot show it."""
        return (self.plane.directory / f".kube/{self.namespace}.cairn-check.log").read_text()

    def uninstall(self) -> None:
        self.plane.run("helm", "uninstall", "cairn", f"--namespace={self.namespace}")

    def scheduled_pods(self, count: int) -> list[Resource]:
        """Waits until there are at least this many pods, and each has a node."""

        def pods() -> list[Resource]:
            found = self.items("pods --selector=!job-name")
            return found if len(found) >= count and all(pod["spec"].get("nodeName") for pod in found) else []

        return eventually(f"{count} pods are scheduled in {self.namespace}", pods, 60, interval_max=1)

    def create_instances(self) -> None:
        """CloudNativePG does not run. These pods have the scheduling rules that it derives from the Cluster."""
        (cluster,) = self.items("clusters")
        rules, labels = cluster["spec"]["affinity"], {"cnpg.io/cluster": "cairn-catalog"}
        assert rules["podAntiAffinityType"] == "required"
        term = {"topologyKey": rules["topologyKey"], "labelSelector": {"matchLabels": labels}}
        affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
        container = {"name": "postgres", "image": "none", "resources": cluster["spec"]["resources"]}
        spec = {"affinity": affinity | {"nodeAffinity": rules.get("nodeAffinity")}, "containers": [container]}
        names = [f"cairn-catalog-{number}" for number in range(cluster["spec"]["instances"])]
        eventually("the namespace has its service account", lambda: self.kubectl("get serviceaccount default --ignore-not-found"))
        self.create(*(resource("v1", "Pod", name, labels | {"cnpg.io/instanceName": name}, spec=spec) for name in names))
