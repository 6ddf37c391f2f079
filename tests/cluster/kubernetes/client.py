"""Reads, lists and writes with stock boto3 until its input closes. It then verifies every write and prints a JSON report."""

import itertools
import json
import random
import secrets
import select
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

import boto3

BUCKET = "load"
INTERVAL = 0.8
SECONDS_MAX = 1200


def body(key: str) -> bytes:
    """About half of the objects are inline, and the others are in SeaweedFS."""
    generator = random.Random(key)
    return generator.randbytes(generator.choice([100, 40_000]))


class Client:
    def __init__(self, endpoint: str) -> None:
        self.s3 = boto3.client("s3", endpoint_url=endpoint)
        self.prefix = f"{secrets.token_hex(4)}/"
        self.numbers = itertools.count()
        self.acknowledged: list[str] = []
        self.stopped = threading.Event()
        self.results: dict[str, Any] = {}

    def put(self) -> Any:
        key = f"{self.prefix}{next(self.numbers):06}"
        response = self.s3.put_object(Bucket=BUCKET, Key=key, Body=body(key))
        self.acknowledged.append(key)
        return response

    def get(self, key: str | None = None) -> Any:
        key = key or random.choice(self.acknowledged[-4:])
        response = self.s3.get_object(Bucket=BUCKET, Key=key)
        assert response["Body"].read() == body(key), f"{key} has other content"
        return response

    def list(self) -> Any:
        key = self.acknowledged[-1]
        response = self.s3.list_objects_v2(Bucket=BUCKET, Prefix=key[:-1])
        assert key in [entry["Key"] for entry in response.get("Contents", [])], f"{key} is not listed"
        return response

    def repeat(self, operation: Callable[[], Any]) -> None:
        result = self.results[operation.__name__] = {"requests": 0, "retries": 0, "failures": [], "ends": []}
        while not self.stopped.wait(INTERVAL):
            started = time.monotonic()
            try:
                result["retries"] += operation()["ResponseMetadata"]["RetryAttempts"]
            except Exception as error:
                result["failures"].append(f"{time.strftime('%X')} {error!r}")
            result["requests"] += 1
            result["ends"].append({"time": time.time(), "seconds": time.monotonic() - started})

    def run(self) -> None:
        self.put()
        threads = [threading.Thread(target=self.repeat, args=[operation]) for operation in (self.get, self.list, self.put)]
        for thread in threads:
            thread.start()
        print("started", flush=True)
        select.select([sys.stdin], [], [], SECONDS_MAX)
        self.stopped.set()
        for thread in threads:
            thread.join()
        for key in self.acknowledged:
            self.get(key)
        print(json.dumps(self.results))


if __name__ == "__main__":
    Client(sys.argv[1]).run()
