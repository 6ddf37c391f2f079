//! Starts, verifies and ends sessions (K4).

use std::sync::Arc;

use cairn_admin_api::ConsoleLink;
use cairn_admin_server::network::{Tokens, Verdict};
use cairn_admin_server::{LinkIssuer, connections};
use cairn_s3::Source;
use cairn_s3::http::service::CONSOLE_COOKIE;
use cairn_store::api::AccessKey;
use cairn_types::WallTime;
use futures::future::BoxFuture;
use http::StatusCode;
use http::header::{COOKIE, SET_COOKIE};
use serde_json::{Value, json};
use subtle::ConstantTimeEq;
use tokio::time::Instant;

use crate::Console;
use crate::reply::{self, Outcome, Problem, Reply};
use crate::sessions::{self, LINK_SECONDS, NewRecord, Owner, Record, SESSION_SECONDS};
use crate::visit::Visit;

/// Carries the session's second secret, which no other port of the host can read or set.
const PROOF_HEADER: &str = "x-cairn-proof";

/// One of the console's two sets of pages. Each has its own cookie.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Realm {
    Key,
    Admin,
}

impl Realm {
    pub fn name(self) -> &'static str {
        if self == Self::Key { "key" } else { "admin" }
    }

    pub fn home(self) -> &'static str {
        if self == Self::Key { "/" } else { "/admin" }
    }

    pub fn sign_in_page(self) -> &'static str {
        if self == Self::Key { "/sign-in" } else { "/admin/sign-in" }
    }

    /// The name has a part of the store's ID, because the consoles of several stores can share a host name.
    fn cookie(self, visit: &Visit) -> Outcome<String> {
        let (prefix, store) = (if visit.client.is_secure { "__Host-" } else { "" }, visit.database()?.below.store().to_string());
        Ok(format!("{prefix}{CONSOLE_COOKIE}{}-{store:.8}", self.name()))
    }
}

pub async fn sign_in(visit: &Visit, realm: Realm) -> Outcome {
    let (owner, credential) = match realm {
        Realm::Key => by_key(visit).await?,
        Realm::Admin if visit.fields.has("link") => by_link(visit).await?,
        Realm::Admin => by_token(visit).await?,
    };
    let (console, database) = (&visit.console, visit.database()?);
    let proof = sessions::secret(&*database.random);
    let new = NewRecord { owner: &owner, credential: &credential, proof: Some(&proof) };
    let ticket = console.sessions.create(database, new, console.now()).await?;
    let (Owner::Key(name) | Owner::Token(name) | Owner::Caller(name)) = &owner;
    tracing::info!(from = %visit.address(), realm = realm.name(), owner = name.as_str(), "console: signed in");
    with_cookie(visit, realm, &ticket, &json!({ "proof": proof, "location": realm.home() }))
}

pub async fn sign_out(visit: &Visit, realm: Realm) -> Outcome {
    let removed = visit.console.sessions.remove(visit.database()?, ticket(visit, realm)?.unwrap_or_default()).await;
    let message = match removed {
        Ok(_) => "Signed out.",
        Err(_) => {
            "This browser is signed out. The catalog did not respond, so a copy of the session would work until it expires."
        }
    };
    with_cookie(visit, realm, "", &json!({ "location": realm.sign_in_page(), "message": message }))
}

/// Returns the key of the request's session.
pub async fn key(visit: &Visit) -> Outcome<Option<Arc<AccessKey>>> {
    let Some((ticket, record)) = session(visit, Realm::Key, false).await? else { return Ok(None) };
    let Owner::Key(id) = &record.owner else { return Ok(None) };
    Ok(visit.console.find_key(id).await?.filter(|key| record.has_credential(ticket, &key_credential(key))))
}

/// Returns the name of the administrator of the request's session.
pub async fn administrator(visit: &Visit, allows_stale: bool) -> Outcome<Option<String>> {
    let Some((ticket, record)) = session(visit, Realm::Admin, allows_stale).await? else { return Ok(None) };
    let (Owner::Token(name) | Owner::Caller(name)) = &record.owner else { return Ok(None) };
    let credential = visit.console.admin_credential(&record.owner).await?;
    Ok(credential.filter(|credential| record.has_credential(ticket, credential)).map(|_| name.clone()))
}

async fn session(visit: &Visit, realm: Realm, allows_stale: bool) -> Outcome<Option<(&str, Record)>> {
    let Some(ticket) = ticket(visit, realm)? else { return Ok(None) };
    let record = visit.console.sessions.find(visit.database()?, ticket, visit.console.now(), allows_stale).await?;
    let proof = visit.header(PROOF_HEADER).unwrap_or_default();
    let is_valid = |record: &Record| !record.is_link() && (visit.is_get() || record.has_proof(ticket, proof));
    Ok(record.filter(is_valid).map(|record| (ticket, record)))
}

fn ticket(visit: &Visit, realm: Realm) -> Outcome<Option<&str>> {
    let start = format!("{}=", realm.cookie(visit)?);
    // The cookies of other applications on this host need not be ASCII.
    let cookies = visit.parts.headers.get_all(COOKIE).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut tickets = cookies.filter_map(|cookie| std::str::from_utf8(cookie).ok()?.trim().strip_prefix(&start));
    match (tickets.next(), tickets.next()) {
        (ticket, None) => Ok(ticket),
        _ => Err(Problem::invalid("Another page on this host has set a session cookie. Clear this site's cookies.")),
    }
}

