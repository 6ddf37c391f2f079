//! Finalizes a deleted Bucket: removes what it applied, applies its deletion policy, and revokes its keys and roles.
//!
//! A terminating namespace must not wait. If the gateway is unavailable or Object Lock retains data, the operator writes a
//! cleanup record (a `ConfigMap` in its own namespace) and removes the finalizer. [`process_deferred_cleanups`] finishes the
//! cleanup later.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::{Api, ResourceExt};
use tokio::time::Instant;

use crate::bucket::{Bucket, DeletionPolicy};
use crate::configuration::{Applied, Target};
use crate::credentials::Owner;
use crate::gateway::{GatewayError, Key};
use crate::operator::{Failure, Operator};
use crate::provision::remove_bucket;

/// The label of cleanup records.
const LABEL: (&str, &str) = ("apps.cozystack.io/ended-bucket", "yes");
/// How often cleanup records are processed.
const INTERVAL: Duration = Duration::from_secs(20);
/// The retry interval for a bucket that Object Lock retains.
const RETAINED_INTERVAL: Duration = Duration::from_secs(3600);

/// The cleanup of a deleted Bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cleanup {
    /// The deleted resource.
    pub owner: Owner,
    /// The UID of its namespace.
    pub namespace_uid: String,
    /// Its deletion policy.
    pub policy: DeletionPolicy,
    /// Its `status.applied`.
    pub applied: Applied,
}

/// The result of a cleanup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CleanupResult {
    /// Nothing is left to do.
    Complete,
    /// The keys are revoked, but the bucket remains until its retention ends.
    Retained,
}

impl Cleanup {
    /// Describes the cleanup of a Bucket in the namespace with this UID.
    #[must_use]
    pub fn of(bucket: &Bucket, namespace_uid: String) -> Self {
        let applied = bucket.status.as_ref().map_or_default(|status| status.applied.clone());
        Self { owner: Owner::of(bucket), namespace_uid, policy: bucket.spec.deletion_policy.unwrap_or_default(), applied }
    }

    /// Builds the cleanup record. `lease` identifies the operator that is responsible for it.
    fn to_record(&self, lease: &str) -> ConfigMap {
        let Self { owner: Owner { namespace, name, uid }, namespace_uid, policy, applied } = self;
        let applied = serde_json::json!(applied).to_string();
        let policy = if *policy == DeletionPolicy::Retain { "Retain" } else { "Delete" };
        let data = [
            (
                "about",
                "The namespace of this bucket was deleted. The operator still has to clean up the bucket and its access keys.",
            ),
            ("operator", lease),
            ("namespace", namespace),
            ("namespaceUid", namespace_uid),
            ("name", name),
            ("uid", uid),
            ("deletionPolicy", policy),
            ("applied", &applied),
        ];
        ConfigMap {
            metadata: ObjectMeta {
                name: Some(format!("ended-bucket-{uid}")),
                labels: Some(BTreeMap::from([(LABEL.0.to_owned(), LABEL.1.to_owned())])),
                ..ObjectMeta::default()
            },
            data: Some(data.map(|(name, value)| (name.to_owned(), value.to_owned())).into()),
            ..ConfigMap::default()
        }
    }

    /// Parses a cleanup record. Returns `None` if it is malformed or belongs to another operator, which may use another gateway.
    fn from_record(record: &ConfigMap, lease: &str) -> Option<Self> {
        let text = |name: &str| record.data.as_ref()?.get(name).filter(|value| !value.is_empty()).cloned();
        if text("operator")? != lease {
            return None;
        }
        let policy = match text("deletionPolicy")?.as_str() {
            "Delete" => DeletionPolicy::Delete,
            "Retain" => DeletionPolicy::Retain,
            _ => return None,
        };
        let owner = Owner { namespace: text("namespace")?, name: text("name")?, uid: text("uid")? };
        // Records from older operators lack this entry.
        let applied = match text("applied") {
            Some(json) => serde_json::from_str(&json).ok()?,
            None => Applied::new(),
        };
        Some(Self { owner, namespace_uid: text("namespaceUid")?, policy, applied })
    }
}

