"""A workload for every S3 operation and console action. Each prepares its bucket, and returns the request to be tested."""

import base64
import hashlib
import json
import re
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from urllib.parse import quote

from botocore.auth import S3SigV4PostAuth
from botocore.awsrequest import AWSRequest
from gateway.tenants.accounting import VERSIONING, Call, Scene

CRATES = Path(__file__).parents[3] / "crates"
TABLE = (CRATES / "cairn-s3/src/operation/table.rs").read_text()
# The method and the conditions of each operation, with or without a handler.
ROUTES = {name: (method, rest) for name, method, rest in re.findall(r"^ +(\w+): ([A-Z]+) \w+ \[(.*?)\]", TABLE, re.MULTILINE)}


def s3_operations() -> set[str]:
    """The operations, and the other kinds of request that the S3 endpoint tells apart."""
    others = set(re.search(r"@labels \$\(\$name\)\* (\w[\w ]*)\)", TABLE)[1].split())
    # The first two are the stubs, which have routes. test_limits.py has the third.
    return set(ROUTES) | others - {"Unconfigured", "NotImplemented", "RateLimited"}


def routed(name: str, call: Call) -> Call:
    method, conditions = ROUTES.get(name.split()[0], (call.method, ""))
    query = dict(re.findall(r'(?:Subresource|Parameter|ParameterIs)\("([^"]*)"(?:, "([^"]*)")?\)', conditions))
    return replace(call, method=method, query=query | call.query)


def console_actions() -> set[str]:
    """The routes of an access key's pages. A route with a variable that is not known here stays as it is, and has no workload."""

    def block(file: str, start: str) -> str:
        text = (CRATES / "cairn-console/src" / file).read_text()
        return re.search(rf"^( *)[\w ]*{start}.*?^\1}}", text, re.MULTILINE | re.DOTALL)[0]

    def arms(file: str, start: str) -> list[str]:
        found = re.findall(r'^ +((?:"[\w-]+"(?: \| )?)+)(?: if .*)? =>|action == ("[\w-]+")', block(file, start), re.MULTILINE)
        return re.findall(r'"([\w-]+)"', str(found))

    def patterns(text: str) -> list[str]:
        return [re.sub(r"(?<![\w\"-])(\w+)\b(?![\"-])", r"{\1}", found) for found in re.findall(r"\[(.*?)\]", text)]

    pages = [name.lower() for name in re.findall(r"&backend::(\w+)", (CRATES / "cairn-console/src/bucket/rules.rs").read_text())]
    edits = set(re.findall(r'\("([\w-]+)", (?:None|Some\(|_)', block("bucket/rules.rs", r"fn edit\(")))
    operations = re.findall(r"^    (\w+),", block("user/bulk/mod.rs", "enum Operation"), re.MULTILINE)
    variables = {
        "{tab}": pages,
        "{tab}/{action}": [f"{page}/{edit}" for page in pages for edit in edits],
        "lifecycle/{action}/preview": [f"lifecycle/{edit}/preview" for edit in edits],
        "bulk/{operation}": [f"bulk/{operation.lower()}" for operation in operations],
        "upload/{step}": [f"upload/{step}" for step in arms("user/upload.rs", r"fn multipart\(")],
        "object/{action}": [f"object/{action}" for action in arms("user/object.rs", r"fn change\(")],
        "settings/{action}": [f"settings/{action}" for action in arms("bucket/settings.rs", r"fn change\(")],
        "access/{action}": [f"access/{action}" for action in arms("bucket/access.rs", r"fn change\(")],
    }
    found = set()

    def add(method: str, arm: str, start: str = "") -> None:
        for pattern in patterns(arm):
            for alternative in pattern.split(" | "):
                path = start + alternative.replace('"', "").replace(", ", "/")
                found.update(f"{method} {each or '.'}" for each in variables.get(path, [path]))

    for method, function in [("GET", "tab"), ("POST", "change")]:
        for arm in re.findall(r"^ {12}(\[.*?)(?: if .*)? =>", block("bucket/mod.rs", rf"fn {function}\("), re.MULTILINE):
            add(method, arm)
    add("POST", block("bucket/mod.rs", r"fn takes_data\("))
    for owner, start in [("impl<'v> User", "/"), ("impl InBucket", "")]:
        for is_get, arm in re.findall(r"\((true|false), (\[.*?\])\) =>", block("user/mod.rs", owner)):
            add("GET" if is_get == "true" else "POST", arm, start)
    # These need an administrator, and send no S3 request.
    return found - {"GET history", "GET requests", "POST open", "POST close"}


