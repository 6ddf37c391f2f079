//! Fetches and caches the public keys of an OpenID Connect issuer (RFC 7517; OpenID Connect Discovery 1.0, section 4).
//!
//! Requests go only to the configured URL or to the issuer's own origin, follow no redirect, and are limited in size, time and
//! rate. Clients without credentials can cause them, by naming an unknown key.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_config::{file, tls};
use cairn_http::{Client, Limits, Origin, Server};
use http::header::{ACCEPT, AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Request, StatusCode, Uri};
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk, KeyAlgorithm, PublicKeyUse};
use jsonwebtoken::{DecodingKey, Header};
use serde_json::Value;
use tokio::sync::watch;

/// The settings of a trusted issuer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IssuerConfig {
    /// The `iss` claim of its tokens.
    pub issuer: String,
    /// A value that the `aud` claim must have.
    pub audience: String,
    /// The CA certificates that verify its server, instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// A bearer token for its server. The file is read for each request, because Kubernetes rotates it.
    pub token_file: Option<PathBuf>,
    /// The URL of its key set, instead of discovery.
    pub jwks_url: Option<String>,
    /// A file with its key set, instead of discovery.
    pub jwks_file: Option<PathBuf>,
}

/// Keys are fetched again at this age, so a key that the issuer withdraws stops working.
const REFRESH_AFTER: Duration = Duration::from_mins(5);
/// While the issuer is unreachable, its last keys are used up to this age.
const AGE_MAX: Duration = Duration::from_hours(1);
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(10);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a fetch may delay other requests. Each holds an admission permit while it waits.
const SLOW_AFTER: Duration = Duration::from_secs(1);
const DOCUMENT_BYTES_MAX: usize = 256 << 10;
/// The limit on the keys of an issuer. It bounds the work for a token without a key ID, which is tried against every key.
const KEYS_MAX: usize = 100;

/// A key that verifies signatures.
pub(super) struct PublicKey {
    id: Option<String>,
    algorithm: Option<KeyAlgorithm>,
    pub decoding: DecodingKey,
}

impl PublicKey {
    pub(super) fn may_verify(&self, header: &Header) -> bool {
        let id_fits = header.kid.is_none() || self.id.is_none() || header.kid == self.id;
        let family_fits = self.decoding.family() == header.alg.family();
        let algorithm_fits = self.algorithm.is_none_or(|algorithm| algorithm == KeyAlgorithm::from(header.alg));
        id_fits && family_fits && algorithm_fits
    }
}

/// Parses a key set. Keys of unknown types or for other purposes are skipped (RFC 7517, section 5).
pub(super) fn parse(document: &[u8]) -> Result<Vec<PublicKey>, String> {
    let document: Value = serde_json::from_slice(document).map_err(|error| format!("the key set is not JSON: {error}"))?;
    let listed = document["keys"].as_array().ok_or("the key set has no list named \"keys\"")?;
    if listed.len() > KEYS_MAX {
        return Err(format!("the key set has {} keys; the limit is {KEYS_MAX}", listed.len()));
    }
    let usable = |value: &Value| {
        let key: Jwk = serde_json::from_value(value.clone()).ok()?;
        let is_for_signatures = key.common.public_key_use.as_ref().is_none_or(|purpose| *purpose == PublicKeyUse::Signature);
        let is_public = !matches!(key.algorithm, AlgorithmParameters::OctetKey(_));
        if !is_for_signatures || !is_public {
            return None;
        }
        let decoding = DecodingKey::from_jwk(&key).ok()?;
        Some(PublicKey { id: key.common.key_id, algorithm: key.common.key_algorithm, decoding })
    };
    Ok(listed.iter().filter_map(usable).collect())
}

/// A URL of an issuer, which has TLS unless it is on this machine.
pub struct Url {
    /// The whole URL.
    pub uri: Uri,
    /// Its server.
    pub origin: Origin,
}

impl Url {
    /// Validates a URL. `what` names it in the error.
    pub fn parse(what: &str, text: &str) -> Result<Self, String> {
        let uri: Uri = text.parse().map_err(|_| format!("{what} is not a URL"))?;
        let origin = Origin::of(&uri).map_err(|error| format!("{what} cannot be used: {error}"))?;
        let is_loopback = origin.host == "localhost" || origin.host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
        if !origin.is_https && !is_loopback {
            return Err(format!("{what} must start with https://, unless its host is a loopback address"));
        }
        Ok(Self { uri, origin })
    }

    fn has_origin_of(&self, other: &Self) -> bool {
        let one = &self.origin;
        let other = &other.origin;
        (one.is_https, one.port) == (other.is_https, other.port) && one.host.eq_ignore_ascii_case(&other.host)
    }
}

