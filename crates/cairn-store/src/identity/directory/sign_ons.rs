//! Records a sign-on: the person's roles, their account and their session key (ADR 48, ADR 55).
//!
//! The account and the key have the person's ID as their name, so the access log and the audit log name the person. The key's
//! secret is never disclosed: only the console signs with it.

use cairn_types::records::{Access, Grant, GrantScope, KeyDetails, KeyOrigin, KeyOwner, PersonRecord};
use cairn_types::{AUDIT_LOG, AccountId, TenantId, WallTime};

use super::{Directory, find_tenant, people};
use crate::administration::{AdministrationError, AdministrationResult, Credentials, NewAccessKey, Tenant};
use crate::api::{Author, SettingCondition};
use crate::entities::Refusal;
use crate::store::Store;

/// A person whom the provider has authenticated.
pub struct SignOn<'a> {
    /// Returns their ID in the tenant with this name. With the empty name, it is their ID in the store.
    pub id_in: &'a (dyn Fn(&str) -> String + Sync),
    /// Whether they are a store administrator.
    pub is_store_administrator: bool,
    /// Their roles in tenants that exist. It may be empty.
    pub roles: &'a [(String, Access)],
    /// The one of those that the session is for.
    pub membership: Option<&'a (String, Access)>,
}

/// The grants of the session key of a person with this access.
pub fn session_grants(access: Access) -> Vec<Grant> {
    vec![Grant { scope: GrantScope::Tenant, access }]
}

/// Returns the ID under which a person first signed in to a tenant of a store before format 4. Only the hash in `id` identifies
/// them, so a change of name cannot shed a Deny for their account.
async fn established_id(store: &Store, tenant: TenantId, id: String) -> AdministrationResult<String> {
    // An account with exactly this name is not enough: concurrent first sign-ins under two names create two. The oldest counts.
    let suffix = &id[id.rfind('~').unwrap_or(0)..];
    let accounts = store.accounts_where(Some(tenant), |account| account.name.ends_with(suffix)).await?;
    Ok(accounts.into_iter().min_by_key(|account| account.created_ms).map_or(id, |account| account.name))
}

impl Directory {
    /// Records a sign-on, also one without a role. Returns the ID for the session, and when the person was last removed there.
    pub async fn record_sign_on(&self, author: &Author, sign_on: SignOn<'_>) -> AdministrationResult<(String, Option<WallTime>)> {
        let store = &self.store;
        let of_store = self.record_roles(author, &sign_on).await?;
        let Some((tenant, access)) = sign_on.membership else {
            return Ok(match of_store {
                Some(record) => (record.id, record.removed),
                None => ((sign_on.id_in)(""), None),
            });
        };
        let id = (sign_on.id_in)(tenant);
        let tenant = find_tenant(store, Some(tenant)).await?;
        let record = match people::read(store, &PersonRecord::name(Some(tenant.id), &id)).await? {
            Some(record) => record,
            None => PersonRecord { id: established_id(store, tenant.id, id).await?, ..PersonRecord::default() },
        };
        self.ensure_session_key(author, &tenant, &record, *access).await?;
        Ok((record.id, record.removed))
    }

    /// Writes the person's role to their record for each tenant in which they have or had one. Returns their record for
    /// the store.
    async fn record_roles(&self, author: &Author, sign_on: &SignOn<'_>) -> AdministrationResult<Option<PersonRecord>> {
        let store = &self.store;
        let now = self.wall_time();
        let is_store_administrator = sign_on.is_store_administrator;
        self.record_older_people().await?;
        let mut roles = Vec::new();
        for (name, access) in sign_on.roles {
            roles.push((find_tenant(store, Some(name)).await?.id, (sign_on.id_in)(name), *access));
        }
        let id = (sign_on.id_in)("");
        // The sessions that a demotion has ended must not return with the role (K4).
        if is_store_administrator
            && let Some(old) = people::read(store, &PersonRecord::name(None, &id)).await?
            && !old.is_store_administrator
        {
            let ids: Vec<_> = old.tenants.into_iter().map(|(_, id)| id).chain([old.id]).collect();
            store.end_sessions_as_store_administrator(&ids).await?;
        }
        // The record for the store is written first, so that a later sign-on finds every tenant even if this one is interrupted.
        let of_store = people::change(author, store, &PersonRecord::name(None, &id), |old| {
            if old.is_none() && !is_store_administrator && roles.is_empty() {
                return None;
            }
            let mut record = old.unwrap_or_else(|| PersonRecord { id: id.clone(), ..PersonRecord::default() });
            for (tenant, id, _) in &roles {
                if record.tenants.iter().all(|(known, _)| known != tenant) {
                    record.tenants.push((*tenant, id.clone()));
                }
            }
            Some(PersonRecord { is_store_administrator, last_sign_on: Some(now), ..record })
        })
        .await?;
        for (tenant, id) in of_store.iter().flat_map(|record| &record.tenants) {
            let access = roles.iter().find(|(own, ..)| own == tenant).map(|(.., access)| *access);
            if let Some(record) = self.record_role(author, *tenant, id, access, is_store_administrator, now).await? {
                self.revoke_session_key_above(author, *tenant, &record.id, access).await?;
            }
        }
        // A gateway that could not record the upgrade at its start has left that to this sign-on.
        store.start_sign_on_period(now).await?;
        Ok(of_store)
    }