def xml(name: str, *children: Any, **leaves: Any) -> str:
    inner = "".join(map(str, children)) + "".join(f"<{leaf}>{value}</{leaf}>" for leaf, value in leaves.items())
    return f"<{name}>{inner}</{name}>"


def in_days(days: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + days * 86400))


def tag_list(scene: Scene) -> str:
    return "".join(xml("Tag", Key=key, Value=value) for key, value in scene.tags(2).items())


def policy(scene: Scene, resource: str = "a/*") -> str:
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{scene.bucket}/{resource}",
    }
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def replication(scene: Scene, destination: str = "idle") -> str:
    scene.versioned()
    parts = xml("DeleteMarkerReplication", Status="Enabled"), xml("Destination", Bucket=f"arn:aws:s3:::{destination}")
    rule = xml("Rule", *parts, ID=scene.word(40), Priority=1, Status="Enabled", Filter="")
    return xml("ReplicationConfiguration", rule, Role="arn:aws:iam:::role/far")


def default_retention(days: int) -> str:
    rule = xml("Rule", xml("DefaultRetention", Mode="GOVERNANCE", Days=days))
    return xml("ObjectLockConfiguration", rule, ObjectLockEnabled="Enabled")


DOCUMENTS: dict[str, Callable[[Scene], str]] = {
    "versioning": lambda s: VERSIONING,
    "encryption": lambda s: xml(
        "ServerSideEncryptionConfiguration", xml("Rule", xml("ApplyServerSideEncryptionByDefault", SSEAlgorithm="AES256"))
    ),
    "cors": lambda s: xml("CORSConfiguration", xml("CORSRule", ID=s.word(99), AllowedOrigin="*", AllowedMethod="GET")),
    "notification": lambda s: xml(
        "NotificationConfiguration",
        xml("QueueConfiguration", Id=s.word(40), Queue="arn:aws:sqs:::hook", Event="s3:ObjectCreated:*"),
    ),
    "replication": replication,
    "lifecycle": lambda s: xml(
        "LifecycleConfiguration",
        *(xml("Rule", xml("Expiration", Days=n), ID=s.word(40), Status="Enabled", Filter="") for n in [7, 9]),
    ),
    "website": lambda s: xml(
        "WebsiteConfiguration", xml("IndexDocument", Suffix="index.html"), xml("ErrorDocument", Key="a/error")
    ),
    "tagging": lambda s: xml("Tagging", TagSet=tag_list(s)),
    "publicAccessBlock": lambda s: xml("PublicAccessBlockConfiguration", BlockPublicAcls="true"),
    "ownershipControls": lambda s: xml("OwnershipControls", xml("Rule", ObjectOwnership="ObjectWriter")),
    "policy": policy,
    "object-lock": lambda s: s.locked() and default_retention(s.random.randint(1, 20)),
}


def having(scene: Scene, subresource: str) -> Scene:
    return scene.configured(subresource, DOCUMENTS[subresource](scene))


def configuration(subresource: str, *names: str) -> dict[str, Callable[[Scene], Call]]:
    def put(scene: Scene) -> Call:
        return Call(body=DOCUMENTS[subresource](scene))

    return {name: put if name.startswith("Put") else lambda s: having(s, subresource) and Call() for name in names}


def control(scene: Scene, **more: Any) -> Call:
    having(scene, "tagging")
    path = f"/v20180820/tags/{quote(f'arn:aws:s3:::{scene.bucket}')}"
    return Call(path=path, headers={"x-amz-account-id": scene.must("GET", acl="").xml().findtext("Owner/ID")}, **more)


def post_object(scene: Scene) -> Call:
    fields = {"key": scene.name(), "x-amz-meta-note": scene.word(400)}
    conditions = [{"bucket": scene.bucket}, *({name: value} for name, value in fields.items())]
    request = AWSRequest()
    request.context["s3-presign-post-fields"] = fields
    request.context["s3-presign-post-policy"] = {"expiration": in_days(1), "conditions": conditions}
    S3SigV4PostAuth(scene.customer.key, "s3", "us-east-1").add_auth(request)
    boundary = base64.b32encode(scene.random.randbytes(20)).decode()
    start = f"--{boundary}\r\nContent-Disposition: form-data; name="
    text = (
        "".join(f'{start}"{name}"\r\n\r\n{value}\r\n' for name, value in fields.items()) + f'{start}"file"; filename="f"\r\n\r\n'
    )
    body = text.encode() + scene.data() + f"\r\n--{boundary}--\r\n".encode()
    return Call(body=body, headers={"Content-Type": f"multipart/form-data; boundary={boundary}"}, service=None)


