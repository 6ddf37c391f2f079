//! Tracks volume servers whose durability Cairn cannot vouch for (traps 26 and 27).
//!
//! A zone adopts no volume on such a server. The exception is a zone that already has recorded volumes on a server of that
//! kind: earlier releases accepted these servers, and refusing them afterwards could stop all writes of a store. Such a zone
//! keeps working and reports its servers. Reads and deletions are never refused.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_types::StoreId;
use parking_lot::Mutex;

use super::masters::Server;

/// Why a volume server is unsupported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    LevelDbIndex,
    RustServer,
}

impl Kind {
    pub(super) fn describe(self, server: &Server) -> String {
        let cause = match self {
            Self::LevelDbIndex => {
                "has a LevelDB index, which SeaweedFS does not sync, so a power failure can hide acknowledged writes. \
                 Stop the server, delete its *.ldb directories and start it with -index=memory"
            }
            Self::RustServer => {
                "is SeaweedFS's Rust implementation, which Cairn has not been tested with. Run `weed volume` on its directory instead"
            }
        };
        format!("volume server {} {cause}", server.http)
    }
}

/// An unsupported server, and the volume through which it was inspected.
#[derive(Debug, Clone, Copy)]
pub struct Finding {
    pub kind: Kind,
    pub volume: u32,
    /// Whether that volume is in the cluster record. Otherwise its adoption was refused.
    pub is_recorded: bool,
}

/// The unsupported kinds of server on which a zone has data, by store ID. Each catalog database opens the zone under its own
/// store ID. Clones share this state, so a database that is added later may use the servers that the other databases use.
#[derive(Debug, Clone, Default)]
pub struct KindsInUse(pub(super) Arc<Mutex<BTreeMap<u128, Vec<Kind>>>>);

impl KindsInUse {
    /// Forgets what an earlier incarnation of this store's zone used.
    pub(super) fn reopened(&self, store: StoreId) -> Self {
        self.0.lock().remove(&store.0);
        self.clone()
    }

    pub(super) fn contains(&self, kind: Kind) -> bool {
        self.0.lock().values().any(|kinds| kinds.contains(&kind))
    }
}

/// The unsupported servers that this gateway knows of.
#[derive(Default)]
pub struct UnsupportedServers(pub(super) Mutex<BTreeMap<Server, Finding>>);

impl UnsupportedServers {
    /// One message for each server, with the cause and the remedy.
    pub fn messages(&self) -> Vec<String> {
        self.0.lock().iter().map(|(server, finding)| finding.kind.describe(server)).collect()
    }

    pub(super) fn kinds_in_use(&self) -> Vec<Kind> {
        self.0.lock().values().filter(|finding| finding.is_recorded).map(|finding| finding.kind).collect()
    }

    pub(super) fn record(&self, zone: u8, server: &Server, finding: Finding) {
        let before = self.0.lock().insert(server.clone(), finding);
        // Only a new or changed finding is logged.
        if before.is_some_and(|before| (before.kind, before.is_recorded) == (finding.kind, finding.is_recorded)) {
            return;
        }
        let reason = finding.kind.describe(server);
        if finding.is_recorded {
            tracing::warn!(zone, reason, "the zone stores data on an unsupported volume server");
        } else {
            tracing::warn!(zone, reason, "not writing to an unsupported volume server");
        }
    }
}
