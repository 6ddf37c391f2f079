"""Prints the admin API's routes and fields, a running gateway's metrics, and the Helm chart's values.

Usage: gateway_names.py VALUES_SCHEMA S3_PORT HEALTH_PORT METRICS_PORT ADMIN_API_PORT CONSOLE_PORT
"""

import contextlib
import json
import os
import re
import secrets
import ssl
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

from clients import admin, admin_request
from harness import Gateway, Sandbox, eventually, http_get
from names import BINARY, cairn, document_fields, metrics, report, schema_fields

S3, HEALTH, METRICS, ADMIN_API, CONSOLE = (f"127.0.0.1:{port}" for port in sys.argv[2:])
ACCESS_KEY_ID = "PUBLICNAMESROOTKEY00"
SECRET = secrets.token_hex(20)
TOKEN = secrets.token_hex(32)


def is_routed(method: str, path: str) -> bool:
    """Sends a request that changes nothing: its target does not exist and its body has an unknown field."""
    body = {"noSuchField": 1} if method == "POST" else None
    _, document = admin_request(method, path.replace("{}", "missing"), body)
    return document.get("code") not in ("UnknownPath", "MethodNotAllowed")


def body_fields(message: Any, document: Any) -> Iterator[str]:
    if "$ref" in message:
        _, _, section, name = message["$ref"].split("/")
        message = document["components"][section][name]
    for content in message.get("content", {}).values():
        yield from schema_fields(content.get("schema"), document)


def report_admin_api() -> None:
    assert not is_routed("GET", "/v1/no-such-route")
    assert not is_routed("DELETE", "/v1/zones")
    document = admin("GET", "/v1/openapi.json")
    names, errors = [], set()
    for template, item in document["paths"].items():
        path = re.sub(r"\{\w+\}", "{}", template)
        for method in ("get", "post", "put", "delete"):
            if method not in item or not is_routed(method.upper(), path):
                continue
            route, operation = f"{method.upper()} {path}", item[method]
            parameters = item.get("parameters", []) + operation.get("parameters", [])
            names += [route, *(f"{route} ?{each['name']}" for each in parameters if each["in"] == "query")]
            names += [f"{route} request {field}" for field in body_fields(operation.get("requestBody", {}), document)]
            for status, response in operation["responses"].items():
                if status == "200":
                    names += [f"{route} response {field}" for field in body_fields(response, document)]
                else:
                    errors.update(body_fields(response, document))
    report("admin-api", names)
    report("admin-api-error", errors)


def send_every_operation() -> None:
    """An operation's label appears in the metrics after its first request, whether that succeeds or not."""
    config = Config(retries={"total_max_attempts": 1}, parameter_validation=False, inject_host_prefix=False)
    keys = {"aws_access_key_id": ACCESS_KEY_ID, "aws_secret_access_key": SECRET}
    client = boto3.client("s3", endpoint_url=f"https://{S3}", verify="authority.pem", config=config, **keys)
    client.create_bucket(Bucket="names")
    client.put_object(Bucket="names", Key="object", Body=b"1")
    client.list_buckets()
    samples = {"Bucket": "names", "Key": "key", "UploadId": "1", "PartNumber": 1, "CopySource": "names/object", "Id": "1"}
    for method, name in client.meta.method_to_api_mapping.items():
        shape = client.meta.service_model.operation_model(name).input_shape
        if shape and "Bucket" in shape.members:
            parameters = {member: samples[member] for member in [*shape.required_members, "Bucket"] if member in samples}
            with contextlib.suppress(ClientError):
                getattr(client, method)(**parameters)
    unsigned = [
        ("OPTIONS", {"Origin": "https://app.example", "Access-Control-Request-Method": "GET"}),
        ("POST", {"Content-Type": "multipart/form-data; boundary=b"}),
        ("PATCH", {}),
    ]
    for method, headers in unsigned:
        request = urllib.request.Request(f"https://{S3}/names", b"", headers, method=method)
        with contextlib.suppress(urllib.error.HTTPError):
            urllib.request.urlopen(request, context=ssl.create_default_context(cafile="authority.pem")).close()


def main() -> None:
    values = json.loads(Path(sys.argv[1]).read_text())
    report("chart-value", schema_fields(values, values))

    os.environ["CAIRN_TEST_ADMIN_SOCKET"] = "cairn-data/admin.sock"
    Path("service.key.pem").chmod(0o600)
    options = {
        "CAIRN_LISTEN": S3,
        "CAIRN_HEALTH_LISTEN": HEALTH,
        "CAIRN_METRICS_LISTEN": METRICS,
        "CAIRN_ADMIN_API_LISTEN": ADMIN_API,
        "CAIRN_CONSOLE_LISTEN": CONSOLE,
        "CAIRN_TLS_CERT": "service.pem",
        "CAIRN_TLS_KEY": "service.key.pem",
    }
    # These have no flag. The requests below succeed only if the gateway reads them.
    secret_variables = {
        "CAIRN_ROOT_ACCESS_KEY_ID": ACCESS_KEY_ID,
        "CAIRN_ROOT_SECRET_ACCESS_KEY": SECRET,
        "CAIRN_ADMIN_API_TOKEN": TOKEN,
    }
    sandbox = Sandbox("names", Path.cwd())
    gateway = Gateway(sandbox, "cairn-data", [BINARY, "serve"], **options, **secret_variables, CAIRN_LOG="debug")
    eventually("the gateway is ready", lambda: http_get(f"http://{HEALTH}/readyz") and http_get(f"http://{HEALTH}/healthz"), 60)
    report("health-route", ["/healthz", "/readyz"])
    send_every_operation()
    report("metric", metrics(METRICS))
    report_admin_api()
    remote = ["--admin-endpoint", f"https://{ADMIN_API}", "--ca-cert", "authority.pem"]
    cairn("admin", *remote, "zone", "status", CAIRN_ADMIN_TOKEN=TOKEN).check_returncode()
    report("variable", ["admin CAIRN_ADMIN_TOKEN", *(f"serve {name}" for name in secret_variables)])
    report("variable", ["serve CAIRN_LOG"] if "DEBUG" in gateway.output() else [])
    for command in ("doctor --json", "admin usage --json"):
        report(
            "output",
            (f"{command} {field}" for field in document_fields(json.loads(cairn(*command.split(), **options).stdout))),
        )


if __name__ == "__main__":
    main()
