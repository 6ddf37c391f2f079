//! What M7 and K3 allow to disappear. It knows only the administrator's orders and the clocks, and reads no termination.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_store::api::RetentionMode;
use cairn_types::{CatalogTime, Now};

use super::belongings::{Belongings, Lock};
use super::{Checked, START_DELAY};

/// These outlast the tenant's last version.
const KEPT_FOR_VERSIONS: [&str; 8] = ["tenant", "account", "key", "user", "person", "KMS key", "grant", "bucket"];

/// An acknowledged termination.
#[derive(Debug, Clone, Copy)]
pub struct Order {
    /// No earlier than the time at which it was last given.
    pub given: CatalogTime,
    /// No later than the end of the grace period.
    pub due: Now,
    pub lifts_locks: bool,
    /// Whether there has been a moment at which the deletion could begin.
    pub could_begin: bool,
}

/// The state of the world, as far as the rules depend on it.
#[derive(Clone, Copy)]
pub struct Moment {
    /// No earlier than the clocks.
    pub now: Now,
    /// No later than the start of the gateway.
    pub started: CatalogTime,
    pub awaits_review: bool,
}

#[derive(Debug, Clone)]
pub struct Customer {
    pub belongings: Belongings,
    /// The locks that cannot have ended yet, with the time at which each was set.
    pub locks: BTreeMap<String, (Lock, Now)>,
    pub order: Option<Order>,
    /// What the last inventory has found.
    pub present: BTreeSet<String>,
    pub has_lost_something: bool,
}

fn has_reached(now: Now, from: Now, period: Duration) -> bool {
    now.catalog >= from.catalog.after(period) && now.wall >= from.wall.after(period)
}

impl Customer {
    /// Call it before a clock jumps or the process ends. Until then, what is allowed stays allowed.
    pub fn observe(&mut self, Moment { now, started, awaits_review }: Moment) {
        self.locks.retain(|_, (lock, set)| !matches!(*lock, Lock::Retention(_, period) if has_reached(now, *set, period)));
        if let Some(order) = &mut self.order {
            let is_held = now.catalog.since(started) < START_DELAY && started.since(order.given) > Duration::from_mins(1);
            order.could_begin |= has_reached(now, order.due, Duration::ZERO) && !awaits_review && !is_held;
        }
    }

    pub fn could_begin(&self) -> bool {
        self.order.is_some_and(|order| order.could_begin)
    }

    fn is_locked(&self, name: &str) -> bool {
        let lifts_locks = self.order.is_some_and(|order| order.lifts_locks);
        self.locks
            .get(name)
            .is_some_and(|(lock, _)| !lifts_locks || matches!(lock, Lock::Retention(RetentionMode::Compliance, _)))
    }

    /// Checks that whatever is missing from a new inventory was allowed to go.
    pub fn compare(&mut self, found: BTreeSet<String>, awaits_review: bool) -> Checked {
        let has_versions = found.iter().any(|name| name.starts_with("data/"));
        for name in self.present.difference(&found) {
            let violation = if awaits_review {
                "during a review"
            } else if self.order.is_none() {
                "without a termination"
            } else if !self.could_begin() {
                "too early"
            } else if self.is_locked(name) {
                "despite a lock"
            } else if has_versions && KEPT_FOR_VERSIONS.contains(&name.as_str()) {
                "before the last version"
            } else {
                self.has_lost_something = true;
                continue;
            };
            return Err(
                format!("deleted {violation}: the {name} of {}, under {:?}", self.belongings.tenant.name, self.order).into()
            );
        }
        self.present = found;
        Ok(())
    }

    /// What a terminated tenant still has, although the deletion must take it.
    pub fn overdue(&self) -> Vec<&str> {
        let has_lock = self.present.iter().any(|name| self.is_locked(name));
        let stays = |name: &&str| self.order.is_none() || self.is_locked(name) || (has_lock && KEPT_FOR_VERSIONS.contains(name));
        self.present.iter().map(String::as_str).filter(|name| !stays(name)).collect()
    }
}
