"""The root key of every server, and clients that use it."""

import gc
import threading
import urllib.request
from collections.abc import Callable
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

# The stores in tests/fixtures/retired-zones have this key.
KEY, SECRET = "CATALOGCOPIESROOTKEY", "catalog-copies-secret".ljust(40, "0")
CREDENTIALS = {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET}
# boto3's models are many small objects. At the default threshold, collections take a seventh of a test's CPU time.
gc.set_threshold(200_000)
# A new session loads S3's model again, which takes a quarter of a second. A session is not thread-safe.
SESSION, SESSION_LOCK = boto3.session.Session(region_name="us-east-1"), threading.Lock()


def client(
    url: str, attempts: int = 1, key: tuple[str, ...] = (KEY, SECRET), service: str = "s3", ca: str | None = None, **options: Any
) -> Any:
    """`key` may end with a session token. `options` go to botocore's `Config`. By default only required checksums are sent."""
    defaults = {"retries": {"total_max_attempts": attempts}, "request_checksum_calculation": "when_required", "proxies": {}}
    keys = dict(zip(["aws_access_key_id", "aws_secret_access_key", "aws_session_token"], key, strict=False))
    with SESSION_LOCK:
        return SESSION.client(service, endpoint_url=url, verify=ca, config=Config(**defaults | options), **keys)


def error_of(request: Callable[[], Any]) -> tuple[int, str]:
    """The status and the error code of a request that must fail."""
    try:
        request()
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"], error.response["Error"]["Code"]
    raise AssertionError("the request succeeded")


def status_of(operation: Callable[..., Any], **arguments: Any) -> int:
    """The HTTP status of a request that may fail."""
    try:
        return operation(**arguments)["ResponseMetadata"]["HTTPStatusCode"]
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]


def http_get(url: str, seconds: float = 60) -> str:
    """The body of the response, or an empty string if the request fails."""
    try:
        with urllib.request.urlopen(url, timeout=seconds) as response:
            return response.read().decode()
    except OSError:
        return ""
