"""Adds the records that need store format 2 to the store that contents.py has filled.

Usage: contents_format_2.py before-restart|after-restart
"""

import base64
import json
import sys
from pathlib import Path

from clients import admin, credentials, customer_key, s3
from contents import INLINE_MAX, KIB, body, bucket_grant, create_key, put, set_versioning, upload

DOMAIN = "www.fixture.example"
API_DOMAIN = "files.fixture.example"
SUBJECT = "system:serviceaccount:shop:web"
SSE_S3 = {"ServerSideEncryption": "AES256"}
SSE_KMS = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "finance"}
# Inline, one frame and two frames. Ciphertext does not compress, so larger objects would bloat the archive.
ENCRYPTED_LENGTHS = (0, 100, INLINE_MAX + 1, 65 * KIB)
DAYS = 30_000
BLOCK_FLAGS = ("blockPublicAcls", "blockPublicPolicy", "ignorePublicAcls", "restrictPublicBuckets")


def policy(effect: str, action: str, resource: str, **more: object) -> str:
    statement = {"Effect": effect, "Action": action, "Resource": f"arn:aws:s3:::{resource}", **more}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def write_public_access() -> None:
    s3().create_bucket(Bucket="public", ObjectOwnership="ObjectWriter")
    for key in ("by-policy/index.html", "by-prefix/a", "private"):
        put("public", key, 10)
    put("public", "by-acl", 10, ACL="public-read")
    s3().put_bucket_policy(Bucket="public", Policy=policy("Allow", "s3:GetObject", "public/by-policy/*", Principal="*"))
    admin("POST", "/v1/buckets/public/public-prefixes", {"prefixes": ["by-prefix/"]})
    partner = admin("POST", "/v1/accounts", {"name": "partner"})["id"]
    create_key("partner", [], account=partner, ownBuckets=True)
    s3().put_bucket_acl(Bucket="public", GrantRead=f"id={partner}")
    website = {
        "IndexDocument": {"Suffix": "index.html"},
        "ErrorDocument": {"Key": "by-acl"},
        "RoutingRules": [{"Condition": {"KeyPrefixEquals": "old/"}, "Redirect": {"ReplaceKeyPrefixWith": "by-policy/"}}],
    }
    s3().put_bucket_website(Bucket="public", WebsiteConfiguration=website)
    admin("POST", "/v1/domains", {"domain": DOMAIN, "bucket": "public", "website": True})
    admin("POST", "/v1/public-access-block?tenant=acme", dict.fromkeys(BLOCK_FLAGS, True))


def account_id(name: str) -> str:
    (account,) = (account for account in admin("GET", "/v1/accounts")["items"] if account["name"] == name)
    return str(account["id"])


