//! Maintains one role in the gateway for each entry of `spec.serviceAccounts`.
//!
//! Like a key, a role names its owner, so it needs no entry in `status.applied`. Roles are immutable: a
//! change replaces the role, which ends its sessions.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ServiceAccount;
use kube::Api;
use kube::api::ObjectMeta;
use sha2::{Digest as _, Sha256};

use crate::bucket::Bucket;
use crate::credentials::Owner;
use crate::gateway::{GatewayError, Permissions, Role};
use crate::operator::{Failure, Operator};

/// AWS's limit on the length of a role name.
const NAME_LENGTH_MAX: usize = 64;

/// Returns `BUCKET@ACCOUNT`, or its start and a digest if that is too long. Neither name can contain `@` or `+`. Pod specs
/// contain the result, so it must never change.
fn name(bucket: &str, account: &str) -> String {
    let name = format!("{bucket}@{account}");
    if name.len() <= NAME_LENGTH_MAX {
        return name;
    }
    let digest = hex::encode(&Sha256::digest(&name)[..8]);
    let start: String = name.chars().take(NAME_LENGTH_MAX - 1 - digest.len()).collect();
    format!("{start}+{digest}")
}

/// Returns the roles by service account, for those accounts that exist. Adds a failure for each of the others.
async fn wanted<'a>(
    operator: &Operator,
    bucket: &'a Bucket,
    failures: &mut Vec<Failure>,
) -> Result<BTreeMap<&'a str, Role>, kube::Error> {
    let owner = Owner::of(bucket);
    let mut roles = BTreeMap::new();
    let Some(issuer) = &operator.issuer else { return Ok(roles) };
    let accounts: Api<ServiceAccount> = Api::namespaced(operator.client.clone(), &owner.namespace);
    for account in &bucket.spec.service_accounts {
        let Some(uid) = accounts.get_metadata_opt(&account.name).await?.and_then(|found| found.metadata.uid) else {
            let message = format!("spec.serviceAccounts: waiting for the service account {} to be created", account.name);
            failures.push(Failure::Pending { reason: "ServiceAccountNotFound", message });
            continue;
        };
        let role = Role {
            name: name(&owner.name, &account.name),
            managed_by: owner.issuer(None),
            issuer: issuer.clone(),
            subjects: vec![format!("system:serviceaccount:{}:{}", owner.namespace, account.name)],
            account_uid: Some(uid),
            grant: Some((owner.name.clone(), Permissions::new(account.readonly, account.prefix.as_ref()))),
        };
        roles.insert(account.name.as_str(), role);
    }
    Ok(roles)
}

/// Returns the role ARNs by service account, or `None` if a request failed. Adds every failure to `failures`.
pub async fn reconcile(
    operator: &Operator,
    tenant: &str,
    bucket: &Bucket,
    failures: &mut Vec<Failure>,
) -> Option<BTreeMap<String, String>> {
    let mut arns = BTreeMap::new();
    let outcome = async {
        let wanted = wanted(operator, bucket, failures).await?;
        let found = operator.gateway.roles(tenant, &Owner::of(bucket).description_prefix()).await?;
        for (role, _) in &found {
            if !wanted.values().any(|wanted| wanted == role) {
                operator.gateway.delete_role(tenant, &role.name).await?;
            }
        }
        if bucket.spec.service_accounts.is_empty() {
            return Ok(());
        }
        if operator.issuer.is_none() {
            let message = "spec.serviceAccounts: an administrator must set the chart's workloadIdentity.issuer".to_owned();
            return Err(Failure::Stalled { reason: "WorkloadIdentityDisabled", message });
        }
        for (account, role) in &wanted {
            let arn = match found.iter().find(|(found, _)| found == role) {
                Some((_, arn)) => Ok(arn.clone()),
                None => operator.gateway.create_role(tenant, role).await,
            };
            match arn {
                Ok(arn) => drop(arns.insert((*account).to_owned(), arn)),
                Err(GatewayError::Exists(cause) | GatewayError::Invalid(cause)) => {
                    let message = format!("spec.serviceAccounts: {cause}");
                    failures.push(Failure::Stalled { reason: "InvalidConfiguration", message });
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
    .await;
    let has_failed_request = outcome.as_ref().is_err_and(Failure::is_request);
    failures.extend(outcome.err());
    if has_failed_request { None } else { Some(arns) }
}

/// Whether the Bucket lists this service account.
pub fn is_listed(bucket: &Bucket, account: &ObjectMeta) -> bool {
    bucket.metadata.namespace == account.namespace
        && bucket.spec.service_accounts.iter().any(|listed| Some(&listed.name) == account.name.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_names_are_stable_short_and_distinct() {
        assert_eq!(name("my-data", "web"), "my-data@web");
        let bucket = "b".repeat(63);
        assert_eq!(name(&bucket, "web"), format!("{}+054bebc6ab273e5c", "b".repeat(47)));
        assert_ne!(name(&bucket, "web"), name(&bucket, "web2"));
        assert_eq!(name(&bucket, &"a".repeat(253)).len(), NAME_LENGTH_MAX);
    }
}
