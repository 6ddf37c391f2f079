//! Operations on the catalog as a whole: restores, migrations and upgrades.

use bytes::Bytes;
use cairn_types::StoreFormat;
use cairn_types::records::InlineId;

use crate::CatalogError;

/// See [`Catalog::inline_body`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InlineBody {
    /// Its bytes.
    Intact(Bytes),
    /// It has no row.
    Absent,
    /// It is corrupt in the zones that are online, and another zone is offline.
    Unreachable,
}

impl CatalogError {
    /// The error of a read that needs an inline body without a row.
    #[must_use]
    pub fn missing_inline_body(id: InlineId) -> Self {
        Self::Corrupt(format!("inline body {} is referenced but missing", id.0))
    }
}

/// The guard of a write freeze ([`Catalog::freeze_writes`]).
#[derive(Debug)]
pub struct WriteFreeze {
    pub(crate) _exclusive: tokio::sync::OwnedRwLockWriteGuard<()>,
}

/// Where a catalog is in an upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FormatStatus {
    /// The format that gateways write (U1).
    pub format: StoreFormat,
    /// Which binaries may use the catalog. It is ahead of `format` while an upgrade is being finalized, or if that was
    /// interrupted.
    pub fence: Fence,
}

/// What keeps older binaries out of a catalog (U2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fence {
    /// A binary must support this format to use the catalog.
    pub oldest_allowed: StoreFormat,
    /// Whether a gateway that does not support [`StoreFormat::CURRENT`] has used the catalog in the last few seconds.
    pub has_older_gateways: bool,
}

/// A time in which commits have to wait for a database's primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outage {
    /// The time since the primary last responded.
    pub lasted: std::time::Duration,
    /// Whether queries may still succeed, because the lease has not ended or the standbys serve them (P6).
    pub serves_reads: bool,
    /// The cause, for administrators.
    pub cause: String,
}

/// Whether the catalog may have lost acknowledged commits (P5).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Generations {
    /// The current generation. It rises whenever a loss is detected or a restore is recorded.
    pub now: i64,
    /// The latest generation that an administrator has reviewed.
    pub reviewed: i64,
    /// The latest timeline for which no gateway could confirm that it has every commit of the previous timeline.
    pub unattested: Option<i64>,
}

impl Generations {
    /// Whether a possible loss has not been reviewed. Garbage collection and chunk moves are paused until it is.
    #[must_use]
    pub fn has_unreviewed_loss(&self) -> bool {
        self.now > self.reviewed || self.unattested.is_some()
    }
}
