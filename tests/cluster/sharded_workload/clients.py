"""Clients that change buckets and objects at random, and record each response."""

import itertools
import json
import random
import threading
from collections import Counter
from collections.abc import Callable
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError
from cluster.sharded_workload.oracle import GONE, TRASH, Bucket, digest
from harness import Gateway

# The actions of one turn, which a client shuffles.
TURN = {"create": 2, "put_inline": 6, "put_chunked": 4, "get": 4, "delete": 3, "trash": 1, "restore": 1, "delete_bucket": 1}
# Both numbers are small, so that clients reuse names and overwrite keys.
NAMES, KEYS = 5, 5


class Client:
    """One thread with its own bucket names, so that it knows the order of their changes.

    `gateways[N]` puts new buckets in database N, and gets all requests for them.
    """

    def __init__(self, number: int, seed: str, gateways: list[Gateway]) -> None:
        self.number, self.random, self.gateways = number, random.Random(f"{seed}-{number}"), gateways
        self.buckets: list[Bucket] = []
        self.serials = itertools.count()
        # Both count requests by their action and their database.
        self.acknowledged: Counter[tuple[str, int]] = Counter()
        self.failed: Counter[tuple[str, int]] = Counter()

    def run_turn(self, stopping: threading.Event | None = None) -> None:
        actions = list(Counter(TURN).elements())
        self.random.shuffle(actions)
        for action in actions:
            if stopping and stopping.is_set():
                return
            # A bucket whose place is uncertain gets no request until the next comparison with the store.
            named = [bucket for bucket in self.buckets if bucket.name]
            if action == "create" or not named:
                self.create()
            elif action == "restore":
                self.restore()
            else:
                getattr(self, action)(self.random.choice(named))

    def run_until(self, stopping: threading.Event) -> None:
        while not stopping.wait(0.1):
            self.run_turn(stopping)

    def count(self, action: str, bucket: Bucket, error: object = None) -> bool:
        if error:
            print(f"{action} on {bucket.prefix} in database {bucket.database}: {error}")
        (self.failed if error else self.acknowledged)[action, bucket.database] += 1
        return not error

    def send(self, action: str, bucket: Bucket, request: Callable[[Any], object]) -> bool:
        """Returns whether the gateway has acknowledged the S3 request. No fault explains a status below 500."""
        try:
            request(self.gateways[bucket.database].s3)
        except ClientError as error:
            assert error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500, f"{action} on {bucket}: {error}"
            return self.count(action, bucket, error)
        except BotoCoreError as error:
            return self.count(action, bucket, error)
        return self.count(action, bucket)

    def administer(self, action: str, bucket: Bucket, command: str) -> Any:
        """Returns the response, or None if the command has failed."""
        result = self.gateways[bucket.database].run(f"--json {command}")
        return json.loads(result.stdout) if self.count(action, bucket, result.returncode and result) else None

    def free_name(self) -> str | None:
        names = [f"client-{self.number}-{index}" for index in range(NAMES)]
        free = [name for name in names if not any(name in bucket.places for bucket in self.buckets)]
        return self.random.choice(free) if free else None

    def key(self, bucket: Bucket) -> str:
        return f"{bucket.prefix}{self.random.randrange(KEYS)}"

    def create(self) -> None:
        if name := self.free_name():
            bucket = Bucket(f"{self.number}-{next(self.serials)}/", self.random.randrange(2))
            self.buckets.append(bucket)
            bucket.record_place(name, self.send("create", bucket, lambda s3: s3.create_bucket(Bucket=name)))
            if bucket.name:
                self.put_inline(bucket)

    def put(self, action: str, bucket: Bucket, size: int) -> None:
        key, data = self.key(bucket), self.random.randbytes(size)
        is_acknowledged = self.send(action, bucket, lambda s3: s3.put_object(Bucket=bucket.name, Key=key, Body=data))
        bucket.record_object(key, digest(data), is_acknowledged)

    def put_inline(self, bucket: Bucket) -> None:
        self.put("put_inline", bucket, self.random.randrange(4096))

    def put_chunked(self, bucket: Bucket) -> None:
        self.put("put_chunked", bucket, self.random.randrange(20_000, 100_000))

    def get(self, bucket: Bucket) -> None:
        key = self.key(bucket)

        def check(s3: Any) -> None:
            try:
                value = digest(s3.get_object(Bucket=bucket.name, Key=key)["Body"].read())
            except ClientError as error:
                if error.response["Error"]["Code"] != "NoSuchKey":
                    raise
                value = None
            assert value in bucket.possible(key), f"{key} holds {value}: {bucket}"

        self.send("get", bucket, check)

    def delete(self, bucket: Bucket, key: str | None = None) -> bool:
        key = key or self.key(bucket)
        is_acknowledged = self.send("delete", bucket, lambda s3: s3.delete_object(Bucket=bucket.name, Key=key))
        bucket.record_object(key, None, is_acknowledged)
        return is_acknowledged

    def delete_bucket(self, bucket: Bucket) -> None:
        if all(self.delete(bucket, key) for key in list(bucket.objects)):
            bucket.record_place(GONE, self.send("delete_bucket", bucket, lambda s3: s3.delete_bucket(Bucket=bucket.name)))

    def trash(self, bucket: Bucket) -> None:
        # The command deletes an empty bucket outright.
        if any(None not in values for values in bucket.objects.values()):
            entry = self.administer("trash", bucket, f"bucket delete {bucket.name}")
            bucket.trash_id = entry["id"] if entry else ""
            bucket.record_place(TRASH, bool(entry))

    def restore(self) -> None:
        trashed = [bucket for bucket in self.buckets if bucket.places == {TRASH}]
        if trashed and (name := self.free_name()):
            bucket = self.random.choice(trashed)
            bucket.record_place(name, bool(self.administer("restore", bucket, f"trash restore {bucket.trash_id} --as {name}")))
