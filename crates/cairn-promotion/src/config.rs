//! Reads the settings that the gate needs from Patroni's configuration, with Patroni's defaults and precedence.

mod document;

use std::path::{Path, PathBuf};

use cairn_catalog::postgres::{EtcdUser, key_prefix};
use serde_json::Value;

use self::document::Document;
use crate::address::{decode, split_port};
use crate::tls::{Tls, Verification};

/// The prefixes of the environment variables that Patroni deletes before it starts the hook. They are rejected, because a watcher
/// that used them would turn on a gate whose hook then fails without them.
const VARIABLES: [&str; 10] = [
    "PATRONI_CONFIGURATION",
    "PATRONI_NAME",
    "PATRONI_SCOPE",
    "PATRONI_ETCD",
    "PATRONI_SUPERUSER_",
    "PATRONI_REPLICATION_",
    "PATRONI_RESTAPI_USERNAME",
    "PATRONI_RESTAPI_PASSWORD",
    "PATRONI_RESTAPI_CAFILE",
    "PATRONI_CTL_",
];

/// The settings from Patroni's configuration. They include passwords, so this type does not derive `Debug`.
pub struct PatroniConfig {
    pub name: String,
    /// The prefix of Patroni's keys in etcd.
    pub prefix: String,
    pub etcd: EtcdConfig,
    pub data_dir: Option<PathBuf>,
    pub database: String,
    pub superuser: Role,
    pub replication: Option<Role>,
    /// `NAME:PASSWORD` for Patroni's REST API.
    pub api_user: Option<String>,
    pub api_tls: Tls,
    /// The section `postgresql`, with Patroni's Booleans. Each of its settings overrides the one in etcd.
    pub postgresql: Value,
}

pub struct EtcdConfig {
    /// URLs, with the member on this host first.
    pub endpoints: Vec<String>,
    pub tls: Option<Tls>,
    pub user: Option<EtcdUser>,
    /// The setting with which Patroni 5 verifies less of etcd's certificate. The hook and the gateways have no such setting, so
    /// the gate does not follow it.
    pub relaxation: Option<&'static str>,
}

/// A role in PostgreSQL.
pub struct Role {
    pub user: String,
    pub password: Option<String>,
    pub tls: Option<Tls>,
    pub requires_tls: bool,
}

impl PatroniConfig {
    /// Reads a file, or the YAML files of a directory.
    pub fn load(path: &Path) -> Result<Self, String> {
        let variables = std::env::vars_os().map(|(name, value)| (name.to_string_lossy().into(), value.to_string_lossy().into()));
        Self::load_with(path, &variables.collect::<Vec<_>>())
    }

    fn load_with(path: &Path, variables: &[(String, String)]) -> Result<Self, String> {
        let document = Document::read(path, true)?;
        let postgresql = Document::read(path, false)?.get("postgresql").clone();
        Self::of(&document, postgresql, variables).map_err(|error| format!("{}: {error}", path.display()))
    }

