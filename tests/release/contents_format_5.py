"""Adds the records of store format 5 to the store that contents_format_4.py has filled.

Usage: contents_format_5.py before-restart|after-restart

In this format, the earlier scripts also record the ETag of each replica and what a verification has examined.
"""

import hashlib
import mmap
import os
import sys
from pathlib import Path
from typing import Any

from clients import WAIT_SECONDS, admin, client, s3
from contents import CHUNK_MAX, DEFAULT_RETENTION_DAYS, KIB, body, create_key, put
from contents_format_2 import policy
from contents_format_4 import create_tenant, put_replicated, replicate, tenant_admin
from harness import eventually
from remotes import ONWARD, OUTSIDE, define_s3_remote, queue

IS_EMBEDDED = not Path("master-key").exists()
LOG_KEY_FORMATS: dict[str, Any] = {
    "default": None,
    "simple": {"SimplePrefix": {}},
    "by-event": {"PartitionedPrefix": {"PartitionDateSource": "EventTime"}},
    "by-delivery": {"PartitionedPrefix": {"PartitionDateSource": "DeliveryTime"}},
}
RANGE_COPY_BYTES = CHUNK_MAX // 2
# Only an embedded catalog can lose the body of a small object.
LOST_OBJECTS = {"lost": 20 * KIB} | ({"lost-inline": 16_000} if IS_EMBEDDED else {})


def history(bucket: str, tenant: str = "audited") -> Any:
    return admin("GET", f"/v1/buckets/{bucket}/history?tenant={tenant}")


def create_user(name: str, key: str, *policies: str, tenant: str = "bound") -> None:
    admin("POST", f"/v1/iam/users?tenant={tenant}", {"name": name, "attach": policies})
    create_key(key, [], tenant=tenant, user=name)


def write_history() -> None:
    create_tenant("audited", manageUsers=True)
    create_user("dora", "dora", "AmazonS3FullAccess", tenant="audited")
    marker = s3("dora").delete_object(Bucket="data", Key="file")["VersionId"]
    s3("audited").delete_object(Bucket="data", Key="file", VersionId=marker)
    versions = [{"Key": key, "VersionId": put("data", key, 10, "audited")["VersionId"]} for key in ("batch/ä", "batch/ö")]
    s3("dora").delete_objects(Bucket="data", Delete={"Objects": versions})
    s3("audited").create_bucket(Bucket="gone")
    tenant_admin("audited", f"/v1/trash/{tenant_admin('audited', '/v1/buckets/gone/trash')['id']}/restore")
    s3("dora").delete_bucket(Bucket="gone")


def write_recent_history() -> None:
    s3("dora").put_bucket_tagging(Bucket="data", Tagging={"TagSet": [{"Key": "added", "Value": "later"}]})


def write_dropped_history() -> None:
    """The gateway that writes a fixture has a history of 64 KiB."""
    create_tenant("noisy")
    s3("noisy").create_bucket(Bucket="churn")
    for number in range(80):
        key = f"{number}-".ljust(1000, "x")
        s3("noisy").put_object(Bucket="churn", Key=key)
        s3("noisy").delete_object(Bucket="churn", Key=key)
    eventually("entries are dropped", lambda: history("churn", "noisy")["coverage"]["gaps"], WAIT_SECONDS)


def write_logging() -> None:
    s3("audited").create_bucket(Bucket="logs")
    for bucket, key_format in LOG_KEY_FORMATS.items():
        logging = {"TargetBucket": "logs", "TargetPrefix": f"{bucket}/"}
        logging |= {"TargetObjectKeyFormat": key_format} if key_format else {}
        s3("audited").create_bucket(Bucket=bucket)
        s3("audited").put_bucket_logging(Bucket=bucket, BucketLoggingStatus={"LoggingEnabled": logging})
        put(bucket, "logged", 10, "dora")


def write_bound_policies() -> None:
    """Each policy names a user who is then renamed, and whose name goes to another user."""
    create_tenant("bound", manageUsers=True)
    for effect, policies in {"Allow": (), "Deny": ("AmazonS3ReadOnlyAccess",)}.items():
        name = effect.lower()
        s3("bound").create_bucket(Bucket=name)
        put(name, "file", 10, "bound")
        create_user(name, f"{name}first", *policies)
        document = policy(effect, "s3:GetObject", f"{name}/*", Principal={"AWS": f"arn:aws:iam::bound:user/{name}"})
        s3("bound").put_bucket_policy(Bucket=name, Policy=document)
        client("iam", "bound").update_user(UserName=name, NewUserName=f"{name}-renamed")
        create_user(name, f"{name}second", *policies)

    create_user("departed", "departed")
    principals = {"AWS": [f"arn:aws:iam::bound:user/{name}" for name in ("departed", "expected")]}
    s3("bound").put_bucket_policy(Bucket="data", Policy=policy("Allow", "s3:GetObject", "data/*", Principal=principals))
    iam = client("iam", "bound")
    (key,) = iam.list_access_keys(UserName="departed")["AccessKeyMetadata"]
    iam.delete_access_key(UserName="departed", AccessKeyId=key["AccessKeyId"])
    iam.delete_user(UserName="departed")

    # Earlier formats reject the second action.
    create_user("grants", "grants")
    document = policy("Allow", "", "data/*", Action=["s3:GetObject", "s3:GetDataAccess"])
    iam.put_user_policy(UserName="grants", PolicyName="grants", PolicyDocument=document)