    /// Writes a person's role to their record for one tenant. Returns `None` if they have neither a role nor a record there.
    async fn record_role(
        &self,
        author: &Author,
        tenant: TenantId,
        id: &str,
        access: Option<Access>,
        is_store_administrator: bool,
        now: WallTime,
    ) -> AdministrationResult<Option<PersonRecord>> {
        let mut account = AccountId([0; 32]);
        self.store.core.random.fill(&mut account.0);
        let new = PersonRecord { id: id.to_owned(), account: Some(account), ..PersonRecord::default() };
        let has_role = access.is_some();
        let name = PersonRecord::name(Some(tenant), id);
        if has_role {
            // The deadline comes first. Without it, the time of this sign-on would count by the wall clock alone (T1).
            self.store.set_sign_on_deadline(author, &name, now, SettingCondition::None).await?;
        }
        people::change(author, &self.store, &name, |old| {
            if old.is_none() && !has_role {
                return None;
            }
            let record = old.unwrap_or_else(|| new.clone());
            let last_sign_on = if has_role { Some(now) } else { record.last_sign_on };
            Some(PersonRecord { access, is_store_administrator: is_store_administrator && has_role, last_sign_on, ..record })
        })
        .await
    }

    /// Revokes a person's session key if it allows more than `access`, because a key from before format 4 is not capped at the
    /// person's role. A disabled key must stay, or the next sign-on would replace it.
    async fn revoke_session_key_above(
        &self,
        author: &Author,
        tenant: TenantId,
        id: &str,
        access: Option<Access>,
    ) -> AdministrationResult<()> {
        let exceeds = |grant: &Grant| access.is_none_or(|allowed| grant.access > allowed);
        let session_key = self.store.access_key_info(id).await?;
        if session_key.is_some_and(|key| key.tenant == tenant && key.enabled && key.grants.iter().any(exceeds)) {
            self.ensure_revoked(author, id).await?;
        }
        Ok(())
    }

    /// Creates a person's account and session key if they are missing. A key with other access is replaced, which ends its
    /// sessions.
    async fn ensure_session_key(
        &self,
        author: &Author,
        tenant: &Tenant,
        person: &PersonRecord,
        access: Access,
    ) -> AdministrationResult<()> {
        let store = &self.store;
        let grants = session_grants(access);
        let id = person.id.as_str();
        let existing = store.access_key_info(id).await?;
        if existing.as_ref().is_some_and(|key| !key.enabled) {
            let message =
                format!("An administrator has disabled your access to {}. Ask them to enable the key {id}.", tenant.name);
            return Err(Refusal::Forbidden.because(message));
        }
        if existing.as_ref().is_some_and(|key| key.tenant == tenant.id && key.grants == grants && key.expires.is_none()) {
            return Ok(());
        }
        let _guard = self.lock().await;
        // A concurrent sign-in of the same person can make each of the following changes first, so each step tolerates that.
        if existing.is_some() {
            self.ensure_revoked(author, id).await?;
        }
        let (account, origin) = match person.account {
            None => (store.ensure_own_account(tenant, id).await?.id, KeyOrigin::default()),
            Some(account) => match store.create_account_with_id(author, account, tenant.id, id).await {
                Ok(_) | Err(AdministrationError::Refused(Refusal::Exists, _)) => {
                    let creator = Some(id.to_owned());
                    let owner = Some(KeyOwner::Person(id.to_owned()));
                    (account, KeyOrigin { creator, owner, ..KeyOrigin::default() })
                }
                Err(error) => return Err(error),
            },
        };
        let description = "Console sessions and share links".to_owned();
        let new =
            NewAccessKey { account, grants, expires: None, description, details: KeyDetails { origin, ..KeyDetails::default() } };
        let credentials = Credentials { access_key_id: id.to_owned(), ..Credentials::generate(&*store.core.random) };
        match store.import_access_key(author, new, &credentials).await {
            Ok(_) => {
                let tenant = tenant.name.as_str();
                let action = "create a person's session key";
                tracing::info!(target: AUDIT_LOG, person = id, action, tenant, access_key_id = id, ?access, "administration: done");
                Ok(())
            }
            Err(AdministrationError::Refused(Refusal::Exists, _)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
