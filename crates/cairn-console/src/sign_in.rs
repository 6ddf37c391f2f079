//! Starts, verifies and ends sessions (K4).

use std::sync::Arc;

use cairn_admin_api::ConsoleLink;
use cairn_admin_server::console::{LinkHolder, Viewer, stored_access};
use cairn_admin_server::network::Verdict;
use cairn_admin_server::{Authority, LinkIssuer, Tokens, Turn, connections};
use cairn_s3::SourceAddress;
use cairn_s3::http::service::CONSOLE_COOKIE;
use cairn_store::api::AccessKey;
use cairn_store::directory::session_grants;
use cairn_types::{TenantId, WallTime};
use futures::future::BoxFuture;
use http::StatusCode;
use http::header::{COOKIE, SET_COOKIE};
use serde_json::{Value, json};
use subtle::ConstantTimeEq;
use tokio::time::Instant;

use crate::Console;
use crate::admin::Administrator;
use crate::reply::{Outcome, Problem, Reply};
use crate::sessions::{self, Basis, LINK_SECONDS, NewRecord, OpenBucket, Owner, Record};
use crate::sso::person::Person;
use crate::trust;
use crate::values::{Values, values};
use crate::visit::Visit;

/// Carries the *proof*, which is the session's second secret. The browser keeps it in local storage. Unlike a cookie, it
/// therefore cannot be read or set from another port of the host.
const PROOF_HEADER: &str = "x-cairn-proof";
/// Carries the proof of the browser's session in the other realm.
const OTHER_PROOF_HEADER: &str = "x-cairn-other-proof";
/// Carries the name that the page has shown for the session in the other realm.
const OTHER_IDENTITY_HEADER: &str = "x-cairn-other-identity";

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

    fn other(self) -> Self {
        if self == Self::Key { Self::Admin } else { Self::Key }
    }

    pub fn home(self) -> &'static str {
        if self == Self::Key { "/" } else { "/admin" }
    }

    pub fn sign_in_page(self) -> &'static str {
        if self == Self::Key { "/sign-in" } else { "/admin/sign-in" }
    }

    /// The name has a part of the store's ID, because the consoles of several stores can share a host name.
    fn cookie(self, visit: &Visit) -> Outcome<String> {
        let prefix = if visit.client.is_secure { "__Host-" } else { "" };
        let store = visit.services()?.first.backend.store().to_string();
        Ok(format!("{prefix}{CONSOLE_COOKIE}{}-{store:.8}", self.name()))
    }
}

/// Whose session a request is in.
pub struct Identity {
    pub owner: Owner,
    /// The key that signs the session's S3 requests.
    pub key: Option<Arc<AccessKey>>,
    pub opened: Option<OpenBucket>,
    /// What the owner's records are bound to.
    credential: Vec<u8>,
    basis: Basis,
}

impl Identity {
    fn of_token(name: &str, hash: [u8; 32]) -> Self {
        let anchor = Some(trust::token_anchor(name, &hash));
        let tenant = cairn_admin_api::tokens::tenant_of(name);
        let basis = Basis { anchor, tenant, not_after: None };
        Self { owner: Owner::Token(name.to_owned()), key: None, opened: None, credential: hash.to_vec(), basis }
    }

    fn without_key(owner: Owner) -> Self {
        Self { owner, key: None, opened: None, credential: Vec::new(), basis: Basis::default() }
    }

    /// The session's caller in the admin API.
    pub fn viewer(&self) -> Option<Viewer> {
        match &self.owner {
            Owner::Key(_) => None,
            Owner::Token(name) | Owner::Caller(name) => Some(Viewer::Administrator(name.clone())),
            Owner::Person(person) => Some(Viewer::Person { id: person.id.clone(), authority: person.authority()? }),
        }
    }