enum Location {
    File(PathBuf),
    KeySet(Url),
    Discovery(Url),
}

/// Where an issuer's keys are.
pub(super) struct KeySource {
    issuer: String,
    location: Location,
    ca_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
}

/// What a fetch needs from the disk.
enum Prepared {
    Keys(Vec<PublicKey>),
    Server(Client, Option<HeaderValue>),
}

impl KeySource {
    pub(super) fn new(config: &IssuerConfig) -> Result<Self, String> {
        let IssuerConfig { issuer, ca_file, token_file, jwks_url, jwks_file, audience: _ } = config.clone();
        let location = match (jwks_url, jwks_file) {
            (Some(_), Some(_)) => return Err("set either a JWKS URL or a JWKS file, not both".to_owned()),
            (None, Some(_)) if ca_file.is_some() || token_file.is_some() => {
                return Err("a JWKS file needs no CA file and no token file; remove them".to_owned());
            }
            (None, Some(file)) => Location::File(file),
            (Some(url), None) => Location::KeySet(Url::parse("the JWKS URL", &url)?),
            (None, None) => {
                let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
                Location::Discovery(Url::parse("the issuer", &url)?)
            }
        };
        let source = Self { issuer, location, ca_file, token_file };
        // The result is discarded. The call reports an invalid file at startup.
        source.prepare()?;
        Ok(source)
    }

    /// Reads the files. Each fetch reads them again, so they can be replaced without a restart.
    fn prepare(&self) -> Result<Prepared, String> {
        let read = |path| file::read_text(path, DOCUMENT_BYTES_MAX as u64).map_err(|error| error.to_string());
        let origin = match &self.location {
            Location::File(path) => {
                return parse(read(path)?.as_bytes()).map(Prepared::Keys).map_err(|why| format!("{}: {why}", path.display()));
            }
            Location::KeySet(url) | Location::Discovery(url) => &url.origin,
        };
        let tls = if origin.is_https {
            let config = tls::client_config(self.ca_file.as_deref(), None).map_err(|error| error.to_string())?;
            Some(Arc::new(config))
        } else {
            None
        };
        let server = Server::tcp(origin, tls);
        let mut authorization = None;
        if let Some(path) = &self.token_file {
            let token = file::values(&read(path)?).map(|(_, line)| line).collect::<Vec<_>>().join("\n");
            let mut value = HeaderValue::from_str(&format!("Bearer {token}"))
                .map_err(|_| format!("{} must hold a token on one line", path.display()))?;
            value.set_sensitive(true);
            authorization = Some(value);
        }
        Ok(Prepared::Server(Client::new(server, Limits::new(FETCH_TIMEOUT, DOCUMENT_BYTES_MAX)), authorization))
    }

    async fn fetch(self: &Arc<Self>) -> Result<Vec<PublicKey>, String> {
        let source = Arc::clone(self);
        let prepared = tokio::task::spawn_blocking(move || source.prepare()).await.map_err(|error| error.to_string())??;
        let (client, authorization) = match prepared {
            Prepared::Keys(keys) => return Ok(keys),
            Prepared::Server(client, authorization) => (client, authorization),
        };
        let discovered;
        let url = match &self.location {
            Location::KeySet(url) => url,
            Location::Discovery(url) => {
                discovered = self.key_set_url(url, &get(&client, url, authorization.as_ref()).await?)?;
                &discovered
            }
            Location::File(_) => return Err("a JWKS file has no server".to_owned()),
        };
        parse(&get(&client, url, authorization.as_ref()).await?)
    }

    fn key_set_url(&self, discovery: &Url, document: &[u8]) -> Result<Url, String> {
        let document: Value =
            serde_json::from_slice(document).map_err(|error| format!("{} is not JSON: {error}", discovery.uri))?;
        if document["issuer"].as_str() != Some(&self.issuer) {
            return Err(format!("{} names the issuer {}; configure exactly that", discovery.uri, document["issuer"]));
        }
        let url = Url::parse("the issuer's jwks_uri", document["jwks_uri"].as_str().unwrap_or_default())?;
        if !url.has_origin_of(discovery) {
            return Err(format!("the issuer's keys are on another server; if you trust it, set the JWKS URL to {}", url.uri));
        }
        Ok(url)
    }
}

