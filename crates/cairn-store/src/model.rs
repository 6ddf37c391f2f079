//! The store's requests, responses and errors, and the keys and frames of encrypted bodies. It imports no other module of the
//! store. [`crate::api`] and [`crate::encryption`] export its types.

mod alias;
mod body;
mod buckets;
mod content;
mod credentials;
pub(crate) mod data_key;
mod error;
pub(crate) mod frames;
mod multipart;
mod objects;

pub use alias::alias_bucket_id;
pub use body::{BodyEncryption, BodyFailed, Digests, ObjectBody, ObjectBodyExt};
pub use buckets::{Bucket, CreateBucket};
pub use cairn_catalog::{
    BucketSetting, ChangeStoreSetting, ChangeVersion, Changed, DeleteTarget, DeleteVersion, Deleted, ExpectedVersion, FoundPart,
    FoundUpload, FoundUploadPart, ListBuckets, ListEntry, ListObjects, ListParts, ListPosition, ListScope, ListUploads,
    ListVersions, ListedObject, ListedRow, ListedVersion, ObjectPage, Page, SettingCondition, SourceVersion, UploadName,
    UploadPage, UploadPosition, UploadState, VersionPage, VersionPosition, Written,
};
pub use cairn_catalog::{Party, Submitter};
pub use cairn_types::WriteCondition;
pub use cairn_types::records::{
    Access, BucketConfig, BucketConfigChange, BucketTagsRecord, CorsMethod, CorsRecord, CorsRule, DefaultRetention, Event, Grant,
    GrantScope, Kind, LegalHold, LockConfiguration, LockRefusal, ObjectLock, ObjectOwnership, PublicAccessBlock, Quota,
    Retention, RetentionMode, RetentionPeriod, StorageClass, Tags, UploadAttributes, VersionChange, Versioning,
};
pub(crate) use content::range_error;
pub use content::{EncryptedContent, ObjectContent, ObjectReader, OpenObject};
pub use credentials::{AccessKey, EndedKey, KeyLookup, LastUse, NewSession, SecretAccessKey, TemporaryCredentials, TokenRefusal};
pub use error::{KeyRefusal, StoreError, StoreResult};
pub use multipart::{CompleteUpload, CopyPart, CreateUpload, UploadPart};
pub use objects::{CopyObject, ExpectedRange, FoundParts, GetObject, ObjectHead, ObjectPart, ObjectParts, PutObject};
