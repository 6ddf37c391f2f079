//! The request headers that declare digests or select a checksum (AWS, "Checking object integrity in Amazon S3").

use cairn_types::{Checksum, ChecksumAlgorithm, ChecksumType};
use http::HeaderMap;

use crate::error::{S3Error, S3Result, code};
use crate::http::headers::FindHeader as _;
use crate::text::base64;

/// Returns the name of an algorithm's header or trailing header.
#[must_use]
pub fn header_name(algorithm: ChecksumAlgorithm) -> &'static str {
    match algorithm {
        ChecksumAlgorithm::Crc32 => "x-amz-checksum-crc32",
        ChecksumAlgorithm::Crc32c => "x-amz-checksum-crc32c",
        ChecksumAlgorithm::Crc64Nvme => "x-amz-checksum-crc64nvme",
        ChecksumAlgorithm::Sha1 => "x-amz-checksum-sha1",
        ChecksumAlgorithm::Sha256 => "x-amz-checksum-sha256",
        ChecksumAlgorithm::Sha512 => "x-amz-checksum-sha512",
        ChecksumAlgorithm::Md5 => "x-amz-checksum-md5",
        ChecksumAlgorithm::Xxhash64 => "x-amz-checksum-xxhash64",
        ChecksumAlgorithm::Xxhash3 => "x-amz-checksum-xxhash3",
        ChecksumAlgorithm::Xxhash128 => "x-amz-checksum-xxhash128",
    }
}

/// Returns the name of an algorithm's XML element.
#[must_use]
pub fn element_name(algorithm: ChecksumAlgorithm) -> &'static str {
    match algorithm {
        ChecksumAlgorithm::Crc32 => "ChecksumCRC32",
        ChecksumAlgorithm::Crc32c => "ChecksumCRC32C",
        ChecksumAlgorithm::Crc64Nvme => "ChecksumCRC64NVME",
        ChecksumAlgorithm::Sha1 => "ChecksumSHA1",
        ChecksumAlgorithm::Sha256 => "ChecksumSHA256",
        ChecksumAlgorithm::Sha512 => "ChecksumSHA512",
        ChecksumAlgorithm::Md5 => "ChecksumMD5",
        ChecksumAlgorithm::Xxhash64 => "ChecksumXXHASH64",
        ChecksumAlgorithm::Xxhash3 => "ChecksumXXHASH3",
        ChecksumAlgorithm::Xxhash128 => "ChecksumXXHASH128",
    }
}

/// Parses an algorithm name, ignoring case.
#[must_use]
pub fn parse_algorithm(name: &str) -> Option<ChecksumAlgorithm> {
    ChecksumAlgorithm::ALL.into_iter().find(|algorithm| algorithm.name().eq_ignore_ascii_case(name))
}

/// Parses the Base64 checksum of a part or of a single-part object.
#[must_use]
pub fn parse_value(algorithm: ChecksumAlgorithm, text: &[u8]) -> Option<Checksum> {
    Checksum::full_object(algorithm, &base64::decode(text.trim_ascii())?)
}

/// The digests that a request declares for its body.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeclaredDigests {
    /// `Content-MD5`.
    pub md5: Option<[u8; 16]>,
    /// An `x-amz-checksum-*` header.
    pub checksum: Option<Checksum>,
    /// The algorithm of the checksum that will arrive in the trailer (`x-amz-trailer`).
    pub trailer: Option<ChecksumAlgorithm>,
}

impl DeclaredDigests {
    /// Parses the headers. Rejects malformed digests, unknown algorithms and multiple checksums.
    pub fn parse(headers: &HeaderMap) -> S3Result<Self> {
        let md5 = match headers.find("content-md5") {
            None => None,
            Some(value) => {
                let digest = base64::decode(value.as_bytes().trim_ascii()).and_then(|bytes| bytes.try_into().ok());
                Some(digest.ok_or_else(|| {
                    S3Error::new(&code::INVALID_DIGEST).field("Content-MD5", String::from_utf8_lossy(value.as_bytes()))
                })?)
            }
        };
        let checksum = match claimed(headers)? {
            None => None,
            Some((algorithm, value)) => Some(parse_value(algorithm, value).ok_or_else(|| invalid_value(header_name(algorithm)))?),
        };
        let trailer = parse_trailer(headers)?;
        if trailer.is_some() && checksum.is_some() {
            return Err(multiple());
        }
        let declared = Self { md5, checksum, trailer };
        declared.check_sdk_algorithm(headers)?;
        Ok(declared)
    }

