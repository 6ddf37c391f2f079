//! Records that are stored by kind: bucket configuration, the extended attributes of an object version, and store settings.
//!
//! The catalog, the store, its cache, sharding and migration handle these records as opaque bytes under a kind number. A new kind
//! therefore needs only its record type and one line in the `register!` list below.

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::access::{AclRecord, OwnershipRecord, PolicyRecord, PublicPrefixesRecord};
use super::{AccelerationRecord, AppliedFieldsRecord, DeclaredBucketRecord, DeclaredKeyRecord, MfaDeleteRecord};
use super::{BucketTagsRecord, CorsRecord, ReleasedNamesRecord, UploadHeadersRecord};
use super::{DisabledUserRecord, KeyEndRecord, RootKeysRecord, ScriptedKeyRecord};
use super::{DomainRecord, LoggingRecord, PublicBlockRecord, WebsiteRecord};
use super::{EncryptionRecord, KeyRecord, MasterKeyRecord, ObjectEncryptionRecord, StoreEncryptionRecord};
use super::{ImportRecord, JobRateRecord, LifecycleRecord, PausedJobRecord, RemoteRecord, StorageClassRecord};
use super::{MetadataQuotaRecord, PeopleRecordedRecord, PersonRecord, RetiredTokenRecord, TrashPeriodRecord, TrashRecord};
use super::{NotificationRecord, RateLimitRecord, ReplicaRecord, ReplicationRecord, TenantLimitsRecord};
use super::{RetiredNameRecord, SignOnDeadlineRecord, UndoRecord};
use crate::StoreFormat;
use crate::codec::{DecodeError, Field, Problem, Record};

/// Registers the kinds of one scope: number, record type, name in error messages, and the first store format if the previous
/// release lacks it.
macro_rules! register {
    ($scope:ty; $($number:literal => $type:ident, $name:literal $(, $since:ident)?;)*) => {
        $(impl Registered<$scope> for $type {
            const KIND: Kind = Kind { number: $number, name: $name, since: [$(StoreFormat::$since,)? StoreFormat::OLDEST][0] };
        })*
        const _: () = {
            #[allow(dead_code, reason = "makes the compiler reject a duplicate number")]
            #[allow(clippy::enum_variant_names, reason = "the variants are named after the record types")]
            enum Unique { $($type = $number),* }
        };
    };
}

// The numbers are stored and never change. 255 is reserved for tests. A gateway ignores kinds that it does not know, so a kind
// that is added after a release needs a new store format (U1), unless it decides nothing (ADR 90).
register! { OfBucket;
    1 => BucketTagsRecord, "bucket tagging";
    2 => CorsRecord, "CORS";
    3 => PolicyRecord, "a bucket policy";
    4 => AclRecord, "a bucket ACL";
    5 => OwnershipRecord, "enabling ACLs";
    6 => PublicPrefixesRecord, "public access";
    7 => WebsiteRecord, "a website configuration";
    8 => LifecycleRecord, "a lifecycle configuration";
    9 => EncryptionRecord, "default encryption";
    10 => ImportRecord, "an import";
    11 => NotificationRecord, "a notification configuration";
    12 => ReplicationRecord, "a replication configuration";
    13 => RateLimitRecord, "a rate limit";
    14 => MetadataQuotaRecord, "a quota for metadata";
    15 => TrashRecord, "the terms of the trash";
    16 => LoggingRecord, "server access logging";
    25 => TrashPeriodRecord, "a deadline in the trash";
    30 => MfaDeleteRecord, "MFA delete";
    31 => AccelerationRecord, "Transfer Acceleration";
    32 => AppliedFieldsRecord, "a manifest";
    33 => UndoRecord, "an undo period", V6;
}

register! { OfVersion;
    1 => AclRecord, "an object ACL";
    3 => ObjectEncryptionRecord, "server-side encryption";
    4 => UploadHeadersRecord, "a multipart upload under a policy";
    5 => ReplicaRecord, "replication";
}

register! { OfStore;
    1 => PublicBlockRecord, "blocking public access for a tenant or the service";
    2 => DomainRecord, "a custom domain";
    3 => PausedJobRecord, "pausing a job";
    4 => RemoteRecord, "a remote";
    5 => StorageClassRecord, "erasure coding";
    6 => TenantLimitsRecord, "limiting a tenant's rate or size";
    7 => JobRateRecord, "setting a job's rate";
    10 => PersonRecord, "the list of people";
    11 => PeopleRecordedRecord, "the list of people";
    12 => RetiredTokenRecord, "retiring an admin token";
    13 => ReleasedNamesRecord, "binding policies to users";
    14 => DeclaredKeyRecord, "a manifest";
    15 => DeclaredBucketRecord, "a manifest";
    20 => KeyRecord, "server-side encryption";
    21 => StoreEncryptionRecord, "server-side encryption";
    22 => MasterKeyRecord, "managing the master key";
    30 => KeyEndRecord, "recording a deleted key";
    31 => RootKeysRecord, "recording the root keys";
    32 => DisabledUserRecord, "recording a disabled user";
    33 => ScriptedKeyRecord, "recording the key of a script";
    40 => SignOnDeadlineRecord, "the expiry of people's keys";
    41 => RetiredNameRecord, "retiring a tenant's name";
}

/// The scope of bucket configuration.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct OfBucket;
/// The scope of extended attributes.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct OfVersion;
/// The scope of store settings: records that belong to the store or a tenant, stored by kind and name.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct OfStore;

