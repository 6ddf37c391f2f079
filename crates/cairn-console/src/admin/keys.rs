//! Lists, creates and narrows access keys.

use cairn_admin_api::{Key, Scope, encode};
use http::Method;
use serde_json::{Value, json};

use super::Administrator;
use crate::reply::{Outcome, Problem, Reply};
use crate::visit::Fields;

/// The `NAMESPACE/NAME` of the Bucket resource that a key belongs to. The operator stores it in the description.
pub fn resource(key: &Key) -> Option<&str> {
    let (resource, _) = key.description.strip_prefix("Kubernetes ")?.split_once(" (")?;
    resource.contains('/').then_some(resource)
}

pub async fn page(administrator: &Administrator<'_>) -> Outcome {
    let mut values = administrator.page_of_tenant("/v1/keys").await?;
    for row in values["rows"].as_array_mut().into_iter().flatten() {
        let key: Key = serde_json::from_value(row.clone()).map_err(Problem::internal)?;
        row["permissions"] = cairn_admin_client::key_permissions(&key).into();
        row["resource"] = resource(&key).into();
        row["is_root"] = key.grants.iter().any(|grant| grant.scope == Scope::Store).into();
        // The values of the form that narrows the key.
        let names =
            key.grants.iter().filter_map(|grant| if grant.scope == Scope::Tenant { Some("*") } else { grant.bucket.as_deref() });
        row["buckets"] = names.collect::<Vec<_>>().join(", ").into();
        // The form has one level for all buckets. For a key with several, it would remove access that the user means to keep.
        let level = key.grants.first().map(|grant| grant.access);
        row["access"] = json!(level.filter(|level| key.grants.iter().all(|grant| grant.access == *level)));
    }
    Ok(Reply::Page("admin/keys.html", values))
}

pub async fn create(administrator: &Administrator<'_>) -> Outcome {
    let fields = &administrator.visit.fields;
    let tenant = fields.required("tenant")?;
    let request = json!({
        "tenant": tenant, "account": own_account(administrator, tenant).await?, "grants": grants(fields)?,
        "description": fields.typed("description"), "expires": fields.typed("expires"),
        "scope": { "prefix": fields.typed("prefix"), "noDelete": fields.has("no_delete") },
    });
    Ok(Reply::Fragment("admin/new-key.html", administrator.call(Method::POST, "/v1/keys", Some(request)).await?))
}

pub async fn narrow(administrator: &Administrator<'_>) -> Outcome {
    let fields = &administrator.visit.fields;
    let path = format!("/v1/keys/{}/narrow", encode(fields.exact("id")));
    let key: Key = administrator.call(Method::POST, &path, Some(json!({ "grants": grants(fields)? }))).await?;
    Ok(Reply::done(format!("Access of {}: {}.", key.access_key_id, cairn_admin_client::key_permissions(&key))))
}

/// A person's keys belong to their account, so that an administrator finds them when the person leaves.
async fn own_account<'a>(administrator: &'a Administrator<'_>, tenant: &str) -> Outcome<Option<&'a str>> {
    let Some(key) = &administrator.key else { return Ok(None) };
    let own = administrator.visit.database()?.store.tenant(key.tenant).await.map_err(cairn_admin_server::ApiError::from)?;
    Ok(own.filter(|own| own.name.as_str() == tenant).map(|_| &*key.account_name))
}

fn grants(fields: &Fields) -> Outcome<Vec<Value>> {
    let access = fields.required("access")?;
    let grant = |name| match name {
        "*" => json!({ "scope": "tenant", "access": access }),
        name => json!({ "scope": "bucket", "bucket": name, "access": access }),
    };
    Ok(fields.required("buckets")?.split([',', ' ']).filter(|name| !name.is_empty()).map(grant).collect())
}
