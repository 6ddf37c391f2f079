//! The S3 requests that carry out the tasks of a step. Preconditions keep them from destroying what a client writes meanwhile.

use std::collections::HashMap;

use cairn_admin_api::encode;
use cairn_s3_wire::client::{self, ErrorResponse};
use cairn_s3_wire::xml::{Element, leaf, node};
use cairn_store::api::{Author, StoreError};
use cairn_store::metering::REFUSAL_AGE_MAX;
use cairn_store::{RewindOutcome, RewindStep};
use futures::{StreamExt as _, stream};
use http::{HeaderMap, Method, StatusCode};

use super::Task;
use super::occupants::{self, Occupant};
use crate::reply::{Outcome, Problem, ProblemReason};
use crate::user::InBucket;
use crate::user::listing::Entry;
use crate::user::s3::{self, S3Request};

pub const REQUESTS_AT_ONCE: usize = 16;
/// The headers that a copy repeats from its source. Without them, it would take these values from the bucket's defaults.
pub const COPIED_HEADERS: [&str; 4] = [
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
];
/// The status of a move whose copy exists and whose deletion has failed.
pub const ONLY_COPIED: StatusCode = StatusCode::MULTI_STATUS;
pub const WRITTEN_MEANWHILE: &str = "A client has written it meanwhile, so it was left alone.";

pub enum Change {
    Nothing,
    /// The plan already knows that the task cannot be done.
    Refused(StatusCode, &'static str),
    /// Deletes this version of the entry's key, or else the object.
    DeleteVersion(Option<String>),
    /// Makes the entry's version current again, or deletes the object if the entry has no version.
    Rewind(Box<RewindStep>),
    /// Aborts the upload that the entry is.
    Abort,
    /// Copies the entry to a key of the destination bucket.
    Copy(String, Existing),
    /// Copies the entry to a free key of the destination bucket, and then deletes it.
    Move(String),
    /// Deletes the entry, if this key of the destination bucket still has an identical copy of it.
    Finish(String),
}

/// The object or version that a copy reads.
#[derive(Clone, Copy)]
pub struct CopySource<'a> {
    pub bucket: &'a InBucket<'a>,
    pub key: &'a str,
    pub version: Option<&'a str>,
}

/// Which object a copy may replace.
pub enum Existing {
    None,
    Any,
}

impl Change {
    /// The outcome that a preview reports.
    pub fn foreseen(&self) -> Outcome<()> {
        if let Self::Refused(status, message) = self { Err(Problem::new(*status, *message)) } else { Ok(()) }
    }
}

/// Returns `Some` if the task can be part of a `DeleteObjects` request, with the version that the deletion names, if any. A key
/// with a character that XML cannot hold needs its own request.
#[expect(clippy::option_option, reason = "a deletion need not name a version")]
fn batched(task: &Task) -> Option<Option<&str>> {
    let Change::DeleteVersion(version) = &task.change else { return None };
    let is_outside_xml = |c: char| c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}');
    if task.entry.key.contains(is_outside_xml) { None } else { Some(version.as_deref()) }
}

/// Returns the outcome of each task.
pub async fn apply(bucket: &InBucket<'_>, destination: &InBucket<'_>, tasks: &[Task]) -> Outcome<Vec<Outcome<()>>> {
    let errors = delete_batch(bucket, tasks).await?;
    let errors: HashMap<_, _> = errors.children_named("Error").map(|error| (subject(error), error)).collect();
    let outcome = async |task: &Task| match batched(task) {
        None => apply_one(bucket, destination, task).await,
        Some(version) => match errors.get(&(task.entry.key.as_str(), version)) {
            None => Ok(()),
            Some(error) => Err(ErrorResponse::of_element(StatusCode::FORBIDDEN, error).into()),
        },
    };
    let outcomes: Vec<_> = tasks.iter().map(outcome).collect();
    let mut outcomes: Vec<_> = stream::iter(outcomes).buffered(REQUESTS_AT_ONCE).collect().await;
    Box::pin(repeat_refused_moves(bucket, destination, tasks, &mut outcomes)).await;
    Ok(outcomes)
}

