"""Measures pauses through the load balancer, and records a history of requests through each gateway.

Usage: continuity.py MARKER FLOOD_THREADS URL...

The client creates the file MARKER when it is running, and stops when the file is gone. It prints its report as JSON. The load
balancer's address and the credentials come from the environment.

If MARKER holds a Unix time, the history is dense until then, whatever CAIRN_TEST_INTERVAL_SECONDS is.

If CAIRN_TEST_PROGRESS names a directory, the client also creates and deletes objects through each gateway. The file N there holds
the Unix time at which the last successful PUT and GET through the Nth gateway began.
"""

import contextlib
import hashlib
import itertools
import json
import os
import random
import sys
import threading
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
# These change so rarely that the standbys can serve some of their reads (P10).
CALM_KEYS = ["calm/a", "calm/b", "calm/c"]
IMAGE = os.urandom(100_000)
INTERVAL_SECONDS = float(os.environ.get("CAIRN_TEST_INTERVAL_SECONDS", "0.2"))
DENSE_INTERVAL_SECONDS = 0.2
DEADLINE = time.monotonic() + int(os.environ.get("CAIRN_TEST_SECONDS_MAX", "1200"))
PROGRESS = os.environ.get("CAIRN_TEST_PROGRESS")
# The checker's time is quadratic in the requests of a key, and exponential in its writes without a response.
KEY_REQUESTS_MAX = 2000
KEY_UNKNOWN_MAX = 8
# A retry could apply one write twice, which no linearizable store can hide.
NO_RETRIES = Config(retries={"total_max_attempts": 1}, connect_timeout=2, read_timeout=12)
MARKER = Path(sys.argv[1])

ticks = itertools.count(1)
history: dict[str, list[dict[str, Any]]] = {key: [] for key in KEYS + CALM_KEYS}
values_by_etag: dict[str, int] = {}
current_keys = {key: key for key in history}
current_keys_lock = threading.Lock()
# None stands for an acknowledged deletion.
written: dict[str, bytes | None] = {}
failures: list[str] = []
slowed: list[str] = []


def is_running() -> bool:
    return MARKER.exists() and time.monotonic() < DEADLINE


def etag(body: bytes) -> str:
    return f'"{hashlib.md5(body).hexdigest()}"'


def body_of(value: int) -> bytes:
    """Every other body is too large to be inline, so that gateways read it from a hint."""
    return (b"%d" % value).ljust(20_000 if value % 2 else 0)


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


def get_range(s3: Any) -> None:
    assert s3.get_object(Bucket=BUCKET, Key="parts", Range="bytes=1000-1999")["Body"].read() == IMAGE[1000:2000]


def longest_wait(s3: Any) -> float:
    """Reads two old objects in turn from one gateway. Returns the longest wait for one of them, with all its attempts."""
    longest, began, requests = 0.0, time.monotonic(), [get_image, get_range]
    while is_running():
        try:
            requests[0](s3)
        except (BotoCoreError, ClientError):
            time.sleep(INTERVAL_SECONDS)
            continue
        longest = max(longest, time.monotonic() - began)
        requests.reverse()
        time.sleep(INTERVAL_SECONDS / 4)
        began = time.monotonic()
    return round(max(longest, time.monotonic() - began), 2)


def flood(s3: Any, number: int) -> None:
    while is_running():
        try:
            s3.put_object(Bucket=BUCKET, Key=f"flood/{number}", Body=IMAGE[: 16_000 if number % 8 else None])
        except (BotoCoreError, ClientError):
            time.sleep(INTERVAL_SECONDS)


def fetch(s3: Any, key: str) -> bytes | None:
    try:
        return bytes(s3.get_object(Bucket=BUCKET, Key=key)["Body"].read())
    except ClientError as error:
        if error.response["Error"]["Code"] != "NoSuchKey":
            raise
        return None


def create_and_delete(s3: Any, progress: Path) -> None:
    """Uses each key once, so that no later write hides a loss. It needs a client without retries."""
    keys = []
    while is_running():
        began = time.time()
        key = f"once/{began:.3f}-{progress.name}"
        with contextlib.suppress(BotoCoreError, ClientError):
            s3.put_object(Bucket=BUCKET, Key=key, Body=IMAGE)
            written[key] = IMAGE
            assert fetch(s3, key) == IMAGE, f"{key} was acknowledged and is lost"
            progress.with_suffix(".new").write_text(str(began))
            progress.with_suffix(".new").replace(progress)
            keys.append(key)
            if random.random() < 0.5:
                # An old object, so that one failover cannot undo both its creation and its deletion.
                oldest = keys.pop(0)
                assert fetch(s3, oldest) == IMAGE, f"{oldest} was acknowledged and is lost"
                del written[oldest]
                s3.delete_object(Bucket=BUCKET, Key=oldest)
                written[oldest] = None
        time.sleep(INTERVAL_SECONDS)


def current_key(first: str) -> str:
    """Replaces a key before its history is too long to check."""
    with current_keys_lock:
        requests = history[current_keys[first]]
        if len(requests) >= KEY_REQUESTS_MAX or sum("ended" not in request for request in requests) >= KEY_UNKNOWN_MAX:
            current_keys[first] = f"{next(ticks)}/{first}"
            history[current_keys[first]] = []
        return current_keys[first]


