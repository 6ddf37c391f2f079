//! Binds the names in a bucket policy to the users and accounts that have them, and carries that over to the next policy (A7).

use std::collections::{BTreeMap, BTreeSet};

use cairn_types::AccountId;
use cairn_types::records::{PolicyBinding, PolicyRecord};

use super::condition::Condition;
use super::key::Key;
use super::principal::{Credentials, Principal, denied_since, user_name};
use super::resource::split_arn;
use super::{MalformedPolicy, Policy, PolicyKind, Statement};
use crate::KeyFacts;

/// What a principal or a condition names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Named<'a> {
    /// An account, with its name unless the principal has its ID.
    Account(Option<&'a str>),
    /// A user or an access key.
    User {
        /// The name that the user would have.
        name: &'a str,
        /// The ID that the key would have.
        access_key_id: &'a str,
    },
    /// A role.
    Role(&'a str),
    /// A user, in a condition on `aws:username` or `aws:PrincipalArn`.
    UserInCondition(&'a str),
}

/// Who has a tenant's names at the moment when a policy is set.
#[derive(Debug, Clone, Default)]
pub struct CurrentNames {
    /// The reading of the tenant's name clock.
    pub tick: u64,
    /// The tenant's name. It may be empty if no principal has an account's name.
    pub tenant: String,
    /// Its accounts, each under its name and under its number. Those that no principal names may be missing.
    pub accounts: BTreeMap<String, Vec<AccountId>>,
}

impl CurrentNames {
    /// The value that binds a name to its current holder. A name that several accounts share is not bound, except for the
    /// tenant's, which could otherwise stand for the whole tenant.
    fn holder(&self, kind: NameKind, name: &str) -> Option<u64> {
        if kind == NameKind::User {
            return Some(self.tick);
        }
        let (first, others) = self.accounts.get(name)?.split_first()?;
        (name == self.tenant || others.is_empty()).then(|| fingerprint(*first))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NameKind {
    /// Its holder is a tick of the name clock.
    User,
    /// Its holder is the [`fingerprint`] of the account.
    Account,
}

impl NameKind {
    const ALL: [Self; 2] = [Self::User, Self::Account];

    /// Its stored name.
    fn label(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Account => "account",
        }
    }
}

/// The holder of a name whose account was deleted before Cairn recorded its ID.
const DELETED_ACCOUNT: u64 = 0;

/// The start of an account's ID, which is random or a hash.
pub(super) fn fingerprint(account: AccountId) -> u64 {
    account.0.first_chunk().map_or(DELETED_ACCOUNT, |start| u64::from_be_bytes(*start))
}

/// Who the names of one statement stand for, wherever a namesake must not take their place. [`NameKind`] is the index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Holders([BTreeMap<String, u64>; 2]);

impl Holders {
    pub fn get(&self, kind: NameKind, name: &str) -> Option<u64> {
        self.0[kind as usize].get(name).copied()
    }

    fn insert(&mut self, kind: NameKind, name: &str, holder: u64) {
        self.0[kind as usize].insert(name.to_owned(), holder);
    }
}

/// Which statements of a replaced policy a changed statement takes its holders from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origins {
    /// Those that are gone. A statement that is only added has none, which is how an author names a namesake on purpose.
    Removed,
    /// All of them.
    All,
}

/// The user names among the values of a condition on this key.
pub(super) fn users_in(key: &Key, values: &[&str]) -> Vec<String> {
    let names = values.iter().filter_map(|&value| match key {
        Key::Username => Some(value),
        Key::PrincipalArn => split_arn(value).and_then(|[.., resource]| resource.strip_prefix("user/")).map(user_name),
        _ => None,
    });
    let distinct: BTreeSet<_> = names.filter(|name| !name.contains(['*', '?', '$'])).collect();
    distinct.into_iter().map(str::to_owned).collect()
}

impl Policy {
    /// Parses a stored bucket policy.
    pub fn of_record(record: &PolicyRecord) -> Result<Self, MalformedPolicy> {
        let mut policy = Self::parse(&record.text, PolicyKind::Bucket)?;
        let mut earliest: BTreeMap<&str, u64> = BTreeMap::new();
        for (entry, holder) in record.binding.iter().flat_map(|binding| &binding.names) {
            let Some((index, kind, name)) = parse_entry(entry) else { continue };
            if let Some(statement) = policy.statements.get_mut(index) {
                statement.holders.insert(kind, name, *holder);
            }
            if kind == NameKind::User {
                earliest.entry(name).and_modify(|tick| *tick = (*tick).min(*holder)).or_insert(*holder);
            }
        }
        // A gateway of release 0.7.0 can copy a binding to an edited text, in which the statements have other indexes.
        for statement in &mut policy.statements {
            statement.holders = statement.holders_or(|kind, name| earliest.get(name).copied().filter(|_| kind == NameKind::User));
        }
        policy.binding.clone_from(&record.binding);
        Ok(policy)
    }

    /// The binding to store beside the policy's text.
    pub fn binding(&self) -> Option<&PolicyBinding> {
        self.binding.as_ref()
    }

    /// What the policy's principals and conditions name.
    pub fn named(&self) -> impl Iterator<Item = Named<'_>> {
        self.statements.iter().flat_map(|statement| {
            let principals = statement.principals.values.iter().filter_map(Principal::named);
            principals.chain(statement.users_in_conditions().map(Named::UserInCondition))
        })
    }

    /// Whether a binding can change the policy's meaning.
    pub fn needs_binding(&self) -> bool {
        let mut conditions = self.statements.iter().flat_map(|statement| &statement.conditions);
        self.named().next().is_some() || conditions.any(Condition::has_principal_arn)
    }

    /// Binds a new policy. Clients change a policy by reading its text and setting it again. That must neither give an `Allow`
    /// to a namesake nor lift a `Deny` from a renamed user, so only the names that are new get their `current` holders.
    #[must_use]
    pub fn bound(mut self, current: &CurrentNames, replaced: Option<&Self>) -> Self {
        let tenant = current.tenant.as_str();
        let is_whole = self.named().any(|named| named == Named::Account(Some(tenant))) && !current.accounts.contains_key(tenant);
        let was_whole = replaced.and_then(Self::binding).map(|binding| binding.names_whole_tenant);
        // If the tenant's name stood for an account that has since been deleted, it must not come to stand for all accounts.
        let deleted_account = (is_whole && was_whole == Some(false)).then_some(tenant);
        if let Some(replaced) = replaced {
            self.inherit_holders(replaced, Origins::Removed, deleted_account);
        }
        for statement in &mut self.statements {
            statement.holders = statement.holders_or(|kind, name| current.holder(kind, name));
        }

        let before = replaced.map_or_default(Self::denied_names);
        let denied = self.denied_names();
        let denied_since = before.into_iter().filter(|(name, since)| *since < current.tick && denied.contains_key(name));
        let stays_denied = was_whole == Some(true)
            && self.denies_account(tenant)
            && replaced.is_some_and(|replaced| replaced.denies_account(tenant));
        let names = self.entries(denied_since);
        self.binding = Some(PolicyBinding { tick: current.tick, names, names_whole_tenant: is_whole || stays_denied });
        self
    }

    /// Gives every name the meaning that it has in the replaced policy, even in a statement that is only added.
    #[must_use]
    pub fn bound_like(mut self, replaced: &Self) -> Self {
        let Some(binding) = &replaced.binding else { return self };
        self.inherit_holders(replaced, Origins::All, None);
        let denied_since = binding.names.iter().filter(|(entry, _)| parse_entry(entry).is_none()).cloned();
        self.binding = Some(PolicyBinding { names: self.entries(denied_since), ..*binding });
        self
    }

    /// Gives an unchanged statement the holders that it had, and a changed one those of its most likely origin.
    fn inherit_holders(&mut self, replaced: &Self, origins: Origins, deleted_account: Option<&str>) {
        let old: Vec<_> = replaced.statements.iter().map(|old| (old, replaced.holders_of(old, deleted_account))).collect();
        let is_kept = |old: &Statement| origins == Origins::Removed && self.statements.iter().any(|new| new.is_same_as(old));
        let possible: Vec<_> = old.iter().filter(|(old, _)| !is_kept(old)).collect();
        for new in &mut self.statements {
            if let Some((_, holders)) = old.iter().find(|(old, _)| new.is_same_as(old)) {
                new.holders.clone_from(holders);
                continue;
            }
            // A change that must only reduce access (M4) takes each name from the statement that has given that access.
            let rank = |old: &Statement| (origins == Origins::All && !old.covers(new), old.sid.is_none() || old.sid != new.sid);
            let ranked: Vec<_> = possible.iter().map(|(old, holders)| (rank(old), holders)).collect();
            // Among equally likely origins, the earliest user wins.
            new.holders = new.holders_or(|kind, name| {
                let found = ranked.iter().filter_map(|(rank, holders)| Some((*rank, holders.get(kind, name)?)));
                found.min().map(|(_, holder)| holder)
            });
        }
    }

    /// The holders of a stored statement. A binding from before release 0.8.0 has only one tick for all its principals.
    fn holders_of(&self, statement: &Statement, deleted_account: Option<&str>) -> Holders {
        let mut holders = statement.holders.clone();
        for (kind, name) in statement.granted_names().filter(|(kind, name)| statement.holders.get(*kind, name).is_none()) {
            match kind {
                NameKind::User => holders.insert(kind, name, self.binding.as_ref().map_or(0, |binding| binding.tick)),
                NameKind::Account if deleted_account == Some(name) => holders.insert(kind, name, DELETED_ACCOUNT),
                NameKind::Account => {}
            }
        }
        holders
    }

    /// The value of [`PolicyBinding::names`].
    fn entries(&self, denied_since: impl Iterator<Item = (String, u64)>) -> Vec<(String, u64)> {
        let mut entries: Vec<_> = denied_since.collect();
        for (index, statement) in self.statements.iter().enumerate() {
            for kind in NameKind::ALL {
                let holders = statement.holders.0[kind as usize].iter();
                entries.extend(holders.map(|(name, holder)| (format!("{index}/{}/{name}", kind.label()), *holder)));
            }
        }
        entries.sort_unstable();
        entries
    }

    fn denied(&self) -> impl Iterator<Item = Named<'_>> {
        let denials = self.statements.iter().filter(|statement| statement.denies_to_principals());
        denials.flat_map(|statement| &statement.principals.values).filter_map(Principal::named)
    }

    fn denies_account(&self, name: &str) -> bool {
        self.denied().any(|named| named == Named::Account(Some(name)))
    }

    /// The user names in the policy's `Deny` principals, in lower case. Each maps to the tick since which that name has been
    /// denied.
    fn denied_names(&self) -> BTreeMap<String, u64> {
        let names = self.denied().filter_map(|named| match named {
            Named::User { name, .. } => Some((name.to_ascii_lowercase(), denied_since(self.binding.as_ref(), name))),
            _ => None,
        });
        names.collect()
    }
}

