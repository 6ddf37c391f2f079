"""Measures how long the gateways keep using a bucket's old policy, ACL or public access block (rule R3).

    access_changes.py URL...

Each change is made at one gateway, while a client at every gateway repeats a request that the change allows or denies. The
output gives, for each change, the seconds from its acknowledgement to the start of the last request with the old result.
"""

import concurrent.futures
import json
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

import boto3
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import ClientError

BUCKET = "access-changes"
KEY = "object"
# A gateway that takes this long has missed the change.
WAIT_SECONDS_MAX = 30
NO_RETRIES = Config(retries={"total_max_attempts": 1})


class Gateway:
    """A signed and an anonymous client of one gateway, and the requests that observe a change."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.owner = boto3.client("s3", endpoint_url=url, config=NO_RETRIES)
        self.anonymous = boto3.client("s3", endpoint_url=url, config=NO_RETRIES.merge(Config(signature_version=UNSIGNED)))

    def signed_get(self) -> None:
        self.owner.get_object(Bucket=BUCKET, Key=KEY)["Body"].read()

    def anonymous_get(self) -> None:
        self.anonymous.get_object(Bucket=BUCKET, Key=KEY)["Body"].read()

    def anonymous_list(self) -> None:
        self.anonymous.list_objects_v2(Bucket=BUCKET)

    def allows(self, request: Callable[[Gateway], None]) -> bool:
        try:
            request(self)
        except ClientError as error:
            if error.response["Error"]["Code"] != "AccessDenied":
                raise
            return False
        return True


def policy(effect: str) -> tuple[str, dict[str, Any]]:
    statement = {"Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{BUCKET}/*"}
    return "put_bucket_policy", {"Policy": json.dumps({"Version": "2012-10-17", "Statement": [statement]})}


def block(flag: str) -> tuple[str, dict[str, Any]]:
    return "put_public_access_block", {"PublicAccessBlockConfiguration": {flag: True}}


# The name of each change, its operation and arguments, the request that observes it, and whether that is allowed afterwards.
CHANGES = [
    ("a public policy", policy("Allow"), Gateway.anonymous_get, True),
    ("RestrictPublicBuckets", block("RestrictPublicBuckets"), Gateway.anonymous_get, False),
    ("deleting the block", ("delete_public_access_block", {}), Gateway.anonymous_get, True),
    ("a Deny", policy("Deny"), Gateway.signed_get, False),
    ("deleting the policy", ("delete_bucket_policy", {}), Gateway.signed_get, True),
    ("a public bucket ACL", ("put_bucket_acl", {"ACL": "public-read"}), Gateway.anonymous_list, True),
    ("a private bucket ACL", ("put_bucket_acl", {"ACL": "private"}), Gateway.anonymous_list, False),
    ("a public object ACL", ("put_object_acl", {"Key": KEY, "ACL": "public-read"}), Gateway.anonymous_get, True),
    ("a private object ACL", ("put_object_acl", {"Key": KEY, "ACL": "private"}), Gateway.anonymous_get, False),
]


def last_stale_request(
    gateway: Gateway, request: Callable[[Gateway], None], is_allowed: bool, cached: threading.Barrier
) -> float:
    """Repeats the request until it has the new result. Returns when the last one with the old result started."""
    last = time.monotonic()
    deadline = last + WAIT_SECONDS_MAX
    assert gateway.allows(request) != is_allowed, f"{gateway.url} has the new result before the change"
    # The gateway has now cached the old settings.
    cached.wait()
    while (started := time.monotonic()) < deadline:
        if gateway.allows(request) == is_allowed:
            return last
        last = started
        time.sleep(0.01)
    raise TimeoutError(f"{gateway.url} still has the old result after {WAIT_SECONDS_MAX} s")


def main(urls: list[str]) -> None:
    gateways = [Gateway(url) for url in urls]
    gateways[0].owner.create_bucket(Bucket=BUCKET, ObjectOwnership="ObjectWriter")
    gateways[0].owner.put_object(Bucket=BUCKET, Key=KEY, Body=b"data")
    stale = {}
    with concurrent.futures.ThreadPoolExecutor(len(gateways)) as pool:
        for number, (name, (operation, arguments), request, is_allowed) in enumerate(CHANGES):
            print(f"change: {name}", file=sys.stderr, flush=True)
            cached = threading.Barrier(len(gateways) + 1, timeout=WAIT_SECONDS_MAX)
            watchers = [pool.submit(last_stale_request, gateway, request, is_allowed, cached) for gateway in gateways]
            try:
                cached.wait()
            except threading.BrokenBarrierError:
                sys.exit(f"{name}: {[watcher.exception() for watcher in watchers]}")
            getattr(gateways[number % len(gateways)].owner, operation)(Bucket=BUCKET, **arguments)
            acknowledged = time.monotonic()
            stale[name] = round(max(0.0, *(watcher.result() - acknowledged for watcher in watchers)), 3)
    print(json.dumps(stale))


if __name__ == "__main__":
    main(sys.argv[1:])
