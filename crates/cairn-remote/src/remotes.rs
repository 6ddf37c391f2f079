//! Remotes: named outside services, which only an administrator can define.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::Environment;
use cairn_store::api::{
    Author, ChangeStoreSetting, ObjectStore, Page, SettingCondition, StoreError, StoreResult, StoreSettings as _,
    retry_on_conflict, unless_conflict,
};
use cairn_store::encryption::{DataKey, EncryptionMode, NewKey, WrappingKey};
use cairn_store::metering::Metering;
use cairn_store::{Databases, Store};
use cairn_types::codec::Record as _;
use cairn_types::records::{KindChange, OfStore, Registered, RemoteGrant, RemoteRecord, RemoteService};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::client::{Network, S3Client, trusting};
use crate::delivery::{Kafka, Uploads, Webhook};
use crate::{RemoteError, RemoteResult};

const NAME_LENGTH_MAX: usize = 63;
/// The most requests that one gateway sends to a remote at once. A small upload counts once for every 4 MiB.
pub(crate) const REQUESTS_AT_ONCE: u32 = 64;

/// The remotes of a store.
pub struct Remotes {
    /// The store across all catalog databases, without the checks of `serving`.
    pub(crate) objects: Arc<dyn ObjectStore>,
    pub(crate) databases: Databases,
    pub(crate) environment: Environment,
    network: Arc<dyn Network>,
    /// Counts replication towards the usage and the byte limits of its bucket and tenant (M5). Only tests have none.
    pub(crate) metering: Option<Arc<Metering>>,
    /// Each remote, with the encoded record that it was made from.
    clients: Mutex<HashMap<String, (Bytes, Arc<Remote>)>>,
}

/// A remote with its client.
pub(crate) struct Remote {
    pub record: RemoteRecord,
    pub client: Client,
    /// Each remote has its own permits, so that one that hangs delays no other.
    pub requests: Semaphore,
    pub uploads: Uploads,
}

pub(crate) enum Client {
    S3(Arc<S3Client>),
    Webhook(Webhook),
    Kafka(Kafka),
}

/// A remote that was just stored.
pub struct Added {
    /// The stored record.
    pub record: RemoteRecord,
    /// Why a webhook rejected the test event. Its receiver may still need the secret.
    pub problem: Option<String>,
    /// The buckets that use the remote, and no longer may.
    pub warnings: Vec<String>,
}

/// A remote as it was read from the catalog. A change that is derived from it commits only while it is current (R4).
pub struct StoredRemote {
    /// The decoded record.
    pub record: RemoteRecord,
    encoded: Bytes,
}

/// A remote as an administrator defines it.
#[derive(Clone)]
pub struct Definition {
    /// See [`RemoteRecord::service`].
    pub service: RemoteService,
    /// See [`RemoteRecord::ca`].
    pub ca: Option<String>,
    /// The secret access key, the signing secret or the SASL password.
    pub secret: String,
    /// See [`RemoteRecord::grants`].
    pub grants: Vec<RemoteGrant>,
    /// See [`RemoteRecord::backlog_max`].
    pub backlog_max: u64,
    /// See [`RemoteRecord::omits_tags`].
    pub omits_tags: bool,
}

/// Fails if the result of an operation depends on these catalog databases, which are unavailable.
pub(crate) fn require(unavailable: &[usize]) -> RemoteResult<()> {
    cairn_admin_api::describe_outage(unavailable).map_or(Ok(()), |outage| Err(StoreError::Unavailable(outage).into()))
}

fn check_name(name: &str) -> RemoteResult<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let has_valid_start = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if has_valid_start && name.len() <= NAME_LENGTH_MAX && name.bytes().all(is_allowed) {
        return Ok(());
    }
    let rule = "letters, digits, '-', '_' and '.', and start with a letter or a digit";
    Err(RemoteError::Invalid(format!("a remote's name must have at most {NAME_LENGTH_MAX} {rule}")))
}

/// Binds a secret to its remote and its address, so that a changed row cannot send it elsewhere.
fn context(name: &str, service: &RemoteService) -> String {
    format!("remote\0{name}\0{}", service.address())
}

