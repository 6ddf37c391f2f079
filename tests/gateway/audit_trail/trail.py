"""Reads bucket histories and server access logs. The logs are parsed by s3-log-parse, which was written for AWS's."""

import csv
import io
import json
import secrets
import shlex
import subprocess
from typing import Any, NamedTuple

from gateway.changes.receivers import Changing
from gateway.tenants.provider import Provider
from harness import Gateway

HOSTILE = "a \"b\" 'c' [d] \\ <e>\r\n\x1b[2J\x9b\u202e%41 é"


class Line(NamedTuple):
    """The parser's fields. It returns an empty text for a dash, or 0 if the field is a number."""

    owner: str
    bucket: str
    time: str
    address: str
    requester: str
    request_id: str
    operation: str
    key: str
    request: str
    status: str
    error: str
    sent: str
    size: str
    total_time: str
    turnaround_time: str
    referrer: str
    user_agent: str
    version_id: str


def enable(s3: Any, bucket: str, target: str = "logs", prefix: str = "", **more: Any) -> None:
    enabled = {"TargetBucket": target, "TargetPrefix": prefix, **more}
    s3.put_bucket_logging(Bucket=bucket, BucketLoggingStatus={"LoggingEnabled": enabled})


def keys_in(s3: Any, bucket: str = "logs", prefix: str = "") -> list[str]:
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=prefix)
    return [entry["Key"] for page in pages for entry in page.get("Contents", [])]


def request_id(response: Any) -> str:
    return str(response["ResponseMetadata"]["RequestId"])


class Trail(Provider, Changing):
    """A test of what a store records."""

    def log_text(self, s3: Any, bucket: str = "logs", prefix: str = "") -> str:
        texts = [s3.get_object(Bucket=bucket, Key=key)["Body"].read().decode("ascii") for key in keys_in(s3, bucket, prefix)]
        self.assertRegex("".join(texts), r"\A([ -~]+\n)*\Z")
        return "".join(texts)

    def parsed(self, text: str) -> list[Line]:
        (self.directory / "lines").write_text(text)
        lines = [Line(*row) for row in csv.reader(io.StringIO(self.output("s3logparse lines")), csv.excel_tab)]
        self.assertEqual(len(lines), text.count("\n"))
        return lines

    def lines(self, s3: Any, bucket: str = "logs", prefix: str = "") -> list[Line]:
        return self.parsed(self.log_text(s3, bucket, prefix))

    def history(self, *arguments: str, gateway: Gateway | None = None) -> Any:
        return (gateway or self.gateway).admin(f"bucket history {shlex.join(arguments)}")

    def gaps(self, *arguments: str) -> list[str]:
        return [gap["cause"] for gap in self.history(*arguments)["coverage"]["gaps"]]

    def admin_api_options(self, tenant: str) -> str:
        """The options of a gateway that has an administrator for this tenant."""
        self.api, token = self.free_address(), secrets.token_hex(32)
        self.output(
            "umask 077; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=admin -keyout tls.key"
            " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE -out tls.crt;"
            f"echo {token} > token; echo ci@{tenant} {token} > tokens"
        )
        files = "--admin-api-token-file tokens --admin-api-tls-cert tls.crt --admin-api-tls-key tls.key"
        return f"--admin-api-listen {self.api} {files}"

    def as_tenant(self, command: str) -> subprocess.CompletedProcess[str]:
        variables = {"CAIRN_ADMIN_ENDPOINT": f"https://{self.api}", "CAIRN_ADMIN_TOKEN_FILE": "token"}
        return self.shell(f"cairn admin --json {command}", CAIRN_ADMIN_CA_CERT="tls.crt", **variables)

    def saved(self, name: str, document: Any) -> str:
        (self.directory / name).write_text(json.dumps(document))
        return name
