"""Access to one Helm release through kubectl and helm."""

import contextlib
import json
import re
import secrets
import shlex
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

CHART = Path(__file__).resolve().parent.parent
CLUSTERS = "clusters.postgresql.cnpg.io"
OBJECT_STORES = "objectstores.barmancloud.cnpg.io"
FENCE = "cnpg.io/fencedInstances"
GITOPS_ADVICE = "Change the values in Git instead. See docs/operations/recover-kubernetes.md"
POLL_SECONDS = 2
RENEW_SECONDS = 5
# A Lease that has not changed for this long has lost its holder. Watching it needs no synchronized clocks.
EXPIRY_SECONDS = 20


class Failure(Exception):
    """The command cannot continue. The message has the cause and the next step."""


class CommandFailure(Failure):
    """kubectl or helm has failed, which may be temporary."""


def say(text: str = "") -> None:
    print(text, flush=True)


def run(command: list[str], stdin: str = "", seconds: float | None = 180) -> str:
    try:
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=seconds)
    except FileNotFoundError:
        raise Failure(f"{command[0]} is not on PATH. Install it") from None
    except subprocess.TimeoutExpired:
        raise CommandFailure(f"{shlex.join(command)} has not finished in {seconds} s") from None
    if result.returncode:
        raise CommandFailure(re.sub(r"\ncommand terminated with exit code \d+", "", result.stderr).strip())
    return result.stdout


def wait(obstacle: Callable[[], str | None]) -> None:
    """Polls until `obstacle` returns nothing, and prints each new one. A failed call of kubectl is an obstacle too."""
    last = None
    while True:
        try:
            found = obstacle()
        except CommandFailure as failure:
            found = str(failure)
        if not found:
            return
        if found != last:
            say(f"{time.strftime('%X')} Waiting: {found}")
        last = found
        time.sleep(POLL_SECONDS)


def dig(item: Any, *keys: str) -> Any:
    for key in keys:
        item = (item or {}).get(key)
    return item


def name_of(item: Any) -> str:
    return str(item["metadata"]["name"])


def label_of(item: Any, key: str) -> str:
    return dig(item, "metadata", "labels", key) or ""


def is_deleted(item: Any) -> bool:
    return bool(dig(item, "metadata", "deletionTimestamp"))


def condition(item: Any, kind: str) -> Any:
    return next((entry for entry in dig(item, "status", "conditions") or [] if entry["type"] == kind), {})


def is_ready(item: Any) -> bool:
    return condition(item, "Ready").get("status") == "True" and not is_deleted(item)


def is_running(pod: Any) -> bool:
    """Whether a container runs that is not an init container."""
    return not is_deleted(pod) and any(dig(entry, "state", "running") for entry in dig(pod, "status", "containerStatuses") or [])


def is_bootstrapping(pod: Any) -> bool:
    """From CloudNativePG 1.31 on, an init container recovers the backup or clones the primary."""
    statuses = dig(pod, "status", "initContainerStatuses") or []
    return any(entry["name"] == "bootstrap-instance" and dig(entry, "state", "running") for entry in statuses)


def is_unschedulable(pod: Any) -> bool:
    return bool(condition(pod, "PodScheduled").get("reason") == "Unschedulable")


def state_of(pod: Any) -> str:
    """Completes a sentence that starts with the pod's name."""
    if not pod:
        return "has no pod"
    if is_deleted(pod):
        return "is terminating"
    if is_unschedulable(pod):
        return f"cannot be scheduled ({condition(pod, 'PodScheduled').get('message', '').partition(' preemption:')[0]})"
    if is_running(pod):
        return "is ready" if is_ready(pod) else "runs, but is not ready"
    if is_bootstrapping(pod):
        return "receives its copy of the catalog"
    containers = [*(dig(pod, "status", "initContainerStatuses") or []), *(dig(pod, "status", "containerStatuses") or [])]
    reasons = [dig(entry, "state", "waiting", "reason") for entry in containers]
    reason = next((reason for reason in reasons if reason not in (None, "PodInitializing", "ContainerCreating")), None)
    return f"does not start ({reason})" if reason else "has not started"


