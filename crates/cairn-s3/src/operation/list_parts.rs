//! `ListParts`.

use cairn_store::api::{Bucket, ListParts, Page, UploadName};

use super::S3Call;
use super::accounts::{self, AccountNames};
use super::encryption::Encryption;
use super::listing::{parse_limit, write_checksum_kind};
use crate::checksum::{headers, to_text};
use crate::error::{S3Error, S3Result};
use crate::http::response::{self, S3Response};
use crate::text::date;
use crate::xml::writer::XmlWriter;

pub(super) async fn run(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let upload_name = UploadName { bucket: bucket.id, key: call.key()?.clone(), upload_id: call.upload_id()? };
    let limit = parse_limit(call, "max-parts")?;
    let after = match call.query.get_non_empty("part-number-marker") {
        None => 0,
        Some(text) => text.parse::<u32>().ok().filter(|number| i32::try_from(*number).is_ok()).ok_or_else(|| {
            S3Error::invalid_argument(
                "part-number-marker",
                text,
                "Argument part-number-marker must be an integer between 0 and 2147483647",
            )
        })?,
    };
    let upload = call.store().upload(upload_name.clone()).await?;
    let mut page = if limit == 0 {
        Page { entries: Vec::new(), is_truncated: false }
    } else {
        call.store().list_parts(ListParts { upload: upload_name, after, limit }).await?
    };
    if upload.attributes.checksum.is_some() {
        Encryption::of_upload(call, &upload)?.unlock_parts(call, &upload, &mut page.entries).await?;
    }
    let owner = accounts::owner(call, bucket, &upload.attributes.metadata);
    let names = AccountNames::of_bucket(call, bucket, [upload.initiator, owner].into()).await?;
    let mut writer = XmlWriter::new(768 + page.entries.len() * 224);
    writer.open_root("ListPartsResult");
    writer.text("Bucket", bucket.name.as_str());
    writer.text("Key", upload.name.key.as_str());
    writer.value("UploadId", upload.name.upload_id);
    names.write_initiator(&mut writer, upload.initiator, call.bucket_facts(bucket).acls_enabled()?);
    names.write(&mut writer, "Owner", owner);
    writer.text("StorageClass", upload.attributes.storage_class.name());
    writer.value("PartNumberMarker", after);
    // Clients disagree on whether the last page has a `NextPartNumberMarker`. The JavaScript SDK paginates while that element has
    // a value, and minio-java 8 cannot parse a page without one.
    let is_minio_java = call.header("user-agent").is_some_and(|agent| String::from_utf8_lossy(agent).contains("minio-java/"));
    if page.is_truncated || is_minio_java {
        writer.value("NextPartNumberMarker", page.entries.last().map_or(after, |last| last.part_number));
    }
    writer.value("MaxParts", limit);
    writer.value("IsTruncated", page.is_truncated);
    write_checksum_kind(&mut writer, upload.attributes.checksum);
    for part in &page.entries {
        writer.open("Part");
        writer.value("PartNumber", part.part_number);
        writer.bytes("LastModified", &date::iso8601_whole_seconds(part.last_modified.0));
        writer.etag("ETag", part.etag);
        writer.value("Size", part.length);
        // AWS reports no part checksums for an upload that was created without an algorithm.
        if upload.attributes.checksum.is_some()
            && let Some(checksum) = &part.checksum
        {
            writer.text(headers::element_name(checksum.algorithm()), &to_text(checksum));
        }
        writer.close("Part");
    }
    writer.close("ListPartsResult");
    let mut response = response::xml(writer);
    super::lifecycle::set_abort(response.headers_mut(), bucket, &upload.name.key, upload.initiated.wall.0);
    Ok(response)
}
