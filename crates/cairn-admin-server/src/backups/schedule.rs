//! The job that starts scheduled backups, and resumes those that a gateway has left unfinished.

use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_admin_api::{BackupSchedule, BackupState, FailureCode, NewBackup};
use cairn_catalog::notes::{BACKUP_SCHEDULE, Note};
use cairn_disk::{Clock as _, SystemClock};
use cairn_jobs::{Job, Registration, Round};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use super::plan::Plan;
use super::{Latest, SILENCE_MAX, Trigger, notes, unavailable};
use crate::views::iso8601;
use crate::{Admin, ApiError, ApiResult, Services};

const NOTE: Note<Option<Schedule>> = BACKUP_SCHEDULE.json();
const POLL_INTERVAL: Duration = Duration::from_secs(20);
/// The most runs in a row that are interrupted or fail, until the next scheduled one.
const ATTEMPTS_MAX: u32 = 5;
/// The delay before a scheduled run that has failed is repeated.
const RETRY_DELAY: Duration = Duration::from_mins(15);
/// A stored time that is further in the future comes from a wrong clock.
const LEAD_MAX_MS: u64 = 24 * 3_600_000;

#[derive(Clone, Serialize, Deserialize)]
struct Schedule {
    /// It has no schedule of its own.
    plan: Plan,
    cron: String,
    /// The next run is the first one of `cron` after this wall time.
    after_ms: u64,
}

/// The first time of a cron expression in UTC after `after_ms`.
pub(super) fn next_after(cron: &str, after_ms: u64) -> ApiResult<u64> {
    let invalid = |cause: &dyn std::fmt::Display| {
        ApiError::invalid(format!("invalid schedule {cron:?}: {cause}. Write five fields, such as \"0 2 * * *\" for 02:00 UTC"))
    };
    // With a sixth field, the first one would be the second.
    if cron.split_whitespace().count() > 5 {
        return Err(invalid(&"it has too many fields"));
    }
    let pattern: croner::Cron = cron.parse().map_err(|error| invalid(&error))?;
    let after = Timestamp::from_second((after_ms / 1000).cast_signed()).map_err(|error| invalid(&error))?;
    let next = pattern.find_next_occurrence(&after.to_zoned_datetime(TimeZone::UTC), false).map_err(|error| invalid(&error))?;
    Ok(next.timestamp().as_millisecond().cast_unsigned())
}

fn now_ms() -> u64 {
    SystemClock::new().wall_time().0
}

async fn load(services: &Services) -> ApiResult<Option<Schedule>> {
    Ok(NOTE.load(notes(services)).await.map_err(unavailable)?.1.flatten())
}

/// The store's schedule, if it has one.
pub(super) async fn shown(services: &Services) -> ApiResult<Option<BackupSchedule>> {
    let Some(Schedule { plan, cron, after_ms }) = load(services).await? else { return Ok(None) };
    Ok(Some(BackupSchedule { next: iso8601(next_after(&cron, after_ms)?), cron, directory: plan.0.directory }))
}

/// Removes the schedule, and returns it.
pub(crate) async fn remove(services: &Services) -> ApiResult<BackupSchedule> {
    let schedule = shown(services).await?.ok_or_else(|| ApiError::not_found("no backup is scheduled"))?;
    NOTE.update(notes(services), |_| Some(None)).await.map_err(unavailable)?;
    Ok(schedule)
}

/// Saves the schedule of a plan whose first run has proved the destination.
pub(super) async fn adopt(services: &Services, plan: &Plan) -> ApiResult<()> {
    let Some(cron) = plan.0.schedule.clone() else { return Ok(()) };
    // The destination remembers for how long it keeps generations.
    let plan = Plan(NewBackup { schedule: None, keep_seconds: None, take_over: false, ..plan.0.clone() });
    let schedule = Schedule { plan, cron, after_ms: now_ms() };
    NOTE.update(notes(services), |_| Some(Some(schedule.clone()))).await.map(drop).map_err(unavailable)
}

/// Skips the scheduled times until `pause` from now.
pub(super) async fn postpone(services: &Services, pause: Duration) -> ApiResult<()> {
    let after_ms = now_ms() + (pause.as_millis() as u64).min(LEAD_MAX_MS);
    let change = |found: Option<Option<Schedule>>| Some(Some(Schedule { after_ms, ..found?? }));
    NOTE.update(notes(services), change).await.map(drop).map_err(unavailable)
}

/// Whether the latest run should be repeated, now that its last report is this old.
fn is_to_repeat(latest: &Latest, age: Duration, has_schedule: bool) -> bool {
    let delay = match latest.backup.state {
        BackupState::Running => SILENCE_MAX,
        BackupState::Failed if latest.is_scheduled && has_schedule => RETRY_DELAY,
        _ => return false,
    };
    age >= delay && !latest.is_stopped && latest.attempt < ATTEMPTS_MAX
}

pub(crate) fn job(admin: Weak<Admin>) -> Registration {
    Registration::new("backup-schedule", POLL_INTERVAL, move |_| Scheduler(admin.clone())).cancellable()
}

struct Scheduler(Weak<Admin>);

impl Job for Scheduler {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let Some(admin) = self.0.upgrade() else { return Ok(false) };
            match Box::pin(start_if_due(&admin)).await {
                // A run is in progress, or another gateway has just started this one.
                Err(error) if error.code != FailureCode::Exists => Err(error.message.into()),
                _ => Ok(false),
            }
        })
    }
}

async fn start_if_due(admin: &Arc<Admin>) -> ApiResult<()> {
    let services = admin.services()?;
    let Some((latest, age)) = Latest::load(services).await? else { return Ok(()) };
    let schedule = load(services).await?;
    let replaces = latest.backup.id.clone();
    let now = now_ms();
    if let Some(Schedule { plan, cron, after_ms }) = &schedule
        && (next_after(cron, *after_ms)? <= now || *after_ms > now + LEAD_MAX_MS)
    {
        super::start(admin, plan.clone(), Trigger::Automatic { replaces, attempt: 1, is_scheduled: true }).await?;
        return postpone(services, Duration::ZERO).await;
    }
    if is_to_repeat(&latest, age, schedule.is_some()) {
        let trigger = Trigger::Automatic { replaces, attempt: latest.attempt + 1, is_scheduled: latest.is_scheduled };
        super::start(admin, latest.plan, trigger).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_is_a_cron_expression_in_utc() {
        // Sunday, 10 January 2027, 02:00:00.500 UTC.
        let next = |cron| next_after(cron, 1_799_546_400_500).map(iso8601).map_err(|error| error.message);
        assert_eq!(next("0 2 * * *").unwrap(), "2027-01-11T02:00:00.000Z");
        assert_eq!(next(" */15  * * * sun ").unwrap(), "2027-01-10T02:15:00.000Z");
        assert_eq!(next("@weekly").unwrap(), "2027-01-17T00:00:00.000Z");
        for wrong in ["", "daily", "0 2 * *", "0 0 2 * * *", "0 25 * * *"] {
            assert!(next(wrong).unwrap_err().contains("Write five fields"), "{wrong}");
        }
    }
}
