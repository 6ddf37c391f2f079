//! What all signature versions share: the parts of a request that they read, its time limits, and the result.

use std::sync::Arc;

use cairn_s3_wire::sigv4::{ChunkSigner, Signable};
use cairn_store::api::{AccessKey, ObjectStore};
use http::HeaderMap;
use http::header::DATE;

use super::keys;
use crate::error::{S3Error, S3Result, code};
use crate::feature;
use crate::http::headers::FindHeader as _;
use crate::http::query::Query;
use crate::text::{date, hexadecimal};

/// The maximum skew of a client's clock (AWS: 15 minutes).
pub const CLOCK_SKEW_SECONDS_MAX: u64 = 15 * 60;

/// The maximum lifetime of a presigned URL: one week.
pub const EXPIRES_SECONDS_MAX: u64 = 604_800;

/// How the request body is authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PayloadMode {
    /// The body is not signed (`UNSIGNED-PAYLOAD`).
    Unsigned,
    /// `x-amz-content-sha256` holds the body's SHA-256.
    Sha256([u8; 32]),
    /// `aws-chunked`, each chunk signed (`STREAMING-AWS4-HMAC-SHA256-PAYLOAD`).
    StreamingSigned,
    /// `aws-chunked`, each chunk and the trailer signed (`STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER`).
    StreamingSignedTrailer,
    /// `aws-chunked` with an unsigned trailer (`STREAMING-UNSIGNED-PAYLOAD-TRAILER`).
    StreamingUnsignedTrailer,
}

impl PayloadMode {
    /// Whether the body is `aws-chunked`.
    #[must_use]
    pub fn is_streaming(self) -> bool {
        !matches!(self, Self::Unsigned | Self::Sha256(_))
    }

    pub(crate) fn parse(value: &[u8]) -> S3Result<Self> {
        match value {
            b"UNSIGNED-PAYLOAD" => Ok(Self::Unsigned),
            b"STREAMING-AWS4-HMAC-SHA256-PAYLOAD" => Ok(Self::StreamingSigned),
            b"STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => Ok(Self::StreamingSignedTrailer),
            b"STREAMING-UNSIGNED-PAYLOAD-TRAILER" => Ok(Self::StreamingUnsignedTrailer),
            b"STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD" | b"STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD-TRAILER" => {
                Err(S3Error::not_implemented("AWS4-ECDSA-P256-SHA256", &feature::SIGNATURE_V4A))
            }
            _ => hexadecimal::decode_lower(value).map(Self::Sha256).ok_or_else(|| {
                S3Error::invalid_argument(
                    "x-amz-content-sha256",
                    String::from_utf8_lossy(value),
                    "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, STREAMING-UNSIGNED-PAYLOAD-TRAILER, STREAMING-AWS4-HMAC-SHA256-PAYLOAD, \
                     STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER, STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD, \
                     STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD-TRAILER or a valid sha256 value.",
                )
            }),
        }
    }
}

/// The result of authentication.
pub struct Authenticated {
    /// The access key that signed the request. `None` for an anonymous request.
    pub key: Option<Arc<AccessKey>>,
    /// How the body is authenticated.
    pub payload: PayloadMode,
    /// Verifies the chunks of a signed streaming upload.
    pub chunk_signer: Option<ChunkSigner>,
}

/// The parts of a request that authentication reads.
pub struct Request<'a> {
    /// The method, as sent.
    pub method: &'a str,
    /// The path of the request target, as sent.
    pub raw_path: &'a str,
    /// The query.
    pub query: &'a Query<'a>,
    /// The headers.
    pub headers: &'a HeaderMap,
    /// The bucket of a virtual-hosted-style request.
    pub virtual_bucket: Option<&'a str>,
}

impl<'a> Request<'a> {
    pub(super) fn signable(&self) -> Signable<'a> {
        Signable { method: self.method, raw_path: self.raw_path, query: self.query.as_slice(), headers: self.headers }
    }

    /// Returns the value of an optional header. An empty header counts as absent.
    pub(super) fn non_empty_header(&self, name: &str) -> Option<&'a [u8]> {
        self.headers.find(name).map(http::HeaderValue::as_bytes).filter(|value| !value.is_empty())
    }

    /// Returns the claimed key, or the temporary credentials in the request's session token.
    pub(super) async fn find_key(&self, store: &dyn ObjectStore, access_key_id: &str, now: u64) -> S3Result<Arc<AccessKey>> {
        keys::find_key(store, access_key_id, keys::session_token(self.headers, self.query), now).await
    }

    /// Returns the payload mode of a request for which `x-amz-content-sha256` is optional.
    pub(super) fn optional_payload_mode(&self) -> S3Result<PayloadMode> {
        self.non_empty_header("x-amz-content-sha256").map_or(Ok(PayloadMode::Unsigned), PayloadMode::parse)
    }
}

/// Returns the signing time in Unix seconds, from `x-amz-date` or else from `Date`.
pub(crate) fn request_timestamp(headers: &HeaderMap) -> S3Result<u64> {
    if let Some(value) = headers.find("x-amz-date") {
        return date::parse_compact(value.as_bytes()).ok_or_else(missing_date);
    }
    let value = headers.get(DATE).ok_or_else(missing_date)?;
    date::parse_compact(value.as_bytes()).or_else(|| date::parse_mail(value.to_str().ok()?)).ok_or_else(missing_date)
}

pub(super) fn missing_date() -> S3Error {
    S3Error::with_message(&code::ACCESS_DENIED, "AWS authentication requires a valid Date or x-amz-date header")
}

pub(super) fn check_clock_skew(timestamp: u64, now: u64) -> S3Result<()> {
    if now.abs_diff(timestamp) <= CLOCK_SKEW_SECONDS_MAX {
        return Ok(());
    }
    Err(S3Error::new(&code::REQUEST_TIME_TOO_SKEWED)
        .field("RequestTime", String::from_utf8_lossy(&date::compact(timestamp)))
        .field("ServerTime", seconds_iso8601(now))
        .field("MaxAllowedSkewMilliseconds", (CLOCK_SKEW_SECONDS_MAX * 1000).to_string()))
}

pub(super) fn seconds_iso8601(seconds: u64) -> String {
    let text = date::iso8601(seconds.saturating_mul(1000));
    format!("{}Z", String::from_utf8_lossy(text.get(..19).unwrap_or_default()))
}
