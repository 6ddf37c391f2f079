"""The parameters that decide when WAL is archived, and whether a restore needs the reporter's verdict."""

import re
from typing import Any

import pytest
from rendering import ARGO_CD, CHART, catalog, example, pods, render

BACKUP = {"method": "plugin", "destination": "s3://backups", "credentialsSecret": "key"}


def rendered(values: dict[str, Any], *options: str) -> dict[str, Any]:
    return render(example("trial"), ARGO_CD, *options, values={"clusters": {"cloudNativePG": values}})


@pytest.mark.parametrize(
    ("values", "tag", "expected"),
    [
        ({}, "", ["0", None]),
        ({"backup": BACKUP}, "", ["5min", "30s"]),
        ({"backup": BACKUP}, "0.5.0", ["30s", None]),
        ({"backup": BACKUP | {"suspend": True}}, "", ["0", None]),
        ({"backup": BACKUP, "spec": {"postgresql": {"parameters": {"archive_timeout": "10s"}}}}, "", ["10s", None]),
        ({"spec": {"plugins": [{"name": "own", "isWALArchiver": True}]}}, "", [None, None]),
        ({"spec": {"backup": {"barmanObjectStore": {"destinationPath": "s3://own"}}}}, "", [None, None]),
    ],
)
def test_every_archive_has_a_timeout(values: dict[str, Any], tag: str, expected: list[str | None]) -> None:
    parameters = catalog(rendered(values, f"--set=image.tag={tag}"))["postgresql"]["parameters"]
    assert [parameters.get("archive_timeout"), parameters.get("cairn.archive_timeout")] == expected
    assert "cairn.restore" not in parameters


@pytest.mark.parametrize(
    ("restore", "target"),
    [
        ({"time": "", "backupID": ""}, None),
        ({"backupID": "20260504T015900"}, {"backupID": "20260504T015900"}),
        (
            {"backupID": "20260504T015900", "time": "2026-05-04T13:30:00Z"},
            {"backupID": "20260504T015900", "targetTime": "2026-05-04T13:30:00Z"},
        ),
    ],
)
def test_a_restore_can_name_its_base_backup(restore: dict[str, str], target: dict[str, str] | None) -> None:
    resources = rendered({"backup": BACKUP, "restore": {"from": "old"} | restore, "spec": {"imageName": "postgresql:18"}})
    assert catalog(resources)["bootstrap"]["recovery"].get("recoveryTarget") == target


def test_the_pinned_plugin_skips_failed_base_backups() -> None:
    """Before 0.16.0, a recovery that names no base backup takes the newest one with an end time, even if its upload failed."""
    files = ("cloudnativepg/plugin-patch.yaml", "templates/_backup.tpl", "values.yaml")
    pins = [re.findall(r"plugin-barman-cloud-sidecar:v([\d.]+)", (CHART / file).read_text()) for file in files]
    (version,) = {pin for found in pins for pin in found}
    assert all(pins) and tuple(map(int, version.split("."))) >= (0, 16)


def test_a_restore_waits_for_the_reporter() -> None:
    backup = BACKUP | {"serverNameSuffix": "pg18"}
    resources = rendered({"backup": backup, "restore": {"from": "old"}, "size": "2Ti", "spec": {"imageName": "postgresql:18"}})
    assert catalog(resources)["postgresql"]["parameters"]["cairn.restore"] == "cairn-catalog from old"
    command = pods(resources)["cairn-backup-reporter"]["spec"]["containers"][0]["command"]
    assert {"--restored-from=s3://backups/old-pg18", "--volume-mib=2097152"} <= set(command)
