"""Adds the records that need store format 3 to the store that contents_format_2.py has filled.

Usage: contents_format_3.py before-restart|after-restart

The tenant `outside` plays the other S3 service: it has the sources of the imports and the destination of the replication.
"""

import json
import sys

import webhook
from clients import WAIT_SECONDS, admin, s3
from contents import CHUNK_MAX, HEADERS, KIB, MIB, PART_MIN, body, create_key, put, set_versioning, upload
from contents_format_2 import SSE_S3
from harness import eventually
from remotes import OUTSIDE, define_s3_remote, define_webhook, queue

# With the first part of `multipart`, these are the erasure-coded data.
CODED_OBJECTS = {"one-chunk": MIB + 1, "two-chunks": CHUNK_MAX + 70 * KIB}
# The events that wait in the queue of the bucket `events`, in the order of their commits.
EVENTS = [
    ("ObjectCreated:Put", "first"),
    ("ObjectTagging:Put", "first"),
    ("ObjectRemoved:DeleteMarkerCreated", "first"),
    ("ObjectCreated:Put", "second"),
]
TENANT_BYTES_MAX = MIB


def write_erasure_coded() -> None:
    s3().create_bucket(Bucket="archive")
    for key, length in CODED_OBJECTS.items():
        put("archive", key, length, StorageClass="GLACIER")
    # The second part, like the next object, is too small to be converted.
    upload("archive", "multipart", {1: PART_MIN, 2: 20 * KIB}, ChecksumAlgorithm="SHA256", StorageClass="GLACIER")
    put("archive", "small", 20 * KIB, StorageClass="GLACIER")
    s3().copy_object(Bucket="archive", Key="copy", CopySource="archive/one-chunk", StorageClass="GLACIER")
    admin("POST", "/v1/storage-classes/GLACIER", {"layout": "erasure-coded", "acceptSharedDisks": True})
    admin("POST", "/v1/storage-classes/DEEP_ARCHIVE", {"layout": "replicated"})

    def is_converted() -> bool:
        (usage,) = (each["usage"] for each in admin("GET", "/v1/storage-classes")["items"] if each["name"] == "GLACIER")
        return bool(usage and usage["current"] and usage["erasureCodedBytes"] and not usage["waitingBytes"])

    eventually("the class is converted", is_converted, WAIT_SECONDS)


def create_outside_bucket(bucket: str) -> None:
    s3(OUTSIDE).create_bucket(Bucket=bucket)
    s3(OUTSIDE).put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def write_outside_service() -> None:
    admin("POST", "/v1/tenants", {"name": OUTSIDE, "uid": "outside-uid"})
    account = admin("POST", "/v1/accounts", {"name": "olga", "tenant": OUTSIDE})
    create_key(OUTSIDE, [{"scope": "tenant", "access": "administer"}], tenant=OUTSIDE, account=account["id"])
    create_outside_bucket("replica")
    define_s3_remote()


def import_of(bucket: str) -> dict:
    (found,) = (each for each in admin("GET", "/v1/imports")["items"] if each["bucket"] == bucket)
    return found


def write_imports() -> None:
    """One import is complete. The other has copied its source once, and the source has changed since."""
    for bucket in ("imported", "importing"):
        create_outside_bucket(bucket)
        put(bucket, "document", 10, OUTSIDE, **HEADERS)
        put(bucket, "document", 20 * KIB, OUTSIDE)
        put(bucket, "deleted", 30, OUTSIDE)
        s3(OUTSIDE).delete_object(Bucket=bucket, Key="deleted")
        admin("POST", "/v1/imports", {"remote": OUTSIDE, "bucket": bucket, "bytesPerSecond": 100 * MIB})
        eventually(f"{bucket} is copied", lambda bucket=bucket: import_of(bucket)["upToDate"], WAIT_SECONDS)
    admin("POST", f"/v1/imports/{import_of('imported')['id']}/switch", {})
    eventually("the import is complete", lambda: import_of("imported")["sourceCanBeTurnedOff"], WAIT_SECONDS)
    admin("POST", "/v1/jobs/import/pause", {})
    put("importing", "late", 40, OUTSIDE)


