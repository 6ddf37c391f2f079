"""Pairs and triples of faults in clustered mode, and the commands that can abandon data (ADR 50)."""

import contextlib
import os
import shutil
import signal
import time
from pathlib import Path

from cluster.zone_faults.zones import SIZES, Server, Store, Zone, content
from harness import BUCKET, ZONES, Gateway, Master, eventually


class Pairs(Store):
    def test_a_zone_and_a_volume_server_are_lost(self) -> None:
        self.start()
        self.fill(inline=2, replicated=12, multipart=1, coded=4)
        server = self.geneva.server_of("replicated-0")
        self.lucerne.erase()
        server.erase()
        self.assert_readable()
        volumes = self.missing(self.geneva)
        server.start()

        impact = self.gateway.admin(f"zone abandon-volume geneva {volumes} --dry-run")["impact"]
        self.assertEqual(impact["unreadable"]["chunks"], 0)
        self.assertGreaterEqual(impact["atRisk"]["bytes"], 4 * SIZES["coded"] + SIZES["replicated"])
        self.assertEqual(self.missing(self.geneva), volumes, "the dry run has declared volumes lost")
        self.assertIn("unreadable if one more zone fails", self.succeeds(f"zone abandon-volume geneva {volumes} --apply"))
        self.replace(self.lucerne)
        self.assert_recovered()

    def test_a_zone_is_lost_and_a_sector_is_bad(self) -> None:
        self.start()
        self.fill(replicated=4, multipart=1, coded=2)
        self.lucerne.erase()
        self.geneva.corrupt("replicated-0")
        self.gland.corrupt("coded-0")
        # B11: no copy of this object is intact, but each frame is. SeaweedFS serves no part of a small damaged needle.
        self.geneva.corrupt("multipart-0")
        self.gland.corrupt("multipart-0", 200_000)
        self.assert_readable()
        self.replace(self.lucerne)
        self.assert_recovered()
        self.assertGreaterEqual(self.status()["repair"]["damageCleared"], 2)

    def test_a_zone_is_lost_and_a_volume_server_is_rolled_back(self) -> None:
        self.start()
        self.fill(replicated=2)
        server, snapshot = self.gland.server_of("replicated-0"), self.directory / "snapshot"
        shutil.copytree(server.directory, snapshot)
        self.fill(replicated=8, coded=3)
        self.lucerne.erase()
        server.erase()
        shutil.copytree(snapshot, server.directory, dirs_exist_ok=True)
        server.start()
        self.assert_readable()
        eventually("the rollback is noticed", lambda: self.state(self.gland).get("quarantinedVolumes"))
        if self.state(self.gland).get("missingVolumes"):
            self.succeeds(f"zone abandon-volume gland {self.missing(self.gland)} --apply")
        # The option saves the two minutes until the volumes are released.
        self.replace(self.lucerne, "--accept-data-loss")
        eventually("lucerne is rebuilt", lambda: self.state(self.lucerne).get("chunks", {}).get("count", 0) >= 10 + 3 * 3)
        self.assert_readable()
        self.assert_recovered()

    def test_two_zones_are_offline_and_return(self) -> None:
        self.start()
        self.fill(inline=2, replicated=4, coded=2)
        # One zone that hangs, or that refuses connections, does not keep a gateway from starting.
        for process in (server.process for server in (self.gland, *self.gland.servers)):
            process.send_signal(signal.SIGSTOP)
        for key in ("after-a-hang", "after-a-stop"):
            self.gateway.stop()
            self.gateway = Gateway(self, "gateway-geneva", "cairn serve --config gateway-geneva.toml")
            eventually("two zones serve", lambda: self.gateway.phases().count("serving") == 2)
            self.gateway.put(key)
            self.assertTrue(self.gateway.has(key))
            self.gland.stop()
        self.lucerne.stop()
        self.assert_readable(self.named("inline") + self.named("replicated"))
        self.assertFalse(self.is_readable("coded-0"))
        self.fails("zone wait --timeout 1s")
        self.gland.start()
        self.lucerne.start()
        self.assert_recovered()

    def test_a_zone_and_two_volume_servers_are_lost_and_one_returns(self) -> None:
        self.start()
        self.fill(inline=2, replicated=12, multipart=1, coded=4)
        erased, stopped = self.geneva.server_of("replicated-0"), self.gland.server_of("replicated-0")
        self.lucerne.erase()
        self.succeeds("job pause repair")
        self.replace(self.lucerne)
        erased.erase()
        volumes = self.missing(self.geneva)
        erased.start()
        self.succeeds(f"zone abandon-volume geneva {volumes} --apply")
        stopped.stop()
        checksums, command = stopped.checksums(), f"zone abandon-volume gland {self.missing(self.gland)}"
        self.assertNotIn("reads use the other zones", self.status_text())

        for option in ["--apply", "--dry-run"]:
            self.fails(f"{command} {option}", "would be unreadable", "--accept-data-loss", "Nothing was changed")
        impact = self.gateway.admin(f"{command} --dry-run --accept-data-loss")["impact"]
        self.assertGreaterEqual(impact["unreadable"]["bytes"], 4 * SIZES["coded"] + SIZES["replicated"])
        self.assertNotIn("is restoring", self.succeeds(f"{command} --apply --accept-data-loss"))
        self.succeeds("job resume repair")
        self.assertEqual([self.is_readable(key) for key in ["inline-0", "replicated-0", "coded-0"]], [True, False, False])
        eventually("the loss is reported", lambda: self.status()["repair"]["chunksWithoutCopy"] > 0)
        eventually("lucerne is being rebuilt", lambda: self.state(self.lucerne)["phase"] == "serving")
        self.assertNotRegex(self.status_text(), r"No action is needed|left, about|Bring (the )?offline zones back")
        self.assertTrue(checksums)
        self.assertEqual(stopped.checksums(), checksums)

        stopped.start()
        eventually("the last copies are read", lambda: self.is_readable("replicated-0") and self.is_readable("coded-0"))
        self.assert_recovered()
        stopped.erase()
        self.assert_readable()

    def test_the_cluster_of_a_replaced_zone_returns_with_last_copies(self) -> None:
        self.start(servers=1)
        self.fill(replicated=4)
        self.lucerne.stop()
        self.geneva.stop()
        eventually("a minute has passed", lambda: "geneva is not healthy" in self.gateway.run("zone replace lucerne").stderr)
        self.gland.stop()
        self.fails("zone replace lucerne --apply", "4 chunks (1200000 bytes) would be unreadable", "--accept-data-loss")
        self.geneva.start()
        self.gland.start()
        eventually("two zones are back", lambda: self.gateway.phases()[:2] == ["serving"] * 2)
        self.geneva.corrupt("replicated-0")
        self.gland.corrupt("replicated-0")
        old = self.lucerne.servers.pop()
        self.lucerne.erase()
        self.replace(self.lucerne)
        Server(self.lucerne)
        eventually("the loss is reported", lambda: self.status()["repair"]["chunksWithoutCopy"] == 1)
        self.assertFalse(self.is_readable("replicated-0"))

        checksums = old.checksums()
        self.assertTrue(checksums)
        old.start()
        eventually("the last copy is read", lambda: self.is_readable("replicated-0"))
        self.assert_recovered()
        self.assertLessEqual(checksums.items(), old.checksums().items())


