//! Reads COSI's resources, because its calls do not say which namespace they are for.

use std::collections::HashSet;

use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, ObjectMeta};
use kube::{Api, Client, ResourceExt};

use super::wire::Parameters;
use crate::controller::OperatorError;

/// A COSI Bucket.
pub struct Bucket {
    /// Its `status.bucketID`, which is empty until the driver has created the bucket.
    pub id: String,
    /// The namespace of its current claim. COSI's controller sets it to that of any claim that names the Bucket.
    pub claim_namespace: String,
    /// The UID of its current claim.
    pub claim_uid: String,
    /// The parameters that its class had when it was created.
    pub parameters: Parameters,
}

/// A COSI BucketAccess that some driver has granted.
pub struct GrantedAccess {
    pub namespace: String,
    /// Its [`account_name`].
    pub account: String,
    /// Its `status.accountID`. That differs from `account` if the BucketAccess was restored from a backup.
    pub account_id: String,
}

/// A client for the resources that the driver reads.
pub struct Resources {
    client: Client,
}

fn resource(kind: &str, plural: &str) -> ApiResource {
    ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk("objectstorage.k8s.io", "v1alpha1", kind), plural)
}

fn text<'a>(object: &'a DynamicObject, pointer: &str) -> &'a str {
    object.data.pointer(pointer).and_then(|value| value.as_str()).unwrap_or_default()
}

/// Returns the name under which the sidecar requests the key of a BucketAccess.
pub fn account_name(access: &ObjectMeta) -> String {
    format!("ba-{}", access.uid.as_deref().unwrap_or_default())
}

/// Returns the UID of the claim for which COSI's controller made a Bucket. `None` for a name that an administrator chose.
pub fn first_claim_uid(bucket: &str) -> Option<&str> {
    let is_uid = |text: &&str| text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    bucket.strip_prefix("bucket-").filter(is_uid)
}

impl Resources {
    pub fn new(client: Client) -> Self {
        Self { client }
    }

    /// The Secrets of the driver's own namespace.
    pub fn secrets(&self) -> Api<Secret> {
        Api::default_namespaced(self.client.clone())
    }

    /// The BucketAccesses of one namespace, or of all.
    pub fn accesses(&self, namespace: Option<&str>) -> Api<DynamicObject> {
        let client = self.client.clone();
        let resource = resource("BucketAccess", "bucketaccesses");
        match namespace {
            Some(namespace) => Api::namespaced_with(client, namespace, &resource),
            None => Api::all_with(client, &resource),
        }
    }

    /// Checks that COSI is installed and that the driver may read its resources.
    pub async fn check_installed(&self) -> Result<(), OperatorError> {
        match self.accesses(None).list_metadata(&ListParams::default().limit(1)).await {
            Ok(_) => Ok(()),
            Err(kube::Error::Api(status)) if status.code == http::StatusCode::NOT_FOUND => Err(OperatorError(
                "the cluster does not serve objectstorage.k8s.io/v1alpha1. Install the CRDs and the controller of COSI v0.2.2."
                    .to_owned(),
            )),
            Err(error) => Err(OperatorError(format!("cannot list the BucketAccesses: {error}"))),
        }
    }

    pub async fn namespace(&self, name: &str) -> Result<Option<Namespace>, kube::Error> {
        Api::all(self.client.clone()).get_opt(name).await
    }

    pub async fn bucket(&self, name: &str) -> Result<Option<Bucket>, kube::Error> {
        let buckets: Api<DynamicObject> = Api::all_with(self.client.clone(), &resource("Bucket", "buckets"));
        Ok(buckets.get_opt(name).await?.map(|found| Bucket {
            id: text(&found, "/status/bucketID").to_owned(),
            claim_namespace: text(&found, "/spec/bucketClaim/namespace").to_owned(),
            claim_uid: text(&found, "/spec/bucketClaim/uid").to_owned(),
            parameters: serde_json::from_value(found.data["spec"]["parameters"].clone()).unwrap_or_default(),
        }))
    }

    /// Returns the granted BucketAccesses of all namespaces, including those that are being deleted.
    pub async fn granted_accesses(&self) -> Result<Vec<GrantedAccess>, kube::Error> {
        let accesses = self.accesses(None).list(&ListParams::default()).await?;
        let all = accesses.iter().map(|access| GrantedAccess {
            namespace: access.namespace().unwrap_or_default(),
            account: account_name(&access.metadata),
            account_id: text(access, "/status/accountID").to_owned(),
        });
        Ok(all.filter(|access| !access.account_id.is_empty()).collect())
    }

    /// Returns the account names of the BucketAccesses that are not being deleted.
    pub async fn live_accounts(&self, namespace: Option<&str>) -> Result<HashSet<String>, kube::Error> {
        let accesses = self.accesses(namespace).list_metadata(&ListParams::default()).await?;
        let live = accesses.iter().map(|access| &access.metadata).filter(|access| access.deletion_timestamp.is_none());
        Ok(live.map(account_name).collect())
    }

    /// Returns the name of a claim on the Bucket that is not being deleted.
    pub async fn live_claim(&self, namespace: &str, bucket: &str) -> Result<Option<String>, kube::Error> {
        let claims: Api<DynamicObject> =
            Api::namespaced_with(self.client.clone(), namespace, &resource("BucketClaim", "bucketclaims"));
        let is_live = |claim: &DynamicObject| {
            let is_first = first_claim_uid(bucket).is_some_and(|uid| claim.metadata.uid.as_deref() == Some(uid));
            claim.metadata.deletion_timestamp.is_none() && (is_first || text(claim, "/spec/existingBucketName") == bucket)
        };
        Ok(claims.list(&ListParams::default()).await?.into_iter().find(is_live).map(|claim| claim.name_any()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_generated_names_hold_a_claim_uid() {
        let uid = "9b1c8a2e-0000-4000-8000-000000000000";
        assert_eq!(first_claim_uid(&format!("bucket-{uid}")), Some(uid));
        assert_eq!([first_claim_uid("bucket-of-photos"), first_claim_uid(uid)], [None, None]);
    }
}
