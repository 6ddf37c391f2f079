//! The options that say how to reach Vault's transit engine.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use cairn_admin_api::RewrapMasterKeys;
use cairn_config::value::boolean;
use cairn_http::{Origin, Server};
use clap::{ArgAction, Args};
use http::{HeaderValue, Uri};

use super::vault::{Login, Vault};

const VAULT: &str = "Master key in Vault";

/// Vault's address, key and credentials, declared as [`crate::cli`] describes. They are global, so that they may follow a
/// subcommand of `cairn master-key-file` or `cairn backup`.
#[derive(Debug, Clone, Args)]
pub struct VaultOptions {
    /// URL of the Vault or OpenBao server that wraps the keys of the master key file
    ///
    /// A gateway needs it only to start. Also set --vault-token-file or --vault-kubernetes-role.
    #[arg(id = "vault.address", long = "vault-address", env = "CAIRN_VAULT_ADDRESS", value_name = "URL")]
    #[arg(global = true, help_heading = VAULT, hide_short_help = true)]
    pub address: Option<String>,
    /// Name of the transit key
    #[arg(id = "vault.transit_key", long = "vault-transit-key", env = "CAIRN_VAULT_TRANSIT_KEY", value_name = "NAME")]
    #[arg(default_value = "cairn", value_parser = parse_name, global = true, help_heading = VAULT, hide_short_help = true)]
    transit_key: String,
    /// Path at which the transit engine is mounted
    #[arg(id = "vault.transit_mount", long = "vault-transit-mount", env = "CAIRN_VAULT_TRANSIT_MOUNT", value_name = "PATH")]
    #[arg(default_value = "transit", value_parser = parse_path, global = true, help_heading = VAULT, hide_short_help = true)]
    transit_mount: String,
    /// File with a Vault token, readable only by its owner. It is read again for each attempt
    #[arg(id = "vault.token_file", long = "vault-token-file", env = "CAIRN_VAULT_TOKEN_FILE", value_name = "FILE")]
    #[arg(global = true, help_heading = VAULT, hide_short_help = true)]
    token_file: Option<PathBuf>,
    /// Role of Vault's Kubernetes auth method to log in with, instead of a token
    #[arg(id = "vault.kubernetes_role", long = "vault-kubernetes-role", env = "CAIRN_VAULT_KUBERNETES_ROLE")]
    #[arg(value_name = "NAME", value_parser = parse_name, global = true, help_heading = VAULT, hide_short_help = true)]
    kubernetes_role: Option<String>,
    /// Path at which the Kubernetes auth method is mounted, below auth/
    #[arg(id = "vault.kubernetes_mount", long = "vault-kubernetes-mount", env = "CAIRN_VAULT_KUBERNETES_MOUNT")]
    #[arg(value_name = "PATH", default_value = "kubernetes", value_parser = parse_path)]
    #[arg(global = true, help_heading = VAULT, hide_short_help = true)]
    kubernetes_mount: String,
    /// File with the service account token that the gateway logs in with
    #[arg(id = "vault.kubernetes_jwt_file", long = "vault-kubernetes-jwt-file", env = "CAIRN_VAULT_KUBERNETES_JWT_FILE")]
    #[arg(value_name = "FILE", default_value = "/var/run/secrets/kubernetes.io/serviceaccount/token")]
    #[arg(global = true, help_heading = VAULT, hide_short_help = true)]
    kubernetes_jwt_file: PathBuf,
    /// CA certificate (PEM) that verifies Vault's server, instead of the system's CAs
    #[arg(id = "vault.ca", long = "vault-ca", env = "CAIRN_VAULT_CA", value_name = "FILE")]
    #[arg(global = true, help_heading = VAULT, hide_short_help = true)]
    ca: Option<PathBuf>,
    /// Vault namespace of the transit engine and the auth method
    #[arg(id = "vault.namespace", long = "vault-namespace", env = "CAIRN_VAULT_NAMESPACE", value_name = "PATH")]
    #[arg(value_parser = parse_path, global = true, help_heading = VAULT, hide_short_help = true)]
    namespace: Option<String>,
    /// Accept an http:// address that is not on loopback. The master key then crosses the network unencrypted
    #[arg(id = "vault.allow_without_tls", long = "vault-allow-without-tls", env = "CAIRN_VAULT_ALLOW_WITHOUT_TLS")]
    #[arg(value_name = "BOOL", default_value_t = false, action = ArgAction::Set, value_parser = boolean)]
    #[arg(global = true, help_heading = VAULT, hide_short_help = true)]
    allow_without_tls: bool,
}

/// Options of a gateway that have no effect without another one.
pub const REQUIREMENTS: [(&str, &str); 9] = [
    ("vault.address", "master_key_file"),
    ("vault.transit_key", "vault.address"),
    ("vault.transit_mount", "vault.address"),
    ("vault.token_file", "vault.address"),
    ("vault.kubernetes_role", "vault.address"),
    ("vault.ca", "vault.address"),
    ("vault.namespace", "vault.address"),
    ("vault.kubernetes_mount", "vault.kubernetes_role"),
    ("vault.kubernetes_jwt_file", "vault.kubernetes_role"),
];

