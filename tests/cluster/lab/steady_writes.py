"""Writes a 4 MB object every 2 s through each gateway, and fails on the first error.

Usage: steady_writes.py SECONDS URL...

Prints the number of bytes written as JSON. The credentials come from the environment.
"""

import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import boto3
from botocore.config import Config

BUCKET = "steady"
BODY = os.urandom(4_000_000)
INTERVAL_SECONDS = 2


def write(number: int, gateway: str, end: float) -> int:
    # A retry would hide a 507.
    config = Config(retries={"total_max_attempts": 1})
    s3 = boto3.session.Session().client("s3", endpoint_url=gateway, config=config)
    written = 0
    while (started := time.monotonic()) < end:
        s3.put_object(Bucket=BUCKET, Key=f"{number}/{written}", Body=BODY)
        written += len(BODY)
        time.sleep(max(0.0, started + INTERVAL_SECONDS - time.monotonic()))
    return written


def main(seconds: float, gateways: list[str]) -> None:
    boto3.client("s3", endpoint_url=gateways[0]).create_bucket(Bucket=BUCKET)
    end = time.monotonic() + seconds
    with ThreadPoolExecutor(len(gateways)) as pool:
        writers = [pool.submit(write, number, gateway, end) for number, gateway in enumerate(gateways)]
        print(json.dumps({"bytes": sum(writer.result() for writer in writers)}))


if __name__ == "__main__":
    main(float(sys.argv[1]), sys.argv[2:])