/// Repeats the moves that a quota has refused, one at a time. They may fit that way, because a move needs extra space only until
/// its original is deleted.
async fn repeat_refused_moves(bucket: &InBucket<'_>, destination: &InBucket<'_>, tasks: &[Task], outcomes: &mut [Outcome<()>]) {
    // The smallest size that the quota has refused again. Moves of that size or more are not repeated.
    let mut too_large = u64::MAX;
    // Only a move that succeeds frees space, so waiting is useless after a refusal.
    let mut was_last_refused = false;
    for (task, outcome) in tasks.iter().zip(outcomes) {
        let size = task.entry.size.unwrap_or(0);
        let is_refused_move = matches!(task.change, Change::Move(_)) && exceeds_quota(outcome);
        if !is_refused_move || size >= too_large {
            continue;
        }
        *outcome = apply_one(bucket, destination, task).await;
        if exceeds_quota(outcome) && !was_last_refused {
            // The gateway's cached usage may still count the original that the previous move has deleted.
            tokio::time::sleep(REFUSAL_AGE_MAX).await;
            *outcome = apply_one(bucket, destination, task).await;
        }
        was_last_refused = exceeds_quota(outcome);
        if was_last_refused {
            too_large = size;
        }
    }
}

fn exceeds_quota(outcome: &Outcome<()>) -> bool {
    outcome.as_ref().is_err_and(|problem| problem.reason == Some(ProblemReason::QuotaExceeded))
}

/// The key and the version that an error in a `DeleteResult` is about.
fn subject(error: &Element) -> (&str, Option<&str>) {
    (error.child("Key").map_or("", |key| key.text.as_str()), error.child_text("VersionId"))
}

fn written_meanwhile() -> Problem {
    Problem::new(StatusCode::PRECONDITION_FAILED, WRITTEN_MEANWHILE)
}

/// Returns the `DeleteResult`, which lists only the failures.
async fn delete_batch(bucket: &InBucket<'_>, tasks: &[Task]) -> Outcome<Element> {
    let mut document = node("Delete", [leaf("Quiet", true)]);
    for task in tasks {
        let Some(version) = batched(task) else { continue };
        let mut object = node("Object", [leaf("Key", task.entry.key.as_str())]);
        if let Some(version) = version {
            object.children.push(leaf("VersionId", version));
        }
        document.children.push(object);
    }
    if document.child("Object").is_none() {
        return Ok(Element::default());
    }
    bucket.request(Method::POST).subresource("delete").document(&document).parse("DeleteResult").await
}

async fn apply_one(bucket: &InBucket<'_>, destination: &InBucket<'_>, task: &Task) -> Outcome<()> {
    let entry = &task.entry;
    match &task.change {
        Change::DeleteVersion(version) => delete(bucket, &entry.key, version.as_deref(), None).await,
        Change::Abort => bucket.object(Method::DELETE, &entry.key)?.query("uploadId", upload_id(entry)?).bytes().await.map(drop),
        Change::Copy(key, existing) => {
            let source = CopySource { bucket, key: &entry.key, version: entry.version.as_deref() };
            copy(source, destination, key, existing).await.map(drop)
        }
        Change::Rewind(step) => match &bucket.rewinder {
            Some(author) => Box::pin(rewind_in_store(bucket, author, step)).await,
            None => rewind(bucket, entry, step.newest).await,
        },
        Change::Move(key) => {
            let etag = copy(CopySource { bucket, key: &entry.key, version: None }, destination, key, &Existing::None).await?;
            delete_original(bucket, &entry.key, &etag).await
        }
        // The plan may be minutes old, so the two objects are compared again.
        Change::Finish(key) => match Box::pin(occupants::compare(bucket, &entry.key, destination, key)).await {
            Occupant::Copy(etag) => delete_original(bucket, &entry.key, &etag).await,
            _ => Err(written_meanwhile()),
        },
        other => other.foreseen(),
    }
}

async fn delete_original(bucket: &InBucket<'_>, key: &str, etag: &str) -> Outcome<()> {
    let deleted = delete(bucket, key, None, Some(etag)).await;
    deleted.map_err(|problem| Problem::new(ONLY_COPIED, format!("The original remains. {}", problem.message)))
}

