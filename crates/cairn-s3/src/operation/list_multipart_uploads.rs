//! `ListMultipartUploads`.

use cairn_store::api::{Bucket, FoundUpload, ListEntry, ListUploads, Page, UploadPosition};
use cairn_types::{AccountId, ObjectKey, UploadId};

use super::S3Call;
use super::accounts::{self, AccountNames};
use super::listing::{Listing, items, write_checksum_kind};
use crate::error::{S3Error, S3Result};
use crate::http::response::{self, S3Response};
use crate::text::date;
use crate::xml::writer::XmlWriter;

pub(super) async fn run(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let listing = Listing::parse(call, "max-uploads")?;
    let key_marker = call.query.get_non_empty("key-marker");
    // AWS ignores the upload ID marker if there is no key marker.
    let upload_marker = if key_marker.is_some() { call.query.get_non_empty("upload-id-marker") } else { None };
    let after = match (key_marker, upload_marker) {
        (None, _) => None,
        (Some(key), None) => Some(UploadPosition::Name(listing.position(key))),
        (Some(key), Some(upload)) => {
            let invalid = || S3Error::invalid_argument("upload-id-marker", upload, "Invalid uploadId marker");
            let upload = UploadId::parse(upload).ok_or_else(invalid)?;
            let key: ObjectKey = key.parse().map_err(|_| invalid())?;
            Some(UploadPosition::Upload(key, upload))
        }
    };
    let page = if listing.limit == 0 {
        Page { entries: Vec::new(), is_truncated: false }
    } else {
        call.store().list_uploads(ListUploads { scope: listing.scope(bucket), after }).await?
    };
    let accounts = page.entries.iter().flat_map(|entry| match entry {
        ListEntry::Item(upload) => [upload.initiator, accounts::owner(call, bucket, &upload.attributes.metadata)],
        ListEntry::Prefix(_) => [bucket.owner; 2],
    });
    let accounts = accounts.collect();
    let names = AccountNames::of_bucket(call, bucket, accounts).await?;
    let acls_enabled = call.bucket_facts(bucket).acls_enabled()?;
    let mut writer = XmlWriter::new(512 + page.entries.len() * 448);
    writer.open_root("ListMultipartUploadsResult");
    writer.text("Bucket", bucket.name.as_str());
    writer.text("KeyMarker", &listing.show(key_marker.unwrap_or_default()));
    writer.text("UploadIdMarker", upload_marker.unwrap_or_default());
    // AWS sets the next markers to the last upload, even on the final page.
    match page.entries.last() {
        Some(ListEntry::Prefix(prefix)) if page.is_truncated => {
            writer.text("NextKeyMarker", &listing.show(prefix));
            writer.text("NextUploadIdMarker", "");
        }
        _ => {
            let last = items(&page).next_back().map(|upload| &upload.name);
            writer.text("NextKeyMarker", &last.map_or_default(|name| listing.show(name.key.as_str())));
            writer.text("NextUploadIdMarker", &last.map_or_default(|name| name.upload_id.to_string()));
        }
    }
    if !listing.prefix.is_empty() {
        writer.text("Prefix", &listing.show(listing.prefix));
    }
    listing.write_delimiter(&mut writer);
    writer.value("MaxUploads", listing.limit);
    writer.value("IsTruncated", page.is_truncated);
    for upload in items(&page) {
        write_upload(
            &mut writer,
            &listing,
            upload,
            accounts::owner(call, bucket, &upload.attributes.metadata),
            &names,
            acls_enabled,
        );
    }
    listing.write_common_prefixes(&mut writer, &page);
    writer.close("ListMultipartUploadsResult");
    Ok(response::xml(writer))
}

fn write_upload(
    writer: &mut XmlWriter,
    listing: &Listing<'_>,
    upload: &FoundUpload,
    owner: AccountId,
    names: &AccountNames,
    acls_enabled: bool,
) {
    writer.open("Upload");
    writer.text("Key", &listing.show(upload.name.key.as_str()));
    writer.value("UploadId", upload.name.upload_id);
    names.write_initiator(writer, upload.initiator, acls_enabled);
    names.write(writer, "Owner", owner);
    writer.text("StorageClass", upload.attributes.storage_class.name());
    writer.bytes("Initiated", &date::iso8601_whole_seconds(upload.initiated.wall.0));
    write_checksum_kind(writer, upload.attributes.checksum);
    writer.close("Upload");
}
