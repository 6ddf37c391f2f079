//! The scheme and host that the client used, for absolute URLs in responses.
//!
//! A reverse proxy reports them in `Forwarded` (RFC 7239), or in `X-Forwarded-Proto` and `X-Forwarded-Host`. Any client can send
//! these headers, so what this module reads changes only the URLs returned to that client. Authorization uses
//! [`super::client`] instead. Invalid values are ignored.

use http::HeaderMap;
use http::header::{FORWARDED, HOST};
use http::uri::Authority;

/// Returns the absolute URL of `path`, or only `path` if the request names no valid host.
///
/// `is_tls` is the fallback for the scheme: whether this gateway's listener uses TLS.
pub(crate) fn absolute_url(headers: &HeaderMap, is_tls: bool, path: &str) -> String {
    let (scheme, default_port) = if is_https(headers, is_tls) { ("https", ":443") } else { ("http", ":80") };
    let direct = headers.get(HOST).and_then(|value| parse_host(value.to_str().ok()?));
    let mut proxied = forwarded(headers, "host", "x-forwarded-host").find_map(parse_host);
    // Proxies often drop the port from the forwarded host, so `Host` wins if both name the same machine.
    if let Some(reported) = &proxied
        && reported.port().is_none()
        && direct.as_ref().is_some_and(|direct| direct.host() == reported.host())
    {
        proxied = None;
    }
    let Some(host) = proxied.or(direct) else { return path.to_owned() };
    let host = host.as_str();
    format!("{scheme}://{}{path}", host.strip_suffix(default_port).unwrap_or(host))
}

/// Whether URLs for this client start with `https`.
pub(crate) fn is_https(headers: &HeaderMap, is_tls: bool) -> bool {
    forwarded(headers, "proto", "x-forwarded-proto").find_map(parse_is_https).unwrap_or(is_tls)
}

/// Returns what the proxy nearest to the client reported: first the `Forwarded` parameter, then the legacy header.
fn forwarded<'a>(headers: &'a HeaderMap, parameter: &str, legacy_header: &str) -> impl Iterator<Item = &'a str> {
    let first_element = |name: &str| headers.get(name)?.to_str().ok()?.split(',').next();
    let standard = first_element(FORWARDED.as_str()).and_then(|element| {
        let mut pairs = element.split(';').filter_map(|pair| pair.trim().split_once('='));
        pairs.find(|(name, _)| name.eq_ignore_ascii_case(parameter)).map(|(_, value)| value.trim_matches('"'))
    });
    standard.into_iter().chain(first_element(legacy_header).map(str::trim))
}

fn parse_is_https(scheme: &str) -> Option<bool> {
    let is_https = scheme.eq_ignore_ascii_case("https");
    (is_https || scheme.eq_ignore_ascii_case("http")).then_some(is_https)
}

/// Accepts a DNS name or an IP address with an optional port. `Authority` alone also accepts user names and any text as a port.
pub(crate) fn parse_host(text: &str) -> Option<Authority> {
    let has_host_characters = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte));
    if !has_host_characters {
        return None;
    }
    let authority: Authority = text.parse().ok()?;
    let has_valid_port = authority.host() == text || authority.port().is_some();
    (has_valid_port && !authority.host().is_empty()).then_some(authority)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(is_tls: bool, lines: &[&'static str]) -> String {
        let pairs = lines.iter().map(|line| line.split_once(": ").unwrap());
        let headers: HeaderMap =
            pairs.map(|(name, value)| (name.parse().unwrap(), value.as_bytes().try_into().unwrap())).collect();
        absolute_url(&headers, is_tls, "/k")
    }

    #[test]
    fn forwarding_headers_set_the_scheme_and_host() {
        for (lines, expected) in [
            (&["host: a:9000"][..], "http://a:9000/k"),
            (&["host: a:80"], "http://a/k"),
            (&["host: [::1]:9000"], "http://[::1]:9000/k"),
            (&["host: a:443", "x-forwarded-proto: HTTPS"], "https://a/k"),
            (&["host: a:80", "x-forwarded-proto: https, http"], "https://a:80/k"),
            (&["host: a", "forwarded: for=\"[::1]:7\"; Proto=\"https\", proto=http"], "https://a/k"),
            (&["host: a", "forwarded: for=b, proto=https"], "http://a/k"),
            (&["host: a", "forwarded: proto=http", "x-forwarded-proto: https"], "http://a/k"),
            (&["host: a", "forwarded: for=b", "x-forwarded-proto: https"], "https://a/k"),
            (&["host: a", "forwarded: host=\"b:8443\";proto=https"], "https://b:8443/k"),
            (&["host: a:9000", "x-forwarded-host: b, c"], "http://b/k"),
            (&["host: a:8443", "x-forwarded-host: a"], "http://a:8443/k"),
            (&["host: a", "x-forwarded-host: a:8443"], "http://a:8443/k"),
        ] {
            assert_eq!(url(false, lines), expected, "{lines:?}");
        }
        assert_eq!(url(true, &["host: a"]), "https://a/k");
        assert_eq!(url(true, &["host: a", "x-forwarded-proto: http"]), "http://a/k");
    }

    #[test]
    fn invalid_values_are_ignored() {
        for line in [
            "x-forwarded-proto: ",
            "x-forwarded-proto: javascript",
            "x-forwarded-proto: http://b/",
            "forwarded: proto",
            "forwarded: proto=ftp;host=",
            "forwarded: host=user@b",
            "x-forwarded-host: b/path",
            "x-forwarded-host: b:port",
            "x-forwarded-host: b:65536",
            "x-forwarded-host: :80",
            "x-forwarded-host: <b>",
            "x-forwarded-host: é",
        ] {
            assert_eq!(url(true, &["host: a", line]), "https://a/k", "{line}");
        }
        assert_eq!(url(true, &["host: a b"]), "/k");
        assert_eq!(url(true, &[]), "/k");
    }
}
