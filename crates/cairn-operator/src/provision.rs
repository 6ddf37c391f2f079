//! The tenants and buckets of Kubernetes namespaces. The operator and the COSI driver both provision them here.

use cairn_admin_api::{Tenant, TenantState};
use cairn_types::BucketName;
use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, Client, ResourceExt};

use crate::bucket::ApiGroup;
use crate::controller::OperatorError;
use crate::gateway::{BucketState, Gateway, GatewayError, GatewayResult};
use crate::operator::Failure;

/// Maps the namespaces of one cluster to tenants.
#[derive(Debug, Clone)]
pub struct Tenants {
    /// The suffix of every tenant's name.
    pub cluster: String,
}

impl Tenants {
    /// Uses the given cluster name, or else the UID of `kube-system`, which every cluster has and never recreates.
    pub async fn of_cluster(client: &Client, given: Option<String>, group: &ApiGroup) -> Result<Self, OperatorError> {
        let cluster = if let Some(given) = given {
            given
        } else {
            let found = Api::<Namespace>::all(client.clone()).get("kube-system").await.map_err(|error| {
                OperatorError(format!(
                    "cannot read the namespace kube-system to identify the cluster: {error}. Set --cluster-name."
                ))
            })?;
            found.uid().unwrap_or_default()
        };
        // Each API group gets its own tenants, so resources with the same name are different buckets.
        Ok(Self { cluster: if *group == ApiGroup::default() { cluster } else { format!("{}.{cluster}", group.as_str()) } })
    }

    /// Returns the two possible tenant names of a namespace, in order of preference.
    pub fn names(&self, namespace: &str, uid: &str) -> [String; 2] {
        let short = uid.split('-').next().unwrap_or_default();
        [format!("{namespace}.{}", self.cluster), format!("{namespace}-{short}.{}", self.cluster)]
    }

    /// Returns the tenant that is bound to the namespace's UID. A recreated namespace has none at first.
    pub async fn find(&self, gateway: &Gateway, namespace: &str, uid: &str) -> GatewayResult<Option<String>> {
        Ok(self.lookup(gateway, namespace, uid, false).await?.map(|tenant| tenant.name))
    }

    /// Returns the tenant of a namespace that may get a new bucket, and creates it if there is none.
    pub async fn provide(&self, gateway: &Gateway, namespace: &Namespace) -> Result<Tenant, Failure> {
        let name = namespace.name_any();
        let uid = namespace.uid().unwrap_or_default();
        self.lookup(gateway, &name, &uid, true).await?.ok_or_else(|| Failure::Stalled {
            reason: "TenantTaken",
            message: format!(
                "both tenant names for the namespace {name} of the cluster {} belong to other namespaces or to deleted tenants; \
                 see `cairn admin tenant list`. Take the name of a deleted tenant with \
                 `cairn admin tenant create {} --uid {uid} --reuse-name`",
                self.cluster,
                self.names(&name, &uid)[1]
            ),
        })
    }

    async fn lookup(&self, gateway: &Gateway, namespace: &str, uid: &str, create: bool) -> GatewayResult<Option<Tenant>> {
        let is_ours = |found: &Tenant| found.uid.as_deref() == Some(uid);
        // Check both names before creating one: the first may have become free after the second was taken.
        let mut free = Vec::new();
        for candidate in self.names(namespace, uid) {
            match gateway.tenant(&candidate).await? {
                Some(found) if is_ours(&found) => return Ok(Some(found)),
                Some(_) => {}
                None => free.push(candidate),
            }
        }
        if !create {
            return Ok(None);
        }
        for name in free {
            return match gateway.create_tenant(&name, Some(uid)).await {
                // A deleted tenant had this name, and its people must not reach the namespace's new tenant (K4).
                Err(GatewayError::InUse(_)) => continue,
                // The first buckets of a namespace race to create its tenant.
                Err(error @ GatewayError::Exists(_)) => gateway.tenant(&name).await?.filter(is_ours).map(Some).ok_or(error),
                outcome => outcome.map(Some),
            };
        }
        Ok(None)
    }
}

/// Explains why the keys of a suspended tenant do not work. `None` for an active tenant.
pub fn suspension(tenant: &Tenant) -> Option<Failure> {
    let effect = match tenant.state {
        TenantState::Active => return None,
        TenantState::ReadOnly => "is read-only",
        TenantState::Suspended => "refuses all requests",
    };
    let data = match &tenant.termination {
        None => "Its data is kept".to_owned(),
        Some(termination) if termination.has_begun => "Its data is being deleted".to_owned(),
        Some(termination) => format!("Its data will be deleted after {}", termination.due),
    };
    let message = format!("a store administrator has suspended the tenant {}, so the bucket {effect}. {data}", tenant.name);
    Some(Failure::Stalled { reason: "TenantSuspended", message })
}

/// Returns a bucket, and creates it if it does not exist.
pub async fn provide_bucket(gateway: &Gateway, tenant: &str, name: &BucketName) -> Result<BucketState, Failure> {
    if let Some(found) = gateway.bucket(tenant, name).await? {
        return Ok(found);
    }
    match gateway.create_bucket(tenant, name).await {
        Ok(()) | Err(GatewayError::Exists(_)) => {}
        Err(GatewayError::TooMany(message)) => return Err(Failure::Stalled { reason: "TooManyBuckets", message }),
        Err(error) => return Err(error.into()),
    }
    let found = gateway.bucket(tenant, name).await?;
    Ok(found.ok_or_else(|| GatewayError::Other("the bucket disappeared right after it was created".to_owned()))?)
}

/// Deletes an empty bucket, and moves any other to the trash. Succeeds if the bucket is gone. Errors:
/// [`GatewayError::Retained`], and [`GatewayError::InUse`] for a bucket that cannot go to the trash.
pub async fn remove_bucket(gateway: &Gateway, tenant: &str, name: &BucketName, found: &BucketState) -> GatewayResult<()> {
    let mut removed = gateway.delete_bucket(tenant, name, &found.created).await;
    if let Err(GatewayError::InUse(_)) = removed {
        removed = gateway.trash_bucket(tenant, name, &found.created).await;
    }
    match removed {
        Err(GatewayError::NotFound(_)) => Ok(()),
        outcome => outcome,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// M4. A gateway of an earlier release sends no state.
    #[test]
    fn a_suspension_is_reported_with_its_effect_and_the_date_of_a_deletion() {
        let report =
            |tenant| suspension(&serde_json::from_value(tenant).unwrap()).map(|failure| (failure.reason(), failure.to_string()));
        assert_eq!(report(json!({ "name": "shop", "created": "" })), None);
        let termination = json!({ "due": "2027-02-01T00:00:00.000Z", "liftsLocks": false, "hasBegun": false });
        for (state, termination, end) in [
            ("suspended", None, "refuses all requests. Its data is kept"),
            ("read-only", Some(termination), "is read-only. Its data will be deleted after 2027-02-01T00:00:00.000Z"),
        ] {
            let (reason, message) =
                report(json!({ "name": "shop", "created": "", "state": state, "termination": termination })).unwrap();
            assert_eq!((reason, message.ends_with(end)), ("TenantSuspended", true), "{message}");
        }
    }
}