impl Remotes {
    /// `objects` routes requests to the `databases`. From now on, their stores check the remotes that a bucket's configuration
    /// names (N6).
    pub fn new(
        objects: Arc<dyn ObjectStore>,
        databases: Databases,
        environment: &Environment,
        network: Arc<dyn Network>,
        metering: Option<Arc<Metering>>,
    ) -> Arc<Self> {
        let remotes =
            Arc::new(Self { objects, databases, environment: environment.clone(), network, metering, clients: Mutex::default() });
        for store in remotes.databases.all() {
            store.set_config_validator(Arc::<Self>::downgrade(&remotes));
        }
        remotes
    }

    pub(crate) fn store(&self, database: usize) -> StoreResult<&Arc<Store>> {
        self.databases.get(database)
    }

    /// Reads from one database without waiting for a failover. Returns `None` if an additional database is unavailable. An outage
    /// of the first database is an error.
    pub(crate) async fn read_available<T>(
        &self,
        database: usize,
        work: impl Future<Output = RemoteResult<T>>,
    ) -> RemoteResult<Option<T>> {
        match self.store(database)?.if_available(work).await {
            Err(RemoteError::Store(StoreError::Unavailable(_) | StoreError::Busy(_))) if database != 0 => Ok(None),
            result => result.map(Some),
        }
    }

    /// Checks a remote and stores it.
    pub async fn add(&self, author: &Author, name: &str, definition: Definition, replaces: bool) -> RemoteResult<Added> {
        retry_on_conflict(|| async {
            let old = self.current(name).await?;
            self.put(author, name, old, definition.clone(), replaces, true).await
        })
        .await
    }

    /// The record of a remote, if it exists.
    pub async fn record(&self, name: &str) -> RemoteResult<Option<RemoteRecord>> {
        Ok(self.objects.setting(name).await?)
    }

    /// Reads a remote from the catalog, not from the cache.
    pub async fn current(&self, name: &str) -> RemoteResult<Option<StoredRemote>> {
        let Some(encoded) = self.store(0)?.encoded_setting::<RemoteRecord>(name).await? else { return Ok(None) };
        Ok(Some(StoredRemote { record: RemoteRecord::decode(&encoded)?, encoded }))
    }

    /// The definition of a stored remote, with its secret.
    pub async fn definition(&self, name: &str, stored: &StoredRemote) -> RemoteResult<Definition> {
        let secret = self.secret(name, &stored.record).await?;
        let RemoteRecord { service, ca, grants, backlog_max, omits_tags, .. } = stored.record.clone();
        Ok(Definition { service, ca, secret, grants, backlog_max, omits_tags })
    }

    /// Stores a remote in place of `old`. Returns `None` if `old` is no longer current. With `connects`, tests the connection to
    /// the remote first.
    pub async fn put(
        &self,
        author: &Author,
        name: &str,
        old: Option<StoredRemote>,
        definition: Definition,
        replaces: bool,
        connects: bool,
    ) -> RemoteResult<Option<Added>> {
        check_name(name)?;
        let exists =
            || RemoteError::Conflict(format!("the remote {name} exists; see `cairn admin remote set --help`, or pass --replace"));
        let Definition { service, ca, secret, grants, backlog_max, omits_tags } = definition;
        let condition = old.as_ref().map_or(SettingCondition::Absent, |old| SettingCondition::Equals(old.encoded.clone()));
        let old = old.map(|old| old.record);
        match &old {
            Some(_) if !replaces => return Err(exists()),
            Some(old) if matches!(old.service, RemoteService::S3 { .. }) != matches!(service, RemoteService::S3 { .. }) => {
                return Err(RemoteError::Conflict(format!("the remote {name} is of another kind; choose another name")));
            }
            _ => {}
        }
        let problem = match self.new_client(&service, ca.as_deref(), &secret)? {
            _ if !connects => None,
            Client::S3(client) => client.bucket_list(Duration::ZERO).await.map(|_| None)?,
            Client::Kafka(kafka) => kafka.partitions().await.map(|_| None)?,
            Client::Webhook(webhook) => webhook.test().await.err().map(|error| error.to_string()),
        };
        let key = NewKey::generate(EncryptionMode::Store, WrappingKey::Managed(self.objects.key_service())).await?;
        let secret = key.seal_secret(secret.as_bytes(), &context(name, &service))?;
        let record = RemoteRecord { service, ca, secret, grants, backlog_max, omits_tags };
        let change = KindChange::put(&record);
        let request = ChangeStoreSetting { name: name.to_owned(), change, condition };
        if unless_conflict(self.objects.change_store_setting(author, request).await)?.is_none() {
            return Ok(None);
        }
        // The new address may be another server, which lacks the replicas (N8).
        let has_moved = old.as_ref().is_some_and(|old| old.service.address() != record.service.address());
        let starts_sending_tags = !omits_tags && old.as_ref().is_some_and(|old| old.omits_tags);
        if has_moved || starts_sending_tags {
            self.objects.wait_for_cache_expiry().await;
            self.restart_all(author, name).await?;
        }
        let warnings = match old {
            Some(old) => self.lost_grants(name, &old, &record).await?,
            None => Vec::new(),
        };
        Ok(Some(Added { record, problem, warnings }))
    }

