//! The tagging operations on objects and buckets, and the `x-amz-tagging` header of writes (AWS, "Categorizing your objects using
//! tags").

use cairn_store::api::{Bucket, BucketConfigChange, BucketTagsRecord, StoreError, Tags, VersionChange};
use http::StatusCode;

use super::context::Values;
use super::{S3Call, delete_marker_error, object_headers};
use crate::auth::authorizer::Action;
use crate::error::{S3Error, S3Result, code};
use crate::http::query::Query;
use crate::http::response::{self, S3Response};
use crate::xml::writer::XmlWriter;
use crate::xml::{documents, reader};

/// AWS's limit on the number of tags per object.
pub const OBJECT_TAGS_MAX: usize = 10;
/// AWS's limit on the number of tags per bucket.
pub const BUCKET_TAGS_MAX: usize = 50;
/// AWS's limit on the length of a tag key.
pub const TAG_KEY_CHARACTERS_MAX: usize = 128;
/// AWS's limit on the length of a tag value.
pub const TAG_VALUE_CHARACTERS_MAX: usize = 256;

/// The kind of resource being tagged. AWS's limits and messages depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TagTarget {
    /// An object.
    Object,
    /// An existing bucket.
    Bucket,
    /// A bucket in `CreateBucket`.
    NewBucket,
}

// -- objects --------------------------------------------------------------------------------------------------------------------

pub(super) async fn get_object(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let head = call.head_version(bucket).await?.map_err(version_error)?;
    let mut response = response::xml(document_of(&head.tags));
    object_headers::set_version(response.headers_mut(), head.version_id, head.versioning);
    Ok(response)
}

pub(super) async fn put_object(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(call.limits().xml_bytes_max).await?;
    let tags = parse_tagging(&document, TagTarget::Object)?;
    tag_object(call, bucket, tags, StatusCode::OK).await
}

pub(super) async fn delete_object(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    tag_object(call, bucket, Tags::new(), StatusCode::NO_CONTENT).await
}

async fn tag_object(call: &S3Call<'_>, bucket: &Bucket, tags: Tags, status: StatusCode) -> S3Result<S3Response> {
    let values = Values { tags: Some(tags.clone()), ..Values::default() };
    let tagged = call.change_version(bucket, values, VersionChange::Tags(tags)).await?;
    let mut response = response::empty(status);
    object_headers::set_version(response.headers_mut(), tagged.version_id, tagged.versioning);
    Ok(response)
}

/// Converts a store error. A delete marker has no tags or locks, so AWS returns 405 even if it is the current version.
pub(super) fn version_error(error: StoreError) -> S3Error {
    match error {
        StoreError::IsDeleteMarker { version_id, last_modified_ms } => delete_marker_error(version_id, last_modified_ms, true),
        other => other.into(),
    }
}

