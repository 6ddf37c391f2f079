//! Writes the manifests of existing buckets, and names what a manifest cannot express. It reads no secret.
//!
//! An export grants no more than its source (ADR 109), so a grant is omitted together with a restriction that may concern it.

mod restrictions;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use cairn_admin_api::{self as api, DEFAULT_ACCOUNT, endpoints};
use cairn_config::escape;
use cairn_policy::{Policy, PolicyKind};
use cairn_types::BucketName;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};

use self::restrictions::Restrictions;
use super::access::{Clients, acl_grants};
use super::keys::holder;
use super::run::Tenant;
use super::schema::Schema;
use super::{CONCURRENCY, DEFAULT_KEY, DEFAULT_TENANT, NOT_EXPORTED, SKIP, user_path};
use crate::bucket::{BucketSpec, GROUP, ObjectOwnership, Prefix, User};
use crate::configuration::{digest, stored};
use crate::credentials::check_user_name;
use crate::gateway::{Access, Documents, Field, Gateway, GatewayError, GatewayResult, Key, Permissions};
use crate::settings::{LOCKING, quota_field, retention_field};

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
    annotations: BTreeMap<&'static str, String>,
}

impl Resource {
    fn to_yaml(&self) -> Result<String, String> {
        let json = serde_json::to_string(self).map_err(|error| error.to_string())?;
        if !json.contains(escape::is_hidden) {
            return serde_saphyr::to_string(self).map_err(|error| error.to_string());
        }
        // The command's output escapes hidden characters, which would change an unquoted value. Write JSON instead: it is valid
        // YAML and has each string in quotes, where YAML's `\U` escapes preserve the value.
        let escaped = |one: char| if escape::is_hidden(one) { format!("\\U{:08x}", u32::from(one)) } else { one.to_string() };
        Ok(json.chars().map(escaped).collect::<String>() + "\n")
    }
}

impl Export {
    /// One YAML document for each bucket, with a comment for each thing that it lacks.
    pub fn to_yaml(&self) -> Result<String, String> {
        let mut text = "# Manifests have no objects, tags, ACLs, secrets or settings of tenants.\n".to_owned();
        for resource in &self.items {
            text.push_str("---\n");
            for omitted in &resource.omitted {
                let _ = writeln!(text, "# Not exported: {}", escape::line(omitted));
            }
            text.push_str(&resource.to_yaml()?);
        }
        Ok(text)
    }

