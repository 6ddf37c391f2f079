"""How `cairn-host` treats the promotion gate's record."""

import json
from pathlib import Path
from typing import Any
from unittest import mock

import etcd
import gate
import pytest
import restore
import standby
import upgrade
from machine import Failure, Machine, Peer
from recovery import Recovered

RECORD = {"system": 7, "approved": {"server": "b", "timeline": 3}, "excluded": [None, None]}
FOLLOWER = {"application_name": "c", "state": "streaming", "sync_state": "quorum"}
PRIMARY = {"role": "primary", "state": "running", "database_system_identifier": "7", "timeline": 3, "replication": [FOLLOWER]}


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    hosts = [Peer(name, name, "192.0.2.1", str(tmp_path), 1) for name in "abc"]
    machine = Machine(hosts[0], hosts, [], False, None)
    (machine.database / "data/base").mkdir(parents=True)
    return machine


def keys(values: dict[str, str]) -> Any:
    return mock.patch("etcd.get", lambda _, key, *_members: values.get(key))


@pytest.mark.parametrize(
    ("record", "is_copied"),
    [
        (RECORD, True),
        (RECORD | {"system": 8}, False),
        (RECORD | {"approved": {"server": "b", "timeline": 4}}, False),
        (RECORD | {"approved": {"server": "a", "timeline": 3}}, False),
        ("not a record", False),
        (None, False),
    ],
)
def test_a_standby_gives_its_data_up_only_for_the_approved_primary(machine: Machine, record: object, is_copied: bool) -> None:
    catalog = {"mayLack": False, "zonesDiffer": False, "primary": {}}
    members = mock.patch.object(Machine, "member", lambda _, host: PRIMARY if host.name == "b" else {})
    host = mock.patch.multiple(standby, admin=lambda *_: catalog, systemctl=mock.DEFAULT)
    with keys({etcd.APPROVAL: json.dumps(record)} if record else {}), members, host, mock.patch("etcd.is_formed"):
        if is_copied:
            standby.Standby(machine).copy_again()
        else:
            with pytest.raises(Failure, match="promotion gate"):
                standby.Standby(machine).copy_again()
    assert (machine.database / "data").exists() != is_copied


def test_a_restore_deletes_the_record_with_the_leader_key_and_names_the_first_primary(machine: Machine) -> None:
    recovered = Recovered(machine.database / "data.restored", machine.database, "7", 17, 0, False)
    recovered.data.mkdir()
    with mock.patch("restore.run"), mock.patch("etcd.transaction") as transaction:
        restore.switch(machine, recovered, "id")
    transaction.assert_called_once()
    changes = transaction.call_args.args[2]
    assert etcd.delete(etcd.APPROVAL) in changes and etcd.delete(etcd.PATRONI_KEYS + "leader") in changes
    assert etcd.put(etcd.FIRST_PRIMARY, "a") in changes and etcd.delete(etcd.APPROVAL_OFF) in changes


def test_a_major_upgrade_waits_for_the_copies_after_an_override(machine: Machine) -> None:
    with keys({etcd.APPROVAL: json.dumps(RECORD | {"excluded": [None, "c"]})}), pytest.raises(Failure, match="database to c"):
        upgrade.check_cluster(machine, 18)
    for values in ({}, {etcd.APPROVAL: json.dumps(RECORD)}):
        with keys(values):
            gate.check_none_is_excluded(machine)


def test_the_installer_refuses_a_disabled_gate(machine: Machine) -> None:
    with keys({}):
        gate.check_is_enabled(machine)
    with keys({etcd.APPROVAL_OFF: ""}), pytest.raises(Failure, match="promotion-gate enable /etc/cairn/patroni"):
        gate.check_is_enabled(machine)