    /// Waits for the other pages of the session's tenant, and for its limit on requests.
    pub async fn page_turn(&self, visit: &Visit) -> Outcome<Turn> {
        let admin = &visit.console.settings.admin;
        Ok(match (self.viewer(), &self.key) {
            (Some(viewer), _) => cairn_admin_server::console::page_turn(admin, visit.peer, &viewer).await?,
            (None, Some(key)) => admin.key_page_turn(key).await?,
            (None, None) => Turn::default(),
        })
    }

    /// The sets of pages that the session opens.
    fn realms(&self) -> Vec<Realm> {
        let mut realms = Vec::new();
        if self.viewer().is_some() {
            realms.push(Realm::Admin);
        }
        if self.key.is_some() {
            realms.push(Realm::Key);
        }
        realms
    }

    /// The values from which a page chooses what to offer. The S3 service and the admin API decide again.
    pub fn describe(self) -> impl Values {
        let authority = self.viewer().map(|viewer| viewer.authority());
        let role = authority.as_ref().map(|authority| match authority {
            Authority::Store => "store",
            Authority::Tenant(_) => "tenant",
            Authority::Member { .. } => "member",
        });
        let name = self.owner.name().to_owned();
        let person = if let Owner::Person(person) = self.owner { Some(person) } else { None };
        let tenant = authority.as_ref().and_then(Authority::tenant).map(str::to_owned);
        // The holder of a key outside the default tenant is usually a customer, who cannot run commands on the server.
        let is_customer = self.key.as_ref().is_some_and(|key| key.tenant != TenantId::DEFAULT);
        values! { name, role, tenant, person, is_customer, has_key: self.key.is_some() }
    }

    /// The first page after signing in.
    fn home(&self) -> &'static str {
        let is_store_administrator = self.viewer().is_some_and(|viewer| viewer.authority() == Authority::Store);
        if self.key.is_none() || is_store_administrator { Realm::Admin.home() } else { Realm::Key.home() }
    }
}

pub async fn sign_in(visit: &Visit, realm: Realm) -> Outcome {
    let identity = match realm {
        Realm::Key => by_key(visit).await?,
        Realm::Admin if visit.fields.has("link") => by_link(visit).await?,
        Realm::Admin => by_token(visit).await?,
    };
    let reply = open_session(visit, identity).await?;
    Box::pin(end_replaced_session(visit, realm)).await;
    Ok(reply)
}

/// Ends the session whose cookie a sign-in replaces, and revokes its temporary key. A failure is only logged, because an
/// administrator must be able to sign in while the catalog is unavailable.
async fn end_replaced_session(visit: &Visit, realm: Realm) {
    let Ok(Some(earlier)) = ticket(visit, realm) else { return };
    let Ok(services) = visit.services() else { return };
    // A person's ticket is in both cookies, and the browser keeps using the other one.
    if ticket(visit, realm.other()).is_ok_and(|other| other == Some(earlier)) {
        return;
    }
    let found = tokio::time::timeout(STALE_AFTER, identify(visit, realm, true)).await;
    if let Err(problem) = visit.console.sessions.remove(services, earlier).await {
        tracing::warn!(error = %problem.message, "console: could not end the replaced session; it will expire");
    }
    if let Ok(Ok(Some(identity))) = found
        && let Some(administrator) = Administrator::of(visit, &identity)
    {
        administrator.revoke_open_key().await;
    }
}

/// Starts the session of an owner whom the caller has authenticated, in place of the browser's earlier one.
pub async fn start_session(visit: &Visit, owner: Owner) -> Outcome {
    let changed = || Problem::unavailable("Your access has just changed. Sign in again.");
    let identity = visit.console.identity(owner).await?.ok_or_else(changed)?;
    for realm in identity.realms() {
        if let Some(earlier) = ticket(visit, realm)? {
            visit.console.sessions.remove(visit.services()?, earlier).await?;
        }
    }
    open_session(visit, identity).await
}

