//! Single sign-on with OpenID Connect: the authorization code flow with PKCE (K4, ADR 48).
//!
//! A gateway stores nothing between the two steps, so any gateway can serve either. The browser keeps one secret in the storage
//! of the console's origin, from which the state, the nonce and the PKCE verifier are derived.

pub(crate) mod person;
mod provider;
mod roles;

use std::path::PathBuf;
use std::time::Duration;

use cairn_admin_api::Access;
use cairn_admin_server::console::stored_access;
use cairn_metrics::Counter;
use cairn_s3::sts::{Claims, Issuer, IssuerConfig};
use cairn_store::api::Author;
use cairn_store::directory::SignOn;
use cairn_types::AUDIT_LOG;
use http::StatusCode;
use serde_json::json;

use self::person::Person;
use self::provider::{ExchangeError, Provider};
use self::roles::{Granted, Roles};
use crate::reply::{Outcome, Problem, Reply};
use crate::sessions::{self, Owner};
use crate::sign_in;
use crate::visit::Visit;

/// The longest session.
pub const SESSION_MAX: Duration = Duration::from_secs(sessions::SESSION_SECONDS);
/// The path of the redirect URI.
const CALLBACK: &str = "/sso/callback";
/// The most tenants that one person gets. There is a limit because a session's record lists them.
const TENANTS_MAX: usize = 50;
const GROUPS_OMITTED: &str = "Microsoft Entra ID has left your groups out of the token, because you are in too many. Ask an \
    administrator to send only the groups that are assigned to this application, or to use app roles.";

/// The settings of single sign-on.
pub struct Config {
    /// The `iss` claim of the provider's tokens.
    pub issuer: String,
    /// The console's client ID at the provider.
    pub client_id: String,
    /// The file with the client secret. A public client has none.
    pub client_secret_file: Option<PathBuf>,
    /// The file that maps claims to roles. Each sign-in reads it.
    pub roles_file: PathBuf,
    /// The scopes besides `openid`.
    pub scopes: Vec<String>,
    /// The length of a session.
    pub session: Duration,
    /// The CA certificates that verify the provider, instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// The URL of the provider's key set, instead of discovery.
    pub jwks_url: Option<String>,
}

/// A configured provider.
pub struct SingleSignOn {
    provider: Provider,
    verifier: Issuer,
    roles_file: PathBuf,
    session: Duration,
}

/// Counts the attempts at single sign-on by their result.
#[derive(Debug, Default)]
pub struct SignOnCounts {
    /// The person got a session.
    pub succeeded: Counter,
    /// The person has no role, or the attempt was cancelled or invalid. Any client can cause this.
    pub refused: Counter,
    /// The provider, the settings or the catalog failed.
    pub failed: Counter,
}

impl SignOnCounts {
    fn count(&self, outcome: Outcome) -> Outcome {
        match &outcome {
            Ok(_) => self.succeeded.add(1),
            Err(problem) if problem.status.is_server_error() => self.failed.add(1),
            Err(_) => self.refused.add(1),
        }
        outcome
    }
}

/// The secret of one sign-in, which only the browser that started it has.
struct Attempt(String);

impl Attempt {
    fn state(&self) -> String {
        sessions::tag(&self.0, b"state")
    }

    fn nonce(&self) -> String {
        sessions::tag(&self.0, b"nonce")
    }

    fn verifier(&self) -> String {
        sessions::tag(&self.0, b"verifier")
    }
}

impl SingleSignOn {
    /// Validates the settings and their files. It does not contact the provider, so a gateway starts while that is down.
    pub fn new(config: Config) -> Result<Self, String> {
        let provider = Provider::new(&config)?;
        let Config { issuer, client_id: audience, roles_file, session, ca_file, jwks_url, .. } = config;
        Roles::load(&roles_file)?;
        let verifier = Issuer::new(&IssuerConfig { issuer, audience, ca_file, jwks_url, ..IssuerConfig::default() })?;
        Ok(Self { provider, verifier, roles_file, session })
    }

    /// What the sessions of this provider's people depend on.
    pub(crate) fn anchor(&self) -> String {
        crate::trust::provider_anchor(self.verifier.name(), self.provider.client_id())
    }

    /// Returns the provider's page, and the secret that the browser must present afterwards.
    pub(crate) async fn start(&self, visit: &Visit) -> Outcome {
        let url = &visit.console.settings.url;
        // The provider redirects the browser to `url`. A page there could not read a secret that another origin has stored.
        if visit.header("origin") != Some(url) {
            return Err(Problem::invalid(format!(
                "Single sign-on works only at {url}. Open that address, or set --console-url."
            )));
        }
        let attempt = Attempt(sessions::secret(&*visit.services()?.random));
        let location = self.provider.authorization_url(format!("{url}{CALLBACK}"), &attempt).await;
        let Ok(location) = location else {
            let problem = Problem::unavailable("The gateway cannot use the identity provider. Its log has the cause.");
            return visit.console.settings.sign_ons.count(Err(problem));
        };
        Ok(Reply::Json(json!({ "location": location, "attempt": attempt.0 })))
    }

    /// Redeems the provider's response and starts a session.
    pub(crate) async fn finish(&self, visit: &Visit) -> Outcome {
        visit.console.settings.sign_ons.count(self.sign_on(visit).await)
    }

