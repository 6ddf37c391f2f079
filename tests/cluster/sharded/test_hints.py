"""Which GETs read from a zone before the catalog has returned their version (R1)."""

import json
import os
import re
import time
from collections.abc import Callable

import pytest
from botocore import UNSIGNED
from cluster.sharded.store import Store
from harness import client, http_get, status_of

BODY = os.urandom(200_000)


@pytest.fixture(scope="module")
def store(servers: Store) -> Store:
    servers.serve(CAIRN_CHUNK_CACHE_SIZE="0")
    servers.wait_until_healthy()
    return servers


def hinted_reads(store: Store, request: Callable[[], object]) -> list[int]:
    """How many hinted reads the request sends, and how many of them it uses."""

    def counters() -> list[int]:
        # The gateway reuses its page of metrics for half a second.
        time.sleep(0.6)
        page = http_get(f"http://{store.metrics}/metrics")
        return [int(count) for count in re.findall(r"^cairn_hinted_reads_(?:sent|used)_total (\d+)", page, re.MULTILINE)]

    before = counters()
    request()
    return [new - old for old, new in zip(before, counters(), strict=True)]


@pytest.mark.extended
@pytest.mark.parametrize("database", [0, 1])
@pytest.mark.parametrize("options", [{}, {"ServerSideEncryption": "AES256"}])
def test_a_repeated_download_uses_its_hint(store: Store, database: int, options: dict[str, str]) -> None:
    name = {"Bucket": store.create_bucket(f"repeated{database}{len(options)}", database), "Key": "a"}

    def download(expected: bytes, **arguments: str) -> list[int]:
        def check() -> None:
            assert store.s3.get_object(**name, **arguments)["Body"].read() == expected

        return hinted_reads(store, check)

    store.s3.put_object(**name, Body=BODY, **options)
    assert download(BODY) == [0, 0]
    assert download(BODY) == [1, 1]
    assert download(BODY[-70_000:], Range="bytes=-70000") == [1, 1]
    assert download(BODY, IfNoneMatch='"another"') == [0, 0]
    store.s3.put_object(**name, Body=BODY[::-1], **options)
    assert download(BODY[::-1]) == [1, 0]


def test_an_unauthorized_request_reads_nothing(store: Store) -> None:
    bucket = store.create_bucket("denied", 1)
    anonymous = client(store.gateway.endpoint, signature_version=UNSIGNED)
    store.s3.put_object(Bucket=bucket, Key="a", Body=BODY)
    assert store.s3.get_object(Bucket=bucket, Key="a")["Body"].read() == BODY

    def is_denied() -> None:
        assert status_of(anonymous.get_object, Bucket=bucket, Key="a") == 403

    assert hinted_reads(store, is_denied) == [0, 0]
    # Only the lookup can decide this policy.
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{bucket}/*",
        "Condition": {"StringEquals": {"s3:ExistingObjectTag/public": "yes"}},
    }
    store.s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [statement]}))
    assert hinted_reads(store, is_denied) == [0, 0]
    assert hinted_reads(store, lambda: store.s3.get_object(Bucket=bucket, Key="a")["Body"].read()) == [1, 1]
