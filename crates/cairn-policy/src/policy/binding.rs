//! Binds the principals of a bucket policy to the users that they name when it is set (A7).

use std::collections::BTreeMap;

use cairn_types::records::{PolicyBinding, PolicyRecord};

use super::condition::Condition;
use super::principal::{Credentials, Principal, denied_since, user_name};
use super::{MalformedPolicy, Policy, PolicyKind};

/// What a principal names.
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
}

impl Policy {
    /// Parses a stored bucket policy.
    pub fn of_record(record: &PolicyRecord) -> Result<Self, MalformedPolicy> {
        Ok(Self { binding: record.binding.clone(), ..Self::parse(&record.text, PolicyKind::Bucket)? })
    }

    /// What the policy's principals name.
    pub fn named(&self) -> impl Iterator<Item = Named<'_>> {
        self.statements.iter().flat_map(|statement| &statement.principals.values).filter_map(Principal::named)
    }

    /// Whether a binding can change the policy's meaning.
    pub fn needs_binding(&self) -> bool {
        let mut conditions = self.statements.iter().flat_map(|statement| &statement.conditions);
        self.named().next().is_some() || conditions.any(Condition::has_principal_arn)
    }

    /// Binds the policy at this tick of the tenant's name clock. If the `replaced` policy also has a Deny of a name, that name
    /// keeps its earlier tick. Clients change a policy by reading its text and setting it again, and that must not lift the Deny
    /// from a user who has been renamed.
    #[must_use]
    pub fn bound(self, tick: u64, names_whole_tenant: bool, replaced: Option<&Self>) -> Self {
        let before = replaced.map_or_default(Self::denied_names);
        let denied = self.denied_names();
        let denied_since = before.into_iter().filter(|(name, since)| *since < tick && denied.contains_key(name)).collect();
        Self { binding: Some(PolicyBinding { tick, denied_since, names_whole_tenant }), ..self }
    }

    /// Gives the policy the binding of the policy that it replaces.
    #[must_use]
    pub fn bound_like(self, replaced: &Self) -> Self {
        Self { binding: replaced.binding.clone(), ..self }
    }

    /// The user names in the policy's `Deny` principals, in lower case. Each maps to the tick since which that name has been
    /// denied.
    fn denied_names(&self) -> BTreeMap<String, u64> {
        let denials = self.statements.iter().filter(|statement| statement.denies_to_principals());
        let names = denials.flat_map(|statement| &statement.principals.values).filter_map(|principal| match principal.named() {
            Some(Named::User { name, .. }) => Some((name.to_ascii_lowercase(), denied_since(self.binding.as_ref(), name))),
            _ => None,
        });
        names.collect()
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
