//! The administration API, version 1: the paths, and what is asked and answered there, as JSON.
//!
//! It is the same for whoever administers: over the Unix socket, or over the network (K2). Within a version, answers may gain fields and
//! requests may gain optional ones; nothing else changes. Requests with a field that this version does not know are refused, so that nobody
//! believes in a restriction that was not understood. A secret stands in one request (import) and in one answer (creation), and nowhere else.
//! What stands here in `///` is what readers of the OpenAPI document see.
//!
//! Lists take `limit` (1 to 1,000, which is also the default) and `after` (an answer's `next`). A page may be empty and yet have a `next`.
//! An error is a status of 4xx or 5xx with a [`Failure`].

mod buckets;
pub mod socket;
pub mod tokens;

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use buckets::{
    Bucket, DefaultRetention, NewBucket, ObjectLock, Quota, RestoreBucket, RetentionMode, SetVersioning, TrashedBucket, Usage,
    Versioning,
};

/// The account of a tenant that keys act for where nothing else is said.
pub const DEFAULT_ACCOUNT: &str = "root";
/// The longest list in one answer, and the default.
pub const LIST_LIMIT_MAX: u32 = 1000;

/// Percent-encodes a path segment or a query value (RFC 3986, section 2.3).
pub fn encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// What went wrong, for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum FailureCode {
    /// The request makes no sense. Nothing changed.
    Invalid,
    /// The caller has not shown who it is: no token, no client certificate, or one that is not known here. Nothing changed.
    Unauthenticated,
    /// The caller may not administer.
    Forbidden,
    /// There is no such thing.
    NotFound,
    /// This version of the service has no such path.
    UnknownPath,
    /// The path takes other methods.
    MethodNotAllowed,
    /// The request is too long.
    TooLarge,
    /// Too many attempts with credentials that are not known here. Nothing changed.
    TooManyAttempts,
    /// There is one already. Nothing changed.
    Exists,
    /// It still holds something. Nothing changed.
    InUse,
    /// It holds something that Object Lock may retain. Nothing changed.
    Retained,
    /// The tenant has as many buckets as it may have. Nothing changed.
    TooManyBuckets,
    /// The store is starting or stopping, or cannot do this now. Nothing changed.
    Unavailable,
    /// The change may or may not have been made.
    OutcomeUnknown,
    /// A bug, or damage.
    Internal,
    /// A code of a later server.
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

/// The body of every answer that is an error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Failure {
    /// For programs.
    pub code: FailureCode,
    /// For people: what happened, and what to do.
    pub message: String,
}

/// An answer that says nothing more than that it was done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Empty {}

/// A page of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}List")]
pub struct List<T> {
    /// In order.
    pub items: Vec<T>,
    /// Where the next page starts, as `after`; none at the end of the list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

// -- zones -----------------------------------------------------------------------------------------------------------------------

/// How the store and its zones are doing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreStatus {
    /// The store's id, 32 hexadecimal digits.
    pub store: String,
    /// Whether objects can be written now.
    pub ready: bool,
    /// Why not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// What else is to be known, a sentence each: further catalog databases whose buckets cannot be written to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<String>,
    /// The three zones.
    pub zones: Vec<Zone>,
    /// How the copies are kept whole.
    pub repair: Repair,
}

/// A zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Zone {
    /// Its name.
    pub name: String,
    /// Where it is: its directory, or the masters of its SeaweedFS cluster.
    pub path: String,
    /// Its present life; a zone that has lost its memory begins a new one (L7).
    pub incarnation: u64,
    /// What it is doing.
    #[serde(flatten)]
    pub phase: ZonePhase,
    /// Its chunks, while they are open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chunks: Option<Chunks>,
    /// Why they are not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chunks_reason: Option<String>,
    /// Directories with what it held before it lost its memory, the oldest first. They are kept until it has all its copies again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept_aside: Vec<String>,
    /// What is to be known of its SeaweedFS cluster, a sentence each: volumes that are away, or have forgotten something.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<String>,
    /// Whether writes are sent to it as in good times.
    pub takes_writes: bool,
    /// Whether reads are.
    pub takes_reads: bool,
    /// Whether it has no space left: the last write was refused for that.
    #[serde(default)]
    pub is_full: bool,
}

