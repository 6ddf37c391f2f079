"""Adds the records that need store format 4 to the store that contents_format_3.py has filled.

Usage: contents_format_4.py before-restart|after-restart

In this format, the earlier scripts also record each key's creator, each event's client and the size of metadata.
"""

import json
import sys
import time
import urllib.error
from collections.abc import Callable
from typing import Any

import webhook
from clients import WAIT_SECONDS, admin, admin_request, client, credentials, s3, tenant_admin_request
from contents import KIB, RETAIN_UNTIL, create_key, put, set_versioning
from contents_format_2 import policy
from contents_format_3 import create_outside_bucket
from harness import eventually
from people import Session
from remotes import PICKY, TAGLESS, define_picky_webhook, define_tagless_remote, queue

DAY_SECONDS = 86_400
# The longest that Cairn accepts. A termination is due only when catalog time has passed it too, and that stops in an archive.
GRACE_SECONDS = 3650 * DAY_SECONDS
RETENTION_DAYS_MAX = 30
# Each of these quotas has room for the allowance of 4 KiB of metadata, and for nothing else.
METADATA_QUOTA_BYTES = 10
LARGE_METADATA = {"note": "x" * 1900}
# The events of the key `rejected`, in the order of their commits. The second is set aside because the first is.
SET_ASIDE_EVENTS = ["ObjectCreated:Put", "ObjectRemoved:Delete"]


def create_tenant(name: str, **key_options: object) -> None:
    """The tenant has an administrator's key of the same name, and the bucket `data` with the object `file`."""
    admin("POST", "/v1/tenants", {"name": name})
    create_key(name, [{"scope": "tenant", "access": "administer"}], tenant=name, **key_options)
    s3(name).create_bucket(Bucket="data", ObjectLockEnabledForBucket=True)
    put("data", "file", 10, name)


def tenant_admin(tenant: str, path: str) -> Any:
    status, document = tenant_admin_request(tenant, "POST", path, {})
    if status != 200:
        raise AssertionError(f"POST {path} returned {status}: {document}")
    return document


def write_users() -> None:
    create_tenant("staff", manageUsers=True)
    iam, tags = client("iam", "staff"), [{"Key": "team", "Value": "blue"}]
    # The newest version is not the default.
    reading = policy("Allow", "s3:GetObject", "data/*")
    created = iam.create_policy(PolicyName="reading", Path="/fixture/", Description="Reads", PolicyDocument=reading, Tags=tags)
    iam.create_policy_version(PolicyArn=created["Policy"]["Arn"], PolicyDocument=policy("Allow", "s3:*", "data/*"))

    iam.create_group(GroupName="analysts", Path="/fixture/")
    iam.attach_group_policy(GroupName="analysts", PolicyArn=created["Policy"]["Arn"])
    own_folder = policy("Allow", "s3:PutObject", "data/${aws:PrincipalTag/team}/${aws:username}/*")
    iam.put_group_policy(GroupName="analysts", PolicyName="own-folder", PolicyDocument=own_folder)
    own_keys = {"Effect": "Allow", "Action": "iam:*AccessKey*", "Resource": "arn:aws:iam::*:user/*"}
    document = json.dumps({"Version": "2012-10-17", "Statement": [own_keys]})
    iam.put_group_policy(GroupName="analysts", PolicyName="own-keys", PolicyDocument=document)

    iam.create_user(UserName="ann", Path="/fixture/", Tags=tags)
    iam.add_user_to_group(UserName="ann", GroupName="analysts")
    iam.put_user_policy(UserName="ann", PolicyName="secret", PolicyDocument=policy("Deny", "s3:*", "data/secret"))
    put("data", "secret", 10, "staff")
    create_key("ann", [], tenant="staff", user="ann")
    create_key("annpaused", [], tenant="staff", user="ann")
    client("iam", "ann").update_access_key(AccessKeyId=credentials("annpaused")["accessKeyId"], Status="Inactive")
    admin("POST", create_key("annblocked", [], tenant="staff", user="ann") + "/state", {"enabled": False})

    revoked = {"DateLessThan": {"aws:TokenIssueTime": f"{RETAIN_UNTIL:%Y-%m-%dT%H:%M:%SZ}"}}
    bob = {"inline": {"sessions": policy("Deny", "s3:GetObject", "data/file", Condition=revoked)}}
    for name, user in {"bob": bob, "eve": {"enabled": False}}.items():
        admin("POST", "/v1/iam/users?tenant=staff", {"name": name, "attach": ["AmazonS3ReadOnlyAccess"], **user})
        create_key(name, [], tenant="staff", user=name)
    import_users("stays", "leaves")