    /// Returns the declared checksum algorithm, if any.
    #[must_use]
    pub fn algorithm(&self) -> Option<ChecksumAlgorithm> {
        self.trailer.or_else(|| self.checksum.map(|checksum| checksum.algorithm()))
    }

    /// Checks that a checksum announced by `x-amz-sdk-checksum-algorithm` is present and uses that algorithm.
    fn check_sdk_algorithm(&self, headers: &HeaderMap) -> S3Result<()> {
        let Some(value) = headers.find("x-amz-sdk-checksum-algorithm") else { return Ok(()) };
        let invalid = || invalid_value("x-amz-sdk-checksum-algorithm");
        let announced = value.to_str().ok().and_then(parse_algorithm).ok_or_else(invalid)?;
        match self.algorithm() {
            Some(actual) if actual == announced => Ok(()),
            Some(_) => Err(invalid()),
            // AWS accepts `Content-MD5` in place of the announced checksum.
            None if self.md5.is_some() => Ok(()),
            None => Err(S3Error::invalid_request(
                "x-amz-sdk-checksum-algorithm specified, but no corresponding x-amz-checksum-* or x-amz-trailer headers were found.",
            )),
        }
    }
}

/// Returns the algorithm and raw value of the request's `x-amz-checksum-*` header. Rejects unknown algorithms and multiple
/// checksums.
pub fn claimed(headers: &HeaderMap) -> S3Result<Option<(ChecksumAlgorithm, &[u8])>> {
    let mut found = None;
    for (name, value) in headers {
        let Some(name) = name.as_str().strip_prefix("x-amz-checksum-") else { continue };
        if matches!(name, "algorithm" | "type" | "mode") {
            continue;
        }
        let Some(algorithm) = parse_algorithm(name) else {
            return Err(S3Error::invalid_request("The algorithm type you specified in x-amz-checksum- header is invalid."));
        };
        if found.replace((algorithm, value.as_bytes())).is_some() {
            return Err(multiple());
        }
    }
    Ok(found)
}

fn multiple() -> S3Error {
    S3Error::invalid_request("Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.")
}

/// Returns the error for a checksum header with an invalid value.
#[must_use]
pub fn invalid_value(header: &str) -> S3Error {
    S3Error::invalid_request(format!("Value for {header} header is invalid."))
}

fn parse_trailer(headers: &HeaderMap) -> S3Result<Option<ChecksumAlgorithm>> {
    let mut values = headers.get_all("x-amz-trailer").iter();
    let Some(value) = values.next() else { return Ok(None) };
    let unsupported = || S3Error::invalid_request("The value specified in the x-amz-trailer header is not supported");
    if values.next().is_some() {
        return Err(multiple());
    }
    let name = value.to_str().map_err(|_| unsupported())?.trim();
    let algorithm = name.to_ascii_lowercase().strip_prefix("x-amz-checksum-").and_then(parse_algorithm);
    algorithm.map(Some).ok_or_else(unsupported)
}

/// Returns the checksum that an upload or copy selects with `x-amz-checksum-algorithm` and `x-amz-checksum-type`.
pub fn requested(headers: &HeaderMap) -> S3Result<Option<(ChecksumAlgorithm, Option<ChecksumType>)>> {
    let kind = match headers.find("x-amz-checksum-type") {
        None => None,
        Some(value) => Some(parse_kind(value.as_bytes()).ok_or_else(|| invalid_value("x-amz-checksum-type"))?),
    };
    let Some(value) = headers.find("x-amz-checksum-algorithm") else {
        return match kind {
            None => Ok(None),
            Some(_) => Err(S3Error::invalid_request(
                "The x-amz-checksum-type header can only be used with the x-amz-checksum-algorithm header.",
            )),
        };
    };
    let algorithm = value.to_str().ok().and_then(parse_algorithm).ok_or_else(|| {
        let names = ChecksumAlgorithm::ALL.map(ChecksumAlgorithm::name).join(", ");
        S3Error::invalid_request(format!(
            "Checksum algorithm provided is unsupported. Please try again with any of the valid types: [{names}]"
        ))
    })?;
    Ok(Some((algorithm, kind)))
}

/// Parses a checksum type, ignoring case.
#[must_use]
pub fn parse_kind(value: &[u8]) -> Option<ChecksumType> {
    [ChecksumType::FullObject, ChecksumType::Composite]
        .into_iter()
        .find(|kind| value.eq_ignore_ascii_case(kind.name().as_bytes()))
}
