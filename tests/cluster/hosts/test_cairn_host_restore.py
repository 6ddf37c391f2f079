"""What `cairn-host` does before and after the recovery of the catalog. etcd and systemd are simulated."""

import base64
import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import etcd
import installation
import pytest
import recovery
import restore
import survey
from archive import Backup, History, Segment
from machine import Failure, Machine, Peer, Unreachable

HOSTS = [*(Peer(name, name, name, "/var/lib", 1) for name in "abc"), Peer("d", "a", "192.0.2.2", None, 1)]
FIRST = Machine(HOSTS[0], HOSTS, ["cairn-etcd", "cairn-patroni", "cairn-volume-1", "cairn"], False, 86400)


@contextlib.contextmanager
def members(**states: str) -> Iterator[None]:
    """A member is `new`, `alone` without its majority, `healthy`, `leading` or `cut off`. The other hosts run no member."""

    def connect(address: tuple[str, int], **_: Any) -> mock.Mock:
        if error := {None: ConnectionRefusedError, "cut off": TimeoutError}.get(states.get(address[0])):
            raise error
        return mock.Mock()

    def request(_: Machine, host: Peer, _port: int, path: str, _body: object = None) -> Any:
        state = states.get(host.name)
        if state is None or (path != "/version" and state == "alone"):
            raise Unreachable(host.name)
        rows = [{"value": etcd.encode(host.name), "mod_revision": 1}] if state == "leading" else []
        return {"etcdcluster": "3.0.0" if state == "new" else "3.5.0", "kvs": rows}

    with mock.patch.object(Machine, "request", request), mock.patch("socket.create_connection", connect):
        yield


