"""A client with boto3's default settings. It remembers each acknowledged write, and is the oracle for the scenarios."""

import contextlib
import random
import threading
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import boto3
from botocore.exceptions import BotoCoreError, ClientError
from machines import WORKSTATION

BUCKET = "first"
# Objects of up to 16 KiB are only in the catalog.
SIZES = (100, 16_000, 40_000, 300_000)
# Each line has a key, and the time of its acknowledgement. The key determines the contents.
ACKNOWLEDGED = Path("acknowledged")


def client() -> Any:
    lines = [line.split(" = ") for line in Path("cluster/client/credentials").read_text().splitlines() if " = " in line]
    session = boto3.Session(region_name="us-east-1", **dict(lines))
    return session.client("s3", endpoint_url=f"https://{WORKSTATION}", verify="cluster/client/ca.crt")


def body(key: str) -> bytes:
    generator = random.Random(key)
    return generator.randbytes(generator.choice(SIZES))


def acknowledged() -> dict[str, float]:
    return {key: float(at) for key, at in map(str.split, ACKNOWLEDGED.read_text().splitlines())}


def put(s3: Any) -> str:
    key = uuid.uuid4().hex
    s3.put_object(Bucket=BUCKET, Key=key, Body=body(key))
    with ACKNOWLEDGED.open("a") as file:
        file.write(f"{key} {time.time()}\n")
    return key


def check(s3: Any, key: str) -> None:
    assert s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body(key), f"{key} has other contents"


def verify(until: float = float("inf")) -> int:
    """Reads every object that was acknowledged before this time."""
    s3, keys = client(), [key for key, at in acknowledged().items() if at < until]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda key: check(s3, key), keys))
    assert keys
    return len(keys)


def present() -> set[str]:
    pages = client().get_paginator("list_objects_v2").paginate(Bucket=BUCKET)
    return {item["Key"] for page in pages for item in page["Contents"]}


def forget(keys: set[str]) -> None:
    ACKNOWLEDGED.write_text("".join(f"{key} {at}\n" for key, at in acknowledged().items() if key not in keys))


@contextlib.contextmanager
def running(name: str, may_fail: bool = False) -> Iterator[None]:
    """Two clients write and read until the block ends."""
    stop, errors, waits = threading.Event(), [], []

    def work() -> None:
        s3, keys = client(), []
        while not stop.wait(0.4):
            for request in (lambda: keys.append(put(s3)), lambda: keys and check(s3, random.choice(keys))):
                began = time.monotonic()
                try:
                    request()
                except (BotoCoreError, ClientError) as error:
                    errors.append(f"{time.strftime('%X')} {error}")
                waits.append(time.monotonic() - began)

    with ThreadPoolExecutor(2) as pool:
        workers = [pool.submit(work) for _ in range(2)]
        try:
            yield
        finally:
            stop.set()
    for worker in workers:
        worker.result()
    print(f"measured: {name}: {len(waits)} requests, {len(errors)} failed, the longest took {max(waits):.1f} s", flush=True)
    assert may_fail or not errors, errors