def write_subscriptions() -> None:
    define_webhook(secret=webhook.SECRET)
    s3().create_bucket(Bucket="events")
    set_versioning("events", "Enabled")
    events = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectTagging:*"]
    rule = {"Id": "all", "QueueArn": "arn:aws:sqs:::hook", "Events": events}
    rule["Filter"] = {"Key": {"FilterRules": [{"Name": "prefix", "Value": "watched/"}]}}
    s3().put_bucket_notification_configuration(Bucket="events", NotificationConfiguration={"QueueConfigurations": [rule]})

    s3().create_bucket(Bucket="replicated")
    set_versioning("replicated", "Enabled")
    rule = {"ID": "all", "Status": "Enabled", "Priority": 1, "Filter": {"Prefix": ""}}
    rule |= {"DeleteMarkerReplication": {"Status": "Enabled"}, "Destination": {"Bucket": "arn:aws:s3:::replica"}}
    configuration = {"Role": f"arn:aws:iam:::role/{OUTSIDE}", "Rules": [rule]}
    s3().put_bucket_replication(Bucket="replicated", ReplicationConfiguration=configuration)
    put("replicated", "delivered", 10, **SSE_S3)
    eventually(
        "the version is replicated",
        lambda: s3().head_object(Bucket="replicated", Key="delivered")["ReplicationStatus"] == "COMPLETED",
        WAIT_SECONDS,
    )


def write_undelivered_changes() -> None:
    put("events", "watched/first", 10)
    s3().put_object_tagging(Bucket="events", Key="watched/first", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    s3().delete_object(Bucket="events", Key="watched/first")
    put("events", "watched/second", 20)
    put("events", "unwatched", 30)
    put("replicated", "pending", 20 * KIB)
    s3().delete_object(Bucket="replicated", Key="delivered")
    if (queue("events")["pending"], queue("replicated")["pending"]) != (len(EVENTS), 2):
        raise AssertionError(admin("GET", "/v1/queues"))


def write_limits_and_policy() -> None:
    admin("POST", "/v1/buckets/archive/limits", {"requestsPerSecond": 10_000, "bytesPerSecond": 1000 * MIB})
    admin("POST", f"/v1/tenants/{OUTSIDE}/limits", {"requestsPerSecond": 20_000})
    admin("POST", f"/v1/tenants/{OUTSIDE}/size-quota", {"bytes": TENANT_BYTES_MAX})
    statements = [
        {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::archive/small"},
        {"Effect": "Allow", "Action": "kms:Decrypt", "Resource": "*"},
    ]
    policy = json.dumps({"Version": "2012-10-17", "Statement": statements})
    create_key("catalog", [{"scope": "bucket", "bucket": "archive", "access": "read"}], scope={"policy": policy})


def write_usage_history() -> None:
    """The bucket is deleted, so that no later request or sample changes its history."""
    s3().create_bucket(Bucket="metered")
    s3().put_object(Bucket="metered", Key="a", Body=body("a", 100 * KIB))
    s3().get_object(Bucket="metered", Key="a")["Body"].read()
    s3().list_objects_v2(Bucket="metered")

    def periods() -> list[dict]:
        return [period for item in admin("GET", "/v1/usage?from=yesterday&bucket=metered")["items"] for period in item["periods"]]

    eventually("the size is sampled", lambda: any(period["byteHours"] for period in periods()), WAIT_SECONDS)
    s3().delete_object(Bucket="metered", Key="a")
    s3().delete_bucket(Bucket="metered")
    eventually("the requests are saved", lambda: any(period["deletes"] for period in periods()), WAIT_SECONDS)


def write_before_restart() -> None:
    # Ciphertext does not compress, so large encrypted objects would bloat the archive.
    admin("POST", "/v1/encryption", {"encryptNewObjects": False})
    write_erasure_coded()
    write_outside_service()
    write_imports()
    write_subscriptions()
    write_limits_and_policy()
    write_usage_history()
    admin("POST", "/v1/encryption", {"encryptNewObjects": True})


if __name__ == "__main__":
    # After the restart, the remote has the address of the previous gateway, so the changes stay in their queue.
    {"before-restart": write_before_restart, "after-restart": write_undelivered_changes}[sys.argv[1]]()
