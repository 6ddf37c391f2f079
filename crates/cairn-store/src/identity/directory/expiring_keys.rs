//! Reports when the keys of people expire for lack of a sign-on (K4).

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_catalog::Pages;
use cairn_types::records::PersonRecord;
use cairn_types::{Now, TenantId, WallTime};

use super::{Directory, PAGE};
use crate::administration::{AccessKeyInfo, AdministrationResult, KeysOf};
use crate::identity::sign_on_deadlines::has_passed;

/// How long before the expiry the warnings begin.
const WARNING_PERIOD: Duration = Duration::from_hours(14 * 24);
/// With more people to check, one scan of all keys replaces a query for each account.
const ACCOUNT_QUERIES_MAX: usize = 16;

/// A person whose keys in one tenant expire soon.
#[derive(Debug, Clone)]
pub struct ExpiringKeys {
    /// The tenant.
    pub tenant: TenantId,
    /// The person's ID there.
    pub person: String,
    /// When the keys expire, unless the person signs on.
    pub deadline: WallTime,
    /// The number of keys that would otherwise still work then.
    pub keys: usize,
}

/// The name of the record of the person who has made this key for themselves. A session key is left out, because it signs only
/// for sessions and their links, which end long before it does.
fn owner(key: &AccessKeyInfo) -> Option<String> {
    let person = key.details.origin.person().filter(|id| *id != key.access_key_id)?;
    Some(PersonRecord::name(Some(key.tenant), person))
}

fn works_until(key: &AccessKeyInfo, deadline: Now) -> bool {
    key.enabled
        && key.expires.is_none_or(|end| end > deadline.catalog)
        && key.details.expires_wall.is_none_or(|end| end > deadline.wall)
}

/// The longest prefix of all names. It selects one person, one tenant or all, so a short list reads few records.
fn common_prefix<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let first = names.next()?;
    let shared = |name: &str| first.bytes().zip(name.bytes()).take_while(|(left, right)| left == right).count();
    Some(&first[..first.floor_char_boundary(names.map(shared).min().unwrap_or(first.len()))])
}

impl Directory {
    /// Returns the date by which a person must sign on, by access key ID, for those of `keys` that depend on it.
    pub async fn sign_on_deadlines(&self, keys: &[&AccessKeyInfo]) -> AdministrationResult<BTreeMap<String, WallTime>> {
        let owned: Vec<_> = keys.iter().filter_map(|key| Some((&key.access_key_id, owner(key)?))).collect();
        let Some(prefix) = common_prefix(owned.iter().map(|(_, name)| name.as_str())) else { return Ok(BTreeMap::new()) };
        let people = self.store.sign_on_deadlines(prefix).await?;
        Ok(owned.iter().filter_map(|(id, name)| Some(((*id).clone(), people.get(name)?.1.wall))).collect())
    }

    /// Returns the people whose keys still work and expire soon, the earliest first.
    pub async fn expiring_keys(&self) -> AdministrationResult<Vec<ExpiringKeys>> {
        let mut people = self.store.sign_on_deadlines("").await?;
        if people.is_empty() {
            return Ok(Vec::new());
        }
        let now = self.now().await?;
        let soon = now.deadline(WARNING_PERIOD);
        people.retain(|_, (person, deadline)| {
            person.cap().is_some() && person.account.is_some() && has_passed(*deadline, soon) && !has_passed(*deadline, now)
        });
        let mut keys = Vec::new();
        if people.len() > ACCOUNT_QUERIES_MAX {
            keys = self.all_keys(None).await?;
        } else {
            for account in people.values().filter_map(|(person, _)| person.account) {
                let list = |after| self.store.list_access_keys(KeysOf::Account(account), after, PAGE);
                keys.extend(Pages::new(AccessKeyInfo::cursor, list).all().await?);
            }
        }
        let mut expiring = BTreeMap::new();
        for key in &keys {
            if let Some(name) = owner(key)
                && let Some((person, deadline)) = people.get(&name)
                && works_until(key, *deadline)
            {
                let deadline = deadline.wall.min(now.date_of(deadline.catalog));
                let new = || ExpiringKeys { tenant: key.tenant, person: person.id.clone(), deadline, keys: 0 };
                expiring.entry((deadline, name)).or_insert_with(new).keys += 1;
            }
        }
        Ok(expiring.into_values().collect())
    }
}
