"""Reads everything in a store through S3 and the admin API, and changes nothing.

Usage: snapshot.py record|verify|verify-rollback FILE

`verify` fails if a recorded value is missing or differs. Additional headers and fields are allowed.
`verify-rollback` is for a binary older than the one that recorded the file, whose admin API may lack fields.
"""

import hashlib
import json
import sys
from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

from botocore.exceptions import ClientError

import clients
from clients import ROOT, admin, admin_request, customer_key, s3

TENANT_KEYS = {"default": ROOT, "acme": "acme"}
VOLATILE_HEADERS = {"connection", "date", "server", "x-amz-id-2", "x-amz-request-id"}
BUCKET_READS = (
    "get_bucket_cors",
    "get_bucket_location",
    "get_bucket_tagging",
    "get_bucket_versioning",
    "get_object_lock_configuration",
    "list_multipart_uploads",
    "list_object_versions",
    "list_objects_v2",
)
# Only contents_format_2.py creates this bucket.
HAS_FORMAT_2 = admin_request("GET", "/v1/buckets/public")[0] == 200
FORMAT_2_BUCKET_READS = (
    "get_bucket_acl",
    "get_bucket_encryption",
    "get_bucket_lifecycle_configuration",
    "get_bucket_ownership_controls",
    "get_bucket_policy",
    "get_bucket_website",
    "get_public_access_block",
)
FORMAT_2_ROUTES = (
    "/v1/buckets/public/public-prefixes",
    "/v1/domains",
    "/v1/encryption",
    "/v1/kms-keys",
    "/v1/kms-keys?tenant=acme",
    "/v1/public-access-block",
    "/v1/public-access-block?tenant=acme",
    "/v1/roles",
)
HAS_FORMAT_3 = admin_request("GET", "/v1/buckets/archive")[0] == 200
FORMAT_3_BUCKET_READS = ("get_bucket_notification_configuration", "get_bucket_replication")
FORMAT_3_ROUTES = (
    "/v1/buckets/archive/limits",
    "/v1/imports",
    "/v1/queues",
    "/v1/remotes",
    "/v1/storage-classes",
    "/v1/tenants/outside/limits",
)
HAS_FORMAT_4 = admin_request("GET", "/v1/buckets/rejections")[0] == 200
# The keys of these tenants are refused, so only the admin API shows what they have.
SUSPENDED_TENANTS = ("ending", "suspended")
FORMAT_4_ROUTES = (
    "/v1/buckets/rejections/rejected",
    "/v1/people",
    *(f"/v1/{kind}?tenant={tenant}" for tenant in SUSPENDED_TENANTS for kind in ("accounts", "buckets", "keys")),
    *(f"/v1/tenants/{tenant}/limits" for tenant in (*SUSPENDED_TENANTS, "leaving", "limited")),
)
HAS_FORMAT_5 = admin_request("GET", "/v1/buckets/relayed")[0] == 200
FORMAT_5_ROUTES = ("/v1/buckets?tenant=damaged", "/v1/iam/users?tenant=bound", "/v1/losses")
HAS_RELEASE_0_6_0 = admin_request("GET", "/v1/buckets/disabled-features")[0] == 200
RELEASE_0_6_0_ROUTES = (
    *(f"/v1/{kind}?tenant=declared" for kind in ("accounts", "buckets", "keys")),
    *(f"/v1/buckets/{bucket}/applied-fields?tenant=declared" for bucket in ("leaked", "photos", "unfinished")),
)
HAS_RELEASE_0_7_0 = admin_request("GET", "/v1/buckets/assets?tenant=declared")[0] == 200
RELEASE_0_7_0_ROUTES = (
    *(f"/v1/declared-buckets/{bucket}?tenant=declared" for bucket in ("assets", "dropped", "photos")),
    "/v1/buckets/assets/applied-fields?tenant=declared",
    "/v1/buckets/assets/public-prefixes?tenant=declared",
)
# Fields that change without a request: with the time, with a scan, or with an attempt to reach a remote.
VOLATILE_FIELDS = {"/v1/queues": ("error", "lagSeconds", "position"), "/v1/storage-classes": ("usage",)}
if HAS_FORMAT_3:
    TENANT_KEYS["outside"] = "outside"
if HAS_FORMAT_4:
    TENANT_KEYS |= {tenant: tenant for tenant in ("leaving", "limited", "staff")}
if HAS_FORMAT_5:
    TENANT_KEYS["bound"] = "bound"
