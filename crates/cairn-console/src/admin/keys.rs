//! Lists, creates and narrows access keys.

use cairn_admin_api::{Access, Grant, Key, KeyFilter, KeyOwner, KeyScope, ManagedBy, NarrowKey, NewKey, Scope, endpoints};
use cairn_admin_server::Authority;
use serde::Deserialize;
use serde::de::value::{self, StrDeserializer};

use super::bucket::ManagedBucket;
use super::{Administrator, buckets_of};
use crate::reply::{Outcome, Problem, Reply};
use crate::values::{Values, values};
use crate::visit::Fields;

/// The most buckets that a form offers. The name of any other can be typed.
const CHOICES_MAX: u32 = 1000;
/// The most keys that a bucket's page shows.
const OF_BUCKET_MAX: usize = 20;
/// The console cannot create a root key, so this is the one place that names the command.
const ROOT_WARNING: &str = "It is a root key. If it is the last one, only `cairn admin key create --root` can create another.";

/// The `NAMESPACE/NAME` of the Bucket resource that a key belongs to.
pub fn resource(key: &Key) -> Option<String> {
    let Some(ManagedBy::Operator { namespace, name, .. }) = &key.managed_by else { return None };
    Some(format!("{namespace}/{name}"))
}

pub async fn page(administrator: &Administrator<'_>) -> Outcome<impl Values> {
    let filter = KeyFilter { tenant: Some(administrator.tenant().to_owned()), ..KeyFilter::default() };
    let text = |key: &Key| {
        let owner = key.user.as_ref().unwrap_or(&key.account);
        let buckets: Vec<_> = key.grants.iter().filter_map(|grant| grant.bucket.as_deref()).collect();
        format!("{}\n{}\n{owner}\n{}", key.access_key_id, key.description, buckets.join("\n"))
    };
    let (keys, pager) = administrator.search(move || endpoints::ListKeys(filter.clone()), text).await?;
    let bucket_names = bucket_names(administrator).await;
    administrator
        .with_tenants(
            values! { rows: keys.into_iter().map(row).collect::<Vec<_>>(), bucket_names, root_warning: ROOT_WARNING, ..pager },
        )
        .await
}

/// The keys that may reach a bucket. Keys that name the bucket come first.
pub async fn of_bucket(bucket: &ManagedBucket<'_>) -> Outcome<impl Values + use<>> {
    let mut keys = bucket.reaching_keys().await?;
    let names_it = |key: &Key| key.grants.iter().any(|grant| grant.bucket.as_deref() == Some(bucket.name));
    keys.sort_by_key(|key| !names_it(key));
    let omitted = keys.len().saturating_sub(OF_BUCKET_MAX);
    Ok(values! { rows: keys.into_iter().take(OF_BUCKET_MAX).map(row).collect::<Vec<_>>(), omitted })
}

/// The bucket names that a form offers. A failure gives an empty list, because an administrator must be able to revoke keys while
/// the buckets cannot be listed.
pub async fn bucket_names(administrator: &Administrator<'_>) -> Vec<String> {
    if let Authority::Member { .. } = administrator.authority {
        // The admin API would refuse the request, and log it.
        return Vec::new();
    }
    let Ok(buckets) = administrator.list(buckets_of(administrator.tenant()), None, CHOICES_MAX).await else { return Vec::new() };
    buckets.items.into_iter().map(|bucket| bucket.name).collect()
}

fn row(key: Key) -> impl Values {
    let names =
        key.grants.iter().filter_map(|grant| if grant.scope == Scope::Tenant { Some("*") } else { grant.bucket.as_deref() });
    let level = key.grants.first().map(|grant| grant.access);
    values! {
        permissions: cairn_admin_client::key_permissions(&key), resource: resource(&key),
        is_root: key.grants.iter().any(|grant| grant.scope == Scope::Store),
        // The values of the form that narrows the key.
        buckets: names.collect::<Vec<_>>().join(", "),
        // The form has one access level for all buckets. A key with several levels gets `None`, because any one level would
        // remove access that the user means to keep.
        access: level.filter(|level| key.grants.iter().all(|grant| grant.access == *level)),
        ..key
    }
}

pub async fn create(administrator: &Administrator<'_>) -> Outcome<impl Values> {
    let fields = &administrator.visit.fields;
    let tenant = fields.required("tenant")?;
    let text = |name| fields.typed(name).map(str::to_owned);
    let manage_users = fields.has("manage_users");
    let key = NewKey {
        tenant: Some(tenant.to_owned()),
        account: if fields.has("for_application") || manage_users { None } else { own_account(administrator, tenant).await? },
        manage_users,
        grants: grants(fields)?,
        description: text("description"),
        expires: text("expires"),
        scope: KeyScope { prefix: text("prefix"), no_delete: fields.has("no_delete"), ..KeyScope::default() },
        ..NewKey::default()
    };
    issue(administrator, key).await
}

/// Creates a key, and adds the state of its tenant, which decides whether the key works.
pub(super) async fn issue(administrator: &Administrator<'_>, key: NewKey) -> Outcome<impl Values + use<>> {
    let created = administrator.call(endpoints::CreateKey(key)).await?;
    // The admin API would refuse a member, and log it. No failure may hide the secret.
    let tenant_state = if administrator.administers(&created.key.tenant) {
        administrator.call(endpoints::GetTenant(created.key.tenant.clone())).await.ok().map(|tenant| tenant.state)
    } else {
        None
    };
    Ok(values! { tenant_state, ..created })
}

pub async fn narrow(administrator: &Administrator<'_>) -> Outcome {
    let fields = &administrator.visit.fields;
    let request = endpoints::NarrowKey(fields.exact("id").to_owned(), KeyOwner::default(), NarrowKey { grants: grants(fields)? });
    let key = administrator.call(request).await?;
    Ok(Reply::done(format!("Access of {}: {}.", key.access_key_id, cairn_admin_client::key_permissions(&key))))
}

/// The name of the signed-in person's own account, if it is in `tenant`. A key in that account follows the person's role, and is
/// revoked when the person is removed.
async fn own_account(administrator: &Administrator<'_>, tenant: &str) -> Outcome<Option<String>> {
    let Some(key) = &administrator.key else { return Ok(None) };
    let own = administrator.visit.services()?.directory.tenant(key.tenant).await?;
    let is_own_tenant = own.is_some_and(|own| own.name.as_str() == tenant);
    Ok(if is_own_tenant { Some(key.account_name.to_string()) } else { None })
}

fn grants(fields: &Fields) -> Outcome<Vec<Grant>> {
    let access = Access::deserialize(StrDeserializer::<value::Error>::new(fields.required("access")?));
    let access = access.map_err(|_| Problem::invalid("Choose the access."))?;
    let grant = |name| match name {
        "*" => Grant { scope: Scope::Tenant, bucket: None, access },
        name => Grant { scope: Scope::Bucket, bucket: Some(name.to_owned()), access },
    };
    Ok(fields.required("buckets")?.split([',', ' ']).filter(|name| !name.is_empty()).map(grant).collect())
}
