//! Inspects volume servers to find the [unsupported](super::unsupported) ones.

use std::collections::BTreeMap;

use futures::future::join_all;
use http::Method;

use super::core::Core;
use super::grpc::CallError;
use super::http_client::HttpRequest;
use super::masters::{Listing, Server};
use super::unsupported::{Finding, Kind};
use super::wire::ReadVolumeFileStatusRequest;
use crate::ZoneError;

/// The gRPC status code `NOT_FOUND`.
const NOT_FOUND: u32 = 5;

impl Core {
    /// Inspects the servers of a writable volume. Returns why it must take no write, or `None` if it may.
    pub async fn refusal(&self, volume: u32, servers: &[Server]) -> Result<Option<String>, ZoneError> {
        for server in servers {
            if let Some(kind) = self.inspect(server, volume).await? {
                self.unsupported.record(self.zone.0, server, Finding { kind, volume });
                self.avoid_volume(volume);
                return Ok(Some(kind.describe(server)));
            }
        }
        Ok(None)
    }

    /// Inspects each server that holds one of the `recorded` volumes or a refused one. Skips the servers for which `is_silent`
    /// holds. A server that does not respond keeps its finding as long as the master lists the finding's volume on that server.
    pub async fn inspect_servers(&self, listing: &Listing, recorded: &[u32], is_silent: impl Fn(&Server) -> bool) {
        // For each server: the volume to inspect.
        let mut samples = BTreeMap::new();
        self.unsupported.0.lock().retain(|server, finding| {
            let is_listed = listing.volumes.get(&finding.volume).is_some_and(|volume| volume.servers.contains(server));
            if is_listed {
                samples.insert(server.clone(), finding.volume);
            }
            is_listed
        });
        // Each server's sample should be its newest writable volume. The sort puts that volume last, so it replaces the others in
        // `samples`. Only a writable volume is sure to have the server's kind of index, and the newest is the least likely to
        // have files from an earlier configuration. A read-only volume must therefore not clear a finding.
        let mut volumes: Vec<_> = recorded.iter().filter_map(|number| Some((*number, listing.volumes.get(number)?))).collect();
        volumes.sort_by_key(|(number, volume)| (!volume.read_only, *number));
        for (number, volume) in volumes.into_iter().filter(|(_, volume)| !volume.erasure_coded) {
            let servers = volume.servers.iter().filter(|server| !volume.read_only || !self.unsupported.contains(&server.http));
            samples.extend(servers.map(|server| (server.clone(), number)));
        }
        samples.retain(|server, _| !is_silent(server));
        join_all(samples.into_iter().map(|(server, volume)| async move {
            match self.inspect(&server, volume).await {
                Ok(Some(kind)) => self.unsupported.record(self.zone.0, &server, Finding { kind, volume }),
                Ok(None) => drop(self.unsupported.0.lock().remove(&server)),
                Err(error) => tracing::debug!(%error, server = server.http, "cannot inspect a volume server"),
            }
        }))
        .await;
    }

    async fn inspect(&self, server: &Server, volume: u32) -> Result<Option<Kind>, ZoneError> {
        if self.is_rust_server(server).await? {
            return Ok(Some(Kind::RustServer));
        }
        if self.has_leveldb_index(server, volume).await? {
            return Ok(Some(Kind::LevelDbIndex));
        }
        Ok(None)
    }

    /// SeaweedFS's Go and Rust volume servers report the same name and version. Only the Rust server returns `NOT_FOUND` for an
    /// unknown volume, and only it sends `X-Request-Id`. Both signs are required, so that one change in the Go server does not
    /// get that server refused.
    async fn is_rust_server(&self, server: &Server) -> Result<bool, ZoneError> {
        // Volume 0 is always unknown, because volume numbers start at 1.
        match self.call(server, &ReadVolumeFileStatusRequest { volume_id: 0 }).await {
            Err(CallError::Status { code: NOT_FOUND, .. }) => {}
            Err(error @ CallError::NoResponse(_)) => return Err(error.into()),
            Err(CallError::Status { .. }) | Ok(_) => return Ok(false),
        }
        let response = self.http.send(HttpRequest::new(Method::HEAD, &server.http, "/healthz".to_owned())).await?;
        Ok(response.headers.contains_key("x-request-id"))
    }

    /// No API reports the kind of index. A LevelDB index is the directory `VOLUME.ldb`, so a request to copy it as a file fails
    /// in a recognizable way.
    async fn has_leveldb_index(&self, server: &Server, volume: u32) -> Result<bool, ZoneError> {
        match self.copy_file(server, volume, ".ldb", 1).await {
            Ok(()) => Ok(false),
            Err(CallError::Status { message, .. }) if message.contains("is a directory") => Ok(true),
            Err(error) => Err(error.into()),
        }
    }
}