/// Processes cleanup records periodically. Never returns.
pub async fn process_deferred_cleanups(operator: Arc<Operator>) {
    let mut retry_at: HashMap<String, Instant> = HashMap::new();
    loop {
        if let Err(error) = operator.process_records(&mut retry_at).await {
            tracing::warn!(%error, "cannot read the cleanup records of deleted namespaces");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

impl Operator {
    fn records(&self) -> Api<ConfigMap> {
        Api::default_namespaced(self.client.clone())
    }

    async fn process_records(&self, retry_at: &mut HashMap<String, Instant>) -> Result<(), kube::Error> {
        let selector = ListParams::default().labels(&format!("{}={}", LABEL.0, LABEL.1));
        let found = self.records().list(&selector).await?.items;
        retry_at.retain(|name, _| found.iter().any(|record| record.name_any() == *name));
        for record in found {
            let name = record.name_any();
            let Some(cleanup) = Cleanup::from_record(&record, &self.lease) else { continue };
            if retry_at.get(&name).is_some_and(|then| Instant::now() < *then) {
                continue;
            }
            if self.namespace_is_active(&cleanup).await? {
                tracing::warn!(note = name, "skipping a cleanup record: its namespace still exists");
                retry_at.insert(name, Instant::now() + RETAINED_INTERVAL);
                continue;
            }
            match self.finalize(&cleanup, true).await {
                Ok(CleanupResult::Complete) => {
                    tracing::info!(
                        bucket = cleanup.owner.name,
                        namespace = cleanup.owner.namespace,
                        "cleaned up a bucket of a deleted namespace"
                    );
                    self.failpoint.before_write();
                    if let Err(error) = self.records().delete(&name, &DeleteParams::default()).await {
                        tracing::warn!(note = name, %error, "cannot delete a finished cleanup record");
                    }
                }
                Ok(CleanupResult::Retained) => drop(retry_at.insert(name, Instant::now() + RETAINED_INTERVAL)),
                Err(failure) => {
                    tracing::warn!(note = name, %failure, "cannot clean up a bucket of a deleted namespace; retrying");
                }
            }
        }
        Ok(())
    }

    /// Whether the namespace exists and is not terminating. The operator writes cleanup records only for terminating namespaces,
    /// so it cannot have written a record for an active one.
    async fn namespace_is_active(&self, cleanup: &Cleanup) -> Result<bool, kube::Error> {
        let found = Api::<Namespace>::all(self.client.clone()).get_opt(&cleanup.owner.namespace).await?;
        Ok(found.is_some_and(|found| {
            found.uid().as_ref() == Some(&cleanup.namespace_uid) && found.metadata.deletion_timestamp.is_none()
        }))
    }

    /// Writes the cleanup record. After that the finalizer can be removed.
    pub(crate) async fn defer(&self, cleanup: &Cleanup) -> Result<(), Failure> {
        let record = cleanup.to_record(&self.lease);
        self.failpoint.before_write();
        match self.records().create(&PostParams::default(), &record).await {
            Err(kube::Error::Api(status)) if status.is_already_exists() => {}
            outcome => return Ok(outcome.map(drop)?),
        }
        // The ConfigMap already exists. Either an operator wrote it and crashed before it removed the finalizer, or it is an
        // unrelated ConfigMap, which would suppress the cleanup.
        let name = record.name_any();
        if Cleanup::from_record(&self.records().get(&name).await?, &self.lease).as_ref() == Some(cleanup) {
            return Ok(());
        }
        let message = format!("the ConfigMap {name} in the operator's namespace is not this bucket's cleanup record. Delete it");
        Err(Failure::Pending { reason: "NoteTaken", message })
    }

    /// Applies the deletion policy and revokes the keys. The Kubernetes garbage collector deletes the Secrets.
    pub(crate) async fn finalize(&self, cleanup: &Cleanup, is_terminating: bool) -> Result<CleanupResult, Failure> {
        let Cleanup { owner, namespace_uid, policy, applied } = cleanup;
        let Ok(name) = owner.name.parse() else { return Ok(CleanupResult::Complete) };
        let Some(tenant) = self.tenants.find(&self.gateway, &owner.namespace, namespace_uid).await? else {
            // The tenant was never created, or another namespace has adopted it. In that case only keys and roles are ours.
            for tenant in self.tenants.names(&owner.namespace, namespace_uid) {
                self.revoke(&tenant, owner, |key| owner.user_of(key).is_some()).await?;
                self.delete_roles(&tenant, &owner.issuer(None).description()).await?;
            }
            return Ok(CleanupResult::Complete);
        };
        let mut result = CleanupResult::Complete;
        let found = self.gateway.bucket(&tenant, &name).await?;
        if found.is_some() {
            // With either policy: a bucket that is restored from the trash must not resume its lifecycle rules.
            Target { gateway: &self.gateway, tenant: &tenant, name: &name }.release(applied).await?;
        }
        if *policy == DeletionPolicy::Delete
            && let Some(found) = &found
        {
            match remove_bucket(&self.gateway, &tenant, &name, found).await {
                Ok(()) => {}
                Err(GatewayError::Retained(_) | GatewayError::InUse(_)) if is_terminating => result = CleanupResult::Retained,
                Err(GatewayError::InUse(message)) => return Err(Failure::Stalled { reason: "BucketNotEmpty", message }),
                Err(GatewayError::Retained(message)) => {
                    let message = format!("{message} Set spec.deletionPolicy to Retain to keep the bucket without this resource");
                    return Err(Failure::Stalled { reason: "Retained", message });
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.revoke(&tenant, owner, |key| owner.user_of(key).is_some() || owner.is_predecessor_key(key)).await?;
        self.delete_roles(&tenant, &owner.description_prefix()).await?;
        let is_kept = *policy == DeletionPolicy::Retain || result == CleanupResult::Retained;
        if is_kept && let Some(found) = found {
            self.gateway.make_private(&tenant, &name, &found.created).await?;
        }
        Ok(result)
    }

    async fn delete_roles(&self, tenant: &str, description: &str) -> Result<(), GatewayError> {
        for (role, _) in self.gateway.roles(tenant, description).await? {
            self.gateway.delete_role(tenant, &role.name).await?;
        }
        Ok(())
    }

    async fn revoke(&self, tenant: &str, owner: &Owner, should_revoke: impl Fn(&Key) -> bool) -> Result<(), GatewayError> {
        for key in self.gateway.keys(tenant, &owner.description_prefix()).await?.iter().filter(|key| should_revoke(key)) {
            self.gateway.revoke_key(&key.access_key_id).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cleanup_record_round_trips() {
        let owner = Owner { namespace: "shop".to_owned(), name: "photos".to_owned(), uid: "0-1-2".to_owned() };
        for policy in [DeletionPolicy::Delete, DeletionPolicy::Retain] {
            let applied = Applied::from([("public".to_owned(), "0f".to_owned())]);
            let cleanup = Cleanup { owner: owner.clone(), namespace_uid: "3-4".to_owned(), policy, applied };
            let mut record = cleanup.to_record("cairn-operator");
            assert_eq!(Cleanup::from_record(&record, "cairn-operator"), Some(cleanup.clone()));
            record.data.as_mut().unwrap().remove("applied");
            let released = Cleanup { applied: Applied::new(), ..cleanup };
            assert_eq!(Cleanup::from_record(&record, "cairn-operator"), Some(released), "the record of an older operator");
            assert_eq!(Cleanup::from_record(&record, "other-operator"), None, "the record belongs to another operator");
            record.data.as_mut().unwrap().insert("deletionPolicy".to_owned(), "Perhaps".to_owned());
            assert_eq!(Cleanup::from_record(&record, "cairn-operator"), None, "a malformed record is ignored");
        }
    }
}