ATTRIBUTES = ["Checksum", "ETag", "ObjectParts", "ObjectSize", "StorageClass"]
# A gateway forecasts the date of a deadline in catalog time from the latest commit, so the date is late by that commit's age.
FORECAST_ERROR = timedelta(minutes=1)


def call(client: Any, operation: str, **parameters: Any) -> dict[str, Any]:
    """Returns an operation's result or error code. For GetObject, returns the raw headers and a digest of the body."""
    try:
        response = getattr(client, operation)(**parameters)
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500:
            raise
        return {"error": error.response["Error"]["Code"]}
    headers = response.pop("ResponseMetadata")["HTTPHeaders"]
    if "Body" not in response:
        return response
    stable = {name: value for name, value in headers.items() if name not in VOLATILE_HEADERS}
    return {"sha256": hashlib.sha256(response["Body"].read()).hexdigest(), **stable}


def read_version(client: Any, size: int, *, locked: bool, **version: str) -> Iterator[tuple[str, Any]]:
    with_key = {**version, **customer_key(version["Key"])}
    yield "get_object", call(client, "get_object", **with_key, ChecksumMode="ENABLED")
    yield "get_object_tagging", call(client, "get_object_tagging", **version)
    attributes = call(client, "get_object_attributes", **with_key, ObjectAttributes=ATTRIBUTES)
    yield "get_object_attributes", attributes
    if "ObjectParts" in attributes:
        last = attributes["ObjectParts"]["TotalPartsCount"]
        yield "last part", call(client, "get_object", **with_key, PartNumber=last, ChecksumMode="ENABLED")
    if size > 100_000:
        yield "range", call(client, "get_object", **version, Range=f"bytes={size - 100_000}-{size - 7}")
    if version["Bucket"] == "public":
        yield "get_object_acl", call(client, "get_object_acl", **version)
    if locked:
        for operation in ("get_object_retention", "get_object_legal_hold"):
            yield operation, call(client, operation, **version)


def read_bucket(client: Any, bucket: str) -> Iterator[tuple[str, Any]]:
    operations = BUCKET_READS + (FORMAT_2_BUCKET_READS if HAS_FORMAT_2 else ()) + (FORMAT_3_BUCKET_READS if HAS_FORMAT_3 else ())
    results = {operation: call(client, operation, Bucket=bucket) for operation in operations}
    yield from results.items()
    yield "folders", call(client, "list_objects", Bucket=bucket, Delimiter="/")
    locked = "error" not in results["get_object_lock_configuration"]
    for entry in results["list_object_versions"].get("Versions", []):
        version = {"Bucket": bucket, "Key": entry["Key"], "VersionId": entry["VersionId"]}
        for name, result in read_version(client, entry["Size"], locked=locked, **version):
            yield f"{entry['Key']} {entry['VersionId']} {name}", result
    for upload in results["list_multipart_uploads"].get("Uploads", []):
        parts = call(client, "list_parts", Bucket=bucket, Key=upload["Key"], UploadId=upload["UploadId"])
        yield f"{upload['Key']} list_parts", parts


def read_entities() -> Iterator[tuple[str, Any]]:
    for kind in ("users", "groups", "policies"):
        for entity in admin("GET", f"/v1/iam/{kind}?tenant=staff")["items"]:
            route = f"/v1/iam/{kind}/{entity['name']}?tenant=staff"
            yield route, admin("GET", route)
    # Only the IAM API shows IDs, tags and descriptions.
    iam = clients.client("iam", "staff")
    yield "get_user", call(iam, "get_user", UserName="ann")
    yield "get_group", call(iam, "get_group", GroupName="analysts")
    for entry in iam.list_policies(Scope="Local")["Policies"]:
        yield f"{entry['PolicyName']} get_policy", call(iam, "get_policy", PolicyArn=entry["Arn"])


def read_audit_trail() -> Iterator[tuple[str, Any]]:
    """Leaves out the log objects, which these requests add to, and the history's coverage, which changes with time."""
    for bucket in ("data", "gone", "simple"):
        yield f"audited/{bucket} history", admin("GET", f"/v1/buckets/{bucket}/history?tenant=audited")["items"]
    for entry in s3("audited").list_buckets()["Buckets"]:
        yield f"audited/{entry['Name']} get_bucket_logging", call(s3("audited"), "get_bucket_logging", Bucket=entry["Name"])


