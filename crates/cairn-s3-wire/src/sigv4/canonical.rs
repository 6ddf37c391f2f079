//! Builds the canonical request that a signature covers (AWS, "Create a signed AWS API request"). For S3, the path is encoded
//! once and never normalized.
//!
//! The path and query are decoded and encoded again instead of being copied. A signature therefore cannot be reused for a request
//! that the gateway interprets differently.

use std::borrow::Cow;

use http::header::HOST;
use http::{HeaderMap, HeaderValue};

use crate::text::{latin1, percent};

/// The parts of a request that a signature can cover.
#[derive(Debug, Clone, Copy)]
pub struct Signable<'a> {
    /// The method.
    pub method: &'a str,
    /// The path, as it is sent.
    pub raw_path: &'a str,
    /// The decoded names and values of the query.
    pub query: &'a [(Cow<'a, str>, Cow<'a, str>)],
    /// The headers.
    pub headers: &'a HeaderMap,
}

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
    /// The value of a signed `Expect` header that did not arrive. A proxy such as nginx consumes `100-continue`, and curl signs
    /// an empty value for a header that it suppresses.
    pub absent_expect: &'static str,
}

impl Variant {
    /// Returns the variants that could apply to a request, at most 48. The first is the standard one.
    pub fn of(request: Signable<'_>, signed_headers: &str) -> impl Iterator<Item = Self> {
        // The alternatives are computed lazily, so a request with a standard signature does not pay for them.
        std::iter::once(Self::default())
            .chain(std::iter::once_with(move || Self::alternatives(request, signed_headers)).flatten())
    }

    fn alternatives(request: Signable<'_>, signed_headers: &str) -> Vec<Self> {
        let any_value = |test: fn(&[u8]) -> bool| request.headers.values().any(|value| test(value.as_bytes()));
        // Each detail that can matter to this request is combined with all variants so far.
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
        if !request.headers.contains_key("expect") && signed_headers.split(';').any(|name| name == "expect") {
            all.extend(all.clone().into_iter().map(|base| Self { absent_expect: "100-continue", ..base }));
        }
        let host = request.headers.get(HOST).map_or_default(HeaderValue::as_bytes);
        // If `Host` has a default port, the client may have signed it without one. If it has no port (an IPv6 address then ends
        // in `]`), the client may have signed it with either default port.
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
        // The caller has already tried the first, which is the standard variant.
        all.split_off(1)
    }
}

/// Removes `:80` or `:443` from a `Host` value.
///
/// Both count as default ports on every listener, because a proxy may have terminated TLS.
#[inline]
pub fn without_default_port(host: &[u8]) -> &[u8] {
    host.strip_suffix(b":443").or_else(|| host.strip_suffix(b":80")).unwrap_or(host)
}

/// Builds the canonical request in the given variant.
#[must_use]
pub fn canonical_request(request: Signable<'_>, signed_headers: &str, payload: &[u8], variant: Variant) -> Vec<u8> {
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

fn write_query(out: &mut Vec<u8>, request: Signable<'_>) {
    // Sort by the encoded text, in which `%` comes before letters.
    let mut parameters: Vec<_> = request
        .query
        .iter()
        .filter(|(name, _)| name != "X-Amz-Signature")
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
    if name == "expect" {
        out.extend_from_slice(variant.absent_expect.as_bytes());
    }
    for (index, value) in headers.get_all(name).iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        let value = value.as_bytes().trim_ascii();
        if let Some(port) = variant.default_port
            && name == HOST
        {
            out.extend_from_slice(without_default_port(value));
            out.extend_from_slice(port.as_bytes());
            continue;
        }
        if variant.signs_utf8 {
            write_collapsed(out, latin1::decode_unless_utf8(value).as_bytes(), variant);
        } else {
            write_collapsed(out, value, variant);
        }
    }
}

/// Writes a header's value with each run of spaces collapsed into one. A tab counts as a space, unless the variant keeps tabs.
fn write_collapsed(out: &mut Vec<u8>, value: &[u8], variant: Variant) {
    let mut follows_space = false;
    for &byte in value {
        let is_space = byte == b' ' || (byte == b'\t' && !variant.keeps_tabs);
        if !is_space {
            if follows_space {
                out.push(b' ');
            }
            out.push(byte);
        }
        follows_space = is_space;
    }
}
