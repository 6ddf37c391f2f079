//! Writes the manifests of existing buckets, and names what a manifest cannot express. It reads no secret.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use cairn_admin_api::{self as api, DEFAULT_ACCOUNT, endpoints};
use cairn_types::BucketName;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use serde_json::json;

use super::keys::holder;
use super::run::Tenant;
use super::schema::Schema;
use super::{CONCURRENCY, DEFAULT_KEY, DEFAULT_TENANT, SKIP};
use crate::bucket::{BucketSpec, GROUP, Prefix, User};
use crate::configuration::stored;
use crate::credentials::check_user_name;
use crate::gateway::{Access, Field, Gateway, GatewayError, GatewayResult, Key, Permissions};
use crate::settings::{RETENTION_DAYS, quota_field};

/// The manifests of some buckets. Its JSON is a Kubernetes List.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Export {
    api_version: &'static str,
    kind: &'static str,
    items: Vec<Resource>,
    #[serde(skip)]
    skipped_tenants: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Resource {
    api_version: String,
    kind: &'static str,
    metadata: Metadata,
    spec: BucketSpec,
    /// What the bucket has besides the spec.
    #[serde(skip)]
    omitted: Vec<String>,
}

#[derive(Serialize)]
struct Metadata {
    name: String,
    namespace: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<&'static str, &'static str>,
}

impl Export {
    /// One YAML document for each bucket, with a comment on what it lacks.
    pub fn to_yaml(&self) -> Result<String, String> {
        let mut text = "# Manifests have no objects, tags, ACLs, secrets or settings of tenants.\n".to_owned();
        for resource in &self.items {
            text.push_str("---\n");
            if !resource.omitted.is_empty() {
                let _ = writeln!(text, "# Not exported: {}", resource.omitted.join("; "));
            }
            text.push_str(&serde_saphyr::to_string(resource).map_err(|error| error.to_string())?);
        }
        Ok(text)
    }

    /// A sentence for each bucket that is incomplete, and for each tenant that was skipped.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let incomplete = self.items.iter().filter(|resource| !resource.omitted.is_empty());
        let buckets = incomplete.map(|Resource { metadata, omitted, .. }| {
            format!("not exported from {}/{}: {}", metadata.namespace, metadata.name, omitted.join("; "))
        });
        let skipped = self.skipped_tenants.iter();
        buckets
            .chain(skipped.map(|name| format!("the tenant {name} belongs to a Kubernetes namespace, and was skipped")))
            .collect()
    }
}

/// Exports the named buckets of one tenant, or else all buckets of that tenant or of the store.
pub async fn export(gateway: &Gateway, tenant: Option<&str>, names: &[String]) -> Result<Export, api::Failure> {
    let admin = &gateway.admin;
    let tenants = match tenant.or((!names.is_empty()).then_some(DEFAULT_TENANT)) {
        Some(name) => vec![admin.call(endpoints::GetTenant(name.to_owned())).await?],
        None => admin.list(endpoints::ListTenants(api::TenantSearch::default())).await?,
    };
    let (bound, mut tenants): (Vec<_>, Vec<_>) = tenants.into_iter().partition(|tenant| tenant.uid.is_some());
    tenants.sort_by(|first, second| first.name.cmp(&second.name));
    let domains = admin.list(endpoints::ListDomains(api::Page::default())).await?;
    let exporter =
        Exporter { gateway, schema: Schema::new(), with_domain: domains.into_iter().map(|domain| domain.alias).collect() };
    let exports: Vec<_> = tenants.iter().map(|tenant| exporter.tenant(&tenant.name, names)).collect();
    let items = stream::iter(exports).buffered(CONCURRENCY).try_concat().await?;
    Ok(Export { api_version: "v1", kind: "List", items, skipped_tenants: bound.into_iter().map(|tenant| tenant.name).collect() })
}

struct Exporter<'a> {
    gateway: &'a Gateway,
    schema: Schema,
    /// The aliases of the buckets that have a custom domain.
    with_domain: BTreeSet<String>,
}

