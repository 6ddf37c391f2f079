//! Limits what this process may change in a cluster that another copy of the catalog may be using (P8).

use tokio::time::Instant;

use super::SeaweedZone;
use super::core::Core;
use crate::ZoneError;

/// What this process may change in a cluster. Reads are always allowed, and so are deletes of the chunks that it wrote itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Access {
    /// Everything.
    #[default]
    Full,
    /// Everything, but deletes only until this time. Another catalog may take the cluster over while the probes fail.
    FullUntil(Instant),
    /// It may add chunks and volumes, which harms no other catalog. It deletes nothing and renews no seal. A volume that lacks
    /// its latest seal is reported, and the caller decides whether to quarantine it.
    AppendOnly,
    /// Nothing, for this reason.
    ReadOnly(String),
}

impl SeaweedZone {
    /// Changes the access. A zone opens with [`Access::Full`].
    pub fn set_access(&self, access: Access) {
        *self.core.access.lock() = access;
    }

    /// Whether seals may be renewed.
    #[must_use]
    pub fn has_full_access(&self) -> bool {
        self.core.require_full_access().is_ok()
    }

    /// Whether the incarnation has no cluster record yet.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.core.record_cache.seen().revision == 0
    }
}

impl Core {
    /// Why nothing may be written, if the access is [`Access::ReadOnly`].
    pub fn read_only_reason(&self) -> Option<String> {
        match &*self.access.lock() {
            Access::ReadOnly(reason) => Some(reason.clone()),
            Access::Full | Access::FullUntil(_) | Access::AppendOnly => None,
        }
    }

    /// Fails unless other processes' chunks may be deleted now.
    pub fn may_delete(&self) -> Result<(), ZoneError> {
        if matches!(*self.access.lock(), Access::FullUntil(until) if Instant::now() >= until) {
            return Err(ZoneError::Offline("no recent probe has shown that this catalog still uses the cluster".to_owned()));
        }
        self.require_full_access()
    }

    /// Fails unless seals may be renewed.
    pub fn require_full_access(&self) -> Result<(), ZoneError> {
        match &*self.access.lock() {
            Access::Full | Access::FullUntil(_) => Ok(()),
            Access::AppendOnly => {
                Err(ZoneError::Offline("the gateway is checking that no other catalog uses this cluster".to_owned()))
            }
            Access::ReadOnly(reason) => Err(ZoneError::Offline(reason.clone())),
        }
    }
}
