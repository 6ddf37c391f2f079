//! The client's address and transport, as access decisions see them (`aws:SourceIp`, `aws:SecureTransport`, `s3:TlsVersion`).
//!
//! They come from the connection. Any client can send forwarding headers, so they count only if the peer is a trusted proxy.
//! `Forwarded` is never parsed here: most proxies pass it through unchanged, so a client could choose its own address.
//!
//! From any other peer, a forwarding header says only that the peer may be a proxy. Policies then see no address (A8). Limits and
//! logs keep the peer's, so that a client cannot escape them by adding a header.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName};
use ipnet::IpNet;

use crate::config::Config;
use crate::http::headers::FindHeader as _;

/// The TLS version of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsVersion {
    /// TLS 1.2.
    V1_2,
    /// TLS 1.3.
    V1_3,
}

/// What a TLS handshake has negotiated. Each request of the connection carries it as an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TlsSession {
    /// The protocol version.
    pub version: TlsVersion,
    /// The cipher suite, as OpenSSL names it.
    pub cipher_suite: Option<&'static str>,
}

impl TlsSession {
    pub(super) fn attach<Body>(session: Option<Self>, mut request: http::Request<Body>) -> http::Request<Body> {
        if let Some(session) = session {
            request.extensions_mut().insert(session);
        }
        request
    }
}

impl TlsVersion {
    /// Returns the value of `s3:TlsVersion`.
    #[must_use]
    pub fn number(self) -> &'static str {
        match self {
            Self::V1_2 => "1.2",
            Self::V1_3 => "1.3",
        }
    }
}

/// Where a request came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Client {
    /// The address for limits and logs; policies use [`Self::source_ip`]. `None` if the connection has none, or a trusted proxy
    /// reported something that is not an address.
    pub address: Option<IpAddr>,
    /// Whether `address` may be that of a proxy, which has forwarded the request for a client that Cairn cannot identify.
    pub is_forwarded_for_unknown: bool,
    /// Whether the client used TLS.
    pub is_secure: bool,
    /// The TLS version. `None` without TLS, and behind a trusted proxy, whose own connection says nothing about the client's.
    pub tls_version: Option<TlsVersion>,
}

impl Client {
    /// Identifies the client of a request that arrived from `peer`.
    #[must_use]
    pub fn of(config: &Config, peer: Option<SocketAddr>, tls: Option<TlsSession>, headers: &HeaderMap) -> Self {
        let tls_version = tls.map(|tls| tls.version);
        let is_trusted = |address: IpAddr| config.trusted_proxies.iter().any(|network| network.contains(&address));
        let mut address = peer.map(|peer| peer.ip().to_canonical());
        let has_forwarding_header = headers.keys().any(is_forwarding_header);
        if !address.is_some_and(is_trusted) {
            return Self { address, is_forwarded_for_unknown: has_forwarding_header, is_secure: config.is_tls, tls_version };
        }
        // Each proxy appends its own peer, so the client controls everything to the left of the first untrusted address.
        let mut elements = from_the_right(headers, "x-forwarded-for").peekable();
        let names_no_client = has_forwarding_header && elements.peek().is_none();
        for element in elements.by_ref() {
            address = parse_address(element);
            if !address.is_some_and(is_trusted) {
                break;
            }
        }
        // A further element means that the untrusted address has itself sent a forwarding header.
        let is_forwarded_for_unknown = names_no_client || elements.next().is_some();
        let scheme = from_the_right(headers, "x-forwarded-proto").next();
        let is_secure = scheme.map_or(config.is_tls, |scheme| scheme.eq_ignore_ascii_case(b"https"));
        let is_forwarded = scheme.is_some() || headers.has("x-forwarded-for");
        Self { address, is_forwarded_for_unknown, is_secure, tls_version: if is_forwarded { None } else { tls_version } }
    }

    /// The value of `aws:SourceIp`, if it is known (A8).
    #[must_use]
    pub fn source_ip(&self) -> Option<IpAddr> {
        self.address.filter(|_| !self.is_forwarded_for_unknown)
    }

    /// Tells an administrator how to give policies the address that a proxy hides.
    pub(crate) fn unknown_address_remedy(&self) -> Option<String> {
        let proxy = self.address.filter(|_| self.is_forwarded_for_unknown)?;
        Some(format!(
            "aws:SourceIp is unknown: if {proxy} is your proxy, list it in --trusted-proxy, and make it set X-Forwarded-For"
        ))
    }
}

/// Whether proxies and content delivery networks add this header to the requests that they forward.
#[must_use]
pub fn is_forwarding_header(name: &HeaderName) -> bool {
    let name = name.as_str();
    name.starts_with("x-forwarded")
        || matches!(
            name,
            "forwarded"
                | "forwarded-for"
                | "via"
                | "x-real-ip"
                | "x-original-forwarded-for"
                | "client-ip"
                | "x-client-ip"
                | "x-cluster-client-ip"
                | "true-client-ip"
                | "cf-connecting-ip"
                | "fastly-client-ip"
                | "cloudfront-viewer-address"
                | "x-azure-clientip"
                | "x-envoy-external-address"
        )
}

