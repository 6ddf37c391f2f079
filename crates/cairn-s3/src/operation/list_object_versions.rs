//! `ListObjectVersions`.

use cairn_store::api::{Bucket, ListEntry, ListVersions, ListedRow, ListedVersion, Page, VersionPosition};
use cairn_types::{ObjectKey, VersionId};

use super::S3Call;
use super::accounts::Owners;
use super::listing::{Listing, items, write_content, write_last_modified};
use crate::error::{S3Error, S3Result};
use crate::http::response::{self, S3Response};
use crate::xml::writer::XmlWriter;

pub(super) async fn run(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let listing = Listing::parse(call, "max-keys")?;
    let key_marker = call.query.get_non_empty("key-marker");
    let version_marker = call.query.get("version-id-marker");
    let page = if listing.limit == 0 {
        Page { entries: Vec::new(), is_truncated: false }
    } else {
        let after = position(&listing, bucket, key_marker, version_marker)?;
        call.store().list_versions(ListVersions { scope: listing.scope(bucket), after }).await?
    };
    let versions = items(&page).filter(|version| matches!(version.row, ListedRow::Version(_)));
    let versions: Vec<_> = versions.map(|version| (&version.key, Some(version.row.version_id()))).collect();
    let owners = Owners::load(call, bucket, &versions).await?;
    let mut writer = XmlWriter::new(512 + page.entries.len() * 384);
    writer.open_root("ListVersionsResult");
    writer.text("Name", bucket.name.as_str());
    listing.write_prefix_and_delimiter(&mut writer);
    writer.text("KeyMarker", &listing.show(key_marker.unwrap_or_default()));
    writer.text("VersionIdMarker", version_marker.unwrap_or_default());
    if page.is_truncated {
        match page.entries.last() {
            Some(ListEntry::Item(version)) => {
                writer.text("NextKeyMarker", &listing.show(version.key.as_str()));
                writer.value("NextVersionIdMarker", version.row.version_id());
            }
            Some(ListEntry::Prefix(prefix)) => writer.text("NextKeyMarker", &listing.show(prefix)),
            None => {}
        }
    }
    writer.value("MaxKeys", listing.limit);
    writer.value("IsTruncated", page.is_truncated);
    for version in items(&page) {
        write_version(&mut writer, &listing, bucket, version, &owners);
    }
    listing.write_common_prefixes(&mut writer, &page);
    writer.close("ListVersionsResult");
    Ok(response::xml(writer))
}

fn position(
    listing: &Listing<'_>,
    bucket: &Bucket,
    key: Option<&str>,
    version: Option<&str>,
) -> S3Result<Option<VersionPosition>> {
    match (key, version) {
        (None, None | Some("")) => Ok(None),
        (None, Some(version)) => Err(S3Error::invalid_argument(
            "version-id-marker",
            version,
            "A version-id marker cannot be specified without a key marker.",
        )),
        (Some(key), None) => Ok(Some(VersionPosition::Name(listing.position(key)))),
        (Some(_), Some("")) => Err(S3Error::invalid_argument("version-id-marker", "", "A version-id marker cannot be empty.")),
        (Some(key), Some(version)) => {
            let invalid = || S3Error::invalid_argument("version-id-marker", version, "Invalid version id specified");
            let version = VersionId::parse_any(version).filter(|id| bucket.accepts(*id)).ok_or_else(invalid)?;
            let key: ObjectKey = key.parse().map_err(|_| invalid())?;
            Ok(Some(VersionPosition::Version(key, version)))
        }
    }
}

fn write_version(writer: &mut XmlWriter, listing: &Listing<'_>, bucket: &Bucket, version: &ListedVersion, owners: &Owners) {
    let (element, last_modified) = match &version.row {
        ListedRow::Version(summary) => ("Version", summary.last_modified),
        ListedRow::Marker(marker) => ("DeleteMarker", marker.last_modified),
    };
    writer.open(element);
    writer.text("Key", &listing.show(version.key.as_str()));
    writer.value("VersionId", version.row.version_id());
    writer.value("IsLatest", version.is_latest);
    write_last_modified(writer, bucket, last_modified);
    if let ListedRow::Version(summary) = &version.row {
        write_content(writer, summary);
        writer.text("StorageClass", summary.storage_class.name());
    }
    owners.write(writer, &version.key, Some(version.row.version_id()));
    writer.close(element);
}
