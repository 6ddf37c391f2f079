//! The write fast path: PUT, copy by reference, DELETE and UploadPart in one round trip each.
//!
//! Each is one prepared statement that commits itself and does what the state machine would do. In unusual cases it falls back to
//! the state machine. The conformance suite and the row invariants check that both paths agree.

use cairn_types::codec::Record;
use cairn_types::records::{AbandonedRecord, Extent, PartRecord, Versioning, encrypted_length};
use cairn_types::{CatalogTime, ETag, Now, VersionId, WallTime};
use tokio::time::Instant;

use super::columns::{BlobColumns, attributes, blob_columns, encode, signed, unsigned};
use super::failure::Failure;
use super::locks::Locks;
use super::machine::{Cancellation, Inner, ResolvedCommit};
use super::pool::{Access, PooledConnection};
use super::rows::{Parameters, USAGE_STRIPES};
use crate::state::blobs::{RELEASE_AT_ONCE_EXTENTS_MAX, is_encrypted, new_record};
use crate::state::tables::{blob_key, bucket_key, current_key, part_key, rows_of_key, session_key, upload_key};
use crate::state::uploads::read_upload_id;
use crate::state::{Command, Outcome, version_id};
use crate::{
    CatalogError, CatalogResult, CopyVersion, Deleted, FoundUploadPart, NewBlob, NewContent, PutVersion, SourceVersion,
    VersionAttributes, WriteCondition, Written,
};

/// The maximum number of attempts under contention, before the command falls back to the state machine.
const ATTEMPTS_MAX: u32 = 4;

/// An SQL function and its parameters after the lane, commit number, stripe and locks.
struct FastPathCall {
    function: &'static str,
    parameters: Parameters,
}

/// A statement's result, as returned or as recorded in its lane.
#[derive(Debug, Clone, Copy)]
struct Done {
    /// `None` if there was nothing to do and nothing was committed.
    sequence: Option<i64>,
    is_changed: bool,
    wall_ms: i64,
    versioning: i16,
    length: i64,
}

enum StatementResult {
    Done(Done),
    Refused(CatalogError),
    Fallback,
}

