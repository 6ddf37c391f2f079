//! The schemas of request documents, with the names from the S3 API reference.

use super::schema::{Content, Schema};

const fn word(name: &'static str) -> Schema {
    Schema::new(name, Content::Word)
}

const fn unquoted(name: &'static str) -> Schema {
    word(name).unquoted()
}

const fn exact(name: &'static str) -> Schema {
    Schema::new(name, Content::Exact)
}

const fn group(name: &'static str, children: &'static [Schema]) -> Schema {
    Schema::new(name, Content::Elements(children))
}

const fn unchecked(name: &'static str) -> Schema {
    Schema::new(name, Content::Unchecked)
}

const TAG: Schema = group("Tag", &[exact("Key"), exact("Value")]);

const DATE: Schema = Schema::new("Date", Content::Date);
const PREFIX: Schema = exact("Prefix").restriction();
const LARGER: Schema = unquoted("ObjectSizeGreaterThan").restriction();
const SMALLER: Schema = unquoted("ObjectSizeLessThan").restriction();
const NEWER: Schema = unquoted("NewerNoncurrentVersions").restriction();
const AND: Schema = group("And", &[PREFIX, TAG.restriction().repeated().json("Tags"), LARGER, SMALLER]).restriction();

const LIFECYCLE_RULE: &[Schema] = &[
    exact("ID"),
    word("Status"),
    group("Filter", &[PREFIX, TAG.restriction(), LARGER, SMALLER, AND]).restriction(),
    PREFIX,
    group("Expiration", &[unquoted("Days"), DATE, unquoted("ExpiredObjectDeleteMarker")]),
    group("Transition", &[unquoted("Days"), DATE, word("StorageClass")]).repeated().json("Transitions"),
    group("NoncurrentVersionExpiration", &[unquoted("NoncurrentDays"), NEWER]),
    group("NoncurrentVersionTransition", &[unquoted("NoncurrentDays"), NEWER, word("StorageClass")])
        .repeated()
        .json("NoncurrentVersionTransitions"),
    group("AbortIncompleteMultipartUpload", &[unquoted("DaysAfterInitiation")]),
];

/// The body of `PutBucketLifecycleConfiguration`.
pub const LIFECYCLE: Schema = group("LifecycleConfiguration", &[group("Rule", LIFECYCLE_RULE).repeated().json("Rules")]);

const CORS_RULE: &[Schema] = &[
    exact("ID"),
    word("AllowedOrigin").repeated().json("AllowedOrigins"),
    word("AllowedMethod").repeated().json("AllowedMethods"),
    word("AllowedHeader").repeated().json("AllowedHeaders"),
    word("ExposeHeader").repeated().json("ExposeHeaders"),
    unquoted("MaxAgeSeconds"),
];

/// The body of `PutBucketCors`.
pub const CORS: Schema = group("CORSConfiguration", &[group("CORSRule", CORS_RULE).repeated().json("CORSRules")]);

const ROUTING_RULE: &[Schema] = &[
    group("Condition", &[exact("KeyPrefixEquals").restriction(), word("HttpErrorCodeReturnedEquals").restriction()])
        .restriction(),
    group(
        "Redirect",
        &[word("Protocol"), word("HostName"), exact("ReplaceKeyPrefixWith"), exact("ReplaceKeyWith"), word("HttpRedirectCode")],
    ),
];

/// The body of `PutBucketWebsite`.
pub const WEBSITE: Schema = group(
    "WebsiteConfiguration",
    &[
        group("IndexDocument", &[exact("Suffix")]),
        group("ErrorDocument", &[exact("Key")]),
        group("RoutingRules", &[group("RoutingRule", ROUTING_RULE).repeated()]),
        group("RedirectAllRequestsTo", &[word("HostName"), word("Protocol")]),
    ],
);

const ENCRYPTION_RULE: &[Schema] = &[
    group("ApplyServerSideEncryptionByDefault", &[word("SSEAlgorithm"), word("KMSMasterKeyID").restriction()]),
    unquoted("BucketKeyEnabled"),
    group("BlockedEncryptionTypes", &[word("EncryptionType").repeated()]),
];

/// The body of `PutBucketEncryption`.
pub const ENCRYPTION: Schema =
    group("ServerSideEncryptionConfiguration", &[group("Rule", ENCRYPTION_RULE).repeated().json("Rules")]);

/// The body of `PutBucketOwnershipControls`.
pub const OWNERSHIP: Schema = group("OwnershipControls", &[group("Rule", &[word("ObjectOwnership")]).repeated().json("Rules")]);

/// The body of `PutPublicAccessBlock`.
pub const PUBLIC_ACCESS_BLOCK: Schema = group(
    "PublicAccessBlockConfiguration",
    &[word("BlockPublicAcls"), word("IgnorePublicAcls"), word("BlockPublicPolicy"), word("RestrictPublicBuckets")],
);

