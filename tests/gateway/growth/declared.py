"""How the cost of each admin endpoint and each job may grow. docs/operations/growth.md lists those that are not constant."""

import json
from dataclasses import dataclass, field
from typing import Any

from gateway.changes.receivers import replication
from gateway.growth.aged import GRANTS
from gateway.growth.costs import Growth
from harness import KEY, SECRET

CONSTANT, PAGED, EACH = Growth


@dataclass(frozen=True)
class Call:
    """A request, whose method and path select its operation in the OpenAPI document.

    `$tenant` is a new tenant, and `$key` its key. `keeps` maps further variables to fields of the response.
    """

    line: str
    body: Any = None
    growth: Growth = CONSTANT
    keeps: dict[str, str] = field(default_factory=dict)


OWN = "tenant=$tenant"
TENANT = {"tenant": "$tenant"}
BLOCK = dict.fromkeys(["blockPublicAcls", "blockPublicPolicy", "ignorePublicAcls", "restrictPublicBuckets"], False)
CORS = {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}
DECLARED = {"accessKeyId": "$tenant-declared", "secretAccessKey": SECRET}
REMOTE = {"s3": "$other", "credentials": {"accessKeyId": KEY, "secretAccessKey": SECRET}, "allow": [TENANT | {"bucket": "*"}]}
REPLICATION = replication("$tenant", "$tenant", ExistingObjectReplication={"Status": "Enabled"})
# These lists are read for all tenants, and for one.
LISTS = ["accounts", "buckets", "keys", "kms-keys", "people", "roles", "tenants", "iam/users"]

