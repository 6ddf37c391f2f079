//! Connects to a gateway over the network: TLS only, with a verified server certificate, and a token or a client certificate
//! (K2).

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_http::{Origin, Server};
use http::{HeaderValue, Uri};
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, AlertDescription, CertificateError, ClientConfig};
use zeroize::Zeroizing;

use cairn_admin_api::tokens;
use cairn_admin_api::{Failure, FailureCode};
use cairn_config::file::{Kind, read_secret};
use cairn_config::tls::{self, Role};

/// Holds the token, as an alternative to a token file.
pub const TOKEN_VARIABLE: &str = "CAIRN_ADMIN_TOKEN";

/// The client's credentials and trusted CAs.
#[derive(Debug, Clone, Default)]
pub struct EndpointFiles {
    /// The token file.
    pub token_file: Option<PathBuf>,
    /// CA certificates (PEM) to use instead of the system's.
    pub ca_cert: Option<PathBuf>,
    /// The client certificate.
    pub certificate: Option<CertificateFiles>,
}

/// The PEM files of a client certificate.
#[derive(Debug, Clone)]
pub struct CertificateFiles {
    /// The certificate, followed by its issuers.
    pub chain: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// A gateway's address, and the credentials to use with it.
pub struct Endpoint {
    url: String,
    origin: Origin,
    tls: Arc<ClientConfig>,
    token: Option<Zeroizing<String>>,
    has_certificate: bool,
    has_custom_ca: bool,
}

/// Parses a URL such as `https://host:9443`.
pub(crate) fn parse(url: &str) -> Result<Origin, String> {
    let uri: Uri = url.parse().map_err(|error| format!("it is not a URL ({error})"))?;
    match uri.scheme_str() {
        Some("https") => {}
        Some("http") => return Err("a token must not be sent without TLS".to_owned()),
        _ => return Err("it does not start with https://".to_owned()),
    }
    let origin = Origin::of(&uri).map_err(|error| error.to_string())?;
    if !matches!(uri.path(), "" | "/") || uri.query().is_some() {
        return Err("it must not have a path or query".to_owned());
    }
    Ok(origin)
}

impl Endpoint {
    /// Validates the URL and reads the credential files. Does not connect.
    pub fn new(url: &str, files: &EndpointFiles, given_token: Option<String>) -> Result<Self, Failure> {
        let wrong = |message: String| {
            Failure::invalid(format!(
                "--admin-endpoint (CAIRN_ADMIN_ENDPOINT) is invalid: {message}. Use https://HOST:PORT. No request was sent."
            ))
        };
        let origin = parse(url).map_err(wrong)?;
        ServerName::try_from(origin.host.as_str()).map_err(|error| wrong(error.to_string()))?;
        let token = token(files.token_file.as_deref(), given_token)?;
        if token.is_none() && files.certificate.is_none() {
            return Err(Failure::invalid(format!(
                "{url} requires credentials. Set --token-file (CAIRN_ADMIN_TOKEN_FILE), {TOKEN_VARIABLE}, or --client-cert and \
                 --client-key."
            )));
        }
        let certificate = files.certificate.as_ref().map(|files| (files.chain.as_path(), files.key.as_path()));
        let config = tls::client_config(files.ca_cert.as_deref(), certificate);
        let mut config = config.map_err(|error| {
            let option = match error.role {
                Role::Ca => "--ca-cert (CAIRN_ADMIN_CA_CERT)",
                Role::Certificate => "--client-cert (CAIRN_ADMIN_CLIENT_CERT)",
                Role::Key => "--client-key (CAIRN_ADMIN_CLIENT_KEY)",
            };
            Failure::invalid(format!("{option}: {error}. No request was sent."))
        })?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self {
            url: url.to_owned(),
            origin,
            tls: Arc::new(config),
            token,
            has_certificate: files.certificate.is_some(),
            has_custom_ca: files.ca_cert.is_some(),
        })
    }

    /// The URL as it was given.
    pub fn url(&self) -> &str {
        &self.url
    }

    pub(crate) fn server(&self) -> Server {
        Server::tcp(&self.origin, Some(self.tls.clone()))
    }

    /// The `Authorization` header, if there is a token.
    pub fn authorization(&self) -> Option<HeaderValue> {
        let token = self.token.as_ref()?;
        let mut value = HeaderValue::from_bytes(Zeroizing::new(format!("Bearer {}", token.as_str())).as_bytes()).ok()?;
        value.set_sensitive(true);
        Some(value)
    }