impl Exporter<'_> {
    async fn tenant(&self, name: &str, names: &[String]) -> Result<Vec<Resource>, api::Failure> {
        let admin = &self.gateway.admin;
        let own = || Some(name.to_owned());
        let mut buckets = Vec::new();
        for bucket in names.iter().collect::<BTreeSet<_>>() {
            buckets.push(admin.call(endpoints::GetBucket(bucket.clone(), api::InTenant { tenant: own() })).await?);
        }
        if names.is_empty() {
            buckets = admin.list(endpoints::ListBuckets(api::BucketSearch::of(own()))).await?;
        }
        let failed = |error: GatewayError| api::Failure::new(api::FailureCode::Unavailable, format!("tenant {name}: {error}"));
        let tenant = Tenant::read(self.gateway, name).await.map_err(failed)?;
        let keys = admin.list(endpoints::ListKeys(api::KeyFilter { tenant: own(), ..Default::default() })).await?;
        let roles = admin.list(endpoints::ListRoles(api::RoleFilter { tenant: own(), ..Default::default() })).await?;
        // How many keys and roles have a grant on each bucket.
        let mut holders = BTreeMap::<&str, usize>::new();
        for grant in keys.iter().flat_map(|key| &key.grants).chain(roles.iter().flat_map(|role| &role.grants)) {
            *holders.entry(grant.bucket.as_deref().unwrap_or_default()).or_default() += 1;
        }
        let mut resources = Vec::new();
        for bucket in &buckets {
            let holders = holders.get(bucket.name.as_str()).copied().unwrap_or_default();
            resources.push(self.bucket(bucket, tenant.keys_of(&bucket.name), holders).await.map_err(failed)?);
        }
        Ok(resources)
    }

    async fn bucket(&self, bucket: &api::Bucket, issued: &[Key], holders: usize) -> GatewayResult<Resource> {
        // A manifest without a setting that could not be read would look complete.
        if let Some(problem) = &bucket.problem {
            return Err(GatewayError::Other(problem.clone()));
        }
        let name: BucketName = bucket.name.parse().map_err(|error| GatewayError::Other(format!("{error}")))?;
        let mut omitted = Vec::new();
        let mut fields = json!({});
        for field in Field::ALL {
            let Some(text) = self.gateway.configuration(&bucket.tenant, &name, field).await? else { continue };
            let is_valid = |value: &serde_json::Value| self.schema.check(&mut json!({ field.name(): value })).is_empty();
            match stored::field_value(field, &text).filter(is_valid) {
                Some(value) => fields[field.name()] = value,
                None => omitted.push(format!("{}, which the field cannot express", field.name())),
            }
        }
        let mut spec: BucketSpec = serde_json::from_value(fields).map_err(|error| GatewayError::Other(error.to_string()))?;
        spec.versioning =
            (bucket.versioning != api::Versioning::Unversioned).then_some(bucket.versioning == api::Versioning::Enabled);
        spec.quota = quota_field(bucket.quota);
        let retention = api::DefaultRetention { mode: api::RetentionMode::Compliance, days: RETENTION_DAYS };
        spec.locking = (bucket.object_lock == Some(api::ObjectLock { default_retention: Some(retention) })).then_some(true);
        add_users(&mut spec, &bucket.name, issued);
        let default_keys: Vec<_> = issued.iter().filter(|key| holder(key).is_some_and(|holder| holder.user.is_none())).collect();
        let read_write = Some((bucket.name.clone(), Permissions::new(false, None)));
        let has_default_key = default_keys.iter().any(|key| key.grant == read_write);
        let policy = endpoints::GetBucketConfig(
            bucket.name.clone(),
            "policy".to_owned(),
            api::InTenant { tenant: Some(bucket.tenant.clone()) },
        );
        let level = api::BlockLevel { tenant: Some(bucket.tenant.clone()), bucket: Some(bucket.name.clone()) };
        let block = self.gateway.admin.call(endpoints::GetPublicAccessBlock(level)).await?.bucket;
        let others = [
            (bucket.object_lock.is_some() && spec.locking.is_none(), "Object Lock with another default retention"),
            (self.gateway.admin.call(policy).await?.document.is_some(), "the bucket policy"),
            (block.is_some_and(|block| block != api::PublicAccessBlock::default()), "Block Public Access"),
            (!has_default_key && !default_keys.is_empty(), "the default user's key, which was narrowed or has ended"),
            (bucket.rate.is_some(), "rate limits"),
            (bucket.owner != DEFAULT_ACCOUNT, "the owning account"),
            (bucket.alias.as_ref().is_some_and(|alias| self.with_domain.contains(alias)), "custom domains"),
            (holders > issued.iter().filter(|key| key.grant.is_some()).count(), "keys or roles that no manifest has issued"),
        ];
        omitted.extend(others.into_iter().filter(|(has, _)| *has).map(|(_, what)| what.to_owned()));
        // Kubernetes accepts `defaultUser: false` only beside other users.
        spec.default_user = (default_keys.is_empty() && !spec.users.is_empty()).then_some(false);
        let annotations = (!has_default_key && spec.has_default_user()).then_some((DEFAULT_KEY, SKIP)).into_iter().collect();
        let metadata = Metadata { name: bucket.name.clone(), namespace: bucket.tenant.clone(), annotations };
        Ok(Resource { api_version: format!("{GROUP}/v1alpha1"), kind: "Bucket", metadata, spec, omitted })
    }
}

/// Adds the named user of each valid key.
fn add_users(spec: &mut BucketSpec, bucket: &str, issued: &[Key]) {
    for key in issued {
        if let Some((_, permissions)) = key.grant.as_ref().filter(|(name, _)| name == bucket)
            && let Some(name) = holder(key).and_then(|holder| holder.user).filter(|name| check_user_name(name).is_ok())
        {
            let user = User { readonly: permissions.access == Access::Read, prefix: permissions.prefix.clone().map(Prefix) };
            spec.users.insert(name.to_owned(), user);
        }
    }
}
