"""Clients write while gateways, the PostgreSQL primary and the destinations are killed. No change may be missed (N1, N2)."""

import itertools
import random
import threading
import time
from collections.abc import Callable
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError
from gateway.changes.receivers import Changing, Kafka, contents, versioned
from harness import LONG, SEED, FailingOver, Minio, OtherCairn, client, eventually

WRITERS = 4
# The acknowledged writes between two faults.
WRITES = 150 if LONG else 40


class Faults(Changing):
    def write(self, bucket: str, writer: int) -> None:
        """Each writer has its own keys, and records the version IDs that were acknowledged."""
        s3, choices = client(self.url), random.Random(f"{SEED} {writer}")
        for number in itertools.takewhile(lambda _: not self.stopping.is_set(), itertools.count()):
            request = {"Bucket": bucket, "Key": f"{writer}-{choices.randrange(5)}"}
            try:
                if choices.random() < 0.2:
                    response = s3.delete_object(**request)
                else:
                    # Some of these fail, and must not be announced.
                    condition = {"IfNoneMatch": "*"} if choices.random() < 0.2 else {}
                    response = s3.put_object(**request, Body=f"{number}".encode() * choices.choice([1, 20_000]), **condition)
                self.acknowledged.add(response["VersionId"])
            except (BotoCoreError, ClientError):
                pass
            time.sleep(0.1)

    def survive(self, *faults: Callable[[], None]) -> None:
        webhook, kafka, minio, cairn = self.webhook("hook"), Kafka(self), Minio(self), OtherCairn(self)
        self.refused(f"remote add events {kafka.options.replace('cairn', 'nobody')}", "Kafka at")
        self.refused(f"remote add evnets {kafka.options}", "no topic")
        self.admin(f"remote add events {kafka.options}")
        destinations = {"minio": minio, "cairn": cairn}
        for name, destination in destinations.items():
            versioned(self.s3, name)
            versioned(destination.s3, "copy")
            self.admin(f"remote add {name} --s3 {destination.url} --allow copy")
            self.replicate(name, name, "copy")
            self.notify(name, "hook", "events")

        def outage() -> None:
            webhook.status = 503
            for server in [kafka, minio, cairn]:
                server.stop()
            faults[0]()
            webhook.status = 204
            for server in [kafka, minio, cairn]:
                server.start()

        self.stopping, self.acknowledged = threading.Event(), set()
        self.addCleanup(self.stopping.set)
        writers = [threading.Thread(target=self.write, args=pair) for pair in itertools.product(destinations, range(WRITERS))]
        for writer in writers:
            writer.start()
        for fault in [lambda: None, *faults, outage, *faults[:1]]:
            fault()
            count = len(self.acknowledged)
            eventually("writes continue", lambda count=count: len(self.acknowledged) > count + WRITES)
        self.stopping.set()
        for writer in writers:
            writer.join()

        eventually(
            "the events have arrived",
            lambda: not any(queue["pending"] for queue in self.gateway.admin("notification status")["items"]),
        )
        committed: dict[tuple[str, str], set[str]] = {}
        for name, destination in destinations.items():
            self.admin(f"replication wait {name}")
            self.assertEqual(contents(destination.s3, "copy"), contents(self.s3, name))
            for page in self.s3.get_paginator("list_object_versions").paginate(Bucket=name):
                for row in page.get("Versions", []) + page.get("DeleteMarkers", []):
                    committed.setdefault((name, row["Key"]), set()).add(row["VersionId"])
        self.assertLessEqual(self.acknowledged, set().union(*committed.values()))
        for receiver in [webhook, kafka]:
            self.assert_complete(receiver.records, committed)

    def assert_complete(self, records: list[dict[str, Any]], committed: dict[tuple[str, str], set[str]]) -> None:
        arrived: dict[tuple[str, str], dict[str, str]] = {}
        for event in (record["s3"] for record in records):
            of_key = arrived.setdefault((event["bucket"]["name"], event["object"]["key"]), {})
            of_key.setdefault(event["object"]["versionId"], event["object"]["sequencer"])
        self.assertEqual({key: set(versions) for key, versions in arrived.items()}, committed)
        for versions in arrived.values():
            self.assertEqual(list(versions.values()), sorted(versions.values()))
        print(f"{sum(map(len, committed.values()))} changes arrived in order, as {len(records)} events", flush=True)

    def restart(self, script: str) -> None:
        self.gateway.kill()
        self.serve(script, self.gateway.port)

    def test_a_kafka_quota_repeats_no_event(self) -> None:
        self.embedded()
        kafka = Kafka(self)
        quota = "--alter --add-config producer_byte_rate=20000 --entity-type users --entity-name cairn"
        kafka.tool(f"ConfigCommand {quota}")
        self.admin(f"remote add events {kafka.options}")
        versioned(self.s3, "data")
        self.notify("data", "events")
        keys, started = [f"{number:04}" for number in range(900)], time.monotonic()
        self.s3.delete_objects(Bucket="data", Delete={"Objects": [{"Key": key} for key in keys]})
        self.drain("events")
        # These events have about 600 kB, of which the broker's window allows 200 kB at once.
        self.assertGreater(time.monotonic() - started, 5, "the quota has not applied")
        self.assertEqual(sorted(record["s3"]["object"]["key"] for record in kafka.records), keys)

    def test_embedded(self) -> None:
        self.embedded()
        self.survive(*[lambda: self.restart("cairn serve --data new")] * 3)

    def test_clustered(self) -> None:
        store = FailingOver(self)
        self.use(store.gateway("new"))
        self.survive(lambda: self.restart("cairn serve --config new.toml"), store.fail_over)
