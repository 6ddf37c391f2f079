//! Tenants, accounts, access keys, buckets and bucket usage.

use bytes::Bytes;

use crate::codec::{
    Field, Problem, Record, fields, is_default, numbered, read_added, record, transparent, validated, write_added,
};
use crate::ids::BucketId;
use crate::object::{AccountId, BucketName, TenantId};
use crate::records::lock::{DefaultRetention, LockConfiguration, RetentionMode, RetentionPeriod};
use crate::records::{KeptSize, Size};
use crate::time::{CatalogTime, Now};

/// A tenant's name: 1 to 253 characters of `a-z`, `0-9`, `-` and `.`, starting and ending with a letter or digit, so that it can
/// be part of a host name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantName(Box<str>);

/// An invalid [`TenantName`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "a tenant name must have 1 to 253 characters of a-z, 0-9, '-' and '.', and start and end with a letter or digit; got {0:?}"
)]
pub struct InvalidTenantName(pub String);

impl TenantName {
    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::str::FromStr for TenantName {
    type Err = InvalidTenantName;

    fn from_str(text: &str) -> Result<Self, InvalidTenantName> {
        let alphanumeric = |byte: Option<&u8>| byte.is_some_and(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
        let bytes = text.as_bytes();
        let valid = bytes.len() <= 253
            && bytes.iter().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'.'))
            && alphanumeric(bytes.first())
            && alphanumeric(bytes.last());
        if valid { Ok(Self(text.into())) } else { Err(InvalidTenantName(text.to_owned())) }
    }
}

impl std::fmt::Display for TenantName {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// A tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantRecord {
    /// Its name.
    pub name: TenantName,
    /// An external identity, such as a namespace's UID. A successor with the same name and another UID inherits nothing.
    pub uid: Option<String>,
    /// When it was created.
    pub created: Now,
    /// The limit on its number of buckets, if any.
    pub buckets_max: Option<u64>,
}

/// An account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountRecord {
    /// Its tenant.
    pub tenant: TenantId,
    /// Its display name.
    pub name: String,
    /// When it was created.
    pub created: Now,
}

/// What a grant applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrantScope {
    /// Every tenant, and the administration of the store.
    Store,
    /// Every current and future bucket of the key's tenant.
    Tenant,
    /// This bucket, but not a later one with the same name.
    Bucket(BucketId),
}

/// What a grant allows. Each level includes the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// Read objects, versions and listings.
    Read,
    /// Also write and delete objects, and use multipart uploads.
    Write,
    /// Also create, configure and delete buckets.
    Administer,
}

numbered!(Access, "an access right" { 1 => Read, 2 => Write, 3 => Administer });

/// A permission of an access key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// What it applies to.
    pub scope: GrantScope,
    /// What it allows.
    pub access: Access,
}

numbered!(GrantScope, "a grant's scope" { 0 => Store, 1 => Tenant, 2 => Bucket(bucket) });

/// Whether a bucket keeps versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Versioning {
    /// Versioning was never enabled.
    #[default]
    Unversioned,
    /// Every write creates a version.
    Enabled,
    /// Versioning was enabled before. Writes now replace the `null` version.
    Suspended,
}

numbered!(Versioning, "the versioning" { 0 => Unversioned, 1 => Enabled, 2 => Suspended });

/// A bucket's limits, where `None` means unlimited. Existing objects stay and can be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Quota {
    /// [`UsageRecord::objects`].
    pub objects: Option<u64>,
    /// [`UsageRecord::total_bytes`].
    pub bytes: Option<u64>,
}

/// The Block Public Access settings of a bucket, a tenant or the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "AWS's four independent settings")]
pub struct PublicAccessBlock {
    /// Rejects new public ACLs.
    pub block_public_acls: bool,
    /// Ignores existing public ACLs.
    pub ignore_public_acls: bool,
    /// Rejects new public policies.
    pub block_public_policy: bool,
    /// Restricts existing public policies to the owner's account.
    pub restrict_public_buckets: bool,
}

impl PublicAccessBlock {
    /// Blocks all public access. Buckets of store format 1 were created with it.
    pub const ALL: Self =
        Self { block_public_acls: true, ignore_public_acls: true, block_public_policy: true, restrict_public_buckets: true };
}

/// A bucket's ownership controls (AWS, "Controlling ownership of objects"). They take effect only in an
/// [`OwnershipRecord`](super::OwnershipRecord).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ObjectOwnership {
    /// The controls were deleted.
    Undefined,
    /// The bucket's owner owns all objects and ACLs are disabled. This is the default.
    #[default]
    BucketOwnerEnforced,
    /// The bucket's owner owns an object if the writer grants it full control.
    BucketOwnerPreferred,
    /// The writer owns the object.
    ObjectWriter,
}