def write_shared_bucket() -> None:
    """A policy that names an account in each of the accepted ways, with one object for each."""
    partner, key = account_id("partner"), credentials("partner")["accessKeyId"]
    statements = {
        "by-name": {"Principal": {"AWS": "partner"}},
        "by-id": {"Principal": {"AWS": partner}},
        "by-arn": {"Principal": {"AWS": f"arn:aws:iam::{partner}:root"}},
        "by-key": {"Principal": {"AWS": f"arn:aws:iam::{partner}:user/{key}"}},
        "by-canonical-id": {"Principal": {"CanonicalUser": partner}},
        "by-account-condition": {"Principal": "*", "Condition": {"StringEquals": {"aws:PrincipalAccount": partner}}},
        "by-arn-condition": {"Principal": "*", "Condition": {"ArnLike": {"aws:PrincipalArn": f"arn:aws:iam::{partner}:user/*"}}},
    }
    s3().create_bucket(Bucket="shared", ObjectOwnership="BucketOwnerPreferred")
    for name in (*statements, "private"):
        put("shared", name, 10)
    reads = [
        {"Effect": "Allow", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::shared/{name}", **statement}
        for name, statement in statements.items()
    ]
    s3().put_bucket_policy(Bucket="shared", Policy=json.dumps({"Version": "2012-10-17", "Statement": reads}))
    groups = "uri=http://acs.amazonaws.com/groups"
    s3().put_bucket_acl(
        Bucket="shared",
        GrantWrite=f"id={partner}",
        GrantReadACP=f"{groups}/global/AuthenticatedUsers",
        GrantWriteACP=f"{groups}/s3/LogDelivery",
    )
    put("shared", "owned-by-partner", 10, "partner")
    flags = {"BlockPublicAcls": True, "IgnorePublicAcls": False, "BlockPublicPolicy": True, "RestrictPublicBuckets": False}
    s3().put_public_access_block(Bucket="shared", PublicAccessBlockConfiguration=flags)


def write_redirects() -> None:
    put("public", "by-policy/moved", 10, WebsiteRedirectLocation="/by-policy/index.html")
    everything = {"RedirectAllRequestsTo": {"HostName": DOMAIN, "Protocol": "https"}}
    s3().put_bucket_website(Bucket="suspended", WebsiteConfiguration=everything)
    redirect = {"HostName": DOMAIN, "Protocol": "http", "ReplaceKeyWith": "by-acl", "HttpRedirectCode": "302"}
    rules = [{"Condition": {"HttpErrorCodeReturnedEquals": "404"}, "Redirect": redirect}]
    s3().put_bucket_website(Bucket="shared", WebsiteConfiguration={"IndexDocument": {"Suffix": "a"}, "RoutingRules": rules})
    admin("POST", "/v1/domains", {"domain": API_DOMAIN, "bucket": "public", "website": False})


def write_scoped_credentials() -> None:
    grants = [bucket_grant("public", "write")]
    scope = {"prefix": "backup/", "noDelete": True, "allowDelete": "backup/locks/"}
    create_key("scoped", grants, scope=scope)
    create_key("policy", grants, scope={"policy": policy("Allow", "s3:GetObject", "public/private")})
    admin("POST", "/v1/roles", {"name": "web", "subjects": [SUBJECT], "grants": grants, "scope": {"prefix": "web/"}})
    admin("POST", "/v1/roles", {"name": "deploy", "subjects": [SUBJECT], "claims": {"ref": "main"}, "grants": grants})


def write_lifecycle() -> None:
    s3().create_bucket(Bucket="lifecycle")
    set_versioning("lifecycle", "Enabled")
    put("lifecycle", "logs/a", 10, Tagging="kind=log")
    rules = [
        {
            "Filter": {"And": {"Prefix": "logs/", "Tags": [{"Key": "kind", "Value": "log"}], "ObjectSizeGreaterThan": 1}},
            "Expiration": {"Days": DAYS},
            "Transitions": [{"Days": DAYS - 1000, "StorageClass": "STANDARD_IA"}],
        },
        {"Filter": {"Prefix": "dated/"}, "Expiration": {"Date": "2120-01-01T00:00:00Z"}},
        {
            "Filter": {},
            "Expiration": {"ExpiredObjectDeleteMarker": True},
            "NoncurrentVersionExpiration": {"NoncurrentDays": DAYS, "NewerNoncurrentVersions": 2},
            "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": DAYS},
        },
    ]
    named = [{"ID": f"rule-{number}", "Status": "Enabled", **rule} for number, rule in enumerate(rules)]
    s3().put_bucket_lifecycle_configuration(Bucket="lifecycle", LifecycleConfiguration={"Rules": named})
    # The older form of a rule, without a filter, and the remaining fields.
    noncurrent = {"NoncurrentDays": DAYS, "StorageClass": "STANDARD_IA"}
    dated = {"Date": "2120-01-01T00:00:00Z", "StorageClass": "STANDARD_IA"}
    older = {"ID": "older", "Status": "Disabled", "Prefix": "a/"}
    older |= {"Transitions": [dated], "NoncurrentVersionTransitions": [noncurrent]}
    s3().put_bucket_lifecycle_configuration(
        Bucket="shared", LifecycleConfiguration={"Rules": [older]}, TransitionDefaultMinimumObjectSize="varies_by_storage_class"
    )
    small = {"ID": "small", "Status": "Enabled", "Filter": {"ObjectSizeLessThan": 5}, "Expiration": {"Days": DAYS}}
    s3().put_bucket_lifecycle_configuration(Bucket="public", LifecycleConfiguration={"Rules": [small]})


