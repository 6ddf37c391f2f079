"""The verdict on real recoveries, each of which cannot download one file of the archive."""

import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

from archives import Server
from harness import Machine, stop
from repository import Repository
from verify_restore import verdict


class Directory(Repository):
    """An archive that `cp` writes, which is much cheaper than Barman."""

    def keys(self, directory: str, after: str = "") -> Iterator[str]:
        return map(str, Path(self.url).iterdir())

    def read(self, key: str) -> bytes:
        return Path(key).read_bytes()


class Verdicts(Machine):
    def start(self, name: str, archive: str, failing: str = "none", **settings: str) -> Server:
        self.output(f"mkdir -p -m 777 {archive}")
        restore = f"cp -a base/. {name}" if name != "first" else ""
        settings["restore_command"] = f"test %f != {failing} && (cp ../source/%f %p || cp ../source/%f.partial %p)"
        return Server(self, name, restore, self.segment_mib, archive_command=f"cp %p ../{archive}/%f", **settings)

    def add_row(self, server: Server) -> None:
        server.query("INSERT INTO rows DEFAULT VALUES")
        server.query("SELECT pg_switch_wal()")

    def crash(self, server: Server) -> None:
        server.wait_for_archiver()
        stop(server.process, signal.SIGQUIT)
        shutil.rmtree(server.directory)

    def restore(self, failing: str = "none", **settings: str) -> int:
        """Returns the number of restored rows."""
        self.output("rm -rf own")
        server = self.start("restored", "own", failing, **settings)
        rows = int(server.query("SELECT count(*) FROM rows"))
        self.crash(server)
        return rows

    def state(self) -> str:
        source, own = (Directory(None, str(self.directory / name)) for name in ("source", "own"))
        found = verdict(source, own, self.segment_mib << 20)
        print(found)
        return found.state

    def check(self, segment_mib: int) -> None:
        self.segment_mib = segment_mib
        first = self.start("first", "source")
        first.query("CREATE TABLE rows (); CREATE TABLE others ()")
        self.output(f"pg_basebackup -d '{first.connection('postgres')}' -D base --checkpoint=fast --no-sync")
        needed = [first.segment(), "00000002.history"]
        self.add_row(first)
        # A failover in the middle of a segment, after which the old primary still archives that segment.
        first.query("SELECT pg_create_restore_point('failover'); INSERT INTO others DEFAULT VALUES")
        first.query("SELECT pg_switch_wal()")
        self.crash(first)
        second = self.start("second", "source", recovery_target_name="failover", recovery_target_action="promote")
        needed.append(second.segment())
        self.add_row(second)
        between = second.query("SELECT now()")
        needed.append(second.segment())
        second.query("INSERT INTO rows DEFAULT VALUES")
        # No record ends in the last archived segment.
        second.query(f"SELECT pg_logical_emit_message(true, 'test', repeat('.', {2 * segment_mib << 20}))")
        self.crash(second)

        for name in needed:
            self.assertLess(self.restore(name), 3, name)
            self.assertEqual(self.state(), "incomplete", name)
        (self.directory / "source" / needed[0]).rename(self.directory / "lost")
        self.assertEqual((self.restore(), self.state()), (0, "incomplete"))
        (self.directory / "lost").rename(self.directory / "source" / needed[0])
        self.assertEqual(self.restore(recovery_target_time=between, recovery_target_action="promote"), 2)
        self.assertEqual(self.state(), "complete")
        self.assertEqual((self.restore(), self.state()), (3, "complete"))
        for change in (f"truncate -s 8192 source/{needed[-1]}", "rm source/00000002*", "rm -r source", "rm own/*"):
            self.output(change)
            self.assertEqual(self.state(), "unknown", change)

    def test_only_a_whole_recovery_is_complete(self) -> None:
        self.check(16)

    def test_the_verdict_holds_for_small_segments(self) -> None:
        self.check(1)