def chunked(scene: Scene) -> Call:
    """The framing of `aws-chunked` is on the socket, and is not stored."""
    data = scene.data()
    checksum = base64.b64encode(hashlib.sha256(data).digest())
    body = b"%x\r\n%s\r\n0\r\nx-amz-checksum-sha256:%s\r\n\r\n" % (len(data), data, checksum)
    headers = {"Content-Encoding": "aws-chunked", "x-amz-decoded-content-length": str(len(data))}
    return Call(scene.name(), body, headers=headers | {"x-amz-trailer": "x-amz-checksum-sha256"})


def source(scene: Scene) -> dict[str, str]:
    return {"x-amz-copy-source": quote(f"{scene.bucket}/{scene.put()}")}


def of_upload(scene: Scene, completes: bool = False) -> Call:
    key, upload, etag = scene.upload()
    return Call(
        key, xml("CompleteMultipartUpload", xml("Part", PartNumber=1, ETag=etag)) if completes else "", {"uploadId": upload}
    )


def part(scene: Scene, **more: Any) -> Call:
    return Call(
        key := scene.name(), query={"uploadId": scene.start(key), "partNumber": str(scene.random.randint(1, 9999))}, **more
    )


def delete_objects(scene: Scene) -> Call:
    keys = [scene.versioned().put(), scene.name(), scene.name()]
    return Call(body=xml("Delete", *(xml("Object", Key=key) for key in keys)))


def website(scene: Scene, path: str, status: int, sends: str | None, method: str = "GET") -> Call:
    """Only the folder `a/` is public."""
    documents = {key: scene.data() for key in ["a/index.html", "a/error"]}
    for key, data in documents.items():
        scene.put(key, data)
    having(having(scene, "policy"), "website")
    host = {"Host": f"{scene.customer.alias(scene)}.web.test"}
    return Call(path=path, headers=host, method=method, service=None, status=status, document=documents.get(sends))


def anonymous(scene: Scene, folder: str, **more: Any) -> Call:
    key = having(scene, "policy").put(scene.name(folder))
    return Call(path=f"/{scene.customer.alias(scene)}/{quote(key)}", service=None, **more)


def query_api(service: str, action: str, version: str) -> Call:
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    return Call(
        body=f"Action={action}&Version={version}", headers=headers, method="POST", path="/", service=service, is_free=True
    )


def stubs(status: int, names: str) -> dict[str, Callable[[Scene], Call]]:
    def workload(name: str) -> Callable[[Scene], Call]:
        is_object = re.search(rf"\b{name}: \w+ Object", TABLE)
        query = {"id": "1"} if status == 404 else {"uploadId": "1"} if name == "GetPart" else {}
        return lambda s: Call(s.name() if is_object else "", query=query, status=status)

    return {name: workload(name) for name in names.split()}


LOCK = {
    "x-amz-object-lock-mode": "GOVERNANCE",
    "x-amz-object-lock-retain-until-date": in_days(2),
    "x-amz-object-lock-legal-hold": "ON",
}
CORS = {"Origin": "https://app.example", "Access-Control-Request-Method": "GET"}

