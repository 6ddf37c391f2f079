"""Adds what release 0.6.0 stores in format 5 to the store that contents_format_5.py has filled.

Usage: contents_release_0_6_0.py new-segment|before-restart|after-restart

`new-segment` runs on each of the first gateways of an embedded store, before the other scripts.
"""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from datetime import timedelta
from pathlib import Path
from typing import Any

from clients import WAIT_SECONDS, admin, admin_request, credentials, s3
from contents import KIB, MIB, RETAIN_UNTIL, create_key, put
from contents_format_4 import create_tenant
from contents_format_5 import IS_EMBEDDED
from harness import eventually

SEGMENT_OBJECT_BYTES = 64 * KIB
PHOTOS = {"versioning": True, "quota": {"objects": 1}, "users": {"reader": {"readonly": True}}}
JOB_RATES = {"repair": {"bytesPerSecond": 200 * MIB}, "lifecycle": {"actionsPerSecond": 1}}
SCRUB_BYTES_PER_SECOND = 8 * MIB
# The scrub saves its position after a minute's worth of data, which is this much at the lowest rate.
SCRUBBED_BYTES = 60 * MIB
# The keys of the bucket `many` that start with `a` precede these delete markers, and those with `z` follow them.
MARKERS = 5000
# No other bucket has this storage class.
COUNTED_CLASS = "ONEZONE_IA"
COUNTED_OBJECTS = {"a-old": 1, "z-old": 10}
CLASSES_PAGE = 500
CLASSES_SAVE_SECONDS = 10


def write_segment() -> None:
    """Each gateway starts a new segment with its first chunk."""
    if admin_request("GET", "/v1/buckets/segments?tenant=segments")[0] != 200:
        admin("POST", "/v1/tenants", {"name": "segments"})
        create_key("segments", [{"scope": "tenant", "access": "administer"}], tenant="segments")
        s3("segments").create_bucket(Bucket="segments")
    put("segments", str(s3("segments").list_objects_v2(Bucket="segments")["KeyCount"]), SEGMENT_OBJECT_BYTES, "segments")


def summary_guards() -> list[str]:
    """The empty segment file beside each zone's summary (B17)."""
    files = (file for summary in Path("data").glob("*/segments/summary") for file in summary.parent.glob("segment-*"))
    return sorted(str(file) for file in files if file.stat().st_size == 0)


def write_summary_guards() -> None:
    if IS_EMBEDDED:
        eventually("each zone has a summary", lambda: len(summary_guards()) == 3, WAIT_SECONDS, interval_max=0.2)
        s3("segments").put_object(Bucket="segments", Key="guards", Body=json.dumps(summary_guards()))


def manifest(bucket: str, spec: dict[str, Any], secret: str, key: str) -> str:
    """A bucket of the tenant `declared`, and a Secret with one of the fixture's keys."""
    access_key_id, secret_access_key = credentials(key).values()
    documents = [
        {"apiVersion": "apps.cozystack.io/v1alpha1", "kind": "Bucket", "spec": spec},
        {
            "apiVersion": "v1",
            "kind": "Secret",
            "stringData": {"accessKeyID": access_key_id, "accessSecretKey": secret_access_key},
        },
    ]
    for document, name in zip(documents, (bucket, secret), strict=True):
        document["metadata"] = {"name": name, "namespace": "declared"}
    return "\n---\n".join(map(json.dumps, documents))


def photos_manifest(spec: dict[str, Any]) -> str:
    return manifest("photos", spec, "photos-reader-credentials", "photos")


def leaked_manifest() -> str:
    return manifest("leaked", {}, "leaked-credentials", "leaked")


def apply(text: str, flag: str) -> subprocess.CompletedProcess[str]:
    data = Path(os.environ["CAIRN_TEST_ADMIN_SOCKET"]).parent
    command = [os.environ["CAIRN_TEST_BINARY"], "admin", "--data", data, "apply", "--filename=-", flag]
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)


def write_manifests() -> None:
    """`photos` has a generated and a fixed key. The fixed key of `leaked` is deleted (K6)."""
    for text in (photos_manifest(PHOTOS), leaked_manifest()):
        if (result := apply(text, "--apply")).returncode != 0:
            raise AssertionError(result.stdout)
    admin("DELETE", f"/v1/keys/{credentials('leaked')['accessKeyId']}")
    admin("POST", "/v1/declared-buckets", {"name": "unfinished", "tenant": "declared"})


def write_disabled_features() -> None:
    s3().create_bucket(Bucket="disabled-features")
    s3().put_bucket_versioning(Bucket="disabled-features", VersioningConfiguration={"Status": "Enabled", "MFADelete": "Disabled"})
    s3().put_bucket_accelerate_configuration(Bucket="disabled-features", AccelerateConfiguration={"Status": "Suspended"})


def job(name: str) -> Any:
    (found,) = (each for each in admin("GET", "/v1/jobs")["items"] if each["name"] == name)
    return found


def count(name: str, counter: str) -> int:
    return job(name)["counts"].get(counter, 0)


