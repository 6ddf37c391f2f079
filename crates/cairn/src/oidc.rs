//! The options that name the OpenID Connect issuers whose tokens can assume roles.

use std::path::PathBuf;
use std::sync::Arc;

use cairn_s3::sts::{Issuer, IssuerConfig};
use clap::Args;

const WORKLOAD_IDENTITY: &str = "Workload identity";

/// The audience that tokens must have unless another is configured.
pub const DEFAULT_AUDIENCE: &str = "cairn";

/// The issuers of workload identity, declared as [`crate::cli`] describes.
#[derive(Debug, Clone, Args)]
pub struct OidcOptions {
    /// OpenID Connect issuer whose tokens can assume roles, exactly as in their "iss" claim
    ///
    /// The gateway finds the issuer's keys by discovery. List further issuers as `[[oidc_issuers]]` in the configuration file.
    #[arg(id = "oidc.issuer", long = "oidc-issuer", env = "CAIRN_OIDC_ISSUER", value_name = "URL", help_heading = WORKLOAD_IDENTITY)]
    #[arg(hide_short_help = true)]
    pub issuer: Option<String>,
    /// Value that the tokens' "aud" claim must have
    #[arg(id = "oidc.audience", long = "oidc-audience", env = "CAIRN_OIDC_AUDIENCE", value_name = "TEXT")]
    #[arg(default_value = DEFAULT_AUDIENCE, help_heading = WORKLOAD_IDENTITY, hide_short_help = true)]
    pub audience: String,
    /// CA certificate (PEM) that verifies the issuer's server, instead of the system's CAs
    #[arg(id = "oidc.ca_file", long = "oidc-ca-file", env = "CAIRN_OIDC_CA_FILE", value_name = "FILE")]
    #[arg(help_heading = WORKLOAD_IDENTITY, hide_short_help = true)]
    pub ca_file: Option<PathBuf>,
    /// Bearer token that the gateway sends when it fetches the issuer's keys, as a Kubernetes API server requires
    #[arg(id = "oidc.token_file", long = "oidc-token-file", env = "CAIRN_OIDC_TOKEN_FILE", value_name = "FILE")]
    #[arg(help_heading = WORKLOAD_IDENTITY, hide_short_help = true)]
    pub token_file: Option<PathBuf>,
    /// URL of the issuer's key set, instead of discovery
    #[arg(id = "oidc.jwks_url", long = "oidc-jwks-url", env = "CAIRN_OIDC_JWKS_URL", value_name = "URL")]
    #[arg(help_heading = WORKLOAD_IDENTITY, hide_short_help = true)]
    pub jwks_url: Option<String>,
    /// File with the issuer's key set, instead of discovery. Changes take effect within 5 minutes
    #[arg(id = "oidc.jwks_file", long = "oidc-jwks-file", env = "CAIRN_OIDC_JWKS_FILE", value_name = "FILE")]
    #[arg(help_heading = WORKLOAD_IDENTITY, hide_short_help = true)]
    pub jwks_file: Option<PathBuf>,
    /// The `[[oidc_issuers]]` of the configuration file.
    #[arg(skip)]
    pub file_issuers: Vec<IssuerConfig>,
}

/// Options that have no effect without an issuer.
pub const REQUIREMENTS: [(&str, &str); 5] = [
    ("oidc.audience", "oidc.issuer"),
    ("oidc.ca_file", "oidc.issuer"),
    ("oidc.token_file", "oidc.issuer"),
    ("oidc.jwks_url", "oidc.issuer"),
    ("oidc.jwks_file", "oidc.issuer"),
];

impl OidcOptions {
    /// Validates every issuer's settings and files, without contacting it.
    pub fn issuers(&self) -> Result<Vec<Arc<Issuer>>, String> {
        let Self { issuer, audience, ca_file, token_file, jwks_url, jwks_file, file_issuers } = self.clone();
        let first = issuer.map(|issuer| IssuerConfig { issuer, audience, ca_file, token_file, jwks_url, jwks_file });
        let mut issuers: Vec<Arc<Issuer>> = Vec::new();
        for mut config in first.into_iter().chain(file_issuers) {
            for text in [&mut config.issuer, &mut config.audience].into_iter().chain(&mut config.jwks_url) {
                *text = text.trim().to_owned();
            }
            // The position identifies the issuer in errors, because a URL may hold a password.
            let failed = |why: &str| format!("OpenID Connect issuer {}: {why}", issuers.len() + 1);
            if issuers.iter().any(|other| other.name() == config.issuer) {
                return Err(failed("it is configured twice"));
            }
            let issuer = Issuer::new(&config).map_err(|why| failed(&why))?;
            issuers.push(Arc::new(issuer));
        }
        Ok(issuers)
    }
}
