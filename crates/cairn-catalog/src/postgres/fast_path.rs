//! The write fast path: PUT, copy by reference, DELETE and UploadPart in one round trip each.
//!
//! Each is one prepared statement that commits itself and does what the state machine would do. It declines whatever is not on
//! the [`allow_list`]. A declined command has changed nothing, and the state machine runs it.

use std::collections::BTreeSet;

use cairn_types::codec::Record;
use cairn_types::records::{AbandonedRecord, BucketRecord, Event, Extent, ManifestId, Requester, Versioning, encrypted_length};
use cairn_types::{BucketId, ETag, ObjectKey, SessionId, StoreFormat, VersionId, WallTime};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_postgres::Row;

use super::allow_list;
use super::columns::{
    BODY_EMPTY, BODY_EXTENTS, BODY_INLINE, attributes, blob_columns, encode, enum_number, part_content, signed, unsigned,
};
use super::failure::{Failure, WARNED};
use super::locks::Locks;
use super::pool::{Caller, Pool, PooledConnection, Resolution};
use super::row_cache::RowCache;
use super::rows::{Parameters, borrowed, parameters, usage_stripe};
use super::sessions::Sessions;
use crate::state::blobs::{RELEASE_AT_ONCE_EXTENTS_MAX, is_encrypted, new_record};
use crate::state::tables::{
    BUCKETS, blob_key, bucket_config_key, bucket_key, current_key, noncurrent_key, part_key, rows_of_key, session_key, upload_key,
};
use crate::state::upgrade::newest_kind;
use crate::state::uploads::read_upload_id;
use crate::state::{Command, Outcome, StateReader as _, version_id};
use crate::{
    CatalogError, CatalogResult, CopyVersion, DeleteTarget, DeleteVersion, Deleted, FoundUploadPart, Limits, NewBlob, NewContent,
    NullVersion, PutPart, PutVersion, SourceVersion, UploadName, VersionAttributes, WriteCondition, Written,
};

/// The maximum number of attempts under contention, before the command is declined.
const ATTEMPTS_MAX: u32 = 4;
/// The SQLSTATE with which `other_case` declines a command.
const DECLINED: &str = "CN003";
/// The column that says whether a deletion has removed the `null` version.
const HAS_REPLACED: &str = "has_replaced";
/// The column that says whether the key had a current version.
const HAS_OVERWRITTEN: &str = "has_overwritten";
/// The position of the grace period among the parameters of [`FastPath::key_call`].
const GRACE_POSITION: usize = 5;
/// The `status` of a statement that has committed, and of one that found nothing to delete.
const COMMITTED: i16 = 0;
const UNCHANGED: i16 = 1;
/// The `kind` with which `put_version` takes the body of a copy's source. Its other kinds are values of the column `body`.
const BODY_OF_SOURCE: i16 = 3;

/// The parts of the backend that the fast path uses.
pub(super) struct FastPath<'a> {
    pub pool: &'a Pool,
    pub limits: &'a Limits,
    pub sessions: &'a Mutex<Sessions>,
    pub lock_seed: u64,
}

/// The buckets that the fast path would decline, as the state machine last found them. Their writes skip that round trip.
#[derive(Default)]
pub(super) struct JudgedBuckets(Mutex<BTreeSet<BucketId>>);

impl JudgedBuckets {
    /// The set is cleared when it grows beyond this size.
    const COUNT_MAX: usize = 10_000;

    fn bucket_of(command: &Command) -> Option<BucketId> {
        match command {
            Command::PutVersion(PutVersion { bucket, .. })
            | Command::CopyVersion(CopyVersion { bucket, .. })
            | Command::DeleteVersion(DeleteVersion { bucket, .. })
            | Command::PutPart(PutPart { upload: UploadName { bucket, .. }, .. }) => Some(*bucket),
            _ => None,
        }
    }

    pub(super) fn has(&self, command: &Command) -> bool {
        Self::bucket_of(command).is_some_and(|bucket| self.0.lock().contains(&bucket))
    }

    /// Records what the prefetched rows of a command show.
    pub(super) fn update(&self, command: &Command, rows: &RowCache) {
        let Some(bucket) = Self::bucket_of(command) else { return };
        let record = rows.get(BUCKETS, &bucket_key(bucket)).ok().flatten().and_then(|row| BucketRecord::decode(&row).ok());
        let mut judged = self.0.lock();
        if record.is_none_or(|record| allow_list::allows_bucket(&record)) {
            judged.remove(&bucket);
            return;
        }
        judged.insert(bucket);
        if judged.len() > Self::COUNT_MAX {
            judged.clear();
        }
    }
}

