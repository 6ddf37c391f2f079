//! The status of the zones and of the catalog, and the requests that declare their losses.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{DataState, Drain, ErasureCoding, Figures, PromotionGate, Quorum, Verdict};

crate::endpoint::endpoints! {
    /// Get the status of the store and its three zones.
    GetZones -> StoreStatus, outage: Partial = get("/v1/zones");

    /// Check whether this gateway is ready, as `/readyz` does.
    GetReadiness -> Readiness, outage: Unaffected = get("/v1/readiness");

    /// Check whether the other two zones can carry the store now. Whatever is unknown counts as no.
    CanStopZone path(name: ZONE) -> StopVerdict, outage: Partial = get("/v1/zones/{name}/can-stop").fails(&[NotFound]);

    /// Rebuild a zone whose SeaweedFS cluster is permanently lost. It refuses to leave a chunk unreadable.
    ReplaceZone path(name: ZONE) body(ReplaceZone) -> ZoneReplacement, outage: Refused
        = post("/v1/zones/{name}/replace", "replace a zone").fails(&[NotFound, InUse])
            .locking(&[crate::Lock::Zones]);

    /// Find the volumes that a zone has lost, abandon them, and resume volume growth. It refuses to leave a chunk unreadable.
    ReplaceMissing path(name: ZONE) body(ReplaceMissing) -> MissingReplacement, outage: Refused
        = post("/v1/zones/{name}/replace-missing", "replace missing volumes").fails(&[NotFound, InUse])
            .locking(&[crate::Lock::Zones]);

    /// Declare missing SeaweedFS volumes permanently lost. Repair restores their chunks.
    GiveUpVolumes path(name: ZONE) body(GiveUpVolumes) -> LostVolumes, outage: Refused
        = post("/v1/zones/{name}/give-up-volumes", "give up volumes").fails(&[NotFound, InUse])
            .locking(&[crate::Lock::Zones]);

    /// Get the PostgreSQL servers, and whether the catalog awaits a review.
    GetCatalog -> CatalogStatus, outage: Partial = get("/v1/catalog");

    /// Record a restore from a backup. This pauses garbage collection and takes over the zones.
    NoteRestored body(RestoredCatalog) -> CatalogStatus, outage: Partial
        = post("/v1/catalog/restored", "record a catalog restore");

    /// Record that an administrator has reviewed the possible loss. Garbage collection resumes.
    NoteReviewed body(ReviewedCatalog) -> CatalogStatus, outage: Partial
        = post("/v1/catalog/reviewed", "record a catalog review");
}

/// Whether a gateway should get requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Readiness {
    /// Whether `/readyz` succeeds. It also does while the store is degraded, out of space, or serves only reads.
    pub ready: bool,
    /// The body of `/readyz`, which gives the reason.
    pub message: String,
}

/// The status of the store and its zones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreStatus {
    /// The store's ID, 32 hexadecimal digits.
    pub store: String,
    /// Whether the store accepts writes.
    pub ready: bool,
    /// Why the store does not accept writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// One sentence for each additional catalog database whose buckets do not accept writes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<String>,
    /// The three zones.
    pub zones: Vec<Zone>,
    /// The progress of repair.
    pub repair: Repair,
    /// The verdict on the stored data. Gateways before 0.4.0 give none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<Verdict>,
    /// How far catalog time is behind this gateway's clock, in seconds. Negative if it is ahead, and absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catalog_time_lag_seconds: Option<i64>,
    /// Present if data is erasure-coded or waits for conversion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasure_coding: Option<ErasureCoding>,
    /// The promotion gate of each catalog database, in the order of their numbers. Empty in embedded mode.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub promotion_gates: Vec<PromotionGate>,
    /// The groups of servers that the catalog databases need. Embedded mode has none, and neither has an available database
    /// whose replication is waived. Gateways before 0.8.0 give none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quorums: Vec<Quorum>,
    /// The additional catalog databases that are unavailable. The state of their data and of their drains is unknown, and the
    /// sizes of the zones may lack their share.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unavailable_databases: Vec<usize>,
}

impl StoreStatus {
    /// What needs an administrator's attention at the promotion gates.
    #[must_use]
    pub fn gate_findings(&self) -> Vec<String> {
        let is_sharded = self.promotion_gates.len() > 1;
        self.promotion_gates.iter().enumerate().flat_map(|(index, gate)| gate.findings(is_sharded.then_some(index))).collect()
    }