numbered!(ObjectOwnership, "the ownership of objects" {
    0 => Undefined, 1 => BucketOwnerEnforced, 2 => BucketOwnerPreferred, 3 => ObjectWriter,
});

/// The original identity of a bucket in the trash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trashed {
    /// Its original tenant.
    pub tenant: TenantId,
    /// Its original name.
    pub name: BucketName,
    /// When it was deleted.
    pub since: Now,
    /// Whether its trash period has ended. Its contents are then being purged, and it cannot be restored.
    pub is_over: bool,
}

/// The bucket configuration that limits its tenant's right to restore it from the trash (M6). Store administrators ignore it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct TrashRecord {
    /// Whether a store administrator has deleted the bucket.
    pub is_withheld: bool,
    /// When the bucket will have been out of the trash for as long as it was in it. If it is deleted again before then, the
    /// remaining time is subtracted from the period in which its tenant can restore it.
    pub settled: CatalogTime,
}

/// The retention that applied when a bucket was deleted. It fixes the bucket's deadline in the trash for every gateway (M6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrashPeriodRecord {
    /// The time of that deletion. An older release leaves the record in place when it restores the bucket.
    pub since: CatalogTime,
    /// The retention, in milliseconds.
    pub period_ms: u64,
}

impl TrashPeriodRecord {
    /// The record of a stay that began at `since`.
    #[must_use]
    pub fn new(since: Now, period: std::time::Duration) -> Self {
        Self { since: since.catalog, period_ms: u64::try_from(period.as_millis()).unwrap_or(u64::MAX) }
    }
}

/// A bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketRecord {
    /// Its name.
    pub name: BucketName,
    /// Its tenant.
    pub tenant: TenantId,
    /// The owner of the bucket and of every version in it.
    pub owner: AccountId,
    /// When it was created.
    pub created: Now,
    /// Whether it keeps versions.
    pub versioning: Versioning,
    /// Its Object Lock configuration, if enabled.
    pub lock: Option<LockConfiguration>,
    /// `None` if the configuration was deleted.
    pub public_access_block: Option<PublicAccessBlock>,
    /// Its ownership controls.
    pub object_ownership: ObjectOwnership,
    /// Its quota.
    pub quota: Quota,
    /// Set while the bucket is in the trash ([`TenantId::TRASH`]).
    pub trashed: Option<Trashed>,
    /// Increases with every change of the bucket's settings (R3).
    pub revision: u64,
}

/// A bucket's usage, updated in the same batch as the change that it counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct UsageRecord {
    /// Current versions that are not delete markers: what ListObjects shows.
    pub objects: u64,
    /// Their bytes.
    pub object_bytes: u64,
    /// All other versions that are not delete markers.
    pub noncurrent_versions: u64,
    /// Their bytes.
    pub noncurrent_bytes: u64,
    /// Delete markers, current or not.
    pub delete_markers: u64,
    /// Open uploads.
    pub uploads: u64,
    /// Parts of open uploads, and of aborted ones until they are reaped.
    pub parts: u64,
    /// Their bytes.
    pub part_bytes: u64,
    /// The bytes of the keys and the [`Size::attributes`] of all versions, delete markers and uploads. Commits maintain the count
    /// from store format 4 on. Removing an older row subtracts bytes that were never added, so the count is a lower bound.
    pub text_bytes: u64,
    /// The kept versions, which count towards no quota or bill (V1).
    pub kept: KeptSize,
}

impl UsageRecord {
    /// What the bucket holds.
    #[must_use]
    pub fn size(&self) -> Size {
        let rows = self.objects + self.noncurrent_versions + self.delete_markers + self.uploads + self.parts;
        Size { data: self.total_bytes(), metadata: rows * Size::ROW_BYTES + self.text_bytes }
    }

    /// Whether the bucket has a version or a delete marker that clients can list.
    #[must_use]
    pub fn has_versions(&self) -> bool {
        self.objects > 0 || self.noncurrent_versions > 0 || self.delete_markers > 0
    }

    /// All bytes that count towards the bucket's quota.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.object_bytes.saturating_add(self.noncurrent_bytes).saturating_add(self.part_bytes)
    }
}

