//! `CompleteMultipartUpload`. It validates the client's part list against the stored parts, derives the object's ETag and
//! checksum, and commits exactly those parts or nothing.
//!
//! AWS may send 200 and then an error in the body, because completion can take it minutes. Here completion is one commit whose
//! cost depends only on the part count, so errors have their proper status.

use cairn_store::api::{
    Bucket, CompleteUpload, Digests, FoundUpload, FoundUploadPart, GetObject, StoreError, UploadName, UploadState, Written,
};
use cairn_types::{Checksum, ChecksumAlgorithm, ChecksumType, ETag};
use http::HeaderMap;

use super::encryption::{self, Encryption};
use super::put_object::DEFAULT_CHECKSUM;
use super::{S3Call, object_headers, too_large};
use crate::checksum::{headers, multipart, to_text};
use crate::error::{S3Error, S3Result, code};
use crate::http::condition::parse_etag;
use crate::http::response::{self, S3Response};
use crate::text::base64;
use crate::xml::reader;
use crate::xml::writer::XmlWriter;

/// AWS's limit on the number of parts.
pub const PARTS_MAX: usize = 10_000;

/// How many times completion is attempted if the parts change concurrently.
const ATTEMPTS: u32 = 3;

/// An entry in the client's part list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedPart {
    /// The part number, from 1 to 10,000.
    pub part_number: u32,
    /// The ETag as sent. An invalid ETag matches no part.
    pub etag: String,
    /// The checksums that the client lists for the part.
    pub checksums: Vec<Checksum>,
}