/// Parses the `x-amz-tagging` header of a write. Setting tags also requires permission to tag.
pub(super) fn parse_for_write(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<Tags> {
    let Some(value) = call.header("x-amz-tagging") else { return Ok(Tags::new()) };
    let tags = parse_tagging_header(value)?;
    if !tags.is_empty() {
        call.require(Action::PutObjectTagging, Some(bucket), call.key.as_ref().map(cairn_types::ObjectKey::as_str))?;
    }
    Ok(tags)
}

/// Whether a copy replaces the source's tags. With `COPY`, AWS ignores `x-amz-tagging`.
pub(super) fn copy_replaces(call: &S3Call<'_>) -> S3Result<bool> {
    match call.header("x-amz-tagging-directive") {
        None | Some(b"COPY") => Ok(false),
        Some(b"REPLACE") => Ok(true),
        Some(other) => Err(S3Error::invalid_argument(
            "x-amz-tagging-directive",
            String::from_utf8_lossy(other),
            "Unknown tagging directive.",
        )),
    }
}

// -- buckets --------------------------------------------------------------------------------------------------------------------

pub(super) async fn get_bucket(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let config = call.store().bucket_config(bucket.id).await?;
    let Some(BucketTagsRecord { tags }) = config.get().map_err(StoreError::from)? else {
        return Err(S3Error::new(&code::NO_SUCH_TAG_SET).field("BucketName", call.bucket_name));
    };
    Ok(response::xml(document_of(tags)))
}

pub(super) async fn put_bucket(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let document = call.document(call.limits().xml_bytes_max).await?;
    let tags = parse_tagging(&document, TagTarget::Bucket)?;
    call.change_config(bucket, bucket_change(tags)).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Returns the change that replaces a bucket's tags.
pub(super) fn bucket_change(tags: Tags) -> BucketConfigChange {
    if tags.is_empty() {
        BucketConfigChange::delete::<BucketTagsRecord>()
    } else {
        BucketConfigChange::put(&BucketTagsRecord { tags })
    }
}

pub(super) async fn delete_bucket(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    call.change_config(bucket, BucketConfigChange::delete::<BucketTagsRecord>()).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

// -- parsing and serialization ----------------------------------------------------------------------------------------------

fn document_of(tags: &Tags) -> XmlWriter {
    let mut writer = XmlWriter::new(128 + tags.len() * 96);
    writer.open_root("Tagging");
    write_tag_set(&mut writer, "TagSet", tags);
    writer.close("Tagging");
    writer
}

/// Writes an element with `Tag` children.
pub(super) fn write_tag_set(writer: &mut XmlWriter, element: &str, tags: &Tags) {
    writer.open(element);
    for (key, value) in tags {
        writer.open("Tag");
        writer.text("Key", key);
        writer.text("Value", value);
        writer.close("Tag");
    }
    writer.close(element);
}

/// Parses a `Tagging` document.
pub fn parse_tagging(document: &[u8], of: TagTarget) -> S3Result<Tags> {
    let root = documents::TAGGING.parse(document)?;
    // AWS treats a missing `TagSet` as empty.
    root.child("TagSet").map_or_else(|| Ok(Tags::new()), |set| parse_tag_set(set, of))
}

/// Parses the `Tag` children of an element.
pub(super) fn parse_tag_set(set: &reader::Element, of: TagTarget) -> S3Result<Tags> {
    let tag = |tag: &reader::Element| -> S3Result<(String, String)> {
        let text = |name: &str| tag.child_text(name).map(str::to_owned).ok_or_else(reader::malformed);
        Ok((text("Key")?, text("Value")?))
    };
    checked(set.children_named("Tag").map(tag).collect::<S3Result<_>>()?, of)
}

/// Parses `x-amz-tagging`, which is encoded like a URL query.
pub fn parse_tagging_header(value: &[u8]) -> S3Result<Tags> {
    let invalid = || {
        S3Error::invalid_argument(
            "x-amz-tagging",
            String::from_utf8_lossy(value),
            "The header 'x-amz-tagging' shall be encoded as UTF-8 then URLEncoded URL query parameters without tag name duplicates.",
        )
    };
    let text = std::str::from_utf8(value).map_err(|_| invalid())?;
    // A `=` inside a key or value must be encoded.
    if text.split('&').any(|pair| pair.matches('=').count() > 1) {
        return Err(invalid());
    }
    let query = Query::parse(text).map_err(|_| invalid())?;
    let tags: Tags = query.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    if duplicate(&tags).is_some() || tags.iter().any(|(key, _)| key.is_empty()) {
        return Err(invalid());
    }
    checked(tags, TagTarget::Object)
}

fn duplicate(tags: &Tags) -> Option<&str> {
    let mut names: Vec<&str> = tags.iter().map(|(key, _)| key.as_str()).collect();
    names.sort_unstable();
    names.windows(2).find_map(|pair| match pair {
        [one, other] if one == other => Some(*one),
        _ => None,
    })
}

/// Validates the tags and sorts them by key.
pub(super) fn checked(mut tags: Tags, of: TagTarget) -> S3Result<Tags> {
    let (count_max, too_many, reserved) = match of {
        TagTarget::Object => {
            (OBJECT_TAGS_MAX, "Object tags cannot be greater than 10", "Your TagKey cannot be prefixed with aws:")
        }
        TagTarget::Bucket => {
            (BUCKET_TAGS_MAX, "Bucket tag count cannot be greater than 50", "System tags cannot be added/updated by requester")
        }
        TagTarget::NewBucket => (
            BUCKET_TAGS_MAX,
            "Bucket tag count cannot be greater than 50",
            "User-defined tag keys can't start with \"aws:\". This prefix is reserved for system tags. Remove \"aws:\" from your tag keys and \
             try again.",
        ),
    };
    if tags.len() > count_max {
        return Err(S3Error::with_message(&code::BAD_REQUEST, too_many));
    }
    let reject = |message: &'static str, key: &str| S3Error::with_message(&code::INVALID_TAG, message).field("TagKey", key);
    for (key, value) in &tags {
        if key.is_empty() || !is_valid_tag_text(key, TAG_KEY_CHARACTERS_MAX) {
            return Err(reject("The TagKey you have provided is invalid", key));
        }
        if key.starts_with("aws:") {
            return Err(match of {
                TagTarget::NewBucket => S3Error::with_message(&code::INVALID_TAG, reserved),
                TagTarget::Object | TagTarget::Bucket => reject(reserved, key),
            });
        }
        if !is_valid_tag_text(value, TAG_VALUE_CHARACTERS_MAX) {
            return Err(reject("The TagValue you have provided is invalid", key).field("TagValue", value));
        }
    }
    if let Some(key) = duplicate(&tags) {
        return Err(reject("Cannot provide multiple Tags with the same key", key));
    }
    tags.sort_unstable();
    Ok(tags)
}

/// Checks the length and the characters: Unicode letters and digits, spaces, and `+ - = . _ : / @` (AWS, "Object key-value tag
/// restrictions").
pub(crate) fn is_valid_tag_text(text: &str, characters_max: usize) -> bool {
    let is_allowed = |character: char| {
        character.is_alphanumeric()
            || (character.is_whitespace() && !character.is_control())
            || matches!(character, '+' | '-' | '=' | '.' | '_' | ':' | '/' | '@')
    };
    text.chars().count() <= characters_max && text.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code_of(outcome: S3Result<Tags>) -> &'static str {
        outcome.unwrap_err().code().name
    }

    fn document(tags: &[(&str, &str)]) -> Vec<u8> {
        let tags: Vec<_> = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        document_of(&tags).finish().to_vec()
    }

    fn objects(tags: &[(&str, &str)]) -> S3Result<Tags> {
        parse_tagging(&document(tags), TagTarget::Object)
    }

    #[test]
    fn tags_are_read_in_the_order_of_their_names() {
        let owned = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(objects(&[("b", "2"), ("a", " é+-=._:/@ ")]).unwrap(), [owned("a", " é+-=._:/@ "), owned("b", "2")]);
        assert_eq!(objects(&[]).unwrap(), Vec::new());
        assert_eq!(parse_tagging(b"<Tagging/>", TagTarget::Object).unwrap(), Vec::new());
        assert_eq!(parse_tagging_header(b"b=2&a=%2B+x%3D&c").unwrap(), [owned("a", "+ x="), owned("b", "2"), owned("c", "")]);
        assert_eq!(parse_tagging_header(b"").unwrap(), Vec::new());
        for malformed in [
            "<Tagging><TagSet><Tag><Key>a</Key></Tag></TagSet></Tagging>",
            "<Tagging><TagSet><Tag><Value>a</Value></Tag></TagSet></Tagging>",
            "<TagSet/>",
            "",
        ] {
            assert_eq!(code_of(parse_tagging(malformed.as_bytes(), TagTarget::Object)), "MalformedXML", "{malformed}");
        }
    }

    #[test]
    fn limits_match_aws() {
        let long = |count: usize| "é".repeat(count);
        assert!(objects(&[(&long(128), &long(256))]).is_ok());
        assert_eq!(code_of(objects(&[(&long(129), "")])), "InvalidTag");
        assert_eq!(code_of(objects(&[("a", &long(257))])), "InvalidTag");
        for bad in [("", "a"), ("a*", "b"), ("a", "b?"), ("a\u{7}", ""), ("aws:a", "b"), ("a", "&")] {
            assert_eq!(code_of(objects(&[bad])), "InvalidTag", "{bad:?}");
        }
        assert_eq!(code_of(objects(&[("a", "1"), ("a", "2")])), "InvalidTag");
        let names: Vec<String> = (0..51).map(|number| format!("k{number}")).collect();
        let pairs: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "v")).collect();
        assert_eq!(objects(&pairs[..10]).unwrap().len(), 10);
        assert_eq!(code_of(objects(&pairs[..11])), "BadRequest");
        assert_eq!(parse_tagging(&document(&pairs[..50]), TagTarget::Bucket).unwrap().len(), 50);
        assert_eq!(code_of(parse_tagging(&document(&pairs), TagTarget::Bucket)), "BadRequest");
        for header in ["a=1&a=2", "a=%zz", "a=%ff", "a=1,b=2", "=", "=b"] {
            assert_eq!(code_of(parse_tagging_header(header.as_bytes())), "InvalidArgument", "{header}");
        }
        assert_eq!(code_of(parse_tagging_header(b"\xff=1")), "InvalidArgument");
        assert_eq!(code_of(parse_tagging_header(b"a=*")), "InvalidTag");
    }
}
