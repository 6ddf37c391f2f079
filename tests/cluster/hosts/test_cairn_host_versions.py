"""The decisions of `cairn-host` on versions, major upgrades and rotations."""

import dataclasses
import sys
from pathlib import Path
from unittest import mock

import backup
import etcd
import installation
import pytest
import rotation
import upgrade
import upgrade_state
import versions
from archive import Backup, Segment, Stanza
from machine import Failure, Machine, Peer
from recovery import Target, cluster_for
from upgrade_state import Stage, Upgrade

UPGRADE = Upgrade(Stage.PAUSED, "a", 17, 18, old_system="1", new_system="2")


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    host = Peer("a", "a", "192.0.2.1", str(tmp_path), 1)
    return Machine(host, [host], ["cairn"], False, None, tmp_path / "new")


def write(file: Path, content: bytes) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content)


def test_the_manual_has_the_table() -> None:
    page = (Path(__file__).parents[3] / "docs/reference/versions.md").read_text()
    for program, row in versions.TABLE.items():
        minimums = [row["minimum"], *(f"{least} with {case}" for case, least in row.get("minimum_with", {}).items())]
        limits = f"Up to {row['newest']} " if "newest" in row else ""
        limits += f"Before {' and '.join(row['fixed_in'])}: {row['fault']} " if "fault" in row else ""
        assert f"| {program} | {'; '.join(minimums)} | {', '.join(row['tested'])} | {limits}|" in page


def test_each_series_has_its_own_fix() -> None:
    warned = [bool(versions.warning("etcd", version)) for version in ("3.4.30", "3.4.31", "3.5.12", "3.5.13", "3.7.0")]
    assert warned == [True, False, True, False, False]


def test_the_installer_checks_pgbackrest_against_the_cluster_and_the_bucket(machine: Machine) -> None:
    majors = {"needed_major": lambda _: 17, "major_in": lambda path: int(path.name), "programs_of": lambda at: Path(str(at))}
    with mock.patch.multiple(versions, **majors), mock.patch("rotation.check_order"):
        installation.check_before(machine, {"pgBackRest": "2.53.1"}, Path("18"))
        with pytest.raises(Failure, match="PostgreSQL 17 needs 2.53.1"):
            installation.check_before(machine, {"pgBackRest": "2.53"}, Path("18"))
        write(machine.etc / "backup/pgbackrest.conf", b"[global]\nrepo1-s3-bucket=backups.example\n")
        with pytest.raises(Failure, match="a dot in the bucket's name needs 2.58"):
            installation.check_before(machine, {"pgBackRest": "2.55.1"}, Path("18"))


OLD = "data.old-17-upgrade-2"


@pytest.mark.parametrize(
    ("stage", "directories", "expected"),
    [
        (Stage.PAUSED, {"data": 1, "data.upgraded": 2}, "data"),
        (Stage.SWITCHED, {"data": 1, "data.upgraded": 2}, "data.upgraded"),
        (Stage.SWITCHED, {OLD: 1, "data.upgraded": 2}, "data.upgraded"),
        (Stage.SWITCHED, {"data": 1, "data.upgraded": 3}, None),
        (Stage.FINISHED, {"data": 1}, None),
        (Stage.FINISHED, {OLD: 1}, None),
        (Stage.CANCELLED, {"data": 2, OLD: 1}, OLD),
        (Stage.CANCELLED, {OLD: 1, "data.upgraded": 2}, OLD),
        (Stage.CANCELLED, {"data": 1, OLD: 1}, "data"),
        (Stage.CANCELLED, {"data": 2, "data.old-17-upgrade-3": 1}, None),
    ],
)
def test_a_host_runs_the_directory_of_the_stage_and_deletes_none(
    machine: Machine, stage: Stage, directories: dict[str, int], expected: str | None
) -> None:
    for name, system in directories.items():
        write(machine.database / name / "global/pg_control", system.to_bytes(8, sys.byteorder))
        write(machine.database / name / "origin", name.encode())
    for _ in range(2):
        with mock.patch("etcd.get", return_value=UPGRADE.at(stage).text):
            upgrade_state.select_data(machine)
        origins = {file.parent.name: file.read_text() for file in machine.database.glob("*/origin")}
        assert origins.get("data") == expected and set(origins.values()) == set(directories)


