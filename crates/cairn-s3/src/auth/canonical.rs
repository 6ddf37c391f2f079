//! Builds the canonical request that a signature covers (AWS, "Create a signed AWS API request"). For S3, the path is encoded
//! once and never normalized.
//!
//! The path and query are decoded and encoded again instead of being copied. A signature therefore cannot be reused for a request
//! that the gateway interprets differently.

use http::header::HOST;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::request::Request;
use crate::error::{S3Error, S3Result, code};
use crate::http::origin::without_default_port;
use crate::text::{latin1, percent};

/// A variant of the canonical request. Clients differ in these details, and all variants describe the same request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Variant {
    /// Whether `%2F` in the path stays `%2F`. Some clients sign the path as they send it. Others sign the encoded key, which has
    /// `/`.
    pub keeps_slashes: bool,
    /// Whether tabs in header values are kept, as the Go SDK does. botocore turns them into spaces.
    pub keeps_tabs: bool,
    /// Whether ISO 8859-1 header values were signed as UTF-8. Node.js clients hash the text as UTF-8 and send it as ISO 8859-1.
    pub signs_utf8: bool,
    /// The default port that was signed, if it differs from `Host`: `""`, `":80"` or `":443"`. SDKs omit a default port when they
    /// sign, while some HTTP clients send it and some proxies remove it.
    pub default_port: Option<&'static str>,
}

impl Variant {
    /// Returns the variants that could apply to a request, at most 24. The first is the standard one.
    pub fn of(request: &Request<'_>) -> impl Iterator<Item = Self> {
        // The alternatives are computed lazily, so a request with a standard signature does not pay for them.
        std::iter::once(Self::default()).chain(std::iter::once_with(|| Self::alternatives(request)).flatten())
    }

    fn alternatives(request: &Request<'_>) -> Vec<Self> {
        let any_value = |test: fn(&[u8]) -> bool| request.headers.values().any(|value| test(value.as_bytes()));
        let mut all = vec![Self::default()];
        if request.raw_path.as_bytes().windows(3).any(|window| window.eq_ignore_ascii_case(b"%2f")) {
            all.extend(all.clone().into_iter().map(|base| Self { keeps_slashes: true, ..base }));
        }
        if any_value(|value| value.contains(&b'\t')) {
            all.extend(all.clone().into_iter().map(|base| Self { keeps_tabs: true, ..base }));
        }
        if any_value(|value| std::str::from_utf8(value).is_err()) {
            all.extend(all.clone().into_iter().map(|base| Self { signs_utf8: true, ..base }));
        }
        let host = request.headers.get(HOST).map(HeaderValue::as_bytes).unwrap_or_default();
        let ports: &[&str] = if without_default_port(host) != host {
            &[""]
        } else if host.ends_with(b"]") || !host.contains(&b':') {
            &[":443", ":80"]
        } else {
            &[]
        };
        for base in all.clone() {
            all.extend(ports.iter().map(|port| Self { default_port: Some(port), ..base }));
        }
        all.split_off(1)
    }
}

/// Headers, each with the one that it can switch off (RFC 9110, section 13.2.2).
const OVERRIDES: [(&str, &str); 3] =
    [("if-range", "range"), ("if-match", "if-unmodified-since"), ("if-none-match", "if-modified-since")];

/// Rejects a request unless the signature covers `host`, every `x-amz-*` header, and every header that overrides a signed one.
pub fn require_signed(headers: &HeaderMap, signed_headers: &str) -> S3Result<()> {
    let names = sorted_names(headers, signed_headers)?;
    let is_signed = |name: &str| names.binary_search(&name).is_ok();
    // The payload hash is always signed, even if its header is not listed.
    let must_be_signed = |name: &HeaderName| {
        (name.as_str().starts_with("x-amz-") && name != "x-amz-content-sha256")
            || name == HOST
            || OVERRIDES.iter().any(|(own, other)| name == own && is_signed(other))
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
    let named_bytes = names.iter().flat_map(|name| headers.get_all(*name)).map(bytes);
    if names.len() > names_max || named_bytes.sum::<usize>() > 2 * headers.values().map(bytes).sum::<usize>() {
        return Err(S3Error::invalid_request(
            "SignedHeaders must list only headers that the request contains, each at most once.",
        ));
    }
    names.sort_unstable();
    Ok(names)
}

/// Builds the canonical request in the given variant.
#[must_use]
pub fn canonical_request(request: &Request<'_>, signed_headers: &str, payload: &[u8], variant: Variant) -> Vec<u8> {
    let mut out = Vec::with_capacity(768);
    out.extend_from_slice(request.method.as_bytes());
    out.push(b'\n');
    write_path(&mut out, request.raw_path, variant);
    out.push(b'\n');
    write_query(&mut out, request);
    out.push(b'\n');
    for name in signed_headers.split(';') {
        out.extend_from_slice(name.as_bytes());
        out.push(b':');
        write_header_values(&mut out, request.headers, name, variant);
        out.push(b'\n');
    }
    out.push(b'\n');
    out.extend_from_slice(signed_headers.as_bytes());
    out.push(b'\n');
    out.extend_from_slice(payload);
    out
}

fn write_path(out: &mut Vec<u8>, raw_path: &str, variant: Variant) {
    if raw_path.is_empty() {
        out.push(b'/');
    }
    for (index, segment) in raw_path.split('/').enumerate() {
        if index > 0 {
            out.push(b'/');
        }
        percent::normalize_into(out, segment, !variant.keeps_slashes);
    }
}

fn write_query(out: &mut Vec<u8>, request: &Request<'_>) {
    // Sort by the encoded text, in which `%` comes before letters.
    let mut parameters: Vec<_> = request
        .query
        .iter()
        .filter(|(name, _)| *name != "X-Amz-Signature")
        .map(|(name, value)| (percent::encode(name, false), percent::encode(value, false)))
        .collect();
    parameters.sort_unstable();
    for (index, (name, value)) in parameters.iter().enumerate() {
        if index > 0 {
            out.push(b'&');
        }
        out.extend_from_slice(name.as_bytes());
        out.push(b'=');
        out.extend_from_slice(value.as_bytes());
    }
}

fn write_header_values(out: &mut Vec<u8>, headers: &HeaderMap, name: &str, variant: Variant) {
    for (index, value) in headers.get_all(name).iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        let mut value = value.as_bytes().trim_ascii();
        if let Some(port) = variant.default_port.filter(|_| name == HOST) {
            out.extend_from_slice(without_default_port(value));
            out.extend_from_slice(port.as_bytes());
            continue;
        }
        let utf8 = variant.signs_utf8.then(|| latin1::decode_unless_utf8(value));
        if let Some(text) = &utf8 {
            value = text.as_bytes();
        }
        // Collapse each run of spaces into one.
        let mut pending_space = false;
        for byte in value {
            if *byte == b' ' || *byte == b'\t' && !variant.keeps_tabs {
                pending_space = true;
                continue;
            }
            if std::mem::take(&mut pending_space) {
                out.push(b' ');
            }
            out.push(*byte);
        }
    }
}
