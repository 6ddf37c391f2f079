//! A zone's cluster configuration, and the engine's limits with their defaults and reasons.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use super::changeover::Changeover;
use crate::disk_health::SLOW_AFTER;

/// The configuration of one SeaweedFS cluster.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// The gRPC addresses of all masters, `host:port` (SeaweedFS's default port is 19333). Only the leader assigns volumes.
    pub masters: Vec<String>,
    /// The prefix of collection names. It must never change.
    pub collection_prefix: String,
    /// Replication inside the zone in SeaweedFS's notation, such as `000` or `001`. Empty means the master's default.
    pub replication: String,
    /// The SeaweedFS disk type. Empty means any.
    pub disk_type: String,
    /// The SeaweedFS data centre, for a cluster that has several. Empty means any.
    pub data_center: String,
    /// The administrator vouches that the volume servers sync their index with each write, so the gateway need not (trap 1).
    pub skip_index_sync: bool,
    /// Token signing keys, if the volume servers' `security.toml` has any.
    pub keys: SigningKeys,
    /// TLS for gRPC (`[grpc]` in `security.toml`), with the client certificate.
    pub grpc_tls: Option<Tls>,
    /// TLS for the volume servers' HTTP (`[https.volume]`).
    pub http_tls: Option<Tls>,
}

impl Cluster {
    /// A cluster with these masters and default settings.
    #[must_use]
    pub fn new(masters: Vec<String>) -> Self {
        Self {
            masters,
            collection_prefix: "cairn".to_owned(),
            replication: String::new(),
            disk_type: String::new(),
            data_center: String::new(),
            skip_index_sync: false,
            keys: SigningKeys::default(),
            grpc_tls: None,
            http_tls: None,
        }
    }
}

/// The keys that sign SeaweedFS tokens.
#[derive(Clone, Default)]
pub struct SigningKeys {
    /// `jwt.signing.key`: for writes and deletions.
    pub write: Option<Vec<u8>>,
    /// `jwt.signing.read.key`: for reads.
    pub read: Option<Vec<u8>>,
}

impl fmt::Debug for SigningKeys {
    /// Shows only whether each key is set.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("SigningKeys").field("write", &self.write.is_some()).field("read", &self.read.is_some()).finish()
    }
}

/// TLS settings for one of a cluster's protocols.
#[derive(Clone)]
pub struct Tls {
    /// Returns the CA and the client certificate for a new connection. The engine sets ALPN.
    pub config: Arc<dyn Fn() -> Arc<ClientConfig> + Send + Sync>,
    /// The name to verify in server certificates; `None` means the host of the address. SeaweedFS's own clients do not verify
    /// names, so certificates often carry one name for the whole cluster and none of its addresses.
    pub server_name: Option<ServerName<'static>>,
    /// Set if the servers may still lack TLS. Both protocols share it.
    pub changeover: Option<Arc<Changeover>>,
}

impl Tls {
    /// Settings that never change, and permit no plain text.
    #[must_use]
    pub fn new(config: ClientConfig, server_name: Option<ServerName<'static>>) -> Self {
        let config = Arc::new(config);
        Self { config: Arc::new(move || config.clone()), server_name, changeover: None }
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Tls").field("server_name", &self.server_name).finish_non_exhaustive()
    }
}

/// When volume indexes are synced. In older SeaweedFS versions, `fsync=true` syncs only the data file (trap 1). After power
/// loss, a needle that is missing from the index is unreadable until an administrator runs `weed fix`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexSync {
    /// Before a write is acknowledged. Acknowledged writes survive power loss.
    BeforeConfirming,
    /// At most this long after a write. This saves a sync and a round trip per write, but power loss can hide the writes of this
    /// interval. They must then be detected as missing and repaired from other zones.
    Within(Duration),
}

/// Default size of new chunks: 63 frames of 64 KiB with their checksums. With its header, such a chunk stays below 4 MiB, up to
/// which a volume server allocates the request buffer in one step. Above that it doubles and copies the buffer repeatedly
/// (SeaweedFS 4.48, `needle_parse_upload.go`).
pub const CHUNK_BYTES_WANTED: usize = 63 * (64 * 1024 + 4);

