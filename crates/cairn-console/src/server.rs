//! The listener, and the rules that apply to every request and response (K5).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_api::encode;
use cairn_admin_server::Turn;
use cairn_admin_server::connections::{self, HttpResponse};
use cairn_jobs::{Registration, Runner};
use cairn_s3::{Client, Connection, ConnectionCounts, TlsSession};
use futures::future::BoxFuture;
use http::{HeaderValue, Method, Request, StatusCode};
use hyper::body::Incoming;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::reply::{self, Outcome, Problem, Reply};
use crate::sign_in::{self, Identity, Realm};
use crate::values::{Values, values};
use crate::visit::{Fields, Visit};
use crate::{Console, Settings, admin, bucket, templates, trust, user};

/// If a request has waited this long since its session was verified, the session is verified again.
const VERIFY_AGAIN_AFTER: Duration = Duration::from_millis(100);
/// Excess connections wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 256;
/// The limit for one source address. Excess connections are closed, unless they come from a trusted proxy.
const CONNECTIONS_PER_SOURCE_MAX: usize = 64;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const SIGN_IN_BYTES_MAX: usize = 16 << 10;
/// It fits the ETags of 10,000 parts.
const FORM_BYTES_MAX: usize = 1 << 20;

/// The headers of every response that does not set its own.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; media-src 'self'; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
];

impl Console {
    /// Serves until `stop` is true, then waits a limited time for running requests.
    pub fn run(self: Arc<Self>, listener: TcpListener, mut stop: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let jobs = Runner::default();
            let console = self.clone();
            jobs.start(Registration::watcher("console-traffic", move |_| admin::traffic::record(console.clone())));
            let console = self.clone();
            jobs.start(Registration::watcher("console-sessions", move |_| trust::watch(console.clone())));
            if let Ok(services) = self.settings.admin.services() {
                services.first.store.jobs().attach(&jobs);
            }
            let slots = connections::slots(CONNECTIONS_MAX);
            let sources = ConnectionCounts::new(CONNECTIONS_PER_SOURCE_MAX);
            while let Some((slot, (stream, peer))) = connections::next(&slots, || listener.accept(), &mut stop).await {
                let held = sources.hold(peer.ip());
                let proxies = &self.settings.s3.shared().config.trusted_proxies;
                if held.is_some() || proxies.iter().any(|network| network.contains(&peer.ip().to_canonical())) {
                    let serving = self.clone().connection(stream, peer, stop.clone());
                    cairn_jobs::spawn_bounded(async move {
                        serving.await;
                        drop((slot, held));
                    });
                }
            }
            drop((listener, jobs));
            tokio::join!(trust::finish(&self), connections::all_closed(&slots, CONNECTIONS_MAX));
        })
    }

    async fn connection(self: Arc<Self>, stream: TcpStream, peer: SocketAddr, stop: watch::Receiver<bool>) {
        let _ = stream.set_nodelay(true);
        let (stream, tls) = match &self.settings.tls {
            None => (Box::new(stream) as Box<dyn Connection>, None),
            Some(tls) => match tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
                Ok(Ok(accepted)) => (accepted.stream, accepted.tls),
                _ => return,
            },
        };
        connections::serve(stream, None, stop, |request| self.clone().respond(peer, tls, request)).await;
    }

    async fn respond(self: Arc<Self>, peer: SocketAddr, tls: Option<TlsSession>, request: Request<Incoming>) -> HttpResponse {
        let (parts, body) = request.into_parts();
        let client = Client::of(&self.settings.s3.shared().config, Some(peer), tls, &parts.headers);
        let mut visit = Visit { console: self, peer, tls, client, parts, fields: Fields::default() };
        let mut session = Session::default();
        let mut turn = Turn::default();
        let outcome = Box::pin(route(&mut visit, body, &mut session, &mut turn)).await;
        let in_path = visit.parts.uri.path().strip_prefix("/admin/buckets/").and_then(|rest| rest.split_once('/'));
        let tenant = in_path.map(|(tenant, _)| tenant).or(visit.fields.typed("tenant"));
        let rendering = async { reply::respond(outcome, &shared_values(&visit, session).erased(), tenant, visit.is_get()) };
        let mut response = turn.run(Box::pin(rendering)).await;
        for (name, value) in HEADERS {
            response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
        }
        response
    }
}

fn segments(path: &str) -> Vec<&str> {
    path.split('/').filter(|segment| !segment.is_empty()).collect()
}