    /// A sentence for each bucket that is incomplete, and for each tenant that was skipped.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let incomplete = self.items.iter().filter(|resource| !resource.omitted.is_empty());
        let buckets = incomplete.map(|Resource { metadata, omitted, .. }| {
            format!("not exported from {}/{}: {}", metadata.namespace, metadata.name, escape::line(&omitted.join("; ")))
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
    let tenants = if tenant.is_none() && names.is_empty() {
        admin.list(endpoints::ListTenants(api::TenantSearch::default())).await?
    } else {
        vec![admin.call(endpoints::GetTenant(tenant.unwrap_or(DEFAULT_TENANT).to_owned())).await?]
    };
    let (bound, mut tenants): (Vec<_>, Vec<_>) = tenants.into_iter().partition(|tenant| tenant.uid.is_some());
    tenants.sort_by(|first, second| first.name.cmp(&second.name));
    let domains = admin.list(endpoints::ListDomains(api::Page::default())).await?;
    let with_domain = domains.into_iter().map(|domain| domain.alias).collect();
    let exporter = Exporter { gateway, schema: Schema::new(), with_domain, values: Mutex::default() };
    let exports: Vec<_> = tenants.iter().map(|tenant| exporter.tenant(tenant, names)).collect();
    let items = stream::iter(exports).buffered(CONCURRENCY).try_concat().await?;
    Ok(Export { api_version: "v1", kind: "List", items, skipped_tenants: bound.into_iter().map(|tenant| tenant.name).collect() })
}

/// The value of a field by the field's name and its document. `None` if the field cannot express the document.
type FieldValues = BTreeMap<(&'static str, String), Option<Value>>;

struct Exporter<'a> {
    gateway: &'a Gateway,
    schema: Schema,
    /// The aliases of the buckets that have a custom domain.
    with_domain: BTreeSet<String>,
    /// Converting a document is slow, and buckets often have equal ones.
    values: Mutex<FieldValues>,
}

impl Exporter<'_> {
    async fn tenant(&self, found: &api::Tenant, names: &[String]) -> Result<Vec<Resource>, api::Failure> {
        let admin = &self.gateway.admin;
        let name = found.name.as_str();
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
        let clients = Clients::read(self.gateway, name).await.map_err(failed)?;
        let mut listed = BTreeMap::new();
        if names.is_empty() && !buckets.is_empty() {
            listed = self.gateway.listed_documents(name).await.map_err(failed)?;
        }
        let mut resources = Vec::new();
        for bucket in &buckets {
            let resource = self.bucket(bucket, listed.remove(&bucket.name), found.state, tenant.keys_of(&bucket.name), &clients);
            resources.push(resource.await.map_err(failed)?);
        }
        if let Some(first) = resources.first_mut() {
            first.omitted.extend(clients.of_all_buckets);
        }
        Ok(resources)
    }

    /// It reads the bucket's documents unless they are `listed`.
    async fn bucket(
        &self,
        bucket: &api::Bucket,
        listed: Option<Documents>,
        state: api::TenantState,
        issued: &[Key],
        clients: &Clients,
    ) -> GatewayResult<Resource> {
        // A manifest without a setting that could not be read would look complete.
        if let Some(problem) = &bucket.problem {
            return Err(GatewayError::Other(problem.clone()));
        }
        let name: BucketName = bucket.name.parse().map_err(|error| GatewayError::Other(format!("{error}")))?;
        let Documents { fields, policy, block, acl } = match listed {
            Some(documents) => documents,
            None => self.gateway.documents(&bucket.tenant, &name).await?,
        };
        let (mut spec, inexact) = self.fields(fields)?;
        let mut omitted = Vec::new();
        let mut not_exported: Vec<String> = inexact.iter().map(|(field, _)| field.name().to_owned()).collect();
        for (field, text) in &inexact {
            omitted.push(with_digest(&format!("{}, which the field cannot express", field.name()), text));
        }
        spec.versioning = match bucket.versioning {
            api::Versioning::Unversioned => None,
            api::Versioning::Enabled => Some(true),
            api::Versioning::Suspended => Some(false),
        };
        spec.quota = quota_field(bucket.quota);
        match bucket.object_lock.map(|lock| lock.default_retention) {
            None => {}
            Some(Some(LOCKING)) => spec.locking = Some(true),
            Some(Some(other)) => spec.retention = Some(retention_field(other)),
            Some(None) => {
                spec.locking = Some(true);
                spec.locking_default_retention = Some(false);
            }
        }
        omitted.extend(self.settings_without_field(bucket, state, policy.as_deref(), block));
        if spec.enables_acls() {
            let acl = match acl {
                Some(acl) => acl,
                None => self.gateway.acl(&bucket.tenant, &name).await?,
            };
            omitted.extend(acl_grants(&acl));
        }
        let restrictions = Restrictions {
            bucket: &bucket.name,
            state,
            policy: policy.map(|text| Policy::parse(&text, PolicyKind::Bucket)),
            block,
            encryption: inexact.into_iter().filter(|(field, _)| *field == Field::Encryption).map(|(_, text)| text).collect(),
            has_foreign_uploads: spec.enables_acls() && bucket.owner != DEFAULT_ACCOUNT,
        };
        for field in omit_restricted_fields(&mut spec, &restrictions, &mut omitted) {
            not_exported.push(field.name().to_owned());
        }
        let has_default_key = add_users(&mut spec, issued, &restrictions, &mut omitted);
        let ids = issued.iter().map(|key| key.access_key_id.as_str()).collect();
        omitted.extend(clients.of_bucket(&bucket.name, &bucket.owner, &ids));
        // Kubernetes accepts `defaultUser: false` only beside other users.
        let had_default_key = issued.iter().any(|key| holder(key).is_some_and(|holder| holder.user.is_none()));
        spec.default_user = if had_default_key || spec.users.is_empty() { None } else { Some(false) };
        let annotations = annotations_of(&spec, issued, has_default_key, not_exported);
        let metadata = Metadata { name: bucket.name.clone(), namespace: bucket.tenant.clone(), annotations };
        Ok(Resource { api_version: format!("{GROUP}/v1alpha1"), kind: "Bucket", metadata, spec, omitted })
    }

    /// Describes the settings of a bucket that a spec has no field for.
    fn settings_without_field(
        &self,
        bucket: &api::Bucket,
        state: api::TenantState,
        policy: Option<&str>,
        block: api::PublicAccessBlock,
    ) -> Vec<String> {
        let mut omitted = Vec::new();
        if let Some(text) = policy {
            omitted.push(with_digest("the bucket policy", text));
        }
        if block != api::PublicAccessBlock::default() {
            omitted.push(with_digest("Block Public Access", &json!(block).to_string()));
        }
        if state != api::TenantState::Active {
            omitted.push(format!("the tenant's state {}", json!(state)));
        }
        if bucket.rate.is_some() {
            omitted.push("rate limits".to_owned());
        }
        if let Some(seconds) = bucket.undo_period_seconds {
            omitted.push(format!("the undo period of {seconds} s"));
        }
        if bucket.owner != DEFAULT_ACCOUNT {
            omitted.push("the owning account".to_owned());
        }
        if bucket.alias.as_ref().is_some_and(|alias| self.with_domain.contains(alias)) {
            omitted.push("custom domains".to_owned());
        }
        omitted
    }

    /// Returns a spec with the bucket's configurations, and the documents that no field can express.
    fn fields(&self, documents: Vec<(Field, String)>) -> GatewayResult<(BucketSpec, Vec<(Field, String)>)> {
        let mut fields = json!({});
        let mut inexact = Vec::new();
        for (field, text) in documents {
            let is_valid = |value: &Value| self.schema.check(&mut json!({ field.name(): value })).is_empty();
            let convert = || stored::field_value(field, &text).filter(is_valid);
            let converted = self.values.lock().entry((field.name(), text.clone())).or_insert_with(convert).clone();
            match converted {
                Some(value) => fields[field.name()] = value,
                None => inexact.push((field, text)),
            }
        }
        Ok((serde_json::from_value(fields).map_err(|error| GatewayError::Other(error.to_string()))?, inexact))
    }
}

/// The annotations that keep `apply` from changing what the spec omits. `not_exported` has the names of the omitted fields.
fn annotations_of(
    spec: &BucketSpec,
    issued: &[Key],
    has_default_key: bool,
    mut not_exported: Vec<String>,
) -> BTreeMap<&'static str, String> {
    let mut annotations = BTreeMap::new();
    if !has_default_key && spec.has_default_user() {
        annotations.insert(DEFAULT_KEY, SKIP.to_owned());
    }
    let users: BTreeSet<&str> = issued.iter().filter_map(|key| holder(key)?.user).collect();
    not_exported.extend(users.into_iter().filter(|name| !spec.users.contains_key(*name)).map(user_path));
    if !not_exported.is_empty() {
        annotations.insert(NOT_EXPORTED, not_exported.join(","));
    }
    annotations
}

