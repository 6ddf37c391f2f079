//! Decides which of a user's access keys to keep and which to revoke. No I/O.
//!
//! The gateway creates a key before the operator writes it to a Secret. After a crash in between, no client has that key, so the
//! next reconcile revokes it.

use kube::ResourceExt;

use crate::bucket::Bucket;
use crate::gateway::{Access, Credentials, Key};

/// The Bucket resource that keys are issued for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// The resource's namespace.
    pub namespace: String,
    /// The name of the resource and of its bucket.
    pub name: String,
    /// The resource's UID. A recreated resource is a different owner.
    pub uid: String,
}

impl Holder {
    /// Identifies this resource.
    #[must_use]
    pub fn of(bucket: &Bucket) -> Self {
        Self { namespace: bucket.namespace().unwrap_or_default(), name: bucket.name_any(), uid: bucket.uid().unwrap_or_default() }
    }

    /// Returns the key description that the gateway stores. It is a stored format, which [`Holder::user_of`] parses.
    #[must_use]
    pub fn description(&self, user: Option<&str>) -> String {
        let Self { namespace, name, uid } = self;
        let user = user.map(|user| format!(", user {user}")).unwrap_or_default();
        format!("Kubernetes {namespace}/{name} ({uid}){user}")
    }

    /// Returns the description prefix shared by this resource and earlier ones of the same name. Listing by prefix skips the
    /// namespace's other keys, which can number thousands.
    #[must_use]
    pub fn begins(&self) -> String {
        let Self { namespace, name, .. } = self;
        format!("Kubernetes {namespace}/{name} (")
    }

    /// Whether the key belongs to a deleted resource with the same namespace and name.
    #[must_use]
    pub fn is_after(&self, key: &Key) -> bool {
        key.description.starts_with(&self.begins()) && self.user_of(key).is_none()
    }

    /// Returns the user that the key was issued for: `Some(None)` for the default user, and `None` for another owner's key.
    #[must_use]
    pub fn user_of<'key>(&self, key: &'key Key) -> Option<Option<&'key str>> {
        match key.description.strip_prefix(&self.description(None))? {
            "" => Some(None),
            rest => rest.strip_prefix(", user ").map(Some),
        }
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
/// deleted.
#[must_use]
pub fn plan(bucket: &str, access: Access, held: Option<&Credentials>, keys: &[&Key]) -> Plan {
    let stays = |key: &Key| {
        let is_held = held.is_some_and(|held| held.access_key_id == key.access_key_id);
        // A key grants no access to a bucket that was deleted and recreated.
        is_held && !key.ends && key.opens.as_ref().is_some_and(|(name, opens)| name == bucket && *opens == access)
    };
    let revoke =
        keys.iter().filter(|key| !stays(key) && (!key.ends || held.is_none())).map(|key| key.access_key_id.clone()).collect();
    Plan { revoke, keep: keys.iter().any(|key| stays(key)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holder() -> Holder {
        Holder { namespace: "shop".to_owned(), name: "photos".to_owned(), uid: "0-1-2".to_owned() }
    }

    fn key(id: &str, user: Option<&str>, opens: Option<(&str, Access)>) -> Key {
        Key {
            access_key_id: id.to_owned(),
            description: holder().description(user),
            ends: false,
            opens: opens.map(|(name, access)| (name.to_owned(), access)),
        }
    }

    fn held(id: &str) -> Credentials {
        Credentials { access_key_id: id.to_owned(), secret_access_key: "s".to_owned() }
    }

    #[test]
    fn keys_are_known_by_whom_they_were_made_for() {
        assert_eq!(holder().user_of(&key("a", None, None)), Some(None));
        assert_eq!(holder().user_of(&key("a", Some("reader"), None)), Some(Some("reader")));
        let again = Holder { uid: "0-1-3".to_owned(), ..holder() };
        assert_eq!(again.user_of(&key("a", None, None)), None, "a resource that was made again has other keys");
        assert!(again.is_after(&key("a", Some("reader"), None)) && !holder().is_after(&key("a", Some("reader"), None)));
        let by_hand = Key { description: "backup".to_owned(), ..key("a", None, None) };
        assert!(holder().user_of(&by_hand).is_none() && !holder().is_after(&by_hand));
    }

    #[test]
    fn one_key_is_left_and_it_is_that_of_the_secret() {
        let good = key("good", None, Some(("photos", Access::Write)));
        let lost = key("lost", None, Some(("photos", Access::Write)));
        let all = [&good, &lost];
        let plan = |held: Option<&Credentials>, keys: &[&Key]| super::plan("photos", Access::Write, held, keys);
        let revoke = |ids: &[&str]| ids.iter().map(|id| (*id).to_owned()).collect::<Vec<_>>();
        assert_eq!(plan(Some(&held("good")), &all), Plan { revoke: revoke(&["lost"]), keep: true });
        assert_eq!(plan(None, &all), Plan { revoke: revoke(&["good", "lost"]), keep: false }, "the Secret was deleted");
        assert_eq!(plan(Some(&held("good")), &[]), Plan { revoke: vec![], keep: false }, "the key was revoked");
        assert_eq!(plan(None, &[]), Plan { revoke: vec![], keep: false });
        let replaced = Key { ends: true, ..good.clone() };
        assert_eq!(plan(Some(&held("good")), &[&replaced]), Plan { revoke: vec![], keep: false }, "another takes its place");
        assert_eq!(
            plan(None, &[&replaced]),
            Plan { revoke: revoke(&["good"]), keep: false },
            "deleting the Secret revokes every key"
        );
    }

    #[test]
    fn a_key_that_opens_something_else_does_not_stay() {
        for opens in [None, Some(("photos", Access::Read)), Some(("other", Access::Write))] {
            let key = key("held", None, opens);
            let plan = plan("photos", Access::Write, Some(&held("held")), &[&key]);
            assert_eq!(plan, Plan { revoke: vec!["held".to_owned()], keep: false }, "{opens:?}");
        }
    }
}