def import_users(*names: str, **options: object) -> None:
    def identity(name: str) -> dict[str, Any]:
        key = dict(zip(("accessKey", "secretKey"), credentials(name).values(), strict=True))
        return {"name": name, "credentials": [key], "actions": ["Read"]}

    export = {"seaweedfs": json.dumps({"identities": list(map(identity, names))})}
    admin("POST", "/v1/identity-imports", {"export": export, "tenant": "staff", "source": "old-store", **options})


def write_people() -> None:
    """Each key was created for writing. The console generates the secrets, so the store keeps them in an object."""
    keys = {name: Session(name, "read-write staff").create_key("staff") for name in ("kept", "demoted", "left", "removed")}
    Session("demoted", "read-only staff")
    try:
        Session("left")
    except urllib.error.HTTPError as error:
        if error.code != 403:
            raise
    admin("DELETE", "/v1/people/removed")
    Session("chief", "store-admin *")
    s3("staff").put_object(Bucket="data", Key="keys-of-people", Body=json.dumps(keys))


def write_tenant_states() -> None:
    create_tenant("suspended")
    admin("POST", "/v1/tenants/suspended/state", {"state": "suspended"})

    create_tenant("leaving")
    admin("POST", "/v1/tenants/leaving/terminate", {"graceSeconds": GRACE_SECONDS, "readOnly": True, "liftLocks": True})

    # The lock keeps this deletion from finishing.
    create_tenant("ending")
    put("data", "locked", 10, "ending", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=RETAIN_UNTIL)
    admin("POST", "/v1/tenants/ending/terminate", {"graceSeconds": 0})
    eventually(
        "only the locked version is left", lambda: admin("GET", "/v1/tenants/ending/limits")["usedBytes"] == 10, WAIT_SECONDS
    )

    # The deletion retires the token that the request puts into the token file.
    admin("POST", "/v1/tenants", {"name": "reused"})
    tenant_admin_request("reused", "GET", "/v1/buckets")
    admin("DELETE", "/v1/tenants/reused")
    if admin_request("POST", "/v1/tenants", {"name": "reused"})[0] == 409:
        # Releases before 0.8.0 reject this field, and do not need it.
        admin("POST", "/v1/tenants", {"name": "reused", "reuseName": True})


def write_limits() -> None:
    create_tenant("limited")
    admin("POST", "/v1/tenants/limited/max-retention", {"days": RETENTION_DAYS_MAX})
    admin("POST", "/v1/tenants/limited/size-quota", {"bytes": METADATA_QUOTA_BYTES + 10})
    put("data", "described", 0, "limited", Metadata=LARGE_METADATA)
    s3().create_bucket(Bucket="metadata-quota")
    admin("POST", "/v1/buckets/metadata-quota/quota", {"bytes": METADATA_QUOTA_BYTES})
    put("metadata-quota", "described", 0, Metadata=LARGE_METADATA)


def write_trash() -> None:
    for bucket in ("withheld", "returned"):
        s3("staff").create_bucket(Bucket=bucket)
        put(bucket, "file", 10, "staff")
    admin("POST", "/v1/buckets/withheld/trash?tenant=staff", {})
    # This stay shortens the time in which the tenant can restore the bucket after the next deletion.
    first = tenant_admin("staff", "/v1/buckets/returned/trash")
    time.sleep(3)
    tenant_admin("staff", f"/v1/trash/{first['id']}/restore")
    tenant_admin("staff", "/v1/buckets/returned/trash")


def write_history_gap() -> None:
    s3().create_bucket(Bucket="rewound")
    set_versioning("rewound", "Enabled")
    time.sleep(2)
    put("rewound", "kept", 10)
    time.sleep(3)
    s3().delete_object(Bucket="rewound", Key="gone", VersionId=put("rewound", "gone", 10)["VersionId"])


