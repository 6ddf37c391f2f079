"""Checks SeaweedFS's TLS with curl, and changes an upgraded store over to it."""

import json
import subprocess
from typing import Any

import release
from commands import NAMESPACE, STATE, WAIT_SECONDS, ZONES, get, kubectl, report, run, write
from harness import eventually
from scenario import admin, node_of

SERVERS = "--selector=app.kubernetes.io/component=seaweedfs"


def status_code(pod: Any, scheme: str, port: int, *options: str) -> str:
    """Asks a server from its node. The code is 000 if no HTTP response arrives."""
    host = f"{pod['metadata']['name']}.{pod['spec']['subdomain']}.{NAMESPACE}.svc"
    curl = ["curl", "--silent", "--noproxy", "*", "--max-time", "30", "--output", "/dev/null", "--write-out", "%{http_code}"]
    target = ["--connect-to", f"::{pod['status']['podIP']}:", f"{scheme}://{host}:{port}/healthz"]
    command = ["nsenter", "--net", f"--target={node_of(pod).pid}", *curl, *options, *target]
    return subprocess.run(command, capture_output=True, text=True).stdout


def check_servers() -> None:
    """Every port of every server responds to its zone's certificate, and to nothing else."""
    secrets = {zone: release.secret(f"cairn-{zone}-certificates") for zone in ZONES}
    assert [secret["plain-text"] for secret in secrets.values()] == ["false"] * len(ZONES)
    identities = {zone: str(write(STATE / f"{zone}.pem", secret["gateway.pem"])) for zone, secret in secrets.items()}
    pods = get(f"pods {SERVERS}")["items"]
    assert len(pods) == 2 * len(ZONES)
    for pod in pods:
        zone = pod["metadata"]["labels"]["cairn/zone"]
        trust = "--cacert", str(write(STATE / "zone-ca.crt", secrets[zone]["ca.crt"]))
        foreign = next(file for other, file in identities.items() if other != zone)
        ports = {port["name"]: port["containerPort"] for port in pod["spec"]["containers"][0]["ports"]}
        for port in ports.values():
            where = f"{pod['metadata']['name']}:{port}"
            assert status_code(pod, "https", port, *trust, "--cert", identities[zone]) not in ("", "000"), where
            assert status_code(pod, "https", port, *trust) == "000", f"{where} needs no certificate"
            assert status_code(pod, "https", port, *trust, "--cert", foreign) == "000", f"{where} admits another zone"
        # Go's HTTPS servers answer plain text with 400.
        assert status_code(pod, "http", ports["http"]) in ("000", "400")
        assert status_code(pod, "http", ports["grpc"], "--http2-prior-knowledge") == "000"


def awaiting() -> list[str]:
    return [zone["name"] for zone in json.loads(admin("--json zone status"))["zones"] if zone.get("awaitsTls")]


def evict(zone: str) -> None:
    """Does to the zone's volume server what `kubectl drain` does to each pod."""
    name = f"cairn-{zone}-volume-0"
    eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
    path = f"/api/v1/namespaces/{NAMESPACE}/pods/{name}/eviction"
    run("kubectl", "create", f"--raw={path}", "--filename=-", stdin=eviction)


def start_before_the_gateways(zone: str) -> None:
    """Evicts the zone's volume server, and waits until its servers have TLS and report the older gateways."""
    evict(zone)

    def waiting() -> set[str]:
        events = get("events --field-selector=reason=Unhealthy")["items"]
        return {event["involvedObject"]["name"] for event in events if "no gateway of chart 0.7.0" in event["message"]}

    servers = {f"cairn-{zone}-{role}-0" for role in ("master", "volume")}
    eventually(f"{zone} waits for the gateways", lambda: waiting() == servers, WAIT_SECONDS)


def change_over() -> None:
    """Restarts one zone at a time. In the first, only the volume server is evicted, and the operator does the rest."""
    assert awaiting() == ZONES
    for number, zone in enumerate(ZONES, 1):
        admin("zone wait --timeout 300s")
        servers = f"pods {SERVERS},cairn/zone={zone}"
        old = {pod["metadata"]["uid"] for pod in get(servers)["items"]}
        report(f"restart {zone} with TLS")
        kubectl(f"delete {servers}{',cairn/role=volume' if number == 1 else ''}")

        def is_replaced(servers: str = servers, old: set[str] = old) -> bool:
            return len({pod["metadata"]["uid"] for pod in get(servers)["items"]} - old) == len(old)

        eventually(f"{zone} has new pods", is_replaced, WAIT_SECONDS)
        release.wait_until_ready()
        assert awaiting() == ZONES[number:]
    admin("zone wait --timeout 300s")
    check_servers()
