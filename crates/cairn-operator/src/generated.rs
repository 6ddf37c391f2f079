//! The Secrets whose values the Helm chart generates in the cluster (ADR 116).
//!
//! [`Generator::provide`] overwrites no value. Every write is conditional on what was read, so several runs at once agree on one
//! set of values.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Secret, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde::Deserialize;
use serde_json::json;

use crate::controller::OperatorError;

/// How often a write is tried if another client changes the Secret in between.
const ATTEMPTS_MAX: usize = 10;
/// An administrator's own certificate may come without its CA.
const OPTIONAL_KEY: &str = "ca.crt";

/// The labels and annotations that each Secret gets.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Metadata {
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
}

/// A Secret, with new values for the keys that it may lack.
pub struct Generated {
    /// The Secret's name.
    pub name: String,
    /// Its type.
    pub kind: &'static str,
    /// Its keys. The values of one group fit only each other, as a certificate and its private key do.
    pub groups: Vec<Vec<(&'static str, String)>>,
    /// The Service whose deletion also deletes the Secret.
    pub owner: Option<String>,
}

/// Creates and adopts Secrets in the client's namespace.
pub struct Generator {
    client: Client,
    metadata: Metadata,
    manager: String,
}

impl Generator {
    /// Connects to the API server. No other run may have the same `run_id`.
    ///
    /// # Errors
    /// Fails if the API server is unreachable.
    pub async fn connect(metadata: Metadata, run_id: &str) -> Result<Self, OperatorError> {
        Ok(Self::new(crate::client::connect().await?, metadata, run_id))
    }

    pub(crate) fn new(client: Client, metadata: Metadata, run_id: &str) -> Self {
        Self { client, metadata, manager: format!("cairn-{run_id}") }
    }

    /// The namespace of the Secrets.
    #[must_use]
    pub fn namespace(&self) -> &str {
        self.client.default_namespace()
    }

    /// Creates the Secret, or gives an existing one its metadata and its missing values.
    ///
    /// # Errors
    /// Fails if the API server refuses a request, or if the Secret is being deleted or has only a part of a group.
    pub async fn provide(&self, wanted: &Generated) -> Result<(), OperatorError> {
        self.write(wanted, |found| missing_values(wanted, found).map(Some)).await
    }

    /// Writes the values that `changes` derives from the stored Secret, which is empty if there is none. `None` writes nothing.
    pub(crate) async fn write(
        &self,
        wanted: &Generated,
        changes: impl Fn(&Secret) -> Result<Option<BTreeMap<String, ByteString>>, OperatorError>,
    ) -> Result<(), OperatorError> {
        let name = &wanted.name;
        let failed = |error: kube::Error| OperatorError(format!("cannot provide the Secret {name}: {error}"));
        let secrets: Api<Secret> = Api::default_namespaced(self.client.clone());
        for _ in 0..ATTEMPTS_MAX {
            let found = secrets.get_opt(name).await.map_err(failed)?;
            let exists = found.is_some();
            let found = found.unwrap_or_default();
            if found.metadata.deletion_timestamp.is_some() {
                return Err(OperatorError(format!("the Secret {name} is being deleted. Try again when it is gone")));
            }
            let Some(data) = changes(&found)? else { return Ok(()) };
            let keys: Vec<_> = data.keys().cloned().collect();
            let metadata = ObjectMeta {
                name: Some(name.clone()),
                labels: Some(self.metadata.labels.clone()),
                annotations: Some(self.metadata.annotations.clone()),
                owner_references: self.owners(wanted, &found).await.map_err(failed)?,
                resource_version: found.metadata.resource_version,
                ..ObjectMeta::default()
            };
            let patch = if exists {
                Patch::Merge(json!({ "metadata": metadata, "data": data }))
            } else {
                // RBAC can limit an apply to one name, but not a POST. If the Secret has appeared meanwhile, its values belong to
                // another field manager, and the apply fails with a conflict.
                let kind = wanted.kind;
                Patch::Apply(json!({ "apiVersion": "v1", "kind": "Secret", "type": kind, "metadata": metadata, "data": data }))
            };
            match secrets.patch(name, &PatchParams::apply(&self.manager), &patch).await {
                Ok(_) => {
                    tracing::info!(secret = name.as_str(), generated = ?keys, "the Secret is complete");
                    return Ok(());
                }
                Err(kube::Error::Api(status)) if status.is_conflict() || status.is_already_exists() || status.is_not_found() => {}
                Err(error) => return Err(failed(error)),
            }
        }
        Err(OperatorError(format!("another client keeps changing the Secret {name}. Stop it, and try again")))
    }

