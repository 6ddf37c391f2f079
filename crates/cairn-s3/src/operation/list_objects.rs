//! `ListObjects` and `ListObjectsV2`.

use cairn_store::api::{Bucket, ListEntry, ListObjects, ListPosition, ListedObject, Page};

use super::S3Call;
use super::accounts::Owners;
use super::listing::{Listing, items, write_content, write_last_modified};
use crate::error::{S3Error, S3Result};
use crate::http::response::{self, S3Response};
use crate::text::base64;
use crate::xml::writer::XmlWriter;

/// The version of the listing API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    /// `ListObjects`.
    One,
    /// `ListObjectsV2`.
    Two,
}

pub(super) async fn run(call: &S3Call<'_>, bucket: &Bucket, version: Version) -> S3Result<S3Response> {
    let listing = Listing::parse(call, "max-keys")?;
    let token = call.query.get("continuation-token");
    let after = match version {
        Version::One => call.query.get_non_empty("marker").map(|marker| listing.position(marker)),
        // An empty token starts at the beginning. AWS rejects it, but some clients send one.
        Version::Two => match token.filter(|token| !token.is_empty()) {
            Some(token) => Some(parse_token(token)?),
            None => call.query.get_non_empty("start-after").map(|marker| listing.position(marker)),
        },
    };
    let page = if listing.limit == 0 {
        Page { entries: Vec::new(), is_truncated: false }
    } else {
        call.store().list_objects(ListObjects { scope: listing.scope(bucket), after }).await?
    };
    let mut writer = XmlWriter::new(512 + page.entries.len() * 320);
    writer.open_root("ListBucketResult");
    writer.text("Name", bucket.name.as_str());
    listing.write_prefix_and_delimiter(&mut writer);
    match version {
        Version::One => {
            writer.text("Marker", &listing.show(call.query.get("marker").unwrap_or_default()));
            if page.is_truncated && listing.delimiter.is_some() {
                match page.entries.last() {
                    Some(ListEntry::Item(object)) => writer.text("NextMarker", &listing.show(object.key.as_str())),
                    Some(ListEntry::Prefix(prefix)) => writer.text("NextMarker", &listing.show(prefix)),
                    None => {}
                }
            }
        }
        Version::Two => {
            writer.optional("ContinuationToken", token);
            if let Some(start_after) = call.query.get_non_empty("start-after") {
                writer.text("StartAfter", &listing.show(start_after));
            }
            if page.is_truncated {
                writer.optional("NextContinuationToken", page.entries.last().map(token_after).as_deref());
            }
            writer.value("KeyCount", page.entries.len());
        }
    }
    writer.value("MaxKeys", listing.limit);
    writer.value("IsTruncated", page.is_truncated);
    let has_owner =
        version == Version::One || call.query.get("fetch-owner").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let versions: Vec<_> = if has_owner { items(&page).map(|object| (&object.key, None)).collect() } else { Vec::new() };
    let owners = Owners::load(call, bucket, &versions).await?;
    for object in items(&page) {
        write_object(&mut writer, &listing, bucket, object, has_owner.then_some(&owners));
    }
    listing.write_common_prefixes(&mut writer, &page);
    writer.close("ListBucketResult");
    Ok(response::xml(writer))
}

fn write_object(writer: &mut XmlWriter, listing: &Listing<'_>, bucket: &Bucket, object: &ListedObject, owners: Option<&Owners>) {
    writer.open("Contents");
    writer.text("Key", &listing.show(object.key.as_str()));
    write_last_modified(writer, bucket, object.version.last_modified);
    write_content(writer, &object.version);
    if let Some(owners) = owners {
        owners.write(writer, &object.key, None);
    }
    writer.text("StorageClass", object.version.storage_class.name());
    writer.close("Contents");
}

/// Builds the continuation token for the page after `entry`: `k` and a key, or `p` and a common prefix, in Base64.
fn token_after(entry: &ListEntry<ListedObject>) -> String {
    let text = match entry {
        ListEntry::Item(object) => format!("k{}", object.key),
        ListEntry::Prefix(prefix) => format!("p{prefix}"),
    };
    base64::encode(text.as_bytes())
}

fn parse_token(token: &str) -> S3Result<ListPosition> {
    let invalid = || S3Error::invalid_argument("continuation-token", token, "The continuation token provided is incorrect");
    let text = base64::decode(token.as_bytes()).and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(invalid)?;
    match text.split_at_checked(1) {
        Some(("k", key)) => Ok(ListPosition::Key(key.to_owned())),
        Some(("p", prefix)) => Ok(ListPosition::Prefix(prefix.to_owned())),
        _ => Err(invalid()),
    }
}