    /// The verdict's state. If the gateway gives no verdict, the state is derived from the progress of repair.
    #[must_use]
    pub fn data_state(&self) -> DataState {
        match self.verdict {
            Some(verdict) => verdict.state,
            None if self.repair.chunks_without_copy > 0 => DataState::Unreadable,
            None if !self.repair.known => DataState::Unknown,
            None if self.repair.is_at_work() => DataState::Degraded,
            None => DataState::Healthy,
        }
    }

    /// Whether nothing is down or waits for repair, so that work on any one zone can start.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.is_fully_replicated() && self.quorums.iter().all(Quorum::is_complete)
    }

    /// What the groups of servers lack.
    #[must_use]
    pub fn quorum_findings(&self) -> Vec<String> {
        self.quorums.iter().filter_map(Quorum::finding).collect()
    }

    /// The `reasons` of [`crate::WeakPoints`], which are `None` if unknown. This status's findings stand in for reasons that are
    /// unknown or empty, because their request may have been too slow or too early for a fault that this status shows.
    #[must_use]
    pub fn weak_points(&self, reasons: Option<Vec<String>>) -> Option<Vec<String>> {
        let findings = self.quorum_findings();
        if reasons.as_ref().is_none_or(Vec::is_empty) && !findings.is_empty() { Some(findings) } else { reasons }
    }

    /// Whether all three zones are healthy and repair has nothing to do.
    #[must_use]
    pub fn is_fully_replicated(&self) -> bool {
        let is_repaired = self.data_state() == DataState::Healthy;
        self.ready
            && self.notices.is_empty()
            && is_repaired
            && self.zones.iter().all(Zone::is_healthy)
            && self.placement_wait().is_none()
    }

    /// What must still happen on the volume servers before it is safe to lose another server, in one sentence.
    #[must_use]
    pub fn placement_wait(&self) -> Option<&'static str> {
        if self.zones.iter().flat_map(|zone| &zone.drains).any(|drain| !drain.done) {
            return Some("A volume server is being drained.");
        }
        let coding = self.erasure_coding?;
        if coding.unaccepted_bytes > 0 {
            return Some(
                "Shards share a disk. Give each zone three volume servers with free space, or accept it with `cairn admin \
                 storage-class set CLASS --layout erasure-coded --accept-shared-disks`.",
            );
        }
        coding.outdated.then_some("A scan is checking whether shards share a disk.")
    }
}

impl Zone {
    /// Whether the zone is online, serves reads and writes, is not being rebuilt, and reports no other problem.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        let is_online = self.phase.is_online() && self.chunks.is_some() && self.opening.is_none();
        is_online && self.takes_writes && self.takes_reads && self.notices.is_empty() && self.rebuild.is_none()
    }
}

/// The status of a zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[allow(clippy::struct_excessive_bools, reason = "independent fields of the API")]
pub struct Zone {
    /// The zone's name.
    pub name: String,
    /// The zone's directory, or the masters of its SeaweedFS cluster.
    pub path: String,
    /// A number that increases each time the zone loses its data and is rebuilt.
    pub incarnation: u64,
    /// The zone's state.
    #[serde(flatten)]
    pub phase: ZonePhase,
    /// The zone's chunk usage. Absent while its chunk store is unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chunks: Option<Chunks>,
    /// Why the chunk store is unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chunks_reason: Option<String>,
    /// Directories with the data of earlier incarnations. Cairn reads their chunks. It deletes `retired-N-M` when the store is
    /// healthy again, and never deletes `diverged-N-M`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept_aside: Vec<String>,
    /// The zone's other problems, such as a missing SeaweedFS volume or master key share. One sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<String>,
    /// Whether corruption was found in an embedded zone's copy of the catalog.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_corrupt_catalog: bool,
    /// Whether the zone's SeaweedFS servers speak plain text until their next restart. The zone is healthy meanwhile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_tls: bool,
    /// Whether the gateway sends writes to the zone.
    pub takes_writes: bool,
    /// Whether the gateway sends reads to the zone.
    pub takes_reads: bool,
    /// Whether the zone rejects writes for lack of space.
    #[serde(default)]
    pub is_full: bool,
    /// Whether the zone's disk has turned read-only. The zone is offline, but serves reads until the gateway stops.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_read_only: bool,
    /// Set until an embedded zone has checked its segment files. It already serves if `chunks` is present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opening: Option<ZoneOpening>,
    /// Set while the zone is online and the chunks that it lost are being copied back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild: Option<Rebuild>,
    /// The SeaweedFS volume servers that are being drained, or have been.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drains: Vec<Drain>,
    /// The SeaweedFS volumes that no server has or can read. They can be declared lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_volumes: Vec<u32>,
    /// The SeaweedFS volumes that have lost data and are being verified.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quarantined_volumes: Vec<u32>,
    /// The disks that this gateway finds much slower than their peers. They do not make the zone unhealthy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slow_disks: Vec<SlowDisk>,
}

