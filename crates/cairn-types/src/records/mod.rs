//! The catalog's records and their binary encodings ([`crate::codec`]).

mod access;
mod access_key;
mod blob;
mod bucket_settings;
mod changes;
mod directory;
mod disabled;
mod encryption;
mod ended_keys;
mod entity;
mod history;
mod import;
mod jobs;
mod kept;
mod kinds;
mod layout;
mod lifecycle;
mod limits;
mod lock;
mod logging;
mod manifest;
mod metering;
mod public_names;
mod remote;
mod replication;
mod storage_class;
mod upload;
mod user_names;
mod version;
mod website;

pub use access::{
    AclGrant, AclRecord, Grantee, OwnershipRecord, Permission, PolicyBinding, PolicyRecord, PublicPrefixesRecord,
    UploadHeadersRecord,
};
pub use access_key::{AccessKeyRecord, KeyDetails, KeyIssuer, KeyOrigin, KeyOwner, KeyScopeRecord, RoleRecord};
pub use blob::{
    BlobRecord, ChunkRecord, LeaseRecord, PendingDeletion, RebuildCursor, Replica, SessionRecord, ZoneRecord, ZoneSet,
};
pub use bucket_settings::{BucketTagsRecord, CorsMethod, CorsRecord, CorsRule, Tags};
pub use changes::{
    ChangeRecord, ChangedVersion, Coverage, Event, NotificationRecord, NotificationRule, Purpose, QueueChecks, QueueRecord,
    QueueState, RejectionRecord, ReplicaSample, Requester, SubscribersRecord, Subscription, Verification,
};
pub use directory::{
    Access, AccountRecord, BucketRecord, Grant, GrantScope, InvalidTenantName, ObjectOwnership, PublicAccessBlock, Quota,
    TenantName, TenantRecord, TrashPeriodRecord, TrashRecord, Trashed, UsageRecord, Versioning,
};
pub use disabled::{AccelerationRecord, MfaDeleteRecord};
pub use encryption::{
    DefaultEncryption, ENCRYPTED_FRAME_DATA_LENGTH, ENCRYPTED_FRAME_TAG_LENGTH, EncryptionMode, EncryptionRecord, KeyRecord,
    KeyVersion, MasterKeyRecord, ObjectEncryptionRecord, Salt, StoreEncryptionRecord, encrypted_frame_count, encrypted_length,
};
pub use ended_keys::{DisabledUserRecord, KeyEndRecord, RootKeysRecord, ScriptedKeyRecord};
pub use entity::{EntityId, EntityKind, EntityRecord, PeopleRecordedRecord, PersonRecord, PolicyDocument, SignOnDeadlineRecord};
pub use history::{Caller, DroppedRecord, Effect, HistoryEntry, HistoryRecord};
pub use import::{ImportCounts, ImportPass, ImportPhase, ImportProgress, ImportRecord, ImportSurvey, ImportedKeyRecord};
pub use jobs::{JobRateRecord, PausedJobRecord};
pub use kept::{KeptGapRecord, KeptSize, UndoRecord};
pub use kinds::{
    AttributeChange, BucketConfig, BucketConfigChange, ExtendedAttributes, Kind, KindChange, KindMap, OfBucket, OfStore,
    OfVersion, Registered,
};
pub use layout::{BlobContent, Layout};
pub use lifecycle::{
    FilterForm, KeyScan, LifecycleCounts, LifecycleCursor, LifecycleFilter, LifecyclePass, LifecycleProgress, LifecycleRecord,
    LifecycleRule, NoncurrentSchedule, Schedule,
};
pub use limits::{
    MetadataQuotaRecord, RateLimitRecord, RetiredNameRecord, RetiredTokenRecord, Size, Suspension, TenantLimitsRecord,
    Termination,
};
pub use lock::{
    DefaultRetention, LegalHold, LockConfiguration, LockRefusal, ObjectLock, Retention, RetentionMode, RetentionPeriod,
    VersionChange,
};
pub use logging::{LogKeyFormat, LoggingRecord};
pub use manifest::{AppliedFieldsRecord, DeclaredBucketRecord, DeclaredKeyRecord};
pub use metering::{ByClass, Hour, Meter, MeterRecord, OtherBytes, Resolution, SizeSample, Traffic};
pub use public_names::{DomainRecord, PublicBlockRecord};
pub use remote::{RemoteGrant, RemoteRecord, RemoteService, SealedSecret};
pub use replication::{Candidate, ReplicaRecord, ReplicationRecord, ReplicationRule, ReplicationStatus};
pub use storage_class::StorageClassRecord;
pub use upload::{
    AbandonedRecord, CompletedRecord, ManifestRecord, PartRecord, PartRun, PartSpan, UploadAttributes, UploadRecord,
};
pub use user_names::{ReleasedNamesRecord, UserNamesRecord};
pub use version::{
    Body, Extent, InlineId, ManifestId, MarkerRecord, StorageClass, VersionDetails, VersionRecord, VersionRow, VersionSummary,
};
pub use website::{Protocol, Redirect, RoutingRule, Site, WebsiteRecord};

#[cfg(test)]
mod tests;
