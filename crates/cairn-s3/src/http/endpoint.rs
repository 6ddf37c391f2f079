//! Resolves a request's host to an endpoint, and a bucket name to a bucket (rule A3).

use std::sync::Arc;

use cairn_store::api::{Bucket, StoreSettings as _, alias_bucket_id};
use cairn_types::records::DomainRecord;
use cairn_types::{TenantId, ends_with_uid};
use http::header::HOST;
use http::request::Parts;

use super::control;
use super::shared::Shared;
use super::target::{Target, custom_domain_name, parse_target, subdomain};
use crate::config::Config;
use crate::error::S3Result;
use crate::http::headers::FindHeader as _;

/// What a request's host addresses.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Endpoint {
    /// The S3 API, with the bucket in the path.
    #[default]
    PathStyle,
    /// The S3 API of the bucket with this name or alias.
    Bucket(String),
    /// The website of the bucket with this name or alias.
    Website(String),
    /// The S3 Control API, with a bucket's ARN in the path.
    Control,
}

impl Endpoint {
    /// Returns the endpoint if the host is in one of the configured domains. The longest domain of either kind wins.
    pub(crate) fn in_own_domain(config: &Config, parts: &Parts) -> Option<Self> {
        let host = host(parts)?;
        let api_prefix = subdomain(host, &config.domains);
        // The longer domain leaves the shorter prefix.
        if let Some(site) = subdomain(host, &config.website_domains)
            && api_prefix.is_none_or(|api_prefix| site.len() < api_prefix.len())
        {
            return Some(Self::Website(site.to_ascii_lowercase()));
        }
        match api_prefix? {
            "" => Some(Self::PathStyle),
            bucket => Some(Self::Bucket(bucket.to_ascii_lowercase())),
        }
    }

    /// The bucket that the host names.
    pub(crate) fn bucket(&self) -> Option<&str> {
        match self {
            Self::PathStyle | Self::Control => None,
            Self::Bucket(name) | Self::Website(name) => Some(name),
        }
    }

    pub(crate) fn is_website(&self) -> bool {
        matches!(self, Self::Website(_))
    }

    /// Parses the bucket and key of a request to this endpoint.
    pub(crate) fn target(&self, parts: &Parts) -> S3Result<Target> {
        if *self == Self::Control {
            return control::target(parts.uri.path());
        }
        parse_target(self.bucket().map(str::to_owned), parts.uri.path())
    }
}

/// Whether a request is for S3 Control. The path alone does not tell, because `v20180820` is a valid bucket name.
pub(super) fn is_control_request(parts: &Parts, endpoint: &Endpoint) -> bool {
    let Some(account) = parts.headers.find(control::ACCOUNT_HEADER) else { return false };
    parts.uri.path().starts_with(control::PATH_PREFIX)
        && match endpoint {
            Endpoint::PathStyle | Endpoint::Control => true,
            // SDKs put the account in front of the host name, where it looks like a bucket.
            Endpoint::Bucket(labels) => labels.split('.').next().map(str::as_bytes) == Some(account.as_bytes()),
            Endpoint::Website(_) => false,
        }
}

/// The host that the client addressed, with its port.
pub(crate) fn host(parts: &Parts) -> Option<&str> {
    match parts.headers.get(HOST) {
        Some(value) => value.to_str().ok(),
        None => parts.uri.authority().map(http::uri::Authority::as_str),
    }
}

impl Shared {
    /// Looks for a custom domain with the request's host name. Any other host takes path-style requests.
    pub(crate) async fn custom_endpoint(&self, parts: &Parts) -> S3Result<Endpoint> {
        let Some(name) = host(parts).and_then(custom_domain_name) else { return Ok(Endpoint::PathStyle) };
        Ok(match self.store.setting(&name).await? {
            Some(DomainRecord { alias, is_website: true }) => Endpoint::Website(alias),
            Some(DomainRecord { alias, is_website: false }) => Endpoint::Bucket(alias),
            None => Endpoint::PathStyle,
        })
    }

    /// Like [`Self::resolve_bucket`], for an anonymous client. A COSI claim's bucket can be in any tenant (ADR 129).
    pub(crate) async fn resolve_public_bucket(&self, name: &str) -> S3Result<Option<Arc<Bucket>>> {
        let may_be_stored = ends_with_uid(name) && alias_bucket_id(name).is_none();
        let stored = if may_be_stored { Box::pin(self.store.setting::<DomainRecord>(name)).await? } else { None };
        self.resolve_bucket(self.default_tenant, stored.as_ref().map_or(name, |record| record.alias.as_str())).await
    }

    /// Returns the bucket that has this alias, whatever its tenant, or else the bucket of this name in `tenant`.
    pub(crate) async fn resolve_bucket(&self, tenant: TenantId, name: &str) -> S3Result<Option<Arc<Bucket>>> {
        Ok(match alias_bucket_id(name) {
            Some(id) => self.store.bucket_by_id(id).await?.filter(|bucket| bucket.alias() == name),
            None => self.store.bucket(tenant, name).await?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_domain_of_either_kind_wins() {
        let list = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let config =
            Config { domains: list(&["s3.example"]), website_domains: list(&["example", "web.s3.example"]), ..Config::default() };
        for (host, expected) in [
            ("s3.example", Some(Endpoint::PathStyle)),
            ("A.s3.example:9000", Some(Endpoint::Bucket("a".to_owned()))),
            ("a.web.s3.example", Some(Endpoint::Website("a".to_owned()))),
            ("a.b.EXAMPLE", Some(Endpoint::Website("a.b".to_owned()))),
            ("web.s3.example", Some(Endpoint::Website(String::new()))),
            ("a.other", None),
        ] {
            let (parts, ()) = http::Request::builder().header(HOST, host).body(()).unwrap().into_parts();
            assert_eq!(Endpoint::in_own_domain(&config, &parts), expected, "{host}");
        }
    }

    #[test]
    fn only_dns_names_of_several_labels_can_be_custom_domains() {
        assert_eq!(custom_domain_name("CDN.Example.org.:8443").as_deref(), Some("cdn.example.org"));
        for host in ["localhost", "10.0.0.1:9000", "[::ffff:1.2.3.4]:80", "a..b", "*.example.org", "a.b/c", "é.example", ""] {
            assert_eq!(custom_domain_name(host), None, "{host}");
        }
    }
}