/// Format 4 added `text_bytes`, and format 6 `kept`. The last fields are omitted while they are zero (U1).
impl Field for UsageRecord {
    fn write(&self, out: &mut Vec<u8>) {
        let Self { objects, object_bytes, noncurrent_versions, noncurrent_bytes, delete_markers, uploads, parts, .. } = *self;
        for count in
            [objects, object_bytes, noncurrent_versions, noncurrent_bytes, delete_markers, uploads, parts, self.part_bytes]
        {
            count.write(out);
        }
        if self.text_bytes != 0 || !is_default(&self.kept) {
            self.text_bytes.write(out);
            write_added(&self.kept, out);
        }
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        let mut usage = Self {
            objects: Field::read(from)?,
            object_bytes: Field::read(from)?,
            noncurrent_versions: Field::read(from)?,
            noncurrent_bytes: Field::read(from)?,
            delete_markers: Field::read(from)?,
            uploads: Field::read(from)?,
            parts: Field::read(from)?,
            part_bytes: Field::read(from)?,
            ..Self::default()
        };
        if !from.is_empty() {
            usage.text_bytes = Field::read(from)?;
            usage.kept = read_added(from)?;
            if usage.text_bytes == 0 && is_default(&usage.kept) {
                return Err(Problem::Long);
            }
        }
        Ok(usage)
    }
}

impl Record for TenantRecord {
    const NAME: &'static str = "tenant";
    const FORMAT: u8 = 2;

    /// Format 1 has no bucket limit.
    fn format(&self) -> u8 {
        if self.buckets_max.is_some() { 2 } else { 1 }
    }

    fn write_fields(&self, out: &mut Vec<u8>) {
        let Self { name, uid, created, buckets_max } = self;
        name.write(out);
        uid.write(out);
        created.write(out);
        if let Some(buckets_max) = buckets_max {
            buckets_max.write(out);
        }
    }

    fn read_fields(format: u8, from: &mut Bytes) -> Result<Self, Problem> {
        let name = Field::read(from)?;
        let uid = Field::read(from)?;
        let created = Field::read(from)?;
        let buckets_max = match format {
            1 => None,
            2 => Some(Field::read(from)?),
            other => return Err(Problem::Format(other)),
        };
        Ok(Self { name, uid, created, buckets_max })
    }
}

impl Record for BucketRecord {
    const NAME: &'static str = "bucket";
    const FORMAT: u8 = 2;

    /// Format 1 has no quota and no trash. It can encode a lock, but gateways that know only format 1 do not enforce it, so they
    /// must reject a locked bucket.
    fn format(&self) -> u8 {
        if self.lock.is_some() || self.quota != Quota::default() || self.trashed.is_some() { 2 } else { 1 }
    }

    fn write_fields(&self, out: &mut Vec<u8>) {
        let Self {
            name,
            tenant,
            owner,
            created,
            versioning,
            lock,
            public_access_block,
            object_ownership,
            quota,
            trashed,
            revision,
        } = self;
        name.write(out);
        tenant.write(out);
        owner.write(out);
        created.write(out);
        versioning.write(out);
        lock.write(out);
        if self.format() == 2 {
            quota.write(out);
            trashed.write(out);
        }
        public_access_block.write(out);
        object_ownership.write(out);
        revision.write(out);
    }

    fn read_fields(format: u8, from: &mut Bytes) -> Result<Self, Problem> {
        let name = Field::read(from)?;
        let tenant = Field::read(from)?;
        let owner = Field::read(from)?;
        let created = Field::read(from)?;
        let versioning = Field::read(from)?;
        let (lock, quota, trashed) = match format {
            1 => {
                // The outer option says whether Object Lock is enabled. The inner one holds the default retention in days.
                let stored: Option<Option<(RetentionMode, u32)>> = Field::read(from)?;
                let in_days = |(mode, days)| DefaultRetention { mode, period: RetentionPeriod::Days(days) };
                let lock = stored.map(|retention| LockConfiguration { default_retention: retention.map(in_days) });
                (lock, Quota::default(), None)
            }
            2 => (Field::read(from)?, Field::read(from)?, Field::read(from)?),
            other => return Err(Problem::Format(other)),
        };
        let public_access_block = Field::read(from)?;
        let object_ownership = Field::read(from)?;
        let revision = Field::read(from)?;
        let record = Self {
            name,
            tenant,
            owner,
            created,
            versioning,
            lock,
            public_access_block,
            object_ownership,
            quota,
            trashed,
            revision,
        };
        // Reject a non-canonical encoding.
        if format == 1 || record.format() == format { Ok(record) } else { Err(Problem::Value("the format")) }
    }
}

transparent!(TenantId, AccountId, BucketId);
validated!(BucketName, "a bucket's name");
validated!(TenantName, "a tenant's name");

fields!(Grant { scope, access });
fields!(AccountRecord { tenant, name, created });
fields!(Quota { objects, bytes });
fields!(TrashRecord { is_withheld, settled });
record!(TrashRecord, "terms of the trash");
fields!(TrashPeriodRecord { since, period_ms });
record!(TrashPeriodRecord, "period in the trash");
fields!(Trashed { tenant, name, since, is_over });
fields!(PublicAccessBlock { block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets });
record!(AccountRecord, "account");
record!(UsageRecord, "usage");