/// With a digest, two exports differ if the setting does.
fn with_digest(what: &str, text: &str) -> String {
    format!("{what} (digest {})", digest(&[Some(text)]))
}

fn restricted(grant: &str, restriction: &str) -> String {
    format!("{grant}, which would allow more without {restriction}")
}

/// Removes from the spec the public prefixes and the ACLs that a restriction concerns. Returns the fields that the spec no longer
/// has.
fn omit_restricted_fields(spec: &mut BucketSpec, restrictions: &Restrictions<'_>, omitted: &mut Vec<String>) -> Vec<Field> {
    let mut fields = Vec::new();
    // Omit all prefixes if one is restricted, because a partial list would say that the bucket has no other prefixes.
    let prefixes = spec.public.as_ref().map_or_default(|public| public.prefixes.as_slice());
    if let Some(restriction) = prefixes.iter().find_map(|Prefix(prefix)| restrictions.of_public_prefix(prefix)) {
        omitted.push(restricted(&format!("public {}", json!(prefixes)), restriction));
        spec.public = None;
        fields.push(Field::Public);
    }
    if let Some(restriction) = restrictions.of_acls()
        && spec.enables_acls()
    {
        // Disable ACLs explicitly. Without the field, a gateway's default could enable them.
        spec.object_ownership = Some(ObjectOwnership::BucketOwnerEnforced);
        omitted.push(restricted("the objectOwnership that enables ACLs", restriction));
    }
    fields
}

/// The key's permissions on this bucket, if a manifest can give them to this user. The default user always reads and writes.
fn reproducible_permissions<'a>(key: &'a Key, user: Option<&str>, bucket: &str) -> Option<&'a Permissions> {
    let (granted_bucket, permissions) = key.grant.as_ref()?;
    let suits_user = match user {
        Some(name) => check_user_name(name).is_ok(),
        None => *permissions == Permissions::new(false, None),
    };
    if granted_bucket == bucket && suits_user { Some(permissions) } else { None }
}

/// Adds the named user of each key that a manifest can reproduce. Returns whether the default user has such a key.
fn add_users(spec: &mut BucketSpec, issued: &[Key], restrictions: &Restrictions<'_>, omitted: &mut Vec<String>) -> bool {
    let mut has_default_key = false;
    for key in issued {
        let Some(user) = holder(key).map(|holder| holder.user) else { continue };
        let id = &key.access_key_id;
        let subject = user.map_or_else(|| "the default user".to_owned(), |name| format!("the user {name:?}"));
        let subject = format!("the key {id} of {subject}");
        if !key.enabled {
            omitted.push(format!("{subject}, which is disabled"));
            continue;
        }
        if key.expires {
            omitted.push(format!("{subject}, which has an expiry"));
            continue;
        }
        let Some(permissions) = reproducible_permissions(key, user, restrictions.bucket) else {
            omitted.push(format!("{subject}, which was narrowed or has ended"));
            continue;
        };
        if let Some(restriction) = restrictions.of_key(id, permissions) {
            omitted.push(restricted(&subject, restriction));
        } else if let Some(name) = user {
            let prefix = permissions.prefix.clone().map(Prefix);
            spec.users.insert(name.to_owned(), User { readonly: permissions.access == Access::Read, prefix });
        } else {
            has_default_key = true;
        }
    }
    has_default_key
}
