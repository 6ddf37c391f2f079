//! Detects volume servers whose durability Cairn cannot vouch for (traps 26 and 27).
//!
//! A zone adopts no volume on such a server. The exception is a zone that already has recorded volumes on a server of that
//! kind: earlier releases accepted these servers, and refusing them afterwards could stop all writes of a store. Such a zone
//! keeps working and reports its servers. Reads and deletions are never refused.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_types::StoreId;
use futures::future::join_all;
use http::{HeaderMap, Method};
use parking_lot::Mutex;

use super::core::{Core, away};
use super::grpc::CallError;
use super::http_client::{HttpRequest, OTHER_BYTES_MAX, Pieces};
use super::masters::{Listing, Server};
use super::wire::{CopyFileRequest, ReadVolumeFileStatusRequest};
use crate::ZoneError;

/// The gRPC status code `NOT_FOUND`.
const NOT_FOUND: u32 = 5;

/// Why a volume server is unsupported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    LevelDbIndex,
    RustServer,
}

impl Kind {
    fn describe(self, server: &Server) -> String {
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
struct Finding {
    kind: Kind,
    volume: u32,
    /// Whether that volume is in the cluster record. Otherwise its adoption was refused.
    is_recorded: bool,
}

/// The unsupported kinds of server on which a zone has data. Each catalog database opens the zone under its own store ID, and
/// clones share this state, so a database that is added later may use the servers that the others use.
#[derive(Debug, Clone, Default)]
pub struct KindsInUse(Arc<Mutex<BTreeMap<u128, Vec<Kind>>>>);

impl KindsInUse {
    /// Forgets what an earlier incarnation of this store's zone used.
    pub(super) fn reopened(&self, store: StoreId) -> Self {
        self.0.lock().remove(&store.0);
        self.clone()
    }

    fn contains(&self, kind: Kind) -> bool {
        self.0.lock().values().any(|kinds| kinds.contains(&kind))
    }
}

/// The unsupported servers that this gateway knows of.
#[derive(Default)]
pub struct UnsupportedServers(Mutex<BTreeMap<Server, Finding>>);

impl UnsupportedServers {
    /// One message for each server, with the cause and the remedy.
    pub fn messages(&self) -> Vec<String> {
        self.0.lock().iter().map(|(server, finding)| finding.kind.describe(server)).collect()
    }

    fn kinds_in_use(&self) -> Vec<Kind> {
        self.0.lock().values().filter(|finding| finding.is_recorded).map(|finding| finding.kind).collect()
    }

    fn record(&self, zone: u8, server: &Server, finding: Finding) {
        let before = self.0.lock().insert(server.clone(), finding);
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

impl Core {
    /// Why an unrecorded volume must not be adopted, or `None` if it may be.
    pub async fn refusal(&self, volume: u32, servers: &[Server]) -> Result<Option<String>, ZoneError> {
        for server in servers {
            if let Some(kind) = self.inspect(server, volume).await?.filter(|kind| !self.kinds_in_use.contains(*kind)) {
                self.unsupported.record(self.zone.0, server, Finding { kind, volume, is_recorded: false });
                self.assignments.avoid_volume(volume);
                return Ok(Some(kind.describe(server)));
            }
        }
        Ok(None)
    }

    /// Inspects each server that holds one of the `recorded` volumes or a refused one. Skips the servers for which `is_silent`
    /// holds. A server that does not respond keeps its finding while the master lists it.
    pub async fn inspect_servers(&self, listing: &Listing, recorded: &[u32], is_silent: impl Fn(&Server) -> bool) {
        let mut samples = BTreeMap::new();
        self.unsupported.0.lock().retain(|server, finding| {
            let is_listed = listing.volumes.get(&finding.volume).is_some_and(|volume| volume.servers.contains(server));
            if is_listed {
                samples.insert(server.clone(), (finding.volume, finding.is_recorded));
            }
            is_listed
        });
        // The last entry wins. Only a writable volume is sure to have the server's kind of index, and the newest is the least
        // likely to have files from an earlier configuration.
        let mut volumes: Vec<_> = recorded.iter().filter_map(|number| Some((*number, listing.volumes.get(number)?))).collect();
        volumes.sort_by_key(|(number, volume)| (!volume.read_only, *number));
        for (number, volume) in volumes.into_iter().filter(|(_, volume)| !volume.erasure_coded) {
            samples.extend(volume.servers.iter().map(|server| (server.clone(), (number, true))));
        }
        samples.retain(|server, _| !is_silent(server));
        join_all(samples.into_iter().map(|(server, (volume, is_recorded))| async move {
            match self.inspect(&server, volume).await {
                Ok(Some(kind)) => self.unsupported.record(self.zone.0, &server, Finding { kind, volume, is_recorded }),
                Ok(None) => drop(self.unsupported.0.lock().remove(&server)),
                Err(error) => tracing::debug!(%error, server = server.http, "cannot inspect a volume server"),
            }
        }))
        .await;
        let kinds = self.unsupported.kinds_in_use();
        self.kinds_in_use.0.lock().insert(self.store.0, kinds);
    }

    async fn inspect(&self, server: &Server, volume: u32) -> Result<Option<Kind>, ZoneError> {
        if self.is_rust_server(server).await? {
            return Ok(Some(Kind::RustServer));
        }
        Ok(self.has_leveldb_index(server, volume).await?.then_some(Kind::LevelDbIndex))
    }

    /// Both implementations report the same name and version. Only the Rust server has a status code for an unknown volume, and
    /// only it sends `X-Request-Id`. Both signs are required, so that one change in the Go server does not get it refused.
    async fn is_rust_server(&self, server: &Server) -> Result<bool, ZoneError> {
        // Volume numbers start at 1.
        match self.call(server, &ReadVolumeFileStatusRequest { volume_id: 0 }).await {
            Err(CallError::Status { code: NOT_FOUND, .. }) => {}
            Err(error @ CallError::NoResponse(_)) => return Err(away(&error)),
            Err(CallError::Status { .. }) | Ok(_) => return Ok(false),
        }
        let request = HttpRequest {
            method: Method::HEAD,
            server: server.http.clone(),
            path: "/healthz".to_owned(),
            headers: HeaderMap::new(),
            body: Pieces::default(),
            response_bytes_max: OTHER_BYTES_MAX,
        };
        let response = self.http.ask(request).await.map_err(|error| ZoneError::Offline(error.to_string()))?;
        Ok(response.headers.contains_key("x-request-id"))
    }

    /// No API reports the kind of index. A LevelDB index is the directory `VOLUME.ldb`, so a request to copy it as a file fails
    /// in a recognizable way.
    async fn has_leveldb_index(&self, server: &Server, volume: u32) -> Result<bool, ZoneError> {
        let request = CopyFileRequest {
            volume_id: volume,
            ext: ".ldb".to_owned(),
            ignore_source_file_not_found: true,
            compaction_revision: u32::MAX,
            stop_offset: 1,
            collection: self.collection.clone(),
        };
        let timeout = self.settings.request_timeout;
        let copying = async {
            let mut responses = self.grpc.stream(&server.grpc, &request, timeout).await?;
            while self.timed(responses.next(), timeout).await?.is_some() {}
            Ok::<(), CallError>(())
        };
        match copying.await {
            Ok(()) => Ok(false),
            Err(CallError::Status { message, .. }) if message.contains("is a directory") => Ok(true),
            Err(error) => Err(away(&error)),
        }
    }
}
