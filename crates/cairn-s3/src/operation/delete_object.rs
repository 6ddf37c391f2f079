//! `DeleteObject`.

use cairn_store::api::{Bucket, DeleteTarget, DeleteVersion, Deleted};
use cairn_store::requests::{Deletion, DeletionOutcome};
use http::header::HeaderName;
use http::{HeaderMap, HeaderValue, StatusCode};

use super::{S3Call, object_lock};
use crate::error::{S3Error, S3Result};
use crate::http::condition::delete_condition;
use crate::http::response::{self, S3Response};

/// Parses and authorizes the request's precondition and its bypass of governance mode.
pub(super) async fn target(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<DeleteTarget> {
    let version_id = call.version_id(bucket)?;
    let condition = match super::rewind::condition(call) {
        Some(condition) => condition,
        None => call.authorize_precondition(bucket, call.key()?, delete_condition(call.headers)?).await?,
    };
    Ok(DeleteTarget {
        key: call.key()?.clone(),
        version_id,
        condition,
        bypasses_governance: object_lock::bypasses_governance(call, bucket, call.key()?, None),
    })
}

pub(super) async fn run(call: &S3Call<'_>, bucket: &Bucket, deletions: &mut Vec<Deletion>) -> S3Result<S3Response> {
    let target = target(call, bucket).await?;
    // The request's record lists the key before the store is called. The outcome is filled in when that call returns.
    deletions.push(Deletion { key: target.key.to_string(), version_id: target.version_id, outcome: DeletionOutcome::Unknown });
    let deleted =
        call.store().delete_object(call.author(), DeleteVersion { bucket: bucket.id, target }).await.map_err(S3Error::from);
    if let Some(deletion) = deletions.last_mut() {
        deletion.outcome = outcome_of(&deleted);
    }
    let deleted = deleted?;
    let mut response = response::empty(StatusCode::NO_CONTENT);
    set_deleted(response.headers_mut(), &deleted);
    Ok(response)
}

/// Converts the result of one key's deletion to the outcome that is stored in the request's record.
pub(super) fn outcome_of(result: &S3Result<Deleted>) -> DeletionOutcome {
    match result {
        Ok(deleted) => DeletionOutcome::Done(deleted.clone()),
        Err(error) if error.code().status == StatusCode::INTERNAL_SERVER_ERROR => DeletionOutcome::Unknown,
        Err(error) => DeletionOutcome::Failed(error.code().name),
    }
}

fn set_deleted(headers: &mut HeaderMap, deleted: &Deleted) {
    if let Some(version_id) = deleted.version_id {
        response::set(headers, HeaderName::from_static("x-amz-version-id"), version_id.to_string());
    }
    if deleted.is_delete_marker {
        headers.insert("x-amz-delete-marker", HeaderValue::from_static("true"));
    }
}
