"""Starts a Kubernetes cluster with Cairn, runs a command in it and removes it. See docs/development/kubernetes.md."""

import argparse
import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import control_plane
import images
import release
import sandbox
from commands import KUBECONFIG, LOGS, REPOSITORY, STATE, ZONES, apply, kubectl, report, resource, setting
from harness import CommandError
from node import Node


def build_images(arguments: argparse.Namespace) -> None:
    images.toolbox()
    images.cairn(setting("BINARY"), "current")
    if arguments.previous:
        images.cairn(arguments.previous, "previous")
    if arguments.nodes > 1:
        images.kubectl()
        images.seaweedfs()
        images.cloudnativepg()
        images.cosi()
        images.postgresql()
        images.barman_cloud()


def bring_up(arguments: argparse.Namespace) -> None:
    report(f"starting the control plane; the logs are in {arguments.logs}")
    with ThreadPoolExecutor() as pool:
        built = pool.submit(build_images, arguments)
        control_plane.start_all()
        built.result()
    provisioning = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    storage = resource("storage.k8s.io/v1", "StorageClass", "local", **provisioning)
    storage["metadata"]["annotations"] = {"storageclass.kubernetes.io/is-default-class": "true"}
    for node in map(Node, ZONES[: arguments.nodes]):
        node.start()
        apply(storage, *node.volumes())
    report("installing the chart")
    if arguments.previous:
        chart = REPOSITORY / f"crates/cairn-operator/fixtures/chart-{arguments.previous_version}.tgz"
        is_ungated = any("test_from_latest" in word for word in arguments.command)
        release.install(arguments.nodes > 1, chart, "previous", *[release.without_gate()] * is_ungated)
    else:
        is_rendered = any(word.endswith("test_rendered") for word in arguments.command)
        release.install(arguments.nodes > 1, release.CHART, "current", is_rendered=is_rendered)
    report("the release `cairn` is ready")


def run_inside(arguments: argparse.Namespace) -> int:
    sandbox.enter("control-plane", {STATE: arguments.state, LOGS: arguments.logs})
    os.environ.update(HOME=str(STATE), TMPDIR=str(STATE), KUBECONFIG=str(KUBECONFIG), AWS_EC2_METADATA_DISABLED="true")
    os.environ["CAIRN_TEST_DIRECTORY"] = str(LOGS)
    code = 1
    try:
        bring_up(arguments)
        if not arguments.command:
            report("this shell has kubectl and helm; `exit` removes the cluster")
        code = sandbox.reap_until(subprocess.Popen(arguments.command or ["bash"]))
    finally:
        if code:
            with contextlib.suppress(CommandError):
                (LOGS / "resources.log").write_text(kubectl("get nodes,pods,events --all-namespaces --output=wide"))
    return code


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=1)
    parser.add_argument("--logs", type=Path, required=True, help="a directory, which is emptied first")
    parser.add_argument("--previous", type=Path, help="install a released chart with this binary")
    parser.add_argument("--previous-version", help="the version of that chart")
    parser.add_argument("--state", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("command", nargs="*")
    arguments = parser.parse_args()
    if arguments.state:
        return run_inside(arguments)
    shutil.rmtree(arguments.logs, ignore_errors=True)
    arguments.logs.mkdir(parents=True)
    state = Path(tempfile.mkdtemp(prefix="cairn-kubernetes-"))
    with sandbox.guard(state):
        command = sandbox.isolated(state.name, sys.executable, __file__, f"--state={state}", *sys.argv[1:])
        return subprocess.call(["setpriv", "--pdeathsig=KILL", *command])


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
