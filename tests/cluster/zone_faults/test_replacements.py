"""`zone replace --missing` after the loss of a disk, a host, a master's disk and a datacentre."""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from cluster.zone_faults.zones import Server, Store, Zone, content
from harness import BUCKET, Master, eventually


class Replacements(Store):
    def command(self, zone: Zone, options: str = "") -> str:
        return f"zone replace {zone.name} --missing {options}"

    def states(self, zone: Zone) -> dict[str, str]:
        return {server["address"]: server["state"] for server in self.preview(zone)["servers"]}

    def preview(self, zone: Zone) -> Any:
        return self.gateway.admin(self.command(zone, "--accept-data-loss"))

    def assert_waits(self, zone: Zone, reason: str, options: str = "") -> None:
        self.fails(self.command(zone, f"{options} --apply --timeout 0"), reason, "Nothing was changed")

    def assert_rebuilt(self, zone: Zone) -> None:
        """The files of the zone's running servers have every replicated object, whatever Cairn reports."""
        self.assertEqual([key for key in self.named("replicated") if not zone.servers_of(key)], [])
        self.assert_recovered()

    def test_a_disk_is_abandoned_only_when_its_server_runs_without_it(self) -> None:
        self.start(is_sharded=True)
        self.fill(inline=1, replicated=12, multipart=1, coded=2)
        zone, failed = self.gland, self.gland.server_of("replicated-0")
        other = next(server for server in zone.servers if server is not failed)
        self.assertIn("has all of its volumes", self.succeeds(self.command(zone)))
        self.fails("zone replace glnad --missing --apply", "there is no zone")

        failed.stop()
        self.missing(zone)
        self.assertIn("gland --missing", self.status_text())
        self.assertRegex(self.succeeds(self.command(zone)), rf"{failed.http} +does not respond(.|\n)*Unreadable: +none")
        volumes = set(self.state(zone)["missingVolumes"])
        self.assertLessEqual(volumes, failed.volumes())
        self.assert_waits(zone, f"{failed.http} must start")
        self.fails(self.command(zone, "--lost-server 127.0.0.1:1 --apply"), "has no volume server", failed.http)
        self.assertEqual(self.gateway.run(self.command(zone, "--lost-server ' ' --apply")).returncode, 2)

        # A second server is down for a while, and its volumes look the same to the master.
        other.stop()
        failed.erase()
        failed.start()
        eventually("the master has noticed", zone.is_up)
        self.assertEqual(self.states(zone), {failed.http: "emptied", other.http: "silent"})
        self.assert_waits(zone, f"{other.http} must start")
        self.assertGreater(set(self.state(zone)["missingVolumes"]), volumes)

        with ThreadPoolExecutor() as pool:
            runs = [pool.submit(self.succeeds, "--json " + self.command(zone, "--apply --timeout 280s")) for _ in range(2)]
            other.start()
            reports = [json.loads(run.result()) for run in runs]
        abandoned = [(server["address"], set(server["volumes"])) for report in reports for server in report["servers"]]
        self.assertEqual(abandoned, [(failed.http, volumes)])
        self.assertEqual(self.state(zone)["incarnation"], 1)
        self.assert_rebuilt(zone)

    def test_a_last_copy_is_kept_and_a_host_does_not_return(self) -> None:
        self.start(servers=2)
        self.fill(replicated=12)
        zone = self.gland
        while not all(server.files() for server in zone.servers):
            self.fill(replicated=4)
        server = zone.server_of("replicated-0")
        copies = [each.server_of("replicated-0") for each in (self.geneva, self.lucerne)]
        # The server starts on its empty mount point, while the other two copies are offline.
        for each in (server, *copies):
            each.stop()
        disk = server.directory.rename(self.directory / "unmounted")
        server.directory.mkdir()
        server.start()
        eventually("the server has registered", lambda: self.states(zone) == {server.http: "emptied"})
        for option in ["", "--apply"]:
            self.fails(self.command(zone, option), "would be unreadable", "Nothing was changed")
        server.stop()
        eventually("the master has noticed", zone.is_up)
        self.fails(self.command(zone, f"--lost-server {server.http} --apply"), "would be unreadable")
        shutil.copytree(disk, server.directory, dirs_exist_ok=True)
        server.start()
        eventually("the last copy is read", lambda: self.is_readable("replicated-0") and not self.states(zone))
        for each in copies:
            each.start()

        # A master that has just started knows no volume, and calling its servers lost does not make them so.
        elsewhere = Master(self, "elsewhere")
        zone.stop()
        Master.erase(zone)
        for each in zone.servers:
            each.master = elsewhere
            each.start()
        self.assert_waits(zone, "master must respond")
        zone.start(servers=[])
        eventually("the servers run", lambda: list(self.states(zone).values()) == ["unregistered"] * 2)
        self.assert_waits(zone, "must register", "--lost-server 127.0.0.1")
        # SeaweedFS 4.18 could otherwise reuse a number (trap 13).
        for each in sorted(zone.servers, key=lambda each: -max(each.volumes())):
            each.master = zone
            each.stop()
            each.start()
            eventually("the server has registered", lambda each=each: zone.knows(each))
        self.assertIn("has no volume to abandon", self.succeeds(self.command(zone, "--apply --timeout 280s")))

        server.erase()
        zone.servers.remove(server)
        command = self.command(zone, f"--lost-server {server.http} --apply --timeout 280s")
        self.assertRegex(self.succeeds(command), rf"{server.http} +declared lost")
        self.assert_rebuilt(zone)
        self.assertIn("has no volume to abandon", self.succeeds(command))
        # The master that has lost its state creates volumes.
        spare = Server(zone)
        growth = f"/vol/grow?count=1&collection=growth&dataNode={spare.http}"
        eventually("the master creates a volume", lambda: zone.knows(spare) and zone.request(growth) and spare.volumes())

    def test_a_datacentre_is_rebuilt_on_new_disks(self) -> None:
        self.start(servers=1, is_sharded=True)
        self.fill(inline=1, replicated=6, multipart=1)
        zone = self.lucerne
        zone.erase()
        self.assertRegex(self.succeeds(self.command(zone)), r"the whole zone:\nUnreadable: +none(.|\n)*master must respond")
        with ThreadPoolExecutor() as pool:
            runs = [pool.submit(self.gateway.run, self.command(zone, "--apply --timeout 280s")) for _ in range(2)]
            zone.start()
            self.gateway.s3.put_object(Bucket=BUCKET, Key="replicated-late", Body=content("replicated-late"))
            self.keys.append("replicated-late")
            results = [run.result() for run in runs]
        self.assertEqual([result.returncode for result in results], [0, 0], results)
        self.assertIn("is rebuilding the whole zone", results[0].stdout + results[1].stdout)
        self.assertIn("Waiting.", results[0].stderr)
        self.assertEqual(self.state(zone)["incarnation"], 2)
        self.assert_rebuilt(zone)
        self.geneva.stop()
        self.gland.stop()
        self.assert_readable()
