"""The chart's `recover` command continues after an interruption, and changes nothing that could lose data."""

import importlib
from datetime import UTC, datetime, timedelta
from typing import Any
from unittest import mock

import pytest
from fake_cluster import CHART, FakeCluster, labels, status

RESTORE = [
    "fence cairn-catalog",
    "cairn-restored-1 from cairn-catalog with 0 gateways",
    "cairn-restored-1 from cairn-catalog with 3 gateways",
    "catalog restored",
    "data-audit start",
]
GLAND = ["pod/cairn-gland-master-0", "pod/cairn-gland-volume-0", "pod/cairn-catalog-2"]


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> FakeCluster:
    return FakeCluster(monkeypatch, capsys)


@pytest.fixture
def backups(monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setattr("sys.dont_write_bytecode", True)
    monkeypatch.syspath_prepend(CHART / "recover")
    return importlib.import_module("backups")


def test_a_preview_changes_nothing(cluster: FakeCluster) -> None:
    cluster.lose_catalog()
    cluster.archive["directories"] += ["cairn-restored-1-pg18"]
    before = set(cluster.items)
    assert "New Cluster:  cairn-restored-2" in cluster.recover("restore-catalog")
    assert (cluster.changes, set(cluster.items)) == ([], before)


@pytest.mark.parametrize("step", RESTORE[:-1])
def test_an_interrupted_restore_continues(cluster: FakeCluster, step: str) -> None:
    cluster.interrupt_at = step
    cluster.recover("restore-catalog --stop-store --apply", 130)
    assert "--time differs" in cluster.recover("restore-catalog --time 2026-05-04T12:00:00Z --apply", 1)
    assert "cairn admin catalog reviewed 2" in cluster.recover("restore-catalog --apply")
    assert list(dict.fromkeys(cluster.changes)) == RESTORE
    assert RESTORE[1] not in cluster.changes[cluster.changes.index(RESTORE[2]) :], "the gateways were stopped again"
    assert "the catalog is not lost" in cluster.recover("restore-catalog --apply", 1)


def test_the_recovery_starts_from_the_inspected_base_backup(cluster: FakeCluster) -> None:
    cluster.interrupt_at = RESTORE[0]
    cluster.recover("restore-catalog --stop-store --apply", 130)
    cluster.archive["backup_id"] = "20260504T140000"
    cluster.recover("restore-catalog --apply")
    assert [restore.get("backupID") for restore in cluster.restores] == ["20260504T015900", ""]


@pytest.mark.parametrize(
    ("options", "state", "cause"),
    [
        ("--time 2026-05-04T13:30", {}, "is not a time with an offset"),
        ("--time 2026-13-04T13:30:00Z", {}, "is not a time with an offset"),
        ("--time 2926-05-04T13:30:00Z", {}, "is in the future"),
        ("--time 2026-05-04T13:30:00Z", {}, "ends before 2026-05-04T13:00:00Z"),
        ("--name cairn-catalog", {}, "has the name cairn-catalog"),
        ("", {"archive": {"problem": "it has no completed base backup"}}, "no completed base backup"),
        ("", {"archive": {"gap": "0A"}}, "lacks the WAL segment 0A"),
        ("", {"metadata": {"version": "0.0.1"}}, "runs the chart 0.0.1"),
        ("", {"metadata": {"status": "pending-upgrade"}}, "sh.helm.release.v1.cairn.v4"),
        ("", {"items": {"secret/master-key": None}}, "the Secret master-key is gone"),
    ],
)
def test_a_restore_that_cannot_work_does_not_stop_the_store(cluster: FakeCluster, options: str, state: Any, cause: str) -> None:
    for name, fields in state.items():
        getattr(cluster, name).update(fields)
    is_usage_error = "not a time" in cause or "future" in cause
    assert cause in cluster.recover(f"restore-catalog --stop-store --apply {options}", 2 if is_usage_error else 1)
    assert cluster.changes == [] and "configmap/cairn-restore-catalog" not in cluster.items


@pytest.mark.parametrize("state", ["incomplete", "unknown"])
def test_no_gateway_serves_an_unverified_restore(cluster: FakeCluster, state: str) -> None:
    cluster.lose_catalog()
    cluster.verdict["state"] = state
    for _ in range(2):
        assert "The gateways stay stopped" in cluster.recover("restore-catalog --apply", 1)
    assert set(cluster.changes) == {RESTORE[1]}
    cluster.verdict["state"], cluster.changes = "complete", []
    cluster.recover("restore-catalog --again --apply")
    again = [f"cairn-restored-2 from cairn-catalog with {number} gateways" for number in (0, 3)]
    assert cluster.changes[:3] == ["fence cairn-restored-1", *again]


def test_an_old_record_does_not_switch_the_catalog(cluster: FakeCluster) -> None:
    cluster.interrupt_at = "catalog restored"
    cluster.recover("restore-catalog --stop-store --apply", 130)
    del cluster.items["cluster/cairn-restored-1"]
    cluster.changes = []
    assert "no longer has that Cluster" in cluster.recover("restore-catalog --apply", 1)
    assert "Add --from" in cluster.recover("restore-catalog --again --apply", 1)
    assert cluster.changes == []


def test_a_restore_that_was_finished_by_hand_is_not_repeated(cluster: FakeCluster) -> None:
    cluster.verdict["state"] = "unknown"
    cluster.recover("restore-catalog --stop-store --apply", 1)
    cluster.replicas, cluster.changes = 3, []
    cluster.add("pod", "gateway", labels("gateway", "geneva"), status=status())
    assert "may have served cairn-restored-1" in cluster.recover("restore-catalog --again --apply", 1)
    cluster.recover("restore-catalog --apply")
    assert cluster.changes == RESTORE[2:]


def test_a_command_that_dies_during_the_audit_restores_once(cluster: FakeCluster) -> None:
    with cluster.monkeypatch.context() as patch, pytest.raises(ConnectionError):
        patch.setattr(cluster, "follow", mock.Mock(side_effect=ConnectionError))
        cluster.recover("restore-catalog --stop-store --apply")
    assert "cairn admin catalog reviewed 2" in cluster.recover("restore-catalog --stop-store --apply")
    assert cluster.changes == RESTORE and "configmap/cairn-restore-catalog" not in cluster.items


def test_a_release_that_flux_would_revert_is_refused(cluster: FakeCluster) -> None:
    cluster.items["configmap/cairn"]["metadata"]["labels"]["helm.toolkit.fluxcd.io/name"] = "cairn"
    assert "Flux manages the release" in cluster.recover("restore-catalog --stop-store --apply", 1)
    assert cluster.changes == []


def test_a_second_restore_is_refused(cluster: FakeCluster) -> None:
    cluster.add("lease", "cairn-restore-catalog", spec={"holderIdentity": "elsewhere"})
    assert "already runs, as elsewhere" in cluster.recover("restore-catalog --stop-store --apply", 1)
    assert cluster.changes == [] and "lease/cairn-restore-catalog" in cluster.items


def test_the_temporary_cluster_cannot_write_to_the_backup(cluster: FakeCluster, backups: Any) -> None:
    cluster.monkeypatch.setattr("kube.run", cluster.run)
    live = cluster.items["cluster/cairn-catalog"]
    release = backups.Release("cairn", "storage", None)
    source, (store,) = backups.scratch_source(release, live, "cairn-test")
    scratch = backups.scratch_cluster(release, live, "cairn-test", source, "20260504T015900")
    assert scratch["spec"]["bootstrap"]["recovery"]["recoveryTarget"] == {"backupID": "20260504T015900"}
    assert live["spec"]["plugins"] and "retentionPolicy" not in store["spec"]
    assert not {"plugins", "backup"} & scratch["spec"].keys() and "synchronous" not in scratch["spec"]["postgresql"]
    (source,) = scratch["spec"]["externalClusters"]
    assert source["plugin"]["parameters"] == {"barmanObjectName": "cairn-test", "serverName": "cairn-catalog"}


def test_the_proof_needs_the_whole_archive_and_a_recent_catalog(backups: Any) -> None:
    now = datetime.now(UTC)
    found = {"history": "1\t0/5000000\treason\n\n2\t1/10\treason\n", "milliseconds": now.timestamp() * 1000, "versions": 7}
    archive = {"timeline": 2, "end": (1 << 32) + 16}
    assert "with 7 current" in backups.check_recovery(archive, found, now)
    for more in ({"timeline": 3}, {"end": archive["end"] + 8}):
        with pytest.raises(backups.Failure, match="the restore is incomplete"):
            backups.check_recovery(archive | more, found, now)
    with pytest.raises(backups.Failure, match="over 15 minutes ago"):
        backups.check_recovery(archive, found, now + timedelta(minutes=16))


def test_a_zone_moves_and_its_old_volumes_are_kept(cluster: FakeCluster) -> None:
    del cluster.items["node/gland"]
    assert "no ready node has the label" in cluster.recover("replace-zone gland --apply", 1)
    cluster.add("node", "bern", {"topology.kubernetes.io/zone": "bern"}, status=status())
    assert cluster.recover("replace-zone gland --topology-zone bern").count("gets an empty volume") == 3
    assert cluster.changes == []
    cluster.recover("replace-zone gland --topology-zone bern --apply")
    assert cluster.changes[:4] == ["geneva bern lucerne", *(name.replace("pod/", "retain ") for name in GLAND)]
    assert cluster.changes[-4:] == [*(f"delete {name}" for name in GLAND), "zone replace gland --missing --apply"]


def test_working_servers_keep_their_volumes(cluster: FakeCluster) -> None:
    """The volume server is not ready because its master is down, and the instance is being cloned."""
    cluster.fail("pod/cairn-gland-master-0", "pod/cairn-catalog-2")
    cluster.items["pod/cairn-gland-volume-0"]["status"]["conditions"] = []
    cloning = {"name": "bootstrap-instance", "state": {"running": {"startedAt": "now"}}}
    cluster.items["pod/cairn-catalog-2"]["status"]["initContainerStatuses"] = [cloning]
    for command in ("replace-zone gland", "replace-disk " + " ".join(GLAND)):
        assert [line.split()[0] for line in cluster.recover(command).splitlines() if "empty" in line] == ["cairn-gland-master-0"]


def test_only_a_loss_that_cairn_has_counted_costs_a_volume_server_its_volume(cluster: FakeCluster) -> None:
    cluster.fail("pod/cairn-gland-volume-0")
    assert "counted none of its volumes" in cluster.recover("replace-disk cairn-gland-volume-0 --apply", 1)
    cluster.preview["servers"] = [{"address": "cairn-gland-volume-0.cairn-gland-volume:8080", "state": "silent"}]
    assert "gets an empty volume" in cluster.recover("replace-disk cairn-gland-volume-0")


def test_replacing_a_zone_spares_an_instance_of_another_datacentre(cluster: FakeCluster) -> None:
    cluster.fail("pod/cairn-catalog-3")
    assert "cairn-catalog-3 does not start (CrashLoopBackOff), but keeps its volume" in cluster.recover("replace-zone gland")


@pytest.mark.parametrize(
    ("part", "fields"),
    [
        ("metadata", {"annotations": {"cnpg.io/fencedInstances": '["cairn-catalog-2"]'}}),
        ("status", {"divergedInstances": {"cairn-catalog-2": {"parked": True}}}),
    ],
)
def test_a_diverged_instance_keeps_its_volume(cluster: FakeCluster, part: str, fields: Any) -> None:
    cluster.fail("pod/cairn-catalog-2")
    cluster.items["cluster/cairn-catalog"][part] |= fields
    assert "has diverged" in cluster.recover("replace-disk cairn-catalog-2 --apply", 1)
    assert cluster.changes == []


@pytest.mark.parametrize(
    ("command", "failed", "state", "cause"),
    [
        ("replace-zone gland", [], {"preview": "3 chunks would be unreadable"}, "3 chunks would be unreadable"),
        ("replace-zone gland", [], {"catalog": {"primary": {"timeline": 2}, "mayLack": True}}, "awaits review"),
        ("replace-zone gland", ["node/gland"], {}, "kubectl delete node gland"),
        ("replace-zone gland", ["pod/cairn-catalog-3"], {}, "all others must be ready"),
        ("replace-zone gland --topology-zone geneva", [], {}, "Choose a third datacentre"),
        ("replace-zone glnad", [], {}, "It runs: geneva, gland, lucerne"),
        ("replace-disk cairn-catalog-1", ["pod/cairn-catalog-1"], {}, "still the primary"),
        ("replace-disk cairn-gland-volume-0 cairn-geneva-volume-0", [], {}, "one zone at a time"),
        ("replace-disk gateway-gland", [], {}, "is no SeaweedFS server"),
    ],
)
def test_a_risky_replacement_is_refused(cluster: FakeCluster, command: str, failed: list[str], state: Any, cause: str) -> None:
    cluster.fail(*GLAND, *failed)
    cluster.items["pod/cairn-catalog-2"]["spec"]["nodeName"] = "deleted"
    cluster.preview["wholeZone"] = True
    vars(cluster).update(state)
    assert cause in cluster.recover(f"{command} --apply", 1)
    assert cluster.changes == []