async fn open_session(visit: &Visit, identity: Identity) -> Outcome {
    let console = &visit.console;
    let services = visit.services()?;
    let realms = identity.realms();
    let proof = sessions::secret(&*services.random);
    let turn = identity.page_turn(visit).await?;
    let ticket = turn.run(Box::pin(console.store_record(&identity, Some(&proof)))).await?;
    let names: Vec<_> = realms.iter().map(|realm| realm.name()).collect();
    tracing::info!(from = %visit.address(), realm = names.join(","), owner = identity.owner.name(), "console: signed in");
    let body = json!({ "proof": proof, "realms": names, "location": identity.home() });
    with_cookies(visit, &realms, &ticket, identity.owner.session_seconds(), &body)
}

pub async fn sign_out(visit: &Visit, realm: Realm) -> Outcome {
    let own = ticket(visit, realm)?;
    // A person's ticket is in both cookies.
    let holds_it = |other: &Realm| ticket(visit, *other).is_ok_and(|found| found == own);
    let realms: Vec<_> = [Realm::Key, Realm::Admin].into_iter().filter(holds_it).collect();
    let removed = visit.console.sessions.remove(visit.services()?, own.unwrap_or_default()).await;
    let message = match removed {
        Ok(_) => "Signed out.",
        Err(_) => {
            "This browser is signed out. The catalog did not respond, so a copy of the session would work until it expires."
        }
    };
    with_cookies(visit, &realms, "", 0, &json!({ "location": realm.sign_in_page(), "message": message }))
}

/// How long a page that works without the catalog waits for a person's record.
const STALE_AFTER: std::time::Duration = std::time::Duration::from_secs(1);

/// Returns whose session of this realm the request is in. With `allows_stale`, an administrator's session is also found while the
/// catalog is unavailable.
pub async fn identify(visit: &Visit, realm: Realm, allows_stale: bool) -> Outcome<Option<Identity>> {
    verify(visit, realm, PROOF_HEADER, allows_stale).await
}

/// Returns the browser's session in the other realm, unless `own` already opens both.
///
/// A change uses that session only if the request carries the session's own proof, and the page has shown the session (K5). A
/// failed lookup returns `None`, so it fails no request.
pub async fn identify_other(visit: &Visit, realm: Realm, own: &Identity, allows_stale: bool) -> Option<Identity> {
    if own.realms().contains(&realm.other()) {
        return None;
    }
    let lookup = verify(visit, realm.other(), OTHER_PROOF_HEADER, false);
    let found = if allows_stale { tokio::time::timeout(STALE_AFTER, lookup).await.ok()? } else { lookup.await };
    let Ok(Some(other)) = found else { return None };
    let was_shown = visit.header(OTHER_IDENTITY_HEADER) == Some(other.owner.name());
    if visit.is_get() || was_shown { Some(other) } else { None }
}

async fn verify(visit: &Visit, realm: Realm, proof_header: &str, allows_stale: bool) -> Outcome<Option<Identity>> {
    let Some(ticket) = ticket(visit, realm)? else { return Ok(None) };
    let record = visit.console.sessions.find(visit.services()?, ticket, visit.console.now(), allows_stale).await?;
    let proof = visit.header(proof_header).unwrap_or_default();
    let Some(record) = record else { return Ok(None) };
    let is_valid = !record.is_link() && (visit.is_get() || record.has_proof(ticket, proof));
    if !is_valid {
        return Ok(None);
    }
    if !visit.console.trusts(&record, sessions::is_in_catalog(ticket)).await? {
        return Ok(None);
    }
    let Some(identity) = visit.console.identity(record.owner.clone()).await? else { return Ok(None) };
    if has_person_ended(visit, &identity, allows_stale).await? {
        return Ok(None);
    }
    if !identity.realms().contains(&realm) || !record.has_credential(ticket, &identity.credential) {
        return Ok(None);
    }
    Ok(Some(Identity { opened: record.opened, ..identity }))
}

