"""A second, embedded store outside the nodes that holds the catalog's backups."""

import json
import re
import secrets
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import boto3
import control_plane
import images
import release
from commands import CONTROL_PLANE, STATE, WAIT_SECONDS, get, kubectl, report, run, setting, write
from harness import Gateway, Sandbox, eventually
from scenario import admin, documented, primary, psql

PORT = 9200
ADDRESS = f"{CONTROL_PLANE}:{PORT}"
BUCKET = "backups"
REGION = "elsewhere"
GUIDE = "operations/clustered-backup.md"


def now() -> datetime:
    return datetime.now(UTC)


def start_store() -> None:
    key_id, secret = "backups", secrets.token_hex(16)
    options = f"--listen={ADDRESS} --region={REGION} --tls-cert={control_plane.CERTIFICATE} --tls-key={control_plane.KEY}"
    command = [setting("BINARY"), "serve", "--data=backups", *options.split()]
    Gateway(Sandbox("backups", STATE), "backups", command, port=PORT, key=(key_id, secret))
    kubectl(f"create secret generic cairn-backup --from-literal=accessKeyID={key_id} --from-literal=secretAccessKey={secret}")
    kubectl(f"create secret generic backup-ca --from-file={control_plane.CA}")
    store().create_bucket(Bucket=BUCKET)


def store() -> Any:
    key = release.secret("cairn-backup")
    session = boto3.Session(key["accessKeyID"], key["secretAccessKey"], region_name=REGION)
    return session.client("s3", endpoint_url=f"https://{ADDRESS}", verify=str(control_plane.CA))


def keys(directory: str) -> list[str]:
    """The files of the first Cluster in `base` or `wals`."""
    listing = store().list_objects_v2(Bucket=BUCKET, Prefix=f"cairn/cairn-catalog/{directory}/")
    return [entry["Key"] for entry in listing["Contents"]]


def install_plugin() -> None:
    operator = "OPERATOR=cnpg-controller-manager OPERATOR_NAMESPACE=cnpg-system ACCOUNT=cnpg-manager"
    for file in (release.CHART / "cloudnativepg").iterdir():
        local = re.sub(r"ghcr\.io/\S+", images.BARMAN_CLOUD, file.read_text())
        write(STATE / "mirrored/cloudnativepg" / file.name, local)
    documented(GUIDE, "install the plugin", f"{operator} CHART={STATE}/mirrored CRDS={setting('BARMAN_CLOUD_CRDS')}")


def wait_for_sidecars(expected: bool = True) -> None:
    """Waits until CloudNativePG has restarted every instance with the plugin's sidecar, or without it."""

    def have_sidecar() -> list[bool]:
        pods = get("pods --selector=cnpg.io/podRole=instance")["items"]
        return [any(container["name"] == "plugin-barman-cloud" for container in pod["spec"]["initContainers"]) for pod in pods]

    eventually("the instances have restarted", lambda: have_sidecar() == [expected] * 3, WAIT_SECONDS)
    release.wait_until_ready()


def configure(chart: Path, **more: str) -> None:
    """Starts the store, and sets the chart's values."""
    assert "NO BACKUP" in run("helm", "get", "notes", "cairn")
    start_store()
    backup = {
        "destination": f"s3://{BUCKET}/cairn/",
        "endpoint": f"https://{ADDRESS}",
        "region": REGION,
        "credentialsSecret": "cairn-backup",
        "caSecret": "backup-ca",
        "encryption": "AES256",
    }
    values = write(STATE / "backup.json", {"clusters": {"cloudNativePG": {"backup": backup | more}}})
    notes = run("helm", "upgrade", "cairn", chart, "--reuse-values", "--values", values)
    assert f"backed up to s3://{BUCKET}/cairn/cairn-catalog." in notes, notes


def enable() -> None:
    """Sets up the backup as documented, unless the release has one. This restarts CloudNativePG's operator and PostgreSQL."""
    if not get("scheduledbackups")["items"]:
        install_plugin()
        configure(release.CHART, method="plugin", image=images.BARMAN_CLOUD)
        wait_for_sidecars()
        wait_until_restorable("the backup is configured")


def status() -> Any:
    return json.loads(admin("--json catalog status")).get("backup")


def restorable_to() -> datetime | None:
    point = (status() or {}).get("restorableTo")
    return datetime.fromisoformat(point) if point else None


def wait_until_restorable(event: str, is_idle: bool = True) -> datetime:
    """Waits until the reported point has passed the present, and returns it. An idle store would need five minutes by itself."""
    started = now()

    def later_point() -> datetime | None:
        if is_idle:
            # Earlier releases lack the function, and do not need it.
            psql(primary(), "DO 'BEGIN PERFORM cairn.request_wal_switch(); EXCEPTION WHEN undefined_function THEN END'")
        point = restorable_to()
        return point if point and point > started else None

    point = eventually(f"there is a restorable point after {event}", later_point, WAIT_SECONDS)
    report(f"measured: {event}; restorable after {(now() - started).total_seconds():.0f} s")
    return point
