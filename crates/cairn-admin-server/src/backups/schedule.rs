//! The job that starts scheduled backups, and resumes those that a gateway has left unfinished.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_admin_api::{BackupRemote, BackupSchedule, BackupState, FailureCode, NewBackup};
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

/// A schedule in a gateway's configuration. Only the gateways that have it follow it.
pub struct DeclaredBackup {
    /// The destination.
    pub directory: String,
    /// The times of the runs.
    pub cron: String,
    /// Reads the files that describe the S3 service of a destination that is a bucket.
    pub service: Box<dyn Fn() -> Result<Option<BackupRemote>, String> + Send + Sync>,
}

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
        let cause = cause.to_string();
        let cause = cause.trim_end_matches('.');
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

/// Checks a cron expression.
pub fn check_backup_schedule(cron: &str) -> Result<(), String> {
    next_after(cron, now_ms()).map(drop).map_err(|error| error.message)
}

fn now_ms() -> u64 {
    SystemClock::new().wall_time().0
}

/// The saved schedule that this gateway follows. One in the configuration is saved once its first run has succeeded.
async fn load(admin: &Admin) -> ApiResult<Option<Schedule>> {
    let stored = NOTE.load(notes(admin.services()?)).await.map_err(unavailable)?.1.flatten();
    Ok(match &admin.config.backup {
        None => stored.filter(|stored| !stored.plan.is_declared),
        Some(declared) => {
            let stored = stored.filter(|stored| stored.plan.is_declared);
            let is_own = stored.as_ref().is_some_and(|stored| stored.plan.request.directory == declared.directory);
            // During a rollout, gateways with different destinations would otherwise repeat their first runs in turn.
            let has_run = admin.backups.has_declared_run.fetch_or(is_own, Ordering::Relaxed) || is_own;
            stored.filter(|_| has_run).map(|mut stored| {
                stored.plan.request.directory.clone_from(&declared.directory);
                Schedule { cron: declared.cron.clone(), ..stored }
            })
        }
    })
}

/// What the next scheduled run is to do.
pub(super) async fn plan(admin: &Admin) -> ApiResult<Plan> {
    let Some(DeclaredBackup { directory, cron, service }) = &admin.config.backup else {
        let none = || ApiError::invalid("no backup is scheduled, so name the destination");
        return Ok(load(admin).await?.ok_or_else(none)?.plan);
    };
    let (service, problem) = service().map_or_else(|problem| (None, Some(problem)), |service| (service, None));
    let request = NewBackup { directory: directory.clone(), service, schedule: Some(cron.clone()), ..NewBackup::default() };
    Ok(Plan { is_declared: true, problem, ..Plan::seal(request, admin.services()?).await? })
}

/// The store's schedule, if it has one.
pub(super) async fn shown(admin: &Admin) -> ApiResult<Option<BackupSchedule>> {
    let (directory, cron, next_ms) = match (load(admin).await?, &admin.config.backup) {
        (Some(Schedule { plan, cron, after_ms }), _) => (plan.request.directory, cron.clone(), next_after(&cron, after_ms)?),
        (None, Some(declared)) => {
            let latest = Latest::load(admin.services()?).await?;
            let delay = latest.map_or_default(|(latest, age)| delay_of_first_run(declared, &latest, age));
            (declared.directory.clone(), declared.cron.clone(), now_ms() + delay.as_millis() as u64)
        }
        (None, None) => return Ok(None),
    };
    Ok(Some(BackupSchedule { cron, directory, next: iso8601(next_ms) }))
}

/// Fails if the configuration has the schedule.
pub(super) fn check_not_declared(admin: &Admin) -> ApiResult<()> {
    match admin.config.backup {
        Some(_) => Err(ApiError::invalid("the gateway's setting backup.destination has the schedule, so change it there")),
        None => Ok(()),
    }
}

/// Removes the schedule, and returns it.
pub(crate) async fn remove(admin: &Admin) -> ApiResult<BackupSchedule> {
    check_not_declared(admin)?;
    let schedule = shown(admin).await?.ok_or_else(|| ApiError::not_found("no backup is scheduled"))?;
    NOTE.update(notes(admin.services()?), |_| Some(None)).await.map_err(unavailable)?;
    Ok(schedule)
}

/// Saves the schedule of a plan whose first run has proved the destination.
pub(super) async fn adopt(services: &Services, plan: &Plan) -> ApiResult<()> {
    let Some(cron) = plan.request.schedule.clone() else { return Ok(()) };
    // The destination remembers for how long it keeps generations.
    let request = NewBackup { schedule: None, keep_seconds: None, take_over: false, ..plan.request.clone() };
    let schedule = Schedule { plan: Plan { request, ..plan.clone() }, cron, after_ms: now_ms() };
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

/// For how long the first run of a schedule in the configuration waits after an attempt that has failed.
fn delay_of_first_run(declared: &DeclaredBackup, latest: &Latest, age: Duration) -> Duration {
    let has_failed = latest.backup.state == BackupState::Failed && latest.backup.directory == declared.directory;
    if has_failed { RETRY_DELAY.saturating_sub(age) } else { Duration::ZERO }
}

pub(crate) fn job(admin: Weak<Admin>) -> Registration {
    Registration::new("backup-schedule", POLL_INTERVAL, move |_| Scheduler(admin.clone())).cancellable()
}

struct Scheduler(Weak<Admin>);

impl Job for Scheduler {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let Some(admin) = self.0.upgrade().filter(|admin| !admin.config.is_test) else { return Ok(false) };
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
    let latest = Latest::load(services).await?;
    let schedule = load(admin).await?;
    let replaces = latest.as_ref().map_or_default(|(latest, _)| latest.backup.id.clone());
    let trigger = |attempt, is_scheduled, is_first| Trigger::Automatic { replaces, attempt, is_scheduled, is_first };
    if let (None, Some(declared)) = (&schedule, &admin.config.backup) {
        let waits = latest.is_some_and(|(latest, age)| !delay_of_first_run(declared, &latest, age).is_zero());
        if !waits && services.databases().all(crate::Database::is_ready) {
            super::start(admin, plan(admin).await?, trigger(1, true, true)).await?;
        }
        return Ok(());
    }
    let now = now_ms();
    if let Some(Schedule { cron, after_ms, .. }) = &schedule
        && (next_after(cron, *after_ms)? <= now || *after_ms > now + LEAD_MAX_MS)
    {
        super::start(admin, plan(admin).await?, trigger(1, true, false)).await?;
        return postpone(services, Duration::ZERO).await;
    }
    if let Some((latest, _)) = latest.filter(|(latest, age)| is_to_repeat(latest, *age, schedule.is_some())) {
        // The schedule may have another access key by now.
        let plan = if latest.is_scheduled && schedule.is_some() { plan(admin).await? } else { latest.plan };
        super::start(admin, plan, trigger(latest.attempt + 1, latest.is_scheduled, false)).await?;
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
