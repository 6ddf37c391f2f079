//! Resolves the names and positions in a request, and reads the clocks, for all handlers.

use std::collections::BTreeMap;

use cairn_admin_api::{BucketRemoval, FailureCode};
use cairn_store::directory::{TenantNames, find_bucket, find_tenant};
use cairn_store::{Store, administration as administered, api as stored};
use cairn_types::{BucketId, BucketName, Now, ObjectKey};

use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::views::iso8601;

/// The gateway's wall clock.
pub fn wall_time() -> cairn_types::WallTime {
    cairn_disk::Environment::real().clock.wall_time()
}

/// Reads catalog time and the wall clock.
pub async fn now(services: &Services) -> ApiResult<Now> {
    Ok(services.directory.now().await?)
}

/// Finds a bucket with its settings, which [`find_bucket`] lacks for a bucket in an additional database.
pub async fn find_with_settings(services: &Services, tenant: &administered::Tenant, name: &str) -> ApiResult<stored::Bucket> {
    let entry = find_bucket(&services.first.store, tenant, name).await?;
    if entry.id.database() == 0 {
        return Ok(entry);
    }
    Ok(stored::Bucket { owner_name: entry.owner_name, ..services.objects.current_bucket(entry.id).await? })
}

/// Finds the bucket to delete. If the request has a creation time, a newer bucket with the same name does not match.
pub async fn find_for_removal(services: &Services, name: &str, removal: &BucketRemoval) -> ApiResult<stored::Bucket> {
    let BucketRemoval { tenant, created } = removal;
    // In an additional database, the name's record has neither the bucket's creation time nor its settings.
    let found = find_with_settings(services, &find_tenant(&services.first.store, tenant.as_deref()).await?, name).await?;
    match created {
        Some(created) if *created != iso8601(found.created_ms) => Err(ApiError::not_found(format!(
            "the bucket {name} that was created at {created} no longer exists; another bucket now has its name"
        ))),
        _ => Ok(found),
    }
}

/// Parses the name for a new or restored bucket.
pub fn parse_new_name(name: &str) -> ApiResult<BucketName> {
    if stored::alias_bucket_id(name).is_some() {
        return Err(ApiError::invalid("the name has the form of a bucket alias, which is reserved; choose another"));
    }
    name.parse().map_err(|error: cairn_types::object::InvalidBucketName| ApiError::invalid(error.to_string()))
}

/// Fails if no bucket may be created now.
pub async fn check_names_are_known(services: &Services) -> ApiResult<()> {
    // A restored catalog may lack a bucket whose objects still exist. A new bucket with that name would hide them permanently.
    // Only a shared catalog has this risk, because an embedded catalog is copied together with its objects.
    let catalog = &services.first.catalog;
    if catalog.is_shared() && catalog.generations().await.map_err(administered::AdministrationError::from)?.has_unreviewed_loss()
    {
        let message = "buckets cannot be created until the restored catalog is reviewed; see `cairn admin catalog status`. \
            Nothing was changed.";
        return Err(ApiError::new(FailureCode::Unavailable, message));
    }
    Ok(())
}

/// Groups buckets by the number of their database.
pub fn by_database(ids: impl Iterator<Item = BucketId>) -> BTreeMap<usize, Vec<BucketId>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for id in ids {
        groups.entry(id.database()).or_default().push(id);
    }
    groups
}

/// Replaces each `#ID` by the name of that tenant, unless it was deleted.
pub async fn name_tenants(store: &Store, tenants: Vec<&mut String>) -> ApiResult<()> {
    let ids: Vec<_> = tenants.iter().filter_map(|tenant| TenantNames::parse_unknown(tenant)).collect();
    let names = TenantNames::read(store, ids).await?;
    for tenant in tenants {
        if let Some(id) = TenantNames::parse_unknown(tenant) {
            *tenant = names.known(id);
        }
    }
    Ok(())
}

/// Parses a listing's position of the form `FIRST:SECOND`. Only the first part may contain a colon.
pub fn parse_key_position<A: std::str::FromStr, B: std::str::FromStr>(text: &str) -> ApiResult<(A, B)> {
    let invalid = || ApiError::invalid("`after` must be the `next` value of the previous response");
    let (first, second) = text.rsplit_once(':').ok_or_else(invalid)?;
    let first = first.parse::<A>().map_err(|_| invalid())?;
    let second = second.parse::<B>().map_err(|_| invalid())?;
    Ok((first, second))
}

pub fn object_key(text: &str) -> ApiResult<ObjectKey> {
    text.parse().map_err(|error| ApiError::invalid(format!("the key is invalid: {error}")))
}
