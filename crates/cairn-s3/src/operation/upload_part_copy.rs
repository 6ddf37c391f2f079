//! `UploadPartCopy`. The part references a range of another object, which is read once to compute its digests and is not written
//! again. A whole object with known digests is not read at all. If either side is encrypted, the range is written as a new body.

use std::ops::{Range, RangeInclusive};

use cairn_store::api::{Bucket, CopyPart, Digests, FoundUploadPart, ObjectHead, StoreError, UploadName, UploadPart};
use cairn_store::requests::CopySource;
use cairn_types::ChecksumAlgorithm;

use super::copy_source::{ATTEMPTS, SourceHead, SourceObject};
use super::encryption::{self, Encryption};
use super::put_object::DEFAULT_CHECKSUM;
use super::{S3Call, too_large};
use crate::checksum::{headers, to_text};
use crate::error::{S3Error, S3Result};
use crate::http::range::RangeRequest;
use crate::http::response::{self, S3Response};
use crate::text::date;
use crate::xml::writer::XmlWriter;

pub(super) async fn run(call: &S3Call<'_>, bucket: &Bucket, recorded: &mut Option<CopySource>) -> S3Result<S3Response> {
    let part_number = call.part_number()?;
    let source = SourceObject::find(call, bucket, recorded).await?;
    let upload_name = UploadName { bucket: bucket.id, key: call.key()?.clone(), upload_id: call.upload_id()? };
    let requested = call.header("x-amz-copy-source-range").map(parse_range).transpose()?;
    let upload = call.store().upload(upload_name.clone()).await?;
    let algorithm = upload.attributes.checksum.map_or(DEFAULT_CHECKSUM, |(algorithm, _)| algorithm);
    let encryption = Encryption::of_part(call, &upload)?;
    let mut attempt = 1;
    loop {
        let head = source.head(call).await?;
        let range = resolve(requested.clone(), head.length)?;
        let length = range.end - range.start;
        if length > call.limits().put_bytes_max {
            return Err(too_large(length, call.limits().put_bytes_max));
        }
        let key = encryption.part_key(call, &upload).await?;
        let outcome = Box::pin(async {
            if !encryption.is_plaintext() || !head.encryption.is_plaintext() {
                let mut body = source.body(call, &head, range, algorithm).await?;
                let request = UploadPart { upload: upload_name.clone(), part_number };
                return encryption::put_part(call.author(), call.store(), key, request, &mut *body)
                    .await
                    .map_err(|error| body.cause(error));
            }
            let digests = digests(call, &source, &head, range.clone(), algorithm).await?;
            let request = CopyPart { upload: upload_name.clone(), part_number, source: source.version(&head), range, digests };
            call.store().copy_part(call.author(), request).await
        });
        match outcome.await {
            Ok(part) => {
                let response = build_response(&head, &part, upload.attributes.checksum.is_some(), &encryption);
                return Ok(crate::observe::with_object_size(response, length));
            }
            Err(StoreError::SourceChanged) if attempt < ATTEMPTS => attempt += 1,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Parses `bytes=FIRST-LAST`. Unlike with `Range`, any other value is an error.
fn parse_range(value: &[u8]) -> S3Result<RangeInclusive<u64>> {
    match RangeRequest::parse(value) {
        Some(RangeRequest::From(first, Some(last))) => Ok(first..=last),
        _ => Err(S3Error::invalid_argument(
            "x-amz-copy-source-range",
            String::from_utf8_lossy(value),
            "The x-amz-copy-source-range value must be of the form bytes=first-last where first and last are the zero-based offsets of the \
             first and last bytes to copy",
        )),
    }
}

fn resolve(requested: Option<RangeInclusive<u64>>, length: u64) -> S3Result<Range<u64>> {
    match requested.map(RangeInclusive::into_inner) {
        None => Ok(0..length),
        Some((first, last)) if last < length => Ok(first..last + 1),
        // AWS distinguishes a range that ends past the source from one that starts past it.
        Some((first, last)) if first < length => Err(S3Error::invalid_argument(
            "x-amz-copy-source-range",
            format!("bytes={first}-{last}"),
            format!("Range specified is not valid for source object of size: {length}"),
        )),
        Some(_) => Err(S3Error::invalid_request("The specified copy range is invalid for the source object size")),
    }
}

/// Returns the ETag and the checksum of the range. If the range is a whole single-part object with a checksum of this algorithm,
/// its stored digests are reused. Otherwise the range is read.
async fn digests(
    call: &S3Call<'_>,
    source: &SourceObject,
    head: &SourceHead,
    range: Range<u64>,
    algorithm: ChecksumAlgorithm,
) -> Result<Digests, StoreError> {
    let known = head.checksum.filter(|checksum| checksum.algorithm() == algorithm && checksum.part_count() == 0);
    if range == (0..head.length) && head.etag.part_count == 0 && known.is_some() {
        source.check_readable(call, head).await?;
        return Ok(Digests { etag: head.etag, checksum: known });
    }
    source.digest(call, head, range, algorithm).await
}

fn build_response(head: &ObjectHead, part: &FoundUploadPart, reports_checksum: bool, encryption: &Encryption) -> S3Response {
    let mut writer = XmlWriter::new(320);
    writer.open_root("CopyPartResult");
    writer.bytes("LastModified", &date::iso8601_whole_seconds(part.last_modified.0));
    writer.etag("ETag", part.etag);
    if reports_checksum && let Some(checksum) = &part.checksum {
        writer.text(headers::element_name(checksum.algorithm()), &to_text(checksum));
    }
    writer.close("CopyPartResult");
    let mut response = response::xml(writer);
    SourceObject::set_version(response.headers_mut(), head);
    encryption.set_headers(response.headers_mut());
    response
}
