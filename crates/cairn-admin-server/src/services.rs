//! The open store: its catalog databases, and the services that span them.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::AdminCatalog;
use cairn_disk::Random;
use cairn_store::Store;
use cairn_store::administration::Credentials;
use cairn_store::api::{ObjectOwnership, ObjectStore};
use cairn_store::directory::Directory;

use crate::{ApiResult, Backend, Endpoints, KeyVault};

/// How long a stopping gateway tries to write its last server access logs.
const LAST_LOGS_TIMEOUT: Duration = Duration::from_secs(10);

/// Handles to one open catalog database and the store on it.
pub struct Database {
    /// Objects, accounts and keys.
    pub store: Arc<Store>,
    /// The database's catalog.
    pub catalog: AdminCatalog,
    /// The audits of this database.
    pub audits: Arc<cairn_maintenance::audit::Audits>,
    /// The storage engines.
    pub backend: Backend,
}

impl Database {
    /// Whether this database accepts writes.
    pub(crate) fn is_ready(&self) -> bool {
        self.store.is_ready() && self.backend.has_two_zones()
    }
}

/// What a gateway runs once its store is open.
pub struct Services {
    /// Database 0, which also holds the tenants, the keys and the store's settings.
    pub first: Database,
    /// The other databases of a sharded catalog, in the order of their numbers (ADR 16).
    pub additional: Vec<Database>,
    /// The source of new credentials.
    pub random: Arc<dyn Random>,
    /// The store as S3 clients see it, across all databases.
    pub objects: Arc<dyn ObjectStore>,
    /// The stores of all databases.
    pub stores: cairn_store::Databases,
    /// The remotes and imports of all databases.
    pub imports: Arc<cairn_remote::Imports>,
    /// The usage history and the limits of all databases.
    pub metering: Arc<cairn_store::metering::Metering>,
    /// The bucket history of all databases.
    pub history: Arc<cairn_store::history::History>,
    /// The server access logs that this gateway writes.
    pub server_logs: Arc<cairn_s3::server_log::ServerLogs>,
    /// The rules for tenants, keys, people and the trash.
    pub directory: Arc<Directory>,
    /// Where clients reach the S3 API.
    pub endpoints: Endpoints,
    /// The Object Ownership of new buckets.
    pub default_object_ownership: ObjectOwnership,
    /// The configured or generated root key, even if the store does not accept it.
    pub root_key: Option<Credentials>,
    /// Set if Vault wraps a master key.
    pub vault: Option<Arc<dyn KeyVault>>,
}

impl Services {
    /// The first database, then the additional ones.
    pub fn databases(&self) -> impl Iterator<Item = &Database> {
        std::iter::once(&self.first).chain(&self.additional)
    }

    /// Whether every PostgreSQL database has a verified primary. Always true in embedded mode.
    pub fn has_primaries(&self) -> bool {
        self.databases().all(|database| database.backend.has_primary())
    }

    /// A sentence for each part of a bucket's policy that does not have the effect that its text suggests.
    pub async fn policy_warnings(&self, bucket: &cairn_store::api::Bucket) -> ApiResult<Vec<String>> {
        let mut warnings = self.first.store.entities_of(bucket.tenant).principal_warnings(&bucket.config).await?;
        let facts = cairn_s3::auth::authorizer::bucket_facts(bucket, cairn_store::api::PublicAccessBlock::NONE);
        if self.endpoints.sees_only_proxies
            && let Ok(Some(policy)) = facts.policy()
        {
            warnings.extend(policy.source_ip_warning());
        }
        Ok(warnings)
    }

    /// Stops the stores. Call it once no request runs. The server access logs are flushed first, because writing them needs a
    /// running store. The history closes last, because it records deletions, and a job may delete until its store has stopped.
    pub async fn stop(&self, at_most: Duration) {
        self.history.begin_shutdown();
        self.server_logs.flush(LAST_LOGS_TIMEOUT).await;
        self.stores.stop(at_most).await;
        self.history.close().await;
    }
}
