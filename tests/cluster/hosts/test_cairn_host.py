"""The decisions of `cairn-host` that can lose data. The scenarios on three hosts test it with the real programs."""

import dataclasses
import os
import re
import subprocess
import sys
import tempfile
import unittest
from collections import deque
from pathlib import Path
from typing import Any
from unittest import mock

import installation
import maintenance
import restore
import standby
from archive import SEGMENT_BYTES, Backup, History, Segment
from backup import kind_due, restorable_to
from log_queue import LogQueue
from machine import Failure, Machine, Peer
from recovery import Target, backup_for, timeline_for

DAY = 86400
# Timeline 2 begins in segment 0x101, and timeline 4 in segment 0x103. Timeline 3 was abandoned.
HISTORY = History.parse(4, "1\t1/10000A0\tno recovery target specified\n\n2\t1/3000000\tbefore 2027-01-31 14:05:00+00\n")


def backup(timeline: int, first: int, ended: int = 100, is_full: bool = True) -> Backup:
    end = first * SEGMENT_BYTES + 0x100
    return Backup(f"{timeline}-{first}", is_full, ended - 1, ended, Segment(timeline, first), end, 1, "17-1", "7")


class Logs(unittest.TestCase):
    def test_a_service_finishes_although_its_log_is_full_or_stalled(self) -> None:
        script = "import machine as m\nm.Output.queue = m.LogQueue(1)\nfor _ in range(2000): m.say('x' * 1000)"
        with open("/dev/full", "w") as full:
            for output in [full.fileno(), subprocess.PIPE]:
                with subprocess.Popen([sys.executable, "-Bc", script], stdout=output) as service:
                    self.assertEqual(service.wait(120), 0)

    def test_the_next_line_counts_the_dropped_ones(self) -> None:
        with open("/dev/full", "w") as output, tempfile.TemporaryFile() as file:
            queue = LogQueue(output.fileno())
            queue.write("lost")
            queue.drain(120)
            os.dup2(file.fileno(), output.fileno())
            queue.write("next")
            queue.drain(120)
            self.assertEqual(os.pread(file.fileno(), 100, 0), b"warning: dropped log lines that could not be written: 1\nnext\n")


class Sizes(unittest.TestCase):
    def test_postgresql_gets_a_share_of_the_disk_and_the_memory_within_limits(self) -> None:
        script = (Path(installation.__file__).parents[1] / "install.sh").read_text()
        function = re.findall(r"^postgresql_sizes\(\) \{$.*?^\}$", script, re.MULTILINE | re.DOTALL)[0]
        for disk, memory, expected in (
            (4000, 512, (1000, 1024, 128)),
            (100_000, 32_000, (25_000, 10_000, 4000)),
            (8_000_000, 1_000_000, (2_000_000, 16_384, 8192)),
        ):
            output = subprocess.check_output(["sh", "-euc", f"{function}\npostgresql_sizes {disk} {memory}"], text=True)
            sizes = {name: int(value) for name, value in re.findall(r"(\w+): (\d+)MB", output)}
            self.assertEqual((sizes["max_slot_wal_keep_size"], sizes["max_wal_size"], sizes["shared_buffers"]), expected)


class Archive(unittest.TestCase):
    def test_recovery_ends_at_the_first_missing_file_of_the_right_timeline(self) -> None:
        needed = ["0000000100000000000000FF", "000000010000000100000000", "000000020000000100000001"]
        needed += ["000000020000000100000002", "000000040000000100000003", "000000040000000100000004"]
        decoys = {"000000010000000100000001", "000000020000000100000003", "000000030000000100000002"}
        for index, absent in enumerate([*needed, None]):
            files = set(needed) - {absent} | decoys
            found = HISTORY.first_missing(0xFF, lambda prefix, files=files: {name for name in files if name.startswith(prefix)})
            self.assertEqual(found, 0xFF + index)

    def test_a_backup_after_the_branch_or_on_another_timeline_is_not_used(self) -> None:
        usable = [HISTORY.includes(one) for one in (backup(1, 0x100), backup(1, 0x101), backup(3, 0x102), backup(4, 0x200))]
        self.assertEqual(usable, [True, False, False, True])

    def test_the_report_covers_no_commit_in_or_after_a_missing_segment(self) -> None:
        samples = deque([(90, 4), (110, 5), (120, 6), (130, 7)])
        self.assertEqual([restorable_to(backup(1, 5), missing, samples) for missing in (5, 6, 7)], [None, 110, 120])
        self.assertEqual(restorable_to(backup(1, 5), 6, deque()), 100)

    def test_a_gap_or_the_interval_starts_a_backup(self) -> None:
        full, diff = backup(1, 1, ended=1), backup(1, 9, ended=7 * DAY, is_full=False)
        self.assertEqual(kind_due([], False, DAY, 5), "full")
        self.assertIsNone(kind_due([full], False, DAY, DAY - 1))
        self.assertEqual(kind_due([full], True, DAY, 5), "diff")
        self.assertEqual(kind_due([full], False, DAY, DAY), "diff")
        self.assertEqual(kind_due([full, diff], False, DAY, 8 * DAY), "full")

    def test_a_time_is_restored_on_the_timeline_that_the_store_had_then(self) -> None:
        backups, archived = [backup(1, 1, ended=100), backup(2, 0x102, ended=300)], {1: 0, 2: 200, 4: 900}
        self.assertEqual([timeline_for(Target(at), backups, archived) for at in (150, 250, 899, 900, None)], [1, 2, 2, 4, 4])
        copied = dict.fromkeys((2, 4), 5000) | {1: 0}
        self.assertEqual(timeline_for(Target(800), backups, copied), 2)
        self.assertEqual(backup_for(Target(250), backups, HISTORY), backups[0])
        self.assertRaisesRegex(Failure, "old enough", backup_for, Target(50), backups, HISTORY)
        self.assertRaisesRegex(Failure, "no timeline 3", timeline_for, Target(timeline=3), backups, archived)


