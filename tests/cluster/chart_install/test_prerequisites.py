"""What the chart finds in the cluster: LimitRanges, CloudNativePG's version, and a catalog that may lack the SQL functions."""

import json
import re
from collections.abc import Iterator

import pytest
from simulated import RELEASED, REPOSITORY, ZONES, RefusedError, Release, node, resource

ACCEPT = "--set=clusters.cloudNativePG.acceptLostWrites=true"
WEBHOOK = "cnpg-validating-webhook-configuration"


def test_a_limit_range_is_named_and_the_documented_values_fit_it(release: Release) -> None:
    release.set_nodes(*(node(name, name) for name in "abc"))
    release.add_volumes()
    limits = [{"type": "Container", "default": {"cpu": "250m", "memory": "128Mi"}, "max": {"memory": "8Gi"}}]
    release.create(resource("v1", "LimitRange", "tenant", spec={"limits": limits}))
    with pytest.raises(RefusedError, match="LimitRange tenant would reject") as refusal:
        release.helm("install", "--set=gateway.resources.requests.cpu=1,operator.resources.limits.memory=9Gi")
    assert set(re.findall(r"(?:set|lower) ([\w.]+)", str(refusal.value))) == {
        "gateway.resources.limits.cpu",
        "operator.resources.limits.memory",
        "clusters.seaweedfs.resources.limits.memory",
        "clusters.cloudNativePG.resources.limits.cpu",
        "clusters.cloudNativePG.resources.limits.memory",
    }
    page = (REPOSITORY / "docs/how-to/kubernetes-platforms.md").read_text()
    release.helm("install", values=page.partition("## LimitRanges")[2].partition("```yaml")[2].partition("```")[0])
    release.create_instances()
    # The API server creates a pod only if it fits.
    release.scheduled_pods(17)


@pytest.fixture
def with_operator(release: Release) -> Iterator[Release]:
    """The objects through which the chart finds CloudNativePG's operator, at version 1.30.2."""
    service = {"namespace": release.namespace, "name": "webhook"}
    hook = {
        "name": "none.example.com",
        "clientConfig": {"service": service},
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }
    endpoints = [{"addresses": ["10.1.0.1"], "nodeName": "a", "targetRef": {"name": "manager"}}]
    labels = {"kubernetes.io/service-name": "webhook"}
    release.create(
        resource("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", WEBHOOK, webhooks=[hook]),
        resource("discovery.k8s.io/v1", "EndpointSlice", "webhook", labels, addressType="IPv4", endpoints=endpoints),
        resource("v1", "ServiceAccount", "manager"),
    )
    spec = {"serviceAccountName": "manager", "containers": [{"name": "manager", "image": "example/cloudnative-pg:1.30.2"}]}
    release.create(resource("v1", "Pod", "manager", spec=spec))
    yield release
    release.kubectl(f"delete validatingwebhookconfiguration {WEBHOOK}")


def test_only_a_new_store_refuses_a_cloudnativepg_that_can_lose_writes(with_operator: Release) -> None:
    release = with_operator
    with pytest.raises(RefusedError, match=r"CloudNativePG 1\.30\.2, a failover can lose .*acceptLostWrites"):
        release.helm("install")
    release.kubectl("set image pod/manager manager=example/cloudnative-pg:1.30.3")
    release.helm("install", "--dry-run=server")
    release.kubectl("set image pod/manager manager=example/cloudnative-pg:1.30.2")
    warning = "A FAILOVER CAN LOSE ACKNOWLEDGED WRITES"
    assert warning in release.helm("install", ACCEPT)
    assert warning in release.helm("upgrade", "--reset-values")
    release.uninstall()
    assert warning in release.helm("install")


def test_the_crd_alone_reveals_a_version_before_1_30(release: Release) -> None:
    def change(old: str, new: str) -> None:
        fields = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties"
        patch = [{"op": "move", "from": f"{fields}/{old}", "path": f"{fields}/{new}"}]
        release.kubectl("patch crd clusters.postgresql.cnpg.io --type=json --patch", json.dumps(patch))

    change("primaryLease", "hidden")
    try:
        with pytest.raises(RefusedError, match=r"CloudNativePG before 1\.30, a failover can lose"):
            release.helm("install", "--dry-run=server")
    finally:
        change("hidden", "primaryLease")


def test_a_new_catalog_needs_no_job_for_its_functions(release: Release) -> None:
    release.helm("install")
    release.helm("upgrade")
    assert not release.items("jobs,roles --selector=app.kubernetes.io/component=functions")


def test_an_existing_catalog_gets_one_job_that_enters_only_its_pods(release: Release) -> None:
    release.helm("install", values=ZONES, chart=RELEASED)
    release.helm("upgrade", "--reuse-values")
    (job,) = release.items("jobs")
    release.helm("upgrade", "--reuse-values", "--set=image.tag=next")
    assert [one["metadata"]["uid"] for one in release.items("jobs")] == [job["metadata"]["uid"]]
    question = f"auth can-i create --subresource=exec --as=system:serviceaccount:{release.namespace}:cairn-functions"
    release.kubectl(f"{question} pod/cairn-catalog-3")
    with pytest.raises(RefusedError):
        release.kubectl(f"{question} pod/cairn-geneva-master-0")
    # A Job's pod template is immutable, so another one needs another Job.
    release.helm("upgrade", "--reuse-values", "--set=podLabels.team=storage")
    release.helm("upgrade", "--reuse-values", "--set=clusters.cloudNativePG.installFunctions=false")
    assert not release.items("roles --selector=app.kubernetes.io/component=functions")
