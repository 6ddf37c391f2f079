//! Relates the policies of a tenant to the users, keys, roles and accounts that it has (A7, ADR 64).

use std::collections::{BTreeMap, BTreeSet};

use cairn_catalog::{Pages, StoreSettingName};
use cairn_policy::{Authority, CurrentNames, KeyFacts, Named, Policy, Scope, Session, User};
use cairn_types::AccountId;
use cairn_types::codec::Record as _;
use cairn_types::records::{EntityKind, OfStore, PolicyRecord, Registered, ReleasedNamesRecord};

use super::administration::{Account, AdministrationResult};
use super::entities::{Entities, Entity};
use super::temporary::role_id;
use crate::api::{BucketConfig, StoreResult};

const PAGE: u32 = 1000;

/// An account, a user, a key or a role, as far as a principal can refer to it.
struct Client {
    account: AccountId,
    access_key_id: String,
    user: Option<User>,
    session: Option<Session>,
}

impl Client {
    fn of(account: AccountId) -> Self {
        Self { account, access_key_id: String::new(), user: None, session: None }
    }
}

fn stored_policy(config: &BucketConfig) -> Option<Policy> {
    Policy::of_record(config.get::<PolicyRecord>().ok()??).ok()
}

impl Entities<'_> {
    /// Binds a new bucket policy to the users and accounts that it names. `replaced` is the bucket's current configuration.
    /// With `keeps_binding`, even the names in an added statement mean what they do in the replaced policy.
    pub async fn bind(&self, policy: Policy, replaced: &BucketConfig, keeps_binding: bool) -> StoreResult<Policy> {
        let replaced = stored_policy(replaced);
        if let Some(replaced) = replaced.as_ref().filter(|replaced| keeps_binding && replaced.needs_binding()) {
            return Ok(policy.bound_like(replaced));
        }
        let kind = <ReleasedNamesRecord as Registered<OfStore>>::KIND;
        // The name clock is read from the catalog. The client may just have given a released name to a new user, and the cache
        // may not have that release yet.
        let name = StoreSettingName { kind: kind.number, name: ReleasedNamesRecord::name(self.tenant) };
        let stored = self.store.core.query(|catalog| catalog.store_setting(name.clone())).await?;
        let tick = stored.as_ref().map(ReleasedNamesRecord::decode).transpose()?.unwrap_or_default().tick();
        let mut current = CurrentNames { tick, ..CurrentNames::default() };
        let named: BTreeSet<_> =
            policy.named().filter_map(|named| if let Named::Account(name) = named { name } else { None }).collect();
        if !named.is_empty() {
            current.tenant = self.tenant_name().await?;
            let spellings = |found: &Account| [found.name.clone(), found.id.number().to_string()];
            let is_named = |found: &Account| spellings(found).iter().any(|name| named.contains(name.as_str()));
            for found in self.store.accounts_where(Some(self.tenant), is_named).await? {
                for name in spellings(&found) {
                    current.accounts.entry(name).or_default().push(found.id);
                }
            }
        }
        Ok(policy.bound(&current, replaced.as_ref()))
    }

    pub(super) async fn tenant_name(&self) -> StoreResult<String> {
        let found = self.store.core.query(|catalog| catalog.tenant(self.tenant)).await?;
        Ok(found.map_or_default(|found| found.record.name.to_string()))
    }

    /// Returns a sentence for each principal of a bucket's policy that matches no client, or a user who has been renamed.
    pub async fn principal_warnings(&self, config: &BucketConfig) -> AdministrationResult<Vec<String>> {
        let Some(policy) = stored_policy(config) else { return Ok(Vec::new()) };
        let named: Vec<_> = policy.named().collect();
        if named.is_empty() {
            return Ok(policy.principal_warnings(&[]));
        }
        let tenant_name = self.tenant_name().await?;
        let mut clients = self.users_named(&named).await?;
        clients.extend(self.keys_named(&named, &tenant_name).await?);
        let mut account_names = BTreeMap::new();
        if named.iter().any(|named| matches!(named, Named::Account(_))) {
            let accounts = self.store.accounts_where(Some(self.tenant), |_| true).await?;
            account_names.extend(accounts.into_iter().map(|found| (found.id, found.name)));
            clients.extend(account_names.keys().copied().map(Client::of));
        } else {
            let ids: BTreeSet<_> = clients.iter().map(|client| client.account).collect();
            for id in ids {
                account_names.extend(self.store.account(id).await?.map(|found| (id, found.name)));
            }
        }
        let facts = clients.iter().map(|client| KeyFacts {
            access_key_id: &client.access_key_id,
            tenant: self.tenant,
            tenant_name: &tenant_name,
            account: client.account,
            account_name: account_names.get(&client.account).map_or("", String::as_str),
            authority: Authority::Grants(None),
            user: client.user.as_ref(),
            scope: Scope::UNRESTRICTED,
            session: client.session.as_ref(),
        });
        Ok(policy.principal_warnings(&facts.collect::<Vec<_>>()))
    }

    /// The users that have or had one of the names. No index has former names, so it scans the tenant's users.
    async fn users_named(&self, named: &[Named<'_>]) -> AdministrationResult<Vec<Client>> {
        let mut names = BTreeSet::new();
        for named in named {
            if let Named::User { name, .. } | Named::UserInCondition(name) = named {
                names.insert(name.to_ascii_lowercase());
            }
        }
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let mut clients = Vec::new();
        let mut pages =
            Pages::new(|user: &Entity| user.record.name.clone(), |after| self.list(EntityKind::User, None, after, PAGE));
        while let Some(users) = pages.next_page().await? {
            for Entity { record, names: own, .. } in users {
                if own.former().chain([record.name.as_str()]).any(|name| names.contains(&name.to_ascii_lowercase())) {
                    let user = Some(User { name: record.name, names: own, ..User::default() });
                    clients.push(Client { user, ..Client::of(record.account) });
                }
            }
        }
        Ok(clients)
    }

    /// The tenant's keys and roles that are named.
    async fn keys_named(&self, named: &[Named<'_>], tenant_name: &str) -> AdministrationResult<Vec<Client>> {
        let mut ids = BTreeSet::new();
        for named in named {
            ids.extend(match named {
                Named::Account(_) | Named::UserInCondition(_) => None,
                Named::User { access_key_id, .. } => Some((*access_key_id).to_owned()),
                Named::Role(name) => Some(role_id(tenant_name, name)),
            });
        }
        let mut clients = Vec::new();
        for id in ids {
            let found = self.store.access_key_info(&id).await?;
            // A key with the name of its user counts as that user.
            if let Some(key) = found.filter(|key| key.tenant == self.tenant && key.user.as_ref() != Some(&id)) {
                let session = key.details.role.map(|role| Session { role: Some(role.name), ..Session::default() });
                clients.push(Client { access_key_id: id, session, ..Client::of(key.account) });
            }
        }
        Ok(clients)
    }
}
