"""What the tests of the store's backup share in both modes."""

import hashlib
import json
import random
import re
from typing import Any

import boto3
import release
import scenario
from commands import get, is_ready, kubectl

BUCKET = "backed-up"
# Empty, inline, one chunk and several chunks.
SIZES = [0, 1, 16_384, 16_385, 300_000, 9_000_000]


def documented(block: str, variables: str = "") -> str:
    return scenario.documented("operations/backup-and-restore.md", block, variables)


def admin(command: str) -> str:
    return kubectl(f"exec service/cairn -- cairn admin {command}")


def confirm_store() -> None:
    review = re.search(r"cairn admin (catalog reviewed[^`\n]*)", admin("catalog status"))
    assert review, "the restored store does not wait for its review"
    admin(review[1])


def ready_gateways() -> list[Any]:
    return list(filter(is_ready, get(f"pods --selector={release.GATEWAYS}")["items"]))


def client(key_id: str, secret: str) -> Any:
    """Connects to a current pod."""
    session = boto3.Session(key_id, secret, region_name="us-east-1")
    return session.client("s3", endpoint_url=f"http://{ready_gateways()[0]['status']['podIP']}:9000")


class Application:
    """The owner of a new access key and a bucket."""

    def __init__(self) -> None:
        key = json.loads(admin("--json key create --whole-tenant"))
        self.key = key["accessKeyId"], key["secretAccessKey"]
        client(*self.key).create_bucket(Bucket=BUCKET)

    def write(self, prefix: str) -> dict[str, str]:
        """Returns the digest of each object."""
        s3, bodies = client(*self.key), {f"{prefix}/{size}": random.Random(f"{prefix}{size}").randbytes(size) for size in SIZES}
        for name, body in bodies.items():
            s3.put_object(Bucket=BUCKET, Key=name, Body=body)
        return {name: hashlib.sha256(body).hexdigest() for name, body in bodies.items()}

    def read(self) -> dict[str, str]:
        s3 = client(*self.key)
        names = [entry["Key"] for entry in s3.list_objects_v2(Bucket=BUCKET)["Contents"]]
        return {name: hashlib.sha256(s3.get_object(Bucket=BUCKET, Key=name)["Body"].read()).hexdigest() for name in names}