# A name is an operation, and optionally the words for a variant. These add data or metadata, so a full quota must refuse them.
S3_ADDING: dict[str, Callable[[Scene], Call]] = {
    "PutObject": lambda s: Call(s.name(), s.data(), headers=s.attributes()),
    "PutObject empty": lambda s: Call(s.name(), headers=s.attributes()),
    "PutObject chunked": chunked,
    "PutObject encrypted": lambda s: Call(having(s, "encryption").name(), s.data(), headers=s.attributes()),
    "PutObject version": lambda s: Call(s.versioned().put(), s.data(), headers=s.attributes()),
    "PutObject with an event": lambda s: Call(having(s, "notification").name(), s.data()),
    "PostObject": post_object,
    "CopyObject": lambda s: Call(s.name(), headers=source(s)),
    "CopyObject new metadata": lambda s: Call(
        s.name(),
        headers=source(s) | s.attributes() | {"x-amz-metadata-directive": "REPLACE", "x-amz-tagging-directive": "REPLACE"},
    ),
    "PutObjectTagging": lambda s: Call(s.put(headers={}), DOCUMENTS["tagging"](s)),
    "CreateMultipartUpload": lambda s: Call(s.name(), headers=s.attributes()),
    "UploadPart": lambda s: part(s, body=s.data()),
    "UploadPartCopy": lambda s: part(s, headers=source(s)),
}
# These have no handler and store nothing, so they share a bucket.
S3_STUBS: dict[str, Callable[[Scene], Call]] = {
    "PutBucketAbac": lambda s: Call(body=xml("AbacStatus", Status="Disabled")),
    "PutBucketAccelerateConfiguration": lambda s: Call(body=xml("AccelerateConfiguration", Status="Enabled"), status=501),
    "PutBucketRequestPayment": lambda s: Call(body=xml("RequestPaymentConfiguration", Payer="BucketOwner")),
    **stubs(
        200,
        """GetBucketAbac GetBucketAccelerateConfiguration GetBucketAnalyticsConfiguration GetBucketInventoryConfiguration
        GetBucketIntelligentTieringConfiguration GetBucketMetricsConfiguration GetBucketRequestPayment""",
    ),
    **stubs(204, "DeleteBucketMetadataConfiguration DeleteBucketMetadataTableConfiguration"),
    **stubs(
        404,
        """DeleteBucketAnalyticsConfiguration DeleteBucketIntelligentTieringConfiguration DeleteBucketInventoryConfiguration
        DeleteBucketMetricsConfiguration GetBucketMetadataConfiguration GetBucketMetadataTableConfiguration""",
    ),
    **stubs(
        501,
        """PutBucketAnalyticsConfiguration UpdateObjectEncryption PutBucketMetricsConfiguration
        PutBucketIntelligentTieringConfiguration PutBucketInventoryConfiguration CreateBucketMetadataConfiguration
        CreateBucketMetadataTableConfiguration
        ListenNotification GetObjectAnnotation PutObjectAnnotation DeleteObjectAnnotation CreateSession RenameObject GetPart
        GetObjectTorrent AppendObject SelectObjectContent""",
    ),
}
S3: dict[str, Callable[[Scene], Call]] = {
    **S3_ADDING,
    **S3_STUBS,
    **configuration("versioning", "GetBucketVersioning", "PutBucketVersioning"),
    **configuration("encryption", "GetBucketEncryption", "PutBucketEncryption", "DeleteBucketEncryption"),
    **configuration("cors", "GetBucketCors", "PutBucketCors", "DeleteBucketCors"),
    **configuration("notification", "GetBucketNotificationConfiguration", "PutBucketNotificationConfiguration"),
    **configuration("replication", "GetBucketReplication", "PutBucketReplication", "DeleteBucketReplication"),
    **configuration("lifecycle", "GetBucketLifecycleConfiguration", "PutBucketLifecycleConfiguration", "DeleteBucketLifecycle"),
    **configuration("website", "GetBucketWebsite", "PutBucketWebsite", "DeleteBucketWebsite"),
    **configuration("tagging", "GetBucketTagging", "PutBucketTagging", "DeleteBucketTagging"),
    **configuration("publicAccessBlock", "GetPublicAccessBlock", "PutPublicAccessBlock", "DeletePublicAccessBlock"),
    **configuration(
        "ownershipControls", "GetBucketOwnershipControls", "PutBucketOwnershipControls", "DeleteBucketOwnershipControls"
    ),
    **configuration("policy", "GetBucketPolicy", "PutBucketPolicy", "DeleteBucketPolicy", "GetBucketPolicyStatus"),
    **configuration("object-lock", "GetObjectLockConfiguration", "PutObjectLockConfiguration"),
    "ListBuckets": lambda s: Call(path="/", is_free=True),
    "CreateBucket": lambda s: Call(path=f"/{s.bucket}-new", is_free=True),
    "HeadBucket": lambda s: Call(),
    "DeleteBucket": lambda s: Call(),
    "GetBucketLocation": lambda s: Call(),
    "GetBucketLogging": lambda s: Call(),
    # tests/gateway/audit_trail checks the bill of log objects.
    "PutBucketLogging": lambda s: Call(body=xml("BucketLoggingStatus")),
    "ListTagsForResource": control,
    "TagResource": lambda s: control(s, body=xml("TagResourceRequest", Tags=tag_list(s))),
    "UntagResource": lambda s: control(s, query={"tagKeys": s.word(20)}),
    "GetBucketAcl": lambda s: Call(),
    "PutBucketAcl": lambda s: having(s, "ownershipControls") and Call(headers={"x-amz-acl": "private"}),
    "GetObjectAcl": lambda s: Call(s.put()),
    "PutObjectAcl": lambda s: Call(having(s, "ownershipControls").put(), headers={"x-amz-acl": "private"}),
    "ListObjectVersions": lambda s: s.versioned().put(s.put()) and Call(),
    "ListMultipartUploads": lambda s: s.upload() and Call(),
    "ListObjectsV2": lambda s: s.put() and Call(),
    "ListObjects": lambda s: s.put() and Call(),
    "DeleteObjects": delete_objects,
    "GetObject": lambda s: Call(s.put()),
    "GetObject range": lambda s: Call(s.put(data=s.data(200)), headers={"Range": f"bytes=7-{s.random.randint(7, 199)}"}),
    "GetObject encrypted": lambda s: Call(having(s, "encryption").put()),
    "GetObject unchanged": lambda s: Call(s.put(), headers={"If-None-Match": s.last.headers["ETag"]}, status=304),
    "GetObject missing": lambda s: Call(s.name(), status=404),
    "GetObject anonymous": lambda s: anonymous(s, "a/"),
    "GetObject denied": lambda s: anonymous(s, "private/", status=403),
    "HeadObject": lambda s: Call(s.put()),
    "DeleteObject": lambda s: Call(s.put()),
    "DeleteObject marker": lambda s: Call(s.versioned().put()),
    "DeleteObject missing": lambda s: Call(s.versioned().name()),
    "DeleteObject version": lambda s: Call(s.versioned().put(s.put()), query={"versionId": s.last.headers["x-amz-version-id"]}),
    "GetObjectAttributes": lambda s: Call(s.put(), headers={"x-amz-object-attributes": "ETag,ObjectSize"}),
    "ListObjectAnnotations": lambda s: Call(s.put()),
    "GetObjectTagging": lambda s: Call(s.put()),
    "PutObjectTagging fewer": lambda s: Call(s.put(), xml("Tagging", xml("TagSet", xml("Tag", Key="k", Value="v")))),
    "DeleteObjectTagging": lambda s: Call(s.put()),
    "GetObjectRetention": lambda s: Call(s.locked().put(headers=LOCK)),
    "PutObjectRetention": lambda s: Call(s.locked().put(), xml("Retention", Mode="GOVERNANCE", RetainUntilDate=in_days(2))),
    "GetObjectLegalHold": lambda s: Call(s.locked().put(headers=LOCK)),
    "PutObjectLegalHold": lambda s: Call(s.locked().put(), xml("LegalHold", Status="ON")),
    "RestoreObject": lambda s: Call(s.put(headers={"x-amz-storage-class": "GLACIER"}), xml("RestoreRequest", Days=1)),
    "CompleteMultipartUpload": lambda s: of_upload(s, completes=True),
    "AbortMultipartUpload": of_upload,
    "ListParts": of_upload,
    "Website": lambda s: website(s, "/a/", 200, "a/index.html"),
    "Website head": lambda s: website(s, "/a/", 200, None, "HEAD"),
    "Website redirect": lambda s: website(s, "/a", 302, None),
    "Website missing": lambda s: website(s, "/a/missing", 404, "a/error"),
    "Website denied": lambda s: website(s, "/private", 403, "a/error"),
    "Preflight": lambda s: anonymous(having(s, "cors"), "a/", method="OPTIONS", headers=CORS, is_free=True),
    "Sts": lambda s: query_api("sts", "GetCallerIdentity", "2011-06-15"),
    "Iam": lambda s: query_api("iam", "ListUsers", "2010-05-08"),
    "Unknown": lambda s: Call(method="PATCH", status=405, is_free=True),
}


