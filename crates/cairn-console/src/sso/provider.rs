//! The client of the OpenID Connect provider: discovery, the authorization URL and the exchange of a code for an ID token.
//!
//! The gateway connects only to the issuer and to the token endpoint that the issuer names, and follows no redirect.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_config::tls;
use cairn_http::{Limits, Server};
use cairn_s3::sts::IssuerUrl;
use http::header::{ACCEPT, USER_AGENT};
use http::uri::PathAndQuery;
use http::{HeaderValue, Request, Response, StatusCode};
use oauth2::basic::{
    BasicErrorResponse, BasicErrorResponseType, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType,
};
use oauth2::{
    AuthType, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken, EndpointNotSet, EndpointSet, ExtraTokenFields,
    PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, Scope, StandardRevocableToken, StandardTokenResponse, TokenUrl,
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Attempt, Config};

const LIMITS: Limits = Limits::new(Duration::from_secs(10), 256 << 10);
const DISCOVERY_AGE_MAX: Duration = Duration::from_mins(5);
/// How long a failed discovery is cached. Without that, every sign-in that an anonymous client starts would repeat it.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct IdToken {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdToken {}

type Client = oauth2::Client<
    BasicErrorResponse,
    StandardTokenResponse<IdToken, BasicTokenType>,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointSet,
>;