/// The engine's limits. They may change between opens.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Maximum chunk size, bytes. Default 8 MiB, the replica layer's limit, because other zones may hold such chunks. SeaweedFS's
    /// own limit is 256 MiB (`-fileSizeLimitMB`).
    pub chunk_bytes_max: usize,
    /// Maximum size of new chunks, bytes. Default [`CHUNK_BYTES_WANTED`].
    pub chunk_bytes_wanted: usize,
    /// When volume indexes are synced. Default: before a write is acknowledged.
    pub index_sync: IndexSync,
    /// How many volumes take turns to receive writes when the master chooses the volumes, as in a zone with one server.
    /// Default 3. Each volume syncs one batch at a time, so large writes need several volumes. The value 1 also stops the gateway
    /// from spreading writes over the servers.
    pub volumes_in_use: usize,
    /// A write that takes less time than this never makes its server count as slow. Default [`SLOW_AFTER`].
    pub slow_after: Duration,
    /// Maximum writes per assignment. Default 256, which keeps the master off the path of small writes.
    pub assign_count: u64,
    /// Maximum age of an assignment. Default 5 s, SeaweedFS's heartbeat interval, after which the master knows about an unfit
    /// volume.
    pub assignment_age_max: Duration,
    /// How many volumes the master creates when it has too few. Default 0: two for each volume server, at least 3 and at most 7.
    pub volume_growth_count: u32,
    /// How long a volume or server is avoided after a failure. Default 2 s.
    pub avoid_for: Duration,
    /// How long a volume's location is cached. Default 10 min. A failure invalidates it earlier.
    pub location_age_max: Duration,
    /// How long a verified volume takes writes before it is verified again. Default 5 s, like an assignment. A closed connection
    /// or a missing response invalidates the verification at once.
    pub trust_age_max: Duration,
    /// How long writes continue after the last successful probe. Default 60 s, or six probes. Without probes, data loss in the
    /// cluster would go unnoticed.
    pub probe_age_max: Duration,
    /// Volumes that a probe checks in turn, besides those that can have changed (ADR 41). Default 128. A smaller zone is checked
    /// whole.
    pub volumes_per_probe: usize,
    /// How long an announcement permits writes to a volume. Default 60 s. Gateways watch the volume for three times as long.
    pub announcement_age_max: Duration,
    /// Connection timeout. Default 1 s. Within a datacentre, connecting takes under a millisecond or never succeeds.
    pub connect_timeout: Duration,
    /// Timeout of one call to a master, after which the next master is tried. Default 3 s.
    pub master_timeout: Duration,
    /// Timeout of an assignment. Default 12 s, because a master waits up to 10 s for new volumes. Writes rarely wait for it.
    pub assign_timeout: Duration,
    /// Timeout of one request to a volume server. Default 10 s.
    pub request_timeout: Duration,
    /// Timeout of a write with all its attempts. Default 30 s. The replica layer's deadline is usually shorter.
    pub write_timeout: Duration,
    /// Timeout between messages while an index is streamed. Default 10 s.
    pub stream_timeout: Duration,
    /// Maximum concurrent reads and writes. Further callers wait. Default 256.
    pub requests_max: usize,
    /// Maximum idle connections per volume server. Default 64.
    pub idle_connections_max: usize,
    /// Idle timeout of a connection. Default 20 s, below the volume server's 30 s, so that the gateway closes it first.
    pub idle_for: Duration,
    /// Maximum deletions per call. Default 256.
    pub delete_count_max: usize,
    /// Volumes that deletions and probes work on concurrently. Default 8. The probes of a zone with many servers use more.
    pub parallelism: usize,
    /// Needle headers that a listing reads concurrently. Default 16.
    pub listing_parallelism: usize,
    /// Maximum chunks per page of a listing. Default 10,000.
    pub enumerate_count_max: usize,
    /// Keys of one volume that a scan caches between pages, 24 bytes each. Default 1,000,000. The index of a larger volume is
    /// fetched once per million keys.
    pub scan_keys_max: usize,
    /// Maximum cached scans. Default 4. An evicted scan fetches its volume's index again.
    pub scans_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            chunk_bytes_max: 8 * 1024 * 1024,
            chunk_bytes_wanted: CHUNK_BYTES_WANTED,
            index_sync: IndexSync::BeforeConfirming,
            volumes_in_use: 3,
            slow_after: SLOW_AFTER,
            assign_count: 256,
            assignment_age_max: Duration::from_secs(5),
            volume_growth_count: 0,
            avoid_for: Duration::from_secs(2),
            location_age_max: Duration::from_secs(600),
            trust_age_max: Duration::from_secs(5),
            probe_age_max: Duration::from_secs(60),
            volumes_per_probe: 128,
            announcement_age_max: Duration::from_secs(60),
            connect_timeout: Duration::from_secs(1),
            master_timeout: Duration::from_secs(3),
            assign_timeout: Duration::from_secs(12),
            request_timeout: Duration::from_secs(10),
            write_timeout: Duration::from_secs(30),
            stream_timeout: Duration::from_secs(10),
            requests_max: 256,
            idle_connections_max: 64,
            idle_for: Duration::from_secs(20),
            delete_count_max: 256,
            parallelism: 8,
            listing_parallelism: 16,
            enumerate_count_max: 10_000,
            scan_keys_max: 1_000_000,
            scans_max: 4,
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_types::frame::CHUNK_STORED_LENGTH_MAX;

    use super::*;

    /// Repair and migration copy chunks of any valid size from other zones.
    #[test]
    fn the_default_limit_accepts_every_valid_chunk() {
        let settings = Settings::default();
        assert!(settings.chunk_bytes_max >= CHUNK_STORED_LENGTH_MAX);
        assert!(settings.chunk_bytes_wanted <= settings.chunk_bytes_max);
    }
}