enum Call {
    /// The parameters of `put_version_3` from the bucket's key on. That function makes its own checks.
    Put(Parameters),
    Checked(Box<FunctionCall>),
}

/// A call of an SQL function, and what `check_fast_path` checks before it. A key that does not apply is empty.
#[derive(Default)]
struct FunctionCall {
    function: &'static str,
    /// The function's parameters after the lane, the commit number, the stripe and the locks.
    parameters: Parameters,
    bucket_key: Vec<u8>,
    /// The key in `current_versions`, and the key prefix in `other_versions`.
    target: VersionKeys,
    /// The keys of a copy's source in `current_versions` and in `other_versions`.
    source: VersionKeys,
    upload_key: Vec<u8>,
    new_attributes: Option<Vec<u8>>,
    is_encrypted: bool,
    change: Option<LoggedChange>,
}

/// The change that `log_change` adds after the function.
struct LoggedChange {
    key: ObjectKey,
    /// The event and the ETag of a new version. `None` for a deletion.
    version: Option<(Event, ETag)>,
}

/// Keys in the tables `current_versions` and `other_versions`.
#[derive(Default)]
struct VersionKeys {
    current: Vec<u8>,
    other: Vec<u8>,
}

/// The placeholders of the parameters that every statement starts with.
struct Common {
    /// The lane and the commit number.
    commit: String,
    stripe: String,
    locks: String,
}

impl FunctionCall {
    /// Returns the statement's text, and adds its parameters to `all`.
    fn statement(
        self,
        all: &mut Parameters,
        Common { commit, stripe, locks }: Common,
        format: i64,
        requester: Option<Vec<u8>>,
    ) -> String {
        let FunctionCall { function, parameters, bucket_key, target, source, upload_key, new_attributes, is_encrypted, change } =
            self;
        let allowed = bind(all, parameters![allow_list::BUCKET_KINDS, allow_list::VERSION_KINDS, format]);
        let bucket = bind(all, parameters![bucket_key.clone()]);
        let target = bind(all, parameters![target.current, target.other]);
        let sources = bind(all, parameters![source.current, source.other, upload_key]);
        let attributes = bind(all, parameters![new_attributes]);
        let is_encrypted = bind(all, parameters![is_encrypted]);
        let mut arguments = placeholders(all, parameters);
        // The check is passed as the function's list of locks, so that PostgreSQL runs it first. It takes the locks itself and
        // returns an empty list.
        let check = format!("check_fast_path({locks}, {allowed}, {bucket}, {target}, {sources}, {attributes}, {is_encrypted})");
        let Some(LoggedChange { key, version }) = change else {
            return format!("SELECT r.* FROM {function}({commit}, {stripe}, {check}, '{{}}', {}) r", arguments.join(", "));
        };
        // Without a grace period, the function leaves the data of the version that it removes alone.
        arguments[GRACE_POSITION] = format!("CASE WHEN NOT t.is_kept THEN {}::bigint END", arguments[GRACE_POSITION]);
        let arguments = arguments.join(", ");
        let key_bytes = bind(all, parameters![signed(key.as_bytes().len() as u64)]);
        let (event, etag) = version.map(|(event, etag)| (event as i32, etag)).unzip();
        let logged = bind(all, parameters![bucket_key, key.as_bytes().to_vec(), event, [encode(&key), encode(&etag)].concat()]);
        let requester = requester.map_or_default(|requester| format!(" || {}::bytea", bind(all, parameters![requester])));
        format!(
            "SELECT r.*, t.{HAS_OVERWRITTEN}, (t.gone).length IS NOT NULL AS {HAS_REPLACED} \
             FROM replaced_version({check}, {bucket}, {target}) t, \
             LATERAL {function}({commit}, {stripe}, t.locks, '{{}}', {arguments}) r, \
             LATERAL settle_replaced(r.status, r.kept, r.wall_ms, {stripe}, {bucket}, {target}, {key_bytes}, {attributes}, \
                 t.gone, t.is_kept), \
             LATERAL log_change(r.status, r.sequence, r.wall_ms, r.kept, r.length, {logged}{requester})"
        )
    }
}