class Volumes(Store):
    def test_rolled_back_and_truncated_volumes_are_quarantined_and_released_while_a_zone_is_lost(self) -> None:
        self.start()
        collection = f"cairn-{self.status()['store']}-1-1"
        for server in self.gland.servers:
            self.gland.request(f"/vol/grow?collection={collection}&dataNode={server.http}&count=2")
        restored, short_index, truncated = self.gland.servers
        while not all(server.files() for server in self.gland.servers):
            self.fill(replicated=7)
        shutil.copytree(restored.directory, self.directory / "snapshot")
        before = restored.checksums()
        while all(restored.checksums()[path] == checksum for path, checksum in before.items()):
            self.fill(replicated=7)

        def unsealed() -> set[tuple[Path, int]]:
            """The sizes of the volumes that do not end with a seal, which is a needle of less than 200 bytes."""
            files = [path for server in self.gland.servers for path in server.files()]
            last = {path: int.from_bytes(path.with_suffix(".idx").read_bytes()[-4:]) for path in files}
            return {(path, path.stat().st_size) for path in files if not 0 < last[path] < 200}

        def is_sealed() -> bool:
            with contextlib.suppress(AssertionError):
                eventually("a probe has sealed the volumes", lambda: not unsealed(), 35)
            # The recorded length covers a chunk that arrived during a seal, so only another write gets that volume a new seal.
            stale = unsealed()
            deadline = time.monotonic() + 60
            while stale & unsealed() and time.monotonic() < deadline:
                self.fill(replicated=7)
            return not stale

        eventually("the volumes are sealed", is_sealed, 200)
        # The catalog records the seals before the next probe ends, which any dry run waits for.
        self.fails("zone abandon-volume gland 9999 --dry-run", "is not missing")
        self.lucerne.erase()
        for server in self.gland.servers:
            server.stop()
        shutil.copytree(self.directory / "snapshot", restored.directory, dirs_exist_ok=True)
        for path in short_index.files():
            os.truncate(path.with_suffix(".idx"), path.with_suffix(".idx").stat().st_size - 32)
        numbers = {int(path.stem.rsplit("_", 1)[1]) for path in truncated.files()}
        for path in truncated.files():
            os.truncate(path, path.stat().st_size - 100_000)
        for server in self.gland.servers:
            server.start()

        eventually("the volumes are quarantined", lambda: numbers <= set(self.state(self.gland).get("quarantinedVolumes", [])))
        self.assertRegex(self.status_text(), rf"gland: volumes? .*\b{min(numbers)}\b.* quarantined .* Keep the server running")
        self.assertRegex(self.doctor().stdout, r"Zone gland: .*volumes? [\d, ]+ (is|are)\s+quarantined")
        self.assertGreaterEqual(self.metric('cairn_zone_unhealthy_volumes{zone="gland",state="quarantined"}'), len(numbers))
        self.assert_readable()
        eventually("a minute has passed", lambda: "gland is not healthy" in self.gateway.run("zone replace lucerne").stderr)
        self.replace(self.lucerne)
        # A volume that was still unused in the snapshot has lost its first seal too, so it counts as missing.
        if self.state(self.gland).get("missingVolumes"):
            self.succeeds(f"zone abandon-volume gland {self.missing(self.gland)} --apply")
        self.assert_recovered()

    def test_the_figures_cover_all_catalog_databases(self) -> None:
        self.start(servers=1, is_sharded=True)
        buckets: list[str] = []
        blobs = f"psql '{self.additional}' -qAt -c 'SET search_path = cairn, public' -c 'SELECT count(*) FROM blobs'"
        while not 0 < int(self.output(blobs)) < len(buckets):
            buckets.append(f"bucket-{len(buckets)}")
            self.gateway.s3.create_bucket(Bucket=buckets[-1])
            self.gateway.put("key", buckets[-1])
        self.succeeds("zone wait --timeout 120s")
        self.lucerne.servers[0].erase()
        eventually("the master has noticed", self.lucerne.is_up)
        self.fails("zone abandon-volume lucerne 9999 --dry-run", "is not missing")
        for command in [f"abandon-volume lucerne {self.missing(self.lucerne)}", "replace lucerne"]:
            eventually("it is allowed", lambda command=command: self.gateway.run(f"zone {command} --dry-run").returncode == 0)
            self.assertEqual(self.gateway.admin(f"zone {command} --dry-run")["impact"]["degraded"]["chunks"], len(buckets))
        self.succeeds("zone replace lucerne --apply")
        self.lucerne.servers[0].start()
        self.assert_recovered()
        self.assertTrue(all(self.gateway.has("key", bucket) for bucket in buckets))

    def test_every_gateway_reports_a_loss_until_its_object_is_deleted(self) -> None:
        self.start(servers=1, gateways=2)
        self.fill(replicated=2)
        for zone in self.zones:
            zone.corrupt("replicated-0")
        self.assertFalse(self.is_readable("replicated-0"))
        eventually("the loss is recorded", lambda: self.metric("cairn_chunks_without_copy") == 1)
        self.gateway.stop()
        self.gateways[0] = self.gateway = self.start_gateway("geneva")
        for zone, gateway in zip(self.metrics, self.gateways, strict=True):
            gateway.wait_for("serving")
            self.assertEqual(gateway.run("zone wait --timeout 2s").returncode, 1, zone)
            self.assertEqual(self.doctor(zone).returncode, 1, zone)
            self.assertEqual(self.metric("cairn_chunks_without_copy", zone), 1, zone)
        self.gateway.s3.delete_object(Bucket=BUCKET, Key="replicated-0")
        self.assertEqual(self.gateways[1].run("zone wait --timeout 150s").returncode, 0)

    def test_every_kind_of_loss_is_named_and_ends(self) -> None:
        """B15: found corruption, a small object, an open upload, and a chunk outside a copied range."""
        self.start(servers=1)
        self.fill(inline=1, replicated=1)
        self.succeeds("job pause repair")
        self.geneva.corrupt("replicated-0")
        self.gland.corrupt("replicated-0")
        self.fails("data-audit start --settle 1s")
        self.gateway.kill()
        self.gateway = self.start_gateway("geneva")
        self.gateway.wait_for("serving")
        eventually("the corruption is still known", lambda: self.status()["verdict"]["state"] == "atRisk")
        self.fails("zone can-stop lucerne", "would make some data unreadable")
        self.succeeds("job resume repair")
        self.assert_recovered()

        s3, first_chunk = self.gateway.s3, os.urandom(8 << 20)
        s3.put_object(Bucket=BUCKET, Key="source", Body=first_chunk + content("replicated-1"))
        uploads = {key: {"Bucket": BUCKET, "Key": key} for key in ["excerpt", "unfinished"]}
        for upload in uploads.values():
            upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        s3.upload_part_copy(**uploads["excerpt"], PartNumber=1, CopySource=f"{BUCKET}/source", CopySourceRange="bytes=0-99999")
        s3.upload_part(**uploads["unfinished"], PartNumber=1, Body=content("replicated-2"))
        self.succeeds("zone wait --timeout 120s")
        for zone in self.zones:
            zone.corrupt("replicated-1")
            zone.corrupt("replicated-2")
        self.output(f"psql '{self.database}' -c 'SET search_path = cairn, public' -c 'DELETE FROM inline_bodies'")
        self.fails("data-audit start --settle 1s")

        def listed() -> list[tuple[str, str | None]]:
            return [(loss["key"], loss.get("uploadId")) for loss in self.gateway.admin("loss list")["items"]]

        expected = [("inline-0", None), ("source", None), ("unfinished", uploads["unfinished"]["UploadId"])]
        eventually("the losses are listed", lambda: listed() == expected)
        for key in ["inline-0", "source"]:
            s3.delete_object(Bucket=BUCKET, Key=key)
        s3.abort_multipart_upload(**uploads["unfinished"])
        self.keys.remove("inline-0")
        self.assert_recovered()


