//! Tracks volume servers whose durability Cairn cannot vouch for (traps 26 and 27).
//!
//! A zone writes no chunk to such a server, and keeps reading from it.

use std::collections::BTreeMap;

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
}

/// The unsupported servers that this gateway knows of.
#[derive(Default)]
pub struct UnsupportedServers(pub(super) Mutex<BTreeMap<Server, Finding>>);

impl UnsupportedServers {
    /// One message for each server, with the cause and the remedy.
    pub fn messages(&self) -> Vec<String> {
        self.0.lock().iter().map(|(server, finding)| finding.kind.describe(server)).collect()
    }

    /// Whether the server with this HTTP address is unsupported.
    pub(super) fn contains(&self, address: &str) -> bool {
        self.0.lock().keys().any(|server| server.http == address)
    }

    /// The message for the first of these servers that is unsupported.
    pub(super) fn first_among(&self, servers: &[Server]) -> Option<String> {
        let findings = self.0.lock();
        servers.iter().find_map(|server| Some(findings.get(server)?.kind.describe(server)))
    }

    pub(super) fn record(&self, zone: u8, server: &Server, finding: Finding) {
        let before = self.0.lock().insert(server.clone(), finding);
        if before.is_none_or(|before| before.kind != finding.kind) {
            tracing::warn!(zone, reason = finding.kind.describe(server), "not writing to an unsupported volume server");
        }
    }
}