@pytest.fixture
def systemctl(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[mock.Mock]:
    """The host has a member of etcd that has once rejoined, and the repository has a backup."""
    (tmp_path / "member").mkdir()
    (tmp_path / "member/wal").write_text("votes")
    (tmp_path / "join.conf").touch()
    with (
        mock.patch.multiple(etcd, DATA=tmp_path, JOIN_SETTING=tmp_path / "join.conf", run=mock.Mock()),
        mock.patch.dict(vars(FIRST), etc=tmp_path_factory.mktemp("etc")),
        mock.patch("archive.backups", return_value=[mock.Mock()]),
        mock.patch("installation.systemctl") as systemctl,
    ):
        yield systemctl


@pytest.mark.parametrize(
    ("states", "refusal"),
    [
        ({"b": "healthy", "c": "healthy"}, "Use --rejoin"),
        ({"b": "new", "c": "alone"}, "c still runs a member of the old etcd"),
        ({"a": "alone", "b": "cut off", "c": "cut off"}, "b does not respond"),
        ({"a": "leading"}, "needs no --restore"),
        ({"a": "alone"}, None),
        ({"b": "new", "c": "new"}, None),
        ({"a": "healthy", "b": "healthy"}, None),
    ],
)
def test_a_new_etcd_does_not_start_beside_the_old_one(states: dict[str, str], refusal: str | None) -> None:
    programs = mock.patch.multiple("versions", needed_major=lambda _: 17, major_in=lambda _: 17)
    with members(**states), programs, mock.patch("rotation.check_order"), mock.patch("gate.check_is_enabled"):
        installation.check_before(FIRST, {}, Path())
        with pytest.raises(Failure, match=refusal) if refusal else contextlib.nullcontext():
            installation.check_before(FIRST, {}, Path(), restores=True)


def test_a_member_without_a_majority_is_set_aside(systemctl: mock.Mock, tmp_path: Path) -> None:
    with members(a="alone"):
        installation.prepare_restore(FIRST)
    systemctl.assert_called_once_with("stop", "cairn", "cairn-patroni", "cairn-promotion-gate")
    (aside,) = tmp_path.iterdir()
    assert aside.name.startswith("member.old-") and (aside / "wal").read_text() == "votes"


@pytest.mark.usefixtures("systemctl")
def test_patroni_does_not_start_between_the_preparation_and_the_restore() -> None:
    """A reboot would start it."""
    with members(a="alone"):
        installation.prepare_restore(FIRST)
    with members(a="healthy"), pytest.raises(Failure, match="waits for: sudo cairn-host restore-catalog"):
        restore.check_data(FIRST)
    database = mock.patch.object(Machine, "database", FIRST.etc / "missing")
    with members(a="healthy"), database, mock.patch("etcd.get", return_value="the restore's ID"):
        restore.check_data(FIRST)
    assert not any(FIRST.etc.iterdir())


@pytest.mark.usefixtures("systemctl")
def test_a_member_that_works_stays(tmp_path: Path) -> None:
    with members(a="healthy"):
        installation.prepare_restore(FIRST)
    assert (tmp_path / "member/wal").exists() and (tmp_path / "join.conf").exists()


def test_nothing_stops_without_a_backup(systemctl: mock.Mock, tmp_path: Path) -> None:
    with members(a="alone"), mock.patch("archive.backups", return_value=None), pytest.raises(Failure, match="no backup"):
        installation.prepare_restore(FIRST)
    assert not systemctl.called and (tmp_path / "member/wal").exists()


def test_a_host_starts_once_for_each_restore() -> None:
    """It must stay stopped when the administrator prepares a second restore."""
    further, keys = Machine(HOSTS[3], HOSTS, ["cairn-volume-1", "cairn"], False, None), {}

    def transaction(_: Machine, _conditions: list[Any], changes: list[Any]) -> None:
        key, value = (base64.b64decode(text).decode() for text in changes[0]["requestPut"].values())
        keys[key] = etcd.Entry(key, value, 0)

    store = mock.patch.multiple(etcd, entry=lambda _, key, *_members: keys.get(key), transaction=transaction)
    with store, mock.patch("restore.systemctl") as systemctl:
        for revision in (None, 5, 5, 9):
            keys[survey.REQUESTS + restore.SURVEY] = revision and etcd.Entry("", "0", revision)
            for machine in (FIRST, further):
                survey.respond(machine, restore.SURVEY, restore.start_services)
    assert [call.args[2:] for call in systemctl.call_args_list] == [("cairn-patroni", "cairn"), ("cairn",)] * 2


@pytest.mark.parametrize(("version", "has_option"), [("2.45", False), ("2.59.3", False), ("2.60.0", True), ("3.0.0", True)])
def test_a_backup_with_a_wrong_page_checksum_is_restored(version: str, has_option: bool, tmp_path: Path) -> None:
    """From 2.60 on, pgBackRest stops at such a page unless an option says otherwise. Older releases refuse that option."""
    corrupt = Backup("20270131-140500F", True, 1, 2, Segment(1, 1), 1, 1, "18-1", "7", is_corrupt=True)
    pgbackrest = mock.Mock()
    repository = {"backups": lambda: [corrupt], "timelines": lambda _: {1: 0}, "history": lambda *_: History(1, {})}
    with (
        mock.patch.multiple("archive", **repository, listing=lambda _: {}, pgbackrest=pgbackrest),
        mock.patch.multiple("versions", programs_of=mock.Mock(), run=lambda _: f"pgBackRest {version}\n"),
        mock.patch.multiple(recovery, run=mock.Mock(), server=lambda *_: contextlib.nullcontext(tmp_path)),
        mock.patch("shutil.disk_usage", return_value=mock.Mock(total=100, free=100)),
        mock.patch.object(Machine, "query", return_value=[["3", "0/2000000"]]),
        recovery.recover(FIRST, recovery.Target(), tmp_path / "data", keeps_wal=True) as recovered,
    ):
        assert recovered.is_corrupt
    assert pgbackrest.call_args.args[-1] == "restore"
    assert ("--no-checksum-page-error" in pgbackrest.call_args.args) == has_option


def test_a_host_that_does_not_start_is_named_and_the_restore_continues(capfd: pytest.CaptureFixture[str]) -> None:
    silence = Failure("no response from d")
    with mock.patch("survey.require", side_effect=silence) as require, mock.patch("etcd.transaction") as transaction:
        restore.start_other_hosts(FIRST, ["b"])
    transaction.assert_called_once_with(FIRST, [], [etcd.delete(survey.REQUESTS + restore.SURVEY)])
    assert require.call_args.args[3] == HOSTS[2:]
    assert "no response from d.\nRun there: sudo systemctl start cairn" in capfd.readouterr().err


def test_the_review_command_follows_a_failed_or_interrupted_audit(capfd: pytest.CaptureFixture[str]) -> None:
    with mock.patch("restore.run", return_value="catalog reviewed 2"), mock.patch("subprocess.call", return_value=1) as audit:
        restore.begin_review(audits=False)
        assert not audit.called and "data-audit start" in capfd.readouterr().out
        restore.begin_review(audits=True)
        assert audit.call_args.args[0][-2:] == ["data-audit", "start"]
        audit.side_effect = KeyboardInterrupt
        with pytest.raises(KeyboardInterrupt):
            restore.begin_review(audits=True)
    assert capfd.readouterr().out.count("catalog reviewed 2") == 2