    /// Describes a failure to connect.
    pub(crate) fn unreachable(&self, error: &io::Error) -> Failure {
        let message = format!(
            "Cannot connect to {}: {error}. Check that the gateway is running and that this is its --admin-api-listen address.",
            self.url
        );
        Failure::new(FailureCode::Unavailable, message)
    }

    /// Describes a failed handshake.
    pub(crate) fn not_trusted(&self, error: &io::Error) -> Failure {
        if let Some(refused) = self.refused(error) {
            return refused;
        }
        let url = &self.url;
        let message = match cause(error) {
            Some(rustls::Error::InvalidCertificate(why)) => match why {
                CertificateError::UnknownIssuer if self.has_custom_ca => {
                    "its certificate was not issued by a CA in --ca-cert; check the address and the file".to_owned()
                }
                CertificateError::UnknownIssuer => {
                    "its certificate was not issued by a CA that this machine trusts. Pass the CA certificate with --ca-cert"
                        .to_owned()
                }
                CertificateError::Expired | CertificateError::ExpiredContext { .. } => "its certificate has expired".to_owned(),
                CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                    "its certificate is not valid yet; check the clocks".to_owned()
                }
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                    format!("its certificate is not valid for {:?} ({why})", self.origin.host)
                }
                // rustls has no variant for this error. `openssl req -x509` creates such certificates by default.
                CertificateError::Other(other) if other.to_string().contains("CaUsedAsEndEntity") => {
                    "its certificate is a CA certificate (basicConstraints CA:TRUE), not a server certificate. With openssl \
                     req, use -addext basicConstraints=critical,CA:FALSE"
                        .to_owned()
                }
                CertificateError::BadSignature => "its certificate has an invalid signature; check --ca-cert".to_owned(),
                why => format!("its certificate is invalid ({why})"),
            },
            Some(rustls::Error::InvalidMessage(_)) => "it does not use TLS".to_owned(),
            _ => return self.unreachable(error),
        };
        Failure::new(FailureCode::Forbidden, format!("{url} is not trusted: {message}. No request was sent."))
    }

    /// Describes a TLS alert from the gateway, if `error` is one. With TLS 1.3, a rejected client certificate is reported only
    /// when the client reads the response.
    pub fn refused(&self, error: &(dyn Error + 'static)) -> Option<Failure> {
        let Some(rustls::Error::AlertReceived(alert)) = cause(error) else { return None };
        let message = match alert {
            AlertDescription::UnknownCA => "it was not issued by the CA in the gateway's --admin-api-client-ca",
            AlertDescription::CertificateExpired => "it has expired, or is not valid yet",
            AlertDescription::CertificateRequired => "it is missing",
            AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::CertificateRevoked
            | AlertDescription::AccessDenied
            | AlertDescription::DecryptError
                if self.has_certificate =>
            {
                "it is invalid, or not meant for client authentication"
            }
            other => {
                let message =
                    format!("{} aborted the handshake with TLS alert {}. Nothing was changed.", self.url, u8::from(*other));
                return Some(Failure::new(FailureCode::Unavailable, message));
            }
        };
        let message = format!("{} rejected the client certificate: {message}. Nothing was changed.", self.url);
        Some(Failure::new(FailureCode::Unauthenticated, message))
    }
}

/// Finds the TLS error in a chain of errors.
fn cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    let mut error = Some(error);
    while let Some(this) = error {
        if let Some(found) = this.downcast_ref::<rustls::Error>() {
            return Some(found);
        }
        // `io::Error::source` skips the error that it wraps, so that error needs its own check.
        let wrapped = this.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        if let Some(found) = wrapped.and_then(|wrapped| wrapped.downcast_ref::<rustls::Error>()) {
            return Some(found);
        }
        error = this.source();
    }
    None
}

/// Returns the first token of the file, or else of the variable.
fn token(file: Option<&Path>, given: Option<String>) -> Result<Option<Zeroizing<String>>, Failure> {
    const OPTION: &str = "--token-file (CAIRN_ADMIN_TOKEN_FILE)";
    let (text, source) = match (file, given) {
        (Some(file), _) => {
            let text = read_secret(file, Kind::OrPipe).map_err(|error| Failure::invalid(format!("{OPTION}: {error}.")))?;
            (text, format!("{OPTION}: {}", file.display()))
        }
        (None, Some(text)) => (Zeroizing::new(text), TOKEN_VARIABLE.to_owned()),
        (None, None) => return Ok(None),
    };
    let found = tokens::parse(&text).map_err(|message| Failure::invalid(format!("{source}: {message}.")))?;
    Ok(found.into_iter().next().map(|token| token.secret))
}

#[cfg(test)]
mod tests;