/// What routing has found out about a request, which an error page shows too.
#[derive(Default)]
pub struct Session {
    realm: Option<Realm>,
    identity: Option<Identity>,
    /// The browser's session in the other realm.
    other: Option<Identity>,
}

/// The values that every template receives.
pub fn shared_values(visit: &Visit, Session { realm, identity, other }: Session) -> impl Values {
    values! {
        // Routes ignore empty segments, and a page can repeat its path in every row.
        path: format!("/{}", segments(visit.parts.uri.path()).join("/")),
        realm: realm.map_or("", Realm::name),
        identity: identity.as_ref().map_or("", |identity| identity.owner.name()).to_owned(),
        viewer: identity.map(Identity::describe),
        other: other.map(Identity::describe),
    }
}

pub fn sign_in_values(settings: &Settings) -> impl Values {
    values! { tokens: settings.tokens.is_some(), sso: settings.sso.is_some() }
}

async fn route(visit: &mut Visit, body: Incoming, session: &mut Session, turn: &mut Turn) -> Outcome {
    let uri = visit.parts.uri.clone();
    let segments = segments(uri.path());
    if visit.is_get()
        && let ["assets", _, name] = segments.as_slice()
    {
        return templates::asset(name);
    }
    check_browser(visit)?;
    let (realm, segments) = match segments.as_slice() {
        ["admin", rest @ ..] => (Realm::Admin, rest),
        all => (Realm::Key, all),
    };
    session.realm = Some(realm);
    match (visit.is_get(), segments) {
        (true, ["sign-in"]) => return Ok(Reply::page("sign-in.html", &sign_in_values(&visit.console.settings))),
        (_, ["sso", step]) => return single_sign_on(visit, step, body).await,
        (false, ["sign-in"]) => {
            visit.read_form(body, SIGN_IN_BYTES_MAX).await?;
            return sign_in::sign_in(visit, realm).await;
        }
        (false, ["sign-out"]) => return Box::pin(sign_out(visit, realm)).await,
        _ => visit.fields.add(uri.query().unwrap_or_default())?,
    }
    let is_overview = realm == Realm::Admin && visit.is_get() && segments.is_empty();
    let Some(identity) = sign_in::identify(visit, realm, is_overview).await? else { return signed_out(visit, realm) };
    let verified = Instant::now();
    check_shown_identity(visit, &identity)?;
    let address = bucket::Address::parse(realm, segments);
    // Every page has the menu of both sessions, but only a bucket's page acts with both.
    if visit.is_get() || address.is_some() {
        session.other = sign_in::identify_other(visit, realm, &identity, is_overview).await;
    }
    let data = if !visit.is_get() && address.as_ref().is_some_and(bucket::Address::takes_data) {
        Some(body)
    } else {
        visit.read_form(body, FORM_BYTES_MAX).await?;
        None
    };
    let visit = &*visit;
    let identity = &*session.identity.insert(identity);
    if needs_turn(visit, segments, address.as_ref()) {
        *turn = identity.page_turn(visit).await?;
    }
    // Either session may have ended while the request waited for its form or its turn (K4).
    if !is_overview && verified.elapsed() >= VERIFY_AGAIN_AFTER {
        if sign_in::identify(visit, realm, false).await?.is_none() {
            return signed_out(visit, realm);
        }
        if session.other.is_some() {
            session.other = sign_in::identify_other(visit, realm, identity, false).await;
        }
    }
    let sessions = [Some(identity), session.other.as_ref()];
    // `identify` has verified that the URL's own session opens its realm, and that session comes first.
    let user = sessions.iter().flatten().find_map(|found| found.key.clone()).map(|key| user::User::new(visit, key));
    let administrator = sessions.iter().flatten().find_map(|found| admin::Administrator::of(visit, found));
    match (address, realm, user, administrator) {
        (Some(address), _, user, administrator) => {
            turn.run(Box::pin(bucket::route(visit, address, user, administrator, data))).await
        }
        (None, Realm::Admin, _, Some(administrator)) => turn.run(Box::pin(administrator.route(segments))).await,
        (None, Realm::Key, Some(user), _) => turn.run(Box::pin(user.route(segments))).await,
        _ => signed_out(visit, realm),
    }
}

