"""No platform deletes or exposes the data that Helm would keep."""

import pytest
from rendering import ARGO_CD, Resource, catalog, example, render

SYNC_OPTIONS = "argocd.argoproj.io/sync-options"


def annotated(resources: dict[str, Resource], name: str, option: str) -> set[str]:
    return {key for key, one in resources.items() if option in one["metadata"].get("annotations", {}).get(name, "").split(",")}


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("directories", set()),
        ("routes", {"Cluster/cairn-catalog", "ObjectStore/cairn-catalog", "Secret/cairn-backup-region"}),
    ],
    ids=["directories", "clusters"],
)
def test_gitops_deletes_nothing_that_helm_keeps(name: str, expected: set[str]) -> None:
    resources = render(example(name), ARGO_CD)
    kept = annotated(resources, "helm.sh/resource-policy", "keep")
    assert kept >= expected | {"CustomResourceDefinition/buckets.apps.cozystack.io"}
    assert annotated(resources, "kustomize.toolkit.fluxcd.io/prune", "disabled") == kept
    of_volumes = {key for key in resources if key.startswith(("StatefulSet/", "NetworkPolicy/cairn-seaweedfs"))}
    assert annotated(resources, SYNC_OPTIONS, "Prune=false") == kept | of_volumes
    assert annotated(resources, SYNC_OPTIONS, "Delete=false") == kept | of_volumes


def test_common_annotations_do_not_remove_the_protection() -> None:
    own = {SYNC_OPTIONS: "Prune=true, ServerSideApply=true,Force=true,Replace=true", "helm.sh/resource-policy": "delete"}
    annotations = render(example("trial"), values={"commonAnnotations": own})["Cluster/cairn-catalog"]["metadata"]["annotations"]
    assert annotations[SYNC_OPTIONS] == "Prune=false,Delete=false,ServerSideApply=true"
    assert annotations["helm.sh/resource-policy"] == "keep"


@pytest.mark.parametrize("image", ["", "registry.example/postgresql:16.4"], ids=["unknown", "named"])
def test_without_lookups_the_chart_neither_changes_nor_guesses_the_image(image: str) -> None:
    values = {"clusters": {"cloudNativePG": {"spec": {"imageName": image} if image else {}}}}
    resources = render(example("platform"), ARGO_CD, values=values)
    assert catalog(resources).get("imageName", "") == image
    assert resources["Deployment/cairn-backup-reporter"]["metadata"]["annotations"]["cairn/postgresql-image"] == image


@pytest.mark.parametrize(
    "peers", [[], [{"namespaceSelector": {"matchLabels": {"team": "monitoring"}}}]], ids=["default", "named"]
)
def test_other_namespaces_read_the_metrics_only_if_they_are_named(peers: list[Resource]) -> None:
    resources = render(example("cosi"), values={"networkPolicy": {"metricsFrom": peers}})
    for name in ("cairn", "cairn-operator", "cairn-cosi"):
        (rule,) = (rule for rule in resources[f"NetworkPolicy/{name}"]["spec"]["ingress"] if {"port": "metrics"} in rule["ports"])
        assert rule.get("from") == (peers or [{"podSelector": {}}]), name
