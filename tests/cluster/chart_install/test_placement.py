"""A store uses three datacentres unless its values state fewer, and no upgrade strands a pod."""

import json
from collections import defaultdict
from typing import Any

import pytest
from simulated import NAMES, RELEASED, ZONE, ZONES, RefusedError, Release, Resource, node, resource

# Unless a rule prevents it, the scheduler fills the first datacentre.
SIX = [node(f"{name}{number}", name, 10000 if name == "a" else 100) for name in "abc" for number in (1, 2)]
# Six gateways, six pods of SeaweedFS and two of the operator.
PODS = 14
FEWER = "--set=clusters.datacentres=2"


def datacentres(pods: list[Resource]) -> dict[str, list[str]]:
    """Where the scheduler has put each zone and each instance. A node's name starts with its datacentre."""
    found = defaultdict(set)
    for pod in pods:
        labels = pod["metadata"]["labels"]
        if part := labels.get("cairn/zone") or ("cnpg.io/cluster" in labels and pod["metadata"]["name"]):
            found[part].add(pod["spec"]["nodeName"][0])
    return {part: sorted(places) for part, places in found.items()}


def rules(release: Release) -> dict[str, Any]:
    """What decides the nodes of the zones and of PostgreSQL."""
    found = {"catalog": release.items("clusters")[0]["spec"]["affinity"]}
    for workload in release.items("deployments,statefulsets --selector=app.kubernetes.io/component!=operator"):
        spec = workload["spec"]["template"]["spec"]
        found[workload["metadata"]["name"]] = [
            spec.get(field) for field in ("nodeSelector", "affinity", "topologySpreadConstraints")
        ]
    return found


def planned(release: Release, values: dict[str, Any]) -> list[str | None]:
    """The datacentre that the chart chooses for each zone, in a dry run of an installation."""
    planning = release.helm("install", "--dry-run=server", "--take-ownership", "--output=json", values=values)
    manifest = json.loads(planning)["manifest"]
    text = release.kubectl("create --dry-run=client --validate=false --output=jsonpath={@}{'\\n'} --filename=-", stdin=manifest)
    specs = {(one["kind"], one["metadata"]["name"]): one.get("spec") for one in map(json.loads, text.splitlines())}
    selectors = [specs["Deployment", f"cairn-{name}"]["template"]["spec"].get("nodeSelector", {}) for name in NAMES]
    return [selector.get(ZONE) for selector in selectors]


def test_a_new_installation_uses_three_datacentres_and_keeps_them(release: Release) -> None:
    release.set_nodes(*SIX, node("unlabelled", None, 20000))
    release.add_volumes()
    assert "geneva in a, gland in b, lucerne in c" in release.helm("install")
    release.create_instances()
    found = datacentres(release.scheduled_pods(PODS + 3))
    assert [found.pop(name) for name in NAMES] == sorted(found.values()) == [["a"], ["b"], ["c"]]

    before = rules(release)
    # One datacentre is gone, and another would now be the first choice.
    release.set_nodes(*SIX[:4], node("new", "0"))
    release.helm("upgrade")
    assert rules(release) == before
    release.uninstall()
    release.helm("install")
    assert rules(release) == before

    def move(datacentre: str) -> None:
        release.helm(
            "upgrade",
            values={"clusters": {"zones": [*ZONES["clusters"]["zones"][:2], {"name": "lucerne", "topologyZone": datacentre}]}},
        )

    with pytest.raises(RefusedError, match="lucerne would share a with geneva"):
        move("a")
    move("0")
    release.helm("upgrade", "--reset-values")
    moved = rules(release)
    assert {name for name in before if moved[name] != before[name]} == {
        f"cairn-lucerne{end}" for end in ("", "-master", "-volume")
    }
    assert moved["cairn-lucerne-volume"][0] == {ZONE: "0"}


def test_without_lookups_the_scheduler_separates_the_datacentres(release: Release) -> None:
    release.set_nodes(*SIX, node("unlabelled", None, 20000))
    release.add_volumes()
    release.sync()
    release.create_instances()
    before = datacentres(release.scheduled_pods(PODS + 3))
    zones = {name: before[name] for name in NAMES}
    assert sorted(zones.values()) == sorted(before[name] for name in before.keys() - zones) == [["a"], ["b"], ["c"]]
    # A restarted zone finds only its own datacentre free.
    release.kubectl("delete pods --selector=cairn/zone=gland --force")
    assert datacentres(release.scheduled_pods(PODS + 3)) == before

    with pytest.raises(RefusedError, match="the zone geneva and the zone lucerne would share"):
        release.sync(values=zones_with({}, {}, {"topologyZone": before["geneva"][0]}))
    # A sync can be part of a recovery.
    release.set_nodes(*SIX[:3], node("b2", None))
    release.sync()


def test_a_released_store_in_three_datacentres_gets_the_gate_and_stays_there(release: Release) -> None:
    release.add_volumes()
    release.helm("install", values=zones_with(*({"topologyZone": name} for name in "cab")), chart=RELEASED)
    release.create_instances()
    before = datacentres([pod for pod in release.scheduled_pods(PODS + 3) if "cairn/role" in pod["metadata"]["labels"]])
    release.helm("upgrade", "--reuse-values", values=ZONES)
    assert release.items(f"validatingadmissionpolicy {release.namespace}.cairn-promotion-gate")
    release.kubectl("delete replicasets --all")
    for zone in NAMES:
        release.kubectl(f"delete pods --selector=cairn/zone={zone} --force")
        assert datacentres(release.scheduled_pods(PODS + 3))[zone] == before[zone]
    release.helm("upgrade", "--reuse-values")
    assert "cairn-check" not in release.plane.run("helm", "get", "hooks", "cairn", f"--namespace={release.namespace}")