class VolumeNumbers(Store):
    """A master restarts, and creates a volume on an empty server before the other servers connect (trap 13)."""

    def test_the_master_of_cluster_init_does_not_reuse_a_number(self) -> None:
        host = '[[hosts]]\nname = "{1}"\nzone = "{1}"\naddress = "10.0.{0}.10"\ndisks = ["/mnt/disk1"]\n'
        hosts = "".join(host.format(*each) for each in enumerate(ZONES))
        (self.directory / "cluster.toml").write_text(f'endpoints = ["s3.example.org"]\nload_balancers = []\n{hosts}')
        self.output("cairn cluster init cluster.toml")
        unit = (self.directory / "cluster/hosts/geneva/units/cairn-master.service").read_text().replace("\\\n", " ")
        command = next(line for line in unit.splitlines() if line.startswith("ExecStart=")).split()
        # The test's address, ports and directory follow these options, and override them.
        zone = Zone(self, "geneva", 1, options=command[command.index("master") + 1 :])
        used = zone.servers[0]
        zone.grow(used, "numbers")
        zone.stop()
        zone.start(servers=[])
        empty = Server(zone)
        zone.grow(empty, "numbers")
        self.assertGreater(min(empty.volumes()), max(used.volumes()))

    def test_a_number_on_two_servers_loses_nothing_and_is_resolved_as_documented(self) -> None:
        self.start(servers=1)
        self.fill(replicated=8)
        zone, used = self.geneva, self.geneva.servers[0]
        collection = used.files()[0].stem.rsplit("_", 1)[0]
        # Only the master loses its directory.
        Master.erase(zone)
        zone.start(servers=[])
        empty = Server(zone)
        while not empty.volumes() >= used.volumes():
            zone.grow(empty, collection)
        self.gateway.s3.put_object(Bucket=BUCKET, Key="replicated-8", Body=content("replicated-8"))
        self.keys.append("replicated-8")
        used.start()
        eventually("the status names a volume", lambda: "1 of 2 replicas of volume" in self.status_text())
        self.fails("zone can-stop gland", "geneva is not healthy")
        self.assert_readable()

        empty.stop()
        for volume in empty.volumes() & used.volumes():
            self.assertEqual((empty.directory / f"{collection}_{volume}.idx").stat().st_size, 0)
            for path in empty.directory.glob(f"{collection}_{volume}.*"):
                path.rename(self.directory / path.name)
        empty.start()
        eventually("geneva has no notice", lambda: not self.state(zone).get("notices"))
        self.assert_recovered()


