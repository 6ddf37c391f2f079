"""Installs CloudNativePG and the chart as the getting-started guide describes, and inspects the release."""

import base64
import json
import re
import secrets
from pathlib import Path
from typing import Any

import images
from commands import NAMESPACE, REPOSITORY, STATE, ZONES, get, is_ready, kubectl, marked_block, run, setting, shell, write
from harness import eventually

CHART = REPOSITORY / "charts/cairn"
GATEWAYS = "app.kubernetes.io/component=gateway"
ISOLATION_CHECK = "spec.probes.liveness.isolationCheck.enabled"
SMALL = {"requests": {"cpu": "100m", "memory": "128Mi"}}
ONE_NODE = {"image": {"repository": images.CAIRN, "pullPolicy": "Never"}, "gateway": {"replicas": 1, "resources": SMALL}}
THREE_NODES = ONE_NODE | {
    "mode": "clusters",
    "clusters": {
        "masterKeySecret": "cairn-master-key",
        "zones": [{"name": zone, "topologyZone": zone} for zone in ZONES],
        "seaweedfs": {"image": images.SEAWEEDFS, "size": "10Gi", "volumeSizeLimitMB": 100, "resources": SMALL},
        "cloudNativePG": {"resources": SMALL, "spec": {"imageName": images.POSTGRESQL}},
    },
}


def without_gate() -> str:
    """The option with which chart 0.7.0 renders what Argo CD got from it: no gate, and the isolation check."""
    key = "clusters.cloudNativePG"
    return f"--set={key}.promotionGate=false,{key}.{ISOLATION_CHECK}=true,{key}.acceptLostWrites=true"


def install_cloudnativepg() -> None:
    """Applies the release manifest with the local image, and prepares it as documented."""
    manifest = (setting("CLOUDNATIVEPG") / f"cnpg-{images.cloudnativepg_version()}.yaml").read_text()
    manifest = re.sub(r"\S+/cloudnative-pg/cloudnative-pg(?=:\d)", images.CLOUDNATIVEPG, manifest)
    manifest = manifest.replace("imagePullPolicy: Always", "imagePullPolicy: Never")
    run("kubectl", "create", "--filename=-", stdin=manifest.replace("\n  replicas: 1\n", "\n  replicas: 0\n"))
    shell(f"CHART={CHART}\n" + marked_block("operations/kubernetes.md", "prepare CloudNativePG"))
    kubectl("rollout status --namespace=cnpg-system deployment/cnpg-controller-manager --timeout=7m")


def install(is_clustered: bool, chart: Path, tag: str, *more: str, is_rendered: bool = False) -> None:
    if is_clustered:
        install_cloudnativepg()
        key = write(STATE / "master-key", secrets.token_hex(32))
        kubectl(f"create secret generic cairn-master-key --from-file={key}")
    values = write(STATE / "values.json", THREE_NODES if is_clustered else ONE_NODE)
    options = ["cairn", chart, "--values", values, f"--set=image.tag={tag}", *more]
    if is_rendered:
        # As in the guide, no zone names its datacentre.
        apply_rendering(*options, f"--set-json=clusters.zones={json.dumps([{'name': zone} for zone in ZONES])}")
    else:
        run("helm", "install", *options)
    wait_until_ready(is_clustered)


def apply_rendering(*options: str | Path) -> None:
    """Applies the output of `helm template` as Argo CD does: each hook to its end, and then the rest."""
    version = json.loads(kubectl("get --raw /version"))["gitVersion"]
    for part in ("--show-only=templates/check.yaml", "--show-only=templates/secrets.yaml", "--no-hooks"):
        manifest = run("helm", "template", *options, f"--namespace={NAMESPACE}", f"--kube-version={version}", part)
        run("kubectl", "apply", "--server-side", "--filename=-", stdin=manifest)
        if part != "--no-hooks":
            kubectl("wait --for=condition=Complete jobs --all --timeout=5m")


def wait_until_ready(is_clustered: bool = True) -> None:
    """Waits until every rollout has finished and every pod is ready."""

    def is_settled(item: Any) -> bool:
        status = item.get("status", {})
        match item["kind"]:
            case "Deployment" | "StatefulSet":
                is_current = status.get("observedGeneration") == item["metadata"]["generation"]
                return is_current and status.get("readyReplicas", 0) == status.get("replicas", 0) == item["spec"]["replicas"]
            case "Cluster":
                return is_ready(item) and status.get("readyInstances") == item["spec"]["instances"]
        return is_ready(item) or status.get("phase") == "Succeeded"

    kinds = "nodes,pods,deployments,statefulsets" + (",clusters" if is_clustered else "")
    eventually("all pods are ready", lambda: all(map(is_settled, get(f"{kinds} --all-namespaces")["items"])), 900)


def secret(name: str) -> dict[str, str]:
    return {key: base64.b64decode(value).decode() for key, value in get(f"secret/{name}")["data"].items()}