@pytest.mark.parametrize("stage", [Stage.COMMITTED, Stage.FINISHED])
def test_nothing_goes_back_once_the_gateways_may_have_committed(machine: Machine, stage: Stage) -> None:
    with mock.patch("etcd.get", return_value=UPGRADE.at(stage).text), mock.patch("upgrade.go_back") as go_back:
        upgrade.give_up(machine, UPGRADE)
        with mock.patch("maintenance.LOCAL_LOCK", machine.etc), pytest.raises(Failure):
            upgrade.cancel(machine)
    go_back.assert_not_called()


def test_the_gateways_stay_out_if_another_host_has_cancelled(machine: Machine) -> None:
    cancelled = mock.patch.multiple("etcd", get=lambda *_: UPGRADE.at(Stage.CANCELLED).text, transaction=mock.DEFAULT)
    with cancelled, mock.patch("upgrade.await_new_cluster"), mock.patch.object(Machine, "query") as query:
        with pytest.raises(Failure, match="another command"):
            upgrade.admit_gateways(machine, UPGRADE.at(Stage.SWITCHED), 0)
    query.assert_not_called()


@pytest.mark.parametrize(("system", "more"), [(UPGRADE.new_system, ["cairn-approval"]), (UPGRADE.old_system, [])])
def test_a_cancellation_removes_what_the_new_primary_has_published_late(machine: Machine, system: str, more: list[str]) -> None:
    """Patroni elects no server that is behind the published position or timeline, or that the record does not permit."""
    cancelled = dataclasses.replace(UPGRADE.at(Stage.CANCELLED), old_timeline=1)
    without_primary = mock.patch.multiple(upgrade, systemctl=mock.DEFAULT, is_primary=lambda _: False, PATRONI_SECONDS=0)
    with without_primary, mock.patch.object(Machine, "member"), mock.patch("etcd.transaction") as transaction:
        with mock.patch("gate.record", return_value={"system": int(system)}), pytest.raises(Failure, match="has no primary"):
            upgrade.go_back(machine, cancelled)
    deletions = [etcd.delete(etcd.PATRONI_KEYS + name) for name in ("status", "history", *more)]
    transaction.assert_called_with(machine, [etcd.holds(etcd.PATRONI_KEYS + "leader", None)], deletions)


def test_a_time_is_restored_with_the_version_that_the_store_had_then() -> None:
    old = Backup("old", True, 99, 100, Segment(5, 1), 1, 1, "17-1", "1")
    new = dataclasses.replace(old, ended=200, archive="18-2", system="2")
    assert [cluster_for(Target(at), [old, new])[0].major for at in (50, 150, 250, None)] == [17, 17, 18, 18]


def test_only_an_upgraded_database_that_admits_gateways_takes_the_repository_over(machine: Machine) -> None:
    backups, pgbackrest = backup.Backups(machine, 1), mock.Mock()
    archive = mock.patch.multiple("archive", describe=lambda: Stanza([], "17-1", "1"), pgbackrest=pgbackrest)
    with archive, mock.patch.object(Machine, "query", return_value=[["f"]]):
        with pytest.raises(Failure, match="another database"):
            backups.backups_of("2")
        write(machine.database / "data" / upgrade_state.UPGRADE_FILE, b"")
        with mock.patch.object(Machine, "query", return_value=[["t"]]), pytest.raises(Failure, match="end of the upgrade"):
            backups.backups_of("2")
        backups.backups_of("2")
    pgbackrest.assert_called_once_with("stanza-upgrade")


def test_a_step_needs_the_previous_one_on_every_host(machine: Machine, tmp_path: Path) -> None:
    write(tmp_path / "host.json", b"")
    with mock.patch("rotation.ETC", tmp_path), mock.patch("rotation.check_services"), mock.patch("survey.require") as require:
        for step in range(1, 7):
            write(machine.etc / "rotation", b"%d\n" % step)
            rotation.check_order(machine)
        assert [call.args[2] for call in require.call_args_list] == [1, 2, 2, 4, 5]
        write(tmp_path / "rotation", b"7\n")
        with pytest.raises(Failure, match="has the step `trust` of rotation 3"):
            rotation.check_order(machine)


@pytest.mark.parametrize(("database", "is_applied"), [(1, True), (2, False), (3, False)])
def test_a_host_that_is_behind_revives_no_password(machine: Machine, tmp_path: Path, database: int, is_applied: bool) -> None:
    write(tmp_path / "rotation", b"2\n")
    write(tmp_path / "patroni/roles.sql", b"roles")
    with mock.patch("rotation.ETC", tmp_path), mock.patch.object(Machine, "query", return_value=[[str(database)]]) as query:
        rotation.apply_roles(machine)
    assert (query.call_args.args == ("roles",)) == is_applied