/// Whether the session is a person's, and their stored record has ended it. With `allows_stale`, a failed lookup ends nothing.
async fn has_person_ended(visit: &Visit, identity: &Identity, allows_stale: bool) -> Outcome<bool> {
    let Owner::Person(person) = &identity.owner else { return Ok(false) };
    let lookup = visit.services()?.directory.person(identity.key.as_ref().map(|key| key.tenant), &person.id);
    let stored = if allows_stale {
        match tokio::time::timeout(STALE_AFTER, lookup).await {
            Ok(Ok(stored)) => stored,
            _ => None,
        }
    } else {
        lookup.await?
    };
    Ok(stored.is_some_and(|stored| person.has_ended(&stored)))
}

/// Gives an administrator's session the key that was just created for it.
pub async fn attach_key(visit: &Visit, tenant: &str, bucket: &str, id: String) -> Outcome<()> {
    let ticket = ticket(visit, Realm::Admin)?.unwrap_or_default();
    let key = visit.console.find_key(&id).await?.ok_or_else(|| Problem::unavailable("The new key has ended. Try again."))?;
    let credential = sessions::tag(ticket, &credential_of(&key));
    let opened = OpenBucket { tenant: tenant.to_owned(), bucket: bucket.to_owned(), key: id, credential };
    visit.console.sessions.set_opened(visit.services()?, ticket, Some(opened)).await
}

pub async fn detach_key(visit: &Visit) -> Outcome<()> {
    visit.console.sessions.set_opened(visit.services()?, ticket(visit, Realm::Admin)?.unwrap_or_default(), None).await
}

/// The key of the session's open bucket, unless it has ended.
pub async fn attached_key(visit: &Visit, opened: &OpenBucket) -> Outcome<Option<Arc<AccessKey>>> {
    let ticket = ticket(visit, Realm::Admin)?.unwrap_or_default();
    Ok(visit.console.find_key(&opened.key).await?.filter(|key| opened.has_credential(ticket, &credential_of(key))))
}

pub fn ticket(visit: &Visit, realm: Realm) -> Outcome<Option<&str>> {
    let start = format!("{}=", realm.cookie(visit)?);
    // The cookies of other applications on this host need not be ASCII.
    let cookies = visit.parts.headers.get_all(COOKIE).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut tickets = cookies.filter_map(|cookie| std::str::from_utf8(cookie).ok()?.trim().strip_prefix(&start));
    match (tickets.next(), tickets.next()) {
        (ticket, None) => Ok(ticket),
        _ => Err(Problem::invalid("Another page on this host has set a session cookie. Clear this site's cookies.")),
    }
}

/// Builds a JSON response that sets the ticket in the cookie of each realm. With 0 seconds, it deletes the cookies.
fn with_cookies(visit: &Visit, realms: &[Realm], ticket: &str, seconds: u64, body: &Value) -> Outcome {
    let secure = if visit.client.is_secure { "; Secure" } else { "" };
    let mut response = connections::json(StatusCode::OK, body);
    for realm in realms {
        let cookie = format!("{}={ticket}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}", realm.cookie(visit)?);
        response.headers_mut().append(SET_COOKIE, cookie.try_into().map_err(Problem::internal)?);
    }
    Ok(Reply::Raw(response))
}

async fn by_key(visit: &Visit) -> Outcome<Identity> {
    let secret = visit.fields.required("secret")?;
    let key = visit.console.find_key(visit.fields.required("key")?).await?;
    // Checked after the lookup, so that concurrent attempts cannot all pass before the first one fails.
    let is_limited = visit.console.attempts.is_exhausted(SourceAddress::of(visit.address()), Instant::now());
    if !is_limited
        && let Some(key) = key
        && bool::from(key.secret.expose().ct_eq(secret.as_bytes()))
    {
        return Ok(with_key(Owner::Key(key.access_key_id.to_string()), key));
    }
    Err(refuse(visit, "The access key ID or the secret is wrong, or the key has expired."))
}