async fn get(client: &Client, url: &Url, authorization: Option<&HeaderValue>) -> Result<Bytes, String> {
    let failed = |why: &dyn std::fmt::Display| format!("GET {}: {why}", url.uri);
    let mut request = Request::get(url.uri.path_and_query().map_or("/", http::uri::PathAndQuery::as_str))
        .header(ACCEPT, "application/json, application/jwk-set+json")
        .header(USER_AGENT, "Cairn");
    if let Some(authorization) = authorization {
        request = request.header(AUTHORIZATION, authorization);
    }
    let request = request.body(Bytes::new()).map_err(|error| failed(&error))?;
    let response = client.send(request).await.map_err(|error| failed(&error))?;
    if response.status() == StatusCode::OK { Ok(response.into_body()) } else { Err(failed(&response.status())) }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Fetch {
    #[default]
    Idle,
    Running,
    /// It has run for [`SLOW_AFTER`], or the previous fetch failed.
    Slow,
}

/// All times are monotonic.
#[derive(Default)]
struct KeyCacheState {
    /// The result of the last successful fetch, and when that started.
    keys: Option<(Arc<[PublicKey]>, Duration)>,
    attempted_at: Option<Duration>,
    has_failed: bool,
    fetch: Fetch,
}

/// An issuer's keys.
pub(super) struct KeyCache {
    source: Arc<KeySource>,
    state: watch::Sender<KeyCacheState>,
}

impl KeyCache {
    pub(super) fn new(source: KeySource) -> Self {
        Self { source: Arc::new(source), state: watch::Sender::default() }
    }

    fn younger_than(&self, age_max: Duration, now: Duration) -> Option<Arc<[PublicKey]>> {
        let (keys, fetched_at) = self.state.borrow().keys.clone()?;
        (now.saturating_sub(fetched_at) < age_max).then_some(keys)
    }

    /// Returns the keys, after a fetch if they are old or none fits the token; `None` if the issuer is unreachable. `now` is the
    /// monotonic time.
    ///
    /// At most one request waits for a slow fetch: the one that started it, if no cached key fits its token.
    pub(super) async fn for_token(&self, header: &Header, now: Duration) -> Option<Arc<[PublicKey]>> {
        let fitting = |age_max| self.younger_than(age_max, now).filter(|keys| keys.iter().any(|key| key.may_verify(header)));
        if let Some(keys) = fitting(REFRESH_AFTER) {
            return Some(keys);
        }
        let has_started_fetch = self.start_fetch(now);
        let waits_if_slow = has_started_fetch && fitting(AGE_MAX).is_none();
        let may_proceed = |state: &KeyCacheState| match state.fetch {
            Fetch::Idle => true,
            Fetch::Running => false,
            Fetch::Slow => !waits_if_slow,
        };
        let has_ended = self.state.subscribe().wait_for(may_proceed).await.is_ok_and(|state| state.fetch == Fetch::Idle);
        // A fetch that is still running may yet return the token's key. If no cached key fits, the result is therefore `None`,
        // which gives the client an error that it retries.
        if has_ended { self.younger_than(AGE_MAX, now) } else { fitting(AGE_MAX) }
    }

    /// Starts a fetch, unless one is running or started recently. Returns whether it started one. The fetch runs in its own
    /// task, so that a client cannot cancel it.
    fn start_fetch(&self, now: Duration) -> bool {
        let is_due = self.state.send_if_modified(|state| {
            let is_due =
                state.fetch == Fetch::Idle && state.attempted_at.is_none_or(|at| now.saturating_sub(at) >= FETCH_INTERVAL_MIN);
            if is_due {
                state.attempted_at = Some(now);
                state.fetch = if state.has_failed { Fetch::Slow } else { Fetch::Running };
            }
            is_due
        });
        if is_due {
            cairn_jobs::spawn_bounded(refresh(Arc::clone(&self.source), self.state.clone(), now));
        }
        is_due
    }
}

async fn refresh(source: Arc<KeySource>, state: watch::Sender<KeyCacheState>, now: Duration) {
    // A panic is caught, because requests would otherwise wait for this fetch for ever.
    let mut fetch = std::pin::pin!(async { cairn_jobs::catch_panic(source.fetch()).await.flatten() });
    let result = if let Ok(result) = tokio::time::timeout(SLOW_AFTER, &mut fetch).await {
        result
    } else {
        state.send_modify(|state| state.fetch = Fetch::Slow);
        fetch.await
    };
    if let Err(error) = &result {
        tracing::warn!(issuer = source.issuer, error, "cannot get the keys of an OpenID Connect issuer");
    }
    state.send_modify(|state| {
        state.fetch = Fetch::Idle;
        state.has_failed = result.is_err();
        if let Ok(keys) = result {
            state.keys = Some((keys.into(), now));
        }
    });
}
