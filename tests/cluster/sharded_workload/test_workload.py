"""Clients use two catalog databases while one is killed, hangs or is restored. No acknowledged object is lost or unreachable,
apart from those that a restore undoes and reports (ADR 16).

The seed fixes the faults and each client's sequence of random choices. The timing of the faults still varies.
"""

import copy
import itertools
import random
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from botocore.exceptions import ClientError
from cluster.sharded.store import FAULTS, PRIMARY_WAIT, Store, fill
from cluster.sharded_workload.clients import TURN, Client
from cluster.sharded_workload.oracle import Bucket, Contents, apply_restore, digest, violations
from harness import LONG, SEED, SUITE_DIRECTORY, Gateway, eventually, status_of

CLIENTS = 4
# After each fault of one database, a run has this many random faults of both.
FURTHER_FAULTS = 15 if LONG else 0
# Requests wait out the shorter outage, and fail in the longer one.
OUTAGE_SECONDS = [2, PRIMARY_WAIT + 2]
# A restore brings back deleted objects only while their chunks exist.
OPTIONS = {"CAIRN_GARBAGE_GRACE_PERIOD": "1h"}
# A write to `PROBES[N]` shows that database N works.
PROBES = ["probe-0", "probe-1"]
ADMIN_ACTIONS = {"trash", "restore"}


class Workload:
    def __init__(self, store: Store, seed: str) -> None:
        self.store, self.random, self.serials = store, random.Random(seed), itertools.count()
        self.gateways: list[Gateway] = [store.serve(new_buckets=[0], **OPTIONS), self.start_second_gateway()]
        for gateway, probe in zip(self.gateways, PROBES, strict=True):
            gateway.succeeds("zone wait --timeout 120s")
            gateway.s3.create_bucket(Bucket=probe)
        assert [store.records_in_second(probe) for probe in PROBES] == [0, 1]
        self.clients = [Client(number, seed, self.gateways) for number in range(CLIENTS)]

    def start_second_gateway(self) -> Gateway:
        return self.store.another_gateway("second-gateway", new_buckets=[1], **OPTIONS)

    def buckets(self) -> list[Bucket]:
        return [bucket for client in self.clients for bucket in client.buckets]

    def failed(self) -> Counter[tuple[str, int]]:
        return sum((client.failed for client in self.clients), Counter())

    def run_turn(self) -> None:
        with ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(Client.run_turn, self.clients))

    def wait_for_writes(self) -> None:
        for gateway, probe in itertools.product(self.gateways, PROBES):
            fill(gateway.s3, probe)

    def outage(self, database: int, fault: str, seconds: float) -> None:
        self.run_turn()
        stopping, before = threading.Event(), self.failed()
        with ThreadPoolExecutor(CLIENTS) as pool:
            running = [pool.submit(client.run_until, stopping) for client in self.clients]
            try:
                time.sleep(self.random.uniform(0.3, 1))
                with self.store.outage(database, fault):
                    time.sleep(seconds)
            finally:
                stopping.set()
        for client in running:
            client.result()
        if database == 1:
            # A gateway runs administrators' changes one at a time, and `trash restore` lists the trash of both databases.
            spread = [action for action, number in self.failed() - before if number == 0 and action not in ADMIN_ACTIONS]
            assert spread == [], "S3 requests for the buckets of database 0 have failed"

    def restore(self, database: int) -> None:
        self.run_turn()
        dump, backup = self.store.dump(database), {bucket.prefix: copy.deepcopy(bucket) for bucket in self.buckets()}
        self.run_turn()
        named = {bucket.name: bucket for bucket in self.buckets() if bucket.name}
        self.gateways[1].stop()
        self.store.restore(database, dump, new_buckets=[0], **OPTIONS)
        self.gateways[:] = [self.store.gateway, self.start_second_gateway()]
        apply_restore(self.buckets(), database, backup)

        # Applications create their buckets at each start.
        for name, bucket in named.items():
            assert status_of(self.gateways[bucket.database].s3.create_bucket, Bucket=name) in (200, 409, 503), name
        assert self.store.catalog(database)["mayLack"]
        # Only database 0 can know of a bucket that the other database has lost.
        lost = [name for name, bucket in named.items() if database == bucket.database == 1 and bucket.prefix not in backup]
        report = self.store.text("catalog status")
        assert [name for name in lost if name not in report] == [], report
        self.store.review(database)

    def contents(self, name: str) -> Contents | None:
        """Returns None for a name that an interrupted deletion has left."""
        s3 = self.store.s3
        try:
            keys = [item["Key"] for item in s3.list_objects_v2(Bucket=name).get("Contents", [])]
        except ClientError as error:
            if error.response["Error"]["Code"] != "NoSuchBucket":
                raise
            return None
        return {key: digest(s3.get_object(Bucket=name, Key=key)["Body"].read()) for key in keys}

    def read_store(self, from_trash: set[str]) -> dict[str, Contents]:
        """Reads every bucket. One in the trash first gets a new name, which is added to `from_trash`."""
        for entry in self.store.gateway.admin("trash list")["items"]:
            name = f"found-{next(self.serials)}"
            self.store.gateway.succeeds(f"trash restore {entry['id']} --as {name}")
            from_trash.add(name)
        names = [bucket["Name"] for bucket in self.store.s3.list_buckets()["Buckets"] if bucket["Name"] not in PROBES]
        return {name: contents for name in names if (contents := self.contents(name)) is not None}

    def compare(self) -> None:
        """Checks the store against the record. The record then takes the store's state, which ends all uncertainty."""
        self.wait_for_writes()
        found: dict[str, Contents] = {}
        from_trash: set[str] = set()

        def agrees() -> bool:
            nonlocal found
            try:
                found = self.read_store(from_trash)
                wrong = violations(self.buckets(), found, from_trash)
            except ClientError as error:
                wrong = [str(error)]
            print(*wrong, sep="\n")
            return not wrong

        # A gateway may still have to complete a change that the fault has interrupted between its two commits.
        eventually("the store agrees with the record; the output has the differences", agrees, 30)
        for client in self.clients:
            client.buckets = [bucket for bucket in client.buckets if bucket.homes(found)]
            for bucket in client.buckets:
                (name,) = bucket.homes(found)
                bucket.places, bucket.objects = {name}, {key: {value} for key, value in found[name].items()}
        # The record cannot identify an empty bucket, and the clients need its name.
        for name in [name for name, contents in found.items() if not contents]:
            self.store.s3.delete_bucket(Bucket=name)
        # Both gateways have cached names that the clients are about to reuse. A cache entry lasts a second.
        time.sleep(1)