def read_store() -> Iterator[tuple[str, Any]]:
    status = admin("GET", "/v1/zones")
    # A zone that could not be opened would be rebuilt from the others under a new incarnation.
    yield "store", {"id": status["store"], "incarnations": [zone["incarnation"] for zone in status["zones"]]}
    routes = [f"/v1/{kind}?tenant={tenant}" for tenant in TENANT_KEYS for kind in ("accounts", "buckets", "keys")]
    routes += [*(FORMAT_2_ROUTES if HAS_FORMAT_2 else ()), *(FORMAT_3_ROUTES if HAS_FORMAT_3 else ())]
    if HAS_FORMAT_4:
        routes += FORMAT_4_ROUTES
        yield from read_entities()
    if HAS_FORMAT_5:
        routes += FORMAT_5_ROUTES
        yield from read_audit_trail()
    if HAS_RELEASE_0_6_0:
        routes += RELEASE_0_6_0_ROUTES
    if HAS_RELEASE_0_7_0:
        routes += RELEASE_0_7_0_ROUTES
    for route in ["/v1/tenants", "/v1/trash", *routes]:
        page = admin("GET", route)
        if route.endswith("/rejected"):
            # Each queue has a page of its own, and the position of the next is opaque.
            page.pop("next")
        # Taking a snapshot uses the keys.
        for item in page.get("items", []):
            item.pop("lastUsed", None)
            # They contain the port of the gateway. The alias in them is a field of its own.
            item.pop("urls", None)
            for field in VOLATILE_FIELDS.get(route, ()):
                item.pop(field, None)
        yield route, page
    for tenant, key in TENANT_KEYS.items():
        listing = call(s3(key), "list_buckets")
        yield f"{tenant} list_buckets", listing
        for bucket in listing["Buckets"]:
            for name, result in read_bucket(s3(key), bucket["Name"]):
                yield f"{tenant}/{bucket['Name']} {name}", result


def common_fields(recorded: Any, found: Any) -> Any:
    """Returns the recorded document without the fields that the other one lacks."""
    if isinstance(recorded, dict) and isinstance(found, dict):
        return {name: common_fields(value, found[name]) for name, value in recorded.items() if name in found}
    if isinstance(recorded, list) and isinstance(found, list) and len(recorded) == len(found):
        return list(map(common_fields, recorded, found, strict=True))
    return recorded


def differences(recorded: Any, found: Any, path: str, is_rollback: bool) -> Iterator[str]:
    if isinstance(recorded, dict) and isinstance(found, dict):
        if "was not checked" in str(found.get("problem")):
            # The verdict of release 0.3.0 on an import rested on one listing, so later releases withhold it (I6).
            recorded = recorded | {"sourceCanBeTurnedOff": False}
        for name, value in recorded.items():
            yield from differences(value, found.get(name, "(missing)"), f"{path} > {name}", is_rollback)
    elif isinstance(recorded, list) and isinstance(found, list) and len(recorded) == len(found):
        for index, (old, new) in enumerate(zip(recorded, found, strict=True)):
            yield from differences(old, new, f"{path}[{index}]", is_rollback)
    elif "/v1/keys" in path and path.endswith("> expires") and not HAS_FORMAT_2:
        # A key of format 1 expires by catalog time alone, so the time that the store spent in its archive postpones the date.
        # Releases before 0.3.0 show the date without that delay.
        older, newer = (found, recorded) if is_rollback else (recorded, found)
        if not found.endswith("Z") or datetime.fromisoformat(newer) < datetime.fromisoformat(older) - FORECAST_ERROR:
            yield f"{path}: recorded {recorded!r}, found {found!r}"
    elif recorded != found:
        yield f"{path}: recorded {recorded!r}, found {found!r}"


def main(action: str, file: Path) -> None:
    # One response per line keeps the file short and easy to search.
    lines = (f"{json.dumps(name)}: {json.dumps(result, default=str, sort_keys=True)}" for name, result in read_store())
    text = "{\n" + ",\n".join(lines) + "\n}\n"
    if action == "record":
        file.write_text(text)
        return
    recorded, found = json.loads(file.read_text()), json.loads(text)
    if action == "verify-rollback":
        for item in recorded.get("/v1/imports", {}).get("items", []):
            # Release 0.3.0 gives the verdict again that later releases withhold (I6).
            item["sourceCanBeTurnedOff"] |= "was not checked" in str(item.get("problem"))
        recorded |= {name: common_fields(page, found.get(name)) for name, page in recorded.items() if name.startswith("/v1/")}
    if problems := list(differences(recorded, found, file.name, action == "verify-rollback")):
        sys.exit("\n".join(problems))
    print(f"{len(recorded)} responses match {file.name}")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