    /// Lists the remotes by name.
    pub async fn list(&self, after: Option<String>, limit: u32) -> RemoteResult<Page<(String, RemoteRecord)>> {
        Ok(self.store(0)?.list_settings::<RemoteRecord>("", after, limit).await?)
    }

    pub(crate) async fn delete(&self, author: &Author, name: &str) -> RemoteResult<()> {
        self.clients.lock().remove(name);
        Ok(self.objects.delete_setting::<RemoteRecord>(author, name, SettingCondition::None).await?)
    }

    pub(crate) async fn stored(&self, name: &str) -> RemoteResult<Bytes> {
        let kind = <RemoteRecord as Registered<OfStore>>::KIND;
        let mut stored = self.objects.store_setting(kind, name).await?;
        if stored.is_none() {
            // Another gateway may have added it within the lifetime of the cache.
            self.objects.wait_for_cache_expiry().await;
            stored = self.objects.store_setting(kind, name).await?;
        }
        stored.ok_or_else(|| RemoteError::NotFound(format!("there is no remote {name:?}; see `cairn admin remote list`")))
    }

    async fn secret(&self, name: &str, record: &RemoteRecord) -> RemoteResult<String> {
        let secret = DataKey::open_secret(&record.secret, &context(name, &record.service), self.objects.key_service()).await?;
        Ok(String::from_utf8_lossy(&secret).into_owned())
    }

    fn new_client(&self, service: &RemoteService, ca: Option<&str>, secret: &str) -> RemoteResult<Client> {
        let environment = &self.environment;
        let network = &*self.network;
        Ok(match service {
            RemoteService::S3 { url, region, access_key_id } => {
                Client::S3(Arc::new(S3Client::new(url, region, ca, access_key_id, secret, environment, self.network.clone())?))
            }
            RemoteService::Webhook { url, events_per_request } => {
                Client::Webhook(Webhook::new(url, *events_per_request, ca, secret, environment.clock.clone(), network)?)
            }
            RemoteService::Kafka { brokers, topic, uses_tls, sasl } => {
                let tls = if *uses_tls { Some(trusting(ca)?) } else { None };
                Client::Kafka(Kafka::new(brokers, topic, tls, sasl.as_ref(), secret)?)
            }
        })
    }

    /// A remote as it was defined at most a second ago (R3).
    pub(crate) async fn connected(&self, name: &str) -> RemoteResult<Arc<Remote>> {
        let stored = self.stored(name).await?;
        if let Some((_, remote)) = self.clients.lock().get(name).filter(|(known, _)| *known == stored) {
            return Ok(remote.clone());
        }
        let record = RemoteRecord::decode(&stored)?;
        let client = self.new_client(&record.service, record.ca.as_deref(), &self.secret(name, &record).await?)?;
        let remote = Arc::new(Remote {
            record,
            client,
            requests: Semaphore::new(REQUESTS_AT_ONCE as usize),
            uploads: Uploads::new(self.databases.first().config().buffers.replication),
        });
        self.clients.lock().insert(name.to_owned(), (stored, remote.clone()));
        Ok(remote)
    }

    /// The client of an S3 remote.
    pub(crate) async fn s3_client(&self, name: &str) -> RemoteResult<Arc<S3Client>> {
        match &self.connected(name).await?.client {
            Client::S3(client) => Ok(client.clone()),
            _ => Err(RemoteError::Invalid(format!("the remote {name} is not an S3 service"))),
        }
    }
}