class Release:
    def __init__(self, release: str, namespace: str, context: str | None) -> None:
        self.release, self.namespace = release, namespace
        # As the template cairn.name.
        self.name = (release if "cairn" in release else f"{release}-cairn")[:40].removesuffix("-")
        self.kubectl_command, self.helm_options = ["kubectl", f"--namespace={namespace}"], [f"--namespace={namespace}"]
        self.suggested_kubectl = shlex.join(self.kubectl_command + ([f"--context={context}"] if context else []))
        # A recovery can take hours, during which another terminal may switch the current context.
        with contextlib.suppress(CommandFailure):
            context = context or run(["kubectl", "config", "current-context"]).strip()
        if context:
            self.kubectl_command.append(f"--context={context}")
            self.helm_options.append(f"--kube-context={context}")
        self.title = f"Release {release} in the namespace {namespace}" + (f" (context {context})" if context else "")
        self.refresh()

    def refresh(self) -> None:
        configuration = dig(self.get("configmap", self.name), "data", "cairn.toml")
        if not configuration:
            raise Failure(f"the namespace {self.namespace} has no release {self.release}. Correct --namespace or --release")
        if "\n[postgresql]" not in configuration:
            raise Failure("the release has `mode: directories`. See docs/operations/recover-kubernetes.md for its recovery")
        found = re.search(r'"host=([a-z0-9-]+)-(rw|instances) port=5432 user=cairn dbname=cairn"', configuration)
        # The Cluster that the gateways are configured for. It may not exist.
        self.cluster = found[1] if found else None

    def require_cluster(self) -> str:
        if not self.cluster:
            raise Failure("the chart does not run this release's PostgreSQL. See docs/operations/clustered-backup.md")
        return self.cluster

    def kubectl(self, *arguments: str, stdin: Any = None, seconds: float | None = 180) -> str:
        text = stdin if isinstance(stdin, str) else json.dumps(stdin) if stdin else ""
        return run([*self.kubectl_command, *arguments], text, seconds)

    def get(self, kind: str, name: str) -> Any:
        """Returns None if the resource does not exist."""
        return json.loads(self.kubectl("get", kind, name, "--ignore-not-found", "--output=json") or "null")

    def find(self, kind: str, selector: str = "") -> list[Any]:
        return list(json.loads(self.kubectl("get", kind, f"--selector={selector}", "--output=json"))["items"])

    def delete(self, *resources: str) -> None:
        self.kubectl("delete", *resources, "--ignore-not-found", "--wait=false")

    def selector(self, component: str) -> str:
        return f"app.kubernetes.io/instance={self.release},app.kubernetes.io/component={component}"

    def metadata(self, name: str) -> dict[str, Any]:
        """Without the label `instance`, by which Argo CD may track resources, and then prune them."""
        return {"name": name, "labels": {"cairn/recovery": self.release}}

    def instances(self, cluster: str) -> list[Any]:
        return self.find("pods", f"cnpg.io/cluster={cluster},cnpg.io/podRole=instance")

    def gateways(self) -> list[Any]:
        pods = self.find("pods", self.selector("gateway"))
        return [pod for pod in pods if dig(pod, "status", "phase") not in ("Succeeded", "Failed")]

    def admin_command(self, avoided_zone: str = "") -> list[str]:
        """kubectl's arguments for `cairn admin`, in a ready gateway if there is one."""
        pods = [pod for pod in self.gateways() if is_running(pod) and label_of(pod, "cairn/zone") != avoided_zone]
        if not pods:
            raise CommandFailure(f"no gateway runs{f' outside the zone {avoided_zone}' if avoided_zone else ''}")
        return ["exec", name_of(max(pods, key=is_ready)), "--container=cairn", "--", "cairn", "admin"]

    def admin(self, *arguments: str, avoided_zone: str = "") -> Any:
        try:
            return json.loads(self.kubectl(*self.admin_command(avoided_zone), "--json", *arguments))
        except CommandFailure as failure:
            with contextlib.suppress(ValueError, KeyError, TypeError, IndexError):
                raise CommandFailure(json.loads(str(failure).splitlines()[-1])["message"]) from None
            raise

    def follow_admin(self, *arguments: str, avoided_zone: str = "") -> bool:
        """Shows the command's output, and returns whether it has succeeded."""
        command = [*self.kubectl_command, *self.admin_command(avoided_zone), *arguments]
        return subprocess.call(command, stdin=subprocess.DEVNULL) == 0

    def helm(self, *arguments: str, stdin: str = "") -> Any:
        return json.loads(run(["helm", *arguments, *self.helm_options, "--output=json"], stdin))

    def values(self) -> Any:
        """The release's values. Fails unless an upgrade with this chart would change nothing but values."""
        if label_of(self.get("configmap", self.name), "helm.toolkit.fluxcd.io/name"):
            raise Failure(f"Flux manages the release, and would revert this command's values. {GITOPS_ADVICE}")
        try:
            metadata = self.helm("get", "metadata", self.release)
        except CommandFailure as failure:
            raise Failure(f"Helm cannot read the release: {failure}. Does Argo CD manage it? {GITOPS_ADVICE}") from None
        (own,) = re.findall(r"^version: *\"?([^\s\"+]+)", (CHART / "Chart.yaml").read_text(), re.MULTILINE)
        if metadata["version"].partition("+")[0] != own:
            raise Failure(
                f"the release runs the chart {metadata['version']}, and this command would upgrade it to {own}. "
                "Use the command and the manual of the release's own chart"
            )
        if metadata["status"].startswith("pending"):
            raise Failure(
                "Helm is changing the release. Repeat the command when it has finished. If Helm was killed, first run:\n"
                f"  {self.suggested_kubectl} delete secret sh.helm.release.v1.{self.release}.v{metadata['revision']}"
            )
        return self.helm("get", "values", self.release, "--all")

    def upgrade_arguments(self, settings: list[str]) -> list[str]:
        return ["upgrade", self.release, str(CHART), "--reuse-values", "--values=-", *(f"--set={entry}" for entry in settings)]

    def rehearse(self, values: Any, settings: list[str]) -> str:
        """Runs the chart's checks, and returns the manifests."""
        return str(self.helm(*self.upgrade_arguments(settings), "--dry-run=server", stdin=json.dumps(values))["manifest"])

    def upgrade(self, values: Any, settings: list[str]) -> None:
        command = ["helm", *self.upgrade_arguments(settings), *self.helm_options]
        error = run_to_the_end(command, json.dumps(values))
        if error and re.search(r"Apply failed with \d+ conflict", error):
            say(f"Helm takes back fields that another tool has changed: {error}")
            error = run_to_the_end([*command, "--force-conflicts"], json.dumps(values))
        if error:
            raise Failure(f"{error}\nCorrect that, and repeat the command")


