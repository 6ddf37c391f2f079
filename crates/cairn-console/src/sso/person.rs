//! A person who has signed in with single sign-on, as their session records them.

use aws_lc_rs::digest;
use cairn_admin_api::Access;
use cairn_admin_server::Authority;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Short enough that an [`id`], which adds a hash to the name, stays within the length limit of an access key ID.
const NAME_LENGTH_MAX: usize = 96;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Person {
    /// The name in logs, and that of the person's account and session key. See [`id`].
    pub id: String,
    /// The name that pages show.
    pub name: String,
    pub is_store_administrator: bool,
    /// The tenant whose buckets the session opens, and the access to them. Only a store administrator can have none.
    pub membership: Option<(String, Access)>,
    /// The tenants that the person can switch to.
    pub tenants: Vec<String>,
    /// The length of the session.
    pub seconds: u64,
    /// When the person was last removed before this session, in Unix milliseconds. Another removal ends the session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed: Option<u64>,
}

impl Person {
    /// Whether a removal or a later sign-on has ended the session (K4).
    #[allow(clippy::disallowed_types, reason = "the directory has read the record")]
    pub fn has_ended(&self, record: &cairn_types::records::PersonRecord) -> bool {
        // The record of a person from before store format 4 does not say whether they administer the store.
        let is_demoted = self.is_store_administrator && !record.is_store_administrator && record.last_sign_on.is_some();
        is_demoted || record.removed.map(|time| time.0) != self.removed
    }

    /// What the person may do in the admin API.
    pub fn authority(&self) -> Option<Authority> {
        if self.is_store_administrator {
            return Some(Authority::Store);
        }
        Some(match self.membership.clone()? {
            (tenant, Access::Administer) => Authority::Tenant(tenant),
            (tenant, access) => Authority::Member { tenant, account: self.id.clone(), access },
        })
    }
}

/// Shortens a name from a token, and removes what could hide in a page.
pub fn shown_name(name: &str) -> String {
    name.chars().filter(|character| !character.is_control()).take(NAME_LENGTH_MAX).collect()
}

/// Returns `NAME~HASH`. Providers let people change and reuse names, so the hash covers the token's subject, which a provider
/// never reuses.
pub fn id(name: &str, issuer: &str, subject: &str, tenant: &str) -> String {
    let is_kept = |character: char| character.is_ascii_alphanumeric() || "@._-".contains(character);
    let name: String = shown_name(name).chars().map(|character| if is_kept(character) { character } else { '_' }).collect();
    let hash = digest::digest(&digest::SHA256, serde_json::json!([issuer, subject, tenant]).to_string().as_bytes());
    format!("{name}~{:.16}", hex::encode(hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_can_sign_requests_and_differs_between_subjects_and_tenants() {
        let odd = id(&"é/a, b\n".repeat(50), "issuer", "1", "lab");
        assert!(odd.len() <= 128 && odd.starts_with("__a__b__a"), "{odd}");
        let own = id("name", "issuer", "1", "lab");
        assert!(own != id("name", "issuer", "2", "lab") && own != id("name", "issuer", "1", "shop"));
    }
}
