//! A bucket's website configuration (AWS, `WebsiteConfiguration`).

use crate::codec::{fields, numbered, record};

/// What a bucket's website endpoint does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WebsiteRecord {
    /// It serves the bucket's public objects.
    Site(Site),
    /// It redirects every request to the same path on another host.
    RedirectAll {
        /// The host, optionally with a port.
        host_name: String,
        /// The protocol; `None` for that of the request.
        protocol: Option<Protocol>,
    },
}

/// A website that serves objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Site {
    /// Appended to a path that ends with `/`.
    pub index_suffix: String,
    /// The key of the object that is the body of 403 and 404 responses.
    pub error_key: Option<String>,
    /// The first rule that matches applies.
    pub rules: Vec<RoutingRule>,
}

/// Redirects the requests that meet all of its conditions.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct RoutingRule {
    /// The condition that the key starts with this text.
    pub key_prefix: Option<String>,
    /// The condition that the request fails with this HTTP status.
    pub error_status: Option<u32>,
    /// Where the client is sent.
    pub redirect: Redirect,
}

/// The target of a routing rule. What it does not set is taken from the request.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Redirect {
    /// The protocol.
    pub protocol: Option<Protocol>,
    /// The host, optionally with a port.
    pub host_name: Option<String>,
    /// Replaces the part of the key that [`RoutingRule::key_prefix`] matched.
    pub replace_key_prefix: Option<String>,
    /// Replaces the whole key.
    pub replace_key: Option<String>,
    /// The HTTP status; `None` for 301.
    pub status: Option<u32>,
}

/// The scheme of a redirect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// `http`.
    Http,
    /// `https`.
    Https,
}

impl Protocol {
    /// Its name in URLs and XML.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }
}

numbered!(WebsiteRecord, "the type of website" { 1 => Site(site), 2 => RedirectAll { host_name, protocol } });

numbered!(Protocol, "a protocol" { 1 => Http, 2 => Https });
fields!(Redirect { protocol, host_name, replace_key_prefix, replace_key, status });
fields!(RoutingRule { key_prefix, error_status, redirect });
fields!(Site { index_suffix, error_key, rules });
record!(WebsiteRecord, "website");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;
    use crate::records::{DomainRecord, PublicAccessBlock, PublicBlockRecord};

    /// Invariant 8: these bytes are store format 2.
    #[test]
    fn websites_domains_and_blocks_keep_their_encoding() {
        let text = |text: &str| Some(text.to_owned());
        let redirect = Redirect {
            protocol: Some(Protocol::Https),
            host_name: text("h"),
            replace_key_prefix: text("r"),
            replace_key: None,
            status: Some(302),
        };
        let rules = vec![RoutingRule { key_prefix: text("p"), error_status: Some(404), redirect }];
        let site = WebsiteRecord::Site(Site { index_suffix: "i".to_owned(), error_key: text("e"), rules });
        assert_encoding(&site, b"\x01\x01\x01i\x01\x01e\x01\x01\x01p\x01\x94\x03\x01\x02\x01\x01h\x01\x01r\x00\x01\xae\x02");
        assert_encoding(&WebsiteRecord::RedirectAll { host_name: "h".to_owned(), protocol: None }, b"\x01\x02\x01h\x00");
        assert_encoding(&DomainRecord { alias: "a".to_owned(), is_website: true }, &[1, 1, b'a', 1]);
        assert_encoding(&PublicBlockRecord { block: PublicAccessBlock::ALL }, &[1, 1, 1, 1, 1]);
    }
}