def run_to_the_end(command: list[str], stdin: str) -> str | None:
    """Returns the error, if any. No signal reaches the program, because a killed Helm blocks all later upgrades."""
    with tempfile.TemporaryFile("w+") as source, tempfile.TemporaryFile("w+") as errors:
        source.write(stdin)
        source.seek(0)
        with subprocess.Popen(command, stdin=source, stdout=subprocess.DEVNULL, stderr=errors, start_new_session=True) as process:
            try:
                process.wait()
            except KeyboardInterrupt:
                print("Waiting for Helm to finish.", file=sys.stderr)
                process.wait()
                raise
        errors.seek(0)
        return (errors.read().strip() or f"Helm has exited with {process.returncode}") if process.returncode else None


class Lock:
    """A Lease that keeps two runs of one command apart."""

    def __init__(self, release: Release, command: str) -> None:
        self.release, self.command, self.name = release, command, f"{release.name}-{command}"
        self.holder = f"{socket.gethostname()}/{secrets.token_hex(4)}"

    def acquire(self) -> None:
        metadata = self.release.metadata(self.name)
        lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata}
        seen = self.release.get("lease", self.name)
        if seen:
            say(f"Checking for up to {EXPIRY_SECONDS} s whether an earlier run is still active.")
        deadline = time.monotonic() + EXPIRY_SECONDS
        while seen and time.monotonic() < deadline:
            time.sleep(1)
            before, seen = seen, self.release.get("lease", self.name)
            if seen and seen["metadata"]["resourceVersion"] != before["metadata"]["resourceVersion"]:
                raise Failure(f"{self.command} already runs, as {seen['spec']['holderIdentity']}. Wait for it, or interrupt it")
        if seen:
            metadata["resourceVersion"] = seen["metadata"]["resourceVersion"]
        # Either verb fails if another run was faster.
        verb = "replace" if seen else "create"
        self.release.kubectl(verb, "--filename=-", stdin=lease | {"spec": {"holderIdentity": self.holder}})

    def renew(self) -> None:
        """Call it before each change. Another run takes the Lease if this one was suspended."""
        patch = [
            {"op": "test", "path": "/spec/holderIdentity", "value": self.holder},
            {"op": "add", "path": "/spec/renewTime", "value": time.strftime("%Y-%m-%dT%H:%M:%S.000000Z", time.gmtime())},
        ]
        try:
            self.release.kubectl("patch", "lease", self.name, "--type=json", f"--patch={json.dumps(patch)}", seconds=15)
        except CommandFailure:
            if dig(self.release.get("lease", self.name), "spec", "holderIdentity") == self.holder:
                raise
            raise Failure(f"another run of {self.command} has taken over, so this one stops") from None

    @contextlib.contextmanager
    def held(self) -> Iterator[Lock]:
        self.acquire()
        is_released = threading.Event()

        def keep() -> None:
            while not is_released.wait(RENEW_SECONDS):
                with contextlib.suppress(Failure):
                    self.renew()

        threading.Thread(target=keep, daemon=True).start()
        try:
            yield self
        finally:
            is_released.set()
            with contextlib.suppress(Failure):
                self.renew()
                self.release.delete("lease", self.name)