/// A person has another name in each tenant, so a tab acts only on the tenant that it shows.
fn check_shown_identity(visit: &Visit, identity: &Identity) -> Outcome<()> {
    // A download cannot set a header, so it sends the identity in a field.
    let shown = visit.header("x-cairn-identity").or_else(|| visit.fields.typed("page_identity"));
    if shown.is_some_and(|shown| shown != identity.owner.name()) {
        let message =
            "This browser has since signed in with another key or account, or switched to another tenant. Reload the page.";
        return Err(Problem::new(StatusCode::CONFLICT, message));
    }
    Ok(())
}

/// Whether a request must wait for its turn behind the tenant's other pages. Requests about objects do not, because they can take
/// long and pass S3's admission instead. Requests that take access away do not either (M2).
fn needs_turn(visit: &Visit, segments: &[&str], address: Option<&bucket::Address<'_>>) -> bool {
    let is_urgent =
        !visit.is_get() && matches!(segments, ["keys", "revoke" | "disable"] | ["people", "remove"] | ["buckets", "private"]);
    let works_on_objects = address.is_some_and(|address| address.works_on_objects(visit.is_get()));
    !is_urgent && !works_on_objects
}

async fn sign_out(visit: &Visit, realm: Realm) -> Outcome {
    let identity = sign_in::identify(visit, realm, true).await;
    let outcome = sign_in::sign_out(visit, realm).await;
    if let Ok(Some(identity)) = identity
        && let Some(administrator) = admin::Administrator::of(visit, &identity)
    {
        administrator.revoke_open_key().await;
    }
    outcome
}

async fn single_sign_on(visit: &mut Visit, step: &str, body: Incoming) -> Outcome {
    visit.read_form(body, SIGN_IN_BYTES_MAX).await?;
    let sso = visit.console.settings.sso.as_ref().ok_or_else(Problem::no_page)?;
    match (visit.is_get(), step) {
        (false, "start") => Box::pin(sso.start(visit)).await,
        // The page's script sends the provider's response on, with the secret of the attempt.
        (true, "callback") => Ok(Reply::Page("sso-callback.html", minijinja::context! {})),
        (false, "finish") => Box::pin(sso.finish(visit)).await,
        _ => Err(Problem::no_page()),
    }
}

/// Refuses a connection that others can read, and what a page of another origin has requested.
fn check_browser(visit: &Visit) -> Outcome<()> {
    if !visit.is_confidential() {
        return Err(Problem::forbidden(
            "The console requires HTTPS, except on localhost. Give the gateway a TLS certificate, make your TLS proxy one of \
             its trusted proxies, or use an SSH tunnel. For a container, publish the port on 127.0.0.1, set \
             CAIRN_CONSOLE_PUBLISHED_ON_LOCALHOST=true, and open the console at localhost.",
        ));
    }
    let is_allowed = if visit.is_get() {
        // Another origin may link to a page. It may not load one as a resource, whose success or timing it could observe.
        matches!(visit.header("sec-fetch-site"), None | Some("same-origin" | "none"))
            || visit.header("sec-fetch-dest") == Some("document")
    } else if visit.parts.method == Method::POST {
        let scheme = if visit.client.is_secure { "https" } else { "http" };
        let own = format!("{scheme}://{}", visit.header("host").unwrap_or_default());
        visit.header("origin").is_some_and(|origin| origin == own || origin == visit.console.settings.url)
    } else {
        return Err(Problem::new(StatusCode::METHOD_NOT_ALLOWED, "This is the web console. S3 clients use the S3 address."));
    };
    let message = "The request came from another origin. If a proxy changes the Host header, set the gateway's console URL.";
    if is_allowed { Ok(()) } else { Err(Problem::forbidden(message)) }
}

fn signed_out(visit: &Visit, realm: Realm) -> Outcome {
    // A download must fail, because the browser would save the sign-in page in its place.
    let is_download = visit.fields.has("page_identity");
    if !visit.is_get() || is_download {
        return Err(Problem::new(StatusCode::UNAUTHORIZED, "Your session has ended. Sign in again."));
    }
    let target = visit.parts.uri.path_and_query().map_or("/", |target| target.as_str());
    // The console's address leads to whichever session the browser has.
    if target == "/" && sign_in::ticket(visit, Realm::Key)?.is_none() && sign_in::ticket(visit, Realm::Admin)?.is_some() {
        return Ok(Reply::redirect(Realm::Admin.home()));
    }
    let query = if target == realm.home() { String::new() } else { format!("?next={}", encode(target)) };
    Ok(Reply::redirect(&format!("{}{query}", realm.sign_in_page())))
}
