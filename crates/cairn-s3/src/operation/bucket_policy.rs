//! The bucket policy operations (AWS, "Bucket policies for Amazon S3").

use cairn_policy::{BucketFacts, Policy};
use cairn_store::api::{Bucket, BucketConfigChange, PublicAccessBlock, StoreError};
use cairn_types::records::PolicyRecord;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};

use super::authorize::blocked;
use super::{S3Call, bucket_access};
use crate::error::{S3Error, S3Result, code};
use crate::http::response::{self, ResponseBody, S3Response};
use crate::xml::writer::XmlWriter;

/// Makes `PutBucketPolicy` keep the meaning of the user names in the policy that it replaces (A7). The console sets it when it
/// edits a policy on behalf of a client who has not named those principals again. It is a request extension, so no S3 client can
/// set it.
#[derive(Debug, Clone, Copy)]
pub struct KeepsBinding;

fn no_policy(call: &S3Call<'_>) -> S3Error {
    S3Error::new(&code::NO_SUCH_BUCKET_POLICY).field("BucketName", call.bucket_name)
}

pub(super) async fn get(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let config = call.store().bucket_config(bucket.id).await?;
    let record: &PolicyRecord = config.get().map_err(StoreError::from)?.ok_or_else(|| no_policy(call))?;
    let mut response = response::empty(StatusCode::OK);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response::set_content_length(response.headers_mut(), record.text.len() as u64);
    *response.body_mut() = ResponseBody::whole(record.text.clone().into());
    Ok(response)
}

pub(super) async fn put(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let malformed = |message: String| S3Error::with_message(&code::MALFORMED_POLICY, message);
    let document = call.document(call.limits().xml_bytes_max).await?;
    let text = std::str::from_utf8(&document).map_err(|_| malformed("The policy must be JSON in UTF-8.".to_owned()))?;
    // JSON parsers in clients reject a byte order mark when they read the policy back.
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let policy = Policy::parse_bucket_policy(text, bucket.name.as_str()).map_err(|error| malformed(error.to_string()))?;
    if policy.is_public() && call.effective_block(bucket).await?.block_public_policy {
        return Err(blocked("policies", "BlockPublicPolicy"));
    }
    let warning = if call.shared.config.sees_only_proxies { policy.source_ip_warning() } else { None };
    if policy.needs_binding() {
        let keeps_binding = call.parts.extensions.get::<KeepsBinding>().is_some();
        let entities = &call.store().credentials().entities(bucket.tenant);
        let bound = |replaced: Bucket| {
            let policy = policy.clone();
            async move { Ok(entities.bind(policy, &replaced.config, keeps_binding).await?.bucket_change(text)) }
        };
        call.update_config(bucket, bound).await?;
    } else {
        call.change_config(bucket, policy.bucket_change(text)).await?;
    }
    if let Some(warning) = warning {
        // The warning goes to the log, because the response has no place for it.
        tracing::warn!(bucket = bucket.name.as_str(), warning, "a new bucket policy may admit every client or none");
    }
    Ok(response::empty(StatusCode::NO_CONTENT))
}

pub(super) async fn delete(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    call.change_config(bucket, BucketConfigChange::delete::<PolicyRecord>()).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Reports whether the policy, the ACL or a public prefix makes the bucket public. As on AWS, a block does not change the status.
pub(super) async fn status(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let current = bucket_access::current(call, bucket).await?;
    let facts = BucketFacts { block: PublicAccessBlock::NONE, ..call.bucket_facts(&current) };
    let is_public = facts.is_public()?;
    if !is_public && facts.policy()?.is_none() {
        return Err(no_policy(call));
    }
    let mut writer = XmlWriter::new(160);
    writer.open_root("PolicyStatus");
    writer.value("IsPublic", is_public);
    writer.close("PolicyStatus");
    Ok(response::xml(writer))
}
