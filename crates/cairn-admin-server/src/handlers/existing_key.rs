//! Decides whether the key that a request describes already exists.
//!
//! Within one gateway, the lock on the directory makes this check and the creation of the key atomic. Two gateways can still each
//! create a key with the same description at the same moment, because the catalog has no index of descriptions.

use cairn_admin_api::FailureCode;
use cairn_store::administration::{AccessKeyInfo, Tenant};
use cairn_store::api::Author;
use cairn_store::directory::{
    Actor, GRANTS_MAX, KeyFilter, KeyRequest, NamedScope, Reach, find_account, find_bucket, find_tenant,
};
use cairn_types::Now;
use cairn_types::records::{Grant, GrantScope, KeyScopeRecord};

use super::bucket_policy;
use crate::Services;
use crate::error::{ApiError, ApiResult};

const PAGE: u32 = 1000;
/// An expiry date is converted to a lifetime and back, which can round it.
const EXPIRY_ROUNDING_MS: u64 = 1000;

/// Fails with `Exists` if the key exists as requested, and with `InUse` if another one has its ID or its description, or
/// if the key was deleted (K6).
pub(super) async fn check_missing(author: &Author, services: &Services, request: &KeyRequest, actor: &Actor) -> ApiResult<()> {
    if request.credentials.is_none() && request.description.trim().is_empty() {
        return Err(ApiError::invalid("the description identifies an existing key, so it must not be empty"));
    }
    // The creation of the key refuses a request with too many grants, so do not look up each grant here.
    if request.grants.len() > GRANTS_MAX {
        return Ok(());
    }
    let tenant = find_tenant(&services.first.store, request.tenant.as_deref()).await?;
    let description = &request.description;
    let is_generated = request.credentials.is_none();
    // The record is written after the key and read before it, so a key that another copy of the script creates is never missed.
    let has_had_key = is_generated && services.directory.script_has_had_key(tenant.id, description, actor).await?;
    let Some(key) = find(services, &tenant, request, actor).await? else {
        if let Some(given) = &request.credentials
            && services.directory.has_key(&given.access_key_id).await?
        {
            return Err(conflict(&given.access_key_id, &format!("is not a key of the tenant {}", tenant.name)));
        }
        if has_had_key {
            return Err(ApiError::new(
                FailureCode::InUse,
                format!(
                    "the key with the description {description:?} was deleted, and a script does not create it again. To issue a \
                     new one, run the command once without --ignore-existing. Nothing was changed."
                ),
            ));
        }
        return Ok(());
    };
    if is_generated && !has_had_key {
        services.directory.record_key_of_script(author, tenant.id, description, actor).await;
    }
    let id = &key.access_key_id;
    Err(match difference(services, &tenant, request, &key).await? {
        Some(difference) => conflict(id, difference),
        None => ApiError::new(FailureCode::Exists, format!("the key {id} already exists. Nothing was changed.")),
    })
}

fn conflict(id: &str, difference: &str) -> ApiError {
    let message = format!("the key {id} exists, but {difference}. Nothing was changed. See `cairn admin key show {id}`.");
    ApiError::new(FailureCode::InUse, message)
}

/// Finds the key with the request's access key ID or, if the request has none, with its description. Considers only the keys that
/// the actor may list (K4). If several match, as after a rotation, the newest key is the one in use.
async fn find(services: &Services, tenant: &Tenant, request: &KeyRequest, actor: &Actor) -> ApiResult<Option<AccessKeyInfo>> {
    let account = if actor.reach == Reach::OwnKeys { request.account.clone() } else { None };
    let filter = KeyFilter { tenant: Some(tenant.name.to_string()), account, ..KeyFilter::default() };
    let is_meant = |key: &AccessKeyInfo| match &request.credentials {
        Some(given) => key.access_key_id == given.access_key_id,
        None => key.description == request.description,
    };
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let page = services.directory.list_keys(&filter, after, PAGE, actor).await?;
        found.extend(page.keys.into_iter().filter(is_meant));
        after = page.next;
        if after.is_none() {
            return Ok(found.into_iter().max_by_key(|key| key.created_ms));
        }
    }
}

async fn difference(
    services: &Services,
    tenant: &Tenant,
    request: &KeyRequest,
    key: &AccessKeyInfo,
) -> ApiResult<Option<&'static str>> {
    if let Some(given) = &request.credentials
        && !services.directory.has_credentials(given).await?
    {
        return Ok(Some("has another secret"));
    }
    let mut grants = Vec::new();
    let mut owns_granted_bucket = false;
    for grant in &request.grants {
        let scope = match &grant.scope {
            NamedScope::Store => GrantScope::Store,
            NamedScope::Tenant => GrantScope::Tenant,
            NamedScope::Bucket(name) => {
                let bucket = find_bucket(&services.first.store, tenant, name).await?;
                owns_granted_bucket |= bucket.owner == key.account;
                GrantScope::Bucket(bucket.id)
            }
        };
        grants.push(Grant { scope, access: grant.access });
    }
    let has_account = match &request.account {
        Some(account) => find_account(&services.first.store, tenant, account).await?.id == key.account,
        // If the request names no account, a new key gets the account of its user, the owner of one of its buckets, or `root`.
        None => key.user.is_some() || owns_granted_bucket || key.account_name == "root",
    };
    let lower = |name: Option<&str>| name.map(str::to_ascii_lowercase);
    let has_user = lower(key.user.as_deref()) == lower(request.user.as_deref());
    Ok(if !has_account || !has_user {
        Some("has another owner")
    } else if !has_permissions(key, request, &grants) {
        Some("has other permissions")
    } else if !key.enabled {
        Some("is disabled")
    } else if key.is_user_disabled {
        Some("its user is disabled")
    } else {
        expiry_difference(key, request.expires, services.directory.now().await?)
    })
}

/// Whether a key has exactly the requested permissions. `grants` are those of the request, with bucket IDs for the names.
fn has_permissions(key: &AccessKeyInfo, request: &KeyRequest, grants: &[Grant]) -> bool {
    let has_all_grants = grants.iter().all(|grant| key.grants.contains(grant));
    let has_no_other_grant = key.grants.iter().all(|grant| grants.contains(grant));
    let has_same_options =
        key.details.own_buckets == request.own_buckets && key.details.origin.manages_users == request.manages_users;
    has_all_grants && has_no_other_grant && has_same_options && is_same_scope(&key.details.scope, &request.scope)
}

fn is_same_scope(one: &KeyScopeRecord, other: &KeyScopeRecord) -> bool {
    let without_policy = |scope: &KeyScopeRecord| KeyScopeRecord { policy: None, ..scope.clone() };
    without_policy(one) == without_policy(other) && bucket_policy::is_same(one.policy.as_deref(), other.policy.as_deref())
}

/// How the key's expiry differs from the requested one, if it does. A lifetime such as `90d` ends later each time it is
/// requested, so a key that expires earlier than requested still matches.
fn expiry_difference(key: &AccessKeyInfo, wanted: Option<Now>, now: Now) -> Option<&'static str> {
    let ends = key.details.expires_wall.or_else(|| key.expires.map(|deadline| now.date_of(deadline)));
    match (ends, wanted) {
        (Some(ends), _) if ends <= now.wall => Some("has expired"),
        (Some(ends), Some(wanted)) if ends.0 <= wanted.wall.0 + EXPIRY_ROUNDING_MS => None,
        (None, None) => None,
        _ => Some("has another expiry"),
    }
}
