"""S3 and admin API clients for the gateway that xtask names in the environment."""

import contextlib
import functools
import gc
import hashlib
import http.client
import json
import os
import socket
import ssl
from pathlib import Path
from typing import Any

import boto3
from botocore import UNSIGNED
from botocore.config import Config

ROOT = "root"
ANONYMOUS = "anonymous"
# The limit of a wait for a background job.
WAIT_SECONDS = 180
# boto3's models are many small objects, which the default threshold would collect again and again.
gc.set_threshold(200_000)


def credentials(key: str) -> dict[str, str]:
    """Returns the credentials of a fixture's access key, in the form of the admin API."""
    return {"accessKeyId": f"FIXTURE{key.upper():X<13}", "secretAccessKey": f"fixture/{key}+secret".ljust(40, "0")}


def customer_key(object_key: str) -> dict[str, str]:
    """Returns the SSE-C parameters of an object, if it has any."""
    parameters = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "fixture".ljust(32, "0")}
    return parameters if object_key.startswith("sse-c/") else {}


@functools.cache
def client(service: str, key: str) -> Any:
    """Returns a client that signs with one of the fixture's access keys and never retries."""
    config, endpoint = Config(retries={"total_max_attempts": 1}), os.environ["AWS_ENDPOINT_URL_S3"]
    if key == ROOT:
        return boto3.client(service, endpoint_url=endpoint, config=config)
    if key == ANONYMOUS:
        return boto3.client(service, endpoint_url=endpoint, config=config.merge(Config(signature_version=UNSIGNED)))
    access_key_id, secret = credentials(key).values()
    signing = {"aws_access_key_id": access_key_id, "aws_secret_access_key": secret}
    return boto3.client(service, endpoint_url=endpoint, config=config, **signing)


def s3(key: str = ROOT) -> Any:
    return client("s3", key)


def admin_request(method: str, path: str, body: Any = None) -> tuple[int, Any]:
    """Sends a request to the admin socket and returns the status and the JSON body of the response."""
    connection = http.client.HTTPConnection("localhost")
    with socket.socket(socket.AF_UNIX) as connection.sock:
        connection.sock.settimeout(60)
        connection.sock.connect(os.environ["CAIRN_TEST_ADMIN_SOCKET"])
        # The gateway may reject a request and close the connection before the body is sent.
        with contextlib.suppress(BrokenPipeError):
            connection.request(method, path, None if body is None else json.dumps(body))
        response = connection.getresponse()
        return response.status, json.load(response)


def admin(method: str, path: str, body: Any = None) -> Any:
    """Like `admin_request`, but the request must succeed."""
    status, document = admin_request(method, path, body)
    if status != 200:
        raise AssertionError(f"{method} {path} returned {status}: {document}")
    return document


def tenant_admin_request(tenant: str, method: str, path: str, body: Any = None, *, secret: str = "fixture") -> tuple[int, Any]:
    """Like `admin_request`, with the token of a tenant's administrator. The token is the same in every run."""
    token = hashlib.sha256(f"{secret} {tenant}".encode()).hexdigest()
    # The gateway reads this file for each request.
    Path("admin-tokens").write_text(f"fixture@{tenant} {token}\n")
    context = ssl.create_default_context(cafile="authority.pem")
    connection = http.client.HTTPSConnection(os.environ["CAIRN_TEST_ADMIN_API"], timeout=60, context=context)
    with contextlib.closing(connection):
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, json.load(response)