def write_set_aside_events() -> None:
    webhook.REJECTED_KEYS.add("rejected")
    webhook.listen()
    define_picky_webhook(secret=webhook.SECRET)
    s3().create_bucket(Bucket="rejections")
    rule = {"Id": "all", "QueueArn": f"arn:aws:sqs:::{PICKY}", "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}
    s3().put_bucket_notification_configuration(Bucket="rejections", NotificationConfiguration={"QueueConfigurations": [rule]})
    response = put("rejections", "rejected", 10)
    s3().delete_object(Bucket="rejections", Key="rejected")
    # A rejection counts only while the webhook accepts other events.
    put("rejections", "accepted", 10, Metadata={"rejected-request": response["ResponseMetadata"]["RequestId"]})
    eventually("the events are set aside", lambda: queue("rejections")["setAside"] == len(SET_ASIDE_EVENTS), WAIT_SECONDS)
    eventually("the other event is delivered", lambda: queue("rejections")["pending"] == len(SET_ASIDE_EVENTS), WAIT_SECONDS)


def replicate(bucket: str) -> None:
    create_outside_bucket(f"copy-of-{bucket}")
    s3().create_bucket(Bucket=bucket)
    set_versioning(bucket, "Enabled")
    rule = {"ID": "all", "Status": "Enabled", "Priority": 1, "Filter": {"Prefix": ""}}
    rule |= {"DeleteMarkerReplication": {"Status": "Enabled"}, "Destination": {"Bucket": f"arn:aws:s3:::copy-of-{bucket}"}}
    configuration = {"Role": f"arn:aws:iam:::role/{TAGLESS}", "Rules": [rule]}
    s3().put_bucket_replication(Bucket=bucket, ReplicationConfiguration=configuration)


def put_replicated(bucket: str, key: str, length: int = 10) -> None:
    put(bucket, key, length, Tagging="kind=fixture")
    eventually(
        f"{key} is replicated", lambda: s3().head_object(Bucket=bucket, Key=key)["ReplicationStatus"] == "COMPLETED", WAIT_SECONDS
    )


def write_replication() -> None:
    define_tagless_remote()
    replicate("verified")
    put_replicated("verified", "first-epoch")


def write_new_epoch() -> None:
    """The remote gets the address of the restarted gateway, so its replicas count as replaced."""
    define_tagless_remote(replace=True)
    put_replicated("verified", "second-epoch")
    eventually("the comparison has finished", lambda: not queue("verified")["comparing"], WAIT_SECONDS)
    admin("POST", "/v1/buckets/verified/replication/schedule", {"everySeconds": 365 * DAY_SECONDS})
    eventually("the replica is verified", lambda: queue("verified")["verified"], WAIT_SECONDS)


def write_usage_history() -> None:
    """The bucket is purged, so that no later sample changes its history."""

    def has(field: str) -> Callable[[], bool]:
        route = "/v1/usage?from=yesterday&bucket=billed"
        return lambda: any(period[field] for item in admin("GET", route)["items"] for period in item["periods"])

    replicate("billed")
    put_replicated("billed", "replicated", KIB)
    s3().delete_bucket_replication(Bucket="billed")
    put("billed", "described", 10 * KIB, Metadata=LARGE_METADATA)
    eventually("the replication is counted", has("bytesReplicated"), WAIT_SECONDS)
    trashed = admin("POST", "/v1/buckets/billed/trash", {})
    eventually("the trash is sampled", has("trashByteHours"), WAIT_SECONDS)
    eventually("the metadata is sampled", has("metadataByteHours"), WAIT_SECONDS)
    admin("POST", f"/v1/trash/{trashed['id']}/purge", {})


def wait_for_last_sample() -> None:
    """The purged bucket's last size counts until the restarted gateway has taken a sample."""

    def samples() -> list[int]:
        return [job["counts"].get("samples", 0) for job in admin("GET", "/v1/jobs")["items"] if job["name"] == "bucket-sizes"]

    eventually("the sizes are sampled", lambda: any(samples()), WAIT_SECONDS)


STAGES = {
    "before-restart": (
        write_users,
        write_people,
        write_tenant_states,
        write_limits,
        write_trash,
        write_history_gap,
        write_set_aside_events,
        write_replication,
        write_usage_history,
    ),
    "after-restart": (write_new_epoch, wait_for_last_sample),
}

if __name__ == "__main__":
    for write in STAGES[sys.argv[1]]:
        write()
