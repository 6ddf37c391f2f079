"""Renders the chart with Helm, without a cluster."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import yaml

REPOSITORY = Path(__file__).parents[3]
CHART = REPOSITORY / "charts/cairn"
# Argo CD passes the cluster's APIs to `helm template`.
ARGO_CD = "--api-versions=postgresql.cnpg.io/v1,barmancloud.cnpg.io/v1"

Resource = dict[str, Any]


class RefusedError(Exception):
    """Helm has refused the values."""


def example(name: str) -> str:
    return f"--values={CHART}/ci/{name}-values.yaml"


def manifest(*options: str, values: dict[str, Any] | None = None, chart: Path = CHART) -> str:
    command = [os.environ["CAIRN_TEST_HELM"], "template", "cairn", str(chart), "--kube-version=1.34.0", *options, "--values=-"]
    result = subprocess.run(command, input=json.dumps(values or {}), capture_output=True, text=True)
    if result.returncode:
        raise RefusedError(result.stderr)
    return result.stdout


def render(*options: str, values: dict[str, Any] | None = None, chart: Path = CHART) -> dict[str, Resource]:
    """Returns the resources by `KIND/NAME`."""
    resources = filter(None, yaml.load_all(manifest(*options, values=values, chart=chart), yaml.CSafeLoader))
    return {f"{resource['kind']}/{resource['metadata']['name']}": resource for resource in resources}


def pods(resources: dict[str, Resource]) -> dict[str, Resource]:
    """Returns the pod template of every workload, so that the tests cover a new one too."""
    templates = {}
    for resource in resources.values():
        spec = resource.get("spec", {})
        if template := spec.get("jobTemplate", {}).get("spec", spec).get("template"):
            templates[resource["metadata"]["name"]] = template
    assert templates
    return templates


def containers(pod: Resource) -> list[Resource]:
    return [*pod["spec"].get("initContainers", []), *pod["spec"]["containers"]]


def catalog(resources: dict[str, Resource]) -> Resource:
    """Returns the Cluster's spec."""
    spec: Resource = resources["Cluster/cairn-catalog"]["spec"]
    return spec