@dataclass
class Action:
    """A request to the console. It is billed as the S3 requests that it makes, which are on no socket."""

    fields: dict[str, Any] = field(default_factory=dict)
    writes: int = 0
    deletes: int = 0
    queries: int = 0
    """The fewest reads and listings that it must pay for."""
    data: bytes | None = None
    """The object data that it uploads."""


# Object data must be larger than the documents that are billed with it, or its absence from a bill would not show.
LARGE = 20_000


def shown(**fields: Any) -> Action:
    return Action(fields, queries=1)


def revision(scene: Scene, page: str, form: str = "", **query: str) -> str:
    """Opens the page. Its cost is part of the action's."""
    html = scene.customer.console.send("GET", f"/buckets/{scene.bucket}/{page}", query).body.decode()
    return re.search(rf'{form}\?[^"]*?revision=(\w+)', html)[1]


def saved(scene: Scene, path: str, **fields: Any) -> Action:
    """Saves the form of a setting."""
    return Action(fields | {"revision": revision(scene.create(), *path.split("/"))}, writes=1)


def tagged(scene: Scene) -> Action:
    """The object is empty, because its page would bill a preview."""
    key, tags = scene.put(data=b"", headers={}), scene.tags(2)
    fields = {"key": key, "tag": list(tags), "value": [*tags.values()]}
    return Action(fields | {"revision": revision(scene, "object", "tags", key=key)}, writes=1)