class DataDirectory(unittest.TestCase):
    def setUp(self) -> None:
        parent = self.enterContext(tempfile.TemporaryDirectory())
        hosts = [Peer(name, name, "192.0.2.1", parent, 1) for name in "abc"]
        self.machine = Machine(hosts[0], hosts, [], False, None)
        self.data = self.machine.database / "data"
        (self.data / "base").mkdir(parents=True)
        (self.data / "base/1").write_text("rows")
        (self.data / "global").mkdir()
        (self.data / "global/pg_control").touch()
        self.enterContext(mock.patch("etcd.get", return_value=None))
        self.enterContext(mock.patch("etcd.is_formed", return_value=True))
        self.catalog = {"mayLack": False, "zonesDiffer": False, "primary": {}}
        follower = {"application_name": "c", "state": "streaming", "sync_state": "quorum"}
        self.members: dict[str, Any] = {"b": {"role": "primary", "state": "running", "replication": [follower]}}
        self.members["b"] |= {"database_system_identifier": "7", "timeline": 1}
        self.enterContext(mock.patch("gate.record", return_value={"system": 7, "approved": {"server": "b", "timeline": 1}}))
        self.enterContext(mock.patch.object(Machine, "member", lambda _, host: self.members.get(host.name, {})))
        self.enterContext(mock.patch("standby.admin", lambda *_: self.catalog))
        self.systemctl = self.enterContext(mock.patch("standby.systemctl"))

    def refuses(self, reason: str) -> None:
        self.assertRaisesRegex(Failure, reason, standby.Standby(self.machine).copy_again)
        self.assertTrue((self.data / "base/1").exists())

    def test_a_standby_is_copied_once_and_keeps_its_old_files(self) -> None:
        standby.Standby(self.machine).copy_again()
        self.assertEqual([file.read_text() for file in self.machine.database.glob("data*/base/1")], ["rows"])
        self.assertFalse(self.data.exists())
        (self.data / "base").mkdir(parents=True)
        (self.data / "base/1").touch()
        self.refuses("less than six hours ago")

    def test_no_copy_while_the_directory_may_be_needed(self) -> None:
        for field in ("mayLack", "zonesDiffer"):
            with mock.patch.dict(self.catalog, {field: True}):
                self.refuses("needs a review")
        with mock.patch.dict(self.members["b"], replication=[]):
            self.refuses("a synchronous standby")
        with mock.patch("standby.size_of", return_value=1 << 60):
            self.refuses("free space")
        self.systemctl.assert_not_called()

    def test_a_fault_while_patroni_stops_cancels_the_copy(self) -> None:
        self.systemctl.side_effect = lambda *_: self.members.clear()
        self.refuses("a synchronous standby")
        self.assertIn("start", self.systemctl.call_args.args)

    def test_only_a_database_from_before_the_restore_is_moved_aside(self) -> None:
        for restored, own, is_kept in ((None, None, True), ("b", "b", True), ("b", "a", False)):
            if own:
                (self.data / restore.RESTORE_FILE).write_text(own)
            with mock.patch("etcd.get", return_value=restored):
                restore.check_data(self.machine)
            self.assertEqual(self.data.exists(), is_kept)

    def test_half_a_copy_is_moved_aside(self) -> None:
        (self.data / "global/pg_control").unlink()
        restore.check_data(self.machine)
        self.assertFalse(self.data.exists())

    def test_the_socket_lock_from_before_a_power_cut_is_removed(self) -> None:
        lock = self.machine.database / ".s.PGSQL.5432.lock"
        lock.write_text("250\n")
        restore.check_data(self.machine)
        self.assertEqual((lock.exists(), (self.data / "base/1").exists()), (False, True))

    def test_a_host_with_the_lock_still_checks_before_it_stops_what_runs(self) -> None:
        machine = dataclasses.replace(self.machine, units=["cairn-etcd", "cairn"])
        states = {"cairn-etcd": "active", "cairn": "failed"}
        self.enterContext(mock.patch("etcd.get", return_value="a"))
        self.enterContext(mock.patch.multiple(maintenance, lock=mock.Mock(), state_of=states.get))
        self.enterContext(mock.patch("maintenance.run", side_effect=Failure("no gateway")))
        self.assertRaisesRegex(Failure, "Nothing was stopped", maintenance.begin, machine, 0, False)
        states["cairn-etcd"] = "inactive"
        maintenance.begin(machine, 0, False)

    def test_a_host_that_does_not_respond_blocks_a_restore(self) -> None:
        machine = dataclasses.replace(self.machine, hosts=self.machine.hosts[:2])
        with mock.patch("socket.create_connection", side_effect=TimeoutError):
            self.assertRaisesRegex(Failure, "--powered-off b", restore.check_others_are_stopped, machine, [])
            restore.check_others_are_stopped(machine, ["b"])
        with mock.patch("socket.create_connection"):
            self.assertRaisesRegex(Failure, "On b, run", restore.check_others_are_stopped, machine, ["b"])


