"""Gives failed servers empty volumes, and rebuilds them. Each run decides from what it sees, so it needs no record."""

import argparse
import json
from dataclasses import dataclass
from typing import Any

from kube import (
    CLUSTERS,
    FENCE,
    CommandFailure,
    Failure,
    Release,
    dig,
    is_bootstrapping,
    is_deleted,
    is_ready,
    is_running,
    label_of,
    name_of,
    say,
    state_of,
    wait,
)

DATACENTRE = "topology.kubernetes.io/zone"
GUIDE = "docs/operations/recover-kubernetes.md"
# The states in Cairn's preview that a new volume ends.
FAULTS = {"silent": "does not respond", "unverified": "cannot serve its volumes"}


@dataclass
class Loss:
    """What Cairn's preview has counted as lost."""

    # By the name of a volume server's pod.
    states: dict[str, str]
    is_whole_zone: bool = False


@dataclass
class Server:
    """A SeaweedFS server, or a PostgreSQL instance, which has no zone. Its pod may be missing."""

    name: str
    zone: str
    pod: Any
    claims: list[Any]

    @property
    def node(self) -> str:
        return dig(self.pod, "spec", "nodeName") or ""

    @property
    def is_cloning(self) -> bool:
        if not self.pod:
            return any(dig(claim, "metadata", "annotations", "cnpg.io/pvcStatus") == "initializing" for claim in self.claims)
        return is_bootstrapping(self.pod)

    def fault(self, nodes: dict[str, Any], loss: Loss, is_named: bool) -> str | None:
        """Why the server needs a new volume. Only the administrator's choice condemns a server that is merely not ready."""
        if any(map(is_deleted, self.claims)):
            return "has a claim that is being deleted"
        if not any(dig(claim, "spec", "volumeName") for claim in self.claims):
            return None
        if self.node and self.node not in nodes:
            return f"ran on the deleted node {self.node}"
        if self.node and not is_ready(nodes[self.node]):
            raise Failure(
                f"{self.name} is on the node {self.node}, which is not ready, so it may still run. If that node will not return, "
                f"make sure that it is off, and run: kubectl delete node {self.node}"
            )
        # An instance on a working node may be in any datacentre, and may only be restarting.
        if self.is_cloning or (self.node and not self.zone and not is_named):
            return None
        if label_of(self.pod, "cairn/role") == "volume":
            # Cairn has checked only the loss that it has counted. A volume server is also not ready while its master is down.
            if is_running(self.pod):
                return FAULTS.get(loss.states.get(self.name, ""))
            if self.node and self.name not in loss.states and not loss.is_whole_zone:
                raise Failure(
                    f"{self.name} {state_of(self.pod)}, but Cairn has counted none of its volumes as lost. Repeat the command. "
                    f"If the server has never held a volume, see {GUIDE}#without-the-command"
                )
        return state_of(self.pod) if not is_running(self.pod) or (is_named and not is_ready(self.pod)) else None


def servers_of(release: Release) -> list[Server]:
    selector, servers = release.selector("seaweedfs"), []
    pods = {name_of(pod): pod for pod in release.find("pods", selector)}
    claims = {name_of(claim).removeprefix("data-"): claim for claim in release.find("pvc", selector)}
    for name, item in sorted((pods | claims).items()):
        servers.append(Server(name, label_of(item, "cairn/zone"), pods.get(name), [claims[name]] if name in claims else []))
    if release.cluster:
        pods = {name_of(pod): pod for pod in release.instances(release.cluster)}
        volumes = release.find("pvc", f"cnpg.io/cluster={release.cluster}")
        for name in sorted({*pods, *(label_of(claim, "cnpg.io/instanceName") for claim in volumes)}):
            own = [claim for claim in volumes if label_of(claim, "cnpg.io/instanceName") == name]
            servers.append(Server(name, "", pods.get(name), own))
    return servers


