//! Parses Signature Version 4 presigned URLs (AWS, "Authenticating Requests: Using Query Parameters").

use cairn_s3_wire::sigv4::ALGORITHM;

use super::credential::{AuthorizationHeader, CredentialLocation, parse_signature};
use super::request::{CLOCK_SKEW_SECONDS_MAX, EXPIRES_SECONDS_MAX, seconds_iso8601};
use super::version_2::is_presigned_v2;
use crate::error::{S3Error, S3Result, code};
use crate::http::query::Query;
use crate::text::date;

/// The authentication parameters of a presigned URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PresignedQuery<'a> {
    /// The credential, the signed headers and the signature.
    pub authorization: AuthorizationHeader<'a>,
    /// The signing time in Unix seconds.
    pub timestamp: u64,
    /// The lifetime of the URL.
    pub expires_seconds: u64,
}

/// Whether the query belongs to a presigned URL of either signature version.
#[must_use]
pub fn is_presigned(query: &Query<'_>) -> bool {
    query.get("X-Amz-Algorithm").is_some()
        || query.get("X-Amz-Signature").is_some()
        || query.get("X-Amz-Credential").is_some()
        || is_presigned_v2(query)
}

fn malformed(message: impl Into<std::borrow::Cow<'static, str>>) -> S3Error {
    S3Error::with_message(&code::AUTHORIZATION_QUERY_PARAMETERS_ERROR, message)
}

/// Parses the query of a presigned URL. Each of the six parameters must appear exactly once, because the signer and the gateway
/// could pick different duplicates.
pub fn parse_presigned_query<'a>(query: &'a Query<'_>) -> S3Result<PresignedQuery<'a>> {
    let required = |name: &'static str| {
        let mut values = query.all(name);
        match (values.next(), values.next()) {
            (Some(value), None) => Ok(value),
            _ => Err(S3Error::new(&code::AUTHORIZATION_QUERY_PARAMETERS_ERROR)),
        }
    };
    let algorithm = required("X-Amz-Algorithm")?;
    let credential = required("X-Amz-Credential")?;
    let timestamp = required("X-Amz-Date")?;
    let expires = required("X-Amz-Expires")?;
    let signed_headers = required("X-Amz-SignedHeaders")?;
    let signature = required("X-Amz-Signature")?;
    match algorithm {
        ALGORITHM => {}
        "AWS4-ECDSA-P256-SHA256" => return Err(malformed("X-Amz-Algorithm only supports \"AWS4-HMAC-SHA256\"")),
        _ => return Err(malformed("X-Amz-Algorithm only supports \"AWS4-HMAC-SHA256 and AWS4-ECDSA-P256-SHA256\"")),
    }
    let scope = CredentialLocation::Query.parse_scope(credential)?;
    let Some(timestamp_seconds) = date::parse_compact(timestamp.as_bytes()) else {
        return Err(malformed("X-Amz-Date must be in the ISO8601 Long Format \"yyyyMMdd'T'HHmmss'Z'\""));
    };
    if scope.has_date() && !timestamp.starts_with(scope.date) {
        return Err(malformed(format!(
            "Invalid credential date \"{}\". This date is not the same as X-Amz-Date: \"{}\".",
            scope.date,
            timestamp.get(..8).unwrap_or_default()
        )));
    }
    let expires_seconds = parse_expires(expires)?;
    Ok(PresignedQuery {
        authorization: AuthorizationHeader { scope, signed_headers, signature: parse_signature(signature)? },
        timestamp: timestamp_seconds,
        expires_seconds,
    })
}

/// Parses `X-Amz-Expires`, the lifetime of a URL in seconds.
fn parse_expires(text: &str) -> S3Result<u64> {
    let seconds: i128 = text.parse().map_err(|_| malformed("X-Amz-Expires should be a number"))?;
    if seconds < 0 {
        return Err(malformed("X-Amz-Expires must be non-negative"));
    }
    match u64::try_from(seconds) {
        Ok(seconds) if seconds <= EXPIRES_SECONDS_MAX => Ok(seconds),
        _ => Err(malformed(
            "X-Amz-Expires must be less than a week (in seconds); that is, the given X-Amz-Expires must be less than 604800 seconds",
        )),
    }
}

impl PresignedQuery<'_> {
    /// Checks that the URL is valid at Unix time `now`.
    pub fn check_time(&self, now: u64) -> S3Result<()> {
        if self.timestamp > now.saturating_add(CLOCK_SKEW_SECONDS_MAX) {
            return Err(S3Error::with_message(&code::ACCESS_DENIED, "Request is not valid yet"));
        }
        let expires = self.timestamp.saturating_add(self.expires_seconds);
        // `now` is rounded down, so a URL without a lifetime would otherwise be valid for the rest of its second.
        if now > expires || self.expires_seconds == 0 {
            return Err(S3Error::with_message(&code::ACCESS_DENIED, "Request has expired")
                .field("X-Amz-Expires", self.expires_seconds.to_string())
                .field("Expires", seconds_iso8601(expires))
                .field("ServerTime", seconds_iso8601(now)));
        }
        Ok(())
    }
}