impl Inner {
    /// Runs a command on the fast path. Returns `None` if the state machine must run it.
    pub(super) async fn run_fast_path(
        &self,
        command: &Command,
        until: Instant,
        cancellation: &Cancellation,
    ) -> Option<CatalogResult<Outcome>> {
        let locks = Locks::of(command, self.lock_seed);
        for _ in 0..ATTEMPTS_MAX {
            // Rebuilt for each attempt, because the zones' incarnations may have changed.
            let call = self.to_call(command)?;
            let mut connection = match self.pool.take(Access::Write, until).await {
                Ok(connection) => connection,
                Err(error) => return Some(Err(error)),
            };
            if let Err(error) = cancellation.check() {
                self.pool.release(connection);
                return Some(Err(error));
            }
            let (lane, number) = (connection.lane, connection.next_number());
            let failure = match self.pool.under_lease(&connection, run(&connection, &call, &locks, number)).await {
                Ok(Ok(StatementResult::Fallback)) => {
                    self.pool.release(connection);
                    return None;
                }
                Ok(Ok(StatementResult::Done(done))) => {
                    if done.is_changed {
                        self.pool.monitor().acknowledged(lane, number);
                    }
                    self.pool.release(connection);
                    return Some(answer(command, done));
                }
                // The statement wrote nothing, and there is no transaction to roll back.
                Ok(Ok(StatementResult::Refused(error))) => {
                    self.pool.release(connection);
                    return Some(Err(error));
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
                _ => self.release_after_failure(connection, &failure).await,
            }
            match failure {
                Failure::Rejected(error) => return Some(Err(error)),
                Failure::Retry(_) | Failure::Unreachable(_) => {}
                Failure::Unknown(reason) => {
                    tracing::warn!(lane, number, reason, "the outcome of a write is unknown");
                    match self.resolve_commit(lane, number, until).await {
                        None => return Some(Err(CatalogError::OutcomeUnknown(reason))),
                        // The lane was not used again, so its last commit is this one.
                        Some(resolved) if resolved.is_done => {
                            return Some(recorded_result(&resolved).and_then(|done| answer(command, done)));
                        }
                        Some(_) => {}
                    }
                }
            }
        }
        None
    }

    /// Translates a command; `None` if it has no fast path.
    fn to_call(&self, command: &Command) -> Option<FastPathCall> {
        match command {
            // The state machine validates locks against the bucket's Object Lock configuration.
            Command::PutVersion(PutVersion { attributes, .. }) | Command::CopyVersion(CopyVersion { attributes, .. })
                if attributes.lock.is_some() =>
            {
                None
            }
            Command::PutVersion(request) => {
                let mut body = match request.content.stored() {
                    NewContent::Encrypted { .. } => return None,
                    NewContent::Inline(bytes) if bytes.len() > self.limits.inline_length_max => return None,
                    NewContent::Inline(bytes) => {
                        NewBody { length: signed(bytes.len() as u64), bytes: bytes.to_vec(), ..NewBody::default() }
                    }
                    NewContent::Blobs(blobs) => {
                        let blobs = self.new_blobs(request.session, blobs)?;
                        NewBody { length: signed(blobs.length), blobs, ..NewBody::default() }
                    }
                };
                let encryption = request.content.encryption();
                if is_encrypted(&request.attributes.metadata).ok()? != encryption.is_some() {
                    return None;
                }
                body.length = signed(plaintext_length(&request.content, unsigned(body.length))?);
                let mut parameters = self.target(request.bucket, request.key.as_bytes(), &request.condition)?;
                self.version(&mut parameters, request.session, &request.attributes);
                body.push(&mut parameters);
                Some(FastPathCall { function: "put_version", parameters })
            }
            Command::CopyVersion(request) => {
                let body = NewBody { source: Some(source(&request.source)?), ..NewBody::default() };
                let mut parameters = self.target(request.bucket, request.key.as_bytes(), &request.condition)?;
                self.version(&mut parameters, request.session, &request.attributes);
                body.push(&mut parameters);
                Some(FastPathCall { function: "put_version", parameters })
            }
            Command::DeleteVersion(request) if request.target.version_id.is_none() => {
                let target = &request.target;
                let parameters = self.target(request.bucket, target.key.as_bytes(), &target.condition)?;
                Some(FastPathCall { function: "delete_key", parameters })
            }
            Command::PutPart(request) => {
                let NewContent::Blobs(blobs) = request.content.stored() else { return None };
                if !(1..=self.limits.part_number_max).contains(&request.part_number) {
                    return None;
                }
                let blobs = self.new_blobs(request.session, blobs)?;
                let upload = &request.upload;
                let (nonce, owner) = read_upload_id(upload.upload_id);
                let extents = blobs.extents.clone();
                let (etag, checksum) = (request.etag, request.checksum);
                // These fields are stored in columns, so they are zero here.
                let written = Now { catalog: CatalogTime(0), wall: WallTime(0) };
                let salt = request.content.encryption().map(|(_, salt)| salt);
                let part = PartRecord { sequence: 0, written, length: 0, etag, checksum, extents, salt };
                let mut parameters: Parameters = vec![
                    Box::new(bucket_key(upload.bucket).to_vec()),
                    Box::new(upload_key(upload.bucket, upload.key.as_bytes(), owner).to_vec()),
                    Box::new(nonce.to_vec()),
                    Box::new(session_key(request.session).to_vec()),
                    Box::new(self.sessions.lock().lane(request.session)),
                    Box::new(part_key(cairn_types::records::ManifestId(owner), request.part_number).to_vec()),
                    Box::new(signed(plaintext_length(&request.content, blobs.length)?)),
                    Box::new(part.encode().to_vec()),
                ];
                blobs.push(&mut parameters);
                Some(FastPathCall { function: "put_part", parameters })
            }
            _ => None,
        }
    }

    /// Validates new blobs against the cached incarnations; `None` if the state machine must decide.
    fn new_blobs(&self, session: cairn_types::SessionId, blobs: &[NewBlob]) -> Option<Blobs> {
        let chunks: usize = blobs.iter().map(|blob| blob.content.chunks.len()).sum();
        if blobs.is_empty() || blobs.len() > self.limits.extents_max || chunks > self.limits.content_chunks_max {
            return None;
        }
        let incarnations = self.pool.monitor().incarnations()?;
        let mut new = Blobs { incarnations: incarnations.map(|incarnation| signed(incarnation.0)).to_vec(), ..Blobs::default() };
        for blob in blobs {
            let record = new_record(&self.limits, session, blob.clone(), &incarnations).ok()?;
            let length = record.content.length();
            new.extents.push(Extent::Blob { id: blob.id, offset: 0, length });
            new.length = new.length.saturating_add(length);
            new.rows.push((blob_key(blob.id).to_vec(), blob_columns(record)));
        }
        Some(new)
    }

    /// The parameters for the key and its precondition; `None` if only the state machine can evaluate the precondition.
    fn target(&self, bucket: cairn_types::BucketId, key: &[u8], condition: &WriteCondition) -> Option<Parameters> {
        let (condition, etags): (i16, &[ETag]) = match condition {
            WriteCondition::None => (0, &[]),
            WriteCondition::Absent => (1, &[]),
            WriteCondition::Present => (2, &[]),
            WriteCondition::Matches(etags) => (3, etags),
            _ => return None,
        };
        let grace_ms = i64::try_from(self.limits.garbage_grace.as_millis()).unwrap_or(i64::MAX / 2);
        // The number of blobs that the state machine would release at once and whose records it could read.
        let pieces = RELEASE_AT_ONCE_EXTENTS_MAX.min(self.limits.content_chunks_max / self.limits.blob_chunks_max.max(1));
        Some(vec![
            Box::new(bucket_key(bucket).to_vec()),
            Box::new(current_key(bucket, key).to_vec()),
            Box::new(rows_of_key(bucket, key).to_vec()),
            Box::new(condition),
            Box::new(etags.iter().map(encode).collect::<Vec<_>>()),
            Box::new(grace_ms),
            Box::new(i32::try_from(pieces).unwrap_or(i32::MAX)),
            Box::new(AbandonedRecord { bucket: None }.encode().to_vec()),
        ])
    }

    /// Appends the parameters for the version's session and metadata.
    fn version(&self, parameters: &mut Parameters, session: cairn_types::SessionId, attributes_of: &VersionAttributes) {
        let class = encode(&attributes_of.storage_class).first().map_or(0, |byte| i16::from(*byte));
        parameters.push(Box::new(session_key(session).to_vec()));
        parameters.push(Box::new(self.sessions.lock().lane(session)));
        parameters.push(Box::new(encode(&attributes_of.etag)));
        parameters.push(Box::new(attributes_of.checksum.as_ref().map(encode)));
        parameters.push(Box::new(class));
        parameters.push(Box::new(attributes(&attributes_of.metadata, &attributes_of.tags)));
    }
}

/// The length to record for content of `stored` bytes; `None` if the state machine must reject it.
fn plaintext_length(content: &NewContent, stored: u64) -> Option<u64> {
    content.encryption().map_or(Some(stored), |(length, _)| (encrypted_length(length) == stored).then_some(length))
}

/// The rows of new blobs, and the incarnations against which they were validated.
#[derive(Default)]
struct Blobs {
    incarnations: Vec<i64>,
    rows: Vec<(Vec<u8>, BlobColumns)>,
    extents: Vec<Extent>,
    length: u64,
}

impl Blobs {
    fn push(self, parameters: &mut Parameters) {
        let (mut keys, mut missing, mut contents) = (Vec::new(), Vec::new(), Vec::new());
        for (key, columns) in self.rows {
            keys.push(key);
            missing.push(columns.3);
            contents.push(columns.4);
        }
        parameters.push(Box::new(self.incarnations));
        parameters.push(Box::new(keys));
        parameters.push(Box::new(missing));
        parameters.push(Box::new(contents));
    }
}

/// The body of a new version.
#[derive(Default)]
struct NewBody {
    bytes: Vec<u8>,
    blobs: Blobs,
    length: i64,
    source: Option<Source>,
}

/// A copy's source: its key in `current_versions`, its key prefix in `other_versions`, its sequence, and whether it has an id.
type Source = (Vec<u8>, Vec<u8>, i64, bool);

impl NewBody {
    fn push(self, parameters: &mut Parameters) {
        let kind: i16 = match (&self.source, self.blobs.rows.is_empty(), self.bytes.is_empty()) {
            (Some(_), _, _) => 3,
            (None, false, _) => 2,
            (None, true, false) => 1,
            (None, true, true) => 0,
        };
        let extents = (kind == 2).then(|| encode(&self.blobs.extents));
        parameters.push(Box::new(kind));
        parameters.push(Box::new(self.bytes));
        self.blobs.push(parameters);
        let (row, others, sequence, has_id) = self.source.unwrap_or_default();
        parameters.push(Box::new(extents));
        parameters.push(Box::new(self.length));
        parameters.push(Box::new(row));
        parameters.push(Box::new(others));
        parameters.push(Box::new(sequence));
        parameters.push(Box::new(has_id));
    }
}

/// Returns `None` if the source's version id does not match its sequence.
fn source(source: &SourceVersion) -> Option<Source> {
    let SourceVersion { bucket, key, version_id: id, sequence } = source;
    let key = key.as_bytes();
    if *id != VersionId::Null && *id != version_id(*bucket, key, *sequence) {
        return None;
    }
    let (row, others) = (current_key(*bucket, key), rows_of_key(*bucket, key));
    Some((row.to_vec(), others.to_vec(), signed(*sequence), *id != VersionId::Null))
}

/// Runs the statement, which commits itself.
async fn run(connection: &PooledConnection, call: &FastPathCall, locks: &Locks, number: i64) -> Result<StatementResult, Failure> {
    let placeholders = (1..=call.parameters.len() + 5).map(|index| format!("${index}")).collect::<Vec<_>>().join(", ");
    let statement = connection.statement(&format!("SELECT * FROM {}({placeholders})", call.function)).await?;
    let (ids, are_shared) = locks.arguments();
    let stripe = i16::try_from(connection.lane.rem_euclid(USAGE_STRIPES)).unwrap_or_default();
    let mut parameters: Vec<&(dyn tokio_postgres::types::ToSql + Sync)> =
        vec![&connection.lane, &number, &stripe, &ids, &are_shared];
    parameters.extend(call.parameters.iter().map(|parameter| &**parameter as &(dyn tokio_postgres::types::ToSql + Sync)));
    connection.has_warned();
    let row = match connection.client().query_one(&statement, &parameters).await {
        Ok(row) => row,
        Err(error) if error.code().is_some_and(|code| code.code() == FALLBACK_SQLSTATE) => return Ok(StatementResult::Fallback),
        Err(error) => return Err(Failure::of_commit(&error)),
    };
    if connection.has_warned() {
        return Err(Failure::Unknown("the database sent a warning during the commit".to_owned()));
    }
    let number = |index: usize| row.get::<_, Option<i64>>(index);
    let status = row.get::<_, i16>(0);
    match status {
        0 | 1 => Ok(StatementResult::Done(Done {
            sequence: number(1),
            is_changed: status == 0,
            wall_ms: number(2).unwrap_or_default(),
            versioning: row.get::<_, Option<i16>>(3).unwrap_or_default(),
            length: number(4).unwrap_or_default(),
        })),
        2 => Ok(StatementResult::Refused(CatalogError::NoSuchBucket)),
        3 => Ok(StatementResult::Refused(CatalogError::SessionClosed)),
        4 => Ok(StatementResult::Refused(CatalogError::PreconditionFailed)),
        5 => Ok(StatementResult::Refused(CatalogError::NoSuchKey)),
        6 => Ok(StatementResult::Refused(CatalogError::SourceChanged)),
        _ => Err(CatalogError::Corrupt("a write returned an unknown status".to_owned()).into()),
    }
}

/// The SQLSTATE with which the functions fall back to the state machine.
const FALLBACK_SQLSTATE: &str = "CN003";

fn missing_result() -> CatalogError {
    CatalogError::Corrupt("a lane has no result for its last commit".to_owned())
}

fn recorded_result(resolved: &ResolvedCommit) -> CatalogResult<Done> {
    match (resolved.wall_ms, resolved.versioning, resolved.length) {
        (Some(wall_ms), Some(versioning), Some(length)) => {
            Ok(Done { sequence: resolved.sequence, is_changed: true, wall_ms, versioning, length })
        }
        _ => Err(missing_result()),
    }
}

/// Builds the command's outcome.
fn answer(command: &Command, done: Done) -> CatalogResult<Outcome> {
    let versioning = match done.versioning {
        0 => Versioning::Unversioned,
        1 => Versioning::Enabled,
        2 => Versioning::Suspended,
        _ => return Err(CatalogError::Corrupt("invalid versioning state".to_owned())),
    };
    let id = |bucket, key: &[u8], sequence| {
        if versioning == Versioning::Enabled { version_id(bucket, key, sequence) } else { VersionId::Null }
    };
    let sequence = || done.sequence.map(unsigned).ok_or_else(missing_result);
    let last_modified = WallTime(unsigned(done.wall_ms));
    let length = unsigned(done.length);
    let written = |bucket, key: &[u8], attributes: &VersionAttributes| {
        let sequence = sequence()?;
        let VersionAttributes { etag, checksum, .. } = *attributes;
        Ok(Written { version_id: id(bucket, key, sequence), versioning, sequence, last_modified, length, etag, checksum })
    };
    match command {
        Command::PutVersion(request) => {
            written(request.bucket, request.key.as_bytes(), &request.attributes).map(Outcome::PutVersion)
        }
        Command::CopyVersion(request) => {
            written(request.bucket, request.key.as_bytes(), &request.attributes).map(Outcome::CopyVersion)
        }
        Command::DeleteVersion(request) => Ok(Outcome::DeleteVersion(if versioning == Versioning::Unversioned {
            Deleted { version_id: None, is_delete_marker: false, changed: done.is_changed }
        } else {
            let version_id = Some(id(request.bucket, request.target.key.as_bytes(), sequence()?));
            Deleted { version_id, is_delete_marker: true, changed: true }
        })),
        Command::PutPart(request) => Ok(Outcome::PutPart(FoundUploadPart {
            part_number: request.part_number,
            sequence: sequence()?,
            length,
            etag: request.etag,
            checksum: request.checksum,
            last_modified,
        })),
        _ => Err(CatalogError::Corrupt("a fast path result for a command without a fast path".to_owned())),
    }
}
