//! `DeleteObjects`. It deletes up to 1,000 objects, and each succeeds or fails independently.

use cairn_store::api::{Bucket, DeleteTarget, Deleted, WriteCondition};
use cairn_store::requests::{Deletion, DeletionOutcome};
use cairn_types::{ObjectKey, VersionId, object::InvalidObjectKey};

use super::context::Values;
use super::delete_object::outcome_of;
use super::{S3Call, object_lock};
use crate::auth::authorizer::Action;
use crate::checksum::headers::DeclaredDigests;
use crate::error::{S3Error, S3Result, code};
use crate::http::admission::TimeSlice;
use crate::http::condition::{parse_etag, size_condition, time_condition};
use crate::http::response::{self, S3Response};
use crate::xml::documents;
use crate::xml::reader::{self, Element};
use crate::xml::writer::XmlWriter;

/// AWS's limit on the number of objects per request.
pub const OBJECTS_MAX: usize = 1000;

/// A parsed `Delete` document.
#[derive(Debug)]
pub struct DeleteRequest {
    /// Whether the response lists only the failures.
    pub is_quiet: bool,
    /// The objects to delete.
    pub targets: Vec<DeleteEntry>,
}

/// An entry after validation and authorization. The response repeats its key and version ID.
struct CheckedEntry {
    key: String,
    version_id: Option<String>,
    /// The reason why the entry is not passed to the store. `None` if the entry is allowed.
    refused: Option<S3Error>,
}

/// An entry in a `Delete` document.
#[derive(Debug)]
pub struct DeleteEntry {
    /// The key as sent.
    pub key: String,
    /// The version ID as sent.
    pub version_id: Option<String>,
    /// The validated target, or the error to report for this entry.
    pub target: Result<DeleteTarget, S3Error>,
}

/// The first entry that was denied. It accompanies the successful response, so that the denial is logged.
#[derive(Clone)]
pub(crate) struct DeniedEntry(pub(crate) S3Error);

pub(super) async fn run(call: &mut S3Call<'_>, bucket: &Bucket, deletions: &mut Vec<Deletion>) -> S3Result<S3Response> {
    let declared = DeclaredDigests::parse(call.headers)?;
    if declared.md5.is_none() && declared.checksum.is_none() {
        // A digest is required, because a flipped bit could irreversibly delete the wrong object.
        return Err(S3Error::invalid_request("Missing required header for this request: Content-MD5 OR x-amz-checksum-*"));
    }
    let document = call.document(call.limits().xml_bytes_max).await?;
    let DeleteRequest { is_quiet, targets } = parse_delete(&document)?;
    let mut allowed = Vec::with_capacity(targets.len());
    let mut checked = Vec::with_capacity(targets.len());
    let mut slice = TimeSlice::new(call.permit);
    for entry in targets {
        slice.yield_if_ended().await;
        call.authorization.allowance.add_item();
        let outcome = match entry.target {
            Ok(target) if target.version_id.is_some_and(|id| !bucket.accepts(id)) => Err(S3Error::new(&code::NO_SUCH_VERSION)),
            Ok(target) => authorize_entry(call, bucket, target, entry.version_id.clone()).await,
            Err(error) => Err(error),
        };
        checked.push(CheckedEntry { key: entry.key, version_id: entry.version_id, refused: outcome.as_ref().err().cloned() });
        if let Ok(target) = outcome {
            allowed.push(target);
        }
    }
    // The request's record lists the entries before the store is called, so it has them even if that call fails.
    deletions.extend(checked.iter().map(|CheckedEntry { key, version_id, refused }| Deletion {
        key: key.chars().take(ObjectKey::LENGTH_MAX).collect(),
        version_id: version_id.as_deref().and_then(VersionId::parse_any),
        outcome: refused.as_ref().map_or(DeletionOutcome::Unknown, |error| DeletionOutcome::Failed(error.code().name)),
    }));
    // The store returns one outcome for each allowed entry, in their order.
    let mut outcomes = call.store().delete_objects(call.author(), bucket.id, allowed).await?.into_iter();
    let mut writer = XmlWriter::new(256 + checked.len() * 96);
    writer.open_root("DeleteResult");
    for (CheckedEntry { key, version_id, refused }, deletion) in checked.iter().zip(deletions) {
        let outcome = match refused {
            Some(error) => Err(error.clone()),
            None => match outcomes.next() {
                Some(outcome) => outcome.map_err(S3Error::from),
                None => Err(S3Error::new(&code::INTERNAL_ERROR)),
            },
        };
        deletion.outcome = outcome_of(&outcome);
        match outcome {
            Ok(deleted) if !is_quiet => write_deleted(&mut writer, key, version_id.as_deref(), &deleted),
            Ok(_) => {}
            Err(error) => write_error(&mut writer, key, version_id.as_deref(), &error),
        }
    }
    writer.close("DeleteResult");
    let mut response = response::xml(writer);
    if let Some(denial) = checked.into_iter().filter_map(|entry| entry.refused).find(|error| error.reason().is_some()) {
        response.extensions_mut().insert(DeniedEntry(denial));
    }
    Ok(response)
}

/// Authorizes one entry and its precondition. `version_id` is the entry's version ID as sent.
async fn authorize_entry(
    call: &S3Call<'_>,
    bucket: &Bucket,
    target: DeleteTarget,
    version_id: Option<String>,
) -> S3Result<DeleteTarget> {
    let action = if target.version_id.is_some() { Action::DeleteObjectVersion } else { Action::DeleteObject };
    let values = Values { version_id, ..Values::default() };
    call.check(&call.access_request(action, Some(bucket), Some(target.key.as_str())), Some(&values))?;
    let bypasses_governance = object_lock::bypasses_governance(call, bucket, &target.key, Some(&values));
    let condition = call.authorize_precondition(bucket, &target.key, target.condition).await?;
    Ok(DeleteTarget { condition, bypasses_governance, ..target })
}

