"""Erasure coding on real directories, SeaweedFS and PostgreSQL: conversion, losses, repair, migration and a catalog restore."""

import contextlib
import io
import os
import random
import re
import shutil
from itertools import pairwise
from pathlib import Path
from typing import Any

from boto3.s3.transfer import TransferConfig
from cluster.scale.stores import Store, add_server, master
from harness import BUCKET, LONG, ZONES, Gateway, Postgres, eventually, zone_tables

MIB = 1 << 20
SIZE = 1024 * MIB if LONG else 24 * MIB
FAST = {
    "CAIRN_CONVERSION_RATE": "1GiB",
    "CAIRN_REPAIR_RATE": "1GiB",
    "CAIRN_LIFECYCLE_DAY": "1s",
}


def data(key: str, size: int) -> bytes:
    return random.Random(key).randbytes(size)


def corrupt_a_shard(zone: Path, content: bytes) -> None:
    """Corrupts a data shard of an unencrypted object. The zone may still have the deleted copy, or its edges."""
    places: dict[bytes, list[tuple[Path, int]]] = {content[at : at + 32]: [] for at in range(1000, len(content), 200_000)}
    for segment in (zone / "segments").iterdir():
        stored = segment.read_bytes()
        for needle, found in places.items():
            found += [(segment, match.start()) for match in re.finditer(re.escape(needle), stored)]
    matches, _ = max(pairwise(places.values()), key=lambda neighbours: min(map(len, neighbours)))
    for segment, at in matches:
        with segment.open("r+b") as file:
            file.seek(at)
            file.write(b"corrupt")


def occupied(*directories: Any) -> int:
    return sum(path.stat().st_blocks * 512 for directory in directories for path in Path(directory).rglob("*") if path.is_file())


def written(*directories: Path) -> int:
    """The size of the blocks that are neither holes nor zeros."""
    size, zeros = 0, bytes(4096)
    for path in [path for directory in directories for path in directory.iterdir()]:
        # Compaction may remove a file during the scan.
        with contextlib.suppress(FileNotFoundError):
            content = path.read_bytes()
            size += sum(4096 for at in range(0, len(content), 4096) if not content.startswith(zeros, at))
    return size