class Drains(Store):
    def bytes_drained(self) -> int:
        return int(self.quarantine_job(self.geneva)["counts"].get("bytes_drained", 0))

    def test_a_drain_keeps_the_spare_shard_during_a_zone_outage(self) -> None:
        self.start()
        self.fill(coded=4)
        self.geneva.stop()
        drained, stopped, _ = self.lucerne.servers
        command = f"zone drain lucerne {drained.http}"
        self.fails(command, "4 chunks (6000000 bytes) would share a disk", "Another zone is not healthy: geneva")
        self.fails(f"{command} --accept-shared-disks", "--accept-unhealthy-zones")
        self.fails(f"{command} --accept-unhealthy-zones --dry-run", "--accept-shared-disks")
        command += " --accept-shared-disks --accept-unhealthy-zones"
        self.assertEqual(self.gateway.admin(f"{command} --dry-run")["sharedDisks"], {"chunks": 4, "bytes": 6_000_000})
        self.assertNotIn("drains", self.state(self.lucerne))
        self.assertFalse(any(each["acceptsSharedDisks"] for each in self.gateway.admin("storage-class list")["items"]))

        stopped.stop()
        self.assert_readable()
        self.gland.servers[0].stop()
        volumes = self.missing(self.lucerne)
        self.assertGreater(self.metric('cairn_zone_unhealthy_volumes{zone="lucerne",state="missing"}'), 0)
        self.assertRegex(self.doctor().stdout, r"PROBLEM +Zone lucerne: .* on no reachable")
        self.fails(f"zone abandon-volume lucerne {volumes} --apply", "4 chunks (6000000 bytes) would be unreadable")
        started = time.monotonic()
        self.assertFalse(self.is_readable("coded-0"))
        self.assertLess(time.monotonic() - started, 25, "the read has waited for the whole request timeout")

        # The offline zone's shards must not count when Cairn decides whether it can forget these.
        self.gland.servers[0].start()
        eventually("gland is complete", lambda: self.gland.is_up() and "notices" not in self.state(self.gland))
        self.succeeds("job pause repair")
        self.succeeds(f"zone abandon-volume lucerne {volumes} --apply")
        eventually("the lost volumes are scanned", lambda: self.quarantine_job(self.lucerne)["counts"].get("quarantine_scans"))
        self.gland.servers[0].stop()
        stopped.start()
        eventually("the returned shards are read", lambda: all(map(self.is_readable, self.keys)))

    def test_zone_wait_fails_during_a_drain_and_while_shards_share_a_disk(self) -> None:
        self.start()
        self.fill(coded=4)
        self.assertRegex(self.status_text(), "on its own disk at the last scan about .* ago")
        for job in ["storage-classes", "conversion"]:
            self.succeeds(f"job pause {job}")
        command = f"zone drain geneva {self.geneva.servers[0].http}"
        self.assertIn("Classes set to accept shared disks: GLACIER", self.succeeds(f"{command} --accept-shared-disks"))
        self.fails("zone wait --timeout 1s", "is being drained")
        eventually("the shards have moved", lambda: self.bytes_drained() >= 4 * 300_000)
        self.succeeds(command.replace("drain", "undrain"))
        self.fails("zone wait --timeout 1s", "it is unknown whether they share a disk")
        self.succeeds("job resume storage-classes")
        self.assertIn("have shards that share a disk", self.succeeds("zone wait --timeout 90s"))
        self.succeeds("storage-class set GLACIER --layout erasure-coded")
        self.fails("zone wait --timeout 1s", "Shards share a disk")
        self.succeeds("job resume conversion")
        self.assertIn("on its own disk", self.succeeds("zone wait --timeout 120s"))
        self.assert_readable()

    def test_a_drain_waits_if_its_spare_server_fails(self) -> None:
        self.start()
        self.fill(coded=2)
        spare = Server(self.geneva)
        eventually("the master knows the server", self.geneva.is_up)
        self.succeeds("job pause quarantine")
        command = f"zone drain geneva {self.geneva.servers[0].http}"
        self.assertIn("Shards that have to share a disk: none", self.succeeds(command))
        spare.stop()
        self.succeeds("job resume quarantine")
        eventually("the drain waits", lambda: "cannot move a chunk" in str(self.quarantine_job(self.geneva)))
        self.assertEqual(self.bytes_drained(), 0)
        self.succeeds(f"{command} --accept-shared-disks")
        eventually("the drain continues", lambda: self.bytes_drained() > 0)
        self.assert_readable()


