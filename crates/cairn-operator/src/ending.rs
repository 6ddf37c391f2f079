//! Finalizes a deleted Bucket: applies its deletion policy and revokes its keys.
//!
//! A terminating namespace must not wait. If the gateway is unavailable or Object Lock retains data, the operator writes a
//! cleanup record (a `ConfigMap` in its own namespace) and removes the finalizer. [`see_to_all`] finishes the cleanup later.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::{Api, ResourceExt};
use tokio::time::Instant;

use crate::bucket::{Bucket, DeletionPolicy};
use crate::credentials::Holder;
use crate::gateway::{GatewayError, Key};
use crate::reconcile::{Failure, Operator};

/// The label of cleanup records.
const LABEL: (&str, &str) = ("apps.cozystack.io/ended-bucket", "yes");
/// How often cleanup records are processed.
const EVERY: Duration = Duration::from_secs(20);
/// The retry interval for a bucket that Object Lock retains.
const RETAINED_EVERY: Duration = Duration::from_secs(3600);

/// The cleanup of a deleted Bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ending {
    /// The deleted resource.
    pub holder: Holder,
    /// The UID of its namespace.
    pub namespace_uid: String,
    /// Its deletion policy.
    pub policy: DeletionPolicy,
}

/// The result of a cleanup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// Nothing is left to do.
    Wholly,
    /// The keys are revoked, but the bucket remains until its retention ends.
    Retained,
}

impl Ending {
    /// Describes the cleanup of a Bucket in the namespace with this UID.
    #[must_use]
    pub fn of(bucket: &Bucket, namespace_uid: String) -> Self {
        Self { holder: Holder::of(bucket), namespace_uid, policy: bucket.spec.deletion_policy.unwrap_or_default() }
    }

    /// Builds the cleanup record. `lease` identifies the operator that is responsible for it.
    fn note(&self, lease: &str) -> ConfigMap {
        let Self { holder: Holder { namespace, name, uid }, namespace_uid, policy } = self;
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
    fn read(note: &ConfigMap, lease: &str) -> Option<Self> {
        let text = |name: &str| note.data.as_ref()?.get(name).filter(|value| !value.is_empty()).cloned();
        if text("operator")? != lease {
            return None;
        }
        let policy = match text("deletionPolicy")?.as_str() {
            "Delete" => DeletionPolicy::Delete,
            "Retain" => DeletionPolicy::Retain,
            _ => return None,
        };
        let holder = Holder { namespace: text("namespace")?, name: text("name")?, uid: text("uid")? };
        Some(Self { holder, namespace_uid: text("namespaceUid")?, policy })
    }
}

/// Processes cleanup records periodically. Never returns.
pub async fn see_to_all(operator: Arc<Operator>) {
    let mut later: HashMap<String, Instant> = HashMap::new();
    loop {
        if let Err(error) = operator.see_to_notes(&mut later).await {
            tracing::warn!(%error, "cannot read the cleanup records of deleted namespaces");
        }
        tokio::time::sleep(EVERY).await;
    }
}

impl Operator {
    fn notes(&self) -> Api<ConfigMap> {
        Api::default_namespaced(self.client.clone())
    }

    async fn see_to_notes(&self, later: &mut HashMap<String, Instant>) -> Result<(), kube::Error> {
        let of_ours = ListParams::default().labels(&format!("{}={}", LABEL.0, LABEL.1));
        let found = self.notes().list(&of_ours).await?.items;
        later.retain(|name, _| found.iter().any(|note| note.name_any() == *name));
        for note in found {
            let name = note.name_any();
            let Some(ending) = Ending::read(&note, &self.lease) else { continue };
            if later.get(&name).is_some_and(|then| Instant::now() < *then) {
                continue;
            }
            if self.is_living(&ending).await? {
                tracing::warn!(note = name, "skipping a cleanup record: its namespace still exists");
                later.insert(name, Instant::now() + RETAINED_EVERY);
                continue;
            }
            match self.end(&ending, true).await {
                Ok(Ended::Wholly) => {
                    tracing::info!(
                        bucket = ending.holder.name,
                        namespace = ending.holder.namespace,
                        "cleaned up a bucket of a deleted namespace"
                    );
                    self.fuse.burn();
                    if let Err(error) = self.notes().delete(&name, &DeleteParams::default()).await {
                        tracing::warn!(note = name, %error, "cannot delete a finished cleanup record");
                    }
                }
                Ok(Ended::Retained) => drop(later.insert(name, Instant::now() + RETAINED_EVERY)),
                Err(failure) => {
                    tracing::warn!(note = name, %failure, "cannot clean up a bucket of a deleted namespace; retrying")
                }
            }
        }
        Ok(())
    }

