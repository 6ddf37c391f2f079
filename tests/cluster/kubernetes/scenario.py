"""The base of the scenarios on three nodes: a load balancer, clients, and checks of the store afterwards."""

import contextlib
import json
import os
import subprocess
import sys
import time
import unittest
from collections.abc import Iterator
from dataclasses import dataclass, field
from math import inf
from typing import Any

import boto3
import release
import timelines
from client import BUCKET
from commands import (
    CONTROL_PLANE,
    HERE,
    LOGS,
    NAMESPACE,
    REPOSITORY,
    STATE,
    WAIT_SECONDS,
    ZONES,
    apply,
    get,
    kubectl,
    marked_block,
    report,
    resource,
    run,
    shell,
    start,
    write,
)
from harness import eventually
from node import Node

BALANCER = f"http://{CONTROL_PLANE}:9000"
# The client that records the history runs while this file exists.
MARKER = STATE / "running"
# Longer than the pause of any failover.
DENSE_SECONDS = 30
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


def with_variables(script: str, variables: str = "") -> str:
    return f"cd {STATE}; RELEASE=cairn NAMESPACE={NAMESPACE} CHART={release.CHART} {variables}\n{script}"


def documented(page: str, block: str, variables: str = "") -> str:
    """Runs a marked block of a page in docs, and returns its output."""
    return shell(with_variables(marked_block(page, block), variables))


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


def psql(pod: Any, *statements: str) -> str:
    commands = [f"--command={statement}" for statement in statements]
    return kubectl(f"exec {pod['metadata']['name']} -c postgres -- psql -qAt -v ON_ERROR_STOP=1 cairn", *commands).strip()


def announce_fault(seconds: float = DENSE_SECONDS) -> None:
    """Makes the history dense from 3 s before the caller's next step, until this long after it."""
    MARKER.write_text(str(time.time() + 3 + seconds))
    time.sleep(3)


def set_target(pod: Any, phase: str) -> None:
    status = {"targetPrimary": pod["metadata"]["name"], "phase": phase}
    kubectl("patch clusters/cairn-catalog --subresource=status --type=merge --patch", json.dumps({"status": status}))


def switch_over(node: Node) -> None:
    """Makes the instance on this node the primary, as `kubectl cnpg promote` does."""
    if node_of(primary()) != node:
        pod = get(f"pods --selector=cnpg.io/podRole=instance --field-selector=spec.nodeName={node.name}")["items"][0]
        set_target(pod, "Switchover in progress")
        eventually("the primary has moved", lambda: node_of(primary()) == node, WAIT_SECONDS)
        eventually(
            "the Cluster is healthy",
            lambda: get("clusters/cairn-catalog")["status"]["phase"] == "Cluster in healthy state",
            WAIT_SECONDS,
        )
        release.wait_until_ready()


def node_of_primary_alone() -> Node:
    """Moves the primary away from CloudNativePG's leader."""
    if node_of(primary()) == (leader := node_of_cloudnativepg_leader()):
        switch_over(node_other_than(leader))
    return node_of(primary())


@dataclass(frozen=True)
class Phase:
    """A part of a scenario, and the longest that a request may take if it ends there, in seconds."""

    name: str
    reads_max: float = inf
    writes_max: float = inf
    start: float = field(default_factory=time.time)

    def judge(self, end: float, clients: dict[Node, Any]) -> list[str]:
        """Reports the pauses and the timeline. Returns the pauses that are too long."""
        slow, excesses = [], []
        for operation, limit in {"get": self.reads_max, "list": self.reads_max, "put": self.writes_max}.items():
            pauses = {}
            for node, results in clients.items():
                requests = [request for request in results[operation]["ends"] if self.start <= request["time"] < end]
                pauses[node.name] = round(max((request["seconds"] for request in requests), default=0), 1)
                for request in sorted(requests, key=lambda request: -request["seconds"])[:3]:
                    if request["seconds"] > 1.5:
                        text = f"{operation} ends after {request['seconds']:.1f} s"
                        slow.append(timelines.Event(request["time"], f"{node.name}/client", text))
            report(f"measured: {self.name}; Service; longest {operation}: {pauses} s")
            if max(pauses.values()) > limit:
                excesses.append(f"{self.name}: {operation} took {pauses} s, and the limit is {limit} s")
        timelines.show(self.start, end, slow)
        return excesses