@pytest.mark.timeout(3600 if LONG else 900)
@pytest.mark.parametrize("database", [0, 1])
def test_no_acknowledged_object_is_lost(database: int) -> None:
    print(f"CAIRN_SEED={SEED}; the logs are in {SUITE_DIRECTORY}")
    with closing(Store(f"workload-{database}")) as store:
        workload = Workload(store, f"{SEED}-{database}")
        choose, kinds = workload.random, [*FAULTS, "restore"]
        faults = [(database, kind) for kind in choose.sample(kinds, len(kinds))]
        faults += [(choose.randrange(2), choose.choice(kinds)) for _ in range(FURTHER_FAULTS)]
        durations = itertools.cycle(choose.sample(OUTAGE_SECONDS, len(OUTAGE_SECONDS)))
        for number, kind in faults:
            print(f"{time.strftime('%X')}: {kind} of database {number}")
            if kind == "restore":
                workload.restore(number)
            else:
                workload.outage(number, kind, next(durations))
            workload.compare()

        acknowledged = sum((client.acknowledged for client in workload.clients), Counter())
        print(f"acknowledged: {acknowledged}\nfailed: {workload.failed()}")
        # The comparisons restore buckets too, so the clients need not have done that in each database.
        missing = [pair for pair in itertools.product(TURN, range(2)) if pair not in acknowledged and pair[0] != "restore"]
        assert missing == []
        audit = store.gateway.admin("data-audit start --settle 1s")
        assert (audit["state"], audit["chunksWithoutCopy"], audit["damagedObjectCount"]) == ("done", 0, 0), audit
