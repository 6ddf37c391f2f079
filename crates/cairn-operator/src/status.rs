//! Computes a Bucket's status. No I/O.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::bucket::Usage;
use crate::gateway::BucketState;

/// A request with each user's key succeeded.
pub const READY: &str = "Ready";
/// Every user has a Secret with a key.
pub const CREDENTIALS_READY: &str = "CredentialsReady";
/// Every user has its two Cozystack Secrets. This does not affect [`READY`].
pub const COZYSTACK_SECRETS_READY: &str = "CozystackSecretsReady";
/// The bucket's configurations and roles match the spec. A refusal does not affect [`READY`].
pub const CONFIGURED: &str = "Configured";
/// The operator cannot continue until a user changes something.
pub const STALLED: &str = "Stalled";
/// The bucket has reached its quota.
pub const QUOTA_EXCEEDED: &str = "QuotaExceeded";

/// The minimum interval between updates of the usage.
const USAGE_INTERVAL: SignedDuration = SignedDuration::from_mins(5);

/// A new value for one condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConditionUpdate {
    /// The condition's type, such as `Ready`.
    pub kind: &'static str,
    /// The condition's status, or `None` for `Unknown`.
    pub status: Option<bool>,
    /// A machine-readable reason.
    pub reason: &'static str,
    /// A human-readable message.
    pub message: String,
}

impl ConditionUpdate {
    /// Creates an update.
    pub fn new(kind: &'static str, status: impl Into<Option<bool>>, reason: &'static str, message: impl Into<String>) -> Self {
        Self { kind, status: status.into(), reason, message: message.into() }
    }
}

/// Returns the `QuotaExceeded` condition.
#[must_use]
pub fn quota_condition(found: &BucketState) -> ConditionUpdate {
    if found.is_full() {
        let message = "the bucket has reached spec.quota; writes are refused";
        ConditionUpdate::new(QUOTA_EXCEEDED, true, "Full", message)
    } else if found.is_nearly_full() {
        let message = "the bucket has reached 90 % of spec.quota; writes that do not fit are refused";
        ConditionUpdate::new(QUOTA_EXCEEDED, false, "NearlyFull", message)
    } else {
        ConditionUpdate::new(QUOTA_EXCEEDED, false, "HasRoom", "")
    }
}

/// Applies the updates. Other conditions are kept, and a transition time changes only with the status.
#[must_use]
pub fn conditions(before: &[Condition], updates: &[ConditionUpdate], generation: Option<i64>, now: Timestamp) -> Vec<Condition> {
    let mut all: Vec<Condition> = before.to_vec();
    for ConditionUpdate { kind, status, reason, message } in updates {
        let status = status.map_or("Unknown", |status| if status { "True" } else { "False" });
        let mut condition = Condition {
            type_: (*kind).to_owned(),
            status: status.to_owned(),
            reason: (*reason).to_owned(),
            message: message.clone(),
            observed_generation: generation,
            last_transition_time: Time(now),
        };
        if let Some(old) = all.iter_mut().find(|old| old.type_ == *kind) {
            if old.status == status {
                condition.last_transition_time = old.last_transition_time.clone();
            }
            *old = condition;
        } else {
            all.push(condition);
        }
    }
    all
}

/// Returns the usage to report. The old value is kept until it is five minutes old and differs by at least 1 %.
#[must_use]
pub fn usage(before: Option<&Usage>, found: &BucketState, now: Timestamp) -> Usage {
    let number = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    let objects = number(found.objects);
    let bytes = number(found.bytes);
    let differs = |old: i64, new: i64| old.abs_diff(new).saturating_mul(100) >= old.unsigned_abs().max(1);
    match before {
        Some(old) if now.duration_since(old.observed.0) < USAGE_INTERVAL => old.clone(),
        Some(old) if !differs(old.objects, objects) && !differs(old.bytes, bytes) => old.clone(),
        _ => Usage { objects, bytes, size: size(found.bytes), observed: Time(now) },
    }
}

/// Formats a size in binary units.
#[must_use]
pub fn size(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    // Computed in tenths, to keep one decimal place.
    let mut tenths = u128::from(bytes) * 10;
    let mut unit = "B";
    for larger in UNITS {
        if tenths < 10_240 {
            break;
        }
        tenths = (tenths + 512) / 1024;
        unit = larger;
    }
    format!("{}.{} {unit}", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateway::Quota;

    fn at(minutes: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minutes)
    }

    #[test]
    fn transition_time_changes_only_with_the_status() {
        let first = conditions(&[], &[ConditionUpdate::new(READY, None, "Creating", "")], Some(1), at(1));
        assert_eq!((first[0].status.as_str(), &first[0].last_transition_time), ("Unknown", &Time(at(1))));
        let ready = conditions(&first, &[ConditionUpdate::new(READY, true, "Available", "a")], Some(1), at(2));
        let again = conditions(&ready, &[ConditionUpdate::new(READY, true, "Available", "b")], Some(2), at(3));
        assert_eq!((again[0].message.as_str(), &again[0].last_transition_time), ("b", &Time(at(2))));
        let other = conditions(&again, &[ConditionUpdate::new(STALLED, false, "No", "")], Some(2), at(4));
        assert_eq!((other.len(), &other[0]), (2, &again[0]));
        assert_eq!((other[0].observed_generation, other[1].observed_generation), (Some(2), Some(2)));
    }

    #[test]
    fn quota_condition_follows_usage() {
        let of = |quota, objects, bytes| quota_condition(&BucketState { quota, objects, bytes, ..BucketState::default() });
        let quota = Quota { objects: Some(20), bytes: Some(1000) };
        for (objects, bytes, status, reason) in [
            (0, 0, false, "HasRoom"),
            (17, 899, false, "HasRoom"),
            (18, 0, false, "NearlyFull"),
            (0, 900, false, "NearlyFull"),
            (20, 0, true, "Full"),
            (0, 1001, true, "Full"),
        ] {
            let updates = of(quota, objects, bytes);
            assert_eq!((updates.status, updates.reason), (Some(status), reason), "{objects} objects, {bytes} bytes");
        }
        assert_eq!(of(Quota::default(), u64::MAX, u64::MAX).reason, "HasRoom");
        assert_eq!(of(Quota { objects: Some(0), bytes: None }, 0, 0).reason, "Full");
    }

    #[test]
    fn usage_updates_are_throttled() {
        let found = |objects, bytes| BucketState { objects, bytes, ..BucketState::default() };
        let first = usage(None, &found(1000, 5 << 20), at(0));
        assert_eq!((first.objects, first.size.as_str()), (1000, "5.0 MiB"));
        assert_eq!(usage(Some(&first), &found(2000, 0), at(4)), first, "too soon");
        assert_eq!(usage(Some(&first), &found(1009, 5 << 20), at(6)), first, "less than 1 %");
        assert_eq!(usage(Some(&first), &found(1010, 5 << 20), at(6)).objects, 1010);
        let empty = usage(None, &found(0, 0), at(0));
        assert_eq!(usage(Some(&empty), &found(0, 0), at(60)), empty);
        assert_eq!(usage(Some(&empty), &found(1, 1), at(60)).size, "1 B");
    }
}
