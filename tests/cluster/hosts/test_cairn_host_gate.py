"""How `cairn-host` and the hosts' scripts treat the promotion gate's record."""

import json
import os
import subprocess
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
    ],
)
def test_a_standby_gives_its_data_up_only_for_the_approved_primary(machine: Machine, record: object, is_copied: bool) -> None:
    """The gateway is of an earlier release, and uses the primary in each case."""
    catalog = {"mayLack": False, "zonesDiffer": False, "primary": {}}
    members = mock.patch.object(Machine, "member", lambda _, host: PRIMARY if host.name == "b" else {})
    host = mock.patch.multiple(standby, admin=lambda *_: catalog, systemctl=mock.DEFAULT)
    with keys({etcd.APPROVAL: json.dumps(record)}), members, host, mock.patch("etcd.is_formed"):
        if is_copied:
            standby.Standby(machine).copy_again()
        else:
            with pytest.raises(Failure, match="promotion gate"):
                standby.Standby(machine).copy_again()
    assert (machine.database / "data").exists() != is_copied


def test_a_restore_deletes_the_record_with_the_leader_key_and_leaves_a_disabled_gate_off(machine: Machine) -> None:
    recovered = Recovered(machine.database / "data.restored", machine.database, "7", 17, 0, False)
    recovered.data.mkdir()
    with mock.patch("restore.run"), mock.patch("etcd.transaction") as transaction:
        restore.switch(machine, recovered, "id")
    transaction.assert_called_once()
    changes = transaction.call_args.args[2]
    assert etcd.delete(etcd.APPROVAL) in changes and etcd.delete(etcd.PATRONI_KEYS + "leader") in changes
    assert etcd.delete(etcd.APPROVAL_OFF) not in changes


def test_a_major_upgrade_waits_for_the_copies_after_an_override(machine: Machine) -> None:
    with keys({etcd.APPROVAL: json.dumps(RECORD | {"excluded": [None, "c"]})}), pytest.raises(Failure, match="database to c"):
        upgrade.check_cluster(machine, 18)
    for values in ({}, {etcd.APPROVAL: json.dumps(RECORD)}):
        with keys(values):
            gate.check_none_is_excluded(machine)


def test_the_installer_reports_a_disabled_gate(machine: Machine, capfd: pytest.CaptureFixture[str]) -> None:
    for values in ({}, {etcd.APPROVAL_OFF: ""}):
        with keys(values):
            gate.warn_if_disabled(machine)
        assert ("promotion-gate enable /etc/cairn/patroni" in capfd.readouterr().err) == bool(values)


class Host:
    """Runs promotion-gate.sh below another root. Its programs log their arguments."""

    def __init__(self, root: Path) -> None:
        self.root, self.log = root, root / "log"
        self.installed, self.copy = root / "lib/cairn", root / "lib/promotion-gate/cairn"
        script = (Path(gate.__file__).parents[1] / "promotion-gate.sh").read_text()
        self.script = script.replace("/usr/local/lib/cairn/", f"{root}/lib/").replace("/etc/cairn/patroni", str(root))
        self.install(root / "bin/systemctl", "exit 0")
        (root / "patroni.yml").write_text("tags:\n  cairn_gate: true\n")

    def install(self, program: Path, last_line: str) -> None:
        program.parent.mkdir(exist_ok=True)
        program.write_text(f'#!/bin/sh\necho "$@" >>{self.log}\n{last_line}\n')
        program.chmod(0o755)

    def run(self, command: str) -> tuple[int, str]:
        self.log.write_text("")
        environment = {"PATH": f"{self.root}/bin:{os.environ['PATH']}"}
        return subprocess.call(["sh", "-c", self.script, "script", command], env=environment), self.log.read_text()


def test_the_copy_of_the_binary_follows_an_upgrade_and_outlives_a_rollback(tmp_path: Path) -> None:
    host = Host(tmp_path)
    for release, expected in (("exit 0 # 0.7", "0.7"), ("exit 0 # 0.8", "0.8"), ("exit 2 # 0.6", "0.8")):
        host.install(host.installed, release)
        assert host.run("update")[0] == 0 and host.copy.read_text().endswith(f"# {expected}\n")


def test_a_patroni_without_the_hook_starts_only_after_the_gate_is_disabled(tmp_path: Path) -> None:
    host = Host(tmp_path)
    host.install(host.installed, "exit 2")
    host.install(host.copy, "exit 1")
    assert host.run("retire") == (0, "")
    (tmp_path / "patroni.yml").write_text("scope: cairn\n")
    assert host.run("retire") == (1, f"promotion-gate disable {tmp_path}\n")
    host.install(host.copy, "exit 0")
    status, log = host.run("retire")
    assert status == 0 and log.startswith("promotion-gate disable") and "stop --no-block cairn-promotion-gate" in log
    assert host.run("retire") == (0, "")