def is_shared(key: str) -> bool:
    return key.endswith(tuple(KEYS))


def read(s3: Any, key: str) -> int | None:
    begun, kind = next(ticks), random.choice(["get", "head", "list"] if is_shared(key) else ["get", "head"])
    value: int | None = None
    try:
        if kind == "get":
            value = int(s3.get_object(Bucket=BUCKET, Key=key)["Body"].read())
        elif kind == "head":
            value = values_by_etag[s3.head_object(Bucket=BUCKET, Key=key)["ETag"]]
        elif listed := s3.list_objects_v2(Bucket=BUCKET, Prefix=key).get("Contents"):
            value = values_by_etag[listed[0]["ETag"]]
    except ClientError as error:
        if error.response["Error"]["Code"] not in ("NoSuchKey", "404"):
            raise
    history[key].append({"kind": "read", "begun": begun, "ended": next(ticks), "value": value})
    return value


def write(s3: Any, key: str, expected: int | None) -> None:
    value = next(ticks)
    values_by_etag[etag(body_of(value))] = value
    entry = {"kind": "write", "begun": value, "value": value, "expected": expected}
    history[key].append(entry)
    condition = {} if expected is None else {"IfMatch": etag(body_of(expected))}
    try:
        s3.put_object(Bucket=BUCKET, Key=key, Body=body_of(value), **condition)
    except ClientError as error:
        if error.response["Error"]["Code"] != "PreconditionFailed":
            raise
        entry["kind"] = "refused"
    entry["ended"] = next(ticks)


def delete(s3: Any, key: str) -> None:
    entry = {"kind": "write", "begun": next(ticks), "value": None}
    history[key].append(entry)
    s3.delete_object(Bucket=BUCKET, Key=key)
    entry["ended"] = next(ticks)


def is_dense() -> bool:
    try:
        return time.time() < float(MARKER.read_text() or 0)
    except FileNotFoundError:
        return False


def pause(dense_interval: float) -> None:
    """Waits for a random part of the interval. A dense period ends a long wait early."""
    part = random.random()
    end = time.monotonic() + part * INTERVAL_SECONDS
    time.sleep(part * min(INTERVAL_SECONDS, dense_interval))
    while (left := end - time.monotonic()) > 0 and not is_dense():
        time.sleep(min(left, dense_interval))


def record(s3: Any, keys: list[str], share_of_writes: float) -> None:
    while is_running():
        key = current_key(random.choice(keys))
        try:
            # The read comes first, so that a dead gateway adds only one write with an unknown outcome.
            seen, writes = read(s3, key), random.random() < share_of_writes
            if writes and is_shared(key):
                write(s3, key, random.choice([seen, None]))
            elif writes and seen is not None and random.random() < 0.3:
                delete(s3, key)
            elif writes:
                write(s3, key, None)
        except ClientError as error:
            assert error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500, error
        except BotoCoreError:
            pass
        # Each calm key has a thread of its own, and the shared keys take turns.
        pause(DENSE_INTERVAL_SECONDS * len(KEYS) / len(keys))


def main(flood_threads: int, gateways: list[str]) -> None:
    s3 = boto3.client("s3")
    s3.create_bucket(Bucket=BUCKET)
    s3.put_object(Bucket=BUCKET, Key="image", Body=IMAGE)
    upload = {"Bucket": BUCKET, "Key": "parts", "UploadId": s3.create_multipart_upload(Bucket=BUCKET, Key="parts")["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=IMAGE)["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    for key in history:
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
    with ThreadPoolExecutor(len(stock) + (4 + len(CALM_KEYS)) * len(direct) + flood_threads) as pool:
        timed = [(name, pool.submit(slowest, client, requests[name])) for name, client in stock]
        waits = [pool.submit(longest_wait, client) for client in direct]
        others = [pool.submit(record, client, KEYS, share) for client in direct for share in (1, 0)]
        others += [pool.submit(record, client, [key], 0.03) for client in direct for key in CALM_KEYS]
        others += [pool.submit(flood, flooding, number) for number in range(flood_threads)]
        if PROGRESS:
            others += [pool.submit(create_and_delete, client, Path(PROGRESS, str(index))) for index, client in enumerate(direct)]
        for task in others:
            task.result()
        pauses = {name: round(max(task.result() for kind, task in timed if kind == name), 1) for name in requests}
    with ThreadPoolExecutor(8) as pool:
        matches = pool.map(lambda key: fetch(s3, key) == written[key], written)
        lost = [key for key, is_match in zip(written, matches, strict=True) if not is_match]
    assert not lost, f"{len(lost)} acknowledged writes or deletions are lost: {lost[:50]}"
    # `record` ignores errors, and a history of only the first write is always linearizable.
    assert all(len(history[key]) > 1 for key in KEYS), "no request to a gateway succeeded"
    keys = [{"last": read(s3, key), "requests": history[key]} for key in history]
    report = {"pauses": pauses, "failures": failures, "slowed": Counter(slowed), "verified": len(written), "keys": keys}
    print(json.dumps(report | {"waits": [task.result() for task in waits]}))


if __name__ == "__main__":
    main(int(sys.argv[2]), sys.argv[3:])
