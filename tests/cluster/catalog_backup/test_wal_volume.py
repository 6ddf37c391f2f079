"""When the catalog completes a WAL segment (ADR 82), and the reporter's forecast for the primary's volume."""

import unittest
from datetime import UTC, datetime, timedelta

from archives import REPOSITORY, Server
from backup_risks import Usage, Volume, plugin
from harness import Machine

START = datetime(2026, 5, 4, tzinfo=UTC)
SEGMENT = 16 << 20


class Switches(Machine):
    def switches_after(self, minutes: int) -> bool:
        """Lets that much time pass for the function, whose timeout is 30 minutes here, and calls it twice."""
        passed = f"interval '{minutes} min'"
        self.server.query(f"UPDATE wal_switch SET changed = changed - {passed}, segment_seen = segment_seen - {passed}")
        before = self.server.segment()
        self.server.query("SELECT switch_wal_if_due(), switch_wal_if_due()")
        count = int(self.server.segment(), 16) - int(before, 16)
        self.assertLessEqual(count, 1)
        if not (self.directory / "outage").exists():
            self.server.wait_for_archiver()
        return count == 1

    def write(self, table: str) -> None:
        self.server.query(f"INSERT INTO {table} VALUES (uuid_send(gen_random_uuid()), ''); SELECT pg_stat_force_next_flush()")

    def check(self, segment_mib: int) -> None:
        settings = {"cairn.archive_timeout": "30min", "archive_command": "while test -e ../outage; do sleep 0.1; done"}
        self.server = Server(self, "postgres", segment_mib=segment_mib, autovacuum="off", **settings)
        self.server.query("CREATE SCHEMA cairn; CREATE TABLE migrations (version integer, oldest integer)")
        for path in sorted(REPOSITORY.glob("crates/cairn-catalog/src/postgres/schema/*.sql")):
            self.server.query(f"{path.read_text()} SELECT pg_stat_force_next_flush()")
        self.server.query("SELECT pg_switch_wal(), switch_wal_if_due()")
        self.assertEqual([self.switches_after(minutes) for minutes in (20, 15, 35, 35, 35)], [False, True, True, False, False])
        self.write("leases")
        self.write("meters")
        self.assertFalse(self.switches_after(35))
        self.write("access_keys")
        self.assertTrue(self.switches_after(0))
        self.assertTrue(self.switches_after(-600), "the clock has gone back")

        (self.directory / "outage").touch()
        for is_first in (True, False, False):
            self.write("access_keys")
            self.assertEqual(self.switches_after(35), is_first)
        (self.directory / "outage").unlink()
        self.server.wait_for_archiver()
        self.assertEqual([self.switches_after(600), self.switches_after(35)], [True, False])

    def test_only_a_change_with_a_working_archive_completes_a_segment(self) -> None:
        self.check(16)

    def test_small_segments_are_completed_alike(self) -> None:
        self.check(1)


class Risks(unittest.TestCase):
    def hours_left(self, written: int, archived: int, holds_data: bool = True) -> list[int | None]:
        """The forecast every minute. So many segments are written and archived every fifth. The tables take 10 GiB."""
        volume = Volume(20 << 30, holds_data)
        forecasts = []
        for minute in range(66):
            now = START + timedelta(minutes=minute)
            step = minute // 5
            full = volume.full_at(Usage(now, (2 + step * written) * SEGMENT, (1 + step * archived) * SEGMENT, SEGMENT, 10 << 30))
            forecasts.append(full and round((full - now) / timedelta(hours=1)))
        return forecasts

    def test_only_a_growing_backlog_has_a_forecast(self) -> None:
        self.assertEqual(self.hours_left(50, 50), [None] * 66)
        self.assertEqual(self.hours_left(1, 0)[:10], [None] * 5 + [48] * 5)
        self.assertEqual(self.hours_left(1, 0)[-1], 47)
        self.assertEqual(self.hours_left(1, 0, holds_data=False)[5], 101)
        self.assertEqual(self.hours_left(50, 40)[-1], 4)

    def test_an_old_or_unknown_plugin_is_a_risk(self) -> None:
        image = "registry.example:5000/sidecar:v0.16.0"
        self.assertIsNone(plugin("0.16.0", image))
        self.assertIsNone(plugin("1.0.0", "sidecar:own"))
        self.assertIn("a restore can fail", plugin("0.9.0", image))
        self.assertIn("a restore can fail", plugin("0.15.1", image))
        self.assertIn("unknown", plugin("", image))
        self.assertIn("backup.image", plugin("0.17.0", image))
