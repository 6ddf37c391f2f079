//! The gateway's state, as the admin server sees it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use cairn_admin_api::ConsoleLink;
use cairn_catalog::postgres::PostgresSettings;
use cairn_types::ZoneName;
use futures::future::BoxFuture;

use crate::{
    ApiError, ApiResult, Backups, KeyVault, LoadTarget, Services, TokenSource, admission, caller, locks, migration, trace,
};

/// Issues the console's sign-in links.
pub trait LinkIssuer: Send + Sync {
    /// Issues a link that is valid only as long as its holder's credential. `tenant` confines a store administrator's link to
    /// that tenant.
    fn issue(&self, holder: caller::LinkHolder, tenant: Option<String>) -> BoxFuture<'_, Result<ConsoleLink, String>>;
}

/// Describes what would keep the store from surviving the loss of a zone, although all its servers work.
pub type WeakPointCheck = Box<dyn Fn() -> BoxFuture<'static, cairn_admin_api::WeakPoints> + Send + Sync>;

/// The gateway's state, as the admin server sees it.
pub struct Admin {
    /// Each zone's name and location, in index order.
    pub(crate) zone_locations: Vec<(ZoneName, String)>,
    /// The addresses of each zone's SeaweedFS masters, in the same order.
    pub(crate) masters: OnceLock<Vec<Vec<String>>>,
    /// The settings of each PostgreSQL database, which are known before the store is open. An embedded store has none.
    pub(crate) catalog_settings: OnceLock<Vec<PostgresSettings>>,
    pub(crate) services: OnceLock<Services>,
    /// The S3 service, which explains its access decisions. The reference is weak, because the service holds this `Admin` for its
    /// health checks.
    pub(crate) s3: OnceLock<std::sync::Weak<cairn_s3::http::shared::Shared>>,
    pub(crate) stopping: AtomicBool,
    /// Set while the starting gateway creates the buckets of its manifests.
    pub(crate) is_creating_buckets: AtomicBool,
    /// Why the starting gateway is waiting for Vault, while it is.
    pub(crate) vault_wait: parking_lot::Mutex<Option<String>>,
    /// Set if Vault wraps a master key.
    pub(crate) vault: OnceLock<Arc<dyn KeyVault>>,
    /// The most recent migration since the gateway started.
    pub(crate) migration: parking_lot::Mutex<Option<Arc<migration::Migration>>>,
    pub(crate) load_target: LoadTarget,
    /// The backups of an embedded store.
    pub backups: Backups,
    /// The OpenID Connect issuers that roles may name.
    pub(crate) oidc_issuers: OnceLock<Vec<String>>,
    /// Set if the gateway serves the console.
    pub(crate) console: OnceLock<std::sync::Weak<dyn LinkIssuer>>,
    /// The tokens of the network listener.
    pub(crate) tokens: OnceLock<TokenSource>,
    pub(crate) weak_points: OnceLock<WeakPointCheck>,
    pub(crate) root_key: OnceLock<cairn_store::administration::Credentials>,
    pub(crate) tracer: OnceLock<Arc<trace::Tracer>>,
    pub(crate) log_check: OnceLock<fn() -> Option<String>>,
    /// Warnings about what the gateway's manifests declare but the gateway has not created.
    pub(crate) manifest_findings: parking_lot::Mutex<Vec<String>>,
    pub(crate) locks: locks::Locks,
    pub(crate) admission: admission::Admission,
}

impl Admin {
    /// Creates the state of a gateway that is starting.
    pub fn new(zone_locations: impl IntoIterator<Item = (ZoneName, String)>, load_target: LoadTarget) -> Arc<Self> {
        Arc::new(Self {
            zone_locations: zone_locations.into_iter().collect(),
            masters: OnceLock::new(),
            catalog_settings: OnceLock::new(),
            services: OnceLock::new(),
            s3: OnceLock::new(),
            stopping: AtomicBool::new(false),
            is_creating_buckets: AtomicBool::new(false),
            vault_wait: parking_lot::Mutex::default(),
            vault: OnceLock::new(),
            migration: parking_lot::Mutex::default(),
            log_check: OnceLock::new(),
            manifest_findings: parking_lot::Mutex::default(),
            locks: locks::Locks::default(),
            admission: admission::Admission::default(),
            load_target,
            backups: Backups::default(),
            oidc_issuers: OnceLock::new(),
            console: OnceLock::new(),
            tokens: OnceLock::new(),
            weak_points: OnceLock::new(),
            root_key: OnceLock::new(),
            tracer: OnceLock::new(),
        })
    }

