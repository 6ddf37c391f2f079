//! The options of `cairn admin bucket create` and `set` for Object Lock.

use cairn_admin_api::{DefaultRetention, ObjectLock, RetentionMode};
use clap::Args;

use crate::arguments::{CHANGES, OrNone, days, or_none};

/// The longest retention period that S3 allows.
const DAYS_MAX: u32 = 36_500;

#[derive(Debug, Clone, Copy, Default, Args)]
pub struct LockOptions {
    /// Turn on Object Lock and versioning for good, which legal holds need
    #[arg(long, group = CHANGES)]
    object_lock: bool,
    /// Lock each new version, as in governance:30d or compliance:7y, or none. A year has 365 days. Implies --object-lock
    #[arg(long, value_name = "MODE:DURATION", group = CHANGES, value_parser = or_none(retention))]
    retention: Option<OrNone<DefaultRetention>>,
}

fn retention(text: &str) -> Result<DefaultRetention, &'static str> {
    const FORM: &str = "expected a mode and a period, such as governance:30d or compliance:7y";
    let (mode, period) = text.trim().split_once([':', '=', ',', ' ']).ok_or(FORM)?;
    let mode = match mode.to_ascii_lowercase().as_str() {
        "governance" => RetentionMode::Governance,
        "compliance" => RetentionMode::Compliance,
        _ => return Err(FORM),
    };
    match days(period).map_err(|_| FORM)? {
        days @ 1..=DAYS_MAX => Ok(DefaultRetention { mode, days }),
        _ => Err("the period must be from 1 day to 100 years"),
    }
}

impl LockOptions {
    /// Whether the options give a bucket Object Lock.
    pub fn turns_on(self) -> bool {
        self.applied_to(None).is_some()
    }

    /// The bucket's Object Lock after the command. `--retention none` alone does not turn it on, because that is permanent.
    pub fn applied_to(self, current: Option<ObjectLock>) -> Option<ObjectLock> {
        let default_retention = OrNone::or_keep(self.retention, current.and_then(|lock| lock.default_retention));
        let has_lock = current.is_some() || self.object_lock || default_retention.is_some();
        if has_lock { Some(ObjectLock { default_retention }) } else { None }
    }

    /// The options as a user types them, each after a space.
    pub fn arguments(self) -> String {
        let retention = self.retention.map(|OrNone(retention)| match retention {
            Some(DefaultRetention { mode: RetentionMode::Governance, days }) => format!(" --retention governance:{days}d"),
            Some(DefaultRetention { mode: RetentionMode::Compliance, days }) => format!(" --retention compliance:{days}d"),
            None => " --retention none".to_owned(),
        });
        format!("{}{}", if self.object_lock { " --object-lock" } else { "" }, retention.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retention_needs_its_mode_and_a_unit() {
        let seven_years = Ok(DefaultRetention { mode: RetentionMode::Compliance, days: 2555 });
        for text in ["compliance:7y", "COMPLIANCE 7 years", " Compliance: 2555d ", "compliance=7y"] {
            assert_eq!(retention(text), seven_years, "{text}");
        }
        for text in ["", "7y", "compliance", "compliance:", "compliance:30", "compliance:0", "compliance:101y", "legal:1d"] {
            assert!(retention(text).is_err(), "{text}");
        }
    }
}