async fn by_token(visit: &Visit) -> Outcome<Identity> {
    // A line that was pasted from the token file starts with the token's name, and can end with a comment.
    let line = cairn_config::file::before_comment(visit.fields.required("token")?);
    let sent = line.split_whitespace().next_back().unwrap_or_default();
    if let Some(tokens) = visit.console.tokens().await?
        && let Some(name) = tokens.find(sent.as_bytes())
        && let Some(hash) = tokens.hash_of(name)
    {
        return Ok(Identity::of_token(name, hash));
    }
    Err(refuse(visit, "This is not an admin token of this gateway. Access keys do not work here."))
}

async fn by_link(visit: &Visit) -> Outcome<Identity> {
    let console = &visit.console;
    let services = visit.services()?;
    let ticket = visit.fields.required("link")?;
    if let Some(record) = console.sessions.find(services, ticket, console.now(), false).await?.filter(Record::is_link)
        && console.trusts(&record, sessions::is_in_catalog(ticket)).await?
        && let Some(identity) = console.identity(record.owner.clone()).await?
        && record.has_credential(ticket, &identity.credential)
        && console.sessions.remove(services, ticket).await?
    {
        // Only the link's record knows the CA and the expiry of a certificate, or the token that requested a tenant's link.
        return Ok(if record.basis.anchor.is_some() { Identity { basis: record.basis, ..identity } } else { identity });
    }
    Err(refuse(visit, "This link has expired or was already used. A store administrator can make a new one."))
}

/// Refuses a source whose sign-ins have failed too often.
pub fn check_attempts(visit: &Visit) -> Outcome<()> {
    if visit.console.attempts.is_exhausted(SourceAddress::of(visit.address()), Instant::now()) {
        return Err(refuse(visit, "Too many sign-ins from your address have failed. Try again."));
    }
    Ok(())
}