class BackupTest(unittest.TestCase):
    def test_an_additional_database_is_refused_before_the_recovery(self) -> None:
        with tempfile.TemporaryDirectory() as name:
            Path(name, "cairn.toml").write_text('[[additional_databases]]\nname = "more"\n\n[[zones]]\nname = "a"\n')
            recover = mock.Mock(side_effect=AssertionError("the recovery has begun"))
            with mock.patch.multiple(restore, ETC=Path(name), recover=recover), mock.patch("shutil.chown"):
                self.assertRaisesRegex(Failure, "has a table", restore.test, mock.Mock(), mock.Mock(), Path(name))


class StoreRestore(unittest.TestCase):
    def test_only_a_gateway_that_keeps_running_during_a_restore_may_be_unready(self) -> None:
        unready = mock.Mock(side_effect=Failure("starting"))
        self.enterContext(mock.patch.multiple(installation, admin=unready, START_SECONDS=0, RESTORE_START_SECONDS=0))
        with mock.patch("installation.gateway_process", return_value=7):
            installation.check_gateway(may_restore=True)
            self.assertRaisesRegex(Failure, "cannot use the catalog", installation.check_gateway, may_restore=False)
        for processes in ([7, 8], [7, 0], [0, 0]):
            with mock.patch("installation.gateway_process", side_effect=processes):
                self.assertRaisesRegex(Failure, "cannot use the catalog", installation.check_gateway, may_restore=True)


class VolumeGrowth(unittest.TestCase):
    def resume(self, disks: int) -> list[str]:
        """Returns the commands for the master. Its outputs are those of SeaweedFS 4.18 with one server that has no volume."""
        outputs = {
            "volume.list\n": "> Topology volumeSizeLimit:30000 MB hdd(volume:0/8 active:0 free:8 remote:0)\n",
            "cluster.ps\n": "> * filers 0\n* volume servers 1\n  * data center: a\n    * rack: a\n      * 192.0.2.1:8080\n",
            "help\n": "volume.growth.resume",
        }
        host, shell = Peer("a", "a", "192.0.2.1", "", disks), mock.Mock(side_effect=lambda _, text: outputs.get(text, ""))
        with mock.patch.multiple(installation, weed_shell=shell, START_SECONDS=0):
            installation.resume_volume_growth(Machine(host, [host], [], False, None))
        return [call.args[1] for call in shell.call_args_list]

    def test_a_server_without_volumes_is_counted(self) -> None:
        self.assertIn("volume.growth.resume", self.resume(1)[-1])

    def test_a_missing_server_is_reported(self) -> None:
        self.assertRaisesRegex(Failure, "has 1 of the 2 volume servers", self.resume, 2)


class Progress(unittest.TestCase):
    def test_a_standby_that_replays_slowly_is_left_alone(self) -> None:
        progress = standby.Progress()
        self.assertEqual({progress.observe(900, second, second) for second in range(0, 900, 50)}, {None})

    def test_a_crash_loop_is_restarted_before_it_is_copied(self) -> None:
        progress = standby.Progress()
        self.assertEqual([progress.observe(0, at, now) for at, now in ((9, 0), (0, 30), (9, 60))], [None, None, "restart"])
        progress.restarted()
        self.assertEqual([progress.observe(0, 9, now) for now in (70, 129, 130)], [None, None, "copy"])

    def test_a_stuck_standby_is_not_restarted_while_the_primary_may_be_held(self) -> None:
        """P12"""
        stuck = standby.Standby(mock.Mock(**{"member.return_value": {}, "is_following.return_value": False}))
        stuck.progress = mock.Mock(**{"observe.return_value": "restart"})
        systemctl = mock.Mock()
        host = {"patroni_processes": dict, "state_of": lambda _: "active", "others_carry_the_catalog": lambda _: True}
        admin = mock.Mock(side_effect=[Failure("no usable PostgreSQL primary"), {}, {"primary": {}}])
        with mock.patch.multiple(standby, **host, admin=admin, systemctl=systemctl, exclusively=mock.MagicMock()):
            for _ in range(2):
                self.assertRaises(Failure, stuck.rejoin)
            systemctl.assert_not_called()
            stuck.rejoin()
        systemctl.assert_called_once()
