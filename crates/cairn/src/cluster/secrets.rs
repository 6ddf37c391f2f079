//! The cluster's passwords, keys and certificates. Each is a file in `secrets`, which is generated once and then kept.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_config::file::values;
use cairn_disk::Environment;
use cairn_store::administration::Credentials;
use rcgen::{ExtendedKeyUsagePurpose, Issuer, KeyPair};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use super::layout::{ClusterFile, Host};
use super::output::Output;
use super::rotation::{Rotation, secret_name};
use super::state::InstalledCluster;
use crate::certificates::{Template, failed};
use crate::doctor::certificate::validity;
use crate::root_key;

const YEAR: Duration = Duration::from_secs(365 * 86_400);
/// The lifetime of the CA, and of the certificates that the hosts use with each other. It is long because their expiry would stop
/// every zone on the same day, and not all programs reload them.
const CA_LIFETIME: Duration = YEAR.saturating_mul(50);
/// Apple's TLS rejects a server certificate that lasts more than 825 days.
const S3_LIFETIME: Duration = Duration::from_hours(820 * 24);
const RENEW_BEFORE: Duration = YEAR;
const PASSWORDS: [&str; 5] = ["cairn", "postgres", "replicator", "rewinder", "patroni"];

/// The secrets by file name.
pub struct Secrets {
    pub files: BTreeMap<String, String>,
    pub root_key: Credentials,
    pub rotation: Rotation,
}

/// What a certificate is for.
#[derive(Clone, Copy)]
enum Purpose {
    /// The connections between hosts, in both directions.
    Host,
    S3,
}

struct Loader<'a> {
    output: &'a Output,
    files: BTreeMap<String, String>,
    /// Whether hosts may already be using the secrets that are loaded next. A missing secret is then an error, because a newly
    /// generated one would lock the hosts out or lose the data.
    is_in_use: bool,
    now: Duration,
    rotation: Rotation,
}

impl Secrets {
    /// Reads the secrets and generates the missing ones. An administrator may supply keys and passwords before the first run.
    pub fn load(
        output: &Output,
        layout: &ClusterFile,
        previous: Option<&InstalledCluster>,
        rotation: Rotation,
        environment: &Environment,
    ) -> Result<Self, String> {
        let is_in_use = previous.is_some();
        if !is_in_use && output.secret("cluster-id")?.is_some() {
            let directory = output.directory.display();
            return Err(format!(
                "{directory}/state.json is missing, but an earlier run wrote the secrets. Restore it from your backup. \
                 If no host is installed yet, remove cluster-id, ca.crt and ca.key from {directory}/secrets instead"
            ));
        }
        let mut loader = Loader { output, files: BTreeMap::new(), is_in_use, now: environment.clock.wall(), rotation };
        let random = |length: usize| {
            let mut bytes = vec![0; length];
            environment.random.fill(&mut bytes);
            Ok(hex::encode(bytes) + "\n")
        };
        let invalid = |name: &str, rule: &str| format!("{} must hold {rule}", output.secret_path(name).display());
        let keys = loader.keep("master-key", || match layout.restore() {
            Some(_) => Err(format!(
                "restore_from needs the master key of the store that was backed up. Copy that file to {}",
                output.secret_path("master-key").display()
            )),
            None => random(32),
        })?;
        if values(&keys).next().is_none() || !values(&keys).all(|(_, key)| crate::master_key::is_key(key)) {
            return Err(invalid("master-key", "keys of 64 hexadecimal digits or wrapped by Vault, one per line"));
        }
        loader.keep("cluster-id", || random(8))?;
        for generation in rotation.accepted() {
            loader.is_in_use = is_known(previous, generation);
            for role in PASSWORDS {
                loader.keep(&secret_name(generation, &format!("{role}-password")), || random(20))?;
            }
        }
        if layout.backup.is_some() {
            loader.is_in_use = previous.is_some_and(|previous| previous.has_backup_passphrase);
            loader.keep("backup-passphrase", || random(32))?;
        }
        loader.is_in_use = is_in_use;
        let is_plain =
            |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_+/=.".contains(&byte));
        if let Some((name, _)) = loader.files.iter().find(|(name, text)| *name != "master-key" && !is_plain(text.trim())) {
            return Err(invalid(name, "one line of letters, digits and the characters -_+/=."));
        }
        let text = loader.keep("root-credentials", || Ok(root_key::text(&Credentials::generate(&*environment.random))))?;
        let is_usable =
            |key: &Credentials| is_plain(&key.access_key_id) && is_plain(&String::from_utf8_lossy(key.secret.expose()));
        let root_key = root_key::parse(&text).filter(is_usable);
        let root_key =
            root_key.ok_or_else(|| invalid("root-credentials", "an aws_access_key_id and an aws_secret_access_key"))?;
        if layout.tls {
            loader.keep_certificates(layout, previous)?;
        }
        Ok(Self { files: loader.files, root_key, rotation })
    }

    /// The certificates of the CAs that are valid now.
    pub fn authorities(&self) -> String {
        let certificates = self.rotation.accepted().map(|generation| self.get(&secret_name(generation, "ca.crt")));
        certificates.flat_map(|pem| [pem.trim_end(), "\n"]).collect()
    }