fn write_deleted(writer: &mut XmlWriter, key: &str, version_id: Option<&str>, deleted: &Deleted) {
    writer.open("Deleted");
    writer.text("Key", key);
    writer.optional("VersionId", version_id);
    if deleted.is_delete_marker {
        writer.value("DeleteMarker", true);
        if let Some(marker) = deleted.version_id {
            writer.value("DeleteMarkerVersionId", marker);
        }
    }
    writer.close("Deleted");
}

fn write_error(writer: &mut XmlWriter, key: &str, version_id: Option<&str>, error: &S3Error) {
    writer.open("Error");
    writer.excerpt("Key", key);
    if let Some(version_id) = version_id {
        writer.excerpt("VersionId", version_id);
    }
    writer.text("Code", error.code().name);
    writer.text("Message", error.message());
    writer.close("Error");
}

/// Parses a `Delete` document.
pub fn parse_delete(document: &[u8]) -> S3Result<DeleteRequest> {
    if document.is_empty() {
        return Err(S3Error::new(&code::MISSING_REQUEST_BODY));
    }
    let root = documents::DELETE.parse(document)?;
    let is_quiet = match root.child_text("Quiet") {
        None => false,
        Some(text) if text.eq_ignore_ascii_case("true") => true,
        Some(text) if text.eq_ignore_ascii_case("false") || text.is_empty() => false,
        Some(_) => return Err(reader::malformed()),
    };
    // A literal control character is not valid XML. botocore sends a key with such a character, but cannot parse a response that
    // repeats the key. It would report a failure for objects that were deleted, so the request is rejected. A quiet request is
    // accepted, because its response repeats no deleted key.
    let is_invalid_in_xml = |byte: &u8| *byte < b' ' && !b"\t\n\r".contains(byte);
    if !is_quiet && document.iter().any(is_invalid_in_xml) {
        return Err(reader::malformed());
    }
    let targets: Vec<_> = root.children_named("Object").take(OBJECTS_MAX + 1).map(parse_object).collect::<Result<_, _>>()?;
    if targets.is_empty() || targets.len() > OBJECTS_MAX {
        return Err(reader::malformed());
    }
    Ok(DeleteRequest { is_quiet, targets })
}

fn parse_object(object: &Element) -> S3Result<DeleteEntry> {
    let key = object.child("Key").map(|key| key.text.clone()).filter(|key| !key.is_empty()).ok_or_else(reader::malformed)?;
    let version_id = object.child_text("VersionId").filter(|text| !text.is_empty()).map(str::to_owned);
    let target = parse_target(object, &key, version_id.as_deref());
    Ok(DeleteEntry { key, version_id, target })
}

fn parse_target(object: &Element, key: &str, version_id: Option<&str>) -> S3Result<DeleteTarget> {
    let key: ObjectKey = key.parse().map_err(|error| match error {
        InvalidObjectKey::Empty => reader::malformed(),
        InvalidObjectKey::TooLong { .. } => S3Error::new(&code::KEY_TOO_LONG),
    })?;
    let version_id = match version_id {
        None => None,
        Some(text) => Some(VersionId::parse_any(text).ok_or_else(|| S3Error::new(&code::NO_SUCH_VERSION))?),
    };
    let mut condition = match object.child_text("ETag") {
        None => WriteCondition::None,
        Some("*") => WriteCondition::Present,
        Some(text) => WriteCondition::Matches(parse_etag(text).into_iter().collect()),
    };
    if let Some(size) = object.child("Size") {
        condition = condition.and(size_condition("Size", &size.text)?);
    }
    if let Some(time) = object.child("LastModifiedTime") {
        condition = condition.and(time_condition("LastModifiedTime", &time.text)?);
    }
    Ok(DeleteTarget { key, version_id, condition, bypasses_governance: false })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read_and_bounded() {
        let request = parse_delete(
            b"<Delete><Quiet>true</Quiet><Object><Key>a</Key></Object><Object><Key>b</Key><VersionId>null</VersionId></Object>\
              <Object><Key>c</Key><VersionId>x y</VersionId></Object></Delete>",
        )
        .unwrap();
        assert!(request.is_quiet);
        assert_eq!(request.targets[1].target.as_ref().unwrap().version_id, Some(VersionId::Null));
        assert_eq!(request.targets[2].target.as_ref().unwrap_err().code().name, "NoSuchVersion");
        let list = |count: usize| format!("<Delete>{}</Delete>", "<Object><Key>a</Key></Object>".repeat(count));
        assert_eq!(parse_delete(list(1000).as_bytes()).unwrap().targets.len(), 1000);
        for bad in
            [&list(0), &list(1001), "<Delete><Object/></Delete>", "<Delete><Object><Key></Key></Object></Delete>", "<Other/>"]
        {
            assert_eq!(parse_delete(bad.as_bytes()).unwrap_err().code().name, "MalformedXML");
        }
        let long = format!("<Delete><Object><Key>{}</Key></Object></Delete>", "k".repeat(1025));
        assert_eq!(parse_delete(long.as_bytes()).unwrap().targets[0].target.as_ref().unwrap_err().code().name, "KeyTooLongError");
    }
}
