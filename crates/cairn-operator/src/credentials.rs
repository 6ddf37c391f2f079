//! Decides which of a user's access keys to keep and which to revoke. No I/O.
//!
//! The gateway creates a key before the operator writes it to a Secret. After a crash in between, no client has that key, so the
//! next reconcile revokes it.

use cairn_types::records::KeyIssuer;
use std::collections::BTreeMap;

use kube::ResourceExt;

use crate::bucket::{Bucket, BucketSpec, is_dns_label};
use crate::gateway::{Credentials, Key, Permissions};

/// The maximum length of a DNS label.
const USER_LENGTH_MAX: usize = 63;

/// The users by name, with `None` for the default user.
pub(crate) type Users<'a> = BTreeMap<Option<&'a str>, Permissions>;

/// The users of a spec. Their names are not validated.
pub(crate) fn users(spec: &BucketSpec) -> Users<'_> {
    let default = spec.has_default_user().then(|| (None, Permissions::new(false, None)));
    let named =
        spec.users.iter().map(|(name, user)| (Some(name.as_str()), Permissions::new(user.readonly, user.prefix.as_ref())));
    named.chain(default).collect()
}

/// A user's name becomes part of a Secret's name.
pub(crate) fn check_user_name(user: &str) -> Result<(), String> {
    if user.len() <= USER_LENGTH_MAX && user.split('.').all(is_dns_label) {
        return Ok(());
    }
    Err(format!(
        "invalid user name {user:?}: use 1 to {USER_LENGTH_MAX} characters of a-z, 0-9, '-' and '.', with a letter or a digit at \
         both ends and on both sides of a '.'"
    ))
}

/// The Bucket resource that keys are issued for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    /// The resource's namespace.
    pub namespace: String,
    /// The name of the resource and of its bucket.
    pub name: String,
    /// The resource's UID. A recreated resource is a different owner.
    pub uid: String,
}

impl Owner {
    /// Identifies this resource.
    #[must_use]
    pub fn of(bucket: &Bucket) -> Self {
        Self { namespace: bucket.namespace().unwrap_or_default(), name: bucket.name_any(), uid: bucket.uid().unwrap_or_default() }
    }

    /// The issuer of the keys of one user, or of the default user.
    #[must_use]
    pub fn issuer(&self, user: Option<&str>) -> KeyIssuer {
        let Self { namespace, name, uid } = self.clone();
        KeyIssuer::Operator { namespace, name, uid, user: user.map(str::to_owned) }
    }

    /// Returns the description prefix shared by this resource and earlier ones of the same name. Listing by prefix skips the
    /// namespace's other keys, which can number thousands.
    #[must_use]
    pub fn description_prefix(&self) -> String {
        let Self { namespace, name, .. } = self;
        format!("Kubernetes {namespace}/{name} (")
    }

    /// Whether the key belongs to a deleted resource with the same namespace and name.
    #[must_use]
    pub fn is_predecessor_key(&self, key: &Key) -> bool {
        let KeyIssuer::Operator { namespace, name, uid, .. } = &key.issuer else { return false };
        *namespace == self.namespace && *name == self.name && *uid != self.uid
    }

    /// Returns the user that the key was issued for: `Some(None)` for the default user, and `None` for another owner's key.
    #[must_use]
    pub fn user_of<'key>(&self, key: &'key Key) -> Option<Option<&'key str>> {
        let KeyIssuer::Operator { user, .. } = &key.issuer else { return None };
        (key.issuer == self.issuer(user.as_deref())).then_some(user.as_deref())
    }
}

/// What to do with one user's keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The IDs of the keys to revoke.
    pub revoke: Vec<String>,
    /// Whether the key in the Secret is kept. Otherwise a new one is issued.
    pub keep: bool,
}