/// Adds `values` to the parameters, and returns the placeholder of each.
fn placeholders(all: &mut Parameters, values: Parameters) -> Vec<String> {
    let first = all.len() + 1;
    all.extend(values);
    (first..=all.len()).map(|index| format!("${index}")).collect()
}

/// Adds `values` to the parameters, and returns their placeholders, such as `$4, $5`.
fn bind(all: &mut Parameters, values: Parameters) -> String {
    placeholders(all, values).join(", ")
}

/// The data of a new version or part.
#[derive(Default)]
struct Content {
    /// The plaintext's length.
    length: u64,
    inline: Vec<u8>,
    extents: Vec<Extent>,
    /// The incarnations against which the blobs were validated.
    incarnations: Vec<i64>,
    blobs: BlobArrays,
}

/// The columns `key`, `missing` and `content` of new blobs.
#[derive(Default)]
struct BlobArrays {
    keys: Vec<Vec<u8>>,
    missing: Vec<i16>,
    contents: Vec<Vec<u8>>,
}

impl FastPath<'_> {
    /// Runs a command. Returns `None` if it is declined.
    pub(super) async fn run(&self, command: &Command, until: Instant, caller: &Caller) -> CatalogResult<Option<Outcome>> {
        for _ in 0..ATTEMPTS_MAX {
            // Rebuilt for each attempt, because the zones' incarnations may have changed.
            let Some(call) = self.call(command) else { break };
            let mut connection = self.pool.take_for_commit(caller, until).await?;
            let lane = connection.lane;
            let number = connection.next_number();
            let failure = match self.pool.under_lease(&connection, self.execute(&connection, command, caller, call, number)).await
            {
                Ok(Ok(row)) => {
                    if row.as_ref().is_some_and(|row| row.get::<_, i16>(0) == COMMITTED) {
                        self.pool.monitor().acknowledged(lane, number);
                    }
                    self.pool.release(connection);
                    return row.map(|row| outcome(command, row.get(0), &row)).transpose();
                }
                Ok(Err(failure)) => failure,
                // The server may have been replaced, in which case its acknowledged commit may be discarded.
                Err(reason) => Failure::Unknown(reason.to_owned()),
            };
            match &failure {
                // The statement was its own transaction, so there is nothing to roll back.
                Failure::Retry(_) | Failure::Rejected(CatalogError::Busy(_) | CatalogError::OutOfSpace(_)) => {
                    self.pool.release(connection);
                }
                _ => self.pool.release_after_failure(connection, &failure).await,
            }
            match failure {
                Failure::Rejected(error) => return Err(error),
                Failure::Retry(_) | Failure::Unreachable(_) => {}
                Failure::Unknown(reason) => {
                    tracing::warn!(lane, number, reason, "the outcome of a write is unknown");
                    match self.pool.resolve_commit(lane, number, until).await {
                        // The lane was not used again, so its last commit is this one.
                        Resolution::Committed(row) => return outcome(command, COMMITTED, &row).map(Some),
                        Resolution::NotCommitted => {}
                        Resolution::Unknown => return Err(CatalogError::OutcomeUnknown(reason)),
                    }
                }
            }
        }
        Ok(None)
    }

    /// Runs the statement, which commits itself. Returns `None` if it declines.
    async fn execute(
        &self,
        connection: &PooledConnection,
        command: &Command,
        caller: &Caller,
        call: Call,
        number: i64,
    ) -> Result<Option<Row>, Failure> {
        let (ids, are_shared) = Locks::of(command, self.lock_seed).arguments();
        let format = i64::from(newest_kind(command).map_or(StoreFormat::V1, |kind| kind.since).0);
        let requester = caller.requester.as_ref().map(|requester| encode(&Some(Requester::clone(requester))));
        let mut all = Parameters::new();
        let commit = bind(&mut all, parameters![connection.lane, number]);
        let stripe = bind(&mut all, parameters![usage_stripe(connection.lane)]);
        let locks = bind(&mut all, parameters![ids, are_shared]);
        let text = match call {
            Call::Put(parameters) => {
                let context = bind(&mut all, parameters![format, requester.unwrap_or_default()]);
                format!("SELECT * FROM put_version_3({commit}, {stripe}, {locks}, {context}, {})", bind(&mut all, parameters))
            }
            Call::Checked(call) => call.statement(&mut all, Common { commit, stripe, locks }, format, requester),
        };
        // Clears earlier warnings.
        connection.has_warned();
        match connection.run(&text, &borrowed(&all)).await {
            Ok(_) if connection.has_warned() => Err(Failure::Unknown(WARNED.to_owned())),
            Ok(mut rows) => rows.pop().map(Some).ok_or_else(|| Failure::Unknown("the commit returned no row".to_owned())),
            Err(error) if error.code().is_some_and(|code| code.code() == DECLINED) => Ok(None),
            Err(error) => Err(Failure::of_commit(&error)),
        }
    }

    /// Translates a command. This and the following methods return `None` to decline it. Their patterns must name every field,
    /// so that a new field causes a compile error instead of being ignored.
    fn call(&self, command: &Command) -> Option<Call> {
        let call = match command {
            Command::PutVersion(request) => return self.put_parameters(request).map(Call::Put),
            Command::CopyVersion(request) => self.copy_call(request),
            // Only the deletion of a named version can bypass a retention.
            Command::DeleteVersion(DeleteVersion {
                bucket,
                target: DeleteTarget { key, version_id: None, condition, bypasses_governance: _ },
            }) => Some(FunctionCall { function: "delete_key", ..self.key_call(*bucket, key, condition)? }),
            Command::PutPart(request) => self.part_call(request),
            _ => None,
        };
        call.map(Box::new).map(Call::Checked)
    }

    /// The start of a call that writes or deletes a key.
    fn key_call(&self, bucket: BucketId, key: &ObjectKey, condition: &WriteCondition) -> Option<FunctionCall> {
        let (condition, etags): (i16, &[ETag]) = match condition {
            WriteCondition::None => (0, &[]),
            WriteCondition::Absent => (1, &[]),
            WriteCondition::Present => (2, &[]),
            WriteCondition::Matches(etags) => (3, etags),
            _ => return None,
        };
        let etags: Vec<_> = etags.iter().map(encode).collect();
        let grace_ms = i64::try_from(self.limits.garbage_grace.as_millis()).unwrap_or(i64::MAX / 2);
        // The number of blobs that the state machine would release at once and whose records it could read.
        let blobs_max = RELEASE_AT_ONCE_EXTENTS_MAX.min(self.limits.content_chunks_max / self.limits.blob_chunks_max.max(1));
        let blobs_max = i32::try_from(blobs_max).ok()?;
        let abandoned = AbandonedRecord { bucket: None }.encode().to_vec();
        let row_key = current_key(bucket, key.as_bytes()).to_vec();
        let others_key = rows_of_key(bucket, key.as_bytes()).to_vec();
        let bucket_key = bucket_key(bucket).to_vec();
        let target = VersionKeys { current: row_key.clone(), other: others_key.clone() };
        let parameters = parameters![bucket_key.clone(), row_key, others_key, condition, etags, grace_ms, blobs_max, abandoned];
        let change = Some(LoggedChange { key: key.clone(), version: None });
        Some(FunctionCall { parameters, bucket_key, target, change, ..FunctionCall::default() })
    }

    /// The parameters with which a PUT and a copy describe their new version. `kind` is that of `put_version`.
    fn version(&self, session: SessionId, version: &VersionAttributes, kind: i16, content: Content) -> Option<Parameters> {
        let VersionAttributes { etag, checksum, metadata, tags, storage_class, lock: None } = version else { return None };
        let Content { length, inline, extents, incarnations, blobs } = content;
        let checksum = checksum.as_ref().map(encode);
        let extents = (!extents.is_empty()).then(|| encode(&extents));
        let mut all = self.session(session);
        all.extend(parameters![encode(etag), checksum, enum_number(storage_class), attributes(metadata, tags)]);
        all.extend(parameters![kind, inline, incarnations, blobs.keys, blobs.missing, blobs.contents, extents, signed(length)]);
        Some(all)
    }

    fn put_parameters(&self, request: &PutVersion) -> Option<Parameters> {
        let PutVersion { event, session, bucket, key, content, attributes: version, condition } = request;
        // The data must match its encryption attribute (C1, C3).
        if !allow_list::allows_metadata(&version.metadata)
            || is_encrypted(&version.metadata).ok()? != content.encryption().is_some()
        {
            return None;
        }
        let content = self.content(*session, content)?;
        let kind = if !content.extents.is_empty() {
            BODY_EXTENTS
        } else if content.inline.is_empty() {
            BODY_EMPTY
        } else {
            BODY_INLINE
        };
        let known_config: Vec<_> =
            allow_list::BUCKET_KINDS.iter().map(|kind| bucket_config_key(*bucket, *kind).to_vec()).collect();
        let mut all = self.key_call(*bucket, key, condition)?.parameters;
        all.extend(self.version(*session, version, kind, content)?);
        all.extend(parameters![known_config, allow_list::UNKNOWN_BUCKET, allow_list::VERSION_KINDS]);
        all.extend(parameters![key.as_bytes().to_vec(), *event as i32, [encode(key), encode(&Some(version.etag))].concat()]);
        Some(all)
    }

    fn copy_call(&self, request: &CopyVersion) -> Option<FunctionCall> {
        let CopyVersion { session, source, bucket, key, attributes: version, condition } = request;
        let mut call = FunctionCall {
            function: "put_version",
            new_attributes: Some(attributes(&version.metadata, &version.tags)),
            is_encrypted: is_encrypted(&version.metadata).ok()?,
            change: Some(LoggedChange { key: key.clone(), version: Some((Event::Copy, version.etag)) }),
            ..self.key_call(*bucket, key, condition)?
        };
        let &SourceVersion { bucket, ref key, version_id: id, sequence } = source;
        let key = key.as_bytes();
        let has_id = id != VersionId::Null;
        if has_id && id != version_id(bucket, key, sequence) {
            return None;
        }
        call.source =
            VersionKeys { current: current_key(bucket, key).to_vec(), other: noncurrent_key(bucket, key, sequence).to_vec() };
        call.parameters.extend(self.version(*session, version, BODY_OF_SOURCE, Content::default())?);
        call.parameters.extend(parameters![
            call.source.current.clone(),
            rows_of_key(bucket, key).to_vec(),
            signed(sequence),
            has_id
        ]);
        Some(call)
    }

    fn part_call(&self, request: &PutPart) -> Option<FunctionCall> {
        let PutPart { session, upload: UploadName { bucket, key, upload_id }, part_number, content, etag, checksum } = request;
        let salt = content.encryption().map(|(_, salt)| salt);
        let Content { length, extents, incarnations, blobs, inline: _ } = self.content(*session, content)?;
        if extents.is_empty() || !(1..=self.limits.part_number_max).contains(part_number) {
            return None;
        }
        let (nonce, owner) = read_upload_id(*upload_id);
        let bucket_key = bucket_key(*bucket).to_vec();
        let upload_key = upload_key(*bucket, key.as_bytes(), owner).to_vec();
        let part_key = part_key(ManifestId(owner), *part_number).to_vec();
        let part = part_content(*etag, *checksum, extents, salt);
        let mut parameters = parameters![bucket_key.clone(), upload_key.clone(), nonce.to_vec()];
        parameters.extend(self.session(*session));
        parameters.extend(parameters![part_key, signed(length), part, incarnations, blobs.keys, blobs.missing, blobs.contents]);
        Some(FunctionCall {
            function: "put_part",
            parameters,
            bucket_key,
            upload_key,
            is_encrypted: salt.is_some(),
            ..FunctionCall::default()
        })
    }

    /// The session's key, and the lane that opened it.
    fn session(&self, session: SessionId) -> Parameters {
        parameters![session_key(session).to_vec(), self.sessions.lock().lane(session)]
    }

    /// Validates new data. Blobs are validated against the cached incarnations, which the statement compares with the stored
    /// ones.
    fn content(&self, session: SessionId, content: &NewContent) -> Option<Content> {
        match content {
            NewContent::Encrypted { stored, length, salt: _ } if stored.encryption().is_none() => {
                let stored = self.content(session, stored)?;
                (stored.length == encrypted_length(*length)).then_some(Content { length: *length, ..stored })
            }
            NewContent::Inline(bytes) if bytes.len() <= self.limits.inline_length_max => {
                Some(Content { length: bytes.len() as u64, inline: bytes.to_vec(), ..Content::default() })
            }
            NewContent::Blobs(blobs) if (1..=self.limits.extents_max).contains(&blobs.len()) => self.blob_content(session, blobs),
            _ => None,
        }
    }

    fn blob_content(&self, session: SessionId, blobs: &[NewBlob]) -> Option<Content> {
        let chunk_count: usize = blobs.iter().map(|blob| blob.content.chunks.len()).sum();
        if chunk_count > self.limits.content_chunks_max {
            return None;
        }
        let incarnations = self.pool.monitor().incarnations()?;
        let mut new = Content { incarnations: incarnations.map(|number| signed(number.0)).to_vec(), ..Content::default() };
        for blob @ NewBlob { id, content } in blobs {
            let record = new_record(self.limits, session, blob.clone(), &incarnations).ok()?;
            if !allow_list::allows_blob(content) {
                return None;
            }
            let columns = blob_columns(record);
            new.blobs.keys.push(blob_key(*id).to_vec());
            new.blobs.missing.push(columns.missing);
            new.blobs.contents.push(columns.content);
            new.extents.push(Extent::Blob { id: *id, offset: 0, length: content.length() });
            new.length = new.length.saturating_add(content.length());
        }
        Some(new)
    }
}