def test_a_released_store_that_shares_a_datacentre_upgrades_only_if_its_values_say_so(release: Release) -> None:
    release.set_nodes(*SIX)
    release.add_volumes()
    release.helm("install", values=ZONES, chart=RELEASED)
    found = datacentres([pod for pod in release.scheduled_pods(PODS) if "cairn/role" in pod["metadata"]["labels"]])
    assert sum("a" in found[name] for name in NAMES) > 1, "the zones do not share a datacentre, so the test shows nothing"
    before = rules(release)

    def generations() -> str:
        return release.kubectl("get deployments,statefulsets,clusters --output=jsonpath={..generation}")

    untouched = generations()
    with pytest.raises(RefusedError):
        release.helm("upgrade", "--reuse-values")
    assert "state their number in clusters.datacentres" in release.check_log()
    with pytest.raises(RefusedError, match=r"state their number in clusters\.datacentres"):
        release.sync(values=ZONES)
    assert generations() == untouched

    assert "fewer than three datacentres" in release.helm("upgrade", "--reuse-values", FEWER)
    # Each of the four Deployments starts a new pod.
    release.scheduled_pods(PODS + 4)
    assert rules(release) == before
    # The claims alone show that the store exists.
    release.uninstall()
    release.kubectl("delete clusters --all")
    assert planned(release, ZONES) == [None] * 3


def test_a_volume_without_a_pod_is_not_stranded(release: Release) -> None:
    required = {"nodeSelectorTerms": [{"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["a"]}]}]}
    volume = {"capacity": {"storage": "1Gi"}, "local": {"path": "/none"}, "nodeAffinity": {"required": required}}
    for name in ("cairn-catalog-1", "cairn-catalog-2"):
        labels, modes = {"cnpg.io/cluster": "cairn-catalog", "cnpg.io/instanceName": name}, {"accessModes": ["ReadWriteOnce"]}
        claim = {"volumeName": f"{release.namespace}-{name}", "resources": {"requests": volume["capacity"]}}
        release.create(
            resource("v1", "PersistentVolume", f"{release.namespace}-{name}", spec=volume | modes),
            resource("v1", "PersistentVolumeClaim", name, labels, spec=claim | modes),
        )
    with pytest.raises(RefusedError, match="cairn-catalog-2 would share the datacentre a"):
        release.sync()


def test_two_labels_are_refused_unless_the_values_state_them(release: Release) -> None:
    release.set_nodes(*SIX[:4], *(node(f"x{number}", None) for number in range(4)))
    release.add_volumes()
    with pytest.raises(RefusedError, match=f"needs three datacentres, but the nodes' label {ZONE} names 2"):
        release.sync()
    assert "fewer than three datacentres" in release.helm("install", FEWER)
    release.create_instances()
    release.scheduled_pods(PODS + 3)
    before = rules(release)
    release.create(*SIX[4:])
    release.helm("upgrade", FEWER)
    assert rules(release) == before


def test_a_new_store_ignores_the_record_of_a_deleted_one(release: Release) -> None:
    release.set_nodes(*SIX[:4])
    record = json.dumps({"zones": dict(zip(NAMES, "abc", strict=True)), "catalog": True})
    release.kubectl("create configmap cairn-placement", f"--from-literal=placement.json={record}")
    release.helm("install", "--take-ownership", "--force-conflicts", FEWER)
    release.helm("upgrade", FEWER)
    assert ZONE not in json.dumps(rules(release))


def term(operator: str, *values: str) -> dict[str, Any]:
    terms = [{"matchExpressions": [{"key": "disks", "operator": operator, "values": values}]}]
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}


def zones_with(*settings: dict[str, Any]) -> dict[str, Any]:
    return {"clusters": {"zones": [{"name": name} | more for name, more in zip(NAMES, settings, strict=True)]}}


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        pytest.param({}, ["b", "gland", "c"], id="name"),
        pytest.param({"tolerations": [{"key": "reserved", "value": "yes"}]}, ["a", "gland", "b"], id="toleration"),
        pytest.param({"gateway": {"tolerations": [{"operator": "Exists"}]}}, ["b", "gland", "c"], id="only_gateways"),
        pytest.param({"clusters": {"seaweedfs": {"nodeSelector": {"disks": "9"}}}}, [None] * 3, id="selector"),
        pytest.param({"affinity": term("Gt", "1")}, [None] * 3, id="affinity"),
        pytest.param({"affinity": term("NotIn", "2")}, ["b", "gland", "c"], id="other_affinity"),
        pytest.param({"clusters": {"cloudNativePG": {"checkControlPlane": False}}}, [None] * 3, id="unchecked"),
        pytest.param(zones_with({}, {}, {"topologyZone": "b"}), ["c", "gland", "b"], id="one_given"),
        pytest.param(zones_with(*({"masters": [f"{name}:9333"]} for name in NAMES)), [None] * 3, id="existing_seaweedfs"),
    ],
)
def test_only_nodes_that_accept_the_pods_count(release: Release, values: dict[str, Any], expected: list[str | None]) -> None:
    release.set_nodes(
        node("tainted", "a", taints=[{"key": "reserved", "value": "yes", "effect": "NoSchedule"}]),
        node(
            "cordoned", "b", labels={"disks": "9"}, taints=[{"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}]
        ),
        node("small", "c", labels={"disks": "1"}),
        node("named", "gland", labels={"disks": "9"}),
    )
    assert planned(release, values) == expected
