//! The web console's listener.

use std::net::Ipv4Addr;
use std::sync::Arc;

use cairn_admin_server::{Admin, ClientCas, PublicUrl, TokenSource, network};
use cairn_console::sso::{SignOnCounts, SingleSignOn};
use cairn_console::{Console, Settings};
use cairn_engines::ServeError;
use cairn_s3::{Handshake, S3Service};
use tokio::net::TcpListener;

use crate::cli::{Listen, ServeOptions};
use crate::tls::{Certificates, ConsoleTls};

/// The console's listener, before the store is open.
pub struct Bound {
    listener: TcpListener,
    pub url: String,
    sso: Option<SingleSignOn>,
    is_published_on_localhost: bool,
    tokens: Option<TokenSource>,
    client_cas: Option<Arc<dyn ClientCas>>,
}

/// Binds the console's address. Call it after the other listeners are bound, because one of them may be configured with the
/// console's default port. The gateway then starts without the console. Administrators can have sessions with the
/// credentials that `admin_api` accepts.
pub async fn bind(options: &ServeOptions, admin_api: Option<&network::Settings>) -> Result<Option<Bound>, ServeError> {
    let sso = options.sso.load().map_err(ServeError)?;
    let Listen(Some(address)) = options.console.listen else { return Ok(None) };
    if options.console.url.is_some() && options.console.url == options.public_url {
        let console = options.sources.name("console.url");
        let s3 = options.sources.name("s3.public_url");
        return Err(ServeError(format!("{console} equals {s3}; give the console its own host name")));
    }
    let is_published_on_localhost = options.console.published_on_localhost;
    if is_published_on_localhost && address.ip().is_loopback() {
        let option = options.sources.name("console.listen");
        tracing::warn!("a published port cannot reach the console at {address}; set {option} to :{}", address.port());
    }
    let listener = match crate::listen::bind(Some(address), options.sources.name("console.listen")).await {
        Err(ServeError(error)) if !options.sources.is_set("console.listen") => {
            tracing::warn!("starting without the console: {error}");
            None
        }
        bound => bound?,
    };
    let Some(listener) = listener else { return Ok(None) };
    let mut address = listener.local_addr().unwrap_or(address);
    if is_published_on_localhost {
        // The URL must name localhost, which is the host that `PublicUrl::of_listener` uses for the unspecified address.
        address.set_ip(Ipv4Addr::UNSPECIFIED.into());
    }
    let direct = || PublicUrl::of_listener(address, options.tls_cert.is_some(), &[]);
    let url = options.console.url.clone().unwrap_or_else(direct).origin();
    let tokens = admin_api.and_then(|api| api.tokens.clone());
    let client_cas = admin_api.and_then(|api| api.client_cas.clone());
    Ok(Some(Bound { listener, url, sso, is_published_on_localhost, tokens, client_cas }))
}

impl Bound {
    /// Creates the console. It serves once the caller runs it on the returned listener.
    pub fn assemble(
        self,
        admin: &Arc<Admin>,
        s3: &S3Service,
        sign_ons: Arc<SignOnCounts>,
        tls: Option<Arc<Certificates>>,
    ) -> (Arc<Console>, TcpListener) {
        let console = Console::new(Settings {
            admin: admin.clone(),
            s3: s3.clone(),
            tokens: self.tokens,
            client_cas: self.client_cas,
            sso: self.sso,
            sign_ons,
            tls: tls.map(|certificates| Arc::new(ConsoleTls(certificates)) as Arc<dyn Handshake>),
            url: self.url,
            is_published_on_localhost: self.is_published_on_localhost,
        });
        (console, self.listener)
    }
}
