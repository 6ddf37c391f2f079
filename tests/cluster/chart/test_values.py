"""The usual values of a chart reach every workload, on every platform."""

import re
import shutil
from pathlib import Path
from typing import Any

import pytest
import yaml
from rendering import ARGO_CD, CHART, REPOSITORY, RefusedError, Resource, catalog, containers, example, pods, render

pytestmark = pytest.mark.extended

PLATFORM = yaml.safe_load((CHART / "ci/platform-values.yaml").read_text())
# Enables every kind of resource, including those of a restore.
EVERYTHING = [example("clusters"), example("routes"), example("cosi"), "--set=clusters.cloudNativePG.restore.from=old"]
OPENSHIFT = "--api-versions=security.openshift.io/v1"
COZYSTACK = "--api-versions=cozystack.io/v1alpha1"
IDS = {"runAsUser", "runAsGroup", "fsGroup"}
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


@pytest.fixture(scope="module")
def plain() -> dict[str, Resource]:
    return render(*EVERYTHING)


@pytest.fixture(scope="module")
def customized() -> dict[str, Resource]:
    return render(*EVERYTHING, example("platform"), "--set=gateway.priorityClassName=,clusters.seaweedfs.priorityClassName=")


def images(resources: dict[str, Resource]) -> set[str]:
    found = {container["image"] for pod in pods(resources).values() for container in containers(pod)}
    return found | {catalog(resources)["imageName"]}


def test_every_image_names_a_registry_that_a_mirror_replaces(plain: dict[str, Resource]) -> None:
    assert all("." in image.partition("/")[0] for image in images(plain))
    mirrored = render(*EVERYTHING, "--set=image.registry=mirror.example:5000/proxy/")
    assert images(mirrored) == {f"mirror.example:5000/proxy/{image.partition('/')[2]}" for image in images(plain)}


@pytest.mark.parametrize("repository", ["team/cairn", "localhost/team/cairn", "host:5000/team/cairn", "m.example/p/team/cairn"])
def test_the_mirror_keeps_a_repositorys_path(repository: str) -> None:
    resources = render(values={"image": {"registry": "m.example/p", "repository": repository, "tag": "1"}})
    assert containers(pods(resources)["cairn"])[0]["image"] == "m.example/p/team/cairn:1"


def test_every_resource_gets_the_common_metadata(plain: dict[str, Resource], customized: dict[str, Resource]) -> None:
    for key, resource in customized.items():
        assert resource["metadata"]["labels"]["example.com/cost-centre"] == "12345678", key
        assert resource["metadata"]["annotations"]["example.com/owner"] == "Storage team", key
        for immutable in {"selector", "volumeClaimTemplates"} & set(resource.get("spec", {})):
            assert resource["spec"][immutable] == plain[key]["spec"][immutable], key


def test_every_pod_gets_the_top_level_settings(customized: dict[str, Resource]) -> None:
    cluster = catalog(customized)
    # The Cluster's fields, in the places where CloudNativePG puts them.
    spec = cluster | cluster["affinity"] | {"securityContext": cluster["podSecurityContext"], "containers": [cluster]}
    spec["affinity"] = {"podAntiAffinity": cluster["affinity"]["additionalPodAntiAffinity"]}
    for name, pod in (pods(customized) | {"catalog": {"metadata": cluster["inheritedMetadata"], "spec": spec}}).items():
        assert pod["metadata"]["labels"]["example.com/cost-centre"] == "12345678", name
        assert pod["metadata"]["labels"]["sidecar.istio.io/inject"] == "false", name
        assert pod["metadata"]["annotations"]["example.com/logs"] == "json", name
        assert pod["spec"]["imagePullSecrets"] == [{"name": "mirror"}], name
        assert pod["spec"]["securityContext"]["supplementalGroups"] == [5000], name
        assert all(container["securityContext"]["runAsNonRoot"] for container in containers(pod)), name
        assert pod["spec"]["nodeSelector"]["example.com/role"] == "storage", name
        assert pod["spec"]["tolerations"] == PLATFORM["tolerations"], name
        assert pod["spec"]["priorityClassName"] == "storage", name
        assert pod["spec"]["affinity"]["podAntiAffinity"][REQUIRED][-1:] == PLATFORM["affinity"]["podAntiAffinity"][REQUIRED]