class Scenario(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        selector = get("service/cairn")["spec"]["selector"]
        apply(resource("v1", "Service", "gateways", spec={"clusterIP": "None", "selector": selector, "ports": [{"port": 9000}]}))
        cls.addClassCleanup(start("haproxy", "haproxy", "-db", "-f", write(STATE / "haproxy.cfg", HAPROXY)).kill)
        eventually("the load balancer responds", lambda: run("curl", "--include", BALANCER), WAIT_SECONDS)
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
        path = LOGS / f"history-{time.time_ns()}.json"
        command = [
            sys.executable,
            str(REPOSITORY / "tests/cluster/lab/continuity.py"),
            str(MARKER),
            str(flood_threads),
            *gateways,
        ]
        # At the lab's rate, this client takes too much CPU time from the nodes. It has that rate only around a fault.
        environment = os.environ | {"AWS_ENDPOINT_URL": BALANCER, "CAIRN_TEST_INTERVAL_SECONDS": "6"}
        with path.open("w") as output, subprocess.Popen(command, stdout=output, env=environment) as process:
            try:
                eventually("the clients have started", MARKER.exists, WAIT_SECONDS)
                announce_fault()
                yield
            finally:
                MARKER.unlink(missing_ok=True)
        self.assertEqual(process.returncode, 0, "an acknowledged write is not readable")
        result = json.loads(path.read_text())
        report(f"measured: {name}; balancer: longest {result['pauses']} s, failed: {result['failures']}")
        if not flood_threads:
            self.assertEqual(result["failures"], [])

    @contextlib.contextmanager
    def under_load(self, name: str, avoiding: Node | None = None, flood_threads: int = 0) -> Iterator[list[Phase]]:
        """Runs clients through the balancer, and through the Service on two nodes that stay up.

        A lost write or a failed request fails the scenario. So does a pause above the limit of a phase that the caller appends.
        """
        nodes = [node for node in map(Node, ZONES) if node != avoiding][:2]
        client = [sys.executable, str(HERE / "client.py"), f"http://{get('service/cairn')['spec']['clusterIP']}"]
        phases: list[Phase] = []
        with contextlib.ExitStack() as stack:
            processes, results = {}, {}
            for node in nodes:
                command = ["nsenter", "--net", f"--target={node.pid}", *client]
                processes[node] = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
                self.assertEqual(processes[node].stdout.readline(), b"started\n")
            whole = Phase(name)
            try:
                with self.history(name, flood_threads):
                    report(name)
                    yield phases
                    release.wait_until_ready()
            finally:
                # The timeline matters most when the scenario has failed.
                for node, process in processes.items():
                    output, _ = process.communicate()
                    self.assertEqual(process.returncode, 0, "an acknowledged write is not readable")
                    results[node] = json.loads(output)
                phases = phases or [whole]
                ends = [*(phase.start for phase in phases[1:]), inf]
                excesses = [excess for phase, end in zip(phases, ends, strict=True) for excess in phase.judge(end, results)]
        every = [result for operations in results.values() for result in operations.values()]
        failures = [failure for result in every for failure in result["failures"]]
        requests, retries = (sum(result[count] for result in every) for count in ("requests", "retries"))
        report(f"measured: {name}; Service: {requests} requests, {retries} retries, failed: {failures}")
        # These clients belong to the tenant that floods, so they can use up their retries.
        self.assertEqual([failure for failure in failures if not (flood_threads and "SlowDown" in failure)], [])
        eventually("the catalog needs no review (P5)", lambda: not json.loads(admin("--json catalog status"))["mayLack"], 60)
        self.assertEqual(excesses, [])