    /// Sets the S3 service whose decisions `access explain` reports. Only the first call has an effect.
    pub fn set_s3(&self, service: &cairn_s3::S3Service) {
        self.s3.get_or_init(|| service.downgrade());
    }

    /// Sets the addresses of each zone's masters. Only the first call has an effect.
    pub fn set_masters(&self, masters: Vec<Vec<String>>) {
        let _ = self.masters.set(masters);
    }

    /// Sets how each PostgreSQL database is reached. Only the first call has an effect.
    pub fn set_catalog_settings(&self, settings: Vec<PostgresSettings>) {
        let _ = self.catalog_settings.set(settings);
    }

    /// Sets the check of the disks, or of the replication and the placement. Only the first call has an effect.
    pub fn set_weak_points(&self, check: WeakPointCheck) {
        let _ = self.weak_points.set(check);
    }

    /// Sets the function that describes a fault of the process's log. Only the first call has an effect.
    pub fn set_log_check(&self, check: fn() -> Option<String>) {
        let _ = self.log_check.set(check);
    }

    /// Sets the OpenID Connect issuers that the gateway trusts. Only the first call has an effect.
    pub fn set_oidc_issuers(&self, issuers: Vec<String>) {
        let _ = self.oidc_issuers.set(issuers);
    }

    /// A gateway whose store never opens, for tests of the HTTP layer.
    #[cfg(test)]
    pub(crate) fn unopened() -> Arc<Self> {
        Self::new([], |_| Err("this gateway has no store".to_owned()))
    }

    /// Records why the gateway is waiting for Vault, or that it no longer is.
    pub fn set_vault_wait(&self, reason: Option<String>) {
        *self.vault_wait.lock() = reason;
    }

    /// Whether the gateway cannot start until Vault unwraps its master keys.
    pub fn is_waiting_for_vault(&self) -> bool {
        self.vault_wait.lock().is_some()
    }

    /// Sets the Vault that has unwrapped the master keys.
    pub fn set_vault(&self, vault: Arc<dyn KeyVault>) {
        let _ = self.vault.set(vault);
    }

    /// Whether Vault still unwraps the master keys, if it wraps any. Does no I/O.
    pub fn vault_check(&self) -> Option<cairn_admin_api::VaultCheck> {
        self.vault.get().map(|vault| vault.last_check())
    }

    /// Why the store is not open yet.
    pub(crate) fn starting(&self) -> String {
        match &*self.vault_wait.lock() {
            Some(reason) => format!("the gateway is waiting for Vault: {reason}"),
            None => "the gateway is starting and has not opened the catalog yet".to_owned(),
        }
    }

    /// Records that the store is open, and starts the job that deletes tenants.
    pub fn opened(self: &Arc<Self>, services: Services) -> &Services {
        let services = self.services.get_or_init(|| services);
        services.directory.start(Arc::<Self>::downgrade(self));
        services
    }

    /// Records whether the gateway is creating the buckets of its manifests, which fails the readiness check.
    pub fn set_creating_buckets(&self, is_creating: bool) {
        self.is_creating_buckets.store(is_creating, Ordering::Relaxed);
    }

    /// Replaces the warnings about what the gateway has not created from its manifests.
    pub fn set_manifest_findings(&self, findings: Vec<String>) {
        *self.manifest_findings.lock() = findings;
    }

    /// Records that the gateway is shutting down, which fails the readiness check.
    pub fn stopping(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Returns the services, or `Unavailable` while the store is being opened.
    pub fn services(&self) -> ApiResult<&Services> {
        self.services.get().ok_or_else(|| ApiError::unavailable(self.starting()))
    }
}