/// The body of `PutBucketVersioning`. MinIO's SDKs send the last three elements.
pub const VERSIONING: Schema = group(
    "VersioningConfiguration",
    &[
        word("Status"),
        word("MfaDelete"),
        unchecked("MFADelete"),
        unchecked("ExcludedPrefixes").repeated(),
        unchecked("ExcludeFolders"),
    ],
);

/// The body of `PutBucketTagging` and `PutObjectTagging`.
pub const TAGGING: Schema = group("Tagging", &[group("TagSet", &[TAG.repeated()])]);

const DEFAULT_RETENTION: Schema =
    group("DefaultRetention", &[word("Mode"), unquoted("Days"), unquoted("Years"), unchecked("DefaultEventHold")]);

/// The body of `PutObjectLockConfiguration`.
pub const OBJECT_LOCK: Schema =
    group("ObjectLockConfiguration", &[word("ObjectLockEnabled"), group("Rule", &[DEFAULT_RETENTION])]);

/// The body of `PutObjectRetention`.
pub const RETENTION: Schema =
    group("Retention", &[word("Mode"), word("RetainUntilDate"), unchecked("EventHold"), unchecked("EventHoldDuration")]);

/// The body of `PutObjectLegalHold`.
pub const LEGAL_HOLD: Schema = group("LegalHold", &[word("Status")]);

const DELETED_OBJECT: &[Schema] = &[exact("Key"), word("VersionId"), word("ETag"), word("LastModifiedTime"), word("Size")];

/// The body of `DeleteObjects`.
pub const DELETE: Schema = group("Delete", &[group("Object", DELETED_OBJECT).repeated(), word("Quiet")]);

const EVENTS: Schema = word("Event").repeated().json("Events");
const KEY_RULE: Schema = group("FilterRule", &[word("Name"), exact("Value")]).repeated().json("FilterRules");
const KEY_FILTER: Schema = group("Filter", &[group("S3Key", &[KEY_RULE]).json("Key").restriction()]).restriction();

/// The body of `PutBucketNotificationConfiguration`.
pub const NOTIFICATION: Schema = group(
    "NotificationConfiguration",
    &[
        group("QueueConfiguration", &[exact("Id"), word("Queue").json("QueueArn"), EVENTS, KEY_FILTER])
            .repeated()
            .json("QueueConfigurations"),
        group("TopicConfiguration", &[exact("Id"), word("Topic").json("TopicArn"), EVENTS, KEY_FILTER])
            .repeated()
            .json("TopicConfigurations"),
        group("CloudFunctionConfiguration", &[exact("Id"), word("CloudFunction").json("LambdaFunctionArn"), EVENTS, KEY_FILTER])
            .repeated()
            .json("LambdaFunctionConfigurations"),
        unchecked("EventBridgeConfiguration"),
    ],
);

const LOG_KEY_FORMAT: &[Schema] = &[group("SimplePrefix", &[]), group("PartitionedPrefix", &[word("PartitionDateSource")])];
const LOGGING_ENABLED: &[Schema] = &[
    word("TargetBucket"),
    exact("TargetPrefix").restriction(),
    group("TargetObjectKeyFormat", LOG_KEY_FORMAT),
    unchecked("TargetGrants"),
];

/// The body of `PutBucketLogging`.
pub const LOGGING: Schema = group("BucketLoggingStatus", &[group("LoggingEnabled", LOGGING_ENABLED).restriction()]);

const STATUS: &[Schema] = &[word("Status")];
const DESTINATION: &[Schema] = &[
    word("Bucket"),
    word("StorageClass"),
    group("EncryptionConfiguration", &[word("ReplicaKmsKeyID").restriction()]),
    unchecked("Account"),
    unchecked("AccessControlTranslation"),
    unchecked("ReplicationTime"),
    unchecked("Metrics"),
];
const PREFIX_AND_TAGS: Schema = group("And", &[PREFIX, TAG.restriction().repeated().json("Tags")]).restriction();
const REPLICATION_RULE: &[Schema] = &[
    exact("ID"),
    unquoted("Priority"),
    word("Status"),
    group("Filter", &[PREFIX, TAG.restriction(), PREFIX_AND_TAGS]).restriction(),
    PREFIX,
    group("DeleteMarkerReplication", STATUS),
    group("DeleteReplication", STATUS),
    group("ExistingObjectReplication", STATUS),
    group("SourceSelectionCriteria", &[group("SseKmsEncryptedObjects", STATUS), group("ReplicaModifications", STATUS)]),
    group("Destination", DESTINATION),
];

/// The body of `PutBucketReplication`.
pub const REPLICATION: Schema =
    group("ReplicationConfiguration", &[word("Role"), group("Rule", REPLICATION_RULE).repeated().json("Rules")]);