/// An empty ticket deletes the cookie.
fn with_cookie(visit: &Visit, realm: Realm, ticket: &str, body: &Value) -> Outcome {
    let (name, seconds) = (realm.cookie(visit)?, if ticket.is_empty() { 0 } else { SESSION_SECONDS });
    let secure = if visit.client.is_secure { "; Secure" } else { "" };
    let mut response = connections::json(StatusCode::OK, body);
    reply::set(&mut response, SET_COOKIE, &format!("{name}={ticket}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}"));
    Ok(Reply::Raw(response))
}

async fn by_key(visit: &Visit) -> Outcome<(Owner, Vec<u8>)> {
    let secret = visit.fields.required("secret")?;
    let key = visit.console.find_key(visit.fields.required("key")?).await?;
    // Checked after the lookup, so that concurrent attempts cannot all pass before the first one fails.
    let is_limited = visit.console.attempts.is_exhausted(Source::of(visit.address()), Instant::now());
    match key.filter(|key| !is_limited && bool::from(key.secret.expose().ct_eq(secret.as_bytes()))) {
        Some(key) => Ok((Owner::Key(key.access_key_id.to_string()), key_credential(&key))),
        None => Err(refuse(visit, "The access key ID or the secret is wrong, or the key has expired.")),
    }
}

async fn by_token(visit: &Visit) -> Outcome<(Owner, Vec<u8>)> {
    // A line that was pasted from the token file starts with the token's name, and can end with a comment.
    let sent =
        cairn_config::file::before_comment(visit.fields.required("token")?).split_whitespace().next_back().unwrap_or_default();
    let found = visit.console.tokens().await?.and_then(|tokens| {
        let name = tokens.find(sent.as_bytes())?;
        Some((Owner::Token(name.to_owned()), tokens.hash_of(name)?.to_vec()))
    });
    found.ok_or_else(|| refuse(visit, "This is not an admin token of this gateway. Access keys do not work here."))
}

async fn by_link(visit: &Visit) -> Outcome<(Owner, Vec<u8>)> {
    let (console, database, ticket) = (&visit.console, visit.database()?, visit.fields.required("link")?);
    if let Some(record) = console.sessions.find(database, ticket, console.now(), false).await?.filter(Record::is_link)
        && let Some(credential) = console.admin_credential(&record.owner).await?
        && record.has_credential(ticket, &credential)
        && console.sessions.remove(database, ticket).await?
    {
        return Ok((record.owner, credential));
    }
    Err(refuse(visit, "This link has expired or was already used. Run \"cairn admin console\" for a new one."))
}

/// Counts and logs a failure. The log omits what was typed, which may be a secret in the wrong field.
fn refuse(visit: &Visit, message: &str) -> Problem {
    match visit.console.attempts.failed(Source::of(visit.address()), Instant::now()) {
        Verdict::Reported { unlogged } => {
            tracing::warn!(from = %visit.address(), unlogged, "console: sign-in refused");
            Problem::forbidden(message)
        }
        Verdict::TooMany { retry_after } => Problem::new(
            StatusCode::TOO_MANY_REQUESTS,
            format!("Too many sign-ins from your address have failed. Wait {} s.", retry_after.as_secs() + 1),
        ),
    }
}

/// Distinguishes a key from a later one with the same ID, and from itself with another secret.
fn key_credential(key: &AccessKey) -> Vec<u8> {
    [&key.created.0.to_be_bytes()[..], key.secret.expose()].concat()
}

impl Console {
    async fn find_key(&self, id: &str) -> Outcome<Option<Arc<AccessKey>>> {
        Ok(self.settings.s3.shared().store.access_key(id).await?.filter(|key| !key.has_expired(WallTime(self.now() * 1000))))
    }

    async fn tokens(&self) -> Outcome<Option<Tokens>> {
        let Some(source) = self.settings.tokens.clone() else { return Ok(None) };
        tokio::task::spawn_blocking(move || source.load()).await.map_err(Problem::internal)?.map(Some).map_err(Problem::internal)
    }

    /// What an administrator's records are bound to. `None` if the owner is not, or is no longer, an administrator.
    async fn admin_credential(&self, owner: &Owner) -> Outcome<Option<Vec<u8>>> {
        Ok(match owner {
            Owner::Key(_) => None,
            Owner::Token(name) => self.tokens().await?.and_then(|tokens| tokens.hash_of(name)).map(Vec::from),
            Owner::Caller(_) => Some(Vec::new()),
        })
    }

    async fn link(&self, owner: Owner) -> Outcome<ConsoleLink> {
        let credential = self.admin_credential(&owner).await?.ok_or_else(|| Problem::forbidden("the token was removed"))?;
        let new = NewRecord { owner: &owner, credential: &credential, proof: None };
        let ticket = self.sessions.create(self.settings.admin.open()?, new, self.now()).await?;
        let url = format!("{}{}#{ticket}", self.settings.url, Realm::Admin.sign_in_page());
        Ok(ConsoleLink { url, expires_in_seconds: LINK_SECONDS })
    }
}

impl LinkIssuer for Console {
    fn issue(&self, name: String, is_token: bool) -> BoxFuture<'_, Result<ConsoleLink, String>> {
        let owner = if is_token { Owner::Token(name) } else { Owner::Caller(name) };
        Box::pin(async move { self.link(owner).await.map_err(|problem| problem.message) })
    }
}
