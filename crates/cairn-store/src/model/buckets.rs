//! Buckets as requests use them.

use cairn_catalog::FoundBucket;
use cairn_types::records::{
    BucketConfig, BucketConfigChange, ImportRecord, LockConfiguration, ObjectOwnership, PublicAccessBlock, Quota, Tags,
    Versioning,
};
use cairn_types::{AccountId, BucketId, BucketName, TenantId, VersionId};

/// A bucket with its settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    /// The bucket's id, which is never reused.
    pub id: BucketId,
    /// The tenant, within which the name is unique.
    pub tenant: TenantId,
    /// The bucket's name.
    pub name: BucketName,
    /// The account that owns the bucket, and every object in it whose ACL names no other owner.
    pub owner: AccountId,
    /// The owner's display name.
    pub owner_name: Box<str>,
    /// The creation time, in milliseconds since 1970.
    pub created_ms: u64,
    /// The versioning state.
    pub versioning: Versioning,
    /// Its configuration: CORS, tags and every other registered kind. The bucket listing of a sharded store may leave it empty.
    pub config: BucketConfig,
    /// The Block Public Access settings; `None` if they were deleted.
    pub public_access_block: Option<PublicAccessBlock>,
    /// The Object Ownership setting of store format 1. It never enables ACLs; only the record in `config` does.
    pub object_ownership: ObjectOwnership,
    /// The Object Lock configuration; `None` if it is disabled.
    pub lock: Option<LockConfiguration>,
    /// The quota.
    pub quota: Quota,
    /// Rises with every change of a setting (R4).
    pub revision: u64,
}

impl Bucket {
    /// Whether a version of this bucket can have this id. Only an imported bucket can have foreign ids.
    #[must_use]
    pub fn accepts(&self, id: VersionId) -> bool {
        !matches!(id, VersionId::Foreign(_)) || self.is_imported()
    }

    /// Whether an import created the bucket. An import record that cannot be decoded counts too.
    #[must_use]
    pub fn is_imported(&self) -> bool {
        !matches!(self.config.get::<ImportRecord>(), Ok(None))
    }
}

impl From<FoundBucket> for Bucket {
    fn from(FoundBucket { id, record, config, owner_name }: FoundBucket) -> Self {
        Self {
            id,
            tenant: record.tenant,
            name: record.name,
            owner: record.owner,
            owner_name: owner_name.into(),
            created_ms: record.created.wall.0,
            versioning: record.versioning,
            config,
            public_access_block: record.public_access_block,
            object_ownership: record.object_ownership,
            lock: record.lock,
            quota: record.quota,
            revision: record.revision,
        }
    }
}

/// See [`crate::api::ObjectStore::create_bucket`].
#[derive(Debug, Clone)]
pub struct CreateBucket {
    /// The tenant, within which the name is unique.
    pub tenant: TenantId,
    /// The bucket's name.
    pub name: BucketName,
    /// The owning account.
    pub owner: AccountId,
    /// The initial tags.
    pub tags: Tags,
    /// Other initial configuration, such as an ACL. It is written in the same commit.
    pub config: Vec<BucketConfigChange>,
    /// The initial Object Ownership setting.
    pub object_ownership: ObjectOwnership,
    /// The initial Object Lock configuration, which also enables versioning.
    pub lock: Option<LockConfiguration>,
}