/// Splits an entry of [`PolicyBinding::names`] that belongs to one statement.
fn parse_entry(entry: &str) -> Option<(usize, NameKind, &str)> {
    let (index, rest) = entry.split_once('/')?;
    let (label, name) = rest.split_once('/')?;
    Some((index.parse().ok()?, NameKind::ALL.into_iter().find(|kind| kind.label() == label)?, name))
}

impl Statement {
    /// Whether the client is a user whose name is in the condition, but stands there for another user.
    pub(super) fn has_namesake(&self, condition: &Condition, key: Option<&KeyFacts<'_>>) -> bool {
        let Some(user) = key.and_then(|key| key.user) else { return false };
        if self.holders.0[NameKind::User as usize].is_empty() {
            return false;
        }
        let names = condition.users.iter().filter(|name| name.eq_ignore_ascii_case(&user.name));
        let mut ticks = names.filter_map(|name| self.holders.get(NameKind::User, name));
        ticks.any(|tick| !user.names.is_first_with(&user.name, &user.name, tick))
    }

    fn is_same_as(&self, other: &Self) -> bool {
        (&self.sid, self.effect, self.actions) == (&other.sid, other.effect, other.actions)
            && self.principals == other.principals
            && self.resources == other.resources
            && self.conditions == other.conditions
    }

