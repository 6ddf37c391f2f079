"""`cairn-host replace-disk` on real directories. systemd, the mounts and the gateway are simulated."""

import shutil
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import disks
import maintenance
from machine import Failure, Machine, Peer

IDENTITY = "0123 geneva\n"
DATABASE = {"cairn-promotion-gate": "cairn-postgresql", "cairn-patroni": "cairn-postgresql", "cairn-backup": "cairn-backup"}


class NewDisks(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.disk, self.other, self.database = (self.root / name for name in ("disk1", "disk2", "database"))
        self.devices = {Path("/"): 0, self.disk: 1, self.other: 2, self.database: 3}
        units = {"cairn-volume-1": self.disk / "cairn-volumes", "cairn-volume-2": self.other / "cairn-volumes"}
        units |= {unit: self.database / name for unit, name in DATABASE.items()}
        for unit, data in units.items():
            data.parent.mkdir(exist_ok=True)
            self.write_unit(unit, data)
        (self.root / "identity").write_text(IDENTITY)
        host = Peer("geneva", "geneva", "192.0.2.1", str(self.database), 2)
        self.machine = Machine(host, [host], ["cairn-etcd", *units, "cairn"], False, None, self.root)
        self.systemctl, self.admin = (
            mock.Mock(),
            mock.Mock(return_value={"servers": [], "primary": {"port": 1}, "mayLack": False}),
        )
        host_calls = {
            "systemctl": self.systemctl,
            "admin": self.admin,
            "device_of": self.devices.get,
            "is_in_fstab": lambda _: False,
        }
        self.enterContext(mock.patch.multiple(disks, UNITS=self.root, **host_calls))
        self.enterContext(mock.patch.object(maintenance, "LOCAL_LOCK", self.root / "lock"))
        self.chown = self.enterContext(mock.patch("shutil.chown"))

    def write_unit(self, unit: str, data: Path, volume_mib: int = 1) -> None:
        start = f"ExecStart=/bin/sh /etc/volume-slots.sh {data} {volume_mib} \\\n" if "volume" in unit else ""
        (self.root / f"{unit}.service").write_text(f"[Unit]\nRequiresMountsFor={data}\n[Service]\nUser=owner\n{start}")

    def calls(self) -> list[str]:
        return [" ".join(call.args) for call in self.systemctl.call_args_list]

    def assert_refused(self, path: Path, message: str) -> None:
        before = sorted(path.rglob("*"))
        self.assertRaisesRegex(Failure, message, disks.replace, self.machine, path, True)
        self.assertEqual((self.calls(), sorted(path.rglob("*"))), ([], before))

    def test_only_the_server_of_the_new_disk_restarts_and_only_once(self) -> None:
        self.assertEqual(disks.replace(self.machine, self.disk, False), ["zone", "replace", "geneva", "--missing"])
        data = self.disk / "cairn-volumes"
        self.assertEqual(((self.disk / "cairn-volumes.identity").read_text(), data.stat().st_mode & 0o777), (IDENTITY, 0o700))
        self.chown.assert_called_with(data, "owner", "owner")
        (data / "1.dat").write_text("data")
        self.assertEqual(disks.replace(self.machine, self.disk, True)[-1], "--apply")
        start = ["daemon-reload", "start --no-block cairn-volume-1"]
        self.assertEqual(self.calls(), ["stop cairn-volume-1", *start, *start])
        self.assertEqual(((data / "1.dat").read_text(), list(self.other.iterdir())), ("data", []))

    def test_a_wrong_disk_is_refused(self) -> None:
        self.assert_refused(self.root / "disk", "Its disks are: .*disk1, .*disk2")
        with mock.patch.dict(self.devices, {self.disk: 0}):
            self.assert_refused(self.disk, "no disk is mounted")
        with mock.patch.object(disks, "is_in_fstab", return_value=True):
            self.assert_refused(self.disk, "no disk is mounted")
        with mock.patch.dict(self.devices, {self.disk: 2}):
            self.assert_refused(self.disk, "same file system")
        self.write_unit("cairn-volume-1", self.disk / "cairn-volumes", shutil.disk_usage(self.disk).total >> 20)
        self.assert_refused(self.disk, "smaller than six volumes")
        (self.other / "cairn-volumes/1.dat").mkdir(parents=True)
        (self.other / "cairn-volumes.identity").write_text("4567 gland\n")
        self.assert_refused(self.other, "another store or host")

    def test_a_database_is_copied_only_from_a_catalog_that_is_complete(self) -> None:
        carry = self.enterContext(mock.patch("standby.others_carry_the_catalog", return_value=False))
        self.enterContext(mock.patch("installation.check_database"))
        self.assert_refused(self.database, "may hold commits")
        carry.return_value = True
        for status in [{"mayLack": True}, {"primary": None}]:
            with mock.patch.dict(self.admin.return_value, status):
                self.assert_refused(self.database, "may hold commits")
        self.assertEqual(disks.replace(self.machine, self.database, False), [])
        self.assertEqual(self.calls()[-1], f"start --no-block {' '.join(DATABASE)}")
        self.assertTrue(all((self.database / name).is_dir() for name in DATABASE.values()))