/// Builds the command's result. The statement and `fence_lane` both return the sequence number, the wall-clock time, the
/// versioning state and the length in columns 1 to 4.
fn outcome(command: &Command, status: i16, row: &Row) -> CatalogResult<Outcome> {
    let corrupt = |what: &str| CatalogError::Corrupt(what.to_owned());
    match status {
        COMMITTED | UNCHANGED => {}
        2 => return Err(CatalogError::NoSuchBucket),
        3 => return Err(CatalogError::SessionClosed),
        4 => return Err(CatalogError::PreconditionFailed),
        5 => return Err(CatalogError::NoSuchKey),
        6 => return Err(CatalogError::SourceChanged),
        _ => return Err(corrupt("a write returned an unknown status")),
    }
    let number = |column: usize| row.get::<_, Option<i64>>(column).map(unsigned).ok_or_else(|| corrupt("a commit has no result"));
    let versioning = || match row.get::<_, Option<i16>>(3) {
        Some(0) => Ok(Versioning::Unversioned),
        Some(1) => Ok(Versioning::Enabled),
        Some(2) => Ok(Versioning::Suspended),
        _ => Err(corrupt("invalid versioning state")),
    };
    let id = |bucket, key: &ObjectKey| -> CatalogResult<_> {
        Ok(if versioning()? == Versioning::Enabled { version_id(bucket, key.as_bytes(), number(1)?) } else { VersionId::Null })
    };
    let written = |bucket, key: &ObjectKey, attributes: &VersionAttributes| -> CatalogResult<_> {
        let sequence = number(1)?;
        let last_modified = WallTime(number(2)?);
        let length = number(4)?;
        let etag = attributes.etag;
        let checksum = attributes.checksum;
        let has_overwritten = row.try_get(HAS_OVERWRITTEN).ok();
        let version_id = id(bucket, key)?;
        Ok(Written { version_id, versioning: versioning()?, sequence, last_modified, length, etag, checksum, has_overwritten })
    };
    Ok(match command {
        Command::PutVersion(request) => Outcome::PutVersion(written(request.bucket, &request.key, &request.attributes)?),
        Command::CopyVersion(request) => Outcome::CopyVersion(written(request.bucket, &request.key, &request.attributes)?),
        Command::DeleteVersion(request) => {
            let is_delete_marker = versioning()? != Versioning::Unversioned;
            let version_id = if is_delete_marker { Some(id(request.bucket, &request.target.key)?) } else { None };
            let null_version = match (versioning()?, row.try_get(HAS_REPLACED)) {
                (Versioning::Suspended, Ok(true)) => NullVersion::Replaced,
                (Versioning::Suspended, Err(_)) => NullVersion::Unknown,
                _ => NullVersion::Unaffected,
            };
            Outcome::DeleteVersion(Deleted { version_id, is_delete_marker, changed: status == COMMITTED, null_version })
        }
        Command::PutPart(request) => {
            let sequence = number(1)?;
            let last_modified = WallTime(number(2)?);
            let length = number(4)?;
            let part_number = request.part_number;
            let etag = request.etag;
            let checksum = request.checksum;
            Outcome::PutPart(FoundUploadPart { part_number, sequence, length, etag, checksum, last_modified })
        }
        _ => return Err(corrupt("a fast path result for a command without a fast path")),
    })
}
