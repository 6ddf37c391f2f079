"""The parameters that decide when WAL is archived, and whether a restore needs the reporter's verdict."""

from typing import Any

import pytest
from rendering import ARGO_CD, catalog, example, pods, render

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


def test_a_restore_waits_for_the_reporter() -> None:
    backup = BACKUP | {"serverNameSuffix": "pg18"}
    resources = rendered({"backup": backup, "restore": {"from": "old"}, "size": "2Ti", "spec": {"imageName": "postgresql:18"}})
    assert catalog(resources)["postgresql"]["parameters"]["cairn.restore"] == "cairn-catalog from old"
    command = pods(resources)["cairn-backup-reporter"]["spec"]["containers"][0]["command"]
    assert {"--restored-from=s3://backups/old-pg18", "--volume-mib=2097152"} <= set(command)