    /// Whether the namespace exists and is not terminating. In that case the operator did not write the record.
    async fn is_living(&self, ending: &Ending) -> Result<bool, kube::Error> {
        let found = Api::<Namespace>::all(self.client.clone()).get_opt(&ending.holder.namespace).await?;
        Ok(found.is_some_and(|found| {
            found.uid().as_ref() == Some(&ending.namespace_uid) && found.metadata.deletion_timestamp.is_none()
        }))
    }

    /// Writes the cleanup record. After that the finalizer can be removed.
    pub(crate) async fn note(&self, ending: &Ending) -> Result<(), Failure> {
        let note = ending.note(&self.lease);
        self.fuse.burn();
        match self.notes().create(&PostParams::default(), &note).await {
            Err(kube::Error::Api(status)) if status.is_already_exists() => {}
            outcome => return Ok(outcome.map(drop)?),
        }
        // Either an operator crashed before it removed the finalizer, or an unrelated ConfigMap would suppress the cleanup.
        let name = note.name_any();
        if Ending::read(&self.notes().get(&name).await?, &self.lease).as_ref() == Some(ending) {
            return Ok(());
        }
        let message = format!("the ConfigMap {name} in the operator's namespace is not this bucket's cleanup record. Delete it");
        Err(Failure::Waits { reason: "NoteTaken", message })
    }

    /// Applies the deletion policy and revokes the keys. The Kubernetes garbage collector deletes the Secrets.
    pub(crate) async fn end(&self, ending: &Ending, namespace_ends: bool) -> Result<Ended, Failure> {
        let Ending { holder, namespace_uid, policy } = ending;
        let Ok(name) = holder.name.parse() else { return Ok(Ended::Wholly) };
        let Some(tenant) = self.tenant(&holder.namespace, namespace_uid, false).await? else {
            // The tenant was never created, or another namespace has adopted it. In that case only the keys are still ours.
            for tenant in self.tenant_names(&holder.namespace, namespace_uid) {
                self.revoke(&tenant, holder, |key| holder.user_of(key).is_some()).await?;
            }
            return Ok(Ended::Wholly);
        };
        let mut ended = Ended::Wholly;
        if *policy == DeletionPolicy::Delete
            && let Some(found) = self.gateway.bucket(&tenant, &name).await?
        {
            let mut deleted = self.gateway.delete_bucket(&tenant, &name, &found.created).await;
            if let Err(GatewayError::InUse(_)) = deleted {
                deleted = self.gateway.trash_bucket(&tenant, &name, &found.created).await;
            }
            match deleted {
                Ok(()) | Err(GatewayError::NotFound(_)) => {}
                Err(GatewayError::Retained(_) | GatewayError::InUse(_)) if namespace_ends => ended = Ended::Retained,
                Err(GatewayError::InUse(message)) => return Err(Failure::Stalls { reason: "BucketNotEmpty", message }),
                Err(GatewayError::Retained(message)) => {
                    let message = format!("{message} Set spec.deletionPolicy to Retain to keep the bucket without this resource");
                    return Err(Failure::Stalls { reason: "Retained", message });
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.revoke(&tenant, holder, |key| holder.user_of(key).is_some() || holder.is_after(key)).await?;
        Ok(ended)
    }

    async fn revoke(&self, tenant: &str, holder: &Holder, is_to_end: impl Fn(&Key) -> bool) -> Result<(), GatewayError> {
        for key in self.gateway.keys(tenant, &holder.begins()).await?.iter().filter(|key| is_to_end(key)) {
            self.gateway.revoke_key(&key.access_key_id).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_says_all_that_is_left_to_do() {
        let holder = Holder { namespace: "shop".to_owned(), name: "photos".to_owned(), uid: "0-1-2".to_owned() };
        for policy in [DeletionPolicy::Delete, DeletionPolicy::Retain] {
            let ending = Ending { holder: holder.clone(), namespace_uid: "3-4".to_owned(), policy };
            let mut note = ending.note("cairn-operator");
            assert_eq!(Ending::read(&note, "cairn-operator"), Some(ending));
            assert_eq!(Ending::read(&note, "other-operator"), None, "the record belongs to another operator");
            note.data.as_mut().unwrap().insert("deletionPolicy".to_owned(), "Perhaps".to_owned());
            assert_eq!(Ending::read(&note, "cairn-operator"), None, "a malformed record is ignored");
        }
    }
}
