//! Authorizes the later requests of a multipart upload.
//!
//! Only `CreateMultipartUpload` carries the ACL, tags and encryption of the object. A policy that requires one of these headers
//! would deny every part, so the upload keeps them, and its later requests are decided with them, as on AWS.

use cairn_policy::{Context as _, Reason};
use cairn_store::api::{Bucket, StoreError, UploadName};
use cairn_types::ObjectMetadata;
use cairn_types::records::{AttributeChange, UploadHeadersRecord};

use super::context::{RequestContext, Values};
use super::{Operation, S3Call, tagging};
use crate::auth::authorizer::{AccessRequest, Action};
use crate::error::S3Result;

pub(super) const TAGGING: &str = "x-amz-tagging";

/// The headers that describe the object and have a condition key. None of them holds a secret.
pub(super) const HEADERS: &[&str] = &[
    "x-amz-acl",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-grant-read-acp",
    "x-amz-grant-write",
    "x-amz-grant-write-acp",
    "x-amz-object-lock-legal-hold",
    "x-amz-object-lock-mode",
    "x-amz-object-lock-retain-until-date",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
    TAGGING,
];

/// Whether the operation continues an upload and takes this header's setting from the upload, whatever the request says.
pub(super) fn ignores_header(operation: Operation, name: &str) -> bool {
    let is_part = matches!(operation, Operation::UploadPart | Operation::UploadPartCopy);
    // These encryption headers are not ignored, because the handler compares them with the upload's encryption.
    let is_verified = name.ends_with("-customer-algorithm") || (is_part && name == "x-amz-server-side-encryption");
    (is_part || operation == Operation::CompleteMultipartUpload) && HEADERS.contains(&name) && !is_verified
}

/// Whether any policy applies to this client in this bucket. Policies need store format 2, so if one applies, the store can
/// also hold an [`UploadHeadersRecord`].
pub(super) fn has_policy(call: &S3Call<'_>, bucket: &Bucket) -> bool {
    let of_key = call.access_key().is_some_and(|key| key.scope.policy.is_some() || key.user.is_some() || key.session.is_some());
    of_key || !matches!(call.bucket_facts(bucket).policy(), Ok(None))
}

/// Adds the request's headers to a new upload, if a policy could read them.
pub(super) fn keep_headers(call: &S3Call<'_>, bucket: &Bucket, mut metadata: ObjectMetadata) -> ObjectMetadata {
    let context = RequestContext::new(call, &call.access_request(Action::PutObject, Some(bucket), None), None);
    let value = |name: &str| {
        let value = context.header(name)?;
        // Empty pairs are dropped from the tagging header. They do not count towards the limits on tags, so those limits would
        // not bound the stored value.
        let pairs = || value.split('&').filter(|pair| !pair.is_empty()).collect::<Vec<_>>().join("&");
        Some(if name == TAGGING { pairs() } else { value.into_owned() })
    };
    let headers: Vec<_> = HEADERS.iter().filter_map(|name| Some(((*name).to_owned(), value(name)?))).collect();
    if !headers.is_empty() && has_policy(call, bucket) {
        metadata.attributes.apply(AttributeChange::put(&UploadHeadersRecord { headers }));
    }
    metadata
}

/// Decides a denied request again with the facts of its upload. Returns `false` if it has no upload, or is still denied.
pub(super) async fn is_allowed_by_upload(call: &S3Call<'_>, request: &AccessRequest<'_>, denial: Reason) -> S3Result<bool> {
    let needs_initiator = match call.authorization.operation {
        Operation::UploadPart | Operation::UploadPartCopy | Operation::CompleteMultipartUpload => false,
        // An account that may write needs no further permission to list and abort the uploads that it started.
        Operation::AbortMultipartUpload | Operation::ListParts if denial == Reason::NothingAllows => true,
        _ => return Ok(false),
    };
    let Some(bucket) = request.bucket.filter(|bucket| has_policy(call, bucket)) else { return Ok(false) };
    let Ok(upload_id) = call.upload_id() else { return Ok(false) };
    let upload = match call.store().upload(UploadName { bucket: bucket.id, key: call.key()?.clone(), upload_id }).await {
        Err(StoreError::NoSuchUpload | StoreError::NoSuchBucket) => return Ok(false),
        found => found?,
    };
    if needs_initiator && call.key_in(bucket).is_none_or(|key| key.account != upload.initiator) {
        return Ok(false);
    }
    let kept = upload.attributes.metadata.attributes.get::<UploadHeadersRecord>().map_err(StoreError::from)?;
    let value = |name: &str| kept?.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value);
    let values = Values {
        tags: value(TAGGING).and_then(|value| tagging::parse_tagging_header(value.as_bytes()).ok()),
        headers: HEADERS.iter().filter_map(|name| Some((*name, value(name)?.clone()))).collect(),
        ..Values::default()
    };
    Ok(call.decide(&AccessRequest { action: Action::PutObject, ..*request }, Some(&values)).is_allowed())
}