impl VaultOptions {
    /// Validates the options, and returns a client if an address is set. Contacts no server.
    pub fn client(&self) -> Result<Option<Vault>, String> {
        let client = self.address.as_deref().map(|address| self.client_of(address.trim()));
        client.transpose().map_err(|reason| format!("invalid settings for Vault: {reason}"))
    }

    /// A client with the request's settings in the place of the gateway's.
    pub(super) fn client_for(&self, request: RewrapMasterKeys) -> Result<Vault, String> {
        let mut options = self.clone();
        if request.vault_address.is_some() {
            if request.token.is_none() {
                return Err("another Vault needs a token, because it must not get the gateway's credentials".to_owned());
            }
            options.address = request.vault_address;
            options.ca = request.ca.map(PathBuf::from);
            options.namespace = None;
        } else if request.ca.is_some() {
            return Err("a CA certificate needs the address of another Vault".to_owned());
        }
        let parsed = |name: &str, value: Option<String>, parse: fn(&str) -> Result<String, &'static str>| {
            value.as_deref().map(parse).transpose().map_err(|reason| format!("invalid {name}: {reason}"))
        };
        options.namespace = parsed("namespace", request.namespace, parse_path)?.or(options.namespace);
        options.transit_mount = parsed("transit mount", request.transit_mount, parse_path)?.unwrap_or(options.transit_mount);
        options.transit_key = parsed("transit key", request.transit_key, parse_name)?.unwrap_or(options.transit_key);
        let mut vault = options.client()?.ok_or(super::file::NO_VAULT)?;
        if let Some(token) = request.token {
            vault.login = Login::Given(token.0.into());
        }
        Ok(vault)
    }

    fn client_of(&self, address: &str) -> Result<Vault, String> {
        let origin = parse_origin(address)
            .map_err(|reason| format!("vault.address must be a URL such as https://vault.example.org:8200, but {reason}"))?;
        let is_loopback = origin.host == "localhost" || origin.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        if !(origin.is_https || is_loopback || self.allow_without_tls) {
            return Err("with http://, the master key would cross the network unencrypted. Use https://, or set \
                        vault.allow_without_tls"
                .to_owned());
        }
        if self.ca.is_some() && !origin.is_https {
            return Err("vault.ca needs an https:// address".to_owned());
        }
        let tls = if origin.is_https {
            let config = cairn_config::tls::client_config(self.ca.as_deref(), None);
            Some(config.map_err(|error| format!("the CA certificate {error}"))?)
        } else {
            None
        };
        let login = match (self.token_file.clone(), self.kubernetes_role.clone()) {
            (Some(file), None) => Login::Token(file),
            (None, Some(role)) => {
                let mount = self.kubernetes_mount.strip_prefix("auth/").unwrap_or(&self.kubernetes_mount);
                Login::Kubernetes { mount: mount.to_owned(), role, jwt_file: self.kubernetes_jwt_file.clone() }
            }
            _ => {
                return Err("set exactly one of vault.token_file (--vault-token-file) and vault.kubernetes_role \
                            (--vault-kubernetes-role)"
                    .to_owned());
            }
        };
        let namespace = self.namespace.as_deref().map(|name| HeaderValue::from_bytes(name.as_bytes()));
        let namespace = namespace.transpose().map_err(|error| error.to_string())?;
        Ok(Vault {
            address: address.trim_end_matches('/').to_owned(),
            client: cairn_http::Client::new(Server::tcp(&origin, tls.map(Arc::new)), Vault::LIMITS),
            namespace,
            mount: self.transit_mount.clone(),
            key: self.transit_key.clone(),
            login,
        })
    }
}

/// The error does not repeat the address, which may hold a password.
fn parse_origin(address: &str) -> Result<Origin, String> {
    let uri: Uri = address.parse().map_err(|_| "it is not a URL")?;
    let origin = Origin::of(&uri).map_err(|error| error.to_string())?;
    if uri.path() != "/" || uri.query().is_some() || address.contains('#') {
        return Err("it has a path".to_owned());
    }
    Ok(origin)
}

/// A name becomes part of a request's path, so it must not be able to select another endpoint.
fn parse_name(text: &str) -> Result<String, &'static str> {
    let name = text.trim();
    let is_valid = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if !is_valid || name.trim_matches('.').is_empty() {
        return Err("expected a name of letters, digits, '-', '_' and '.'");
    }
    Ok(name.to_owned())
}

/// Parses a path of names. Outer slashes are removed, because Vault's own listings end a path with a slash.
fn parse_path(text: &str) -> Result<String, &'static str> {
    let names: Result<Vec<String>, _> = text.trim().trim_matches('/').split('/').map(parse_name).collect();
    Ok(names?.join("/"))
}
