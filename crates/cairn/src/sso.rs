//! The options of the console's single sign-on.

use std::path::PathBuf;
use std::time::Duration;

use cairn_config::value::duration_in;
use cairn_console::sso::{Config, SESSION_MAX, SingleSignOn};
use clap::Args;

/// Single sign-on, declared as [`crate::cli`] describes.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Single sign-on")]
pub struct SsoOptions {
    /// OpenID Connect provider at which people sign in to the console, exactly as in its "iss" claim
    ///
    /// Register the console there as a client with the redirect URI `CONSOLE_URL/sso/callback`.
    #[arg(id = "sso.issuer", long = "sso-issuer", env = "CAIRN_SSO_ISSUER", value_name = "URL", hide_short_help = true)]
    pub issuer: Option<String>,
    /// The console's client ID at the provider
    #[arg(id = "sso.client_id", long = "sso-client-id", env = "CAIRN_SSO_CLIENT_ID", value_name = "ID", hide_short_help = true)]
    pub client_id: Option<String>,
    /// File with the client secret; omit it for a public client
    #[arg(id = "sso.client_secret_file", long = "sso-client-secret-file", env = "CAIRN_SSO_CLIENT_SECRET_FILE")]
    #[arg(value_name = "FILE", hide_short_help = true)]
    pub client_secret_file: Option<PathBuf>,
    /// File whose lines `ROLE TENANT CLAIM VALUE` give people their roles. Each sign-in reads it
    #[arg(id = "sso.roles_file", long = "sso-roles-file", env = "CAIRN_SSO_ROLES_FILE", value_name = "FILE")]
    #[arg(hide_short_help = true)]
    pub roles_file: Option<PathBuf>,
    /// Scopes to request besides openid. Many providers need the scope groups to put groups in the ID token
    #[arg(id = "sso.scopes", long = "sso-scopes", env = "CAIRN_SSO_SCOPES", value_name = "SCOPE,...")]
    #[arg(default_value = "profile,email", value_delimiter = ',', hide_short_help = true)]
    pub scopes: Vec<String>,
    /// Length of a session, up to 8h. A person who is removed at the provider loses the console within this time
    #[arg(id = "sso.session_length", long = "sso-session-length", env = "CAIRN_SSO_SESSION_LENGTH", value_name = "DURATION")]
    #[arg(default_value = "1h", value_parser = duration_in(Duration::from_secs(1)..=SESSION_MAX), hide_short_help = true)]
    pub session_length: Duration,
    /// CA certificate (PEM) that verifies the provider's server, instead of the system's CAs
    #[arg(id = "sso.ca_file", long = "sso-ca-file", env = "CAIRN_SSO_CA_FILE", value_name = "FILE", hide_short_help = true)]
    pub ca_file: Option<PathBuf>,
    /// URL of the provider's key set, if it is on another server than the issuer
    #[arg(id = "sso.jwks_url", long = "sso-jwks-url", env = "CAIRN_SSO_JWKS_URL", value_name = "URL", hide_short_help = true)]
    pub jwks_url: Option<String>,
}

/// The first option of each pair requires the second.
pub const REQUIREMENTS: [(&str, &str); 9] = [
    ("sso.issuer", "sso.client_id"),
    ("sso.issuer", "sso.roles_file"),
    ("sso.client_id", "sso.issuer"),
    ("sso.client_secret_file", "sso.issuer"),
    ("sso.roles_file", "sso.issuer"),
    ("sso.scopes", "sso.issuer"),
    ("sso.session_length", "sso.issuer"),
    ("sso.ca_file", "sso.issuer"),
    ("sso.jwks_url", "sso.issuer"),
];

impl SsoOptions {
    /// Validates the settings and their files, without contacting the provider.
    pub fn load(&self) -> Result<Option<SingleSignOn>, String> {
        let Self { issuer, client_id, client_secret_file, roles_file, scopes, session_length, ca_file, jwks_url } = self.clone();
        let (Some(issuer), Some(client_id), Some(roles_file)) = (issuer, client_id, roles_file) else { return Ok(None) };
        let [issuer, client_id] = [issuer, client_id].map(|text| text.trim().to_owned());
        let jwks_url = jwks_url.map(|url| url.trim().to_owned());
        let config =
            Config { issuer, client_id, client_secret_file, roles_file, scopes, session: session_length, ca_file, jwks_url };
        SingleSignOn::new(config).map(Some).map_err(|why| format!("single sign-on: {why}"))
    }
}