/// Decides about one user's `keys`. `held` is the key in the user's Secret.
///
/// A key with an expiry was rotated out. It is not kept in the Secret, but stays valid until it expires, unless the Secret was
/// deleted, the user's prefix has changed, or the user has become read-only.
#[must_use]
pub fn plan(bucket: &str, permissions: &Permissions, held: Option<&Credentials>, keys: &[&Key]) -> Plan {
    let is_kept = |key: &Key| {
        let is_held = held.is_some_and(|held| held.access_key_id == key.access_key_id);
        // A key grants no access to a bucket that was deleted and recreated.
        is_held && !key.expires && key.grant.as_ref().is_some_and(|(name, grant)| name == bucket && grant == permissions)
    };
    let is_outdated = |grant: &Permissions| grant.prefix != permissions.prefix || grant.access > permissions.access;
    let may_expire =
        |key: &Key| key.expires && held.is_some() && !key.grant.as_ref().is_some_and(|(_, grant)| is_outdated(grant));
    let revoke = keys.iter().filter(|key| !is_kept(key) && !may_expire(key)).map(|key| key.access_key_id.clone()).collect();
    Plan { revoke, keep: keys.iter().any(|key| is_kept(key)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateway::Access;

    const WRITE: Permissions = Permissions { access: Access::Write, prefix: None };

    fn owner() -> Owner {
        Owner { namespace: "shop".to_owned(), name: "photos".to_owned(), uid: "0-1-2".to_owned() }
    }

    fn key(id: &str, user: Option<&str>, grant: Option<(&str, Access)>) -> Key {
        Key {
            access_key_id: id.to_owned(),
            issuer: owner().issuer(user),
            enabled: true,
            expires: false,
            grant: grant.map(|(name, access)| (name.to_owned(), Permissions { access, prefix: None })),
        }
    }

    fn held(id: &str) -> Credentials {
        Credentials { access_key_id: id.to_owned(), secret_access_key: "s".to_owned() }
    }

    #[test]
    fn key_issuer_identifies_owner_and_user() {
        assert_eq!(owner().user_of(&key("a", None, None)), Some(None));
        assert_eq!(owner().user_of(&key("a", Some("reader"), None)), Some(Some("reader")));
        let again = Owner { uid: "0-1-3".to_owned(), ..owner() };
        assert_eq!(again.user_of(&key("a", None, None)), None, "a resource that was made again has other keys");
        assert!(
            again.is_predecessor_key(&key("a", Some("reader"), None))
                && !owner().is_predecessor_key(&key("a", Some("reader"), None))
        );
        let by_hand = Key { issuer: KeyIssuer::Administrator, ..key("a", None, None) };
        assert!(owner().user_of(&by_hand).is_none() && !owner().is_predecessor_key(&by_hand));
    }

    #[test]
    fn only_the_key_in_the_secret_is_kept() {
        let good = key("good", None, Some(("photos", Access::Write)));
        let lost = key("lost", None, Some(("photos", Access::Write)));
        let all = [&good, &lost];
        let plan = |held: Option<&Credentials>, keys: &[&Key]| super::plan("photos", &WRITE, held, keys);
        let revoke = |ids: &[&str]| ids.iter().map(|id| (*id).to_owned()).collect::<Vec<_>>();
        assert_eq!(plan(Some(&held("good")), &all), Plan { revoke: revoke(&["lost"]), keep: true });
        assert_eq!(plan(None, &all), Plan { revoke: revoke(&["good", "lost"]), keep: false }, "the Secret was deleted");
        assert_eq!(plan(Some(&held("good")), &[]), Plan { revoke: vec![], keep: false }, "the key was revoked");
        assert_eq!(plan(None, &[]), Plan { revoke: vec![], keep: false });
        let replaced = Key { expires: true, ..good.clone() };
        assert_eq!(plan(Some(&held("good")), &[&replaced]), Plan { revoke: vec![], keep: false }, "another takes its place");
        assert_eq!(
            plan(None, &[&replaced]),
            Plan { revoke: revoke(&["good"]), keep: false },
            "deleting the Secret revokes every key"
        );
    }

    #[test]
    fn a_new_restriction_revokes_the_held_key_and_those_that_were_rotated_out() {
        let wide = key("held", None, Some(("photos", Access::Write)));
        let rotated = Key { access_key_id: "rotated".to_owned(), expires: true, ..wide.clone() };
        let narrow = Permissions { prefix: Some("img/".to_owned()), ..WRITE };
        let found = plan("photos", &narrow, Some(&held("held")), &[&wide, &rotated]);
        assert_eq!(found, Plan { revoke: vec!["held".to_owned(), "rotated".to_owned()], keep: false });
        let readonly = Permissions { access: Access::Read, prefix: None };
        assert_eq!(plan("photos", &readonly, Some(&held("held")), &[&wide, &rotated]), found);
        let scoped = Key { grant: Some(("photos".to_owned(), narrow.clone())), ..wide };
        assert!(plan("photos", &narrow, Some(&held("held")), &[&scoped]).keep);
        assert!(!plan("photos", &WRITE, Some(&held("held")), &[&scoped]).keep);
    }

    #[test]
    fn key_with_another_grant_is_revoked() {
        for grant in [None, Some(("photos", Access::Read)), Some(("other", Access::Write))] {
            let key = key("held", None, grant);
            let plan = plan("photos", &WRITE, Some(&held("held")), &[&key]);
            assert_eq!(plan, Plan { revoke: vec!["held".to_owned()], keep: false }, "{grant:?}");
        }
    }
}
