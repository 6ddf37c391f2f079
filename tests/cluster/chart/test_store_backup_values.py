"""The backup of `mode: directories` changes nothing immutable, and a restore overwrites nothing."""

import pytest
from rendering import RefusedError, containers, example, pods, render

BACKUP = "--set=directories.backup.enabled=true"
RESTORE = "directories.restore.from=store,directories.restore.to=restored-1,directories.restore.masterKeySecret=key"


def test_an_existing_installation_can_turn_it_on_and_keeps_the_volume() -> None:
    before, after = render(example("directories")), render(example("directories"), BACKUP, f"--set={RESTORE}")
    assert after["StatefulSet/cairn"]["spec"] | {"template": None} == before["StatefulSet/cairn"]["spec"] | {"template": None}
    annotations = after["PersistentVolumeClaim/cairn-backup"]["metadata"]["annotations"]
    assert annotations["helm.sh/resource-policy"] == "keep" and "Prune=false" in annotations["argocd.argoproj.io/sync-options"]
    assert "/store" not in after["ConfigMap/cairn"]["data"]["cairn.toml"]
    assert "/backup/restored-1" in containers(pods(after)["cairn-backup"])[0]["args"]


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