    /// The contents of a secret that [`Self::load`] has provided.
    pub fn get(&self, name: &str) -> &str {
        self.files.get(name).map_or("", String::as_str)
    }
}

/// Whether the previous run had the secrets of this generation already.
fn is_known(previous: Option<&InstalledCluster>, generation: u16) -> bool {
    previous.is_some_and(|previous| generation <= *previous.rotation.accepted().end())
}

/// Distinguishes the generations of the CA, and of its certificates.
fn label(generation: u16) -> String {
    if generation == 1 { String::new() } else { format!(" (generation {generation})") }
}

impl Loader<'_> {
    /// Reads a secret, or generates it if it is missing and not in use. Adds it to `files` and returns its text.
    fn keep(&mut self, name: &str, generate: impl FnOnce() -> Result<String, String>) -> Result<String, String> {
        let text = match self.output.secret(name)? {
            Some(text) => text,
            None if self.is_in_use => {
                let path = self.output.secret_path(name);
                return Err(format!(
                    "{} is missing. Restore it from your backup: a new one would not fit the hosts or their data",
                    path.display()
                ));
            }
            None => generate()?,
        };
        self.files.insert(name.to_owned(), text.clone());
        Ok(text)
    }

    /// Provides the CA of each accepted generation, and each host's certificates from the CA that is in use.
    fn keep_certificates(&mut self, layout: &ClusterFile, previous: Option<&InstalledCluster>) -> Result<(), String> {
        let rotation = self.rotation;
        for generation in rotation.accepted().filter(|generation| *generation != rotation.used()) {
            self.is_in_use = is_known(previous, generation);
            // This CA issues nothing in this step. The call only adds its key and certificate to `files`.
            self.authority(generation)?;
        }
        self.is_in_use = previous.is_some();
        let issuer = self.authority(rotation.used())?;
        for host in &layout.hosts {
            let own = vec![host.address.to_string(), host.name.clone()];
            let wildcards = layout.domains().map(|domain| format!("*.{domain}"));
            let public = own.iter().chain(&layout.endpoints).cloned().chain(wildcards).collect();
            self.certify(Purpose::Host, host, own, &issuer)?;
            self.certify(Purpose::S3, host, public, &issuer)?;
        }
        Ok(())
    }

    /// Reads or generates the CA of a generation.
    fn authority(&mut self, generation: u16) -> Result<Issuer<'static, KeyPair>, String> {
        if generation == 1 && !self.is_in_use && self.output.secret("ca.crt")?.is_some() {
            let path = self.output.secret_path("ca.crt");
            return Err(format!("the cluster needs a CA of its own: remove {} and ca.key beside it", path.display()));
        }
        let key_name = secret_name(generation, "ca.key");
        let key = self.keep(&key_name, || KeyPair::generate().map(|key| key.serialize_pem()).map_err(failed))?;
        let key =
            KeyPair::from_pem(&key).map_err(|error| format!("{}: {error}", self.output.secret_path(&key_name).display()))?;
        let id = self.files.get("cluster-id").map_or("", |id| id.trim());
        let unit = format!("CA {id}{}", label(generation));
        let parameters = Template { unit: &unit, now: self.now, lifetime: CA_LIFETIME }.authority().map_err(failed)?;
        self.keep(&secret_name(generation, "ca.crt"), || Ok(parameters.self_signed(&key).map_err(failed)?.pem()))?;
        Ok(Issuer::new(parameters, key))
    }

    /// Keeps a certificate unless its names or its CA have changed, or it expires soon.
    fn certify(&mut self, purpose: Purpose, host: &Host, names: Vec<String>, issuer: &Issuer<'_, KeyPair>) -> Result<(), String> {
        use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        // The file starts with a comment line, `header`, and a certificate with a different header is reissued. `note` makes
        // the header differ from that of release 0.3.0, whose certificates last only ten years.
        let (prefix, note, lifetime, usages) = match purpose {
            Purpose::Host => ("host", " (between hosts)", CA_LIFETIME, vec![ServerAuth, ClientAuth]),
            Purpose::S3 => ("s3", "", S3_LIFETIME, vec![ServerAuth]),
        };
        let header = format!("# {}{note}{}\n", names.join(" "), label(self.rotation.used()));
        let file = format!("{prefix}-{}.pem", host.name);
        let is_current = |text: &String| {
            let period = CertificateDer::from_pem_slice(text.as_bytes()).ok().and_then(|certificate| validity(&certificate));
            text.starts_with(&header) && period.is_some_and(|period| period.not_after > (self.now + RENEW_BEFORE).as_secs())
        };
        let text = if let Some(text) = self.output.secret(&file)?.filter(|text| self.is_in_use && is_current(text)) {
            text
        } else {
            let key = KeyPair::generate().map_err(failed)?;
            let parameters = Template { unit: &host.zone, now: self.now, lifetime }.leaf(names, usages).map_err(failed)?;
            format!("{header}{}{}", parameters.signed_by(&key, issuer).map_err(failed)?.pem(), key.serialize_pem())
        };
        self.files.insert(file, text);
        Ok(())
    }
}