def write_relay() -> None:
    """`relayed` has a locked replica in `copy-of-relayed`, which replicates its own versions to `third-copy`."""
    replicate("relayed")
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": DEFAULT_RETENTION_DAYS}}}
    s3(OUTSIDE).put_object_lock_configuration(Bucket="copy-of-relayed", ObjectLockConfiguration=lock)
    put_replicated("relayed", "before")
    s3(OUTSIDE).create_bucket(Bucket="third-copy", ObjectLockEnabledForBucket=True)
    define_s3_remote(name=ONWARD, allow=[{"tenant": OUTSIDE, "bucket": "third-copy"}])
    (rule,) = s3().get_bucket_replication(Bucket="relayed")["ReplicationConfiguration"]["Rules"]
    rules = [rule | {"Destination": {"Bucket": "arn:aws:s3:::third-copy"}, "ExistingObjectReplication": {"Status": "Enabled"}}]
    configuration = {"Role": f"arn:aws:iam:::role/{ONWARD}", "Rules": rules}
    s3(OUTSIDE).put_bucket_replication(Bucket="copy-of-relayed", ReplicationConfiguration=configuration)


def write_unsent_received_version() -> None:
    """The remote of `third-copy` has the address of the previous gateway, so the version stays pending."""
    eventually("the comparison has finished", lambda: not queue("relayed")["comparing"], WAIT_SECONDS)
    admin("POST", f"/v1/buckets/copy-of-relayed/replication/send-received?tenant={OUTSIDE}", {})
    put_replicated("relayed", "after")
    step = admin("POST", "/v1/buckets/relayed/replication/verify", {})
    while step.get("next"):
        step = admin("POST", "/v1/buckets/relayed/replication/verify", {"after": step["next"]})
    if not queue("relayed")["verified"]["coverage"]["locksChecked"]:
        raise AssertionError(queue("relayed"))


def incompressible(name: str, length: int) -> bytes:
    """Every engine stores these bytes as they are, so `corrupt` can find them."""
    return hashlib.shake_128(name.encode()).digest(length)


def write_objects_to_lose() -> None:
    create_tenant("damaged")
    admin("POST", "/v1/encryption", {"encryptNewObjects": False})
    owner = s3("damaged")
    # The first object keeps other bodies out of the catalog's block that is corrupted.
    for key, length in {"intact": 16_000, **LOST_OBJECTS}.items():
        owner.put_object(Bucket="data", Key=key, Body=incompressible(key, length))
    # The range copy keeps the source's blob, but does not need its last chunk.
    source = owner.put_object(Bucket="data", Key="source", Body=body("source", CHUNK_MAX) + incompressible("unneeded", 20 * KIB))
    target = {"Bucket": "data", "Key": "range-copy"}
    target["UploadId"] = owner.create_multipart_upload(**target)["UploadId"]
    part = owner.upload_part_copy(
        **target, PartNumber=1, CopySource="data/source", CopySourceRange=f"bytes=0-{RANGE_COPY_BYTES - 1}"
    )
    owner.complete_multipart_upload(
        **target, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["CopyPartResult"]["ETag"]}]}
    )
    owner.delete_object(Bucket="data", Key="source", VersionId=source["VersionId"])
    admin("POST", "/v1/encryption", {"encryptNewObjects": True})


def corrupt(name: str) -> None:
    """Flips a bit in all three copies."""
    patterns = ("data/*/segments/*", "data/*/checkpoint-*/tree/*/*") if IS_EMBEDDED else ("volumes/*/*.dat",)
    wanted = incompressible(name, 32)
    offsets = {}
    for path in (path for pattern in patterns for path in Path().glob(pattern) if path.stat().st_size):
        with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as stored:
            if (offset := stored.find(wanted)) >= 0:
                offsets[path] = offset
    if len(offsets) != 3:
        raise AssertionError(f"{name} is in {list(offsets)}")
    for path, offset in offsets.items():
        with path.open("r+b") as target:
            os.pwrite(target.fileno(), bytes([wanted[0] ^ 1]), offset)


def losses() -> dict[str, str]:
    return {item["key"]: item["state"] for item in admin("GET", "/v1/losses")["items"]}


def verdict() -> Any:
    return admin("GET", "/v1/zones")["verdict"]


def write_losses() -> None:
    for name in ("unneeded", *LOST_OBJECTS):
        corrupt(name)
    admin("POST", "/v1/audit", {"settleSeconds": 1})
    eventually("the audit has ended", lambda: admin("GET", "/v1/audit")["state"] == "done", WAIT_SECONDS)
    eventually("the losses are known", lambda: losses() == dict.fromkeys(LOST_OBJECTS, "lost"), WAIT_SECONDS)
    eventually(
        "the other chunk is unneeded",
        lambda: admin("POST", "/v1/losses/accept", {})["lost"]["chunks"] == len(LOST_OBJECTS),
        WAIT_SECONDS,
    )
    admin("POST", "/v1/losses/accept", {"confirm": True})
    eventually("the store is healthy", lambda: verdict()["state"] == "healthy", WAIT_SECONDS)


STAGES = {
    "before-restart": (
        write_objects_to_lose,
        write_history,
        write_dropped_history,
        write_logging,
        write_bound_policies,
        write_relay,
    ),
    "after-restart": (write_losses, write_unsent_received_version, write_recent_history),
}

if __name__ == "__main__":
    for write in STAGES[sys.argv[1]]:
        write()