# In the order in which they run.
CALLS = [
    *(Call(f"GET {name}?{query}") for name in LISTS for query in ["limit=10", OWN]),
    *(Call(f"GET {name}?limit=10") for name in ["domains", "imports", "lifecycle", "losses", "queues", "remotes", "trash"]),
    *(Call(f"GET {name}?{OWN}", growth=PAGED) for name in ["queues", "trash"]),
    Call("GET readiness"),
    *(Call(f"GET {name}") for name in ["catalog", "jobs", "openapi.json", "storage-classes", "upgrade", "weak-points", "zones"]),
    Call("GET warnings", growth=PAGED),
    Call("GET root-keys"),
    Call("GET encryption", growth=PAGED),
    Call("GET usage/summary", growth=PAGED),
    Call("GET usage/buckets?limit=10"),
    Call("GET tenants?prefix=tenant&withLimits=true&limit=10"),
    Call("GET usage?from=$yesterday", growth=PAGED),
    Call(f"GET usage?from=$yesterday&{OWN}"),
    Call(f"GET access?bucket=data&accessKeyId=$key&{OWN}"),
    # Tenants and accounts
    Call("POST tenants", {"name": "$tenant-2", "uid": "$tenant"}),
    Call("POST keys", {"tenant": "$tenant-2", "grants": GRANTS}, keeps={"first": "accessKeyId"}),
    Call("DELETE keys/$first"),
    Call("POST tenants/$tenant-2/adopt", {"uid": "$tenant-2"}, PAGED),
    Call("DELETE tenants/$tenant-2", growth=PAGED),
    Call("GET tenants/$tenant"),
    Call("GET tenants/$tenant/limits"),
    Call("POST tenants/$tenant/limits", {"requestsPerSecond": 1000}),
    Call("POST tenants/$tenant/max-retention", {"days": 10}),
    Call("POST tenants/$tenant/quota", {"buckets": 10}),
    Call("POST tenants/$tenant/size-quota", {"bytes": 1 << 31}),
    Call("POST tenants/$tenant/state", {"state": "active"}),
    Call("POST accounts", TENANT | {"name": "123456789012"}, keeps={"account": "id"}),
    Call("DELETE accounts/$account"),
    Call("POST accounts", TENANT | {"name": "team"}, keeps={"number": "number"}),
    Call(f"GET keys?account=$number&{OWN}"),
    Call("DELETE accounts/$number", growth=PAGED),
    # Keys, users and roles
    Call("POST keys/$key/expiry", {"seconds": 9000}),
    Call("POST keys/$key/rotate", {"overlapSeconds": 8000, "expires": "1d"}, growth=PAGED),
    Call("POST keys/$key/narrow", {"grants": GRANTS}),
    Call("POST keys/$key/state", {"enabled": True}),
    Call(f"POST iam/users?{OWN}", {"name": "bob"}),
    Call(f"GET iam/users/bob?{OWN}"),
    Call(f"POST iam/users/bob/check?{OWN}", {"enabled": False}),
    Call(f"POST iam/users/bob?{OWN}", {"enabled": False}),
    Call(f"DELETE iam/users/bob?{OWN}"),
    Call("POST roles", TENANT | {"name": "job", "grants": GRANTS, "subjects": ["job"]}),
    Call(f"DELETE roles/job?{OWN}"),
    Call("POST encryption/confirm-backup", {}, PAGED),
    Call("POST encryption", {"encryptNewObjects": False}, PAGED),
    Call("POST kms-keys", TENANT | {"name": "main"}),
    *(Call(f"POST kms-keys/main/{action}?{OWN}", {}) for action in ["disable", "enable", "rotate"]),
    # Buckets
    Call(f"GET buckets/data?{OWN}"),
    *(Call(f"GET buckets/data/{part}?{OWN}") for part in ["config/policy", "history", "limits", "locks", "prefixes"]),
    Call(f"GET history?{OWN}"),
    Call(f"GET buckets/data/config/cors/json?{OWN}"),
    Call(f"POST buckets/data/check?{OWN}", {"versioning": True}),
    Call(f"POST buckets/data/config/cors?{OWN}", {"document": json.dumps(CORS)}),
    Call(f"DELETE buckets/data/config/cors?{OWN}"),
    Call(f"POST buckets/data/applied-fields?{OWN}", {"field": "cors", "entry": "set"}),
    Call(f"GET buckets/data/applied-fields?{OWN}"),
    Call(f"GET buckets/data/acl?{OWN}"),
    Call(f"GET bucket-documents?{OWN}"),
    Call("GET s3-endpoint"),
    Call("POST declared-buckets", TENANT | {"name": "declared"}),
    Call(f"POST declared-buckets/declared?{OWN}", {"users": [""]}),
    Call(f"GET declared-buckets/declared?{OWN}"),
    Call("GET declared-buckets?limit=10"),
    Call(f"DELETE buckets/declared?{OWN}"),
    Call("POST declared-keys", TENANT | {"grants": GRANTS, "credentials": DECLARED}),
    Call("POST declared-keys/check", DECLARED),
    Call("POST declared-keys/issued", {"accessKeyIds": [DECLARED["accessKeyId"]]}),
    Call(f"POST buckets/data/lifecycle-preview?{OWN}", {}),
    Call(f"POST buckets/data/expire?{OWN}", {"noncurrentVersions": True, "uploads": True}),
    Call(f"POST buckets/data/limits?{OWN}", {"requestsPerSecond": 1000}),
    Call(f"POST buckets/data/quota?{OWN}", {"objects": 1000}),
    Call(f"POST buckets/data/versioning?{OWN}", {"enabled": True}),
    Call(f"GET buckets/data/undo?{OWN}"),
    Call(f"POST buckets/data/undo?{OWN}", {}),
    Call(f"POST buckets/data/purge-kept-versions?{OWN}", {"prefix": "unused/"}),
    Call(f"POST buckets/data/rewind?{OWN}", {"to": "$now"}),
    Call(f"POST buckets/data/object-lock?{OWN}", {}),
    Call(f"GET public-access-block?{OWN}"),
    Call(f"POST public-access-block?bucket=logs&{OWN}", BLOCK),
    Call(f"POST buckets/logs/public-prefixes?{OWN}", {"prefixes": ["open/"]}),
    Call(f"GET buckets/logs/public-prefixes?{OWN}"),
    Call(f"DELETE buckets/logs/public-prefixes?{OWN}"),
    Call("POST domains", TENANT | {"bucket": "logs", "domain": "logs.example.com"}),
    Call("DELETE domains/logs.example.com"),
    Call(f"POST buckets/logs/make-private?{OWN}", {}),
    Call(f"POST buckets/logs/trash?{OWN}", {}, keeps={"trashed": "id"}),
    Call(f"POST trash/$trashed/restore?{OWN}", {}),
    Call(f"DELETE buckets/logs?{OWN}"),
    Call("POST buckets", TENANT | {"name": "old"}),
    Call(f"POST buckets/old/trash?{OWN}", {}, keeps={"trashed": "id"}),
    Call("POST trash/$trashed/purge", {}),
    # Remotes
    Call("POST remotes", REMOTE | {"name": "unused"}),
    Call("POST remotes/unused", {"backlogLimit": 100_000}, PAGED),
    Call("DELETE remotes/unused", growth=PAGED),
    Call("POST remotes", REMOTE | {"name": "$tenant"}),
    Call("GET remotes/$tenant/buckets"),
    Call(f"GET remotes/$tenant/plan?bucket=$tenant&{OWN}"),
    Call("POST remotes/$tenant/left-out", {"bucket": "$tenant"}),
    Call("POST imports", TENANT | {"remote": "$tenant", "bucket": "$tenant"}, keeps={"import": "id"}),
    Call("GET imports/$import/keys"),
    Call("POST imports/$import/pass", {}),
    Call("POST imports/$import/cancel", {}),
    Call(f"POST buckets/data/config/replication?{OWN}", {"document": json.dumps(REPLICATION)}),
    Call(f"GET buckets/data/rejected?{OWN}", growth=PAGED),
    Call(f"GET buckets/data/replication/failures?{OWN}"),
    *(Call(f"POST buckets/data/replication/{action}?{OWN}", {}) for action in ["compare", "lock", "schedule", "verify"]),
    Call(f"POST buckets/data/replication/send-received?{OWN}", {}),
    Call(f"POST buckets/data/replication/retry?{OWN}", {"key": "kept"}),
    Call(f"DELETE buckets/data/config/replication?{OWN}"),
    Call("POST tenants/$tenant/terminate", {}),
    # The store
    Call("POST console-links", {}),
    Call("POST trace", TENANT | {"last": True}),
    Call("POST jobs/scrub/rate", {}),
    Call("POST jobs/trash/pause", {}),
    Call("POST jobs/trash/resume", {}),
    Call("POST storage-classes/GLACIER", {"layout": "replicated"}),
    Call("POST upgrade/finalize", {}, growth=PAGED),
    Call("GET zones/geneva/can-stop"),
    Call("POST losses/accept", {"confirm": False}),
    Call("POST audit", {}),
    Call("GET audit"),
    Call("DELETE audit"),
]