/// A disk that has been slow for at least 10 s.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SlowDisk {
    /// The address of a SeaweedFS volume server, or the directory of an embedded zone.
    pub disk: String,
    /// The requests that are slow: `write` or `read`.
    pub operation: String,
    /// How long its last slow request took at least, for up to 4 MiB.
    pub time_ms: u64,
    /// The median of the other disks.
    pub usual_ms: u64,
}

/// The progress of a zone's opening.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ZoneOpening {
    /// The segment files that have been checked.
    pub checked_segments: u64,
    /// All segment files, or 0 until they have been listed.
    pub total_segments: u64,
}

/// Whether a zone can be stopped for maintenance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StopVerdict {
    /// Whether the other two zones would serve all reads and writes.
    pub can_stop: bool,
    /// Why they might not, one sentence each.
    pub reasons: Vec<String>,
}

/// The progress of a zone's rebuild, estimated from the sizes of the zones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rebuild {
    /// The bytes that the zone has.
    pub copied_bytes: u64,
    /// The bytes that the fullest zone has.
    pub total_bytes: u64,
    /// The share that is done, from 0 to 99.
    pub percent: u64,
}

/// The state of a zone's catalog log (embedded mode) or of its SeaweedFS cluster (clustered mode).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "phase", rename_all = "camelCase")]
pub enum ZonePhase {
    /// The zone is being opened.
    Opening,
    /// The zone is replaying the batches that it missed from the other zones' logs.
    CatchingUp {
        /// The last batch that the zone has.
        at: u64,
        /// The last batch of the log.
        of: u64,
    },
    /// The zone's catalog is being copied from another zone.
    Rebuilding {
        /// Why the zone is being rebuilt.
        reason: String,
        /// Rows copied so far.
        rows: u64,
    },
    /// Online (embedded mode): the zone takes part in every commit.
    Voting,
    /// Offline (embedded mode). The gateway keeps retrying.
    Away {
        /// Why the zone is offline.
        reason: String,
    },
    /// The directory is not this zone's, or its disk is not mounted. The gateway does not modify it.
    Refused {
        /// Why the directory was rejected.
        reason: String,
    },
    /// Online (clustered mode): the cluster is verified and in use.
    Serving,
    /// Offline (clustered mode). The gateway keeps retrying.
    Unreachable {
        /// Why the cluster is unreachable.
        reason: String,
    },
    /// The cluster responds but is not verified as this zone's. The gateway reads from it and does not write to it.
    Unproven {
        /// Why the cluster could not be verified.
        reason: String,
    },
}

impl ZonePhase {
    /// Whether the zone is voting or serving.
    #[must_use]
    pub fn is_online(&self) -> bool {
        matches!(self, Self::Voting | Self::Serving)
    }
}

/// The chunk usage of a zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Chunks {
    /// The number of live chunks.
    pub count: u64,
    /// Their stored size in bytes.
    pub bytes: u64,
    /// Free space in bytes, if the storage engine reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
}