/// What a zone is doing: its log of the catalog, where it is a directory, or its SeaweedFS cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "phase", rename_all = "camelCase")]
pub enum ZonePhase {
    /// Being opened.
    Opening,
    /// Reading what it missed from the other zones' logs.
    CatchingUp {
        /// The last batch that it has.
        at: u64,
        /// The last batch that there is.
        of: u64,
    },
    /// Its catalog is being copied from another zone.
    Rebuilding {
        /// Why.
        reason: String,
        /// Rows copied so far.
        rows: u64,
    },
    /// Takes part in every commit.
    Voting,
    /// Cannot be used now; it is looked at again and again.
    Away {
        /// Why.
        reason: String,
    },
    /// Left alone: not a directory to touch (L9).
    Refused {
        /// Why.
        reason: String,
    },
    /// Its cluster is its own, and is used.
    Serving,
    /// Its cluster does not answer; it is asked again and again.
    Unreachable {
        /// Why.
        reason: String,
    },
    /// Its cluster answers, and has not shown that it is the zone's own: it is read, and not written to.
    Unproven {
        /// Why.
        reason: String,
    },
}

/// The chunks of a zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Chunks {
    /// Live ones.
    pub count: u64,
    /// Their stored bytes.
    pub bytes: u64,
    /// Bytes that can still be written, where the engine can tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
}

/// How copies are repaired. Numbers are since the start of the process, if not said otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Repair {
    /// Whether the catalog has said what lacks copies, now: the two numbers that follow mean nothing without.
    pub known: bool,
    /// Whether blobs are still being looked through for those that a zone has lost (B2).
    pub rebuilding: bool,
    /// Blobs that have less than three copies now; counted up to 1,000.
    pub incomplete_blobs: u64,
    /// Copies that were made.
    pub copies_made: u64,
    /// Their stored bytes.
    pub copied_bytes: u64,
    /// Copies that could not be made at the time; they are tried again.
    pub copies_failed: u64,
    /// Chunks of which no good copy was found. Anything but 0 needs a person.
    pub chunks_without_copy: u64,
    /// Copies that were found damaged, each once.
    pub damage_found: u64,
    /// Copies that were reported as damaged and that repair has not seen to.
    pub damage_waiting: u64,
    /// Damaged copies that were taken off their records.
    pub damage_cleared: u64,
}

impl Repair {
    /// Whether something is to be repaired, as far as is known: until it is, the loss of another zone may lose data.
    #[must_use]
    pub fn is_at_work(&self) -> bool {
        self.rebuilding || self.incomplete_blobs > 0 || self.damage_waiting > 0
    }
}

/// A zone's cluster is lost for good.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReplaceZone {
    /// The life that is to end; the present one where it is not given. With it, the same request can be made again when its answer was lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub life: Option<u64>,
    /// Do it. Without this, it is only looked whether it could be done.
    #[serde(default)]
    pub confirm: bool,
}

/// Volumes of a zone's cluster that are lost for good.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct GiveUpVolumes {
    /// Their numbers.
    pub volumes: Vec<u32>,
}

/// A new life of a zone, in which everything is copied to it anew.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ZoneReplacement {
    /// The zone.
    pub name: String,
    /// Whether it has begun.
    pub done: bool,
    /// The life that ends.
    pub before: u64,
    /// The life that begins.
    pub next: u64,
}

// -- the catalog -----------------------------------------------------------------------------------------------------------------

/// Whether the catalog may have forgotten something that it had acknowledged: after a restore, or after a standby was promoted that lacked something (P5).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CatalogStatus {
    /// The PostgreSQL server that this gateway believes now; none where there is none, or where the catalog is in the zones' directories.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<CatalogPrimary>,
    /// Whether it may lack something, and no administrator has looked: until one has, nothing that nobody names is removed.
    pub may_lack: bool,
    /// How often it has forgotten something.
    pub generation: i64,
    /// Up to which of these times an administrator has looked.
    pub reviewed: i64,
    /// The latest timeline of which nobody could say that it has everything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unattested: Option<i64>,
    /// Why nothing is known of it: it does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The same of the store's further databases, in the order of their numbers, from 1.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub further: Vec<Self>,
}

