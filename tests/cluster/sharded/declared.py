"""A request for each admin endpoint, and what each job does while an additional catalog database is unavailable.

An endpoint's own declaration is in the OpenAPI document. docs/reference/admin-api.md#unavailable-databases explains the values.
"""

import json
from dataclasses import dataclass, field
from typing import Any

from harness import SECRET


@dataclass(frozen=True)
class Call:
    """A request, whose method and path select its operation in the OpenAPI document.

    `$run` is a new name in each pass over `CALLS`. An endpoint that depends on its bucket gets the request once for each
    database, with that database's `$bucket`, `$spare`, `$source`, `$import` and `$trash`. `keeps` maps variables to fields of
    the response.
    """

    line: str
    body: Any = None
    keeps: dict[str, str] = field(default_factory=dict)
    # Its status depends on how far a job has come.
    may_vary: bool = False


GRANTS = [{"scope": "tenant", "access": "administer"}]
BLOCK = dict.fromkeys(["blockPublicAcls", "blockPublicPolicy", "ignorePublicAcls", "restrictPublicBuckets"], False)
CORS = {"document": json.dumps({"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]})}
DECLARED = {"accessKeyId": "$run-declared", "secretAccessKey": SECRET}
IDENTITIES = {"seaweedfs": json.dumps({"identities": []})}

# In the order in which they run. The default tenant has a bucket in each database.
CALLS = [
    # Reports
    *(Call(f"GET {name}") for name in ["zones", "zones/geneva/can-stop", "readiness", "catalog", "weak-points", "warnings"]),
    *(Call(f"GET {name}") for name in ["buckets", "buckets/second", "usage/buckets", "usage/summary", "usage?from=today"]),
    *(Call(f"GET {name}") for name in ["domains", "imports", "jobs", "lifecycle", "losses", "queues", "remotes", "trash"]),
    *(Call(f"GET {name}") for name in ["audit", "encryption", "openapi.json", "root-keys", "s3-endpoint", "storage-classes"]),
    *(Call(f"GET {name}") for name in ["accounts", "iam/users", "keys", "kms-keys", "people", "roles", "upgrade"]),
    *(Call(f"GET {name}") for name in ["tenants?withLimits=true", "tenants/default", "tenants/default/limits"]),
    Call("GET bucket-documents"),
    Call("GET buckets/second/history"),
    Call("GET history"),
    Call("POST trace", {"last": True}),
    # Tenants, accounts and keys
    Call("POST tenants", {"name": "$run"}),
    Call("POST tenants/$run/adopt", {"uid": "$run"}),
    Call("POST tenants/$run/quota", {"buckets": 10}),
    Call("DELETE tenants/$run"),
    Call("POST tenants/default/limits", {}),
    Call("POST tenants/default/max-retention", {}),
    Call("POST tenants/default/size-quota", {"bytes": 1 << 40}),
    Call("POST tenants/leaving/state", {"state": "active"}),
    Call("POST tenants/leaving/terminate", {}),
    Call("POST accounts", {"name": "$run"}, {"account": "id"}),
    Call("DELETE accounts/$account"),
    Call("POST keys", {"grants": [{"scope": "bucket", "bucket": "second", "access": "read"}]}, {"key": "accessKeyId"}),
    Call("POST keys/$key/expiry", {"seconds": 9000}),
    Call("POST keys/$key/rotate", {"overlapSeconds": 60, "expires": "1d"}),
    Call("POST keys/$key/narrow", {"grants": [{"scope": "bucket", "bucket": "second", "access": "read"}]}),
    Call("POST keys/$key/state", {"enabled": False}),
    Call("DELETE keys/$key"),
    Call("POST declared-keys", {"grants": GRANTS, "credentials": DECLARED}),
    Call("POST declared-keys/check", DECLARED),
    Call("POST declared-keys/issued", {"accessKeyIds": [DECLARED["accessKeyId"]]}),
    Call("POST iam/users", {"name": "$run"}),
    Call("GET iam/users/$run"),
    Call("POST iam/users/$run/check", {"enabled": False}),
    Call("POST iam/users/$run", {"enabled": False}),
    Call("DELETE iam/users/$run"),
    Call("POST roles", {"name": "$run", "grants": GRANTS, "subjects": ["job"]}),
    Call("DELETE roles/$run"),
    Call("DELETE people/nobody"),
    Call("POST identity-imports", {"export": IDENTITIES, "dryRun": True}),
    Call("POST console-links", {}),
    # Encryption
    Call("POST encryption/confirm-backup", {}),
    Call("POST encryption", {"encryptNewObjects": False}),
    *(Call(f"POST encryption/{action}", {}) for action in ["export-master-keys", "rewrap-master-keys", "rotate-master-key"]),
    Call("DELETE master-keys/0"),
    Call("POST kms-keys", {"name": "$run"}),
    *(Call(f"POST kms-keys/$run/{action}", {}) for action in ["disable", "enable", "rotate"]),
    # A bucket's settings
    *(Call(f"GET buckets/$bucket/{part}") for part in ["acl", "applied-fields", "config/cors", "config/cors/json", "limits"]),
    *(Call(f"GET buckets/$bucket/{part}") for part in ["locks", "prefixes", "public-prefixes", "rejected"]),
    Call("GET access?bucket=$bucket"),
    Call("GET public-access-block?bucket=$bucket"),
    Call("POST public-access-block?bucket=$bucket", BLOCK),
    Call("POST buckets/$bucket/check", {"versioning": True}),
    Call("POST buckets/$bucket/config/cors", CORS),
    Call("DELETE buckets/$bucket/config/cors"),
    Call("POST buckets/$bucket/applied-fields", {"field": "cors", "entry": "set"}),
    Call("POST buckets/$bucket/lifecycle-preview", {}),
    Call("POST buckets/$bucket/expire", {"uploads": True, "prefix": "unused/", "apply": True}),
    Call("POST buckets/$bucket/limits", {}),
    Call("POST buckets/$bucket/quota", {"objects": 1000}),
    Call("POST buckets/$bucket/versioning", {"enabled": True}),
    Call("GET buckets/$bucket/undo"),
    Call("POST buckets/$bucket/undo", {}),
    Call("POST buckets/$bucket/purge-kept-versions", {"prefix": "unused/", "apply": True}),
    Call("POST buckets/$bucket/rewind", {"to": "$now"}),
    Call("POST buckets/$bucket/public-prefixes", {"prefixes": ["open/"]}),
    Call("DELETE buckets/$bucket/public-prefixes"),
    Call("POST buckets/$bucket/make-private", {}),
    Call("POST domains", {"bucket": "$bucket", "domain": "$run.example.com"}),
    Call("DELETE domains/$run.example.com"),
    Call("POST declared-buckets/second", {"users": [""]}),
    Call("GET declared-buckets/second"),
    Call("GET declared-buckets"),
    # Creation and deletion
    Call("POST buckets", {"name": "$spare"}),
    Call("POST buckets/$spare/trash", {}, {"trash": "id"}),
    Call("POST trash/$trash/restore", {}),
    Call("DELETE buckets/$spare"),
    Call("POST declared-buckets", {"name": "$spare"}),
    Call("POST buckets/$spare/object-lock", {}),
    Call("POST buckets/$spare/trash", {}, {"trash": "id"}),
    Call("POST trash/$trash/purge", {}),
    # Remotes
    Call("POST remotes", {"name": "$run", "webhook": "$webhook"}),
    Call("POST remotes/source", {"backlogLimit": 100_000}),
    Call("DELETE remotes/source"),
    Call("GET remotes/source/buckets"),
    Call("POST remotes/source/left-out", {"bucket": "replica"}),
    Call("GET remotes/source/plan?bucket=$source"),
    Call("POST imports", {"remote": "source", "bucket": "$source"}, {"import": "id"}),
    Call("GET imports/$import/keys"),
    *(Call(f"POST imports/$import/{action}", {}, may_vary=True) for action in ["pass", "confirm", "accept", "switch"]),
    *(Call(f"POST imports/$import/{action}", {}, may_vary=True) for action in ["force-switch", "cancel"]),
    Call("GET buckets/$bucket/replication/failures"),
    *(Call(f"POST buckets/$bucket/replication/{action}", {}) for action in ["compare", "lock", "schedule", "send-received"]),
    Call("POST buckets/$bucket/replication/verify", {}),
    Call("POST buckets/$bucket/replication/retry", {"key": "inline"}),
    *(Call(f"POST buckets/$bucket/events/{action}", {}) for action in ["discard", "retry"]),
    # The store
    *(Call(f"POST jobs/scrub/{action}", {}) for action in ["pause", "resume", "rate"]),
    Call("POST storage-classes/GLACIER", {"layout": "replicated"}),
    Call("POST upgrade/finalize", {}),
    Call("POST audit", {}),
    Call("DELETE audit"),
    Call("POST losses/accept", {"confirm": True}),
    Call("POST zones/geneva/drain", {"server": "$volume_server"}),
    Call("POST zones/geneva/replace", {}),
    Call("POST zones/geneva/replace-missing", {}),
    Call("POST zones/geneva/give-up-volumes", {"volumes": [1], "dryRun": True}),
    Call("POST catalog/promote", {"database": 0}),
    Call("POST catalog/reviewed", {"database": 0, "generation": "$generation"}),
    Call("POST backup", {"directory": "unused"}),
    *(Call(f"{method} {name}") for name in ["backup", "migration"] for method in ["GET", "DELETE"]),
    Call("DELETE backup/schedule"),
    Call("POST backup/restore", {"directory": "unused"}),
    Call("GET backup/restore"),
    Call("POST encryption/record-export", {"id": "unused"}),
    Call("POST migration", {"configuration": "unused"}),
    Call("POST migration/finish", {}),
]

# The operations that have no call, with the reason.
UNCHECKED = {"noteRestored": "it needs a restore, so test_restore_in_outage.py checks it"}

# The job has an instance for each database. That of the unavailable one waits, and the others are unaffected.
WAITS = "waits"
# It serves the whole store, and uses no additional database.
UNAFFECTED = "unaffected"
# It serves the whole store. It continues with the work that does not need that database, and may report an error for the rest.
SKIPS = "skips"

JOBS = {
    WAITS: """attestation audit catalog-failover catalog-heartbeat catalog-housekeeping catalog-probes compaction conversion
        corruption-reports deletion delivery discard fault-watch heartbeat identity-check incarnations job-control late-copies
        lifecycle losses orphans parts previews quarantine recovery repair repair-pace scrub seals storage-classes survey trash
        volume-index wal-switch write-probe""",
    UNAFFECTED: """backup-schedule certificates console-sessions console-traffic history history-pruning metering rate-limits
        trace vault-check""",
    SKIPS: "bucket-names bucket-sizes import server-access-logs tenant-deletion undo",
}