    /// Returns the Secret's new list of owners, or `None` to leave it.
    ///
    /// The Service does not exist before an installation. A reference to the Service of an uninstalled release is dropped, so
    /// that the garbage collector does not delete the Secret under the new release.
    async fn owners(&self, wanted: &Generated, found: &Secret) -> kube::Result<Option<Vec<OwnerReference>>> {
        let Some(name) = &wanted.owner else { return Ok(None) };
        let service = Api::<Service>::default_namespaced(self.client.clone()).get_opt(name).await?;
        let uid = service.filter(|service| service.metadata.deletion_timestamp.is_none()).and_then(|live| live.metadata.uid);
        let mut owners = found.metadata.owner_references.clone().unwrap_or_default();
        owners.retain(|owner| owner.kind != "Service" || owner.name != *name);
        owners.extend(uid.map(|uid| OwnerReference {
            api_version: "v1".to_owned(),
            kind: "Service".to_owned(),
            name: name.clone(),
            uid,
            ..OwnerReference::default()
        }));
        Ok(Some(owners))
    }
}

/// Returns the values of each group whose keys are all absent or blank in `found`.
fn missing_values(wanted: &Generated, found: &Secret) -> Result<BTreeMap<String, ByteString>, OperatorError> {
    let has =
        |key: &str| found.data.as_ref().and_then(|data| data.get(key)).is_some_and(|value| !value.0.trim_ascii().is_empty());
    let mut values = BTreeMap::new();
    for group in &wanted.groups {
        if !group.iter().any(|(key, _)| has(key)) {
            values.extend(group.iter().map(|(key, value)| ((*key).to_owned(), ByteString(value.clone().into_bytes()))));
        } else if let Some((key, _)) = group.iter().find(|(key, _)| !has(key) && *key != OPTIONAL_KEY) {
            return Err(OperatorError(format!(
                "the Secret {} lacks {key}, and a new one would not fit its other values. Add it, or delete the Secret to get \
                 new values",
                wanted.name
            )));
        }
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generated_keys(found: &[(&str, &str)]) -> Result<Vec<String>, OperatorError> {
        let group = |keys: &[&'static str]| keys.iter().map(|key| (*key, "new".to_owned())).collect();
        let groups = vec![group(&["token"]), group(&[OPTIONAL_KEY, "crt", "key"])];
        let wanted = Generated { name: "admin".to_owned(), kind: "Opaque", groups, owner: None };
        let data = found.iter().map(|(key, value)| ((*key).to_owned(), ByteString(value.as_bytes().to_vec()))).collect();
        Ok(missing_values(&wanted, &Secret { data: Some(data), ..Secret::default() })?.into_keys().collect())
    }

    #[test]
    fn only_absent_and_blank_values_are_generated() {
        assert_eq!(generated_keys(&[]).unwrap(), ["ca.crt", "crt", "key", "token"]);
        assert_eq!(generated_keys(&[("token", "own"), ("crt", ""), ("other", "own")]).unwrap(), ["ca.crt", "crt", "key"]);
        assert_eq!(generated_keys(&[("token", " \n"), ("crt", "own"), ("key", "own")]).unwrap(), ["token"]);
    }

    #[test]
    fn a_part_of_a_group_is_neither_completed_nor_replaced() {
        let error = generated_keys(&[("crt", "own")]).unwrap_err();
        assert!(error.0.contains("the Secret admin lacks key"), "{error}");
    }
}
