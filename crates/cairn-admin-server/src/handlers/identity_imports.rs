//! Imports the users of MinIO or SeaweedFS as access keys.
//!
//! Each key is one commit, and an existing key is never changed. An interrupted import can therefore be repeated.

use std::time::Duration;

use cairn_admin_api::{
    FailureCode, IdentityImport, IdentityOutcome, IdentitySource, ImportedIdentity, NewIdentityImport, endpoints,
};
use cairn_policy::foreign::{self, ForeignIdentity, ForeignKey};
use cairn_store::administration::{AdministrationError, Credentials, NewAccessKey, Tenant};
use cairn_types::records::{Access, Grant, GrantScope, KeyDetails, KeyScopeRecord};
use cairn_types::{AUDIT_LOG, WallTime};

use super::directory::{default_account, find_tenant, iso8601};
use super::keys::now;
use crate::Database;
use crate::error::{ApiError, ApiResult};
use crate::router::Routes;

/// The key policy narrows this grant. Grants on buckets would not do, because the buckets may not exist yet.
const GRANT: Grant = Grant { scope: GrantScope::Tenant, access: Access::Administer };
/// The end of the year 9999, in seconds since 1970.
const EXPIRY_MAX: u64 = 253_402_300_799;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::ImportIdentities(body)| import(context.database()?, body).await)
}

async fn import(database: &Database, request: NewIdentityImport) -> ApiResult<IdentityImport> {
    let NewIdentityImport { export, tenant, root_user, dry_run } = request;
    let tenant = find_tenant(&database.store, tenant.as_deref()).await?;
    let source = if matches!(export, IdentitySource::Minio(_)) { "MinIO" } else { "SeaweedFS" };
    // Thousands of policies would hold up the requests that share this thread.
    let translated = tokio::task::spawn_blocking(move || translate(&export, root_user.as_deref())).await;
    let translated = translated.map_err(|_| ApiError::new(FailureCode::Internal, "the translation failed"))??;
    let importer = Importer { database, tenant: &tenant, source, dry_run };
    let mut identities = Vec::new();
    for ForeignIdentity { user, access_key_id, key, notes } in translated {
        let (outcome, reason) = match &key {
            Ok(key) => importer.import(&user, access_key_id.as_deref().unwrap_or_default(), key).await?,
            Err(reason) => (IdentityOutcome::Skipped, Some(reason.clone())),
        };
        let (policy, expires) = key.map_or((None, None), |key| (Some(key.policy), key.expires));
        let expires = expires.map(|seconds| iso8601(wall(seconds).0));
        let notes = reason.into_iter().chain(notes).collect();
        identities.push(ImportedIdentity { user, access_key_id, outcome, notes, policy, expires });
    }
    Ok(IdentityImport { tenant: tenant.name.to_string(), dry_run, identities })
}

fn translate(export: &IdentitySource, root_user: Option<&str>) -> ApiResult<Vec<ForeignIdentity>> {
    match export {
        IdentitySource::Minio(files) => {
            foreign::from_minio(&files.iter().map(|(name, text)| (name.as_str(), text.0.as_str())).collect(), root_user)
        }
        IdentitySource::Seaweedfs(_) if root_user.is_some() => return Err(ApiError::invalid("only MinIO has a root user")),
        IdentitySource::Seaweedfs(text) => foreign::from_seaweedfs(&text.0),
    }
    .map_err(|error| ApiError::invalid(format!("{error}. Nothing was changed.")))
}

fn wall(seconds: u64) -> WallTime {
    WallTime(seconds.min(EXPIRY_MAX) * 1000)
}

struct Importer<'a> {
    database: &'a Database,
    tenant: &'a Tenant,
    source: &'static str,
    dry_run: bool,
}

impl Importer<'_> {
    /// Returns the outcome, and its reason if the key does not work afterwards.
    async fn import(&self, user: &str, id: &str, key: &ForeignKey) -> ApiResult<(IdentityOutcome, Option<String>)> {
        let store = &self.database.store;
        let skipped = |reason: String| Ok((IdentityOutcome::Skipped, Some(reason)));
        let conflict = |difference: &str| {
            let reason = format!("A key with this ID exists {difference}. To replace it, revoke it and import again.");
            Ok((IdentityOutcome::Conflict, Some(reason)))
        };
        if id.contains(['/', ',']) {
            return skipped("An access key ID with '/' or ',' cannot sign requests.".to_owned());
        }
        let credentials = match Credentials::existing(id, &key.secret.0) {
            Ok(credentials) => credentials,
            Err(error) => return skipped(format!("Cairn cannot store it: {error}.")),
        };
        let scope = KeyScopeRecord { policy: Some(key.policy.clone()), ..KeyScopeRecord::default() };
        let expires_wall = key.expires.map(wall);
        let mut expires = None;
        if let Some(ends) = expires_wall {
            let now = now(self.database).await?;
            if ends.0 <= now.wall.0 {
                return skipped("The key has expired.".to_owned());
            }
            expires = Some(now.deadline(Duration::from_millis(ends.0 - now.wall.0)).catalog);
        }
        if let Some(found) = store.access_key_info(id).await? {
            return if found.tenant != self.tenant.id {
                conflict("in another tenant")
            } else if !store.has_credentials(&credentials).await? {
                conflict("with another secret")
            } else if found.grants != [GRANT] || found.details.scope != scope || !found.enabled {
                conflict("with other permissions")
            } else if found.details.expires_wall != expires_wall {
                conflict("with another expiry")
            } else {
                Ok((IdentityOutcome::Unchanged, None))
            };
        }
        if !self.dry_run {
            let user: String = user.chars().filter(|character| !character.is_control()).take(200).collect();
            let new = NewAccessKey {
                account: default_account(store, self.tenant).await?.id,
                grants: vec![GRANT],
                expires,
                description: format!("Imported from {}: {user}", self.source),
                details: KeyDetails { scope, expires_wall, ..KeyDetails::default() },
            };
            match store.import_access_key(new, &credentials).await {
                Err(AdministrationError::Exists(_)) => return conflict("since the import started"),
                outcome => outcome?,
            };
            // The request's own event has the caller, but cannot name the keys.
            let (tenant, key_policy) = (self.tenant.name.to_string(), key.policy.as_str());
            tracing::info!(target: AUDIT_LOG, tenant, access_key_id = id, key_policy, "administration: key imported");
        }
        Ok((IdentityOutcome::Created, None))
    }
}
