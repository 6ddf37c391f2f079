//! Lists, pauses and resumes background jobs, and sets their rates.

use std::collections::{BTreeMap, BTreeSet};

use cairn_admin_api::{Job, JobChange, JobRate, JobRateChange, JobRateUnit, JobState, List, NewJobRate, endpoints};
use cairn_store::api::{Author, StoreResult};
use cairn_store::jobs::{self, ListedJob};
use futures::TryFutureExt as _;

use crate::error::{ApiError, ApiResult};
use crate::following::change_followed;
use crate::routes::Routes;
use crate::views::problem_of;
use crate::{Admin, Services};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::GetJobs()| list(&context.admin).await)
        .on(async |context, endpoints::PauseJob(name)| set_paused(&context.author, context.services()?, &name, true).await)
        .on(async |context, endpoints::ResumeJob(name)| set_paused(&context.author, context.services()?, &name, false).await)
        .on(async |context, endpoints::SetJobRate(name, body)| set_rate(&context.author, context.services()?, &name, body).await)
}

pub(super) async fn list(admin: &Admin) -> ApiResult<List<Job>> {
    let services = admin.services()?;
    let listings: Vec<_> = services.stores.all().iter().map(|store| list_one(store)).collect();
    let mut items = Vec::new();
    for (database, (listed, problem)) in futures::future::join_all(listings).await.into_iter().enumerate() {
        items.extend(listed.into_iter().map(|job| Job { problem: problem.clone(), ..view(admin, database, job) }));
    }
    Ok(List::new(items, None))
}

/// The jobs of one database. If the database is unavailable, the list has only this gateway's jobs, and the second value gives
/// the cause of the outage.
async fn list_one(store: &cairn_store::Store) -> (Vec<ListedJob>, Option<String>) {
    match store.if_available(Box::pin(async { StoreResult::Ok(store.jobs().list().await) })).await {
        Ok(listed) => (listed, store.outage()),
        Err(error) => {
            let own = store.jobs().statuses().into_iter().map(|status| ListedJob { status, holder: None, is_standby: false });
            (own.collect(), Some(problem_of(&error)))
        }
    }
}

fn view(admin: &Admin, database: usize, ListedJob { status, holder, is_standby }: ListedJob) -> Job {
    let (last_error, age) = status.last_error.unzip();
    Job {
        name: status.name,
        database,
        zone: status.zone.and_then(|zone| admin.config.zone_locations.get(zone)).map(|(name, _)| name.to_string()),
        state: match status.state {
            _ if is_standby => JobState::Standby,
            jobs::JobState::Idle => JobState::Idle,
            jobs::JobState::Running => JobState::Running,
            jobs::JobState::Failing => JobState::Failing,
            jobs::JobState::Paused => JobState::Paused,
        },
        pausable: status.is_pausable,
        holder,
        progress: status.progress,
        counts: status.counts.0,
        stalled_seconds: status.stalled_for.as_secs(),
        errors: status.errors,
        panics: status.panics,
        last_error,
        last_error_age_seconds: age.map(|age| age.as_secs()),
        rate: status.rate.map(rate_view),
        waiting: status.wait.map(|wait| match wait.zone.and_then(|zone| admin.config.zone_locations.get(zone)) {
            Some((name, _)) => format!("zone {name}: {}", wait.reason),
            None => wait.reason,
        }),
        problem: None,
    }
}

fn rate_view(jobs::JobRate { unit, configured, assigned }: jobs::JobRate) -> JobRate {
    let unit = match unit {
        jobs::RateUnit::Bytes => JobRateUnit::Bytes,
        jobs::RateUnit::Actions => JobRateUnit::Actions,
    };
    JobRate { unit, configured, assigned }
}

fn normalized(name: &str) -> String {
    name.trim().to_ascii_lowercase().replace('_', "-")
}

async fn set_paused(author: &Author, services: &Services, name: &str, paused: bool) -> ApiResult<JobChange> {
    let name = normalized(name);
    let statuses = services.first.store.jobs().statuses();
    let pausable: BTreeSet<&str> = statuses.iter().filter(|job| job.is_pausable).map(|job| job.name.as_str()).collect();
    if !pausable.contains(name.as_str()) {
        let choices = format!("these jobs can be paused: {}", Vec::from_iter(pausable).join(", "));
        return Err(if statuses.iter().any(|job| job.name == name) {
            ApiError::invalid(format!("the job {name} always runs, because the service depends on it; {choices}"))
        } else {
            ApiError::not_found(format!("there is no job {name:?}; {choices}"))
        });
    }
    let change = services.first.store.jobs().set_paused(author, &name, paused).err_into();
    let changed = change_followed(|| services.stores.follow(), change).await?;
    Ok(JobChange { name, paused, changed })
}

async fn set_rate(author: &Author, services: &Services, name: &str, new: NewJobRate) -> ApiResult<JobRateChange> {
    let name = normalized(name);
    let current = current_rate(services, &name)?;
    let assigned = match (current.unit, new.bytes_per_second, new.actions_per_second) {
        (_, None, None) => None,
        (JobRateUnit::Bytes, Some(rate), None) if NewJobRate::BYTES.contains(&rate) => Some(rate),
        (JobRateUnit::Actions, None, Some(rate)) if NewJobRate::ACTIONS.contains(&rate) => Some(rate),
        (JobRateUnit::Bytes, ..) => {
            let command = format!("`cairn admin job set {name} --bandwidth RATE`");
            return Err(ApiError::invalid(format!("the job {name} takes a rate of 1 MiB to 64 GiB per second; use {command}")));
        }
        (JobRateUnit::Actions, ..) => {
            let command = format!("`cairn admin job set {name} --actions COUNT`");
            return Err(ApiError::invalid(format!("the job {name} takes 1 to 1,000,000 actions per second; use {command}")));
        }
    };
    let change = services.first.store.jobs().set_rate(author, &name, assigned).err_into();
    let changed = change_followed(|| services.stores.follow(), change).await?;
    Ok(JobRateChange { name, rate: JobRate { assigned, ..current }, changed })
}

fn current_rate(services: &Services, name: &str) -> ApiResult<JobRate> {
    let statuses = services.first.store.jobs().statuses();
    let rates: BTreeMap<&str, _> = statuses.iter().filter_map(|job| Some((job.name.as_str(), job.rate?))).collect();
    if let Some(rate) = rates.get(name) {
        return Ok(rate_view(*rate));
    }
    let choices = format!("these jobs have a rate: {}", rates.into_keys().collect::<Vec<_>>().join(", "));
    Err(match name {
        "audit" | "import" => {
            ApiError::invalid(format!("each {name} has its own rate, from the command that starts it; {choices}"))
        }
        _ if statuses.iter().any(|job| job.name == name) => ApiError::invalid(format!("the job {name} has no rate; {choices}")),
        _ => ApiError::not_found(format!("there is no job {name:?}; {choices}")),
    })
}