/// A catalog database was restored from a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RestoredCatalog {
    /// Which of the store's databases, 0 being the first. It has to be given where there are several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<usize>,
}

/// A PostgreSQL server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CatalogPrimary {
    /// As the connection string names it.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The timeline that it writes.
    pub timeline: i64,
}

/// An administrator has looked at what a catalog may lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReviewedCatalog {
    /// The `generation` that he has seen.
    pub generation: i64,
    /// The `unattested` timeline that he has seen, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unattested: Option<i64>,
    /// Which of the store's databases, 0 being the first. It has to be given where there are several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<usize>,
}

// -- the audit -------------------------------------------------------------------------------------------------------------------

/// An audit to be started: a look at every object, and at every copy of every chunk in every zone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewAudit {
    /// How many bytes a second it may read, all zones together; 64 MiB where it is not given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub bytes_per_second: Option<u64>,
    /// How long it waits before it looks again at what looked wrong, seconds; 60 where it is not given. With less, what clients change
    /// meanwhile may be told as wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 3600))]
    pub settle_seconds: Option<u64>,
}

/// Where an audit is, or how it ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum AuditState {
    /// It looks whether each object's bytes have a place.
    Objects,
    /// It reads each copy of each chunk.
    Copies,
    /// It asks for the name of each copy that the zones list.
    Zones,
    /// It waits, and looks again at what looked wrong.
    SecondLook,
    /// It has looked at everything.
    Done,
    /// It was stopped.
    Stopped,
    /// It could not go on.
    Failed,
}

/// An audit: the one that runs, or the last one since the process started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Audit {
    /// Where it is, or how it ended.
    pub state: AuditState,
    /// Why it could not go on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// How long it has run, or ran, seconds.
    pub seconds: u64,
    /// Whether it has looked at everything, and every object's bytes are there, whole, in all three zones.
    pub whole: bool,
    /// Objects, with their other versions.
    pub objects: AuditedObjects,
    /// Chunks that something refers to.
    pub chunks: u64,
    /// Of these, chunks of which no zone that answers has a good copy. Anything but 0 needs a person.
    pub chunks_without_copy: u64,
    /// What was found in each zone.
    pub zones: Vec<AuditedZone>,
    /// What is wrong, in words, the first of it.
    pub findings: Vec<String>,
}

/// What an audit found of objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditedObjects {
    /// Buckets.
    pub buckets: u64,
    /// Versions, current ones and others.
    pub versions: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Versions whose bytes are not all where they should be.
    pub broken: u64,
}

/// What an audit found in a zone.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditedZone {
    /// Its name.
    pub name: String,
    /// Copies that were read and are whole.
    pub good: u64,
    /// Their stored bytes.
    pub good_bytes: u64,
    /// Chunks that have no copy here.
    pub absent: u64,
    /// Copies that are damaged, or not where they should be.
    pub damaged: u64,
    /// Copies that were damaged, and were replaced while the audit ran.
    pub replaced: u64,
    /// Copies that could not be read because the zone did not answer.
    pub unread: u64,
    /// Copies that the zone lists, those included that wait for their deletion; none where it did not list all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed: Option<u64>,
    /// Their stored bytes.
    pub listed_bytes: u64,
    /// Of these, copies that nothing refers to yet: of writes under way, or of writes that came to nothing, whose writer's session has not ended.
    pub waiting: u64,
    /// Their stored bytes.
    pub waiting_bytes: u64,
    /// Of these, copies that nothing refers to and nothing ever will: garbage that the next sweep of everything removes.
    pub left_over: u64,
    /// Their stored bytes.
    pub left_over_bytes: u64,
}

// -- tenants, accounts -----------------------------------------------------------------------------------------------------------

/// A tenant to be made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewTenant {
    /// Its name.
    pub name: String,
    /// The identity behind the name, such as a namespace's UID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<String>,
}

/// Another identity for a tenant, which inherits all that it has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AdoptTenant {
    /// The identity, such as the UID of a namespace that was made again.
    pub uid: String,
}

/// What a tenant may have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TenantQuota {
    /// Buckets; as many as it likes where this is not given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub buckets: Option<u64>,
}