@pytest.mark.parametrize(
    "section", ["gateway", "operator", "cosi", "clusters.seaweedfs", "clusters.cloudNativePG", "clusters.cloudNativePG.backup"]
)
def test_a_section_overrides_only_its_own_pods(section: str) -> None:
    settings = f"podLabels.tier=all,podLabels.team=a,{section}.podLabels.tier=own"
    resources = render(*EVERYTHING, f"--set={settings},{section}.securityContext.readOnlyRootFilesystem=false")
    for name, pod in pods(resources).items():
        labels = pod["metadata"]["labels"]
        is_own = section.endswith(labels["app.kubernetes.io/component"])
        assert [labels["tier"], labels["team"]] == ["own" if is_own else "all", "a"], name
        assert {container["securityContext"]["readOnlyRootFilesystem"] for container in containers(pod)} == {not is_own}, name
    assert catalog(resources)["inheritedMetadata"]["labels"]["tier"] == ("own" if section.endswith("PG") else "all")


def test_scheduling_values_keep_the_zones_apart() -> None:
    spread = [{"maxSkew": 2, "topologyKey": "rack", "whenUnsatisfiable": "ScheduleAnyway"}]
    values = {"affinity": PLATFORM["affinity"], "topologySpreadConstraints": spread}
    resources = render(example("clusters"), r"--set=nodeSelector.topology\.kubernetes\.io/zone=other", values=values)
    spec = pods(resources)["cairn-gland-volume"]["spec"]
    assert spec["nodeSelector"]["topology.kubernetes.io/zone"] == "europe-1b"
    assert spec["affinity"]["podAntiAffinity"][REQUIRED][0]["labelSelector"]["matchExpressions"][0]["values"] == ["gland"]
    assert catalog(resources)["affinity"]["podAntiAffinityType"] == "required"
    constraints = {name: pod["spec"]["topologySpreadConstraints"] for name, pod in pods(resources).items()}
    assert constraints["cairn-operator"].pop()["whenUnsatisfiable"] == "DoNotSchedule"
    assert all(found == spread for found in constraints.values())


def test_the_reporter_follows_the_clusters_spec() -> None:
    spec = {"imagePullSecrets": [{"name": "own"}], "affinity": {"nodeSelector": {"db": "yes"}, "tolerations": [{"key": "db"}]}}
    resources = render(example("clusters"), values={"clusters": {"cloudNativePG": {"spec": spec}}})
    reporter = pods(resources)["cairn-backup-reporter"]["spec"]
    assert {field: reporter[field] for field in spec["affinity"]} == spec["affinity"]
    assert reporter["imagePullSecrets"] == catalog(resources)["imagePullSecrets"] == [{"name": "own"}, {"name": "registry"}]


def test_postgresql_takes_ids_only_from_its_own_section() -> None:
    settings = "podSecurityContext.runAsUser=1000,clusters.cloudNativePG.podSecurityContext.fsGroup=27"
    resources = render(example("trial"), OPENSHIFT, f"--set={settings}")
    assert {pod["spec"]["securityContext"]["runAsUser"] for pod in pods(resources).values()} == {1000}
    assert catalog(resources)["podSecurityContext"] == {"fsGroup": 27}


@pytest.mark.parametrize(
    ("options", "expected"),
    [([], IDS), ([OPENSHIFT], set()), (["--set=openShift=true"], set()), ([OPENSHIFT, "--set=openShift=false"], IDS)],
    ids=["elsewhere", "detected", "forced", "disabled"],
)
def test_openshift_assigns_the_ids(options: list[str], expected: set[str]) -> None:
    for name, pod in pods(render(*EVERYTHING, *options)).items():
        assert IDS & set(pod["spec"]["securityContext"]) == expected, name
        assert pod["spec"]["securityContext"]["runAsNonRoot"], name


def test_cozystack_admits_the_clients_of_the_api_server(plain: dict[str, Resource]) -> None:
    label = "policy.cozystack.io/allow-to-apiserver"
    for name, pod in pods(plain).items():
        assert (pod["metadata"]["labels"].get(label) == "true") == ("serviceAccountName" in pod["spec"]), name
    assert catalog(plain)["inheritedMetadata"]["labels"][label] == "true"


def test_seaweedfs_installs_in_a_cozystack_tenant() -> None:
    """It authenticates its clients, so the value that accepted the tenant's other pods has no effect."""
    tenant = [example("trial"), COZYSTACK, "--namespace=tenant-shop"]
    assert render(*tenant, "--set=networkPolicy.acceptCozystackTenant=true") == render(*tenant)


