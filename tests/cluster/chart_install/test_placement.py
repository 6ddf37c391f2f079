"""A new installation uses three datacentres, and nothing else changes where pods may run."""

import json
from collections import defaultdict
from typing import Any

import pytest
from simulated import NAMES, RELEASED, ZONE, ZONES, RefusedError, Release, Resource, node

# Unless a rule prevents it, the scheduler fills the first datacentre.
SIX = [node(f"{name}{number}", name, 10000 if name == "a" else 100) for name in "abc" for number in (1, 2)]
# Six gateways, six pods of SeaweedFS and two of the operator.
PODS = 14
HOST = "kubernetes.io/hostname"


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


def planned(release: Release, values: dict[str, Any]) -> tuple[list[str | None], str]:
    """The datacentre of each zone and PostgreSQL's topology key, in a dry run of an installation."""
    planning = release.helm("install", "--dry-run=server", "--take-ownership", "--output=json", values=values)
    manifest = json.loads(planning)["manifest"]
    text = release.kubectl("create --dry-run=client --validate=false --output=jsonpath={@}{'\\n'} --filename=-", stdin=manifest)
    specs = {(one["kind"], one["metadata"]["name"]): one.get("spec") for one in map(json.loads, text.splitlines())}
    selectors = [specs["Deployment", f"cairn-{name}"]["template"]["spec"].get("nodeSelector", {}) for name in NAMES]
    return [selector.get(ZONE) for selector in selectors], specs["Cluster", "cairn-catalog"]["affinity"]["topologyKey"]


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


def test_a_released_installation_is_not_moved(release: Release) -> None:
    release.set_nodes(*SIX)
    release.add_volumes()
    release.helm("install", values=ZONES, chart=RELEASED)
    found = datacentres(release.scheduled_pods(PODS))
    assert sum("a" in found[name] for name in NAMES) > 1, "the zones do not share a datacentre, so the test shows nothing"
    before = rules(release)

    assert "does not keep the zones in three datacentres" in release.helm("upgrade", "--reuse-values")
    # Each of the four Deployments starts a new pod, and the Job for the SQL functions has one.
    release.scheduled_pods(PODS + 5)
    assert rules(release) == before
    # As Argo CD does it.
    manifest = release.helm("template", "--api-versions=postgresql.cnpg.io/v1", "--kube-version=1.34.0", values=ZONES)
    release.kubectl("apply --server-side --force-conflicts --field-manager=helm --filename=-", stdin=manifest)
    assert rules(release) == before
    # The claims alone show that the store exists.
    release.uninstall()
    release.kubectl("delete clusters --all")
    assert planned(release, ZONES) == ([None] * 3, HOST)


def test_with_two_labels_every_pod_is_scheduled_and_a_third_changes_nothing(release: Release) -> None:
    release.set_nodes(*SIX[:4], *(node(f"x{number}", None) for number in range(4)))
    release.add_volumes()
    notes = release.helm("install")
    assert "does not keep the zones in three datacentres" in notes and "instances can share a datacentre" in notes
    release.create_instances()
    release.scheduled_pods(PODS + 3)
    before = rules(release)
    release.create(*SIX[4:])
    release.helm("upgrade")
    assert rules(release) == before


def test_a_new_store_ignores_the_record_of_a_deleted_one(release: Release) -> None:
    release.set_nodes(*SIX[:4])
    record = json.dumps({"zones": dict(zip(NAMES, "abc", strict=True)), "catalog": True})
    release.kubectl("create configmap cairn-placement", f"--from-literal=placement.json={record}")
    release.helm("install", "--take-ownership", "--force-conflicts")
    release.helm("upgrade")
    assert ZONE not in json.dumps(rules(release))


def term(operator: str, *values: str) -> dict[str, Any]:
    terms = [{"matchExpressions": [{"key": "disks", "operator": operator, "values": values}]}]
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}


def zones(*settings: dict[str, Any]) -> dict[str, Any]:
    return {"clusters": {"zones": [{"name": name} | more for name, more in zip(NAMES, settings, strict=True)]}}


@pytest.mark.parametrize(
    ("values", "expected", "key"),
    [
        pytest.param({}, ["b", "gland", "c"], ZONE, id="name"),
        pytest.param({"tolerations": [{"key": "reserved", "value": "yes"}]}, ["a", "gland", "b"], ZONE, id="toleration"),
        pytest.param({"gateway": {"tolerations": [{"operator": "Exists"}]}}, ["b", "gland", "c"], ZONE, id="only_gateways"),
        pytest.param({"clusters": {"seaweedfs": {"nodeSelector": {"disks": "9"}}}}, [None] * 3, ZONE, id="selector"),
        pytest.param({"affinity": term("Gt", "1")}, [None] * 3, HOST, id="affinity"),
        pytest.param({"affinity": term("NotIn", "2")}, ["b", "gland", "c"], ZONE, id="other_affinity"),
        pytest.param({"clusters": {"cloudNativePG": {"instances": 4}}}, ["b", "gland", "c"], HOST, id="instances"),
        pytest.param({"clusters": {"cloudNativePG": {"checkControlPlane": False}}}, [None] * 3, HOST, id="unchecked"),
        pytest.param(zones({}, {}, {"topologyZone": "b"}), ["c", "gland", "b"], ZONE, id="one_given"),
        pytest.param(zones({"masters": ["weed:9333"]}, {}, {}), [None] * 3, ZONE, id="existing_seaweedfs"),
    ],
)
def test_only_nodes_that_accept_the_pods_count(
    release: Release, values: dict[str, Any], expected: list[str | None], key: str
) -> None:
    release.set_nodes(
        node("tainted", "a", taints=[{"key": "reserved", "value": "yes", "effect": "NoSchedule"}]),
        node(
            "cordoned", "b", labels={"disks": "9"}, taints=[{"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}]
        ),
        node("small", "c", labels={"disks": "1"}),
        node("named", "gland", labels={"disks": "9"}),
    )
    assert planned(release, values) == (expected, key)
