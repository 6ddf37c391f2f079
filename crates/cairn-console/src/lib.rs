//! The web console: server-rendered pages for the holders of access keys, administrators and people (ADR 33, ADR 48).
//!
//! The console decides no access itself. The pages in `user` are a client of the S3 service, and those in `admin` are a client of
//! the admin API, both in this process (K4). The page in `bucket` uses both. `server.rs` applies the browser's security rules to
//! every request (K5).
//!
//! A `GET` returns a page. A `POST` comes from `assets/console.js` and returns JSON, so that a form shows its error in place.

mod admin;
mod bucket;
mod plain_http;
mod reply;
mod revision;
mod server;
mod sessions;
mod sign_in;
pub mod sso;
mod templates;
mod trust;
mod user;
mod values;
mod visit;

use std::sync::Arc;

use cairn_admin_server::network::Attempts;
use cairn_admin_server::{Admin, ClientCas, TokenSource};
use cairn_s3::{Handshake, S3Service};

/// What the console serves, and how.
pub struct Settings {
    /// The gateway, whose store must be open.
    pub admin: Arc<Admin>,
    /// The S3 service.
    pub s3: S3Service,
    /// The admin API's tokens, if it has any.
    pub tokens: Option<TokenSource>,
    /// The CAs of the admin API's client certificates, if it accepts any.
    pub client_cas: Option<Arc<dyn ClientCas>>,
    /// Single sign-on, if it is configured.
    pub sso: Option<sso::SingleSignOn>,
    /// Where single sign-on counts its results.
    pub sign_ons: Arc<sso::SignOnCounts>,
    /// The TLS handshake. It must be set exactly if the S3 listener uses TLS.
    pub tls: Option<Arc<dyn Handshake>>,
    /// The origin at which browsers reach the console.
    pub url: String,
    /// Whether a container runtime forwards the host's loopback port to the listener, so that a local browser is a remote peer.
    pub is_published_on_localhost: bool,
}

/// The console of one gateway.
pub struct Console {
    settings: Settings,
    sessions: sessions::Sessions,
    trust: trust::Trust,
    attempts: Attempts,
    traffic: admin::traffic::History,
}

impl Console {
    /// Creates the console.
    pub fn new(settings: Settings) -> Arc<Self> {
        Arc::new(Self {
            settings,
            sessions: sessions::Sessions::default(),
            trust: trust::Trust::default(),
            attempts: Attempts::default(),
            traffic: admin::traffic::History::default(),
        })
    }

    /// The wall time in Unix seconds.
    fn now(&self) -> u64 {
        self.settings.s3.shared().clock.wall().as_secs()
    }

    fn now_ms(&self) -> u64 {
        self.settings.s3.shared().clock.wall_time().0
    }
}

/// Formats seconds since the Unix epoch as ISO 8601.
fn iso8601(seconds: u64) -> String {
    cairn_s3::text::date::iso8601_string(seconds.saturating_mul(1000))
}