def check_instance(release: Release, lost: Server, servers: list[Server], zone: str) -> None:
    """The instance's disk may hold acknowledged commits that the others lack, unless Cairn has verified their primary."""
    refusal = f"{lost.name} may have commits that no other instance has, so nothing was changed"
    cluster = release.get(CLUSTERS, release.require_cluster())
    if lost.name in (dig(cluster, "status", "currentPrimary"), dig(cluster, "status", "targetPrimary")):
        raise Failure(f"{refusal}: it is still the primary. Wait for the failover, or see {GUIDE}#a-datacentre-is-lost")
    is_fenced = {lost.name, "*"} & set(json.loads(dig(cluster, "metadata", "annotations", FENCE) or "[]"))
    if is_fenced or lost.name in (dig(cluster, "status", "divergedInstances") or {}):
        raise Failure(f"{refusal}: it is fenced, or has diverged from the primary. See {GUIDE}#a-standby-does-not-come-back")
    others = [server for server in servers if not server.zone and server is not lost]
    if sum(is_ready(server.pod) for server in others) < max(2, len(others)):
        raise Failure(f"{refusal}: it needs two other instances, and all others must be ready. See {GUIDE}#a-datacentre-is-lost")
    status = release.admin("catalog", "status", avoided_zone=zone)
    if not status.get("primary") or status["mayLack"] or status.get("zonesDiffer"):
        raise Failure(f"{refusal}: the catalog has no verified primary, or awaits review. See `cairn admin catalog status`")


def moved_zones(release: Release, zone: str, datacentre: str | None, nodes: dict[str, Any]) -> Any:
    """The values that move the zone to the datacentre, or None if it stays. Fails unless a node is there."""
    sets = release.find("statefulsets", release.selector("seaweedfs"))
    placed = {label_of(item, "cairn/zone"): dig(item, "spec", "template", "spec", "nodeSelector", DATACENTRE) for item in sets}
    wanted = datacentre or placed[zone]
    if wanted and not any(is_ready(node) and label_of(node, DATACENTRE) == wanted for node in nodes.values()):
        raise Failure(f"no ready node has the label {DATACENTRE}={wanted}. Add nodes, or give their label with --topology-zone")
    if wanted == placed[zone]:
        return None
    for other in (other for other, label in placed.items() if label == wanted):
        raise Failure(f"the zone {other} runs in {wanted}, so one fault would stop two zones. Choose a third datacentre")
    zones = release.values()["clusters"]["zones"]
    values = {"clusters": {"zones": [entry | {"topologyZone": wanted} if entry["name"] == zone else entry for entry in zones]}}
    release.rehearse(values, [])
    say(f"The zone {zone} moves to {wanted}. Set its topologyZone in your values file too, because later upgrades need it.")
    return values


def preview_zone(release: Release, zone: str) -> Loss:
    """Has Cairn check the loss."""
    try:
        preview = release.admin("zone", "replace", zone, "--missing", avoided_zone=zone)
    except CommandFailure as failure:
        advice = f"\nThis command never accepts a loss. See {GUIDE}#without-the-command" if "--accept" in str(failure) else ""
        raise Failure(f"Cairn does not allow the replacement: {failure}{advice}") from None
    if impact := preview.get("impact"):
        degraded = f"{impact['degraded']['chunks']} chunks ({impact['degraded']['bytes']} bytes)"
        say(f"No data becomes unreadable. Until {zone} has recovered, up to {degraded} are under-replicated.")
    return Loss({server["address"].partition(".")[0]: server["state"] for server in preview["servers"]}, preview["wholeZone"])


def discard(release: Release, lost: list[Server], keeps_volumes: bool) -> None:
    claims = [claim for server in lost for claim in server.claims]
    for volume in filter(None, (dig(claim, "spec", "volumeName") for claim in claims if keeps_volumes)):
        if release.get("pv", volume):
            patch = {"spec": {"persistentVolumeReclaimPolicy": "Retain"}}
            release.kubectl("patch", "pv", volume, f"--patch={json.dumps(patch)}")
            say(f"Kept the PersistentVolume {volume}. Delete it and its storage after the recovery.")
    release.delete(*(f"pvc/{name_of(claim)}" for claim in claims), *(f"pod/{server.name}" for server in lost))
    old = {claim["metadata"]["uid"] for claim in claims}

    def obstacle() -> str | None:
        names = [name_of(claim) for claim in release.find("pvc") if claim["metadata"]["uid"] in old]
        return f"Kubernetes deletes the claims {', '.join(names)}" if names else None

    wait(obstacle)


