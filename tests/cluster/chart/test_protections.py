"""A rendering without access to the cluster has the promotion gate and three datacentres, or is refused."""

import json
import tomllib

import pytest
from rendering import ARGO_CD, RefusedError, Resource, catalog, example, pods, render

ZONE = "topology.kubernetes.io/zone"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
LABELLED = {"key": ZONE, "operator": "Exists"}
GETTING_STARTED = "--set=image.repository=example/cairn,mode=clusters,clusters.masterKeySecret=key"


def node_rules(affinity: Resource) -> list[list[Resource]]:
    return [term["matchExpressions"] for term in affinity["nodeAffinity"][REQUIRED]["nodeSelectorTerms"]]


def peers(affinity: Resource, field: str) -> list[tuple[str, str, list[str]]]:
    """The component and the zones of the pods that a pod must, or must not, share a datacentre with."""
    selectors = [term["labelSelector"] for term in affinity.get(field, {}).get(REQUIRED, []) if term["topologyKey"] == ZONE]
    return [
        (selector["matchLabels"]["app.kubernetes.io/component"], rule["operator"], rule["values"])
        for selector in selectors
        for rule in selector["matchExpressions"]
    ]


@pytest.mark.parametrize("options", [[], [ARGO_CD], ["--is-upgrade"]], ids=["template", "argo_cd", "upgrade"])
def test_every_rendering_has_the_gate_and_three_datacentres(options: list[str]) -> None:
    resources = render(GETTING_STARTED, *options)
    for kind in ("ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"):
        # An uninstallation must remove them.
        assert "annotations" not in resources[f"{kind}/default.cairn-promotion-gate"]["metadata"]
    cluster = catalog(resources)
    assert cluster["probes"]["liveness"]["isolationCheck"] == {"enabled": False}
    assert (cluster["affinity"]["topologyKey"], cluster["affinity"]["podAntiAffinityType"]) == (ZONE, "required")
    assert node_rules(cluster["affinity"]) == [[LABELLED]]
    specs = {name: pod["spec"] for name, pod in pods(resources).items()}
    spread = specs["cairn-operator"]["topologySpreadConstraints"][0]
    assert (spread["topologyKey"], spread["whenUnsatisfiable"]) == (ZONE, "DoNotSchedule")
    for zone in ("geneva", "gland", "lucerne"):
        assert peers(specs[f"cairn-{zone}"]["affinity"], "podAffinity") == [("seaweedfs", "In", [zone])]
        for affinity in (specs[f"cairn-{zone}-{role}"]["affinity"] for role in ("master", "volume")):
            assert node_rules(affinity) == [[LABELLED]]
            assert peers(affinity, "podAffinity") == [("seaweedfs", "In", [zone])]
            assert peers(affinity, "podAntiAffinity") == [("seaweedfs", "NotIn", [zone])]
    (check,) = (one for key, one in resources.items() if key.startswith("Job/cairn-check-"))
    assert check["metadata"]["annotations"]["helm.sh/hook"] == "pre-install,pre-upgrade"


def test_a_zone_avoids_the_named_datacentres_on_every_node_that_the_values_allow() -> None:
    own = [{"key": "disks", "operator": "Exists"}, {"key": "spare", "operator": "Exists"}]
    zones = [{"name": "x", "topologyZone": "a", "masters": ["weed:9333"]}, {"name": "y", "topologyZone": "b"}, {"name": "z"}]
    affinity = {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [{"matchExpressions": [rule]} for rule in own]}}}
    found = pods(render(GETTING_STARTED, values={"clusters": {"zones": zones}, "affinity": affinity}))
    avoided = {"key": ZONE, "operator": "NotIn", "values": ["a", "b"]}
    for name in ("cairn-z-master", "cairn-z-volume"):
        assert node_rules(found[name]["spec"]["affinity"]) == [[rule, LABELLED, avoided] for rule in own]
    assert found["cairn-x"]["spec"]["affinity"] == affinity


@pytest.mark.parametrize(
    "options", [[example("trial")], [GETTING_STARTED, "--set=clusters.datacentres=2"]], ids=["trial", "two_datacentres"]
)
def test_a_store_with_fewer_datacentres_needs_no_label_and_keeps_the_gate(options: list[str]) -> None:
    resources = render(*options)
    assert "ValidatingAdmissionPolicy/default.cairn-promotion-gate" in resources
    assert ZONE not in json.dumps([catalog(resources), [pod["spec"].get("affinity") for pod in pods(resources).values()]])
    spread = pods(resources)["cairn-operator"]["spec"]["topologySpreadConstraints"]
    assert [rule["topologyKey"] for rule in spread if rule["whenUnsatisfiable"] == "DoNotSchedule"] == ["kubernetes.io/hostname"]


def test_a_release_with_existing_servers_gets_no_rule_and_no_cluster_wide_hook() -> None:
    resources = render(example("existing"))
    assert not any("affinity" in pod["spec"] for pod in pods(resources).values())
    assert "Role/cairn-check" in resources and "ClusterRole/default-cairn-check" not in resources


@pytest.mark.parametrize(
    ("setting", "remedy"),
    [
        ("clusters.cloudNativePG.promotionGate=false", "remove clusters.cloudNativePG.promotionGate=false"),
        ("clusters.cloudNativePG.earlyFailover=false,clusters.cloudNativePG.witness=false", "earlyFailover=false; .*witness"),
        ("clusters.cloudNativePG.acceptLostWrites=true", "remove clusters.cloudNativePG.acceptLostWrites=true"),
        ("clusters.cloudNativePG.spec.certificates.serverTLSSecret=own", "add the DNS name cairn-catalog-instances"),
        ("clusters.cloudNativePG.spec.instances=5,operator.replicas=1", "spec.instances=3; set operator.replicas=2"),
        ("operator.enabled=false", "set operator.enabled=true"),
        ("clusters.cloudNativePG.spec.affinity.enablePodAntiAffinity=false", "two instances share a datacentre"),
        ("clusters.zones[2].topologyZone=europe-1a", "lucerne would share europe-1a with geneva.*clusters.datacentres"),
        ("clusters.zones[2].topologyZone=,clusters.zones[2].masters={weed:9333}", "set the topologyZone of lucerne"),
    ],
)
def test_values_that_drop_a_protection_are_refused(setting: str, remedy: str) -> None:
    with pytest.raises(RefusedError, match=remedy):
        render(example("clusters"), f"--set={setting}")


EXISTING_POSTGRESQL = "--set=clusters.postgresql.connection=host=db,clusters.postgresql.watchdog=true"


def test_an_existing_postgresql_needs_the_gate_or_a_declaration() -> None:
    with pytest.raises(RefusedError, match=r"has no promotion gate.*patroni\.etcd.*failover=external"):
        render(GETTING_STARTED, EXISTING_POSTGRESQL)
    with pytest.raises(RefusedError, match="own database always has the promotion gate"):
        render(GETTING_STARTED, "--set=clusters.postgresql.failover=external")
    for setting, failover in [
        ("clusters.postgresql.failover=external", "external"),
        ("clusters.postgresql.patroni.etcd={http://etcd:2379}", None),
        ("gateway.environment.CAIRN_POSTGRESQL_REPLICATION=waived", None),
    ]:
        resources = render(GETTING_STARTED, EXISTING_POSTGRESQL, f"--set={setting}")
        configuration = resources["ConfigMap/cairn-gateway"]["data"]["cairn.toml"]
        assert tomllib.loads(configuration)["postgresql"].get("failover") == failover
