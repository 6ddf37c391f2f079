"""Prints the Bucket resource's fields and conditions, the Secrets of a Bucket, and the operator's metrics.

Usage: operator_names.py KUBECTL

The environment names a Kubernetes API server and has the operator's options.
"""

import base64
import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness import eventually, http_get
from names import BINARY, cairn, document_fields, metrics, released, report, schema_fields

RESOURCE = "buckets.apps.cozystack.io"
POD_NAME = "operator-pod"

# Each Bucket, and the condition and reason that it must reach.
BUCKETS = {
    "example": ({"users": {"user": {"readonly": True}}}, "Ready", "Available"),
    "full": ({"quota": {"objects": 0}}, "QuotaExceeded", "Full"),
    "pooled": ({"storagePool": "missing"}, "Stalled", "UnknownStoragePool"),
    "taken": ({}, "CredentialsReady", "SecretNameConflict"),
}


def kubectl(arguments: str, manifest: str | None = None) -> str:
    return subprocess.run([sys.argv[1], *arguments.split()], input=manifest, stdout=subprocess.PIPE, text=True, check=True).stdout


def items(resource: str) -> dict[str, Any]:
    return {item["metadata"]["name"]: item for item in json.loads(kubectl(f"get {resource} --output json"))["items"]}


def definition_names() -> Iterator[str]:
    spec = items("customresourcedefinitions")[RESOURCE]["spec"]
    for version in filter(lambda version: version["served"], spec["versions"]):
        prefix = f"{spec['group']}/{version['name']} {spec['names']['kind']}"
        yield from (f"{prefix} {field}" for field in schema_fields(version["schema"]["openAPIV3Schema"], None))
        yield from (f"{prefix} column {column['name']}" for column in version["additionalPrinterColumns"])


def conditions() -> set[tuple[str, str, str]]:
    return {
        (name, condition["type"], condition["reason"])
        for name, bucket in items(RESOURCE).items()
        for condition in bucket.get("status", {}).get("conditions", [])
    }


def secret_names(name: str, secret: Any) -> Iterator[str]:
    for kind in ("labels", "annotations"):
        yield from (f"{name} {kind} {key}" for key in secret["metadata"].get(kind, {}))
    for key, encoded in secret["data"].items():
        yield f"{name} data {key}"
        if (value := base64.b64decode(encoded)).startswith(b"{"):
            yield from (f"{name} data {key} {field}" for field in document_fields(json.loads(value)))


@contextlib.contextmanager
def running_operator(variables: dict[str, str]) -> Iterator[None]:
    """The operator's log goes to the suite's."""
    with subprocess.Popen([BINARY, "operator"], env=variables, stdout=sys.stderr) as process:
        try:
            yield
        finally:
            process.kill()


def main() -> None:
    kubectl("apply --server-side --filename -", cairn("crd").stdout)
    kubectl(f"wait --for condition=Established customresourcedefinition/{RESOURCE}")
    report("resource", definition_names())

    kubectl("create secret generic taken-credentials")
    annotations = {"apps.cozystack.io/rotate-credentials": "1"}
    kind = {"apiVersion": "apps.cozystack.io/v1alpha1", "kind": "Bucket"}
    buckets = [
        {**kind, "metadata": {"name": name, "annotations": annotations}, "spec": spec} for name, (spec, _, _) in BUCKETS.items()
    ]
    kubectl("create --filename -", json.dumps({"apiVersion": "v1", "kind": "List", "items": buckets}))
    variables = {name: value for name, value in os.environ.items() if not name.startswith("CAIRN_TEST_")}
    with running_operator({**variables, "POD_NAME": POD_NAME}):
        expected = {(name, condition, reason) for name, (_, condition, reason) in BUCKETS.items()}
        eventually(f"the Buckets have the conditions {expected}", lambda: expected <= conditions(), 60)
        report("condition", (f"{condition} {reason}" for _, condition, reason in conditions()))
        report("finalizer", items(RESOURCE)["example"]["metadata"]["finalizers"])
        for name, secret in items("secrets").items():
            report("secret", secret_names(name, secret) if "example" in name else ())
        for name, lease in items("leases").items():
            report("lease", [name])
            report("variable", ["operator POD_NAME"] if lease["spec"]["holderIdentity"].startswith(POD_NAME) else [])
        address = os.environ["CAIRN_OPERATOR_LISTEN"]
        eventually("a reconciliation is counted", lambda: 'outcome="Done"' in http_get(f"http://{address}/metrics"), 60)
        # Which failures have been counted by now is a matter of timing.
        report("metric", (name for name in metrics(address) if "outcome=" not in name or "outcome=Done" in name))

    # Other reasons take a fault or a race to provoke, so this only checks that the binary contains them.
    binary = Path(BINARY).read_bytes()
    report("condition-reason", (reason for reason in released("condition-reason") if reason.encode() in binary))


if __name__ == "__main__":
    main()
