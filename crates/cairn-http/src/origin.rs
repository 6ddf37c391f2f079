//! The scheme, host and port of a URL.

use http::{HeaderValue, Uri};

/// A validated origin (RFC 9110, section 4.3.1).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// Whether the scheme is `https`.
    pub is_https: bool,
    /// A DNS name, or an IP address without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
    /// The host and port as the URL has them, for the `Host` header.
    pub authority: HeaderValue,
}

/// Why a URL names no origin. The message does not repeat the URL, which may hold a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OriginError {
    /// The scheme is missing or unknown.
    #[error("it does not start with http:// or https://")]
    Scheme,
    /// The host is missing.
    #[error("it has no host")]
    Host,
    /// The URL has user information.
    #[error("it must not have a user name or password")]
    UserInfo,
    /// The port is invalid.
    #[error("its port must be a number from 0 to 65535")]
    Port,
}

impl Origin {
    /// Returns a URL's origin. The port defaults to the scheme's.
    pub fn of(uri: &Uri) -> Result<Self, OriginError> {
        Self::with_default_port(uri, if uri.scheme_str() == Some("https") { 443 } else { 80 })
    }

    /// Like [`Origin::of`], for a protocol with a default port of its own.
    pub fn with_default_port(uri: &Uri, default_port: u16) -> Result<Self, OriginError> {
        let is_https = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => return Err(OriginError::Scheme),
        };
        let authority = uri.authority().filter(|authority| !authority.host().is_empty()).ok_or(OriginError::Host)?;
        if authority.as_str().contains('@') {
            return Err(OriginError::UserInfo);
        }
        // The port is parsed here, because `Uri` treats an invalid port as absent.
        let port = match authority.as_str().strip_prefix(authority.host()) {
            Some("") => default_port,
            rest => rest.and_then(|rest| rest.strip_prefix(':')?.parse().ok()).ok_or(OriginError::Port)?,
        };
        let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
        let authority = HeaderValue::from_str(authority.as_str()).map_err(|_| OriginError::Host)?;
        Ok(Self { is_https, host, port, authority })
    }

    pub(crate) fn uri(&self) -> http::Result<Uri> {
        let scheme = if self.is_https { "https" } else { "http" };
        Uri::builder().scheme(scheme).authority(self.authority.as_bytes()).path_and_query("/").build()
    }
}