/// A tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tenant {
    /// Its name.
    pub name: String,
    /// The identity behind the name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<String>,
    /// When it was made, ISO 8601.
    pub created: String,
    /// How many buckets it may have; as many as it likes where this is not given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub buckets_max: Option<u64>,
}

/// A move of the store to other engines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewMigration {
    /// The absolute path of the other store's configuration file, on the machine where this one is served.
    pub configuration: String,
}

/// Where a move is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum MigrationState {
    /// The other store is being opened.
    Opening,
    /// Everything is being copied.
    Copying,
    /// All was copied once, and changes follow.
    Following,
    /// The rest is being copied, and nothing changes meanwhile.
    Finishing,
    /// All is there, and this store changes nothing any more.
    Done,
    /// It was stopped, and can be started again.
    Stopped,
    /// It could not begin. This store serves as before.
    Failed,
}

/// How a move of the store to other engines is going, or went.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Migration {
    /// Where it is.
    pub state: MigrationState,
    /// The other store's configuration file.
    pub configuration: String,
    /// For how long it has gone on, or went on.
    pub seconds: u64,
    /// How often everything was compared.
    pub passes: u64,
    /// Rows that were compared in this round.
    pub rows_compared: u64,
    /// Rows that were written there.
    pub rows_changed: u64,
    /// Rows that the last whole round wrote there.
    pub rows_changed_last: u64,
    /// Blobs that were copied.
    pub blobs_copied: u64,
    /// Bytes of data in them.
    pub bytes_copied: u64,
    /// For how long nothing changed at the end, milliseconds.
    pub stood_still_ms: u64,
    /// What keeps it from going on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// An account to be made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewAccount {
    /// Its name, of which its tenant has no other.
    pub name: String,
    /// Its tenant; the default one where none is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

/// An account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Account {
    /// Its canonical id, 64 hexadecimal digits.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its tenant.
    pub tenant: String,
    /// When it was made, ISO 8601.
    pub created: String,
}

// -- access keys -----------------------------------------------------------------------------------------------------------------

/// Where a grant holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Scope {
    /// In one bucket.
    Bucket,
    /// In every bucket of the key's tenant, those to come included.
    Tenant,
    /// Everywhere: a root key.
    Store,
}

/// What a grant allows; each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Access {
    /// Read and list.
    Read,
    /// Also write and delete objects.
    Write,
    /// Also make, configure and remove buckets.
    Administer,
}

/// A right that a key has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Grant {
    /// Where.
    pub scope: Scope,
    /// The bucket's name, where the scope is a bucket; in an answer it is missing where the bucket no longer exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// What.
    pub access: Access,
}

/// The secret half of a key. It does not show itself in logs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Secret(…)")
    }
}

/// Both halves of a key that exists already elsewhere.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Credentials {
    /// The public half.
    pub access_key_id: String,
    /// The secret half.
    pub secret_access_key: Secret,
}

/// A key to be made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewKey {
    /// What it opens, at least one thing.
    pub grants: Vec<Grant>,
    /// The tenant in which it resolves bucket names; the default one where none is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Who it acts for, by id or name. Where none is given: the owner of the first bucket that it opens, else the tenant's account `root`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// For people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Both halves, to import a key; new ones are made where none are given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<Credentials>,
}

/// When a key is to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ExpireKey {
    /// So many seconds from now on; a year at most.
    #[schemars(range(max = 31_536_000))]
    pub seconds: u64,
}

/// A key, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Key {
    /// The public half.
    pub access_key_id: String,
    /// The tenant in which it resolves bucket names.
    pub tenant: String,
    /// The name of the account that it acts for.
    pub account: String,
    /// That account's id.
    pub account_id: String,
    /// What it opens, and nothing else.
    pub grants: Vec<Grant>,
    /// Whether it opens anything at all.
    pub enabled: bool,
    /// From then on it opens nothing, ISO 8601.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// For people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// When it was made, ISO 8601.
    pub created: String,
}

/// A key that was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CreatedKey {
    /// The key.
    #[serde(flatten)]
    pub key: Key,
    /// The secret half, which cannot be had again; missing where the key was imported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_access_key: Option<Secret>,
}
