"""The remotes of a fixture. As a script, it gives them addresses that belong to this run of the test.

A fixture has the addresses of the run that wrote it, so it must not deliver changes before that.
"""

import os
from typing import Any

from clients import admin, credentials

OUTSIDE = "outside"
# The remotes of format 4.
PICKY = "picky"
TAGLESS = "tagless"
# The remote of format 5.
ONWARD = "onward"
WEBHOOK_PORT = int(os.environ["CAIRN_TEST_WEBHOOK_PORT"])
PICKY_URL = f"http://127.0.0.1:{WEBHOOK_PORT}/{PICKY}"


def define_s3_remote(**options: Any) -> None:
    """The remote is this gateway, with the key of another tenant."""
    remote = {"name": OUTSIDE, "s3": os.environ["AWS_ENDPOINT_URL_S3"], "credentials": credentials(OUTSIDE)}
    admin("POST", "/v1/remotes", {**remote, "allow": [{"tenant": "default", "bucket": "replica"}], **options})


def define_webhook(**options: Any) -> None:
    """Without a secret, a replaced webhook keeps the stored one."""
    remote = {"name": "hook", "webhook": f"http://127.0.0.1:{WEBHOOK_PORT}/events", "backlogLimit": 5000}
    admin("POST", "/v1/remotes", {**remote, "allow": [{"tenant": "default"}], **options})


def define_tagless_remote(**options: Any) -> None:
    define_s3_remote(name=TAGLESS, allow=[{"tenant": "default", "bucket": "copy-of-*"}], omitTags=True, **options)


def define_picky_webhook(**options: Any) -> None:
    define_webhook(name=PICKY, webhook=PICKY_URL, **options)


def move_s3_remote(name: str) -> None:
    """Changes only the address, so the other settings remain those that the fixture has stored."""
    admin("POST", f"/v1/remotes/{name}", {"s3": os.environ["AWS_ENDPOINT_URL_S3"]})


def queue(bucket: str) -> Any:
    (found,) = (each for each in admin("GET", "/v1/queues")["items"] if each["bucket"] == bucket)
    return found


if __name__ == "__main__":
    define_s3_remote(replace=True)
    define_webhook(replace=True)
    names = {remote["name"] for remote in admin("GET", "/v1/remotes")["items"]}
    if TAGLESS in names:
        move_s3_remote(TAGLESS)
        admin("POST", f"/v1/remotes/{PICKY}", {"webhook": PICKY_URL})
    if ONWARD in names:
        move_s3_remote(ONWARD)