def rebuild_zone(release: Release, zone: str) -> None:
    # A pod that waits for its first volume may still have the node selector of the lost datacentre.
    for server in servers_of(release):
        if server.zone == zone and server.pod and not server.node:
            release.delete("pod", server.name)

    def obstacle() -> str | None:
        stopped = [server for server in servers_of(release) if server.zone == zone and not is_running(server.pod)]
        return "; ".join(f"{server.name} {state_of(server.pod)}" for server in stopped)

    wait(obstacle)
    if not release.follow_admin("zone", "replace", zone, "--missing", "--apply", avoided_zone=zone):
        raise Failure(f"the rebuild of {zone} has not finished. See above, and repeat the command")


def wait_for_instances(release: Release, name: str) -> None:
    def obstacle() -> str | None:
        cluster, pods = release.get(CLUSTERS, name), release.instances(name)
        if is_ready(cluster) and sum(map(is_ready, pods)) >= cluster["spec"]["instances"]:
            return None
        unready = "; ".join(f"{name_of(pod)} {state_of(pod)}" for pod in pods if not is_ready(pod))
        return unready or f"CloudNativePG completes the Cluster {name}"

    wait(obstacle)
    say(f"All instances of {name} are ready.")


def replace(release: Release, servers: list[Server], chosen: list[Server], zone: str, options: argparse.Namespace) -> int:
    say(f"{release.title}.")
    is_named = options.command == "replace-disk"
    nodes = {name_of(node): node for node in release.find("nodes")}
    loss = preview_zone(release, zone) if zone else Loss({})
    faults = {server.name: server.fault(nodes, loss, is_named) for server in chosen}
    lost = [server for server in chosen if faults[server.name]]
    for server in lost:
        if not server.zone:
            check_instance(release, server, servers, zone)
    values = None if is_named else moved_zones(release, zone, options.topology_zone, nodes)
    kept = [server.name for server in chosen if server.zone and server.node and not faults[server.name]]
    if values and kept:
        raise Failure(f"these servers of {zone} have not failed: {', '.join(kept)}. See docs/operations/move-a-zone.md")
    for server in chosen:
        if faults[server.name]:
            say(f"  {server.name} gets an empty volume, because it {faults[server.name]}.")
        elif is_named or server.zone:
            say(f"  {server.name} keeps its volume, which has not failed.")
        elif not is_ready(server.pod) and not server.is_cloning:
            say(f"  {server.name} {state_of(server.pod)}, but keeps its volume. If its disk has failed, use replace-disk.")
    if lost:
        say("The StorageClass may delete the old volumes." if options.delete_volumes else "The old PersistentVolumes are kept.")
    if not options.apply:
        say("Nothing was changed. To proceed, repeat the command with --apply.")
        return 0
    if values:
        release.upgrade(values, [])
    if lost:
        discard(release, lost, not options.delete_volumes)
    if zone:
        rebuild_zone(release, zone)
    if release.cluster and not all(server.zone for server in chosen):
        wait_for_instances(release, release.cluster)
    say("The recovery is complete.")
    return 0


def replace_disk(release: Release, options: argparse.Namespace) -> int:
    servers = servers_of(release)
    names = [server.name for server in servers]
    for name in (name for name in options.pods if name not in names):
        raise Failure(f"{name} is no SeaweedFS server or PostgreSQL instance of the release. These are: {', '.join(names)}")
    chosen = [server for server in servers if server.name in options.pods]
    zones = sorted({server.zone for server in chosen if server.zone})
    if len(zones) > 1:
        raise Failure(f"the pods are in the zones {' and '.join(zones)}. Rebuild one zone at a time")
    return replace(release, servers, chosen, "".join(zones), options)


def replace_zone(release: Release, options: argparse.Namespace) -> int:
    servers = servers_of(release)
    zones = sorted({server.zone for server in servers if server.zone})
    if options.zone not in zones:
        raise Failure(f"the chart runs no SeaweedFS zone {options.zone}. It runs: {', '.join(zones) or 'none'}")
    return replace(release, servers, [server for server in servers if server.zone in (options.zone, "")], options.zone, options)
