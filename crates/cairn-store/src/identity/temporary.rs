//! Temporary credentials (A4, ADR 27), the ids of roles, and the last use of keys.
//!
//! Nothing is stored for a session. Its token is encrypted under the master key and names the parent key, which every request
//! looks up in the settings cache. A session therefore ends within a second of its parent (R3).

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_catalog::UpdateAccessKey;
use cairn_policy::{Policy, PolicyKind, Session};
use cairn_replica::catalog_port::with_timeout;
use cairn_types::codec::{Field, Problem};
use cairn_types::{Now, WallTime};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

use super::administration::Credentials;
use super::byte_cache::ByteCache;
use super::sizes;
use crate::api::{
    AccessKey, CredentialService, EndedKey, KeyLookup, NewSession, SecretAccessKey, StoreError, StoreResult,
    TemporaryCredentials, TokenRefusal,
};
use crate::store::Store;

/// The start of every role's id. No key can sign with such an id, because `/` separates the parts of a credential.
pub const ROLE_ID_PREFIX: &str = "role/";
/// The number of concurrent commits that record a last use. Further uses are recorded by a later request.
const RECORDINGS_MAX: usize = 2;
const TOKEN_FORMAT: u8 = 1;
/// Adds tags and the federated flag.
const TOKEN_FORMAT_EXTENDED: u8 = 2;
/// Adds the time of issue. New tokens have this format.
const TOKEN_FORMAT_DATED: u8 = 3;

/// The id of the key that stores a role. It is derived from the names, so a role ARN needs no index.
#[must_use]
pub fn role_id(tenant: &str, name: &str) -> String {
    let digest = Sha256::digest(format!("cairn role\n{}\n{tenant}{name}", tenant.len()).as_bytes());
    digest.iter().take(16).fold(ROLE_ID_PREFIX.to_owned(), |mut id, byte| {
        let _ = write!(id, "{byte:02x}");
        id
    })
}

/// Distinguishes a key from a later one with the same id, and from itself with another secret. It does not depend on the master
/// key.
fn fingerprint(parent: &AccessKey) -> [u8; 32] {
    let text = Zeroizing::new([b"cairn session parent\0", &parent.created.0.to_be_bytes()[..], parent.secret.expose()].concat());
    Sha256::digest(text.as_slice()).into()
}

/// The plaintext of a session token. An older token lacks the time of issue.
struct Token<Issued> {
    parent_id: String,
    parent_fingerprint: [u8; 32],
    secret: Zeroizing<String>,
    name: String,
    role: Option<String>,
    policy: Option<String>,
    tags: Vec<(String, String)>,
    is_federated: bool,
    issued: Issued,
    expires: Now,
}

impl Token<WallTime> {
    fn encode(&self) -> Zeroizing<Vec<u8>> {
        let mut out = Zeroizing::new(vec![TOKEN_FORMAT_DATED]);
        self.parent_id.write(&mut out);
        self.parent_fingerprint.write(&mut out);
        self.name.write(&mut out);
        self.role.write(&mut out);
        self.policy.write(&mut out);
        self.expires.write(&mut out);
        self.tags.write(&mut out);
        self.is_federated.write(&mut out);
        self.issued.write(&mut out);
        self.secret.write(&mut out);
        out
    }
}

impl Token<Option<WallTime>> {
    fn decode(plaintext: &[u8]) -> Result<Self, Problem> {
        let from = &mut Bytes::copy_from_slice(plaintext);
        let format = u8::read(from)?;
        let is_extended = format >= TOKEN_FORMAT_EXTENDED;
        if !(TOKEN_FORMAT..=TOKEN_FORMAT_DATED).contains(&format) {
            return Err(Problem::Format(format));
        }
        let token = Self {
            parent_id: Field::read(from)?,
            parent_fingerprint: Field::read(from)?,
            name: Field::read(from)?,
            role: Field::read(from)?,
            policy: Field::read(from)?,
            expires: Field::read(from)?,
            tags: if is_extended { Field::read(from)? } else { Vec::new() },
            is_federated: is_extended && Field::read(from)?,
            issued: if format == TOKEN_FORMAT_DATED { Some(Field::read(from)?) } else { None },
            secret: Zeroizing::new(Field::read(from)?),
        };
        if from.is_empty() { Ok(token) } else { Err(Problem::Long) }
    }
}

