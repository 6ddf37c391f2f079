"""The remotes of a fixture. As a script, it gives them addresses that belong to this run of the test.

A fixture has the addresses of the run that wrote it, so it must not deliver changes before that.
"""

import os
from typing import Any

from clients import admin, credentials

OUTSIDE = "outside"
WEBHOOK_PORT = int(os.environ["CAIRN_TEST_WEBHOOK_PORT"])


def define_s3_remote(**options: Any) -> None:
    """The remote is this gateway, with the key of another tenant."""
    remote = {"name": OUTSIDE, "s3": os.environ["AWS_ENDPOINT_URL_S3"], "credentials": credentials(OUTSIDE)}
    admin("POST", "/v1/remotes", {**remote, "allow": [{"tenant": "default", "bucket": "replica"}], **options})


def define_webhook(**options: Any) -> None:
    """Without a secret, a replaced webhook keeps the stored one."""
    remote = {"name": "hook", "webhook": f"http://127.0.0.1:{WEBHOOK_PORT}/events", "backlogLimit": 5000}
    admin("POST", "/v1/remotes", {**remote, "allow": [{"tenant": "default"}], **options})


def queue(bucket: str) -> Any:
    (found,) = (each for each in admin("GET", "/v1/queues")["items"] if each["bucket"] == bucket)
    return found


if __name__ == "__main__":
    define_s3_remote(replace=True)
    define_webhook(replace=True)