class Coded(Store):
    def upload(self, gateway: Gateway, key: str, size: int, **arguments: Any) -> None:
        """The AWS tools upload more than 8 MiB in parts."""
        self.objects[key] = (key, size)
        gateway.s3.upload_fileobj(io.BytesIO(data(key, size)), BUCKET, key, arguments, Config=TransferConfig())

    def fill_with(self, gateway: Gateway, total: int, **arguments: Any) -> Any:
        self.objects = {}
        for number in range(total // (24 * MIB)):
            self.upload(gateway, f"parts-{number}", 18 * MIB + number, **arguments)
            self.upload(gateway, f"whole-{number}", 6 * MIB - number, **arguments)
        if total % (24 * MIB):
            self.upload(gateway, "rest", total % (24 * MIB), **arguments)

    def assert_readable(self, gateway: Gateway) -> None:
        for key, source in self.objects.items():
            expected = data(*source)
            self.assertTrue(
                gateway.s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == expected,
                key,
            )
            start = len(expected) // 3
            part = gateway.s3.get_object(Bucket=BUCKET, Key=key, Range=f"bytes={start}-{start + 99}")["Body"].read()
            self.assertEqual(part, expected[start : start + 100])

    def assert_whole(self, gateway: Gateway) -> None:
        self.assertEqual(gateway.run("zone wait --timeout 170s").returncode, 0)
        audit = gateway.admin("data-audit start --settle 1s")
        self.assertEqual(
            [zone["absent"] + zone["damaged"] + zone["unread"] for zone in audit["zones"]],
            [0, 0, 0],
            audit,
        )
        self.assert_readable(gateway)

    def usage(self, gateway: Gateway, name: str) -> Any:
        return next(each["usage"] or {} for each in gateway.admin("storage-class list")["items"] if each["name"] == name)

    def wait_until_coded(self, gateway: Gateway, name: str, size: int) -> None:
        def is_done() -> bool:
            usage = self.usage(gateway, name)
            return usage.get("current") and (
                usage["erasureCodedBytes"],
                usage["waitingBytes"],
            ) == (size, 0)

        try:
            eventually(f"{size} bytes of {name} are erasure-coded", is_done, 240)
        except AssertionError as error:
            jobs = [job for job in gateway.admin("job list")["items"] if job["name"] in ("storage-classes", "conversion")]
            raise AssertionError(f"{error}: {self.usage(gateway, name)}, {jobs}") from error

    def wait_for_deletion(self, gateway: Gateway, limit: float) -> int:
        def stored() -> int:
            return sum(zone["chunks"]["bytes"] for zone in gateway.admin("zone status")["zones"])

        eventually("the old copies are deleted", lambda: stored() <= limit, 180)
        return stored()

    def start_embedded(self) -> Gateway:
        self.environment = FAST | self.environment
        gateway = Gateway(self, "embedded", "cairn serve --data embedded")
        gateway.wait_for("voting")
        return gateway

    def start_servers(self) -> None:
        self.start_store()
        self.servers = [[add_server(cluster, f"{cluster.name}-{number}") for number in (2, 3)] for cluster in self.clusters]

    def start_with_three_servers(self) -> Gateway:
        self.start_servers()
        return self.start_gateways(**FAST)[0]


class Embedded(Coded):
    def test_a_zone_and_a_shard_are_lost_and_repaired(self) -> None:
        gateway = self.start_embedded()
        gateway.s3.create_bucket(Bucket=BUCKET)
        self.fill_with(gateway, SIZE, StorageClass="GLACIER", ServerSideEncryption="AES256")
        self.upload(gateway, "plain", 5 * MIB, StorageClass="GLACIER")
        size = SIZE + 5 * MIB
        for command, message in [
            (
                "GLACIER --layout erasure-coded",
                "--accept-shared-disks. Nothing was changed",
            ),
            ("GLAZIER --layout replicated", "Use one of STANDARD"),
            ("GLACIER --layout ec", "write erasure-coded or replicated"),
        ]:
            result = gateway.run(f"storage-class set {command}")
            self.assertTrue(result.returncode and message in result.stderr, result.stderr)
        result = gateway.run("storage-class set glacier --layout erasure-coded --accept-shared-disks")
        self.assertIn(
            "Shards share a disk in geneva, gland, lucerne",
            result.stdout,
            result.stderr,
        )
        eventually(
            "all is converted",
            lambda: self.usage(gateway, "GLACIER").get("erasureCodedBytes", 0) >= size,
            240,
        )
        stored = self.wait_for_deletion(gateway, 1.81 * size)
        zones = [self.directory / "embedded" / zone for zone in ZONES]
        segments = [zone / "segments" for zone in zones]
        # A zone fills up to 64 MiB of files with zeros in advance, which is negligible only at the full size.
        used = occupied if LONG else written
        eventually("the space is free", lambda: used(*segments) <= 1.9 * size, 300)
        print(f"embedded: {stored / size:.3f} stored, {used(*segments) / size:.3f} in segment files", flush=True)
        self.assertIn(
            "do not survive the loss of a zone and that disk",
            gateway.run("zone status").stdout,
        )
        self.assertRegex(gateway.run("usage").stdout, r"GLACIER +erasure-coded")
        self.assertIn(
            "WARNING  ",
            self.shell("cairn doctor --data embedded | grep erasure-coded").stdout,
        )

        for lost in range(3 if LONG else 1):
            gateway.stop()
            shutil.rmtree(zones[lost])
            zones[lost].mkdir()
            corrupt_a_shard(zones[(lost + 1) % 3], data("plain", 5 * MIB))
            gateway = self.start_embedded()
            self.assert_readable(gateway)
            self.assert_whole(gateway)
            self.assertGreater(gateway.admin("zone status")["repair"]["damageFound"], 0)

    def test_classes_follow_transitions_and_copies(self) -> None:
        self.environment |= {
            "CAIRN_ERASURE_CODED_CLASS": "deep_archive",
            "CAIRN_ACCEPT_SHARED_DISKS": "true",
        }
        gateway, self.objects = self.start_embedded(), {}
        s3 = gateway.s3
        s3.create_bucket(Bucket=BUCKET, ObjectLockEnabledForBucket=True)
        for key, size in [
            ("logs/old", 2 * MIB),
            ("logs/small", 200_000),
            ("parts", 11 * MIB),
            ("hot", 3 * MIB),
        ]:
            self.upload(
                gateway,
                key,
                size,
                StorageClass="DEEP_ARCHIVE" if key == "parts" else "STANDARD",
            )
        s3.put_object_legal_hold(Bucket=BUCKET, Key="parts", LegalHold={"Status": "ON"})

        def copy(source: str, key: str, name: str) -> None:
            s3.copy_object(
                Bucket=BUCKET,
                Key=key,
                CopySource=f"{BUCKET}/{source}",
                StorageClass=name,
            )
            self.objects[key] = self.objects[source]

        copy("parts", "parts-copy", "DEEP_ARCHIVE")
        copy("hot", "hot-copy", "DEEP_ARCHIVE")
        rule = {
            "Status": "Enabled",
            "Filter": {"Prefix": "logs/"},
            "Transitions": [{"Days": 1, "StorageClass": "DEEP_ARCHIVE"}],
        }
        s3.put_bucket_lifecycle_configuration(Bucket=BUCKET, LifecycleConfiguration={"Rules": [rule]})
        self.wait_until_coded(gateway, "DEEP_ARCHIVE", 13 * MIB)
        s3.restore_object(Bucket=BUCKET, Key="logs/old", RestoreRequest={"Days": 1})
        self.assert_readable(gateway)
        copy("parts", "parts-standard", "STANDARD")
        self.wait_until_coded(gateway, "DEEP_ARCHIVE", 2 * MIB)
        gateway.succeeds("storage-class set DEEP_ARCHIVE --layout replicated")
        self.wait_until_coded(gateway, "DEEP_ARCHIVE", 0)
        self.assert_whole(gateway)


class Clustered(Coded):
    def test_a_zone_and_a_volume_server_are_lost_and_repaired(self) -> None:
        gateway = self.start_with_three_servers()
        self.fill_with(gateway, SIZE)
        gateway.succeeds("storage-class set STANDARD --layout erasure-coded")
        self.wait_until_coded(gateway, "STANDARD", SIZE)
        self.assertEqual(self.usage(gateway, "STANDARD")["sharedDiskBytes"], 0)
        eventually(
            "the old copies are deleted",
            lambda: self.sql("SELECT count(*) FROM blobs WHERE refs = 0") == "0",
        )
        directories = [each.directory for zone in [self.clusters, *self.servers] for each in zone]

        def is_vacuumed() -> bool:
            for cluster in self.clusters:
                master(cluster, "/vol/vacuum?garbageThreshold=0.01")
            return occupied(*directories) <= 1.9 * SIZE

        eventually("SeaweedFS has freed the space", is_vacuumed, 240)
        print(f"clustered: {occupied(*directories) / SIZE:.3f} on disk", flush=True)

        lost, server = self.clusters[2], self.servers[0][0]
        lost.stop()
        volumes = server.volumes()
        for each in [server, *self.servers[2]]:
            each.erase()
        self.assert_readable(gateway)
        eventually(
            "volumes are missing",
            lambda: "on no reachable server" in str(self.zone().get("notices")),
        )
        for volume in volumes:
            gateway.run(f"zone abandon-volume geneva {volume} --apply")
        lost.erase()
        lost.start()
        for number in (4, 5):
            add_server(lost, f"lucerne-{number}")
        eventually(
            "the zone is replaced",
            lambda: gateway.run("zone replace lucerne --apply").returncode == 0,
            600,
        )
        eventually(
            "all is repaired",
            lambda: "Shards share a disk." in gateway.run("zone status").stdout,
            400,
        )
        self.assertEqual(gateway.run("zone wait --timeout 1s").returncode, 1)
        self.assert_readable(gateway)

        eventually(
            "shared disks are reported",
            lambda: self.usage(gateway, "STANDARD")["sharedDiskBytes"] == SIZE,
        )
        self.assertIn(
            "PROBLEM  ",
            self.shell(f"cairn doctor --config {gateway.name}.toml | grep erasure-coded").stdout,
        )
        add_server(self.clusters[0], "geneva-4")
        eventually(
            "the shards are spread",
            lambda: self.usage(gateway, "STANDARD")["sharedDiskBytes"] == 0,
            240,
        )
        self.assert_whole(gateway)

    def test_a_migration_keeps_the_layout_and_spreads_the_shards(self) -> None:
        self.start_servers()
        catalog = f'[postgresql]\nconnection = "{self.database}"\nreplication = "waived"\n'
        target = f'data = "target"\nmaster_key_file = "{self.master_key}"\n{catalog}{zone_tables(self.clusters)}'
        (self.directory / "target.toml").write_text(target)
        source = self.start_embedded()
        source.s3.create_bucket(Bucket=BUCKET)
        self.fill_with(source, 24 * MIB)
        source.succeeds("storage-class set STANDARD --layout erasure-coded --accept-shared-disks")
        self.wait_until_coded(source, "STANDARD", 24 * MIB)
        self.output("cairn admin --data embedded migrate start --to target.toml; cairn admin --data embedded migrate finish")
        source.stop()
        gateway = Gateway(self, "target", "cairn serve --config target.toml")
        gateway.wait_for("serving")
        self.wait_until_coded(gateway, "STANDARD", 24 * MIB)
        self.assertEqual(self.usage(gateway, "STANDARD")["sharedDiskBytes"], 0)
        self.assertRegex(gateway.run("job list").stdout, r"\b0 blobs converted")
        self.assert_whole(gateway)

    def test_a_moved_volume_is_noticed_and_its_shards_are_spread(self) -> None:
        gateway = self.start_with_three_servers()
        self.fill_with(gateway, 24 * MIB)
        gateway.succeeds("storage-class set STANDARD --layout erasure-coded")
        self.wait_until_coded(gateway, "STANDARD", 24 * MIB)
        gateway.succeeds("job pause conversion")
        source, target = self.servers[0]
        move = f"volume.move -source {source.address} -target {target.address}"
        moves = [f"{move} -volumeId {volume}" for volume in source.volumes()]
        script = "\\n".join(["lock", *moves, "unlock"])
        self.output(f"printf '{script}\\n' | {os.environ['CAIRN_TEST_WEED']} shell -master={self.clusters[0].address}")
        eventually(
            "shared disks are reported",
            lambda: "that share a disk" in gateway.run("zone status").stdout,
        )
        gateway.succeeds("job resume conversion")
        eventually(
            "the shards are spread",
            lambda: "on its own disk" in gateway.run("zone status").stdout,
        )
        self.assert_whole(gateway)

    def test_objects_that_were_converted_after_a_backup_are_recovered(self) -> None:
        gateway = self.start_with_three_servers()
        self.fill_with(gateway, 24 * MIB)
        self.assert_whole(gateway)
        self.output(f"pg_dump '{self.database}' > backup.sql")
        gateway.succeeds("storage-class set STANDARD --layout erasure-coded")
        self.wait_until_coded(gateway, "STANDARD", 24 * MIB)
        eventually(
            "the old copies are deleted",
            lambda: self.sql("SELECT count(*) FROM blobs WHERE refs = 0") == "0",
        )
        gateway.stop()
        database = Postgres(self, "restored").create("cairn")
        self.output(f"psql '{database}' -q -f backup.sql")
        gateway = Gateway.on(self, "restored-gateway", database, self.clusters)
        eventually(
            "the clusters are taken over",
            lambda: gateway.run("catalog restored").returncode == 0,
        )
        self.assertEqual(gateway.admin("data-audit start --settle 1s")["chunksWithoutCopy"], 9)
        review = gateway.run("catalog status").stdout.splitlines()[-1].strip().removeprefix("cairn admin ")
        self.assertIn("needs no review", gateway.run(review).stdout)

        def recovered() -> Any:
            return next(
                job["counts"].get("chunks_recovered") for job in gateway.admin("job list")["items"] if job["name"] == "orphans"
            )

        eventually("the chunks are recovered", lambda: recovered() == 9, 420)
        self.assert_whole(gateway)