/// Parses a network in CIDR notation, or a single address.
pub fn parse_network(text: &str) -> Result<IpNet, &'static str> {
    let text = text.trim();
    let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(|address| address.to_canonical().into()));
    network.map_err(|_| "expected an IP address or a network in CIDR notation, such as 10.0.0.0/8")
}

/// Returns the elements of a comma-separated header, which may be repeated, starting with the last.
fn from_the_right<'a>(headers: &'a HeaderMap, name: &'static str) -> impl Iterator<Item = &'a [u8]> {
    let lines = headers.get_all(name).into_iter().rev();
    lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')).map(<[u8]>::trim_ascii).filter(|text| !text.is_empty())
}

/// Parses an element of `X-Forwarded-For`. Some load balancers append the client's port.
fn parse_address(element: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(element).ok()?;
    let address = text.trim_matches(['[', ']']).parse().or_else(|_| text.parse::<SocketAddr>().map(|socket| socket.ip()));
    address.ok().map(|address: IpAddr| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identify(trusted: &[&str], peer: &str, lines: &[&str]) -> Client {
        let trusted_proxies = trusted.iter().map(|text| parse_network(text).unwrap()).collect();
        let pairs = lines.iter().map(|line| line.split_once(": ").unwrap());
        let headers: HeaderMap =
            pairs.map(|(name, value)| (name.parse().unwrap(), value.as_bytes().try_into().unwrap())).collect();
        Client::of(&Config { trusted_proxies, ..Config::default() }, Some(peer.parse().unwrap()), None, &headers)
    }

    fn client(trusted: &[&str], peer: &str, lines: &[&str]) -> (Option<String>, bool) {
        let client = identify(trusted, peer, lines);
        (client.address.map(|address| address.to_string()), client.is_secure)
    }

    /// A8.
    #[test]
    fn policies_never_see_the_address_of_a_proxy() {
        for (peer, lines, expected) in [
            ("192.0.2.1:7", &[][..], Some("192.0.2.1")),
            ("192.0.2.1:7", &["x-forwarded-for: 10.0.0.9"], None),
            ("192.0.2.1:7", &["x-forwarded-for: "], None),
            ("192.0.2.1:7", &["x-real-ip: 10.0.0.9"], None),
            ("10.0.0.1:7", &[], Some("10.0.0.1")),
            ("10.0.0.1:7", &["x-forwarded-proto: https"], None),
            ("10.0.0.1:7", &["forwarded: for=192.0.2.1"], None),
            ("10.0.0.1:7", &["x-forwarded-for: 192.0.2.1, 10.0.0.2", "x-real-ip: 192.0.2.1"], Some("192.0.2.1")),
            ("10.0.0.1:7", &["x-forwarded-for: 198.51.100.1, 192.0.2.1"], None),
        ] {
            let client = identify(&["10.0.0.0/8"], peer, lines);
            assert_eq!(client.source_ip(), expected.map(|text| text.parse().unwrap()), "{peer} {lines:?}");
            assert!(client.address.is_some(), "limits need an address");
        }
    }

    #[test]
    fn forwarding_headers_of_an_untrusted_peer_claim_nothing() {
        let claims = ["x-forwarded-for: 10.0.0.9", "x-forwarded-proto: https", "forwarded: for=10.0.0.9;proto=https"];
        for trusted in [&[][..], &["10.0.0.0/8"]] {
            assert_eq!(client(trusted, "192.0.2.1:7", &claims), (Some("192.0.2.1".into()), false));
        }
    }

    #[test]
    fn the_client_is_the_rightmost_untrusted_address() {
        for (lines, expected) in [
            (&[][..], Some("10.0.0.1")),
            (&["forwarded: for=192.0.2.1"], Some("10.0.0.1")),
            (&["x-forwarded-for: 198.51.100.1, 192.0.2.1, 10.0.0.2"], Some("192.0.2.1")),
            (&["x-forwarded-for: 198.51.100.1", "x-forwarded-for: 192.0.2.1:4711"], Some("192.0.2.1")),
            (&["x-forwarded-for: é, [2001:db8::1]:4711"], Some("2001:db8::1")),
            (&["x-forwarded-for: 10.0.0.3,10.0.0.2"], Some("10.0.0.3")),
            (&["x-forwarded-for: 192.0.2.1, unknown"], None),
        ] {
            assert_eq!(client(&[" 10.0.0.0/8"], "[::ffff:10.0.0.1]:7", lines).0.as_deref(), expected, "{lines:?}");
        }
    }

    #[test]
    fn the_nearest_proxy_reports_the_scheme() {
        let is_secure = |line| client(&["10.0.0.1"], "10.0.0.1:7", &[line]).1;
        assert!(is_secure("x-forwarded-proto: HTTPS"));
        assert!(!is_secure("x-forwarded-proto: https, http"));
        assert!(!is_secure("forwarded: proto=https"));
    }

    #[test]
    fn a_host_name_is_not_a_network() {
        for text in ["", "proxy.example", "10.0.0.0/33", "10.0.0.1:80"] {
            assert!(parse_network(text).is_err(), "{text}");
        }
    }
}