/// A token that was authenticated and parsed.
struct OpenedToken {
    parent_id: String,
    parent_fingerprint: [u8; 32],
    secret: SecretAccessKey,
    session: Arc<Session>,
    expires: Now,
}

/// The state of a gateway's [`CredentialService`].
pub(crate) struct CredentialState {
    /// Opened tokens, by their sealed form, so that a session policy is not parsed for every request. Only authentic tokens are
    /// cached, so a client without credentials cannot evict any.
    tokens: Mutex<ByteCache<Box<[u8]>, Arc<OpenedToken>>>,
    recordings: Arc<Semaphore>,
}

impl CredentialState {
    pub(super) fn new(tokens_bytes: usize) -> Self {
        Self { tokens: Mutex::new(ByteCache::new(tokens_bytes)), recordings: Arc::new(Semaphore::new(RECORDINGS_MAX)) }
    }
}

impl Store {
    async fn issue_credentials(&self, request: NewSession) -> StoreResult<TemporaryCredentials> {
        let NewSession { parent, name, policy, tags, is_federated, lifetime, now } = request;
        if parent.session.is_some() {
            // The new session would lose the policy and the expiry of the first.
            return Err(StoreError::Internal("temporary credentials cannot be the parent of others".to_owned()));
        }
        let mut expires = Now { catalog: self.settings.time(&self.core).await?, wall: now }.deadline(lifetime);
        expires.wall = parent.expires.map_or(expires.wall, |ends| ends.min(expires.wall));
        let Credentials { access_key_id, secret, .. } = Credentials::generate_temporary(&*self.core.random);
        let token = Token {
            parent_id: parent.access_key_id.to_string(),
            parent_fingerprint: fingerprint(&parent),
            secret: Zeroizing::new(String::from_utf8_lossy(secret.expose()).into_owned()),
            name,
            role: parent.role.as_ref().map(|role| role.name.clone()),
            policy,
            tags,
            is_federated,
            issued: now,
            expires,
        };
        let sealed = self.sealing_ring().await?.seal_token(&token.encode(), &access_key_id, &*self.core.random);
        let token = sealed.map_err(|error| StoreError::Internal(format!("cannot encrypt a session token: {error}")))?;
        Ok(TemporaryCredentials { access_key_id, secret, token, expires: expires.wall })
    }

    fn open_token(&self, access_key_id: &str, sealed: &[u8]) -> Option<Arc<OpenedToken>> {
        // Even a cached token is authenticated on every request. It therefore works only with its own access key id, and only
        // while the ring has its master key.
        let plaintext = self.settings.key_ring().open_token(sealed, access_key_id).ok()?;
        let tokens = &self.settings.credentials.tokens;
        if let Some(opened) = tokens.lock().get(sealed).cloned() {
            return Some(opened);
        }
        let Token { parent_id, parent_fingerprint, secret, name, role, policy, tags, is_federated, issued, expires } =
            Token::decode(&plaintext).ok()?;
        let policy = policy.map(|text| Policy::parse(&text, PolicyKind::Session).map(Arc::new)).transpose().ok()?;
        let session = Arc::new(Session { name, role, policy, tags, is_federated, issued });
        let opened =
            Arc::new(OpenedToken { parent_id, parent_fingerprint, secret: SecretAccessKey::new(&secret), session, expires });
        let bytes = sealed.len() + sizes::of_session(&opened.session);
        tokens.lock().insert(sealed.into(), Arc::clone(&opened), bytes);
        Some(opened)
    }