@pytest.mark.parametrize("version", ["1.2.3+0123456789ab", f"1.2.3-{'a' * 50}+0123456789ab"], ids=["flux", "long"])
def test_any_version_gives_valid_labels(tmp_path: Path, version: str) -> None:
    chart = shutil.copytree(CHART, tmp_path / "cairn")
    description = chart / "Chart.yaml"
    description.write_text(re.sub(r"(?m)^(version|appVersion): .*", rf"\1: {version}", description.read_text()))
    resources = render(*EVERYTHING, chart=chart)
    for resource in [*resources.values(), *pods(resources).values()]:
        for value in resource["metadata"]["labels"].values():
            assert re.fullmatch(r"[A-Za-z0-9]([\w.-]{0,61}[A-Za-z0-9])?", value)


def test_services_take_their_settings(plain: dict[str, Resource], customized: dict[str, Resource]) -> None:
    assert plain["Service/cairn-proxy"]["spec"]["externalTrafficPolicy"] == "Local"
    assert customized["Service/cairn-proxy"]["spec"]["externalTrafficPolicy"] == "Cluster"
    assert customized["Service/cairn-proxy"]["spec"]["loadBalancerClass"] == "service.k8s.aws/nlb"
    assert customized["Service/cairn"]["spec"]["loadBalancerSourceRanges"] == ["10.0.0.0/8"]
    assert customized["Service/cairn"]["metadata"]["labels"]["example.com/pool"] == "internal"


def test_every_client_follows_the_services_port() -> None:
    settings = "s3.endpoint=,s3.service.type=NodePort,s3.service.port=9000,s3.service.nodePort=30900"
    resources = render(*EVERYTHING, "--namespace=storage", f"--set={settings}")
    assert resources["Service/cairn"]["spec"]["ports"] == [{"name": "s3", "port": 9000, "targetPort": "s3", "nodePort": 30900}]
    assert resources["HTTPRoute/cairn"]["spec"]["rules"][0]["backendRefs"][0]["port"] == 9000
    assert resources["Ingress/cairn"]["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["port"] == {"number": 9000}
    assert "--s3-endpoint=http://cairn.storage.svc:9000" in containers(pods(resources)["cairn-operator"])[0]["args"]


def test_routes_take_their_settings(plain: dict[str, Resource], customized: dict[str, Resource]) -> None:
    def timeouts(resources: dict[str, Resource]) -> list[Any]:
        return [resources[f"HTTPRoute/{name}"]["spec"]["rules"][0].get("timeouts") for name in ("cairn", "cairn-console")]

    assert timeouts(plain) == [{"request": "0s"}, {"request": "0s"}]
    assert timeouts(customized) == [None, None]
    assert timeouts(render(*EVERYTHING, "--set=console.httpRoute.requestTimeout=1h")) == [{"request": "0s"}, {"request": "1h"}]
    assert customized["HTTPRoute/cairn"]["spec"]["rules"][0]["filters"] == PLATFORM["httpRoute"]["filters"]


@pytest.mark.parametrize(
    ("setting", "cause"),
    [
        (r"commonLabels.app\.kubernetes\.io/name=other", "commonLabels: the label app.kubernetes.io/name is reserved"),
        ("clusters.seaweedfs.podLabels.cairn/zone=a", "clusters.seaweedfs.podLabels: the label cairn/zone is reserved"),
        ("podLabels.team=two words", "is not a valid label"),
        ("podLabels.example.com/team=a", "/podLabels/example"),
        (r"commonAnnotations.helm\.sh/hook=pre-upgrade", "every resource a hook"),
        ("image.registry=https://mirror.example", "/image/registry"),
        ("operator.podLabel.team=a", "podLabel"),
        ("affinity.nodeAfinity.a=b", "nodeAfinity"),
        ("s3.service.nodePort=30900", "s3.service.nodePort does not apply to a Service of type ClusterIP"),
        ("httpRoute.requestTimeout=60", "/httpRoute/requestTimeout"),
    ],
)
def test_a_mistake_is_refused_with_its_cause(setting: str, cause: str) -> None:
    with pytest.raises(RefusedError, match=cause):
        render(example("trial"), f"--set={setting}")


def test_the_guides_values_render_the_same_resources_each_time(tmp_path: Path) -> None:
    blocks = re.findall(r"```yaml\n(.*?)```", (REPOSITORY / "docs/how-to/kubernetes-platforms.md").read_text(), re.DOTALL)
    options = []
    for number, block in enumerate(blocks):
        (tmp_path / str(number)).write_text(block)
        options.append(f"--values={tmp_path}/{number}")
    resources = render(example("trial"), ARGO_CD, *options)
    assert resources == render(example("trial"), ARGO_CD, *options)
    assert catalog(resources)["imageName"] == catalog(render(example("trial")))["imageName"]
