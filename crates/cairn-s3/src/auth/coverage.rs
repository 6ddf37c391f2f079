//! Checks that a signature covers the headers that it must.

use http::header::HOST;
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::error::{S3Error, S3Result, code};

/// Pairs of headers in which the first can make the server ignore the second (RFC 9110, section 13.2.2).
const OVERRIDES: [(&str, &str); 3] =
    [("if-range", "range"), ("if-match", "if-unmodified-since"), ("if-none-match", "if-modified-since")];

/// The header that `CloudFront` adds to each request for its origin, after the client has signed. Cairn does not read it.
pub(super) const CLOUDFRONT_ID: &str = "x-amz-cf-id";

/// Rejects a request unless the signature covers `host`, every `x-amz-*` header, and every header that overrides a signed one.
pub fn require_signed(headers: &HeaderMap, signed_headers: &str) -> S3Result<()> {
    let names = sorted_names(headers, signed_headers)?;
    let is_signed = |name: &str| names.binary_search(&name).is_ok();
    let must_be_signed = |name: &HeaderName| {
        // The payload hash is always signed, even if its header is not listed.
        let is_exempt = name == "x-amz-content-sha256" || name == CLOUDFRONT_ID;
        let is_amazon_header = name.as_str().starts_with("x-amz-") && !is_exempt;
        let overrides_signed = || OVERRIDES.iter().any(|(overriding, overridden)| name == overriding && is_signed(overridden));
        is_amazon_header || name == HOST || overrides_signed()
    };
    let mut missing: Vec<&str> =
        headers.keys().filter(|name| must_be_signed(name) && !is_signed(name.as_str())).map(HeaderName::as_str).collect();
    if !headers.contains_key(HOST) && !is_signed("host") {
        missing.push("host");
    }
    if missing.is_empty() {
        return Ok(());
    }
    missing.sort_unstable();
    Err(S3Error::with_message(&code::ACCESS_DENIED, "There were headers present in the request which were not signed")
        .field("HeadersNotSigned", missing.join(", ")))
}

/// Returns the sorted names in `SignedHeaders`.
///
/// Each name copies its header's value into the canonical request before the client is authenticated. A list that repeats a long
/// header is rejected, because a request of a few kilobytes could otherwise allocate gigabytes.
fn sorted_names<'a>(headers: &HeaderMap, signed_headers: &'a str) -> S3Result<Vec<&'a str>> {
    /// How many more names than headers are allowed. A proxy may have dropped headers, and a client may list one twice.
    const SPARE_NAMES: usize = 64;
    let names_max = headers.len() + SPARE_NAMES;
    let mut names: Vec<&str> = signed_headers.split(';').take(names_max + 1).collect();
    // Count the separator, so that empty values count too.
    let bytes = |value: &HeaderValue| value.len() + 1;
    let repeats_too_much = || {
        let named_bytes: usize = names.iter().flat_map(|name| headers.get_all(*name)).map(bytes).sum();
        let sent_bytes: usize = headers.values().map(bytes).sum();
        // A client may list each header twice.
        named_bytes > 2 * sent_bytes
    };
    if names.len() > names_max || repeats_too_much() {
        return Err(S3Error::invalid_request(
            "SignedHeaders must list only headers that the request contains, each at most once.",
        ));
    }
    names.sort_unstable();
    Ok(names)
}
