"""The base of the scenarios on three nodes: a load balancer, clients, and checks of the store afterwards."""

import contextlib
import json
import os
import re
import subprocess
import sys
import time
import unittest
from collections.abc import Iterator
from typing import Any

import boto3
import release
from client import BUCKET
from commands import (
    CONTROL_PLANE,
    HERE,
    LOGS,
    NAMESPACE,
    REPOSITORY,
    STATE,
    ZONES,
    apply,
    get,
    kubectl,
    report,
    resource,
    run,
    shell,
    start,
    wait_for,
    write,
)
from node import Node

BALANCER = f"http://{CONTROL_PLANE}:9000"
# Like an Ingress controller, it follows the Service's endpoints. It also checks them, because Kubernetes keeps the endpoints
# of a lost node for about 50 s.
HAPROXY = f"""
global
    maxconn 256
resolvers cluster
    nameserver coredns {CONTROL_PLANE}:53
listen s3
    bind {CONTROL_PLANE}:9000
    timeout connect 500ms
    timeout check 1s
    timeout client 150s
    timeout server 150s
    retries 3
    option redispatch 1
    option httpchk GET /readyz
    default-server check port 9001 inter 500ms fall 3 rise 2 on-marked-down shutdown-sessions
    server-template gateway 8 gateways.{NAMESPACE}.svc.cluster.local:9000 resolvers cluster init-addr none
"""


def admin(command: str) -> str:
    return kubectl(f"exec deployment/cairn-geneva -- cairn admin {command}")


def documented(page: str, block: str, variables: str = "") -> None:
    """Runs a marked block of a page in docs."""
    found = re.search(f"<!-- run: {block} -->\n```sh\n(.*?)```", (REPOSITORY / "docs" / page).read_text(), re.DOTALL)
    assert found, f"{page} has no block {block!r}"
    shell(f"cd {STATE}; RELEASE=cairn NAMESPACE={NAMESPACE} CHART={release.CHART} {variables}\n{found[1]}")


def primary() -> Any:
    """The pod of the catalog's primary."""
    return get(f"pod/{get('clusters')['items'][0]['status']['currentPrimary']}")


def node_of(pod: Any) -> Node:
    return Node(pod["spec"]["nodeName"])


def timeline() -> int:
    return int(get("clusters")["items"][0]["status"]["timelineID"])


def node_of_cloudnativepg_leader() -> Node:
    holder = get("leases --namespace=cnpg-system")["items"][0]["spec"]["holderIdentity"]
    return node_of(get(f"pod/{holder.split('_')[0]} --namespace=cnpg-system"))


def node_other_than(node: Node) -> Node:
    return next(other for other in map(Node, ZONES) if other != node)


def failover_record() -> dict[str, str]:
    return dict(get("configmap/cairn-catalog-failover").get("data") or {})


def switch_over(node: Node) -> None:
    """Makes the instance on this node the primary, as `kubectl cnpg promote` does."""
    if node_of(primary()) != node:
        pod = get(f"pods --selector=cnpg.io/podRole=instance --field-selector=spec.nodeName={node.name}")["items"][0]
        status = {"targetPrimary": pod["metadata"]["name"], "phase": "Switchover in progress"}
        kubectl("patch clusters/cairn-catalog --subresource=status --type=merge --patch", json.dumps({"status": status}))
        wait_for("the switchover", lambda: node_of(primary()) == node)
        wait_for("a healthy Cluster", lambda: get("clusters/cairn-catalog")["status"]["phase"] == "Cluster in healthy state")
        release.wait_until_ready()


class Scenario(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        selector = get("service/cairn")["spec"]["selector"]
        apply(resource("v1", "Service", "gateways", spec={"clusterIP": "None", "selector": selector, "ports": [{"port": 9000}]}))
        cls.addClassCleanup(start("haproxy", "haproxy", "-db", "-f", write(STATE / "haproxy.cfg", HAPROXY)).kill)
        wait_for("the load balancer", lambda: run("curl", "--include", BALANCER))
        key = release.secret("cairn-root")
        os.environ.update(AWS_ACCESS_KEY_ID=key["accessKeyID"], AWS_SECRET_ACCESS_KEY=key["secretAccessKey"])
        cls.s3 = boto3.client("s3", endpoint_url=BALANCER)
        with contextlib.suppress(cls.s3.exceptions.BucketAlreadyOwnedByYou):
            cls.s3.create_bucket(Bucket=BUCKET)

    def setUp(self) -> None:
        release.wait_until_ready()

    def write(self, key: str = "probe") -> None:
        """Returns once the store has accepted a write."""
        self.s3.put_object(Bucket=BUCKET, Key=key, Body=bytes(40_000))

    @contextlib.contextmanager
    def history(self, name: str, flood_threads: int = 0) -> Iterator[None]:
        """Runs the lab's client through the balancer and each gateway. xtask checks that the saved history is linearizable."""
        gateways = [f"http://{pod['status']['podIP']}:9000" for pod in get(f"pods --selector={release.GATEWAYS}")["items"]]
        marker, path = STATE / "running", LOGS / f"history-{time.time_ns()}.json"
        command = [sys.executable, str(REPOSITORY / "tests/lab/continuity.py"), str(marker), str(flood_threads), *gateways]
        environment = os.environ | {"AWS_ENDPOINT_URL": BALANCER}
        with path.open("w") as output, subprocess.Popen(command, stdout=output, env=environment) as process:
            try:
                wait_for("the clients", marker.exists)
                yield
            finally:
                marker.unlink(missing_ok=True)
        self.assertEqual(process.returncode, 0, "an acknowledged write is not readable")
        result = json.loads(path.read_text())
        report(f"measured: {name}; balancer: longest {result['pauses']} s, failed: {result['failures']}")
        if not flood_threads:
            self.assertEqual(result["failures"], [])

    @contextlib.contextmanager
    def under_load(self, name: str, avoiding: Node | None = None) -> Iterator[None]:
        """Runs clients through the balancer, and through the Service on two nodes that stay up.

        A lost write or a failed request fails the scenario. Pauses depend on the machine, so they are only reported.
        """
        nodes = [node for node in map(Node, ZONES) if node != avoiding][:2]
        client = [sys.executable, str(HERE / "client.py"), f"http://{get('service/cairn')['spec']['clusterIP']}"]
        failures = []
        with self.history(name), contextlib.ExitStack() as stack:
            clients = {}
            for node in nodes:
                command = ["nsenter", "--net", f"--target={node.pid}", *client]
                clients[node] = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
                self.assertEqual(clients[node].stdout.readline(), b"started\n")
            time.sleep(3)
            report(name)
            yield
            release.wait_until_ready()
            for node, process in clients.items():
                output, _ = process.communicate()
                self.assertEqual(process.returncode, 0, "an acknowledged write is not readable")
                for operation, result in json.loads(output).items():
                    summary = "longest {pause:.1f} s, {requests} requests, {retries} retries, failed: {failures}".format(**result)
                    report(f"measured: {name}; Service in {node.name}; {operation}: {summary}")
                    failures += result["failures"]
        self.assertEqual(failures, [])
        self.assertFalse(json.loads(admin("--json catalog status"))["mayLack"], "the catalog may have lost commits (P5)")