pub(super) async fn run(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let upload_name = UploadName { bucket: bucket.id, key: call.key()?.clone(), upload_id: call.upload_id()? };
    let condition = call.write_precondition(bucket).await?;
    // Reject multiple checksums before looking up the upload.
    headers::claimed(call.headers)?;
    let document = call.list_document().await?;
    let listed = parse_part_list(&document)?;
    let mut attempt = 1;
    loop {
        let (upload, mut stored) = match call.store().upload_for_completion(upload_name.clone()).await? {
            UploadState::Open(upload, parts) => (upload, parts),
            // The same parts mean a retry after a lost response. With other parts, the upload no longer exists.
            UploadState::Completed(written) if has_parts(&listed, &written) => {
                return repeat_response(call, bucket, written).await;
            }
            UploadState::Completed(_) => return Err(StoreError::NoSuchUpload.into()),
        };
        check_kind(call.headers, &upload)?;
        check_listed_checksums(&listed, &upload)?;
        let encryption = Encryption::of_upload(call, &upload)?;
        let key = encryption.unlock_parts(call, &upload, &mut stored).await?;
        let parts = select(call, &listed, &stored)?;
        let mut digests = digests(call.headers, &upload, &parts)?;
        let checksum = digests.checksum;
        if let Some(key) = &key {
            digests.checksum = checksum.map(|checksum| key.seal_checksum(checksum)).transpose()?;
        }
        let request = CompleteUpload {
            upload: upload_name.clone(),
            parts: parts.iter().map(|part| (part.part_number, part.sequence)).collect(),
            digests,
            condition: condition.clone(),
        };
        match call.store().complete_upload(call.author(), request).await {
            Ok(written) => {
                let written = Written { checksum, ..written };
                let response = build_response(call, bucket, &written, &encryption);
                let response = crate::observe::with_object_size(response, written.length);
                return Ok(super::lifecycle::with_expiration(response, call.store(), bucket, &upload_name.key, &written).await);
            }
            Err(StoreError::PartsChanged) if attempt < ATTEMPTS => attempt += 1,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Responds to a retry. The record of a completion has no encryption attribute, so the encryption is read from the version if
/// that still exists.
async fn repeat_response(call: &S3Call<'_>, bucket: &Bucket, mut written: Written) -> S3Result<S3Response> {
    let request =
        GetObject { bucket: bucket.id, key: call.key()?.clone(), version_id: Some(written.version_id), part_number: None };
    let (encryption, key) = match call.store().head_object(request).await.ok().filter(|head| head.etag == written.etag) {
        Some(head) => {
            let encryption = Encryption::of_completed(call, &head)?;
            let key = encryption.open(call.store(), &head.metadata).await?;
            (encryption, key)
        }
        None => (Encryption::default(), None),
    };
    encryption::reveal(key.as_ref(), &mut written.checksum)?;
    Ok(build_response(call, bucket, &written, &encryption))
}

/// Whether the object was assembled from these parts, judging by its ETag.
fn has_parts(listed: &[ListedPart], written: &Written) -> bool {
    let etags: Option<Vec<ETag>> = listed.iter().map(|part| parse_etag(&part.etag)).collect();
    etags.is_some_and(|etags| multipart::combine_etags(&etags) == written.etag)
}

impl S3Call<'_> {
    /// Reads the part list. A checksum header describes the object and not this body, so only `Content-MD5` is verified.
    async fn list_document(&mut self) -> S3Result<bytes::Bytes> {
        let mut own = HeaderMap::new();
        if let Some(value) = self.headers.get("content-md5") {
            own.insert("content-md5", value.clone());
        }
        let declared = headers::DeclaredDigests::parse(&own)?;
        let length = self.body_length()?.ok_or_else(|| S3Error::new(&code::MISSING_CONTENT_LENGTH))?;
        let bytes_max = self.limits().part_list_bytes_max;
        self.read_document(length, declared, bytes_max).await
    }
}

/// Parses a `CompleteMultipartUpload` document.
pub fn parse_part_list(document: &[u8]) -> S3Result<Vec<ListedPart>> {
    if document.is_empty() {
        return Err(reader::malformed());
    }
    let root = reader::parse(document, "CompleteMultipartUpload")?;
    let mut parts: Vec<ListedPart> = Vec::new();
    for part in root.children_named("Part") {
        let number = part.child_text("PartNumber").ok_or_else(reader::malformed)?;
        let part_number = parse_part_number(number)?;
        let etag = part.child_text("ETag").ok_or_else(reader::malformed)?.to_owned();
        let mut checksums = Vec::new();
        for algorithm in ChecksumAlgorithm::ALL {
            if let Some(text) = part.child_text(headers::element_name(algorithm)) {
                checksums.push(headers::parse_value(algorithm, text.as_bytes()).ok_or_else(|| invalid_checksum(part_number))?);
            }
        }
        if checksums.len() > 1 {
            return Err(invalid_checksum(part_number));
        }
        if parts.last().is_some_and(|last| last.part_number >= part_number) {
            return Err(S3Error::new(&code::INVALID_PART_ORDER));
        }
        parts.push(ListedPart { part_number, etag, checksums });
    }
    if parts.is_empty() {
        return Err(S3Error::invalid_request("You must specify at least one part"));
    }
    if parts.len() > PARTS_MAX {
        return Err(reader::malformed());
    }
    Ok(parts)
}

fn parse_part_number(text: &str) -> S3Result<u32> {
    let number: i64 = text.trim().parse().map_err(|_| reader::malformed())?;
    match u32::try_from(number) {
        Ok(part_number @ 1..=10_000) => Ok(part_number),
        _ => Err(S3Error::invalid_argument("PartNumber", number.to_string(), "PartNumber must be between 1 and 10000")),
    }
}

fn invalid_checksum(part_number: u32) -> S3Error {
    S3Error::invalid_argument("PartNumber", part_number.to_string(), "Invalid Base64 or multiple checksums present in request")
}

/// Checks the request's checksum type against the upload's. An upload created without an algorithm has no type.
fn check_kind(headers: &HeaderMap, upload: &FoundUpload) -> S3Result<()> {
    let Some(value) = headers.get("x-amz-checksum-type") else { return Ok(()) };
    let claimed = headers::parse_kind(value.as_bytes()).ok_or_else(|| headers::invalid_value("x-amz-checksum-type"))?;
    let own = upload.attributes.checksum.map(|(_, kind)| kind);
    if own == Some(claimed) {
        return Ok(());
    }
    Err(S3Error::invalid_request(format!(
        "The upload was created using the {} checksum mode. The complete request must use the same checksum mode.",
        own.map_or("null", ChecksumType::name)
    )))
}

/// Checks the listed checksums against the upload's algorithm. A composite checksum requires one for every part, as on AWS.
fn check_listed_checksums(listed: &[ListedPart], upload: &FoundUpload) -> S3Result<()> {
    let Some((algorithm, kind)) = upload.attributes.checksum else { return Ok(()) };
    for part in listed {
        match part.checksums.first() {
            Some(claimed) if claimed.algorithm() != algorithm => {
                let name = claimed.algorithm().name().to_ascii_lowercase();
                let message = format!("The {name} you specified for part {} did not match what we received.", part.part_number);
                return Err(S3Error::with_message(&code::BAD_DIGEST, message));
            }
            None if kind == ChecksumType::Composite => {
                return Err(S3Error::invalid_request(format!(
                    "The upload was created using a {} checksum. The complete request must include the checksum for each part. It was \
                     missing for part {} in the request.",
                    algorithm.name().to_ascii_lowercase(),
                    part.part_number
                )));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the stored parts that the client listed, after validating their ETags, checksums and sizes.
fn select<'p>(call: &S3Call<'_>, listed: &[ListedPart], stored: &'p [FoundUploadPart]) -> S3Result<Vec<&'p FoundUploadPart>> {
    let mut parts = Vec::with_capacity(listed.len());
    for entry in listed {
        let invalid = || {
            S3Error::new(&code::INVALID_PART)
                .field("UploadId", call.query.get("uploadId").unwrap_or_default())
                .field("PartNumber", entry.part_number.to_string())
                .field("ETag", entry.etag.trim_matches('"'))
        };
        let found = stored.binary_search_by_key(&entry.part_number, |part| part.part_number).ok();
        let part = found.and_then(|at| stored.get(at)).ok_or_else(invalid)?;
        if parse_etag(&entry.etag) != Some(part.etag) {
            return Err(invalid());
        }
        // An upload without an algorithm stores only the default checksum, but SDKs list the checksum that they sent with the
        // part. That one was verified on upload, and the ETag proves that the part is unchanged. AWS rejects such a list.
        let contradicts_stored = |claimed: &Checksum| {
            part.checksum.is_some_and(|stored| claimed.algorithm() == stored.algorithm() && *claimed != stored)
        };
        if entry.checksums.iter().any(contradicts_stored) {
            return Err(invalid());
        }
        parts.push(part);
    }
    check_sizes(call, &parts)?;
    Ok(parts)
}

/// Checks the size of each part but the last, and the object's size against its limit and against `x-amz-mp-object-size`.
fn check_sizes(call: &S3Call<'_>, parts: &[&FoundUploadPart]) -> S3Result<()> {
    let minimum = call.limits().part_bytes_min;
    let not_last = parts.len().saturating_sub(1);
    if let Some(part) = parts.iter().take(not_last).find(|part| part.length < minimum) {
        return Err(S3Error::new(&code::ENTITY_TOO_SMALL)
            .field("ProposedSize", part.length.to_string())
            .field("MinSizeAllowed", minimum.to_string())
            .field("PartNumber", part.part_number.to_string())
            .field("ETag", part.etag.to_string()));
    }
    let length = parts.iter().fold(0_u64, |sum, part| sum.saturating_add(part.length));
    if length > call.limits().object_bytes_max {
        return Err(too_large(length, call.limits().object_bytes_max));
    }
    if let Some(value) = call.header("x-amz-mp-object-size") {
        let text = String::from_utf8_lossy(value);
        let expected: u64 = text.parse().map_err(|_| {
            let is_negative = text.parse::<i64>().is_ok_and(|number| number < 0);
            let problem = if is_negative { "less than zero" } else { "invalid" };
            S3Error::invalid_request(format!("Value for x-amz-mp-object-size header is {problem}: '{text}'"))
        })?;
        if expected != length {
            return Err(S3Error::invalid_request(format!(
                "The provided 'x-amz-mp-object-size' header value {expected} does not match what was computed: {length}"
            )));
        }
    }
    Ok(())
}

/// Derives the object's ETag and checksum from its parts, and verifies the checksum that the request claims.
fn digests(headers: &HeaderMap, upload: &FoundUpload, parts: &[&FoundUploadPart]) -> S3Result<Digests> {
    let etags: Vec<ETag> = parts.iter().map(|part| part.etag).collect();
    // If the upload selected no algorithm, every part has the default checksum.
    let (upload_algorithm, kind) = upload.attributes.checksum.unwrap_or((DEFAULT_CHECKSUM, ChecksumType::FullObject));
    let known: Vec<_> = parts.iter().map(|part| (part.checksum, part.length)).collect();
    let checksum = multipart::combine_checksums(upload_algorithm, kind, &known);
    if let Some((algorithm, value)) = headers::claimed(headers)? {
        let invalid = || headers::invalid_value(headers::header_name(algorithm));
        let (claimed, count) = parse_object_checksum(algorithm, value).ok_or_else(invalid)?;
        if upload.attributes.checksum.is_some() && upload_algorithm != algorithm {
            return Err(differs_from_computed(upload_algorithm));
        }
        let computed = match checksum {
            Some(checksum) if checksum.algorithm() == algorithm => Some(checksum),
            // Derive a checksum of another algorithm from the parts if possible. Otherwise it cannot be verified, and AWS
            // ignores it too.
            _ => multipart::combine_checksums(algorithm, ChecksumType::FullObject, &known),
        };
        if let Some(computed) = computed
            && (computed.value() != claimed || count.is_some_and(|count| count != computed.part_count()))
        {
            return Err(differs_from_computed(algorithm));
        }
    }
    Ok(Digests { etag: multipart::combine_etags(&etags), checksum })
}

fn differs_from_computed(algorithm: ChecksumAlgorithm) -> S3Error {
    let name = algorithm.name().to_ascii_lowercase();
    S3Error::with_message(&code::BAD_DIGEST, format!("The {name} you specified did not match the calculated checksum."))
}

/// Parses an object's checksum. A composite checksum may have a part count suffix.
fn parse_object_checksum(algorithm: ChecksumAlgorithm, value: &[u8]) -> Option<(Vec<u8>, Option<u32>)> {
    let text = std::str::from_utf8(value).ok()?.trim();
    let (text, count) = match text.split_once('-') {
        None => (text, None),
        Some((text, count)) if count.bytes().all(|byte| byte.is_ascii_digit()) => (text, Some(count.parse().ok()?)),
        Some(_) => return None,
    };
    base64::decode(text.as_bytes()).filter(|bytes| bytes.len() == algorithm.length()).map(|bytes| (bytes, count))
}

fn build_response(call: &S3Call<'_>, bucket: &Bucket, written: &Written, encryption: &Encryption) -> S3Response {
    let key = call.key.as_ref().map_or_default(cairn_types::ObjectKey::as_str);

    let mut writer = XmlWriter::new(640 + key.len() * 2);
    writer.open_root("CompleteMultipartUploadResult");

    writer.text("Location", &call.absolute_url(call.parts.uri.path()));
    writer.text("Bucket", bucket.name.as_str());
    writer.text("Key", key);
    writer.etag("ETag", written.etag);
    if let Some(checksum) = &written.checksum {
        writer.text(headers::element_name(checksum.algorithm()), &to_text(checksum));
        writer.text("ChecksumType", checksum.checksum_type().name());
    }
    writer.close("CompleteMultipartUploadResult");
    let mut response = response::xml(writer);
    object_headers::set_new_version(response.headers_mut(), written.version_id, written.versioning);
    encryption.set_headers(response.headers_mut());
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_lists_are_read_and_bounded() {
        let part =
            |number: &str| format!("<Part><PartNumber>{number}</PartNumber><ETag>&quot;{}&quot;</ETag></Part>", "ab".repeat(16));
        let list =
            |parts: &str| parse_part_list(format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>").as_bytes());
        let parts = list(
            &(part("1")
                + &part("3")
                + "<Part><ETag>x</ETag><PartNumber>7</PartNumber><ChecksumCRC32>AAAAAA==</ChecksumCRC32></Part>"),
        )
        .unwrap();
        assert_eq!(parts.iter().map(|part| part.part_number).collect::<Vec<_>>(), [1, 3, 7]);
        assert_eq!(parts[2].checksums.len(), 1);
        let code = |parts: &str| list(parts).unwrap_err().code().name;
        assert_eq!(code(""), "InvalidRequest");
        assert_eq!(code("<Part><PartNumber>1</PartNumber></Part>"), "MalformedXML");
        assert_eq!(code(&part("x")), "MalformedXML");
        assert_eq!(code(&part("0")), "InvalidArgument");
        assert_eq!(code(&part("10001")), "InvalidArgument");
        assert_eq!(code(&(part("2") + &part("1"))), "InvalidPartOrder");
        assert_eq!(code(&(part("1") + &part("1"))), "InvalidPartOrder");
        let all: String = (1..=10_000).map(|number| part(&number.to_string())).collect();
        assert_eq!(list(&all).unwrap().len(), 10_000);
    }

    #[test]
    fn object_checksum_may_have_a_part_count() {
        let parse = |text: &str| parse_object_checksum(ChecksumAlgorithm::Crc32, text.as_bytes());
        assert_eq!(parse("ImIEBA=="), Some((vec![0x22, 0x62, 0x04, 0x04], None)));
        assert_eq!(parse("ImIEBA==-3"), Some((vec![0x22, 0x62, 0x04, 0x04], Some(3))));
        for bad in ["invalid_checksum", "ImIEBA==-smth", "ImIEBA==-", "ImIEBA==--3", "ImIEBA==-1-2", "ImIEBA==-99999999999", "-1"]
        {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