/// Without the ID, the request that aborts an upload would delete the object.
fn upload_id(upload: &Entry) -> Outcome<&str> {
    upload.version.as_deref().ok_or_else(|| Problem::internal("a listed upload has no ID"))
}

async fn delete(bucket: &InBucket<'_>, key: &str, version: Option<&str>, etag: Option<&str>) -> Outcome<()> {
    match bucket.object(Method::DELETE, key)?.query("versionId", version).header("if-match", etag).bytes().await {
        Err(problem) if problem.status == StatusCode::PRECONDITION_FAILED => Err(written_meanwhile()),
        outcome => outcome.map(drop),
    }
}

/// Copies an object or a version with its metadata, tags, encryption and storage class. Returns the source's ETag.
pub async fn copy(source: CopySource<'_>, destination: &InBucket<'_>, new_key: &str, existing: &Existing) -> Outcome<String> {
    let headers = source.bucket.head(source.key, source.version).await?;
    let etag = client::header(&headers, "etag").ok_or_else(|| Problem::internal("an object has no ETag"))?;
    let request = copy_request(source, destination, new_key, &headers)?;
    let request = request.header("x-amz-copy-source-if-match", Some(etag));
    let request = match existing {
        Existing::None => request.header("if-none-match", Some("*")),
        Existing::Any => request,
    };
    request.parse("CopyObjectResult").await.map(|_| etag.to_owned())
}

/// The request that copies a version with these response headers.
fn copy_request<'a>(
    source: CopySource<'_>,
    destination: &'a InBucket<'_>,
    new_key: &str,
    headers: &HeaderMap,
) -> Outcome<S3Request<'a>> {
    let CopySource { bucket, key, version } = source;
    let version = version.map_or_default(|id| format!("?versionId={}", encode(id)));
    let source = format!("{}/{}{version}", bucket.name, s3::encode_key(key));
    let mut request = destination.object(Method::PUT, new_key)?.header("x-amz-copy-source", Some(&source));
    for name in COPIED_HEADERS {
        request = request.header(name, client::header(headers, name));
    }
    Ok(request)
}

async fn rewind(bucket: &InBucket<'_>, Entry { key, version, .. }: &Entry, newest: u64) -> Outcome<()> {
    let request = match version.as_deref() {
        None => bucket.object(Method::DELETE, key)?,
        // The copy repeats the version's headers, because a policy can have conditions on them. A failed HEAD is ignored, because
        // an object under SSE-C shows no headers without its key.
        version => {
            let headers = bucket.head(key, version).await.unwrap_or_default();
            copy_request(CopySource { bucket, key, version }, bucket, key, &headers)?
        }
    };
    match request.rewinding(newest).bytes().await {
        Err(problem) if problem.status == StatusCode::PRECONDITION_FAILED => Err(written_meanwhile()),
        outcome => outcome.map(drop),
    }
}

/// Applies a step of an administrator's rewind. It bypasses S3, because no S3 request reads a kept version (V1).
async fn rewind_in_store(bucket: &InBucket<'_>, author: &Author, step: &RewindStep) -> Outcome<()> {
    let found = bucket.found.as_ref().ok_or(StoreError::NoSuchBucket)?;
    let store = bucket.user.visit.services()?.stores.get(found.id.database())?;
    match store.rewind_key(found, step.clone(), Some(author)).await? {
        RewindOutcome::Unchanged | RewindOutcome::Restored | RewindOutcome::Removed => Ok(()),
        RewindOutcome::Skipped => Err(written_meanwhile()),
        RewindOutcome::Gone => Err(Problem::new(StatusCode::GONE, "Its version of that time has just been deleted.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exceeded_quota_is_recognized_by_its_code() {
        let refused = |code: &str, message: &str| {
            let error = node("Error", [leaf("Code", code), leaf("Message", message)]);
            exceeds_quota(&Err(ErrorResponse::of_element(StatusCode::FORBIDDEN, &error).into()))
        };
        let own = Problem::from(StoreError::QuotaExceeded);
        assert!(refused("QuotaExceeded", "reworded"));
        assert!(!refused("AccessDenied", &own.message));
        assert!(exceeds_quota(&Err(own)));
    }
}
