"""What the chart finds in the cluster: LimitRanges, CloudNativePG's version, and a catalog that may lack the SQL functions."""

import json
import re

import pytest
from harness import eventually
from simulated import RELEASED, REPOSITORY, ZONES, RefusedError, Release, resource


def test_a_limit_range_is_named_and_the_documented_values_fit_it(release: Release) -> None:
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


def test_an_upgrade_waits_for_the_operator_of_cloudnativepg(release: Release) -> None:
    release.helm("install", values=ZONES, chart=RELEASED)
    release.kubectl("create service clusterip cairn-catalog-rw --tcp=5432")
    release.kubectl("annotate service cairn-catalog-rw cnpg.io/operatorVersion=1.30.3")
    with pytest.raises(RefusedError):
        release.helm("upgrade", "--reuse-values")
    assert "needs CloudNativePG 1.31" in release.check_log()
    assert {one["metadata"]["generation"] for one in release.items("deployments,statefulsets,clusters")} == {1}
    release.kubectl("annotate service cairn-catalog-rw --overwrite cnpg.io/operatorVersion=1.31.0")
    release.helm("upgrade", "--reuse-values")


def test_the_crd_alone_reveals_a_version_before_1_31(release: Release) -> None:
    def change(old: str, new: str) -> None:
        fields = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties"
        patch = [{"op": "move", "from": f"{fields}/{old}", "path": f"{fields}/{new}"}]
        release.kubectl("patch crd clusters.postgresql.cnpg.io --type=json --patch", json.dumps(patch))

    change("immediateShutdownTimeout", "hidden")
    try:
        for attempt in (lambda: release.helm("install", "--dry-run=server"), release.sync):
            with pytest.raises(RefusedError, match=r"needs CloudNativePG 1\.31"):
                attempt()
        manifest = release.helm("template", "--kube-version=1.34.0", "--show-only=templates/database.yaml")
        with pytest.raises(RefusedError, match="immediateShutdownTimeout"):
            release.kubectl("apply --server-side --filename=-", stdin=manifest)
    finally:
        change("hidden", "immediateShutdownTimeout")


def test_without_lookups_the_hook_refuses_changes_that_lose_data(release: Release) -> None:
    key = "clusters.cloudNativePG"
    backup = f"{key}.backup.destination=s3://backups,{key}.backup.credentialsSecret=key,{key}.backup.method=barmanObjectStore"
    installed = f"--set=clusters.seaweedfs.volumeServers=2,{backup}"
    image = f"{key}.spec.imageName=example/postgresql"
    release.sync(installed, f"--set={image}:17")
    status = {"status": {"phase": "Cluster in healthy state", "pgDataImageInfo": {"image": "any", "majorVersion": 17}}}
    release.kubectl("patch cluster cairn-catalog --subresource=status --type=merge --patch", json.dumps(status))
    for settings, causes in [
        (f"clusters.seaweedfs.volumeServers=1,{image}:18", "(?s)volumeServers=2.*would overwrite the archived WAL"),
        (f"{key}.name=other", '(?s)an empty catalog.*imageName to "example/postgresql:17"'),
        ("image.tag=next", 'imageName to "example/postgresql:17"'),
        (f"mode=directories,{key}.backup.destination=,{key}.backup.credentialsSecret=", "a store in the other mode"),
    ]:
        with pytest.raises(RefusedError, match=causes):
            release.sync(installed, f"--set={settings}")
    release.sync(installed, f"--set={image}:18,{key}.backup.serverNameSuffix=pg18")

    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    names = {"kind": "Backup", "plural": "backups"}
    spec = {"group": "postgresql.cnpg.io", "scope": "Namespaced", "names": names, "versions": versions}
    release.create(resource("apiextensions.k8s.io/v1", "CustomResourceDefinition", "backups.postgresql.cnpg.io", spec=spec))
    eventually("the CRD is served", lambda: release.plane.shell("kubectl get backups").returncode == 0)
    completed = {"spec": {"cluster": {"name": "cairn-catalog"}}, "status": {"phase": "completed"}}
    release.create(resource("postgresql.cnpg.io/v1", "Backup", "nightly", **completed))
    release.kubectl("delete cluster cairn-catalog")
    with pytest.raises(RefusedError, match="cairn-catalog is gone"):
        release.sync(installed, f"--set={image}:18")


def test_a_new_backup_uses_the_plugin_and_an_existing_one_keeps_its_method(release: Release) -> None:
    key = "clusters.cloudNativePG.backup"
    image = "clusters.cloudNativePG.spec.imageName=postgresql:18"
    backup = f"--set={key}.destination=s3://backups,{key}.credentialsSecret=key,{image}"
    with pytest.raises(RefusedError, match="lacks the Barman Cloud plugin"):
        release.helm("install", backup, "--dry-run=server")
    with pytest.raises(RefusedError, match=r"backup\.method=plugin"):
        release.sync(backup, values=ZONES)
    release.helm("install", backup, values=ZONES, chart=RELEASED)
    for upgrade in (lambda *options, values: release.helm("upgrade", *options, values=values), release.sync):
        upgrade(backup, f"--set={key}.suspend=true", values=ZONES)
        upgrade(backup, values=ZONES)
        (cluster,) = release.items("clusters")
        assert "barmanObjectStore" in cluster["spec"]["backup"] and "plugins" not in cluster["spec"]


def test_the_policy_admits_no_election_without_a_record(release: Release) -> None:
    def admits(holder: str, annotations: dict[str, str]) -> bool:
        patch = json.dumps({"metadata": {"annotations": annotations}, "spec": {"holderIdentity": holder}})
        try:
            release.kubectl("patch lease cairn-catalog --dry-run=server --type=merge --patch", patch)
        except RefusedError as error:
            assert "has not approved this instance" in str(error)
            return False
        return True

    policy = release.helm("template", "--kube-version=1.34.0", "--show-only=templates/promotion-gate.yaml")
    release.kubectl("create --filename=-", stdin=policy)
    release.create(resource("coordination.k8s.io/v1", "Lease", "cairn-catalog", spec={"holderIdentity": "db-1"}))
    eventually("the policy is in force", lambda: not admits("db-2", {}))
    named = {"cairn/primary": "db-2"}
    for annotations, admitted in [
        ({}, ["", "db-1"]),
        (named, ["", "db-1", "db-2"]),
        (named | {"cairn/approval": '{"approved":{"server":"db-3"}}'}, ["", "db-3"]),
    ]:
        assert [holder for holder in ("", "db-1", "db-2", "db-3") if admits(holder, annotations)] == admitted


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
