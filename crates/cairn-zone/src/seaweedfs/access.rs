//! Limits what this process may change in a cluster that another copy of the catalog may be using (P8).

use tokio::time::Instant;

use crate::ZoneError;

/// What this process may change in a cluster. Reads are always allowed, and so are deletes of the chunks that it wrote itself.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Access {
    /// Everything.
    #[default]
    Full,
    /// Everything, but deletes only until this time. Another catalog may take the cluster over while the probes fail.
    FullUntil(Instant),
    /// The process may add chunks and volumes, which harms no other catalog. It deletes nothing and renews no seal. A probe
    /// reports a volume that lacks its latest seal, and the caller decides whether to quarantine the volume.
    AppendOnly,
    /// Nothing, for this reason.
    ReadOnly(String),
}

impl Access {
    /// Why nothing may be written, if the access is [`Access::ReadOnly`].
    pub fn read_only_reason(&self) -> Option<String> {
        match self {
            Self::ReadOnly(reason) => Some(reason.clone()),
            Self::Full | Self::FullUntil(_) | Self::AppendOnly => None,
        }
    }

    /// Fails unless other processes' chunks may be deleted now.
    pub fn may_delete(&self) -> Result<(), ZoneError> {
        if matches!(*self, Self::FullUntil(until) if Instant::now() >= until) {
            return Err(ZoneError::Offline("no recent probe has shown that this catalog still uses the cluster".to_owned()));
        }
        self.require_full_access()
    }

    /// Fails unless seals may be renewed.
    pub fn require_full_access(&self) -> Result<(), ZoneError> {
        match self {
            Self::Full | Self::FullUntil(_) => Ok(()),
            Self::AppendOnly => {
                Err(ZoneError::Offline("the gateway is checking that no other catalog uses this cluster".to_owned()))
            }
            Self::ReadOnly(reason) => Err(ZoneError::Offline(reason.clone())),
        }
    }
}