# The operations that this store cannot run, by what they need.
UNMEASURED = {
    "embedded mode": "startMigration getMigration stopMigration finishMigration",
    "a backup, which reads everything": "startBackup getBackup stopBackup unscheduleBackup startRestore getRestore",
    "a master key that Cairn manages": "exportMasterKeys recordMasterKeyExport rewrapMasterKeys rotateMasterKey destroyMasterKey",
    "a fault": "discardEvents retryEvents noteRestored noteReviewed promoteServer giveUpVolumes replaceZone replaceMissing",
    "a second volume server": "drainServer",
    "an import in a later phase": "acceptImportFinding confirmImportSource forceImportSwitch switchImport",
    "another system's users": "importIdentities removePerson",
}

# The cost of a pass in a healthy store without clients.
JOBS = {
    CONSTANT: """backup-schedule compaction console-sessions console-traffic conversion corruption-reports deletion discard
        fault-watch heartbeat history import incarnations job-control late-copies losses metering parts previews quarantine
        rate-limits recovery repair repair-pace server-access-logs trace write-probe""",
    # A zone counts as offline until a new gateway has reached it, and the survey scans meanwhile.
    PAGED: """bucket-sizes delivery history-pruning lifecycle orphans scrub storage-classes tenant-deletion
        survey trash undo volume-index""",
    EACH: "audit",
}
# The jobs whose scan the test waits for.
SCANS = ["audit", "bucket-sizes", "delivery", "history-pruning", "lifecycle", "scrub", "storage-classes", "tenant-deletion"]
UNMEASURED_JOBS = {
    "they run only in embedded mode": "chunk-store free-space key-shares origin retired-contents",
    "their statements are not logged": "catalog-heartbeat catalog-housekeeping wal-switch",
    "it needs the promotion gate": "attestation",
    "it is never idle": "seals",
}