    fn of(document: &Document, postgresql: Value, variables: &[(String, String)]) -> Result<Self, String> {
        let mut etcdctl_user = None;
        for (name, value) in variables.iter().filter(|(_, value)| !value.is_empty()) {
            if VARIABLES.iter().any(|start| name.starts_with(start)) {
                return Err(format!("{name} is set, but Patroni hides it from its hooks. Move the setting into this file"));
            }
            if name == "ETCDCTL_USER" {
                etcdctl_user = Some(value.as_str());
            }
        }
        if document.has("citus") {
            return Err("the promotion gate does not support Citus. Give the catalog a Patroni cluster of its own".to_owned());
        }
        let namespace =
            if document.has("namespace") { document.text("namespace")?.unwrap_or_default() } else { "service".into() };
        let api_section = if document.has("ctl.authentication") { "ctl.authentication" } else { "restapi.authentication" };
        let api_user = document.text(&format!("{api_section}.username"))?.zip(document.text(&format!("{api_section}.password"))?);
        document.reject("ctl.keyfile_password")?;
        let has_replication = document.has("postgresql.authentication.replication.username");
        Ok(Self {
            name: document.required("name")?,
            prefix: key_prefix(&namespace, &document.required("scope")?),
            etcd: EtcdConfig::of(document, etcdctl_user)?,
            data_dir: document.path("postgresql.data_dir")?,
            database: document.text("postgresql.database")?.unwrap_or_else(|| "postgres".to_owned()),
            superuser: Role::of(document, "superuser")?,
            replication: if has_replication { Some(Role::of(document, "replication")?) } else { None },
            api_user: api_user.map(|(name, password)| format!("{name}:{password}")),
            api_tls: Tls {
                ca: document.path("ctl.cacert")?.or(document.path("restapi.cafile")?),
                identity: identity(document, "ctl.certfile", "ctl.keyfile")?,
                verification: api_verification(document),
            },
            postgresql,
        })
    }
}

/// How much of the certificate of Patroni's REST API is verified.
fn api_verification(document: &Document) -> Verification {
    if !document.is_on("ctl.insecure") {
        Verification::Full
    } else if document.has("ctl.certfile") {
        Verification::Ca
    } else {
        Verification::Nothing
    }
}

impl EtcdConfig {
    fn of(document: &Document, etcdctl_user: Option<&str>) -> Result<Self, String> {
        if !document.has("etcd3") {
            return Err("the section etcd3 is missing. The promotion gate needs etcd, with version 3 of its API".to_owned());
        }
        let mut protocol = document.text("etcd3.protocol")?.unwrap_or_else(|| "http".to_owned());
        let mut user = document.text("etcd3.username")?.zip(document.text("etcd3.password")?);
        let port = document.text("etcd3.port")?;
        let mut default_port = "2379";
        let hosts = if let Some(url) = document.text("etcd3.proxy")?.or(document.text("etcd3.url")?) {
            let (scheme, rest) = url.split_once("://").ok_or("the URL in etcd3 must start with http:// or https://")?;
            let authority = rest.split('/').next().unwrap_or_default();
            let (credentials, host) = authority.rsplit_once('@').unwrap_or(("", authority));
            if let Some((name, password)) = credentials.split_once(':') {
                user = Some((decode(name), decode(password)));
            }
            scheme.clone_into(&mut protocol);
            vec![host.to_owned()]
        } else {
            default_port = port.as_deref().unwrap_or(default_port);
            listed_hosts(document, port.is_some())?
        };
        if !["http", "https"].contains(&protocol.as_str()) {
            return Err("the protocol in etcd3 must be http or https".to_owned());
        }
        let endpoints = endpoint_urls(document, &protocol, &hosts, default_port)?;
        if user.is_none()
            && let Some(text) = etcdctl_user
        {
            let (name, password) = text.split_once(':').ok_or("ETCDCTL_USER must have the form NAME:PASSWORD")?;
            user = Some((name.to_owned(), password.to_owned()));
        }
        let identity = identity(document, "etcd3.cert", "etcd3.key")?;
        let tls = Tls { ca: document.path("etcd3.cacert")?, identity, verification: Verification::Full };
        Ok(Self {
            endpoints,
            tls: (protocol == "https").then_some(tls),
            user: user.map(|(name, password)| EtcdUser { name, password }),
            relaxation: relaxation(document),
        })
    }
}

fn relaxation(document: &Document) -> Option<&'static str> {
    let defaults = [("etcd3.verify", true), ("etcd3.verify_hostname", true), ("etcd3.hostname_checks_common_name", false)];
    defaults.into_iter().find(|(key, default)| document.has(key) && document.is_on(key) != *default).map(|(key, _)| key)
}