def pause(name: str) -> None:
    admin("POST", f"/v1/jobs/{name}/pause", {})
    eventually(f"the job {name} is paused", lambda: job(name)["state"] == "paused", WAIT_SECONDS, interval_max=0.2)


def write_job_rates() -> None:
    for name, rate in JOB_RATES.items():
        admin("POST", f"/v1/jobs/{name}/rate", rate)


def write_many_keys() -> None:
    """Each scan needs several pages for this bucket. Delete markers are the cheapest rows."""
    create_tenant("scanned")
    owner = s3("scanned")
    owner.create_bucket(Bucket="many")
    owner.put_bucket_versioning(Bucket="many", VersioningConfiguration={"Status": "Enabled"})
    for key, length in COUNTED_OBJECTS.items():
        put("many", key, length, "scanned", StorageClass=COUNTED_CLASS)
    # The rewind returns to a whole second in this interval.
    time.sleep(2)
    for key in ("a-late", "z-late"):
        put("many", key, 10, "scanned")
    for first in range(0, MARKERS, 1000):
        owner.delete_objects(Bucket="many", Delete={"Objects": [{"Key": f"m{first + index:04}"} for index in range(1000)]})


def rewind(after: str | None = None) -> Any:
    """Starts the rewind of `many`, or applies its next page."""
    to = s3("scanned").head_object(Bucket="many", Key="z-old")["LastModified"] + timedelta(seconds=1)
    request = {"to": f"{to:%Y-%m-%dT%H:%M:%SZ}", "apply": True, "after": after}
    return admin("POST", "/v1/buckets/many/rewind?tenant=scanned", request)


def write_unfinished_rewind() -> None:
    rewind()
    step = rewind()
    if step["finished"] or step["removed"] != 1:
        raise AssertionError(step)


def lifecycle_pass() -> Any:
    (status,) = (each for each in admin("GET", "/v1/lifecycle")["items"] if each["bucket"] == "many")
    return status["running"]


def write_paused_lifecycle_pass() -> None:
    """At one action per second, the job waits for half a minute after the first page."""
    rule = {"ID": "far", "Status": "Enabled", "Filter": {}, "Expiration": {"Date": RETAIN_UNTIL}}
    s3("scanned").put_bucket_lifecycle_configuration(Bucket="many", LifecycleConfiguration={"Rules": [rule]})
    eventually("the pass has a position", lifecycle_pass, WAIT_SECONDS, interval_max=0.2)
    pause("lifecycle")


def gateway_process() -> int:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(os.environ["CAIRN_TEST_ADMIN_SOCKET"])
        return connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED)


def write_paused_class_scan() -> None:
    """Only a scan that has lasted 10 s saves its position, so the gateway is stopped for that long in the middle of one."""

    def examined() -> int:
        return count("storage-classes", "versions_examined")

    def wait_for_pages(pages: int) -> None:
        wanted = examined() + pages * CLASSES_PAGE
        eventually("the scan has advanced", lambda: examined() >= wanted, WAIT_SECONDS, interval_max=0)

    process = gateway_process()
    eventually("no scan is running", lambda: job("storage-classes")["state"] == "idle", WAIT_SECONDS, interval_max=0.2)
    before = examined()
    wait_for_pages(2)
    os.kill(process, signal.SIGSTOP)
    try:
        time.sleep(CLASSES_SAVE_SECONDS)
    finally:
        os.kill(process, signal.SIGCONT)
    wait_for_pages(2)
    pause("storage-classes")
    if examined() - before > MARKERS:
        raise AssertionError("the scan was paused too late")


def write_paused_scrub() -> None:
    """The scrub claims its first minute of work at the lowest rate, and is paused during its second claim."""
    admin("POST", "/v1/jobs/scrub/rate", {"bytesPerSecond": MIB})
    admin("POST", "/v1/jobs/scrub/resume", {})
    eventually("the scrub has a claim", lambda: count("scrub", "bytes_scrubbed"), WAIT_SECONDS, interval_max=0.2)
    admin("POST", "/v1/jobs/scrub/rate", {"bytesPerSecond": SCRUB_BYTES_PER_SECOND})
    eventually("the claim is scrubbed", lambda: count("scrub", "blobs_checked"), WAIT_SECONDS, interval_max=0.2)
    scrubbed = count("scrub", "bytes_scrubbed")
    eventually(
        "the scrub has its next claim", lambda: count("scrub", "bytes_scrubbed") > scrubbed, WAIT_SECONDS, interval_max=0.2
    )
    pause("scrub")
    if count("scrub", "scrub_scans"):
        raise AssertionError(job("scrub"))


STAGES = {
    "new-segment": (write_segment,),
    "before-restart": (write_manifests, write_disabled_features, write_job_rates, write_many_keys, lambda: pause("scrub")),
    "after-restart": (
        write_summary_guards,
        write_unfinished_rewind,
        write_paused_lifecycle_pass,
        write_paused_class_scan,
        write_paused_scrub,
    ),
}

if __name__ == "__main__":
    for write in STAGES[sys.argv[1]]:
        write()
