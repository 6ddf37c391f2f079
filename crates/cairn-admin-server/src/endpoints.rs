//! Where clients reach the gateway's S3 listener: the URLs of buckets, and the host names that a custom domain cannot take.

use std::net::SocketAddr;
use std::str::FromStr;

use cairn_admin_api::BucketUrls;
use cairn_s3::http::target::subdomain;
use http::Uri;

/// The scheme, host and port under which clients reach the S3 API.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PublicUrl {
    is_https: bool,
    host: String,
    /// `None` for the scheme's default port.
    port: Option<u16>,
}

impl PublicUrl {
    fn new(is_https: bool, host: String, port: Option<u16>) -> Self {
        let default_port = if is_https { 443 } else { 80 };
        let port = if port == Some(default_port) { None } else { port };
        Self { is_https, host, port }
    }

    /// The URL of a listener that clients reach directly. The first of `domains` is taken to be its name.
    pub fn of_listener(address: SocketAddr, is_tls: bool, domains: &[String]) -> Self {
        let host = match (domains.iter().find(|domain| !domain.is_empty()), address) {
            (Some(domain), _) => domain.clone(),
            (None, _) if address.ip().is_unspecified() => "localhost".to_owned(),
            (None, SocketAddr::V4(address)) => address.ip().to_string(),
            (None, SocketAddr::V6(address)) => format!("[{}]", address.ip()),
        };
        Self::new(is_tls, host, Some(address.port()))
    }

    /// The URL without a trailing slash, as in an `Origin` header.
    pub fn origin(&self) -> String {
        self.with_host(&self.host).trim_end_matches('/').to_owned()
    }

    /// The URL of another host behind the same listener.
    fn with_host(&self, host: &str) -> String {
        let port = self.port.map_or_default(|port| format!(":{port}"));
        format!("{}://{host}{port}/", if self.is_https { "https" } else { "http" })
    }
}

impl FromStr for PublicUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const INVALID: &str = "expected an http or https URL without a path, such as https://s3.example.org";
        let uri: Uri = text.trim().to_ascii_lowercase().parse().map_err(|_| INVALID)?;
        let scheme = uri.scheme_str().ok_or(INVALID)?;
        let authority = uri.authority().ok_or(INVALID)?;
        let has_valid_port = authority.as_str() == authority.host() || authority.port().is_some();
        let is_origin = uri.path() == "/" && uri.query().is_none() && !text.contains(['@', '#', '*']);
        let is_valid = ["http", "https"].contains(&scheme) && !authority.host().is_empty() && has_valid_port && is_origin;
        if !is_valid {
            return Err(INVALID);
        }
        Ok(Self::new(scheme == "https", authority.host().to_owned(), authority.port_u16()))
    }
}

/// The public names of the S3 listener.
#[derive(Debug, Clone, Default)]
pub struct Endpoints {
    /// The URL of the path-style API.
    pub url: PublicUrl,
    /// The region that clients sign their requests for.
    pub region: String,
    /// The base domains of virtual-hosted-style requests.
    pub domains: Vec<String>,
    /// The base domains of websites.
    pub website_domains: Vec<String>,
    /// Whether clients come through a proxy, and the gateway is not configured to learn their IP addresses from it.
    pub sees_only_proxies: bool,
}

impl Endpoints {
    /// The URLs at which anonymous clients reach the bucket with this alias.
    pub fn urls(&self, alias: &str, has_website: bool) -> BucketUrls {
        let under = |domains: &[String]| {
            domains.iter().find(|domain| !domain.is_empty()).map(|domain| self.url.with_host(&format!("{alias}.{domain}")))
        };
        BucketUrls {
            path: Some(format!("{}{alias}/", self.url.with_host(&self.url.host))),
            host: under(&self.domains),
            website: if has_website { under(&self.website_domains) } else { None },
        }
    }

    /// Whether the service itself uses this host name.
    pub(crate) fn is_own(&self, host: &str) -> bool {
        let is_under = |domains| subdomain(host, domains).is_some();
        host.eq_ignore_ascii_case(&self.url.host) || is_under(&self.domains) || is_under(&self.website_domains)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_use_the_public_scheme_and_port() {
        let endpoints = Endpoints {
            url: " HTTPS://Store.example:443/".parse().unwrap(),
            domains: vec!["s3.example".to_owned()],
            website_domains: vec!["web.example".to_owned()],
            ..Endpoints::default()
        };
        let BucketUrls { path, host, website } = endpoints.urls("a", true);
        let expected = ["https://store.example/a/", "https://a.s3.example/", "https://a.web.example/"];
        assert_eq!([path, host, website].map(Option::unwrap), expected);
        assert_eq!(endpoints.urls("a", false).website, None);
        assert!(["store.example", "s3.example", "a.b.web.example"].iter().all(|host| endpoints.is_own(host)));
        assert!(!endpoints.is_own("cdn.store.example"));
        assert_eq!(PublicUrl::of_listener("[::1]:9000".parse().unwrap(), false, &[]), "http://[::1]:9000".parse().unwrap());
    }

    #[test]
    fn a_public_url_is_an_origin() {
        for text in
            ["", "s3.example", "ftp://a", "https://a/path", "https://a?b", "https://user@a", "https://a:port", "https://*.a"]
        {
            assert!(text.parse::<PublicUrl>().is_err(), "{text}");
        }
    }
}
