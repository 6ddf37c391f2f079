"""Measures pauses through the load balancer, and records a history of requests through each gateway.

Usage: continuity.py MARKER FLOOD_THREADS URL...

The client creates the file MARKER when it is running, and stops when the file is gone. It prints its report as JSON. The load
balancer's address and the credentials come from the environment.
"""

import hashlib
import itertools
import json
import os
import random
import sys
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

BUCKET = f"continuity-{os.urandom(4).hex()}"
KEYS = ["shared/a", "shared/b", "shared/c"]
IMAGE = os.urandom(100_000)
INTERVAL_SECONDS = 0.2
DEADLINE = time.monotonic() + 1200
# A retry could apply one write twice, which no linearizable store can hide.
NO_RETRIES = Config(retries={"total_max_attempts": 1}, connect_timeout=2, read_timeout=12)
MARKER = Path(sys.argv[1])

ticks = itertools.count(1)
history: dict[str, list[dict[str, Any]]] = {key: [] for key in KEYS}
values_by_etag: dict[str, int] = {}
written: dict[str, bytes] = {}
failures: list[str] = []
slowed: list[str] = []


def is_running() -> bool:
    return MARKER.exists() and time.monotonic() < DEADLINE


def etag(body: bytes) -> str:
    return f'"{hashlib.md5(body).hexdigest()}"'


def note_slow_down(event_name: str, parsed_response: dict[str, Any] | None, **_: object) -> None:
    """Sees every attempt, including those that the SDK retries."""
    if (parsed_response or {}).get("Error", {}).get("Code") == "SlowDown":
        slowed.append(event_name.rpartition(".")[2])


def get_image(s3: Any) -> None:
    assert s3.get_object(Bucket=BUCKET, Key="image")["Body"].read() == IMAGE


def list_image(s3: Any) -> None:
    assert s3.list_objects_v2(Bucket=BUCKET, Prefix="image")["KeyCount"] == 1


def put_new(s3: Any) -> None:
    key, body = f"new/{next(ticks)}", IMAGE if random.random() < 0.3 else os.urandom(1000)
    s3.put_object(Bucket=BUCKET, Key=key, Body=body)
    written[key] = body


def slowest(s3: Any, request: Callable[[Any], None]) -> float:
    """Repeats a request with the SDK's default retries, and returns the longest that one took."""
    longest = 0.0
    while is_running():
        began = time.monotonic()
        try:
            request(s3)
        except (BotoCoreError, ClientError) as error:
            failures.append(f"{request.__name__}: {error}")
        longest = max(longest, time.monotonic() - began)
        time.sleep(INTERVAL_SECONDS)
    return longest


def flood(s3: Any, number: int) -> None:
    while is_running():
        try:
            s3.put_object(Bucket=BUCKET, Key=f"flood/{number}", Body=IMAGE[: 16_000 if number % 8 else None])
        except (BotoCoreError, ClientError):
            time.sleep(INTERVAL_SECONDS)


def read(s3: Any, key: str) -> int:
    begun, kind = next(ticks), random.choice(["get", "head", "list"])
    if kind == "get":
        value = int(s3.get_object(Bucket=BUCKET, Key=key)["Body"].read())
    elif kind == "head":
        value = values_by_etag[s3.head_object(Bucket=BUCKET, Key=key)["ETag"]]
    else:
        value = values_by_etag[s3.list_objects_v2(Bucket=BUCKET, Prefix=key)["Contents"][0]["ETag"]]
    history[key].append({"kind": "read", "begun": begun, "ended": next(ticks), "value": value})
    return value


def write(s3: Any, key: str, expected: int | None) -> None:
    value = next(ticks)
    values_by_etag[etag(b"%d" % value)] = value
    entry = {"kind": "write", "begun": value, "value": value, "expected": expected}
    history[key].append(entry)
    condition = {} if expected is None else {"IfMatch": etag(b"%d" % expected)}
    try:
        s3.put_object(Bucket=BUCKET, Key=key, Body=b"%d" % value, **condition)
    except ClientError as error:
        if error.response["Error"]["Code"] != "PreconditionFailed":
            raise
        entry["kind"] = "refused"
    entry["ended"] = next(ticks)


def record(s3: Any, writes: bool) -> None:
    while is_running():
        key = random.choice(KEYS)
        try:
            # The read comes first, so that a dead gateway adds only one write with an unknown outcome.
            seen = read(s3, key)
            if writes:
                write(s3, key, random.choice([seen, None]))
        except ClientError as error:
            assert error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500, error
        except BotoCoreError:
            pass
        time.sleep(random.uniform(0, INTERVAL_SECONDS))


def main(flood_threads: int, gateways: list[str]) -> None:
    s3 = boto3.client("s3")
    s3.create_bucket(Bucket=BUCKET)
    s3.put_object(Bucket=BUCKET, Key="image", Body=IMAGE)
    for key in KEYS:
        write(s3, key, None)
    requests = {"get": get_image, "list": list_image, "put": put_new}
    stock = [(name, boto3.client("s3")) for name in requests for _ in gateways]
    for _, client in stock:
        # The load balancer assigns connections in turn, so each kind of request starts on every gateway.
        get_image(client)
    direct = [boto3.client("s3", endpoint_url=url, config=NO_RETRIES) for url in gateways]
    flooding = boto3.client("s3", config=Config(max_pool_connections=flood_threads + 1))
    for client in [flooding, *direct, *(client for _, client in stock)]:
        client.meta.events.register("response-received.s3", note_slow_down)
    MARKER.touch()
    with ThreadPoolExecutor(len(stock) + 2 * len(direct) + flood_threads) as pool:
        timed = [(name, pool.submit(slowest, client, requests[name])) for name, client in stock]
        others = [pool.submit(record, client, writes) for client in direct for writes in (True, False)]
        others += [pool.submit(flood, flooding, number) for number in range(flood_threads)]
        for task in others:
            task.result()
        pauses = {name: round(max(task.result() for kind, task in timed if kind == name), 1) for name in requests}
    with ThreadPoolExecutor(8) as pool:
        bodies = pool.map(lambda key: s3.get_object(Bucket=BUCKET, Key=key)["Body"].read(), written)
        assert all(body == expected for body, expected in zip(bodies, written.values(), strict=True))
    keys = [{"last": read(s3, key), "requests": history[key]} for key in KEYS]
    report = {"pauses": pauses, "failures": failures, "slowed": Counter(slowed), "verified": len(written), "keys": keys}
    print(json.dumps(report))


if __name__ == "__main__":
    main(int(sys.argv[2]), sys.argv[3:])
