//! The account and the session key of a person who uses single sign-on (ADR 48).
//!
//! Both have the person's ID as their name, so the access log and the audit log name the person. The key's secret is never
//! disclosed: only the console signs with it.

use cairn_admin_api::Access;
use cairn_store::administration::{AdministrationError, Credentials, NewAccessKey};
use cairn_types::AUDIT_LOG;
use cairn_types::records::{Grant, GrantScope, KeyDetails};

use super::directory::{accounts_where, find_tenant};
use super::keys::stored_access;
use crate::Admin;
use crate::error::ApiResult;

/// The grants of the session key of a person with this access.
pub fn session_grants(access: Access) -> Vec<Grant> {
    vec![Grant { scope: GrantScope::Tenant, access: stored_access(access) }]
}

/// Returns the ID under which a person first signed in to a tenant. `id` is `NAME~HASH`, and only the hash identifies them, so a
/// change of name cannot shed a Deny for their account.
pub async fn established_id(admin: &Admin, tenant: &str, id: String) -> ApiResult<String> {
    let store = &admin.database()?.store;
    let tenant = find_tenant(store, Some(tenant)).await?;
    // An account with exactly this name is not enough: concurrent first sign-ins under two names create two. The oldest counts.
    let suffix = &id[id.rfind('~').unwrap_or(0)..];
    let accounts = accounts_where(store, |account| account.tenant == tenant.id && account.name.ends_with(suffix)).await?;
    Ok(accounts.into_iter().min_by_key(|account| account.created_ms).map_or(id, |account| account.name))
}

/// Creates a person's account and session key if they are missing. A key with other access is replaced, which ends its sessions.
pub async fn ensure_session_key(admin: &Admin, tenant: &str, id: &str, access: Access) -> ApiResult<()> {
    let database = admin.database()?;
    let (store, grants) = (&database.store, session_grants(access));
    let tenant = find_tenant(store, Some(tenant)).await?;
    let existing = store.access_key_info(id).await?;
    if existing.as_ref().is_some_and(|key| key.tenant == tenant.id && key.grants == grants && key.expires.is_none()) {
        return Ok(());
    }
    let _guard = admin.changing.lock().await;
    // Another sign-in of the same person can make each change first.
    if existing.is_some() {
        match store.revoke_access_key(id).await {
            Ok(()) | Err(AdministrationError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let account = store.ensure_own_account(&tenant, id).await?.id;
    let description = "Console sessions and share links".to_owned();
    let new = NewAccessKey { account, grants, expires: None, description, details: KeyDetails::default() };
    let credentials = Credentials { access_key_id: id.to_owned(), ..Credentials::generate(&*database.random) };
    match store.import_access_key(new, &credentials).await {
        Ok(_) => {
            let (tenant, action) = (tenant.name.as_str(), "create a person's session key");
            tracing::info!(target: AUDIT_LOG, person = id, action, tenant, access_key_id = id, ?access, "administration: done");
            Ok(())
        }
        Err(AdministrationError::Exists(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