/// The part of the discovery document that a sign-in needs.
#[derive(Clone, Deserialize)]
struct Metadata {
    issuer: String,
    authorization_endpoint: AuthUrl,
    token_endpoint: TokenUrl,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

/// Why an authorization code gave no ID token.
pub enum ExchangeError {
    /// The provider works, and has rejected this code. Any client can cause this.
    CodeRejected(String),
    /// The provider is unreachable, or the settings are wrong.
    Failed(String),
}

pub struct Provider {
    issuer: String,
    discovery: IssuerUrl,
    client_id: ClientId,
    client_secret: Option<ClientSecret>,
    scopes: Vec<Scope>,
    ca_file: Option<PathBuf>,
    /// The result of the last discovery, and until when it is used.
    discovered: tokio::sync::Mutex<Option<(Result<Metadata, String>, Instant)>>,
}

impl Provider {
    /// Validates the settings and reads the client secret. It does not contact the provider.
    pub fn new(config: &Config) -> Result<Self, String> {
        let discovery = format!("{}/.well-known/openid-configuration", config.issuer.trim_end_matches('/'));
        let secret = config.client_secret_file.as_deref().map(cairn_config::file::read_secret_line).transpose();
        let scopes = config.scopes.iter().flat_map(|scopes| scopes.split_whitespace()).filter(|scope| *scope != "openid");
        Ok(Self {
            issuer: config.issuer.clone(),
            discovery: IssuerUrl::parse("the issuer", &discovery)?,
            client_id: ClientId::new(config.client_id.clone()),
            client_secret: secret.map_err(|error| error.to_string())?.map(|secret| ClientSecret::new(secret.to_string())),
            scopes: std::iter::once("openid").chain(scopes).map(|scope| Scope::new(scope.to_owned())).collect(),
            ca_file: config.ca_file.clone(),
            discovered: tokio::sync::Mutex::default(),
        })
    }

    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    /// The provider's page at which the person signs in.
    pub async fn authorization_url(&self, redirect: String, attempt: &Attempt) -> Result<String, String> {
        let client = self.client(redirect).await?;
        let request = client
            .authorize_url(|| CsrfToken::new(attempt.state()))
            .add_scopes(self.scopes.clone())
            .add_extra_param("nonce", attempt.nonce())
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&PkceCodeVerifier::new(attempt.verifier())));
        Ok(request.url().0.into())
    }

    /// Redeems an authorization code, and returns the ID token, which is not verified yet.
    pub async fn exchange(&self, redirect: String, attempt: &Attempt, code: &str) -> Result<String, ExchangeError> {
        use ExchangeError::{CodeRejected, Failed};
        let client = self.client(redirect).await.map_err(Failed)?;
        let ca_file = self.ca_file.clone();
        let transport = move |request| send(ca_file.clone(), request);
        let request = client.exchange_code(AuthorizationCode::new(code.to_owned()));
        let response = request.set_pkce_verifier(PkceCodeVerifier::new(attempt.verifier())).request_async(&transport).await;
        let response = response.map_err(|error| match error {
            oauth2::RequestTokenError::Request(cause) => Failed(cause.to_string()),
            oauth2::RequestTokenError::ServerResponse(refusal) => {
                let cause = format!("the token endpoint responded with {refusal}");
                match refusal.error() {
                    BasicErrorResponseType::InvalidGrant | BasicErrorResponseType::InvalidRequest => CodeRejected(cause),
                    _ => Failed(cause),
                }
            }
            other => Failed(format!("the token endpoint's response is invalid: {other}")),
        })?;
        response.extra_fields().id_token.clone().ok_or_else(|| Failed("the token endpoint returned no ID token".to_owned()))
    }

    async fn client(&self, redirect: String) -> Result<Client, String> {
        let metadata = self.metadata().await?;
        let supports = |method: &str| metadata.token_endpoint_auth_methods_supported.iter().any(|own| own == method);
        let needs_post = supports("client_secret_post") && !supports("client_secret_basic");
        let client: Client = oauth2::Client::new(self.client_id.clone())
            .set_auth_type(if needs_post { AuthType::RequestBody } else { AuthType::BasicAuth })
            .set_redirect_uri(RedirectUrl::new(redirect).map_err(|error| format!("the console's URL is invalid: {error}"))?)
            .set_auth_uri(metadata.authorization_endpoint)
            .set_token_uri(metadata.token_endpoint);
        Ok(match self.client_secret.clone() {
            Some(secret) => client.set_client_secret(secret),
            None => client,
        })
    }

    async fn metadata(&self) -> Result<Metadata, String> {
        let mut discovered = self.discovered.lock().await;
        if let Some((result, until)) = discovered.as_ref()
            && Instant::now() < *until
        {
            return result.clone();
        }
        let result = self.discover().await;
        if let Err(error) = &result {
            tracing::warn!(issuer = self.issuer, error, "console: cannot discover the provider of single sign-on");
        }
        let age_max = if result.is_ok() { DISCOVERY_AGE_MAX } else { FAILURE_AGE_MAX };
        *discovered = Some((result.clone(), Instant::now() + age_max));
        result
    }

    async fn discover(&self) -> Result<Metadata, String> {
        let url = &self.discovery.uri;
        let request = Request::get(url).header(ACCEPT, "application/json").body(Vec::new()).map_err(|error| error.to_string())?;
        let response = send(self.ca_file.clone(), request).await.map_err(|error| error.to_string())?;
        if response.status() != StatusCode::OK {
            return Err(format!("GET {url}: {}", response.status()));
        }
        let metadata: Metadata = serde_json::from_slice(response.body()).map_err(|error| format!("{url} is invalid: {error}"))?;
        if metadata.issuer != self.issuer {
            return Err(format!("{url} names the issuer {:?}; configure exactly that", metadata.issuer));
        }
        for endpoint in [metadata.authorization_endpoint.as_str(), metadata.token_endpoint.as_str()] {
            if !IssuerUrl::parse(endpoint, endpoint)?.origin.is_https && self.discovery.origin.is_https {
                return Err(format!("the endpoint {endpoint} must use TLS, like its issuer"));
            }
        }
        Ok(metadata)
    }
}

/// Sends a request with an absolute URL on a new connection. The CA file is read each time, so it can be replaced.
async fn send(ca_file: Option<PathBuf>, mut request: Request<Vec<u8>>) -> std::io::Result<Response<Vec<u8>>> {
    let name = format!("{} {}", request.method(), request.uri());
    let failed = |why: String| std::io::Error::other(format!("{name}: {why}"));
    let IssuerUrl { uri, origin } = IssuerUrl::parse("the URL", &request.uri().to_string()).map_err(failed)?;
    let mut tls = None;
    if origin.is_https {
        let config = tokio::task::spawn_blocking(move || tls::client_config(ca_file.as_deref(), None)).await?;
        tls = Some(Arc::new(config.map_err(|error| failed(error.to_string()))?));
    }
    *request.uri_mut() = uri.path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/")).into();
    request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("Cairn"));
    let response = cairn_http::Client::new(Server::tcp(&origin, tls), LIMITS).send(request.map(Bytes::from)).await;
    Ok(response.map_err(|error| failed(error.to_string()))?.map(Vec::from))
}