FORMS: dict[str, Callable[[Scene], dict[str, Any]]] = {
    "lifecycle": lambda s: {"name": s.word(40), "enabled": "on", "prefix": "a/", "Days": s.random.randint(1, 99)},
    "cors": lambda s: {"AllowedOrigin": f"https://{s.word(30)}.example", "AllowedMethod": "GET"},
    "website": lambda s: {"index_document": s.word(30), "error_document": s.word(30)},
    "notification": lambda s: {"name": s.word(40), "prefix": "a/", "destination": "hook", "Event": "s3:ObjectRemoved:*"},
    "replication": lambda s: {"name": s.word(40), "enabled": "on", "prefix": "a/", "remote": "far", "bucket": "idle"},
}


def rule(page: str, edit: str, is_preview: bool = False) -> Callable[[Scene], Action]:
    def workload(scene: Scene) -> Action:
        appends = edit == "add" and page != "website"
        fields = FORMS[page](having(scene, page)) | ({} if appends else {"revision": revision(scene, page)})
        # The first child of a replication configuration is its role, and the second of a website is its error document.
        fields |= {"index": int(page in ["replication", "website"])} if edit in ["edit", "remove"] else {}
        fields |= {"document": DOCUMENTS[page](scene)} if edit == "replace" else {}
        deletes = edit == "remove" and page in ["cors", "replication"]
        queries = 1 + ("revision" in fields)
        return Action(fields, queries=queries) if is_preview else Action(fields, int(not deletes), int(deletes), queries)

    return workload


def console_upload(scene: Scene, **counts: int) -> Action:
    key, upload, etag = scene.upload()
    return Action({"key": key, "upload": upload, "etags": etag}, **counts)


def old_version(scene: Scene) -> dict[str, str]:
    fields = {"key": scene.versioned().put(), "version": scene.last.headers["x-amz-version-id"]}
    scene.put(fields["key"])
    return fields


def bulk(scene: Scene, writes: int = 0, deletes: int = 0, **fields: str) -> Action:
    """An operation on a folder with two objects."""
    scene.put(), scene.put()
    return Action({"folder": "a/", "apply": "on"} | fields, writes, deletes, queries=1)


def deleted(scene: Scene, markers: int, **counts: int) -> Action:
    """A restore removes one delete marker, and copies the version that is under two."""
    key = scene.versioned().put()
    for _ in range(markers):
        scene.must("DELETE", key)
    return Action({"folder": "a/", "apply": "on"}, queries=1, **counts)


def rewind(scene: Scene) -> Action:
    key = scene.versioned().put()
    # The form takes whole seconds.
    time.sleep(1.05)
    moment = in_days(0)
    time.sleep(1.05 - time.time() % 1)
    scene.put(key)
    return Action({"prefix": "a/", "time": moment, "apply": "on"}, writes=1, queries=1)