/// The member on this host comes first. A lost member at the start of the list would delay each promotion by a timeout.
fn endpoint_urls(document: &Document, protocol: &str, hosts: &[String], default_port: &str) -> Result<Vec<String>, String> {
    let mut addresses = hosts.iter().map(|host| host_and_port(host, default_port)).collect::<Result<Vec<_>, _>>()?;
    let own_address = document.text("postgresql.connect_address")?.unwrap_or_default();
    let (own_host, _) = split_port(&own_address);
    addresses.sort_by_key(|(host, _)| *host != own_host);
    let url = |(host, port): (&str, u16)| {
        if host.contains(':') { format!("{protocol}://[{host}]:{port}") } else { format!("{protocol}://{host}:{port}") }
    };
    Ok(addresses.into_iter().map(url).collect())
}

/// The members in `etcd3.hosts`, or else the one in `etcd3.host`.
fn listed_hosts(document: &Document, has_port_key: bool) -> Result<Vec<String>, String> {
    let hosts = document.list("etcd3.hosts")?;
    let single = document.text("etcd3.host")?;
    if !hosts.is_empty() {
        return Ok(hosts);
    }
    let single = single.ok_or("etcd3.hosts is missing. List etcd's members there: the gate does not look up SRV records")?;
    // The key `port` takes precedence over a port in `host`, so drop the latter. The brackets keep an IPv6 address intact.
    Ok(vec![if has_port_key { format!("[{}]", split_port(&single).0) } else { single }])
}

fn host_and_port<'a>(authority: &'a str, default_port: &str) -> Result<(&'a str, u16), String> {
    let (host, port) = split_port(authority);
    let port = if port.is_empty() { default_port } else { port };
    let is_host = !host.is_empty() && !host.contains(['/', '@', ' ']);
    match port.parse::<u16>() {
        Ok(port) if is_host => Ok((host, port)),
        _ => Err("each host in etcd3 must have the form HOST or HOST:PORT".to_owned()),
    }
}

impl Role {
    fn of(document: &Document, purpose: &str) -> Result<Self, String> {
        let key = |name: &str| format!("postgresql.authentication.{purpose}.{name}");
        for name in ["sslpassword", "sslcrl", "sslcrldir"] {
            document.reject(&key(name))?;
        }
        for name in ["gssencmode", "channel_binding"] {
            if document.text(&key(name))?.as_deref() == Some("require") {
                document.reject(&key(name))?;
            }
        }
        let mode = document.text(&key("sslmode"))?.unwrap_or_else(|| "prefer".to_owned());
        let ca = document.path(&key("sslrootcert"))?;
        let verification = match (mode.as_str(), &ca) {
            ("disable" | "allow" | "prefer" | "require", None) => Verification::Nothing,
            ("verify-ca" | "verify-full", None) => return Err(format!("{mode} needs {}", key("sslrootcert"))),
            ("disable" | "allow" | "prefer" | "require" | "verify-ca", Some(_)) => Verification::Ca,
            ("verify-full", Some(_)) => Verification::Full,
            _ => return Err(format!("{} must be disable, allow, prefer, require, verify-ca or verify-full", key("sslmode"))),
        };
        let identity = identity(document, &key("sslcert"), &key("sslkey"))?;
        let tls = match ca {
            Some(ca) if ca == Path::new("system") => Tls { ca: None, identity, verification: Verification::Full },
            ca => Tls { ca, identity, verification },
        };
        Ok(Self {
            user: document.required(&key("username"))?,
            password: document.text(&key("password"))?,
            tls: (mode != "disable").then_some(tls),
            requires_tls: mode == "require" || mode.starts_with("verify"),
        })
    }
}

/// A client certificate and its key. Without a file of its own, the key is in the certificate's file.
fn identity(document: &Document, certificate: &str, key: &str) -> Result<Option<(PathBuf, PathBuf)>, String> {
    let key = document.path(key)?;
    Ok(document.path(certificate)?.map(|certificate| (certificate.clone(), key.unwrap_or(certificate))))
}

#[cfg(test)]
mod tests;
