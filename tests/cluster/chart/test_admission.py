"""The default pods are admitted where a rendering cannot see the rules."""

import pytest
import yaml
from rendering import ARGO_CD, REPOSITORY, catalog, containers, example, pods, render

SYSCTL = [{"name": "net.ipv4.tcp_slow_start_after_idle", "value": "0"}]


@pytest.mark.parametrize("value", [None, "auto", False, True])
def test_a_new_control_plane_adds_no_sysctl(value: str | bool | None) -> None:
    """Kubelets may be three versions behind the API server, and Pod Security may be pinned. Released charts default to `auto`."""
    values = {} if value is None else {"clusters": {"keepTcpWindows": value}}
    for name, pod in pods(render(example("trial"), "--kube-version=1.37.0", values=values)).items():
        sends_chunks = pod["metadata"]["labels"]["app.kubernetes.io/component"] in ("gateway", "seaweedfs")
        assert pod["spec"]["securityContext"].get("sysctls") == (SYSCTL if value is True and sends_chunks else None), name


def test_the_default_mode_fits_a_cozystack_tenant_with_a_quota() -> None:
    """Its LimitRange gives a container default limits of 250m and 128Mi, and a larger request is invalid."""
    tenant = ["--namespace=tenant-shop", "--api-versions=cozystack.io/v1alpha1", "--set=directories.backup.enabled=true"]
    for name, pod in pods(render(example("directories"), *tenant)).items():
        for container in containers(pod):
            requests, limits = container["resources"]["requests"], {"cpu": "250m"} | container["resources"]["limits"]
            assert int(requests["cpu"].removesuffix("m")) <= int(limits["cpu"].removesuffix("m")) and "memory" in limits, name


def test_the_documented_checksum_settings_reach_every_client_of_the_backup() -> None:
    page = (REPOSITORY / "docs/operations/clustered-backup.md").read_text()
    block = page.partition("### If the S3 server rejects checksums")[2].partition("```yaml")[2].partition("```")[0]
    resources = render(example("routes"), ARGO_CD, values=yaml.safe_load(block))
    for variables in (catalog(resources)["env"], containers(pods(resources)["cairn-backup-reporter"])[0]["env"]):
        assert {"name": "AWS_REQUEST_CHECKSUM_CALCULATION", "value": "when_required"} in variables


def test_a_managed_postgresql_can_waive_replication() -> None:
    page = (REPOSITORY / "docs/how-to/manual-setup.md").read_text()
    variable = "CAIRN_POSTGRESQL_REPLICATION"
    assert f"gateway.environment.{variable}=waived" in page.partition("### Managed PostgreSQL")[2]
    gateway = pods(render(example("existing"), f"--set=gateway.environment.{variable}=waived"))["cairn-geneva"]
    assert {"name": variable, "value": "waived"} in containers(gateway)[0]["env"]
