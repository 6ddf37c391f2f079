"""A second, embedded store outside the nodes that holds the catalog's backups."""

import json
import secrets
from datetime import UTC, datetime
from typing import Any

import boto3
import control_plane
import release
from commands import CONTROL_PLANE, STATE, kubectl, report, run, setting, start, wait_for, write
from scenario import admin

ADDRESS = f"{CONTROL_PLANE}:9200"
BUCKET = "backups"
REGION = "elsewhere"


def now() -> datetime:
    return datetime.now(UTC)


def enable() -> Any:
    """Starts the store, sets the chart's values and waits for the first backup. Returns a client of the store."""
    key_id, secret = "backups", secrets.token_hex(16)
    variables = f"CAIRN_ROOT_ACCESS_KEY_ID={key_id}", f"CAIRN_ROOT_SECRET_ACCESS_KEY={secret}"
    options = f"--data={STATE}/backups --listen={ADDRESS} --region={REGION}"
    tls = f"--tls-cert={control_plane.CERTIFICATE} --tls-key={control_plane.KEY}"
    start("backups", "env", *variables, setting("BINARY"), "serve", *options.split(), *tls.split())
    endpoint = f"https://{ADDRESS}"
    wait_for("the backup store", lambda: run("curl", "--include", "--cacert", control_plane.CA, endpoint))
    s3 = boto3.Session(key_id, secret, region_name=REGION).client("s3", endpoint_url=endpoint, verify=str(control_plane.CA))
    s3.create_bucket(Bucket=BUCKET)
    kubectl(f"create secret generic cairn-backup --from-literal=accessKeyID={key_id} --from-literal=secretAccessKey={secret}")
    kubectl(f"create secret generic backup-ca --from-file={control_plane.CA}")
    backup = {
        "destination": f"s3://{BUCKET}/cairn/",
        "endpoint": endpoint,
        "region": REGION,
        "credentialsSecret": "cairn-backup",
        "caSecret": "backup-ca",
        "encryption": "AES256",
    }
    values = write(STATE / "backup.json", {"clusters": {"cloudNativePG": {"backup": backup}}})
    notes = run("helm", "upgrade", "cairn", release.CHART, "--reuse-values", "--values", values)
    assert f"backed up to s3://{BUCKET}/cairn/cairn-catalog." in notes, notes
    wait_until_restorable("the backup is configured")
    return s3


def status() -> Any:
    return json.loads(admin("--json catalog status")).get("backup")


def restorable_to() -> datetime | None:
    point = (status() or {}).get("restorableTo")
    return datetime.fromisoformat(point) if point else None


def wait_until_restorable(event: str) -> datetime:
    """Waits until the reported point has passed the present, and returns it."""
    started = now()
    point = wait_for(f"a restorable point after {event}", lambda: (point := restorable_to()) and point > started and point)
    report(f"measured: {event}; restorable after {(now() - started).total_seconds():.0f} s")
    return point
