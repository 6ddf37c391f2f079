"""The gateways get the store's backup as settings. It changes nothing immutable, and a restore overwrites nothing."""

import re
from pathlib import Path

import pytest
from rendering import REPOSITORY, RefusedError, Resource, containers, example, pods, render

BACKUP = "--set=directories.backup.enabled=true"
RESTORE = "directories.restore.from=store,directories.restore.to=restored-1,directories.restore.masterKeySecret=key"
SERVICE = "clusters.backup.endpoint=https://offsite.example,clusters.backup.credentialsSecret=backup-key"


def settings(pod: Resource) -> dict[str, str]:
    variables = {variable["name"]: variable.get("value") for variable in containers(pod)[-1]["env"]}
    return {name.removeprefix("CAIRN_BACKUP_"): value for name, value in variables.items() if name.startswith("CAIRN_BACKUP_")}


def test_an_existing_installation_can_turn_it_on_and_keeps_the_volume() -> None:
    before, after = render(example("directories")), render(example("directories"), BACKUP, f"--set={RESTORE}")
    assert after["StatefulSet/cairn"]["spec"] | {"template": None} == before["StatefulSet/cairn"]["spec"] | {"template": None}
    annotations = after["PersistentVolumeClaim/cairn-backup"]["metadata"]["annotations"]
    assert annotations["helm.sh/resource-policy"] == "keep" and "Prune=false" in annotations["argocd.argoproj.io/sync-options"]
    assert "/store" not in after["ConfigMap/cairn"]["data"]["cairn.toml"]
    assert after.keys() - before.keys() <= {"PersistentVolumeClaim/cairn-backup"} | {key for key in after if "-check-" in key}
    assert settings(pods(before)["cairn"]) == {}
    assert settings(pods(after)["cairn"]) == {"DESTINATION": "/backup/restored-1", "SCHEDULE": "0 2 * * *"}


@pytest.mark.parametrize(
    ("setting", "cause"),
    [
        ("directories.backup.schedule=daily", "five fields"),
        ("directories.backup.existingClaim=zone-gland-cairn-0", "is a zone's volume"),
        ("mode=clusters,clusters.masterKeySecret=key", "only to mode directories"),
        ("directories.restore.from=store", "needs from, to and masterKeySecret"),
        (f"{RESTORE},directories.backup.enabled=false", "needs directories.backup.enabled"),
        (f"{RESTORE},directories.restore.from=restored-1", "directory of an earlier store"),
        (f"{RESTORE},directories.restore.from=old,directories.restore.to=store", "directory of an earlier store"),
        (f"{RESTORE},directories.restore.to=../store", "/directories/restore/to"),
    ],
)
def test_a_mistake_is_refused_with_its_cause(setting: str, cause: str) -> None:
    with pytest.raises(RefusedError, match=cause):
        render(example("directories"), BACKUP, f"--set={setting}")


def test_every_clustered_gateway_gets_the_settings_and_their_files() -> None:
    # Helm reads a number in a values file as a float.
    values = {"clusters": {"restore": {"from": "s3://backups/old/", "generation": 12345678}}}
    found = pods(render(example("clusters"), values=values))
    for pod in (found[f"cairn-{zone}"] for zone in ("geneva", "gland", "lucerne")):
        assert settings(pod) == {
            "DESTINATION": "s3://backups/store",
            "SCHEDULE": "0 2 * * *",
            "ENDPOINT": "https://offsite.example",
            "REGION": "europe-2",
            "CREDENTIALS_FILE": "/etc/cairn/backup",
            "CA_FILE": "/etc/cairn/backup/ca.crt",
            "RESTORE_FROM": "s3://backups/old",
            "RESTORE_GENERATION": "12345678",
        }
        (mount,) = (mount for mount in containers(pod)[0]["volumeMounts"] if mount["mountPath"] == "/etc/cairn/backup")
        (volume,) = (volume for volume in pod["spec"]["volumes"] if volume["name"] == mount["name"])
        secrets = [source["secret"] for source in volume["projected"]["sources"]]
        files = {secret["name"]: [item["path"] for item in secret["items"]] for secret in secrets}
        assert files == {"backup-key": ["accessKeyID", "secretAccessKey"], "backup-ca": ["ca.crt"]}
        assert all(secret["optional"] for secret in secrets)


def test_a_restore_needs_no_destination() -> None:
    virtual_hosted = "--set=clusters.backup.endpoint=https://*.offsite.example"
    resources = render(example("existing"), f"--set={SERVICE},clusters.restore.from=s3://backups", virtual_hosted)
    assert settings(pods(resources)["cairn-geneva"]).keys() == {"RESTORE_FROM", "ENDPOINT", "CREDENTIALS_FILE"}


def test_the_documented_values_render(tmp_path: Path) -> None:
    page = (REPOSITORY / "docs/operations/backup-and-restore.md").read_text()
    options = [example("trial")]
    for number, block in enumerate(re.findall(r"```yaml\n(.*?)```", page, re.DOTALL)):
        (tmp_path / str(number)).write_text(block)
        options.append(f"--values={tmp_path}/{number}")
    assert settings(pods(render(*options))["cairn-geneva"]).keys() >= {"DESTINATION", "RESTORE_FROM"}


@pytest.mark.parametrize(
    ("options", "is_expected"),
    [
        ([example("directories")], False),
        ([example("directories"), BACKUP], True),
        ([example("existing"), f"--set={SERVICE},clusters.restore.from=s3://backups/old"], False),
        ([example("existing"), f"--set={SERVICE},clusters.backup.destination=s3://backups/store"], True),
    ],
    ids=["none", "directories", "only_a_restore", "clusters"],
)
def test_only_a_configured_backup_can_be_missing(options: list[str], is_expected: bool) -> None:
    groups = render(*options, "--set=metrics.prometheusRule.enabled=true")["PrometheusRule/cairn"]["spec"]["groups"]
    assert any(rule.get("alert") == "CairnBackupMissing" for group in groups for rule in group["rules"]) == is_expected


@pytest.mark.parametrize(
    ("setting", "cause"),
    [
        ("clusters.backup.destination=/backup", "clusters.backup.destination: .* s3://BUCKET/PREFIX"),
        ("clusters.backup.destination=", "clusters.backup.destination is empty"),
        ("clusters.backup.endpoint=", "clusters.backup.endpoint is required"),
        ("clusters.backup.endpoint=offsite.example", "clusters.backup.endpoint: .* not a URL"),
        ("clusters.backup.endpoint=https://s3.example", "clusters.backup.endpoint: .* is this store"),
        ("clusters.backup.credentialsSecret=", "clusters.backup.credentialsSecret is required"),
        ("clusters.backup.schedule=daily", "clusters.backup.schedule: .* five fields"),
        ("clusters.backup.endpoint=https://backups.example/,clusters.backup.destination=s3://backups", "a prefix of its own"),
        ("clusters.restore.from=store", "clusters.restore.from: .* s3://BUCKET/PREFIX"),
        ("clusters.restore.from=s3://backups/store/", "needs a new prefix"),
        ("clusters.restore.generation=3", "needs clusters.restore.from"),
        ("clusters.restore.from=s3://backups/old,clusters.restore.generation=-1", "/clusters/restore/generation"),
        ("mode=directories", "only to mode clusters"),
    ],
)
def test_a_mistake_in_mode_clusters_is_refused_with_its_cause(setting: str, cause: str) -> None:
    with pytest.raises(RefusedError, match=cause):
        render(example("clusters"), f"--set={setting}")
