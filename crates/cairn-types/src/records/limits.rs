//! The limits on what tenants and buckets may use (ADR 45, ADR 56).

use crate::codec::{Field, fields, numbered, record};
use crate::{CatalogTime, Now, ObjectMetadata, TenantId};

/// What a bucket holds, or what a write adds to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Size {
    /// The bytes of versions and parts.
    pub data: u64,
    /// The bytes of their keys and [attributes](Self::attributes), and [`Self::ROW_BYTES`] for each.
    pub metadata: u64,
}

impl Size {
    /// What each version, delete marker, upload and part of an open upload counts for its row.
    pub const ROW_BYTES: u64 = 128;

    /// The stored length of a version's headers, extended attributes and tags. PostgreSQL's `attributes` column has it too.
    #[must_use]
    #[allow(clippy::ptr_arg, reason = "a slice is not a field")]
    pub fn attributes(metadata: &ObjectMetadata, tags: &super::Tags) -> u64 {
        let mut encoded = Vec::with_capacity(128);
        metadata.write(&mut encoded);
        tags.write(&mut encoded);
        1 + encoded.len() as u64
    }

    /// The sum of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self { data: self.data.saturating_add(other.data), metadata: self.metadata.saturating_add(other.metadata) }
    }

    /// What is left without `other`.
    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        Self { data: self.data.saturating_sub(other.data), metadata: self.metadata.saturating_sub(other.metadata) }
    }
}

impl std::iter::Sum for Size {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Self::plus)
    }
}

/// The rate limits of a bucket or a tenant, over all gateways. `None` means unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct RateLimitRecord {
    /// Requests per second.
    pub requests: Option<u64>,
    /// Bytes of request and response bodies per second.
    pub bytes: Option<u64>,
}

/// The store setting with the limits of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct TenantLimitsRecord {
    /// Its rate limits.
    pub rate: RateLimitRecord,
    /// The quota for the size of all its buckets.
    pub size: Option<u64>,
    /// Set while the tenant is suspended. It needs store format 4, like the following fields.
    pub suspension: Option<Suspension>,
    /// Whether the quota also bounds [`Size::metadata`]. A quota from an earlier store format does not.
    pub counts_metadata: bool,
    /// The longest retention that the tenant may set, in days.
    pub retention_days_max: Option<u32>,
    /// Set while the tenant is to be deleted with everything that it has.
    pub termination: Option<Termination>,
}

/// The end of a tenant's contract (M7).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Termination {
    /// When an administrator last ordered it.
    pub ordered: CatalogTime,
    /// When the grace period ends, by both clocks.
    pub due: Now,
    /// Whether governance retentions and legal holds are lifted.
    pub lifts_locks: bool,
    /// Set before anything is deleted. It is never cleared.
    pub has_begun: bool,
}

/// The bucket configuration that makes its size quota also bound [`Size::metadata`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetadataQuotaRecord {
    /// Whether the quota counts metadata.
    pub counts_metadata: bool,
}

/// What a suspended tenant has lost (M4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suspension {
    /// The right to make changes, except for changes that revoke access.
    ReadOnly,
    /// All access.
    Full,
}

impl Suspension {
    /// Whether a request is refused.
    #[must_use]
    pub fn refuses(self, is_change: bool) -> bool {
        is_change || self == Self::Full
    }
}

/// The store setting for an admin token whose tenant was deleted (K4). Its name is the token's SHA-256 hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetiredTokenRecord {
    /// The deleted tenant.
    pub tenant: TenantId,
}

/// The store setting for the name of a deleted tenant, which files outside the catalog may still refer to (K4). The setting has
/// that name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetiredNameRecord {
    /// The last tenant that was deleted under this name.
    pub tenant: TenantId,
}

impl TenantLimitsRecord {
    /// The name of a tenant's setting.
    #[must_use]
    pub fn name(tenant: TenantId) -> String {
        tenant.0.to_string()
    }
}

fields!(RateLimitRecord { requests, bytes });
fields!(TenantLimitsRecord { rate, size; suspension, counts_metadata, retention_days_max, termination });
numbered!(Suspension, "a suspension" { 1 => ReadOnly, 2 => Full });
fields!(Termination { ordered, due, lifts_locks, has_begun });
fields!(MetadataQuotaRecord { counts_metadata });
fields!(RetiredTokenRecord { tenant });
fields!(RetiredNameRecord { tenant });
record!(RateLimitRecord, "rate limit");
record!(TenantLimitsRecord, "tenant's limits");
record!(MetadataQuotaRecord, "quota for metadata");
record!(RetiredTokenRecord, "retired token");
record!(RetiredNameRecord, "retired name");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::WallTime;
    use crate::codec::Record as _;
    use crate::records::tests::assert_encoding;
    use crate::records::{KeptGapRecord, KeptSize, TrashPeriodRecord, TrashRecord, UndoRecord, UsageRecord};

    /// Invariant 8: the first two are store format 3.
    #[test]
    fn limits_keep_their_encoding() {
        let rate = RateLimitRecord { requests: Some(3), bytes: None };
        assert_encoding(&rate, &[1, 1, 3, 0]);
        let limits = TenantLimitsRecord { rate, size: Some(4), ..TenantLimitsRecord::default() };
        assert_encoding(&limits, &[1, 1, 3, 0, 1, 4]);
        let due = Now { catalog: CatalogTime(7), wall: WallTime(7) };
        let termination = Some(Termination { ordered: CatalogTime(6), due, lifts_locks: true, has_begun: false });
        let ended = TenantLimitsRecord { suspension: Some(Suspension::Full), retention_days_max: Some(5), termination, ..limits };
        assert_eq!(ended.encode()[6..], [1, 2, 0, 1, 5, 1, 6, 7, 7, 1, 0]);
        assert_eq!(TenantLimitsRecord::decode(&ended.encode()), Ok(ended));
        assert_encoding(&RetiredTokenRecord { tenant: TenantId(5) }, &[1, 5]);
        assert_encoding(&RetiredNameRecord { tenant: TenantId(5) }, &[1, 5]);
        assert_encoding(&MetadataQuotaRecord { counts_metadata: true }, &[1, 1]);
        assert_encoding(&TrashRecord { is_withheld: true, settled: CatalogTime(9) }, &[1, 1, 9]);
        assert_encoding(&TrashPeriodRecord { since: CatalogTime(9), period_ms: 7 }, &[1, 9, 7]);
    }

    /// Invariant 8: store format 6.
    #[test]
    fn kept_versions_keep_their_encoding() {
        assert_encoding(&UndoRecord { period_ms: 7 }, &[1, 7]);
        assert_encoding(&KeptGapRecord { from: WallTime(3), until: WallTime(4) }, &[1, 3, 4]);
        let kept = KeptSize { versions: 2, chunk_bytes: 3, catalog_bytes: 4 };
        assert_encoding(&UsageRecord { kept, ..UsageRecord::default() }, &[1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2, 3, 4]);
    }
}