/// Counts and logs a failure. The log omits what was typed, which may be a secret in the wrong field.
pub fn refuse(visit: &Visit, message: &str) -> Problem {
    match visit.console.attempts.failed(SourceAddress::of(visit.address()), Instant::now()) {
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

/// The credential distinguishes the key from a later one with the same ID, and from itself with another secret.
fn credential_of(key: &AccessKey) -> Vec<u8> {
    [&key.created.0.to_be_bytes()[..], key.secret.expose()].concat()
}

fn with_key(owner: Owner, key: Arc<AccessKey>) -> Identity {
    let is_store_administrator = matches!(&owner, Owner::Person(person) if person.is_store_administrator);
    let tenant = if is_store_administrator { None } else { Some(key.tenant_name.to_string()) };
    let basis = Basis { tenant, ..Basis::default() };
    Identity { owner, credential: credential_of(&key), key: Some(key), opened: None, basis }
}

impl Console {
    async fn find_key(&self, id: &str) -> Outcome<Option<Arc<AccessKey>>> {
        Ok(self.settings.s3.shared().store.credentials().key(id, WallTime(self.now() * 1000)).await?.ok())
    }

    async fn tokens(&self) -> Outcome<Option<Tokens>> {
        let Some(source) = self.settings.tokens.clone() else { return Ok(None) };
        let loaded = tokio::task::spawn_blocking(move || source.load()).await.map_err(Problem::internal)?;
        loaded.map(Some).map_err(Problem::internal)
    }

    /// Looks up an owner's current credential. `None` if it has ended.
    async fn identity(&self, owner: Owner) -> Outcome<Option<Identity>> {
        match &owner {
            Owner::Key(id) => Ok(self.find_key(id).await?.map(|key| with_key(owner, key))),
            Owner::Token(name) => {
                let Some(tokens) = self.tokens().await? else { return Ok(None) };
                Ok(tokens.hash_of(name).map(|hash| Identity::of_token(name, hash)))
            }
            Owner::Caller(name) => {
                let Some(name) = cairn_admin_api::tokens::tenant_of(name) else { return Ok(Some(Identity::without_key(owner))) };
                let Some(tenant) = self.settings.admin.services()?.directory.tenant_by_name(&name).await? else {
                    return Ok(None);
                };
                // The credential distinguishes the tenant from a later one of the same name.
                let credential = format!("tenant {} {}", tenant.id.0, tenant.created_ms).into_bytes();
                let basis = Basis { tenant: Some(name), ..Basis::default() };
                Ok(Some(Identity { credential, basis, ..Identity::without_key(owner) }))
            }
            Owner::Person(Person { id, membership, .. }) => {
                let Some(sso) = &self.settings.sso else { return Ok(None) };
                let mut identity = if let Some((_, access)) = membership {
                    let key = self.find_key(id).await?.filter(|key| key.grants == session_grants(stored_access(*access)));
                    let Some(key) = key else { return Ok(None) };
                    with_key(owner, key)
                } else {
                    Identity::without_key(owner)
                };
                identity.basis.anchor = Some(sso.anchor());
                Ok(Some(identity))
            }
        }
    }

    /// Stores a session, or a link if there is no `proof`. Returns its ticket.
    async fn store_record(&self, identity: &Identity, proof: Option<&str>) -> Outcome<String> {
        self.prepare_anchor(identity.basis.anchor.as_deref()).await?;
        let new = NewRecord { owner: &identity.owner, credential: &identity.credential, proof, basis: &identity.basis };
        self.sessions.create(self.settings.admin.services()?, new, self.now()).await
    }

    /// The identity of the administrator who requests a link.
    async fn identity_of_holder(&self, holder: LinkHolder) -> Outcome<Identity> {
        match holder {
            LinkHolder::Local(uid) => Ok(Identity::without_key(Owner::Caller(format!("uid {uid}")))),
            LinkHolder::Token(name) => {
                self.identity(Owner::Token(name)).await?.ok_or_else(|| Problem::forbidden("the token was removed"))
            }
            LinkHolder::Certificate(certificate) => {
                let owner = Owner::Caller(format!("certificate {certificate}"));
                let cas = self.settings.client_cas.clone();
                let issuer = tokio::task::spawn_blocking(move || cas?.issuer(&certificate)).await.map_err(Problem::internal)?;
                let (ca, not_after) =
                    issuer.ok_or_else(|| Problem::forbidden("the client certificate has expired, or its CA was replaced"))?;
                let basis = Basis { anchor: Some(trust::ca_anchor(&ca)), not_after: Some(not_after), tenant: None };
                Ok(Identity { basis, ..Identity::without_key(owner) })
            }
        }
    }

    async fn link(&self, holder: LinkHolder, tenant: Option<String>) -> Outcome<ConsoleLink> {
        let mut identity = self.identity_of_holder(holder).await?;
        if let Some(tenant) = tenant {
            let confined = self.identity(Owner::of_tenant_link(&identity.owner, &tenant)).await?;
            let confined = confined.ok_or_else(|| Problem::forbidden("the tenant was deleted"))?;
            // The link also ends with the credential that has requested it.
            identity = Identity { basis: Basis { tenant: Some(tenant), ..identity.basis }, ..confined };
        }
        let ticket = self.store_record(&identity, None).await?;
        let url = format!("{}{}#{ticket}", self.settings.url, Realm::Admin.sign_in_page());
        Ok(ConsoleLink { url, expires_in_seconds: LINK_SECONDS })
    }
}

impl LinkIssuer for Console {
    fn issue(&self, holder: LinkHolder, tenant: Option<String>) -> BoxFuture<'_, Result<ConsoleLink, String>> {
        Box::pin(async move { self.link(holder, tenant).await.map_err(|problem| problem.message) })
    }
}
