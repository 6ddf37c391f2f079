//! The gateway's state, as the admin server sees it.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use cairn_admin_api::{ConsoleLink, Quorum};
use cairn_catalog::postgres::PostgresSettings;
use cairn_s3::S3Service;
use cairn_types::ZoneName;
use futures::future::BoxFuture;

use crate::backups::{self, Backups};
use crate::trace::Tracer;
use crate::{ApiError, ApiResult, LoadTarget, Services, TokenSource, admission, caller, locks, migration};

/// Issues the console's sign-in links.
pub trait LinkIssuer: Send + Sync {
    /// Issues a link that is valid only as long as its holder's credential. `tenant` confines a store administrator's link to
    /// that tenant.
    fn issue(&self, holder: caller::LinkHolder, tenant: Option<String>) -> BoxFuture<'_, Result<ConsoleLink, String>>;
}

/// Describes what would keep the store from surviving the loss of a zone, although all its servers work.
pub type WeakPointCheck = Box<dyn Fn() -> BoxFuture<'static, cairn_admin_api::WeakPoints> + Send + Sync>;

/// What a gateway knows before its store is open.
pub struct AdminConfig {
    /// The data directory.
    pub data: PathBuf,
    /// Each zone's name and location, in index order.
    pub zone_locations: Vec<(ZoneName, String)>,
    /// The addresses of each zone's SeaweedFS masters, in the same order.
    pub masters: Vec<Vec<String>>,
    /// The settings of each PostgreSQL database. An embedded store has none.
    pub catalog_settings: Vec<PostgresSettings>,
    /// The OpenID Connect issuers that roles may name.
    pub oidc_issuers: Vec<String>,
    /// The tokens of the network listener.
    pub tokens: Option<TokenSource>,
    /// Whether the readiness check fails until [`Admin::created_buckets`].
    pub has_manifests: bool,
    /// Whether the gateway only tests a copy of a catalog, and so starts no backup by itself.
    pub is_test: bool,
    /// The schedule of backups in the configuration.
    pub backup: Option<crate::DeclaredBackup>,
    /// Reads the configuration of a migration's target.
    pub load_target: LoadTarget,
    /// Checks the disks, or the replication and the placement.
    pub weak_points: WeakPointCheck,
    /// Describes a fault of the process's log.
    pub log_check: fn() -> Option<String>,
    /// Describes each of the gateway's certificates that expires soon.
    pub certificate_check: Box<dyn Fn() -> Vec<String> + Send + Sync>,
}

/// What exists only once the store is open. The S3 service and the console hold the [`Admin`], so these references are weak.
pub(crate) struct Opened {
    services: Services,
    /// Explains its access decisions.
    pub s3: Weak<cairn_s3::http::shared::Shared>,
    pub console: Option<Weak<dyn LinkIssuer>>,
    pub tracer: Arc<Tracer>,
}

/// The gateway's state, as the admin server sees it.
pub struct Admin {
    pub(crate) config: AdminConfig,
    opened: OnceLock<Opened>,
    pub(crate) stopping: AtomicBool,
    /// Set while the starting gateway creates the buckets of its manifests.
    pub(crate) is_creating_buckets: AtomicBool,
    /// Why the starting gateway is waiting for Vault, while it is.
    vault_wait: parking_lot::Mutex<Option<String>>,
    /// The most recent migration since the gateway started.
    pub(crate) migration: parking_lot::Mutex<Option<Arc<migration::Migration>>>,
    pub(crate) backups: Backups,
    /// Warnings about what the gateway's manifests declare but the gateway has not created.
    pub(crate) manifest_findings: parking_lot::Mutex<Vec<String>>,
    /// The last count of the catalog's servers, and when it ended.
    pub(crate) last_count: tokio::sync::Mutex<Option<(tokio::time::Instant, Vec<Quorum>)>>,
    pub(crate) locks: locks::Locks,
    pub(crate) admission: admission::Admission,
}

impl Admin {
    /// Creates the state of a gateway that is starting.
    pub fn new(config: AdminConfig) -> Arc<Self> {
        Arc::new(Self {
            is_creating_buckets: AtomicBool::new(config.has_manifests),
            config,
            opened: OnceLock::new(),
            stopping: AtomicBool::new(false),
            vault_wait: parking_lot::Mutex::default(),
            migration: parking_lot::Mutex::default(),
            backups: Backups::default(),
            manifest_findings: parking_lot::Mutex::default(),
            last_count: tokio::sync::Mutex::default(),
            locks: locks::Locks::default(),
            admission: admission::Admission::default(),
        })
    }

    /// A gateway whose store never opens, for tests of the listeners.
    pub fn unopened() -> Arc<Self> {
        Self::new(AdminConfig {
            data: PathBuf::new(),
            zone_locations: Vec::new(),
            masters: Vec::new(),
            catalog_settings: Vec::new(),
            oidc_issuers: Vec::new(),
            tokens: None,
            has_manifests: false,
            is_test: false,
            backup: None,
            load_target: |_| Err("this gateway has no store".to_owned()),
            weak_points: Box::new(|| Box::pin(std::future::pending())),
            log_check: || None,
            certificate_check: Box::new(Vec::new),
        })
    }

    /// Records why the gateway is waiting for Vault, or that it no longer is.
    pub fn set_vault_wait(&self, reason: Option<String>) {
        *self.vault_wait.lock() = reason;
    }

    /// Whether the gateway cannot start until Vault unwraps its master keys.
    pub fn is_waiting_for_vault(&self) -> bool {
        self.vault_wait.lock().is_some()
    }

    /// Whether Vault still unwraps the master keys, if it wraps any. Does no I/O.
    pub fn vault_check(&self) -> Option<cairn_admin_api::VaultCheck> {
        self.services().ok()?.vault.as_ref().map(|vault| vault.last_check())
    }

    /// Why the store is not open yet.
    pub(crate) fn starting(&self) -> String {
        match &*self.vault_wait.lock() {
            Some(reason) => format!("the gateway is waiting for Vault: {reason}"),
            None => "the gateway is starting and has not opened the catalog yet".to_owned(),
        }
    }

    /// Records that the store is open, and starts the jobs that delete tenants, schedule backups and relay traces. `name` is the
    /// gateway's name in traces.
    pub fn open(
        self: &Arc<Self>,
        services: Services,
        s3: &S3Service,
        console: Option<Weak<dyn LinkIssuer>>,
        name: String,
    ) -> &Services {
        let tracer = Tracer::start(&services, name);
        let services = &self.opened.get_or_init(|| Opened { services, s3: s3.downgrade(), console, tracer }).services;
        services.directory.start(Arc::<Self>::downgrade(self));
        services.first.store.jobs().start(backups::schedule::job(Arc::downgrade(self)));
        services
    }

    /// Records that the gateway has tried to create the buckets of its manifests.
    pub fn created_buckets(&self) {
        self.is_creating_buckets.store(false, Ordering::Relaxed);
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
        Ok(&self.opened()?.services)
    }

    pub(crate) fn opened(&self) -> ApiResult<&Opened> {
        self.opened.get().ok_or_else(|| ApiError::unavailable(self.starting()))
    }
}