class Reports(Store):
    def test_what_is_unknown_of_backups_and_standbys_is_no_success(self) -> None:
        self.start(servers=1, is_sharded=True)
        sample = "cairn_catalog_restorable_timestamp_seconds"

        def report(database: str | None, point: str) -> None:
            self.output(f"psql '{database}' -c \"SELECT cairn.report_backup({point})\"")
            # The gateway caches its metrics for half a second.
            time.sleep(0.6)

        self.assertIn("No backup of the catalog is known", self.succeeds("catalog status"))
        report(self.database, "now() + interval '1 year'")
        self.assertIn("good     Catalog database 0: The catalog can be restored up to", self.doctor().stdout)
        self.assertEqual(self.metric(sample), 0, "the second database has no backup")
        report(self.additional, "'2026-01-01 00:00 UTC'")
        self.assertEqual(self.metric(sample), 1767225600)
        self.assertIn("WARNING  Catalog database 1: The catalog can be restored up to 2026-01-01", self.doctor().stdout)
        report(self.additional, "now() + interval '1 year'")
        self.assertLessEqual(self.metric(sample) or float("inf"), time.time())
        report(self.database, "NULL")
        self.assertIn("no backup that can be restored", self.succeeds("catalog status"))
        self.assertEqual(self.metric(sample), 0)
        self.fails("zone can-stop geneva", "no witness", "Do not stop zone geneva")
