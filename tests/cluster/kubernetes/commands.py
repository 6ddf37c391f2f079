"""The cluster's layout, and helpers that run programs in it."""

import json
import os
import re
import shutil
import subprocess
import time
from pathlib import Path
from typing import Any

from harness import CommandError

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parents[2]
# Only the cluster's own mount namespaces have these directories.
STATE = Path("/run/cluster")
LOGS = Path("/run/cluster-logs")
KUBECONFIG = STATE / "kubeconfig"

# Each node has the name of its zone.
ZONES = ["geneva", "gland", "lucerne"]
CONTROL_PLANE = "10.200.0.1"
POD_RANGE = "10.244.0.0/16"
SERVICE_RANGE = "10.96.0.0/16"
NAMESPACE = "storage"
# The usual limit of a wait. Three nodes share the cores of one machine.
WAIT_SECONDS = 420


def run(*command: str | Path, stdin: str = "") -> str:
    """Returns a program's standard output."""
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=900)
    if result.returncode:
        raise CommandError(f"{' '.join(map(str, command))} exited with {result.returncode}: {result.stderr}{result.stdout}")
    return result.stdout


def shell(script: str) -> str:
    return run("sh", "-ec", script)


def program(name: str) -> Path:
    path = shutil.which(name)
    if not path:
        raise CommandError(f"{name} is not on PATH; start the cluster with `cargo xtask kubernetes`")
    return Path(path)


def start(name: str, *command: str | Path) -> subprocess.Popen[bytes]:
    """Starts a daemon with its output in NAME.log. It ends with its PID namespace at the latest."""
    with (LOGS / f"{name}.log").open("ab") as log:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0)


def kubectl(arguments: str, *more: str) -> str:
    return run("kubectl", *arguments.split(), *more)


def get(arguments: str) -> Any:
    return json.loads(kubectl(f"get {arguments} --output=json"))


def resource(api_version: str, kind: str, name: str, **fields: Any) -> dict[str, Any]:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def apply(*resources: dict[str, Any], namespace: str = NAMESPACE) -> str:
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": resources})
    return run("kubectl", "apply", "--server-side", "--namespace", namespace, "--filename=-", stdin=manifest)


def is_ready(item: Any) -> bool:
    """Whether a pod, node or custom resource has the condition Ready and is not being deleted."""
    conditions = {condition["type"]: condition["status"] for condition in item.get("status", {}).get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in item["metadata"]


def write(path: Path, content: Any) -> Path:
    """Writes text, or anything else as JSON."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return path


def setting(name: str) -> Path:
    """A path that xtask passes in a variable."""
    return Path(os.environ[f"CAIRN_TEST_{name}"])


def marked_block(page: str, block: str) -> str:
    """The commands of a marked block of a page in docs."""
    found = re.search(f"<!-- run: {block} -->\n```sh\n(.*?)```", (REPOSITORY / "docs" / page).read_text(), re.DOTALL)
    assert found, f"{page} has no block {block!r}"
    return found[1]


def report(message: str) -> None:
    print(time.strftime("%H:%M:%S"), message, flush=True)
