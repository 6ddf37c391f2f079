//! Checks the remotes and the destination bucket that a bucket's configuration names (N6, N9).

use cairn_store::ConfigValidator;
use cairn_store::api::{Bucket, BucketConfigChange, StoreError, StoreResult};
use cairn_types::codec::Record as _;
use cairn_types::records::{NotificationRecord, OfBucket, Registered, RemoteRecord, ReplicationRecord};
use cairn_types::{BucketId, TenantId};
use futures::future::BoxFuture;

use crate::{RemoteError, Remotes};

fn decoded<T: Registered<OfBucket>>(change: &BucketConfigChange) -> StoreResult<Option<T>> {
    match &change.value {
        Some(value) if change.kind == T::KIND => Ok(Some(T::decode(value)?)),
        _ => Ok(None),
    }
}

/// Whether `new` replicates nothing that `old` does not.
fn adds_nothing(old: &ReplicationRecord, new: &ReplicationRecord) -> bool {
    (&old.remote, &old.bucket) == (&new.remote, &new.bucket) && new.enabled().all(|rule| old.rules.contains(rule))
}

impl ConfigValidator for Remotes {
    fn validate<'a>(&'a self, bucket: BucketId, change: &'a BucketConfigChange) -> BoxFuture<'a, StoreResult<()>> {
        Box::pin(self.check_destinations(bucket, change))
    }
}

impl Remotes {
    /// Fails unless the bucket may use the remotes that a change of its configuration names.
    async fn check_destinations(&self, id: BucketId, change: &BucketConfigChange) -> StoreResult<()> {
        if decoded::<NotificationRecord>(change)?.is_none() && decoded::<ReplicationRecord>(change)?.is_none() {
            return Ok(());
        }
        let cached = self.objects.bucket_by_id(id).await?.ok_or(StoreError::NoSuchBucket)?;
        if change.kind == ReplicationRecord::KIND {
            self.check_config(&self.objects.current_bucket(id).await?, change).await
        } else {
            self.check_config(&cached, change).await
        }
    }

    /// The same check for a bucket in this state, which need not exist yet.
    pub async fn check_config(&self, bucket: &Bucket, change: &BucketConfigChange) -> StoreResult<()> {
        let notifications = decoded::<NotificationRecord>(change)?;
        let replication = decoded::<ReplicationRecord>(change)?;
        for rule in notifications.iter().flat_map(|record| &record.rules) {
            self.check_grant(&rule.remote, bucket.tenant, None).await?;
        }
        let Some(rules) = replication else { return Ok(()) };
        // Skip the check of the destination, so that a client can disable a rule while the destination is down.
        if bucket.config.get()?.is_some_and(|old| adds_nothing(old, &rules)) {
            return Ok(());
        }
        let remote = &rules.remote;
        self.check_grant(remote, bucket.tenant, Some(&rules.bucket)).await?;
        match Box::pin(self.destination(bucket, &rules)).await {
            Ok(destination) => destination.map(drop).map_err(StoreError::Destination),
            Err(RemoteError::Store(error)) => Err(error),
            // The cause names the remote's address, which only administrators may see.
            Err(error) => {
                tracing::warn!(remote, %error, "cannot check the destination of a replication configuration");
                Err(StoreError::Unavailable(format!("The remote {remote} cannot be reached. The gateway's log has the cause.")))
            }
        }
    }

    /// Fails unless the tenant may use the remote. The error is the same for a remote that does not exist, so that a tenant
    /// cannot tell the two cases apart.
    async fn check_grant(&self, name: &str, tenant: TenantId, bucket: Option<&str>) -> StoreResult<()> {
        match self.stored(name).await {
            Ok(stored) if RemoteRecord::decode(&stored)?.allows(tenant, bucket) => Ok(()),
            Err(RemoteError::Store(error)) => Err(error),
            _ => {
                let purpose = bucket.map_or_else(|| "send events to".to_owned(), |bucket| format!("replicate to {bucket} on"));
                Err(StoreError::Destination(format!(
                    "this tenant may not {purpose} a remote named {name:?}. An administrator can allow that; see `cairn admin \
                     remote create --help`"
                )))
            }
        }
    }
}
