"""A candidate that cannot finish its promotion gives way to another member (P14)."""

import contextlib
import os
import shlex
import shutil
import subprocess
from collections.abc import Container
from pathlib import Path

import pytest
from harness import Machine, eventually
from members import Member, PatroniCluster

pytestmark = pytest.mark.extended

MIB = 1 << 20


class FailedPromotions(Machine):
    cluster: PatroniCluster

    def start(self, script: str = "{hook}") -> list[Member]:
        """`script` is each member's `pre_promote`. It runs in the member's home directory."""
        self.cluster = PatroniCluster(self, start=False)
        for member in self.cluster.members:
            command = script.format(hook=shlex.join(member.hook()))
            member.config["postgresql"]["pre_promote"] = shlex.join(["sh", "-c", command])
        self.cluster.start()
        self.cluster.members[0].sql("CREATE TABLE committed AS SELECT 1")
        return self.cluster.members

    def failure(self, member: Member) -> str:
        return self.cluster.etcd.get(f"cairn-gate-failures/{member.name}") or ""

    def wait_for_writes(self, *candidates: Member, timelines: Container[int] = (2,)) -> None:
        """One of these members must be promoted, and have the earlier commit."""

        def new_primary() -> Member | None:
            primary = self.cluster.primary()
            return primary if primary in candidates and self.cluster.record()["approved"]["timeline"] > 1 else None

        primary = eventually("a candidate is the primary", new_primary, seconds=240, interval_max=1)
        approved = self.cluster.record()["approved"]
        assert approved["server"] == primary.name
        assert approved["timeline"] in timelines
        assert primary.sql("INSERT INTO committed VALUES (2); SELECT count(*) FROM committed") == "2"
        eventually("the failures are deleted", lambda: not any(map(self.failure, self.cluster.members)))

    def fill_wal_disk(self, member: Member) -> Path:
        """Moves a standby's `pg_wal` to a full disk. Returns the file that fills it."""
        if os.geteuid() != 0:
            pytest.skip("not applicable: only root can mount a small disk")
        disk, wal = member.home / "disk", member.data / "pg_wal"
        member.patroni.terminate()
        member.patroni.wait(120)
        disk.mkdir()
        size = sum(file.stat().st_size for file in wal.iterdir()) + 64 * MIB
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", disk], check=True)
        self.addCleanup(subprocess.run, ["umount", "--lazy", disk], check=True)
        wal.symlink_to(shutil.move(wal, disk))
        member.start()
        self.cluster.wait_until_healthy()
        with contextlib.suppress(OSError), (disk / "filler").open("wb", buffering=0) as filler:
            for _ in range(size // MIB + 1):
                filler.write(bytes(MIB))
        return disk / "filler"

    def forbid_promotion(self, member: Member) -> None:
        member.config["tags"]["nofailover"] = True
        member.reload()
        self.cluster.hurry("the tag is set", lambda: self.cluster.etcd.json(f"members/{member.name}")["tags"].get("nofailover"))

    def test_a_standby_with_a_full_wal_disk_gives_way(self) -> None:
        geneva, gland, lucerne = self.start()
        filler = self.fill_wal_disk(gland)
        self.cluster.switch_over(gland)
        self.wait_for_writes(geneva, lucerne)
        assert "gland cannot write a new timeline" in gland.log()
        assert "selected new timeline" not in gland.log()
        filler.unlink()
        self.cluster.wait_until_healthy()

    def test_the_only_candidate_is_reported_until_its_disk_has_space(self) -> None:
        geneva, gland, lucerne = self.start()
        filler = self.fill_wal_disk(gland)
        self.forbid_promotion(lucerne)
        geneva.lose()
        geneva.expire()

        def problem() -> str:
            return self.cluster.etcd.json("cairn-gate/lucerne").get("problem") or ""

        eventually("the view names the disk", lambda: "gland cannot write a new timeline" in problem(), seconds=180)
        assert self.cluster.record()["approved"]["server"] == "geneva"
        filler.unlink()
        self.wait_for_writes(gland)
        eventually("the view has no problem", lambda: not problem())

    def test_a_server_that_crashes_in_every_promotion_gives_way(self) -> None:
        geneva, gland, lucerne = self.start()
        # PostgreSQL exits if it cannot create the first segment of its new timeline.
        obstacles = [gland.data / f"pg_wal/{2:08X}{segment:016X}" for segment in range(1, 32)]
        for obstacle in obstacles:
            obstacle.mkdir()
        self.cluster.switch_over(gland)
        self.wait_for_writes(geneva, lucerne)
        assert "selected new timeline" in gland.log()
        for obstacle in obstacles:
            obstacle.rmdir()
        self.cluster.wait_until_healthy()

    def test_a_server_that_crashes_after_it_has_started_its_timeline_gives_way_to_a_follower(self) -> None:
        geneva, gland, lucerne = self.start()
        # PostgreSQL exits if this command dies of a signal. It has written the first record of the new timeline by then.
        gland.config["postgresql"]["recovery_conf"] = {"recovery_end_command": "kill -KILL $$"}
        gland.reload()
        self.cluster.hurry("the command is set", lambda: gland.try_sql("SHOW recovery_end_command"))
        self.cluster.switch_over(gland)
        self.wait_for_writes(geneva, lucerne, timelines=range(3, 100))

    def test_a_preferred_member_whose_hook_always_fails_gives_way(self) -> None:
        geneva, gland, lucerne = self.start("[ ! -e broken ] && {hook}")
        (lucerne.home / "broken").touch()
        # The others defer to this member in every election, as they do to one with more WAL.
        lucerne.config["tags"]["failover_priority"] = 2
        lucerne.reload()
        self.cluster.hurry("the tag is set", lambda: "failover_priority" in self.cluster.etcd.json("members/lucerne")["tags"])
        self.cluster.switch_over(lucerne)
        self.wait_for_writes(geneva, gland)
        assert "pre-promote script failed" in lucerne.log()

    def hang_on_one_standby(self, script: str) -> None:
        """`script` has `HANG` where the first standby that gets there stops, in that run and in every later one."""
        geneva, *standbys = self.start(script.replace("HANG", "if mkdir ../hung || [ -e hung ]; then >hung; kill -STOP $$; fi"))
        geneva.lose()
        geneva.expire()
        (hung,) = eventually("a hook hangs", lambda: [one for one in standbys if (one.home / "hung").exists()], seconds=180)
        (other,) = set(standbys) - {hung}
        # With the old primary, the other standby has a second server even if it is behind the hung one.
        geneva.start()
        self.wait_for_writes(geneva, other)
        assert "no promotion is approved, because" in other.log("watch")
        self.cluster.wait_until_healthy()

    def test_a_member_whose_hook_hangs_before_its_approval_gives_way(self) -> None:
        self.hang_on_one_standby("HANG; {hook}")

    def test_a_member_whose_hook_hangs_after_its_approval_gives_way(self) -> None:
        self.hang_on_one_standby("{hook} || exit; HANG")

    def test_the_only_candidate_gets_another_run_of_its_hung_hook(self) -> None:
        geneva, gland, lucerne = self.start("if mkdir hung; then kill -STOP $$; fi; {hook}")
        self.forbid_promotion(lucerne)
        geneva.lose()
        geneva.expire()
        self.wait_for_writes(gland)
        assert (gland.home / "hung").exists()
