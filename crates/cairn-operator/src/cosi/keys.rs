//! The access key of each BucketAccess: its creation, and its revocation when the BucketAccess is deleted.
//!
//! The gateway reveals a secret only once, but a repeated grant must return it again. The driver therefore generates the key,
//! stores it in a Secret of its own namespace, and then imports it. The Secret outlives the key by a minute or two, so
//! the Secrets list every key that may need revoking, even one that a concurrent grant imports after the revocation.
//!
//! A public access, and a key that an administrator has imported from SeaweedFS, have such a Secret too. It holds no key.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use cairn_types::records::KeyIssuer;
use cairn_types::{BucketName, sentences};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, DynamicObject, ListParams, ObjectMeta, PostParams};
use kube::runtime::{WatchStreamExt as _, watcher};
use sha2::{Digest as _, Sha256};

use super::driver::{BucketId, Driver};
use super::grpc::{Code, Status};
use super::resources::account_name;
use crate::client::watch_config;
use crate::gateway::{Credentials, GatewayError, Key, Permissions};

/// The labels of a Secret.
const DRIVER: &str = "cosi.cairn/driver";
const ACCOUNT: &str = "cosi.cairn/account";
const PUBLIC: &str = "cosi.cairn/public";
/// The annotations of a Secret.
const TENANT: &str = "cosi.cairn/tenant";
const DESCRIPTION: &str = "cosi.cairn/description";
/// The keys of a Secret's data.
const ACCESS_KEY_ID: &str = "accessKeyID";
const SECRET_ACCESS_KEY: &str = "accessSecretKey";

/// How often the driver looks for keys whose deletion the watch missed or failed to carry out.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// The time limit of a grant. It is shorter than [`SWEEP_INTERVAL`], so no grant can still import a key when a sweep deletes the
/// key's Secret.
pub const GRANT_TIMEOUT: Duration = Duration::from_secs(40);
/// How many deletions the watch handles at once.
const CONCURRENCY: usize = 16;

/// Identifies the key or the public access of one BucketAccess.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Grant {
    pub tenant: String,
    pub account: String,
    pub issuer: KeyIssuer,
    pub is_public: bool,
}

/// The issuer of the keys that `cairn admin import users` makes for an identity of SeaweedFS.
fn imported_from_seaweedfs(user: &str) -> KeyIssuer {
    KeyIssuer::Import { product: "SeaweedFS".to_owned(), source: None, user: user.to_owned() }
}

impl Grant {
    pub fn new(tenant: String, bucket: &BucketId, account: &str) -> Self {
        let issuer = KeyIssuer::Cosi { bucket: bucket.to_string(), account: account.to_owned() };
        Self { tenant, account: account.to_owned(), issuer, is_public: false }
    }

    /// The imported keys of the identity that SeaweedFS's driver has created for a BucketAccess.
    pub fn imported(tenant: String, account: &str, identity: &str) -> Self {
        Self { tenant, account: account.to_owned(), issuer: imported_from_seaweedfs(identity), is_public: false }
    }

    /// Reads the metadata that [`Self::metadata`] wrote.
    fn of_secret(secret: &ObjectMeta) -> Option<Self> {
        let annotation = |name: &str| secret.annotations.as_ref()?.get(name).cloned();
        let labels = secret.labels.as_ref()?;
        let grant = Self {
            tenant: annotation(TENANT)?,
            account: labels.get(ACCOUNT)?.clone(),
            issuer: sentences::described_issuer(&annotation(DESCRIPTION)?, None),
            is_public: labels.contains_key(PUBLIC),
        };
        let is_of_access = matches!(grant.issuer, KeyIssuer::Cosi { .. } | KeyIssuer::Import { .. });
        (is_of_access && secret.name == Some(grant.secret_name())).then_some(grant)
    }

    fn secret_name(&self) -> String {
        format!("cosi-key-{}", hex::encode(&Sha256::digest(format!("{}\n{}", self.tenant, self.issuer.description()))[..16]))
    }

    fn metadata(&self, driver: &str) -> ObjectMeta {
        let mut labels = map([(DRIVER, driver), (ACCOUNT, &self.account)]);
        if self.is_public {
            labels.insert(PUBLIC.to_owned(), "true".to_owned());
        }
        ObjectMeta {
            name: Some(self.secret_name()),
            labels: Some(labels),
            annotations: Some(map([(TENANT, &self.tenant), (DESCRIPTION, &self.issuer.description())])),
            ..ObjectMeta::default()
        }
    }
}