def write_customer_key_upload() -> None:
    target = {"Bucket": "encrypted", "Key": "sse-c/multipart", **customer_key("sse-c/multipart")}
    target["UploadId"] = s3().create_multipart_upload(**target)["UploadId"]
    part = s3().upload_part(**target, PartNumber=1, Body=body("sse-c/multipart", INLINE_MAX + 1))
    s3().complete_multipart_upload(**target, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})


def write_encryption() -> None:
    s3().create_bucket(Bucket="encrypted")
    for name in ("finance", "disabled"):
        admin("POST", "/v1/kms-keys", {"name": name})
    for length in ENCRYPTED_LENGTHS:
        put("encrypted", f"sse-s3/{length}", length, **SSE_S3)
    put("encrypted", "sse-kms/before-rotation", 100, **SSE_KMS)
    admin("POST", "/v1/kms-keys/finance/rotate", {})
    upload("encrypted", "sse-kms/multipart", {2: INLINE_MAX + 1}, ChecksumAlgorithm="SHA256", **SSE_KMS)
    put("encrypted", "sse-kms/disabled", 100, **{**SSE_KMS, "SSEKMSKeyId": "disabled"})
    admin("POST", "/v1/kms-keys/disabled/disable", {})
    s3().put_object(Bucket="encrypted", Key="sse-c/a", Body=body("sse-c/a", 100), **customer_key("sse-c/a"))
    write_customer_key_upload()
    context = base64.b64encode(b'{"department":"finance"}').decode()
    put("encrypted", "sse-kms/context", 100, **SSE_KMS, SSEKMSEncryptionContext=context, BucketKeyEnabled=True)
    put("encrypted", "sse-kms/default-key", 100, ServerSideEncryption="aws:kms")
    admin("POST", "/v1/kms-keys", {"name": "finance", "tenant": "acme"})
    put("objects", "sse-kms/tenant", 100, "acme", **SSE_KMS)
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}, "BucketKeyEnabled": True}
    blocked = {**default, "BlockedEncryptionTypes": {"EncryptionType": ["SSE-C"]}}
    s3().put_bucket_encryption(Bucket="shared", ServerSideEncryptionConfiguration={"Rules": [blocked]})
    s3().copy_object(Bucket="encrypted", Key="copy", CopySource=f"encrypted/sse-s3/{ENCRYPTED_LENGTHS[-1]}", **SSE_S3)
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "finance"}}
    s3().put_bucket_encryption(Bucket="encrypted", ServerSideEncryptionConfiguration={"Rules": [rule]})
    # Under this policy, an upload can be completed only if it has kept the headers that it was created with.
    unencrypted = {"Null": {"s3:x-amz-server-side-encryption": "true"}}
    denial = policy("Deny", "s3:PutObject", "encrypted/open-upload", Principal="*", Condition=unencrypted)
    s3().put_bucket_policy(Bucket="encrypted", Policy=denial)
    upload("encrypted", "open-upload", {1: 100}, complete=False, ChecksumAlgorithm="CRC32", **SSE_S3)
    admin("POST", "/v1/encryption", {"encryptNewObjects": True})
    # A clustered store would need a second key in this file, and a restart.
    if not Path("master-key").exists():
        admin("POST", "/v1/encryption/rotate-master-key", {})
    admin("POST", "/v1/encryption/confirm-backup", {})


if __name__ == "__main__" and sys.argv[1] == "before-restart":
    write_public_access()
    write_shared_bucket()
    write_redirects()
    write_scoped_credentials()
    write_lifecycle()
    write_encryption()
    admin("POST", "/v1/public-access-block", {flag: flag == "blockPublicAcls" for flag in BLOCK_FLAGS})