/// The progress of repair. Counters start at zero when the gateway starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Repair {
    /// Whether the catalog responded. If it did not, `rebuilding` and `incompleteBlobs` are meaningless.
    pub known: bool,
    /// Whether blobs are still being scanned for the copies that a zone has lost.
    pub rebuilding: bool,
    /// The current number of blobs with fewer than three copies, counted up to 1,000.
    pub incomplete_blobs: u64,
    /// Copies created.
    pub copies_made: u64,
    /// Their stored size in bytes.
    pub copied_bytes: u64,
    /// Failed attempts to create a copy. They are retried.
    pub copies_failed: u64,
    /// Chunks that are known to be unreadable, apart from accepted losses. Any value above 0 needs an administrator.
    pub chunks_without_copy: u64,
    /// Object versions in which an audit has found other bytes than were stored. Any value above 0 needs an administrator.
    #[serde(default)]
    pub wrong_versions: u64,
    /// Corrupt copies found, each counted once.
    pub damage_found: u64,
    /// Corrupt copies that are currently waiting for repair.
    pub damage_waiting: u64,
    /// Corrupt copies that were removed from their blob's record.
    pub damage_cleared: u64,
    /// The bytes that are left to copy, estimated from the sizes of the zones. Absent while no blob lacks a copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_left: Option<u64>,
    /// How long that takes at the recent rate of all gateways. Absent while that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds_left: Option<u64>,
    /// The rate of all gateways in the last 10 s, estimated from this gateway's share. Absent while it copies nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
    /// This gateway's current rate limit, summed over the catalog databases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit_bytes_per_second: Option<u64>,
    /// Whether an administrator has paused the job `repair`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
}

impl Repair {
    /// Whether repair has known work left. Until it is done, losing another zone can lose data.
    #[must_use]
    pub fn is_at_work(&self) -> bool {
        self.rebuilding || self.incomplete_blobs > 0 || self.damage_waiting > 0
    }
}

/// A request to replace a zone whose SeaweedFS cluster is permanently lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReplaceZone {
    /// The incarnation to end. Defaults to the current one. Setting it makes the request safe to retry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub life: Option<u64>,
    /// Whether to replace the zone. If `false`, the request is a dry run.
    #[serde(default)]
    pub confirm: bool,
    /// Proceeds even if chunks become unreadable, or another zone is offline or has unverified volumes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_data_loss: bool,
}

/// A request to replace the SeaweedFS volumes that a zone has lost. It is safe to repeat.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReplaceMissing {
    /// Whether to make the change. If `false`, the request is a dry run.
    #[serde(default)]
    pub confirm: bool,
    /// The volume servers that will not return, each as its address, its host or its pod. One that responds is not lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_servers: Vec<String>,
    /// Proceeds even if chunks become unreadable, or if the whole zone is lost and another one is not healthy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_data_loss: bool,
}

/// What a zone has lost, and whether Cairn has abandoned it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MissingReplacement {
    /// The zone's name.
    pub name: String,
    /// Whether the change was made. `false` after a dry run, and while `waitsFor` has an entry.
    pub done: bool,
    /// Whether every volume is affected, so that the zone starts a new incarnation. Also set while no master responds.
    pub whole_zone: bool,
    /// The volume servers that do not serve all of their volumes.
    pub servers: Vec<AffectedServer>,
    /// What must happen before Cairn abandons any volume, one sentence each. Repeat the request until it has none.
    pub waits_for: Vec<String>,
    /// The state in which the loss of the affected volumes leaves their data. Absent if the gateway has not counted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impact: Option<Figures>,
    /// Whether the master had stopped creating volumes after the loss of its state, and now creates them again.
    pub resumed_growth: bool,
}

/// A volume server that does not serve all of its volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AffectedServer {
    /// Its HTTP host and port.
    pub address: String,
    /// What Cairn knows about it.
    pub state: VolumeServerState,
    /// The volumes that it has lost. While that is unknown, all of its volumes.
    pub volumes: Vec<u32>,
}

/// Why a volume server does not serve its volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum VolumeServerState {
    /// It runs and lacks the volumes, so they are lost.
    Emptied,
    /// It does not respond, and the request says that it will not return.
    DeclaredLost,
    /// It does not respond.
    Silent,
    /// It responds, but has not registered with the master.
    Unregistered,
    /// It has volumes that Cairn cannot verify.
    Unverified,
}

/// A request to declare SeaweedFS volumes permanently lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct GiveUpVolumes {
    /// The volume IDs.
    pub volumes: Vec<u32>,
    /// Runs all checks, and changes nothing. A gateway that does not know this field rejects the request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Proceeds even if chunks become unreadable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_data_loss: bool,
}

/// The result of declaring volumes lost, or of a dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LostVolumes {
    /// Whether nothing was changed.
    #[serde(default)]
    pub dry_run: bool,
    /// The state in which this leaves the data that has a copy there. Absent if counting it takes too long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impact: Option<Figures>,
}