fn map(pairs: [(&str, &str); 2]) -> BTreeMap<String, String> {
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

impl Driver {
    /// Makes sure that the grant has exactly one key, with these permissions, and returns it.
    pub async fn provide_key(
        &self,
        grant: &Grant,
        bucket: &BucketName,
        permissions: &Permissions,
    ) -> Result<Credentials, Status> {
        let credentials = self.stored_credentials(grant).await?;
        let keys = self.gateway.keys(&grant.tenant, &grant.issuer.description()).await?;
        let (stored, others): (Vec<Key>, _) = keys.into_iter().partition(|key| key.access_key_id == credentials.access_key_id);
        // These belong to a Secret that was lost.
        for key in others {
            self.gateway.revoke_key(&key.access_key_id).await?;
        }
        match stored.first() {
            Some(key) if key.grant == Some((bucket.to_string(), permissions.clone())) => Ok(credentials),
            // Importing it again would undo an administrator's decision.
            Some(key) => Err(Code::FailedPrecondition.because(format!(
                "the key {} of this access is disabled, has expired or has other permissions. Create another BucketAccess",
                key.access_key_id
            ))),
            None => match self.gateway.import_key(&grant.tenant, bucket, permissions, grant.issuer.clone(), &credentials).await {
                // A concurrent call may have imported it.
                Ok(()) | Err(GatewayError::Exists(_)) => Ok(credentials),
                Err(GatewayError::InUse(_)) => Err(Code::FailedPrecondition.because(format!(
                    "the key {} of this access was deleted. Create another BucketAccess",
                    credentials.access_key_id
                ))),
                Err(error) => Err(error.into()),
            },
        }
    }

    /// Returns the key in the grant's Secret, and creates that Secret with a new key if it does not exist.
    async fn stored_credentials(&self, grant: &Grant) -> Result<Credentials, Status> {
        let random_text = |length: usize| {
            let mut bytes = vec![0; length / 2];
            self.random.fill(&mut bytes);
            hex::encode(bytes)
        };
        // The lengths of AWS keys, which some clients insist on.
        let id = format!("COSI{}", random_text(16).to_uppercase());
        let secret = random_text(40);
        let new = Secret {
            metadata: grant.metadata(&self.settings.name),
            string_data: Some(map([(ACCESS_KEY_ID, &id), (SECRET_ACCESS_KEY, &secret)])),
            immutable: Some(true),
            ..Secret::default()
        };
        let secrets = self.resources.secrets();
        let name = grant.secret_name();
        let stored = match secrets.create(&PostParams::default(), &new).await {
            Err(kube::Error::Api(status)) if status.is_already_exists() => secrets.get(&name).await?,
            outcome => outcome?,
        };
        let text = |field: &str| {
            let value = stored.data.as_ref().and_then(|data| String::from_utf8(data.get(field)?.0.clone()).ok());
            value.ok_or_else(|| Code::FailedPrecondition.because(format!("the driver's Secret {name} has no {field}. Delete it")))
        };
        Ok(Credentials { access_key_id: text(ACCESS_KEY_ID)?, secret_access_key: text(SECRET_ACCESS_KEY)? })
    }

    /// Creates the Secret of a grant for which the driver generates no key, unless it exists.
    pub async fn record(&self, grant: &Grant) -> Result<(), Status> {
        let new = Secret { metadata: grant.metadata(&self.settings.name), immutable: Some(true), ..Secret::default() };
        match self.resources.secrets().create(&PostParams::default(), &new).await {
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
            outcome => Ok(outcome.map(drop)?),
        }
    }

    /// Records each imported key that belongs to a BucketAccess of its tenant's namespace, so that it is revoked with that
    /// BucketAccess. The driver never revokes an imported key only because it finds no BucketAccess for it.
    async fn adopt_imported_keys(&self) -> Result<(), Status> {
        let recorded: HashSet<_> = self.grants(None).await?.into_iter().map(|grant| grant.account).collect();
        let mut accesses = self.resources.granted_accesses().await?;
        accesses.retain(|access| !recorded.contains(&access.account));
        if accesses.is_empty() {
            return Ok(());
        }
        let users = self.gateway.imported_users(imported_from_seaweedfs("ba-").description()).await?;
        for access in accesses {
            if let Some(tenants) = users.get(&access.account_id)
                && let Some(tenant) = self.tenant_of(&access.namespace).await?
                && tenants.contains(&tenant)
            {
                self.record(&Grant::imported(tenant, &access.account, &access.account_id)).await?;
                tracing::info!(namespace = access.namespace, account = access.account, "adopted an imported key");
            }
        }
        Ok(())
    }

    /// Revokes the grant's keys, or ends its public access. Succeeds if there is nothing to withdraw.
    pub async fn withdraw(&self, grant: &Grant) -> Result<(), Status> {
        if grant.is_public {
            return self.unpublish(grant).await;
        }
        let description = grant.issuer.description();
        let mut keys = self.gateway.keys(&grant.tenant, &description).await?;
        // The name of one imported user can be the start of another's.
        keys.retain(|key| key.issuer.description() == description);
        for key in keys {
            self.gateway.revoke_key(&key.access_key_id).await?;
            tracing::info!(key = key.access_key_id, description, "revoked an access");
        }
        Ok(())
    }

    async fn delete_secret(&self, grant: &Grant) -> Result<(), Status> {
        match self.resources.secrets().delete(&grant.secret_name(), &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
            outcome => Ok(outcome.map(drop)?),
        }
    }

    /// Lists the grants that have a Secret, of one account or of all.
    async fn grants(&self, account: Option<&str>) -> Result<Vec<Grant>, Status> {
        self.grants_with(account.map(|account| format!("{ACCOUNT}={account}"))).await
    }

    /// Lists the public accesses that have a Secret.
    pub async fn public_grants(&self) -> Result<Vec<Grant>, Status> {
        self.grants_with(Some(PUBLIC.to_owned())).await
    }

    async fn grants_with(&self, label: Option<String>) -> Result<Vec<Grant>, Status> {
        let mut selector = format!("{DRIVER}={}", self.settings.name);
        selector.extend(label.map(|label| format!(",{label}")));
        let secrets = self.resources.secrets().list_metadata(&ListParams::default().labels(&selector)).await?;
        // Ignore the tenants of other clusters. A Secret that was restored from another cluster's backup holds a key that is
        // still in use there.
        let suffix = format!(".{}", self.tenants.cluster);
        let grants = secrets.iter().filter_map(|secret| Grant::of_secret(&secret.metadata));
        Ok(grants.filter(|grant| grant.tenant.ends_with(&suffix)).collect())
    }

    /// Revokes the key of each BucketAccess as soon as it is deleted. The sidecar requests no revocation if the
    /// BucketClaim is deleted together with the BucketAccess.
    pub async fn watch_accesses(&self) {
        let events = watcher(self.resources.accesses(None), watch_config()).default_backoff();
        events.for_each_concurrent(CONCURRENCY, |event| self.handle(event)).await;
    }

    async fn handle(&self, event: watcher::Result<watcher::Event<DynamicObject>>) {
        let deleted = match event {
            Ok(watcher::Event::Apply(access)) if access.metadata.deletion_timestamp.is_some() => access,
            Ok(watcher::Event::Delete(access)) => access,
            // The watch has started, or has started again after it missed events.
            Ok(watcher::Event::InitDone) => return drop(self.sweep().await),
            Ok(_) => return,
            Err(error) => return tracing::warn!(%error, "watch failed; retrying"),
        };
        self.clean_up(self.grants(Some(&account_name(&deleted.metadata))).await).await;
    }

    /// Repeats the revocations, and deletes the Secrets of the keys that two consecutive sweeps have revoked. Never returns.
    pub async fn sweep_periodically(&self) {
        let mut before = HashSet::new();
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let revoked = self.sweep().await;
            for grant in revoked.intersection(&before) {
                self.delete_secret(grant).await.unwrap_or_else(|error| self.report(&error));
            }
            before = revoked;
        }
    }

    /// Revokes every key whose BucketAccess is gone or is being deleted.
    async fn sweep(&self) -> HashSet<Grant> {
        self.adopt_imported_keys().await.unwrap_or_else(|error| self.report(&error));
        let orphans = async {
            // List the Secrets first. A Secret is created after its BucketAccess, so a new key is never mistaken for an orphan.
            let mut grants = self.grants(None).await?;
            let live = self.resources.live_accounts(None).await?;
            grants.retain(|grant| !live.contains(&grant.account));
            Ok(grants)
        };
        self.clean_up(orphans.await).await
    }

    /// Revokes the keys of these grants, and returns the grants for which that succeeded.
    async fn clean_up(&self, grants: Result<Vec<Grant>, Status>) -> HashSet<Grant> {
        let mut revoked = HashSet::new();
        for grant in grants.inspect_err(|error| self.report(error)).unwrap_or_default() {
            match self.withdraw(&grant).await {
                Ok(()) => {
                    revoked.insert(grant);
                }
                Err(error) => self.report(&error),
            }
        }
        revoked
    }

    fn report(&self, error: &Status) {
        self.settings.metrics.cleanup_failures.add(1);
        tracing::warn!(%error, "cannot revoke the keys of deleted BucketAccesses; retrying");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_identifies_its_grant() {
        let grant = Grant::new("shop.prod".to_owned(), &"shop/photos".parse().unwrap(), "ba-1");
        assert_eq!(grant.issuer.description(), "COSI shop/photos (ba-1)");
        let mut metadata = grant.metadata("cairn.objectstorage.k8s.io");
        assert_eq!(Grant::of_secret(&metadata), Some(grant));
        // An empty description would select every key of the tenant.
        metadata.annotations.as_mut().unwrap().insert(DESCRIPTION.to_owned(), String::new());
        assert_eq!(Grant::of_secret(&metadata), None, "an edited Secret is ignored");
    }

    #[test]
    fn secret_identifies_a_public_access_and_an_imported_key() {
        let public = Grant { is_public: true, ..Grant::new("shop.prod".to_owned(), &"shop/photos".parse().unwrap(), "ba-1") };
        for grant in [public, Grant::imported("shop.prod".to_owned(), "ba-2", "ba-1")] {
            assert_eq!(Grant::of_secret(&grant.metadata("cairn.objectstorage.k8s.io")), Some(grant));
        }
    }
}