    async fn resolve_token(
        &self,
        access_key_id: &str,
        sealed: &[u8],
        now: WallTime,
    ) -> StoreResult<Result<Arc<AccessKey>, TokenRefusal>> {
        let Some(token) = self.open_token(access_key_id, sealed) else { return Ok(Err(TokenRefusal::Invalid(None))) };
        let parent = match self.settings.look_up_key(&self.core, &token.parent_id, now).await? {
            Ok(key) if fingerprint(&key) == token.parent_fingerprint => unexpired(key, now),
            // The parent was replaced by another key with its ID, or has a new secret.
            Ok(_) => Err(None),
            Err(ended) => Err(ended),
        };
        if token.expires.wall <= now || token.expires.catalog <= self.settings.time(&self.core).await? {
            let ended = match parent {
                Ok(key) => Some(EndedKey { tenant: key.tenant, cause: "the session token has expired", remedy: None }),
                Err(ended) => ended,
            };
            return Ok(Err(TokenRefusal::Expired(ended)));
        }
        let parent = match parent {
            Ok(parent) => parent,
            Err(ended) => return Ok(Err(TokenRefusal::Invalid(ended))),
        };
        Ok(Ok(Arc::new(AccessKey {
            secret: token.secret.clone(),
            expires: Some(token.expires.wall),
            session: Some(Arc::clone(&token.session)),
            temporary_id: Some(access_key_id.into()),
            ..AccessKey::clone(&parent)
        })))
    }
}

fn unexpired(key: Arc<AccessKey>, now: WallTime) -> KeyLookup {
    if key.has_expired(now) { Err(Some(EndedKey::expired(&key))) } else { Ok(key) }
}

impl CredentialService for Store {
    fn key<'a>(&'a self, access_key_id: &'a str, now: WallTime) -> BoxFuture<'a, StoreResult<KeyLookup>> {
        Box::pin(async move {
            let found = self.settings.look_up_key(&self.core, access_key_id, now).await?;
            // A role never signs (A4).
            Ok(found.and_then(|key| if key.role.is_none() { unexpired(key, now) } else { Err(None) }))
        })
    }

    fn role<'a>(&'a self, tenant: &'a str, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<AccessKey>>>> {
        Box::pin(async move {
            let found = self.settings.key_or_role(&self.core, &role_id(tenant, name)).await?;
            Ok(found.filter(|found| found.role.is_some()))
        })
    }

    fn entities(&self, tenant: cairn_types::TenantId) -> super::entities::Entities<'_> {
        self.entities_of(tenant)
    }

    fn issue(&self, request: NewSession) -> BoxFuture<'_, StoreResult<TemporaryCredentials>> {
        Box::pin(self.issue_credentials(request))
    }

    fn resolve<'a>(
        &'a self,
        access_key_id: &'a str,
        token: &'a [u8],
        now: WallTime,
    ) -> BoxFuture<'a, StoreResult<Result<Arc<AccessKey>, TokenRefusal>>> {
        Box::pin(self.resolve_token(access_key_id, token, now))
    }

    fn record_use(&self, key: &AccessKey, now: WallTime) {
        if !key.last_use.is_outdated(now) || self.core.stopping.load(Ordering::Relaxed) {
            return;
        }
        let Ok(permit) = Arc::clone(&self.settings.credentials.recordings).try_acquire_owned() else { return };
        key.last_use.set(now);
        let request = UpdateAccessKey { last_used: Some(now), ..UpdateAccessKey::of(&key.access_key_id) };
        let catalog = Arc::clone(&self.core.catalog);
        let timeout = self.core.config.catalog_deadline;
        cairn_jobs::spawn_bounded(async move {
            if let Err(error) = with_timeout(timeout, catalog.commits().update_access_key(request)).await {
                tracing::debug!(%error, "the last use of an access key was not recorded");
            }
            drop(permit);
        });
    }
}
