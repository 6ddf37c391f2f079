//! Remotes: named outside services, which only an administrator can define.

use std::sync::Arc;

use cairn_admin_api::{List, NewRemote, Remote};
use cairn_store::api::{SettingCondition, StoreError, StoreSettings as _};
use cairn_store::encryption::{DataKey, EncryptionMode, NewKey, WrappingKey};
use cairn_types::codec::Record as _;
use cairn_types::records::{ImportPhase, OfStore, Registered, RemoteRecord, RemoteService};

use crate::source::Service;
use crate::{ImportError, ImportResult, Imports};

const NAME_LENGTH_MAX: usize = 63;
const DEFAULT_REGION: &str = "us-east-1";

/// Binds a secret to its remote and its address, so that a changed row cannot send it elsewhere.
fn context(name: &str, RemoteService::S3 { url, .. }: &RemoteService) -> String {
    format!("remote\0{name}\0{url}")
}

fn view(name: String, record: RemoteRecord) -> Remote {
    let RemoteService::S3 { url, region, access_key_id } = record.service;
    Remote { name, s3: url, region, access_key_id, has_ca: record.ca.is_some() }
}

impl Imports {
    /// Defines a remote, after it has accepted the credentials.
    pub async fn add_remote(&self, request: NewRemote) -> ImportResult<Remote> {
        let NewRemote { name, s3, region, ca, credentials, replace } = request;
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if !name.starts_with(|first: char| first.is_ascii_alphanumeric())
            || name.len() > NAME_LENGTH_MAX
            || !name.bytes().all(is_valid)
        {
            let rule = "letters, digits, '-', '_' and '.', and start with a letter or a digit";
            return Err(ImportError::Invalid(format!("a remote's name must have at most {NAME_LENGTH_MAX} {rule}")));
        }
        let service = RemoteService::S3 {
            url: s3.trim().trim_end_matches('/').to_ascii_lowercase(),
            region: region.map_or_else(|| DEFAULT_REGION.to_owned(), |region| region.trim().to_owned()),
            access_key_id: credentials.access_key_id.trim().to_owned(),
        };
        let secret = credentials.secret_access_key.0.trim();
        Service::new(&service, ca.as_deref(), secret, self.clock.clone())?.check().await?;
        let key = NewKey::generate(EncryptionMode::Store, WrappingKey::Managed(self.front.key_service())).await?;
        let record = RemoteRecord { secret: key.seal_secret(secret.as_bytes(), &context(&name, &service))?, service, ca };
        match self
            .front
            .put_setting(&name, &record, if replace { SettingCondition::None } else { SettingCondition::Absent })
            .await
        {
            Err(StoreError::PreconditionFailed) => {
                Err(ImportError::Conflict(format!("the remote {name} exists; pass --replace to change it")))
            }
            stored => Ok(stored.map(|()| view(name, record))?),
        }
    }

    /// Lists the remotes by name.
    pub async fn remotes(&self, after: Option<String>, limit: u32) -> ImportResult<List<Remote>> {
        let page = self.store(0)?.list_settings::<RemoteRecord>("", after, limit).await?;
        let next = page.entries.last().filter(|_| page.is_truncated).map(|(name, _)| name.clone());
        Ok(List { items: page.entries.into_iter().map(|(name, record)| view(name, record)).collect(), next })
    }

    /// Removes a remote, and closes its complete imports. It fails while an import needs the remote.
    pub async fn remove_remote(&self, name: &str) -> ImportResult<()> {
        self.remote_record(name).await?;
        let mut complete = Vec::new();
        for (id, _) in self.all().await? {
            match self.stored(id).await?.filter(|(_, record)| record.remote == name) {
                Some((bucket, record)) if matches!(record.phase, ImportPhase::Copying | ImportPhase::Switched) => {
                    let advice = "wait for it, or cancel it";
                    return Err(ImportError::Conflict(format!(
                        "the import of {} needs the remote {name}; {advice}",
                        bucket.name
                    )));
                }
                Some((_, record)) if record.phase == ImportPhase::Complete => complete.push(id),
                _ => {}
            }
        }
        for id in complete {
            self.advance(id, ImportPhase::Complete, ImportPhase::Closed).await?;
        }
        self.services.lock().remove(name);
        Ok(self.front.delete_setting::<RemoteRecord>(name, SettingCondition::None).await?)
    }

    /// The names of the buckets that a remote's credentials can list.
    pub async fn source_buckets(&self, remote: &str) -> ImportResult<Vec<String>> {
        self.service(remote).await?.buckets().await
    }

    async fn remote_record(&self, name: &str) -> ImportResult<bytes::Bytes> {
        let kind = <RemoteRecord as Registered<OfStore>>::KIND;
        let mut stored = self.front.store_setting(kind, name).await?;
        if stored.is_none() {
            // Another gateway may have added it within the lifetime of the cache.
            self.front.wait_for_cache_expiry().await;
            stored = self.front.store_setting(kind, name).await?;
        }
        stored.ok_or_else(|| ImportError::NotFound(format!("there is no remote {name:?}; see `cairn admin remote list`")))
    }

    /// The client of a remote, as it was defined at most a second ago (R3).
    pub(crate) async fn service(&self, name: &str) -> ImportResult<Arc<Service>> {
        let stored = self.remote_record(name).await?;
        if let Some((_, service)) = self.services.lock().get(name).filter(|(known, _)| *known == stored) {
            return Ok(service.clone());
        }
        let record = RemoteRecord::decode(&stored)?;
        let secret = DataKey::open_secret(&record.secret, &context(name, &record.service), self.front.key_service()).await?;
        let service = Service::new(&record.service, record.ca.as_deref(), &String::from_utf8_lossy(&secret), self.clock.clone());
        let service = Arc::new(service?);
        self.services.lock().insert(name.to_owned(), (stored, service.clone()));
        Ok(service)
    }
}