    async fn sign_on(&self, visit: &Visit) -> Outcome {
        let claims = self.authenticate(visit).await?;
        let name = ["preferred_username", "email"].iter().filter_map(|claim| claims.text(claim)).find(|name| !name.is_empty());
        let name = person::shown_name(name.unwrap_or(&claims.subject));
        let subject = claims.subject.as_str();
        let Granted { is_store_administrator, tenants } = self.granted(visit, &claims).await?;
        let from = visit.address().to_string();
        let membership = choose(&tenants, visit.fields.typed("tenant"));
        let id_in = |tenant: &str| person::id(&name, self.verifier.name(), subject, tenant);
        let stored_role = |(tenant, access): &(String, Access)| (tenant.clone(), stored_access(*access));
        let roles = tenants.iter().map(stored_role).collect::<Vec<_>>();
        let chosen = membership.as_ref().map(stored_role);
        let sign_on = SignOn { id_in: &id_in, is_store_administrator, roles: &roles, membership: chosen.as_ref() };
        let (id, removed) = visit.services()?.directory.record_sign_on(&Author::job("SignOn", "single sign-on"), sign_on).await?;
        if membership.is_none() && !is_store_administrator {
            let omits_groups = claims.omits_groups();
            tracing::warn!(target: AUDIT_LOG, from, name, subject, omits_groups, "console: sign-in refused: the roles file gives this person no role");
            let advice = if omits_groups { GROUPS_OMITTED } else { "Ask an administrator for one." };
            return Err(Problem::forbidden(format!("The account {name} has no role in this store. {advice}")));
        }
        let tenant = membership.as_ref().map(|(tenant, _)| tenant.as_str());
        let access = membership.as_ref().map(|(_, access)| tracing::field::debug(access));
        tracing::info!(target: AUDIT_LOG, from, person = id, name, subject, tenant, access, is_store_administrator, "console: authenticated");
        let tenants = tenants.into_iter().map(|(tenant, _)| tenant).collect();
        let person = Person {
            id,
            name,
            is_store_administrator,
            membership,
            tenants,
            seconds: self.session.as_secs(),
            removed: removed.map(|time| time.0),
        };
        sign_in::start_session(visit, Owner::Person(person)).await
    }

    /// Returns the claims of the ID token that the provider has issued for this browser's attempt.
    async fn authenticate(&self, visit: &Visit) -> Outcome<Claims> {
        let fields = &visit.fields;
        let attempt = Attempt(fields.exact("attempt").to_owned());
        // The attempt must have the 64 digits of a real secret. With a guessable attempt, such as an empty one, another site
        // could sign this browser in to that site's own account.
        if attempt.0.len() != 64 || fields.exact("state") != attempt.state() {
            return Err(sign_in::refuse(
                visit,
                "This sign-in was not started in this browser, or was already used. Sign in again.",
            ));
        }
        if let Some(error) = fields.typed("error") {
            let cause = fields.typed("error_description").unwrap_or(error);
            return Err(Problem::forbidden(format!("The identity provider refused the sign-in: {cause:.300}")));
        }
        let code = fields.required("code")?;
        // A code is printable ASCII (RFC 6749, appendix A.11). A provider could respond to other text with an error that looks
        // like the provider's own fault.
        if !code.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
            return Err(sign_in::refuse(visit, "The provider's response is invalid. Sign in again."));
        }
        sign_in::check_attempts(visit)?;
        let token = self.provider.exchange(format!("{}{CALLBACK}", visit.console.settings.url), &attempt, code).await;
        let token = token.map_err(|error| match error {
            ExchangeError::CodeRejected(cause) => unconfirmed(visit, &cause),
            ExchangeError::Failed(cause) => misconfigured(visit, &cause),
        })?;
        let claims = self.verifier.verify(&token, &*visit.console.settings.s3.shared().clock).await;
        let claims = claims.map_err(|error| misconfigured(visit, &format!("the ID token is invalid: {}", error.message())))?;
        let is_for_this_client = claims.text("azp").is_none_or(|party| party == self.provider.client_id());
        if claims.text("nonce") != Some(&attempt.nonce()) || !is_for_this_client || claims.subject.is_empty() {
            return Err(unconfirmed(visit, "the ID token was not issued for this sign-in"));
        }
        Ok(claims)
    }

    /// The person's roles in the tenants that exist.
    async fn granted(&self, visit: &Visit, claims: &Claims) -> Outcome<Granted> {
        let path = self.roles_file.clone();
        let roles = tokio::task::spawn_blocking(move || Roles::load(&path)).await.map_err(Problem::internal)?;
        let mut granted = roles.map_err(Problem::internal)?.granted(|name, value| claims.has(name, value));
        for (tenant, access) in std::mem::take(&mut granted.tenants).into_iter().take(TENANTS_MAX) {
            if visit.services()?.directory.tenant_by_name(&tenant).await?.is_some() {
                granted.tenants.push((tenant, access));
            } else {
                tracing::warn!(tenant, "console: the roles file names a tenant that does not exist");
            }
        }
        Ok(granted)
    }
}

/// Logs a failure and counts it against the source, which bounds the requests that the source can cause at the provider.
fn unconfirmed(visit: &Visit, error: &str) -> Problem {
    tracing::warn!(from = %visit.address(), error, "console: single sign-on failed");
    sign_in::refuse(visit, "The identity provider did not confirm the sign-in. Try again. The gateway's log has the cause.")
}

/// Like [`unconfirmed`], for a failure of the provider or the settings, which gets the status 503 instead of 403.
fn misconfigured(visit: &Visit, error: &str) -> Problem {
    match unconfirmed(visit, error) {
        Problem { status: StatusCode::FORBIDDEN, message, .. } => Problem::unavailable(message),
        problem => problem,
    }
}

/// The tenant that the person has asked for, or else their first.
fn choose(tenants: &[(String, Access)], wanted: Option<&str>) -> Option<(String, Access)> {
    tenants.iter().find(|(tenant, _)| Some(tenant.as_str()) == wanted).or(tenants.first()).cloned()
}
