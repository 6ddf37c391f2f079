//! The `Principal` element.

use cairn_types::records::PolicyBinding;
use cairn_types::{AccountId, AccountNumber};

use super::binding::{Holders, NameKind, fingerprint};
use super::json::Json;
use super::message::{quote, unknown};
use crate::KeyFacts;

const KINDS: [&str; 4] = ["AWS", "CanonicalUser", "Service", "Federated"];

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Principal {
    /// Every client, including anonymous ones.
    Anyone,
    /// Credentials of an account in the bucket's tenant.
    Account { text: String, account: Account, credentials: Credentials },
    /// An AWS service. No request to Cairn comes from one.
    Service(String),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Account {
    Id(AccountId),
    /// A number, or a name of twelve digits. No account is named after the number of another in its tenant (ADR 99).
    NumberOrName(AccountNumber, String),
    /// The name of an account, or that of the tenant.
    Name(String),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Credentials {
    All,
    /// An access key by its ID or a user by its name, and the temporary credentials made from them.
    Key(String),
    /// A workload binding, and optionally one session name.
    Role(String, Option<String>),
}

impl Principal {
    pub fn parse_all(json: &Json) -> Result<Vec<Self>, String> {
        let members = match json {
            Json::String(text) if text == "*" => return Ok(vec![Self::Anyone]),
            Json::Object(members) if !members.is_empty() => members,
            _ => return Err("Principal must be \"*\" or an object such as {\"AWS\": \"arn:aws:iam::ACCOUNT:root\"}".into()),
        };
        let mut principals = Vec::new();
        for (kind, values) in members {
            if !KINDS.contains(&kind.as_str()) {
                return Err(unknown("principal type", kind, KINDS.into_iter()));
            }
            for text in values.strings("a principal")? {
                principals.push(Self::parse(kind, text)?);
            }
        }
        Ok(principals)
    }

    /// Parses one principal. `kind` is one of [`KINDS`].
    fn parse(kind: &str, text: &str) -> Result<Self, String> {
        if kind == "AWS" && text == "*" {
            return Ok(Self::Anyone);
        }
        if text.contains(['*', '?']) || text.contains("${") {
            return Err(format!(
                "the principal {} has a wildcard or a variable; use \"*\" with a condition on aws:PrincipalArn",
                quote(text)
            ));
        }
        match kind {
            "AWS" => Self::parse_aws(text).ok_or_else(|| {
                format!(
                    "invalid principal {}; use an account's name or ID, or arn:aws:iam::ACCOUNT: followed by root, user/NAME, \
                     user/ACCESS_KEY_ID or role/ROLE",
                    quote(text)
                )
            }),
            "CanonicalUser" => match Account::parse(text) {
                Some(account @ Account::Id(_)) => Ok(Self::Account { text: text.into(), account, credentials: Credentials::All }),
                _ => Err(format!("the CanonicalUser {} must have 64 hexadecimal digits", quote(text))),
            },
            "Service" => Ok(Self::Service(text.into())),
            _ => Err("Federated principals are not supported; name the workload's role ARN".into()),
        }
    }

    fn parse_aws(text: &str) -> Option<Self> {
        if !text.starts_with("arn:") {
            return Some(Self::Account { text: text.into(), account: Account::parse(text)?, credentials: Credentials::All });
        }
        let [service, "", account, resource] = super::resource::split_arn(text)? else { return None };
        let credentials = match (service, resource.split_once('/')) {
            ("iam", None) if resource == "root" => Credentials::All,
            (_, Some((_, ""))) => return None,
            ("iam", Some(("user", key))) => Credentials::Key(key.into()),
            ("iam", Some(("role", role))) => Credentials::Role(role.into(), None),
            ("sts", Some(("assumed-role", name))) => {
                let (role, session) = name.rsplit_once('/')?;
                Credentials::Role(role.into(), Some(session.into()))
            }
            _ => return None,
        };
        Some(Self::Account { text: text.into(), account: Account::parse(account)?, credentials })
    }

    /// Whether the principal matches the client, which is anonymous if `key` is `None`.
    ///
    /// `is_denied_to_it` is true if the principal is in the `Principal` of a Deny, where a match takes access away from the
    /// client. The principal is then read broadly (A7). As on AWS, only then does an account stand for its users.
    pub fn matches(
        &self,
        key: Option<&KeyFacts<'_>>,
        is_denied_to_it: bool,
        binding: Option<&PolicyBinding>,
        holders: &Holders,
    ) -> bool {
        let (Self::Account { account, credentials, .. }, Some(key)) = (self, key) else { return matches!(self, Self::Anyone) };
        if *credentials == Credentials::All
            && !is_denied_to_it
            && let Some(holder) = account.name().and_then(|name| holders.get(NameKind::Account, name))
        {
            return holder == fingerprint(key.account) && key.user.is_none();
        }
        let is_account = match account {
            Account::Id(id) => *id == key.account,
            Account::NumberOrName(number, name) => *number == key.account.number() || name == key.account_name,
            Account::Name(name) => name == key.account_name,
        };
        // A principal can have the tenant's name in place of an account, to mean any account of the tenant. Decide whether that
        // reading applies here. A policy without a binding was set before Cairn had that reading, and an upgrade must not widen
        // its access. Such a policy therefore gets the reading only where it denies access to a key, a user or a role (A7).
        let takes_tenant_name = match credentials {
            Credentials::All => binding.is_some_and(|binding| binding.names_whole_tenant),
            Credentials::Key(_) | Credentials::Role(..) => is_denied_to_it || binding.is_some(),
        };
        let is_tenant = takes_tenant_name && account.name() == Some(key.tenant_name);
        if !is_account && !is_tenant {
            return false;
        }
        match credentials {
            Credentials::All => key.user.is_none() || is_denied_to_it,
            Credentials::Key(id) => names_key_or_user(id, key, is_denied_to_it, binding, holders),
            Credentials::Role(role, name) => {
                key.role() == Some(role) && name.as_ref().is_none_or(|name| key.session.is_some_and(|own| own.name == *name))
            }
        }
    }
}

/// Whether `id`, the part of an ARN after `user/`, stands for this key or its user (A7).
fn names_key_or_user(
    id: &str,
    key: &KeyFacts<'_>,
    is_denied_to_it: bool,
    binding: Option<&PolicyBinding>,
    holders: &Holders,
) -> bool {
    let is_key_id = id == key.access_key_id;
    let Some(user) = key.user else { return is_key_id };
    let name = user_name(id);
    if is_denied_to_it {
        return is_key_id || user.names.has_had(&user.name, name, denied_since(binding, name));
    }
    // An imported key can have its user's name as its ID. Such a key must not match by its ID, or it would inherit the access of
    // an earlier user with that name.
    let has_had_id = || user.name == id || user.names.former().any(|former| former == id);
    let tick = holders.get(NameKind::User, name).or(binding.map(|binding| binding.tick)).unwrap_or(0);
    (is_key_id && !has_had_id()) || user.names.is_first_with(&user.name, name, tick)
}

/// Removes the path from the part of an ARN after `user/`.
pub(super) fn user_name(text: &str) -> &str {
    text.rsplit('/').next().unwrap_or(text)
}

/// The tick since which the bucket's policies have denied something to this name.
pub(super) fn denied_since(binding: Option<&PolicyBinding>, name: &str) -> u64 {
    let Some(binding) = binding else { return 0 };
    let lower_name = || name.bytes().map(|byte| byte.to_ascii_lowercase());
    let Ok(index) = binding.names.binary_search_by(|(own, _)| own.bytes().cmp(lower_name())) else { return binding.tick };
    let (_, tick) = &binding.names[index];
    *tick
}

impl Account {
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Id(_) => None,
            Self::NumberOrName(_, name) | Self::Name(name) => Some(name),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        if let Some(id) = AccountId::parse(&text.to_ascii_lowercase()) {
            return Some(Self::Id(id));
        }
        if let Some(number) = AccountNumber::parse(text) {
            return Some(Self::NumberOrName(number, text.into()));
        }
        (!text.is_empty() && text.trim() == text).then(|| Self::Name(text.into()))
    }
}