/// The result of replacing a zone, or of a dry run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ZoneReplacement {
    /// The zone's name.
    pub name: String,
    /// Whether the new incarnation has started. `false` after a dry run.
    pub done: bool,
    /// The old incarnation.
    pub before: u64,
    /// The new incarnation.
    pub next: u64,
    /// The state in which this leaves the data that has a copy there. Absent if counting it takes too long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impact: Option<Figures>,
}

// -- the catalog ----------------------------------------------------------------------------------------------------------------

/// Whether the catalog may be a copy, or may have lost acknowledged writes in a restore or a failover.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CatalogStatus {
    /// The verified PostgreSQL primary. Absent in embedded mode, or while there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<CatalogPrimary>,
    /// The PostgreSQL servers, as this gateway last saw them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<CatalogServer>,
    /// Whether the catalog awaits a review. Until then, garbage collection, lifecycle rules and the trash are paused.
    pub may_lack: bool,
    /// A number that rises whenever the catalog is found to be copied, moved or rolled back.
    pub generation: i64,
    /// The last generation that an administrator has reviewed.
    pub reviewed: i64,
    /// The latest PostgreSQL timeline that no gateway could confirm to hold all acknowledged writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unattested: Option<i64>,
    /// Whether a zone's SeaweedFS cluster does not match this catalog, because one of the two is a copy or was restored.
    #[serde(default)]
    pub zones_differ: bool,
    /// Why reads could not use the standbys, and no early failover could start, if the PostgreSQL primary were lost now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby_reads_disabled: Option<String>,
    /// Whether the promotion gate protects this database. Absent in embedded mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gate: Option<PromotionGate>,
    /// What the backup tool of a PostgreSQL catalog last reported. Absent if none has, and in embedded mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<CatalogBackup>,
    /// The verdict on a restore by the Helm chart, until its review.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<CatalogRestore>,
    /// Set if the status is unknown because the database is unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The buckets that no client can reach since a restore. Only the first database's status has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable_buckets: Vec<crate::UnreachableBucket>,
    /// The additional databases whose bucket names have not been reconciled since the first one was restored. No bucket can be
    /// created while there is one. Only the first database's status has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreconciled_databases: Vec<usize>,
    /// The status of the additional catalog databases, starting with number 1.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub further: Vec<Self>,
}

/// A server of the catalog's connection string.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CatalogServer {
    /// The host and the port.
    pub address: String,
    /// `primary` or `standby`, as the server reports. Absent if it does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Why the gateway cannot use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl std::fmt::Display for CatalogServer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state: Vec<_> = self.role.iter().chain(&self.error).map(|text| text.replace(char::is_control, " ")).collect();
        write!(formatter, "{}: {}", self.address, state.join(", but "))
    }
}

/// The report of a PostgreSQL catalog's backup tool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CatalogBackup {
    /// The latest point in time that can be restored, in ISO 8601. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restorable_to: Option<String>,
    /// The age of that point in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_seconds: Option<u64>,
    /// When the tool reported, in ISO 8601.
    pub reported: String,
    /// The estimated time until unarchived WAL fills the primary's volume. Absent unless the tool reports that it grows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wal_full_in_seconds: Option<u64>,
    /// A sentence for each kind of risk that the tool has found, such as `slow_lookups`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub risks: BTreeMap<String, String>,
}

/// The comparison of a restored catalog with its archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CatalogRestore {
    /// Whether the recovery has replayed the whole archive, or has reached its target. Absent if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete: Option<bool>,
    /// The evidence, or why there is none.
    pub detail: String,
}

/// A request to record that a catalog database was restored from a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RestoredCatalog {
    /// The number of the catalog database, from 0. Required if the store has several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<usize>,
    /// For the first of several databases: let clients create buckets although an unavailable database may hold buckets whose
    /// names the restore has lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_unreconciled_names: bool,
}

/// A PostgreSQL server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CatalogPrimary {
    /// The host, as in the connection string.
    pub host: String,
    /// The port.
    pub port: u16,
    /// The timeline that it is writing.
    pub timeline: i64,
}

/// A request to record that an administrator has reviewed a possible loss of writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReviewedCatalog {
    /// The `generation` that was reviewed.
    pub generation: i64,
    /// Whether to keep a restore that is not known to be complete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_incomplete_restore: bool,
    /// The `unattested` timeline that was reviewed, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unattested: Option<i64>,
    /// The number of the catalog database, from 0. Required if the store has several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<usize>,
}
