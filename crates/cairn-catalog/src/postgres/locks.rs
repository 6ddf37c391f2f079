//! The locks that each command takes before it reads, which make commands linearizable (invariant 3).
//!
//! Everything that a command's result depends on is covered by one of these locks, or by the row lock on a reference count
//! (blobs, manifests). They are PostgreSQL advisory locks, so they can cover rows that do not exist, and taking them writes
//! nothing. They are taken in numeric order and cannot deadlock each other. Row locks still can; the server then aborts one
//! transaction, which is retried.

use std::collections::BTreeMap;

use cairn_types::{BucketId, SessionId, UploadId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::allow_list;
use super::settings::PostgresSettings;
use crate::state::Command;
use crate::{
    AddLocatorsBatch, ImportKey, ImportedContent, ImportedVersion, LifecycleTarget, MoveLocatorsBatch, NewContent,
    RestoreVersion, SaveImport, SaveNoteEntries, SourceVersion, UploadName,
};

/// What a lock protects.
#[derive(Debug, Clone, Copy)]
enum Scope {
    /// Tenants, accounts, users, access keys, store settings, and the names and settings of buckets.
    Directory = 1,
    /// A bucket's existence, and the settings that affect its commits. Shared by every write to the bucket.
    Bucket = 2,
    /// The versions of a key.
    Key = 3,
    /// An upload's existence and its set of parts. Shared by writers of parts.
    Upload = 4,
    /// One part of an upload.
    Part = 5,
    /// A writer session. Shared by its commits (P1).
    Session = 6,
    /// The highest session id.
    NewSession = 7,
    /// The zones' incarnations. Shared by every commit of locators (B3).
    Zones = 8,
    /// The release of unreferenced parts. Shared by the reapers, which skip each other's queue rows.
    Reaping = 9,
    /// A blob that does not exist yet.
    NewBlob = 10,
    /// The lease on a background job.
    Lease = 11,
    /// A note.
    Note = 12,
    /// A bucket's lifecycle rules and their progress (E1).
    Lifecycle = 20,
    /// An import's progress.
    Import = 21,
    /// The records of a bucket's queues.
    Queues = 22,
    /// The usage history.
    Meters = 23,
    /// The demand under rate limits. A gateway writes only its own row, so all share this lock.
    Demands = 24,
    /// The release of a bucket's kept versions. Shared by the commits that restore one.
    Kept = 25,
}

/// A set of locks, in acquisition order.
#[derive(Debug, Default)]
pub(super) struct Locks {
    seed: u64,
    is_shared: BTreeMap<i64, bool>,
}

/// Separates the locks of different schemas in one database.
pub(super) fn seed(settings: &PostgresSettings) -> u64 {
    xxh3_64(settings.schema.as_bytes())
}

/// The lock that protects the highest session id.
pub(super) fn new_session(settings: &PostgresSettings) -> i64 {
    number(Scope::NewSession, &[], seed(settings))
}

/// The id of the advisory lock on `name` in this scope.
fn number(of: Scope, name: &[u8], seed: u64) -> i64 {
    xxh3_64_with_seed(name, seed.wrapping_add(of as u64)).cast_signed()
}

impl Locks {
    /// The locks that a command needs.
    pub(super) fn of(command: &Command, seed: u64) -> Self {
        let mut locks = Self { seed, is_shared: BTreeMap::new() };
        locks.add(command);
        locks
    }

    /// The lock ids, and for each whether it is shared.
    pub(super) fn arguments(&self) -> (Vec<i64>, Vec<bool>) {
        self.is_shared.iter().map(|(id, shared)| (*id, *shared)).unzip()
    }

    /// Whether the set locks the zones exclusively, which blocks every writer of blobs.
    pub(super) fn are_zones_exclusive(&self) -> bool {
        self.is_shared.get(&number(Scope::Zones, &[], self.seed)) == Some(&false)
    }

    fn lock(&mut self, of: Scope, name: &[u8], shared: bool) {
        // A hash collision only makes two commits wait for each other.
        let id = number(of, name, self.seed);
        // A lock that is requested in both modes is exclusive.
        let is_shared = self.is_shared.entry(id).or_insert(shared);
        *is_shared = *is_shared && shared;
    }

    fn exclusive(&mut self, of: Scope, name: &[u8]) {
        self.lock(of, name, false);
    }

    fn shared(&mut self, of: Scope, name: &[u8]) {
        self.lock(of, name, true);
    }

    /// Adds the lock that closing this session needs.
    pub(super) fn close(&mut self, session: SessionId) {
        self.exclusive(Scope::Session, &session.0.to_be_bytes());
    }

    /// Whether the set allows closing this session.
    pub(super) fn closes(&self, session: SessionId) -> bool {
        self.is_shared.get(&number(Scope::Session, &session.0.to_be_bytes(), self.seed)) == Some(&false)
    }

    fn bucket(&mut self, bucket: BucketId) {
        self.shared(Scope::Bucket, &bucket.0.to_be_bytes());
    }

    fn key(&mut self, bucket: BucketId, key: &[u8], shared: bool) {
        self.lock(Scope::Key, &[&bucket.0.to_be_bytes(), key].concat(), shared);
    }

    fn source(&mut self, source: &SourceVersion) {
        // Keeps the source's data alive until this commit references it too (B5).
        self.key(source.bucket, source.key.as_bytes(), true);
    }

    fn session(&mut self, session: SessionId) {
        self.shared(Scope::Session, &session.0.to_be_bytes());
    }

    fn upload(&mut self, UploadId(id): UploadId, shared: bool) {
        self.lock(Scope::Upload, &id, shared);
    }

    fn part(&mut self, upload: &UploadName, number: u32) {
        self.bucket(upload.bucket);
        self.upload(upload.upload_id, true);
        self.exclusive(Scope::Part, &[upload.upload_id.0.as_slice(), &number.to_be_bytes()].concat());
    }

    fn content(&mut self, content: &NewContent) {
        if let NewContent::Blobs(blobs) = content.stored() {
            self.shared(Scope::Zones, &[]);
            for blob in blobs {
                self.exclusive(Scope::NewBlob, &blob.id.encode());
            }
        }
    }

    fn import(&mut self, session: SessionId, bucket: BucketId, key: &[u8], version: Option<&ImportedVersion>) {
        self.bucket(bucket);
        self.session(session);
        self.key(bucket, key, false);
        self.shared(Scope::Zones, &[]);
        match version.and_then(|version| version.object.as_ref()) {
            Some((ImportedContent::Whole(content), _)) => self.content(content),
            Some((ImportedContent::Parts(upload, _), _)) => self.upload(*upload, false),
            None => {}
        }
    }

    fn add(&mut self, command: &Command) {
        match command {
            Command::PutVersion(request) => {
                self.bucket(request.bucket);
                self.session(request.session);
                self.key(request.bucket, request.key.as_bytes(), false);
                self.content(&request.content);
                // The replaced version may release a blob.
                self.shared(Scope::Zones, &[]);
            }
            Command::CopyVersion(request) => {
                self.bucket(request.bucket);
                self.session(request.session);
                self.source(&request.source);
                self.key(request.bucket, request.key.as_bytes(), false);
                self.shared(Scope::Zones, &[]);
            }
            Command::RestoreKept(request) => {
                self.bucket(request.bucket);
                self.session(request.session);
                self.shared(Scope::Kept, &request.bucket.0.to_be_bytes());
                self.key(request.bucket, request.source.key.as_bytes(), false);
                self.shared(Scope::Zones, &[]);
            }
            Command::ReleaseKept(request) => {
                self.bucket(request.bucket);
                self.exclusive(Scope::Kept, &request.bucket.0.to_be_bytes());
                self.shared(Scope::Zones, &[]);
            }
            Command::ChangeVersion(request) => {
                self.bucket(request.bucket);
                self.key(request.bucket, request.key.as_bytes(), false);
            }
            Command::DeleteVersion(request) => {
                self.bucket(request.bucket);
                self.key(request.bucket, request.target.key.as_bytes(), false);
                self.shared(Scope::Zones, &[]);
            }
            Command::DeleteVersions(request) => {
                self.bucket(request.bucket);
                self.shared(Scope::Zones, &[]);
                for target in &request.targets {
                    self.key(request.bucket, target.key.as_bytes(), false);
                }
            }
            Command::CreateUpload(request) => self.bucket(request.bucket),
            Command::PutPart(request) => {
                self.part(&request.upload, request.part_number);
                self.session(request.session);
                self.content(&request.content);
                self.shared(Scope::Zones, &[]);
            }
            Command::CopyPart(request) => {
                self.part(&request.upload, request.part_number);
                self.session(request.session);
                self.source(&request.source);
                self.shared(Scope::Zones, &[]);
            }
            Command::CompleteUpload(request) => {
                self.bucket(request.upload.bucket);
                self.upload(request.upload.upload_id, false);
                self.key(request.upload.bucket, request.upload.key.as_bytes(), false);
                self.shared(Scope::Zones, &[]);
            }
            Command::AbortUpload(name) => {
                self.bucket(name.bucket);
                self.upload(name.upload_id, false);
            }
            Command::ApplyLifecycle(request) => {
                self.bucket(request.bucket);
                self.exclusive(Scope::Lifecycle, &request.bucket.0.to_be_bytes());
                self.shared(Scope::Zones, &[]);
                for target in &request.scan.targets {
                    match target {
                        LifecycleTarget::Version { key, .. } => self.key(request.bucket, key.as_bytes(), false),
                        LifecycleTarget::Upload { id, .. } => self.upload(*id, false),
                    }
                }
            }
            Command::ImportKey(ImportKey { session, change, append }) => {
                self.import(*session, change.bucket, change.key.as_bytes(), append.as_ref());
            }
            Command::RestoreVersion(RestoreVersion { session, row, version }) => {
                self.import(*session, row.bucket, row.key.as_bytes(), Some(version));
            }
            Command::SaveImport(SaveImport { bucket, .. }) | Command::ForgetImport(bucket) => {
                self.exclusive(Scope::Import, &bucket.0.to_be_bytes());
            }
            Command::UpdateQueue(request) => self.exclusive(Scope::Queues, &request.bucket.0.to_be_bytes()),
            Command::AddTraffic(_) | Command::AddSizes(_) | Command::PruneMeters(()) => self.exclusive(Scope::Meters, &[]),
            Command::ExchangeDemand(_) => self.shared(Scope::Demands, &[]),
            Command::AddLocators(AddLocatorsBatch { session, .. }) | Command::MoveLocators(MoveLocatorsBatch { session, .. }) => {
                self.session(*session);
                self.shared(Scope::Zones, &[]);
            }
            Command::ConvertBlob(request) => {
                self.session(request.session);
                self.shared(Scope::Zones, &[]);
                self.exclusive(Scope::NewBlob, &request.id.superseded(request.from.layout).encode());
            }
            Command::ClearLocators(_) | Command::ConfirmDeletions(_) => self.shared(Scope::Zones, &[]),
            Command::Reap(_) => {
                self.shared(Scope::Reaping, &[]);
                self.shared(Scope::Zones, &[]);
            }
            Command::OpenSession(_) | Command::ChangeHistory(_) => self.exclusive(Scope::NewSession, &[]),
            // Writes rows of every table, in a catalog that is not serving.
            Command::ImportRows(request) => {
                self.exclusive(Scope::Directory, &[]);
                self.exclusive(Scope::NewSession, &[]);
                self.exclusive(Scope::Note, crate::notes::VOLUME_INDEX.name.as_bytes());
                self.session(request.session);
                self.shared(Scope::Zones, &[]);
            }
            // Excludes a concurrent close, which this write would undo by recreating the session's row.
            Command::HeartbeatSession(session) => self.session(*session),
            Command::TakeLease(request) => {
                self.session(request.session);
                self.exclusive(Scope::Lease, request.name.as_bytes());
            }
            Command::ReleaseLease(request) => self.exclusive(Scope::Lease, request.name.as_bytes()),
            Command::SaveNote(note) | Command::SaveNoteEntries(SaveNoteEntries { note, .. }) => {
                self.exclusive(Scope::Note, note.name.as_bytes());
            }
            Command::CloseSession(session) => self.close(*session),
            // The result says which sessions are closed, so none may open meanwhile. The caller adds the locks of the silent
            // sessions.
            Command::CloseSilentSessions(_) => self.shared(Scope::NewSession, &[]),
            Command::RetireIncarnation(_) | Command::AdvanceRebuild(_) => self.exclusive(Scope::Zones, &[]),
            Command::CreateTenant(_)
            | Command::AdoptTenant(_)
            | Command::LimitTenant(_)
            | Command::ChangeStoreSetting(_)
            | Command::DeleteTenant(_)
            | Command::CreateAccount(_)
            | Command::DeleteAccount(_)
            | Command::ChangeEntity(_)
            | Command::CreateAccessKey(_)
            | Command::UpdateAccessKey(_)
            | Command::DeleteAccessKey(_)
            | Command::CreateBucket(_)
            | Command::MarkBucketForPurge(_)
            | Command::RestoreBucket(_) => self.exclusive(Scope::Directory, &[]),
            Command::RaiseFormat(_) | Command::StartKeeping(()) => {
                self.exclusive(Scope::Directory, &[]);
                // A commit that has read the old state writes no index rows (B8) or keeps no version (V1), so it must end first.
                self.exclusive(Scope::Zones, &[]);
            }
            Command::SetVersioning(request) => {
                self.exclusive(Scope::Directory, &[]);
                self.exclusive(Scope::Bucket, &request.bucket.0.to_be_bytes());
            }
            Command::ConfigureBucket(request) => {
                self.exclusive(Scope::Directory, &[]);
                // Once a change of the rules is acknowledged, no commit applies the old ones (E1).
                self.exclusive(Scope::Lifecycle, &request.bucket.0.to_be_bytes());
                self.exclusive(Scope::Queues, &request.bucket.0.to_be_bytes());
                // Every later commit applies the new setting, even if its request started earlier.
                if allow_list::affects_commits(&request.setting) {
                    self.exclusive(Scope::Bucket, &request.bucket.0.to_be_bytes());
                }
            }
            Command::TrashBucket(request) => {
                self.exclusive(Scope::Directory, &[]);
                self.exclusive(Scope::Bucket, &request.bucket.0.to_be_bytes());
            }
            Command::DeleteBucket(request) => {
                self.exclusive(Scope::Directory, &[]);
                self.exclusive(Scope::Bucket, &request.bucket.0.to_be_bytes());
                self.exclusive(Scope::Queues, &request.bucket.0.to_be_bytes());
                // Releasing parts changes the bucket's usage while the bucket exists.
                self.exclusive(Scope::Reaping, &[]);
            }
        }
    }
}

#[cfg(test)]
mod tests;
