//! Which user had a name when, so that a bucket policy stands for a user and not for a name (A7, ADR 64).
//!
//! Each tenant has a *name clock*. It advances by one *tick* when a user releases a name, by deletion or by renaming. It reads 0
//! until the store has format 5.

use crate::TenantId;
use crate::codec::{fields, record};

/// A tenant's name clock, and the names that its users have released. It is a store setting that only the catalog writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReleasedNamesRecord {
    /// The latest release of each name, oldest first.
    names: Vec<(String, u64)>,
    /// The tick of the newest release that `names` has dropped. A name that is not in `names` may have been released as late as
    /// this tick.
    forgotten: u64,
}

/// The names that one user has had. The default is that of a user who has had the current name since tick 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserNamesRecord {
    /// When the previous holder released the user's current name.
    since: u64,
    former: Vec<FormerName>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct FormerName {
    name: String,
    /// When the previous holder released it.
    since: u64,
    /// When this user released it.
    until: u64,
}

impl ReleasedNamesRecord {
    /// How many released names a tenant remembers. The record then fits the limit on a store setting.
    pub const NAMES_MAX: usize = 500;

    /// The name of a tenant's record.
    #[must_use]
    pub fn name(tenant: TenantId) -> String {
        tenant.0.to_string()
    }

    /// The clock's reading.
    #[must_use]
    pub fn tick(&self) -> u64 {
        self.names.last().map_or(0, |(_, tick)| *tick)
    }

    /// Records that a user releases its current name. The clock jumps ahead when the catalog's `generation` rises, because
    /// policies in other catalog databases may hold ticks that this database has lost (P5).
    pub fn release(&mut self, user: &mut UserNamesRecord, name: &str, generation: u64) {
        let until = (self.tick() + 1).max(generation << 32);
        user.former.push(FormerName { name: name.to_owned(), since: user.since, until });
        self.names.retain(|(other, _)| other != name);
        self.names.push((name.to_owned(), until));
        if self.names.len() > Self::NAMES_MAX {
            let (_, oldest_release) = self.names.remove(0);
            self.forgotten = oldest_release;
        }
    }

    /// Records that a user takes a name.
    pub fn take(&self, user: &mut UserNamesRecord, name: &str) {
        let released = self.names.iter().find(|(other, _)| other == name).map_or(self.forgotten, |(_, tick)| *tick);
        // If no other user has had the name in between, the user's earlier period continues.
        let earlier = user.former.iter().position(|former| former.name == name && former.until == released);
        user.since = match earlier {
            Some(index) => user.former.remove(index).since,
            None => released,
        };
    }
}

impl UserNamesRecord {
    /// The limit on a user's former names. Every lookup of one of its keys reads them.
    pub const FORMER_MAX: usize = 250;

    /// The user's former names.
    pub fn former(&self) -> impl ExactSizeIterator<Item = &str> {
        self.former.iter().map(|former| former.name.as_str())
    }

    /// Whether this user had `name` at `tick`, or was the first to get it afterwards. `current` is the user's name now.
    #[must_use]
    pub fn is_first_with(&self, current: &str, name: &str, tick: u64) -> bool {
        (current == name && self.since <= tick)
            || self.former.iter().any(|former| former.name == name && (former.since..former.until).contains(&tick))
    }

    /// Whether this user has had `name`, in any letter case, at `tick` or afterwards.
    #[must_use]
    pub fn has_had(&self, current: &str, name: &str, tick: u64) -> bool {
        current.eq_ignore_ascii_case(name)
            || self.former.iter().any(|former| former.name.eq_ignore_ascii_case(name) && tick < former.until)
    }
}

fields!(ReleasedNamesRecord { names, forgotten });
fields!(UserNamesRecord { since, former });
fields!(FormerName { name, since, until });
record!(ReleasedNamesRecord, "released names");
record!(UserNamesRecord, "names of a user");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;

    fn new_user(released: &ReleasedNamesRecord, name: &str) -> UserNamesRecord {
        let mut user = UserNamesRecord::default();
        released.take(&mut user, name);
        user
    }

    /// Invariant 8: these bytes are store format 5.
    #[test]
    fn names_keep_their_encoding() {
        let mut released = ReleasedNamesRecord::default();
        let mut user = UserNamesRecord::default();
        released.release(&mut UserNamesRecord::default(), "b", 0);
        released.release(&mut user, "a", 0);
        released.take(&mut user, "b");
        assert_encoding(&released, b"\x01\x02\x01b\x01\x01a\x02\x00");
        assert_encoding(&user, b"\x01\x01\x01\x01a\x00\x02");
    }

    /// A7.
    #[test]
    fn a_forgotten_name_is_not_inherited() {
        let mut released = ReleasedNamesRecord::default();
        for number in 0..=ReleasedNamesRecord::NAMES_MAX {
            released.release(&mut UserNamesRecord::default(), &format!("{number:064}"), 0);
        }
        assert!(crate::codec::Record::encode(&released).len() < 64 << 10);
        let oldest = format!("{:064}", 0);
        assert_eq!([0, 1].map(|tick| new_user(&released, &oldest).is_first_with(&oldest, &oldest, tick)), [false, true]);
    }

    /// A7, P5: the policy is in another database, and has a tick that the restored one has lost.
    #[test]
    fn a_release_after_a_restore_is_later_than_every_lost_tick() {
        let mut released = ReleasedNamesRecord::default();
        let mut user = UserNamesRecord::default();
        let lost_tick = 7;
        released.release(&mut user, "ann", 1);
        released.take(&mut user, "bob");
        assert!(user.has_had("bob", "ann", lost_tick) && !new_user(&released, "ann").is_first_with("ann", "ann", lost_tick));
    }

    #[test]
    fn changing_back_and_forth_adds_no_former_name() {
        let mut released = ReleasedNamesRecord::default();
        let mut user = UserNamesRecord::default();
        for (old, new) in [("ann", "bob"), ("bob", "ann")].repeat(3) {
            released.release(&mut user, old, 0);
            released.take(&mut user, new);
        }
        assert_eq!(user.former().collect::<Vec<_>>(), ["bob"]);
        assert!((0..=released.tick()).all(|tick| user.is_first_with("ann", "ann", tick)));
    }
}
