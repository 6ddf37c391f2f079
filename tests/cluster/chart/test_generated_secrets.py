"""A rendering neither holds nor changes the credentials that the chart generates."""

import json

import pytest
from rendering import ARGO_CD, containers, example, manifest, pods, render

SUPPLIED = {
    "gateway.rootCredentialsSecret": "cairn-root",
    "admin.tokenSecret": "cairn-admin-token",
    "admin.tlsSecret": "cairn-admin-tls",
}


@pytest.mark.parametrize("options", [[example("directories")], [example("trial"), ARGO_CD]], ids=["directories", "clusters"])
def test_two_renderings_are_identical_and_have_no_secret(options: list[str]) -> None:
    text = manifest(*options)
    assert text == manifest(*options)
    assert "kind: Secret\n" not in text


@pytest.mark.parametrize("supplied", [None, *SUPPLIED])
def test_the_hook_reaches_only_the_secrets_that_it_generates(supplied: str | None) -> None:
    resources = render(example("directories"), *([f"--set={supplied}=own"] if supplied else []))
    rules = [rule for rule in resources["Role/cairn-secrets"]["rules"] if rule["resources"] == ["secrets"]]
    assert {name for rule in rules for name in rule["resourceNames"]} == {
        name for key, name in SUPPLIED.items() if key != supplied
    }


def test_with_three_supplied_secrets_no_hook_generates_any() -> None:
    assert "cairn-secrets" not in manifest(example("directories"), *(f"--set={key}=own" for key in SUPPLIED))


def test_the_hook_keeps_the_secrets_of_an_older_chart_before_anything_is_pruned() -> None:
    resources = render(example("directories"), ARGO_CD)
    hooks = {key: one for key, one in resources.items() if "/cairn-secrets" in key}
    assert len(hooks) == 4 and all("pre-upgrade" in one["metadata"]["annotations"]["helm.sh/hook"] for one in hooks.values())
    (pod,) = pods(hooks).values()
    annotations = json.loads(containers(pod)[0]["args"][-1].removeprefix("--metadata="))["annotations"]
    assert annotations["helm.sh/resource-policy"] == "keep"
    assert annotations["argocd.argoproj.io/sync-options"] == "Prune=false,Delete=false"
    assert annotations["kustomize.toolkit.fluxcd.io/prune"] == "disabled"


def test_argo_cd_does_not_recreate_the_owner_of_the_secrets() -> None:
    name = "argocd.argoproj.io/sync-options"
    resources = render(example("directories"), values={"commonAnnotations": {name: "Force=true,Replace=true,Delete=false"}})
    assert resources["Service/cairn-admin"]["metadata"]["annotations"] == {name: "Delete=false"}