    /// The names in the `Principal` of an `Allow`, or in a `NotPrincipal`.
    fn granted_names(&self) -> impl Iterator<Item = (NameKind, &str)> {
        let principals = self.principals.values.iter().filter(|_| !self.denies_to_principals());
        principals.filter_map(|principal| match principal.named()? {
            Named::User { name, .. } => Some((NameKind::User, name)),
            Named::Account(name) => Some((NameKind::Account, name?)),
            Named::Role(_) | Named::UserInCondition(_) => None,
        })
    }

    fn users_in_conditions(&self) -> impl Iterator<Item = &str> {
        self.conditions.iter().flat_map(|condition| &condition.users).map(String::as_str)
    }

    /// Returns the statement's holders, completed by `otherwise` for the names that have none.
    fn holders_or(&self, otherwise: impl Fn(NameKind, &str) -> Option<u64>) -> Holders {
        let mut holders = Holders::default();
        for (kind, name) in self.granted_names().chain(self.users_in_conditions().map(|name| (NameKind::User, name))) {
            if let Some(holder) = self.holders.get(kind, name).or_else(|| otherwise(kind, name)) {
                holders.insert(kind, name, holder);
            }
        }
        holders
    }
}

impl Principal {
    pub(super) fn named(&self) -> Option<Named<'_>> {
        let Self::Account { account, credentials, .. } = self else { return None };
        Some(match credentials {
            Credentials::All => Named::Account(account.name()),
            Credentials::Key(id) => Named::User { name: user_name(id), access_key_id: id },
            Credentials::Role(role, _) => Named::Role(role),
        })
    }
}

#[cfg(test)]
mod tests;