CONSOLE_ADDING: dict[str, Callable[[Scene], Action]] = {
    "POST upload": lambda s: Action({"key": s.name()}, writes=1, data=s.data()),
    "POST upload part": lambda s: Action({"key": (key := s.name()), "upload": s.start(key), "part": 1}, writes=1, data=s.data()),
    "POST upload/start": lambda s: Action({"key": s.name()}, writes=1),
    "POST folder": lambda s: Action({"name": s.name()}, writes=1),
    "POST object/tags": tagged,
    "POST object/restore": lambda s: Action(old_version(s), writes=1),
    "POST bulk/copy": lambda s: bulk(s, 2, bucket=s.bucket, destination="b/"),
    "POST bulk/move": lambda s: bulk(s, 2, 2, bucket=s.bucket, destination="b/"),
    "POST bulk/rename": lambda s: bulk(s, 2, 2, name=s.word(200)),
    "POST bulk/restore copy": lambda s: deleted(s, 2, writes=1),
    "POST bulk/rewind": rewind,
}
CONSOLE: dict[str, Callable[[Scene], Action]] = {
    **CONSOLE_ADDING,
    **{f"GET {page}": lambda s, page=page: having(s, page) and shown() for page in FORMS},
    **{f"POST {page}/{edit}": rule(page, edit) for page in FORMS for edit in ["add", "edit", "remove", "replace"]},
    **{f"POST lifecycle/{edit}/preview": rule("lifecycle", edit, True) for edit in ["add", "edit", "remove", "replace"]},
    "GET /": lambda s: Action(),
    "GET /buckets": lambda s: Action({"search": s.bucket}),
    "GET /connect": lambda s: Action({"bucket": s.bucket}),
    "POST /buckets": lambda s: Action({"name": f"{s.bucket}-new"}),
    "POST /choices/buckets": lambda s: Action(),
    "POST /choices/folders": lambda s: s.put() and shown(bucket=s.bucket),
    "GET .": lambda s: s.put() and shown(prefix="a/"),
    "GET object": lambda s: shown(key=s.put(data=b"preview " * s.random.randint(LARGE // 8, 8000))),
    "GET content": lambda s: shown(key=s.put(data=s.data(LARGE))),
    "GET zip": lambda s: s.put(data=s.data(LARGE)) and s.put(data=s.data(LARGE)) and shown(folder="a/"),
    "GET sizes": lambda s: s.put() and shown(),
    "GET settings": lambda s: shown(),
    "GET access": lambda s: having(s, "policy") and shown(),
    "GET uploads": lambda s: s.upload() and shown(),
    "POST search": lambda s: s.put() and shown(search="x"),
    "POST prefix": lambda s: s.put() and shown(prefix="a/"),
    "POST bulk/delete": lambda s: bulk(s.versioned(), deletes=1),
    "POST bulk/empty": lambda s: bulk(s, deletes=1, confirmation=s.bucket),
    "POST bulk/abort": lambda s: s.upload() and bulk(s, deletes=1),
    "POST bulk/restore": lambda s: deleted(s, 1, deletes=1),
    "POST bulk/zip": bulk,
    "POST upload/check": lambda s: shown(key=s.put()),
    "POST upload/complete": lambda s: console_upload(s, writes=1),
    "POST upload/abort": lambda s: console_upload(s, deletes=1),
    "POST object/share": lambda s: shown(key=s.put(), lifetime="1h"),
    "POST object/delete": lambda s: Action({"key": s.versioned().put()}, deletes=1),
    "POST object/retention": lambda s: Action({"key": s.locked().put(), "mode": "GOVERNANCE", "date": in_days(2)[:10]}, writes=1),
    "POST object/hold": lambda s: Action({"key": s.locked().put(), "status": "ON"}, writes=1),
    "POST settings/versioning": lambda s: Action({"status": "Enabled"}, writes=1),
    "POST settings/encryption": lambda s: saved(s, "settings/encryption", algorithm="AES256"),
    "POST settings/lock": lambda s: saved(s.locked(), "settings/lock", mode="GOVERNANCE", days=1),
    "POST settings/delete": lambda s: Action(deletes=1),
    "POST settings/logging": lambda s: saved(s, "settings/logging"),
    "POST access/ownership": lambda s: saved(s, "access/ownership", ownership="ObjectWriter"),
    "POST access/block": lambda s: saved(s, "access/block", BlockPublicAcls="on"),
    "POST access/publish": lambda s: Action({"prefix": "a/"}, writes=1),
    "POST access/unpublish": lambda s: having(s, "policy") and Action({"prefix": "a/"}, deletes=1),
    "POST access/policy": lambda s: saved(s, "access/policy", document=policy(s)),
}
