//! `ListTagsForResource`, `TagResource` and `UntagResource` of the S3 Control API. They act on the tags that `GetBucketTagging`
//! returns, and a change keeps the tags that it does not name.

use cairn_policy::{Action, Decision};
use cairn_store::api::{Bucket, BucketTagsRecord, StoreError, Tags};
use cairn_types::records::BucketConfig;
use http::StatusCode;

use super::S3Call;
use super::authorize::denied;
use super::tagging::{self, TagTarget};
use crate::error::{S3Error, S3Result};
use crate::http::control::ACCOUNT_HEADER;
use crate::http::response::{self, S3Response};
use crate::xml::reader;
use crate::xml::writer::XmlWriter;

const NAMESPACE: &str = "http://awss3control.amazonaws.com/doc/2018-08-20/";

pub(super) async fn list(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    check(call, bucket, Action::GetBucketTagging)?;
    let tags = tags_of(&call.store().bucket_config(bucket.id).await?)?;
    let mut writer = XmlWriter::new(192 + tags.len() * 96);
    writer.open(&format!("ListTagsForResourceResult xmlns=\"{NAMESPACE}\""));
    tagging::write_tag_set(&mut writer, "Tags", &tags);
    writer.close("ListTagsForResourceResult");
    Ok(response::xml(writer))
}

pub(super) async fn tag(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    check(call, bucket, Action::PutBucketTagging)?;
    let document = call.document(call.limits().xml_bytes_max).await?;
    let root = reader::parse(&document, "TagResourceRequest")?;
    let set = root.child("Tags").filter(|set| set.children.iter().all(|tag| tag.name == "Tag")).ok_or_else(reader::malformed)?;
    let added = tagging::parse_tag_set(set, TagTarget::Bucket)?;
    change(call, bucket, &added, &[]).await
}

pub(super) async fn untag(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    check(call, bucket, Action::PutBucketTagging)?;
    let removed: Vec<_> = call.query.all("tagKeys").collect();
    if removed.is_empty() {
        return Err(S3Error::invalid_request("The request must name at least one tag in tagKeys."));
    }
    change(call, bucket, &Tags::new(), &removed).await
}

/// Checks the account that the request names, and that no policy denies the S3 action with the same effect.
fn check(call: &S3Call<'_>, bucket: &Bucket, equivalent: Action) -> S3Result<()> {
    let claimed = String::from_utf8_lossy(call.header(ACCOUNT_HEADER).unwrap_or_default());
    // Tools send the caller's account, and a key's grants can cover the buckets of another account.
    if !call.access_key().is_some_and(|key| key.account.is_named_by(&claimed) || bucket.owner.is_named_by(&claimed)) {
        return Err(denied(format!(
            "the request is anonymous, or {ACCOUNT_HEADER} names neither the caller nor the bucket's owner"
        )));
    }
    // Policies that protect a bucket's tags were written when only the S3 actions could reach them.
    let request = call.access_request(equivalent, Some(bucket), None);
    match call.decide(&request, None) {
        Decision::Deny(reason) if reason.is_explicit_deny() => Err(call.denial(&request, None, reason)),
        _ => Ok(()),
    }
}

fn tags_of(config: &BucketConfig) -> S3Result<Tags> {
    Ok(config.get::<BucketTagsRecord>().map_err(StoreError::from)?.cloned().unwrap_or_default().tags)
}

async fn change(call: &S3Call<'_>, bucket: &Bucket, added: &Tags, removed: &[&str]) -> S3Result<S3Response> {
    let derive = |current: Bucket| async move {
        let mut tags = tags_of(&current.config)?;
        tags.retain(|(key, _)| !removed.contains(&key.as_str()) && added.iter().all(|(new, _)| new != key));
        tags.extend_from_slice(added);
        Ok(tagging::bucket_change(tagging::checked(tags, TagTarget::Bucket)?))
    };
    call.update_config(bucket, derive).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}