/// All configuration of one bucket.
pub type BucketConfig = KindMap<OfBucket>;
/// Sets or deletes one kind of a bucket's configuration.
pub type BucketConfigChange = KindChange<OfBucket>;
/// All extended attributes of one object version.
pub type ExtendedAttributes = KindMap<OfVersion>;
/// Sets or deletes one extended attribute.
pub type AttributeChange = KindChange<OfVersion>;

/// Describes one kind of record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kind {
    /// The stored number, unique within its scope.
    pub number: u8,
    /// The name of the feature in error messages.
    pub name: &'static str,
    /// The format that a store must have before this kind is written (U1).
    pub since: StoreFormat,
}

/// A record type that has a kind in `Scope`.
pub trait Registered<Scope>: Record + Send + Sync + 'static {
    /// The kind under which the record is stored.
    const KIND: Kind;
}

/// Sets or deletes the record of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KindChange<Scope> {
    /// The kind to change.
    pub kind: Kind,
    /// The encoded record; `None` deletes it.
    pub value: Option<Bytes>,
    scope: PhantomData<Scope>,
}

impl<Scope> KindChange<Scope> {
    /// Replaces the record of `T`'s kind.
    pub fn put<T: Registered<Scope>>(record: &T) -> Self {
        Self { kind: T::KIND, value: Some(record.encode()), scope: PhantomData }
    }

    /// Deletes the record of `T`'s kind.
    #[must_use]
    pub fn delete<T: Registered<Scope>>() -> Self {
        Self { kind: T::KIND, value: None, scope: PhantomData }
    }
}

/// At most one record of each kind. A record is decoded on first use, and all clones of the map share the result.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct KindMap<Scope> {
    /// Sorted by kind number.
    entries: Vec<Arc<Entry>>,
    scope: PhantomData<Scope>,
}

struct Entry {
    number: u8,
    bytes: Bytes,
    /// Set for a record that a caller added; `None` for one that was read from the catalog.
    added_as: Option<Kind>,
    decoded: OnceLock<Result<Box<dyn Any + Send + Sync>, DecodeError>>,
    /// See [`KindMap::compiled`].
    compiled: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl<Scope> KindMap<Scope> {
    /// Builds a map from stored records. If a kind number appears twice, the later record wins.
    pub fn from_stored(records: impl IntoIterator<Item = (u8, Bytes)>) -> Self {
        let mut map = Self { entries: Vec::new(), scope: PhantomData };
        for (number, bytes) in records {
            map.set(number, Some(bytes), None);
        }
        map
    }

    /// Returns the record of `T`'s kind. A corrupt record is an error and never reads as absent, because it may restrict access.
    pub fn get<T: Registered<Scope>>(&self) -> Result<Option<&T>, DecodeError> {
        let Some(entry) = self.entries.iter().find(|entry| entry.number == T::KIND.number) else { return Ok(None) };
        let decoded = entry.decoded.get_or_init(|| Ok(Box::new(T::decode(&entry.bytes)?))).as_ref().map_err(Clone::clone)?;
        decoded.downcast_ref().map(Some).ok_or(DecodeError { record: T::NAME, problem: Problem::Value("the kind") })
    }

    /// Returns the result of `compile` on the record of `T`'s kind. It runs once, and all clones of the map share the result, so
    /// a higher crate can keep a parsed form with the cached record. Each kind has one compiled type.
    pub fn compiled<T: Registered<Scope>, C: Any + Send + Sync>(
        &self,
        compile: impl FnOnce(&T) -> C,
    ) -> Result<Option<&C>, DecodeError> {
        let entry = self.entries.iter().find(|entry| entry.number == T::KIND.number);
        let (Some(entry), Some(record)) = (entry, self.get::<T>()?) else { return Ok(None) };
        let compiled = entry.compiled.get_or_init(|| Box::new(compile(record)));
        compiled.downcast_ref().map(Some).ok_or(DecodeError { record: T::NAME, problem: Problem::Value("the kind") })
    }

    /// Applies one change.
    pub fn apply(&mut self, change: KindChange<Scope>) {
        self.set(change.kind.number, change.value, Some(change.kind));
    }

    /// Whether the map has no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The kind number of each record.
    pub fn numbers(&self) -> impl Iterator<Item = u8> {
        self.entries.iter().map(|entry| entry.number)
    }

    /// Of the kinds that were added with [`KindMap::apply`], the one that needs the newest store format.
    #[must_use]
    pub fn newest_added_kind(&self) -> Option<Kind> {
        self.entries.iter().filter_map(|entry| entry.added_as).max_by_key(|kind| kind.since)
    }

    fn set(&mut self, number: u8, bytes: Option<Bytes>, added_as: Option<Kind>) {
        self.entries.retain(|entry| entry.number != number);
        if let Some(bytes) = bytes {
            let index = self.entries.partition_point(|entry| entry.number < number);
            let entry = Entry { number, bytes, added_as, decoded: OnceLock::new(), compiled: OnceLock::new() };
            self.entries.insert(index, Arc::new(entry));
        }
    }
}

impl<Scope> Field for KindMap<Scope> {
    fn write(&self, out: &mut Vec<u8>) {
        self.entries.iter().map(|entry| (entry.number, entry.bytes.clone())).collect::<Vec<_>>().write(out);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        let records = Vec::<(u8, Bytes)>::read(from)?;
        // A map has exactly one encoding.
        if !records.is_sorted_by(|first, second| first.0 < second.0) {
            return Err(Problem::Value("the order of kinds"));
        }
        Ok(Self::from_stored(records))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        (self.number, &self.bytes) == (other.number, &other.bytes)
    }
}

impl Eq for Entry {}

/// Omits the contents, which may be key material (invariant 7).
impl fmt::Debug for Entry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "kind {}: {} bytes", self.number, self.bytes.len())
    }
}

#[cfg(test)]
mod tests;
