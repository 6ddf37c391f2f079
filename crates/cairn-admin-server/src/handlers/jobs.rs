//! Lists, pauses and resumes background jobs.

use std::collections::BTreeSet;

use cairn_admin_api::{Job, JobChange, JobState, List, endpoints};
use cairn_store::api::Author;
use cairn_store::jobs::{self, ListedJob};

use crate::error::{ApiError, ApiResult};
use crate::router::Routes;
use crate::{Admin, Database};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::GetJobs()| list(&context.admin).await)
        .on(async |context, endpoints::PauseJob(name)| set_paused(&context.author, context.database()?, &name, true).await)
        .on(async |context, endpoints::ResumeJob(name)| set_paused(&context.author, context.database()?, &name, false).await)
}

pub(super) async fn list(admin: &Admin) -> ApiResult<List<Job>> {
    let listings: Vec<_> = admin.database()?.databases().map(|database| database.store.jobs().list()).collect();
    let mut items = Vec::new();
    for (database, listed) in futures::future::join_all(listings).await.into_iter().enumerate() {
        items.extend(listed.into_iter().map(|job| view(admin, database, job)));
    }
    Ok(List { items, next: None })
}

fn view(admin: &Admin, database: usize, ListedJob { status, holder, is_standby }: ListedJob) -> Job {
    let (last_error, age) = status.last_error.unzip();
    Job {
        name: status.name,
        database,
        zone: status.zone.and_then(|zone| admin.zone_locations.get(zone)).map(|(name, _)| name.to_string()),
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
        waiting: status.wait.map(|wait| match wait.zone.and_then(|zone| admin.zone_locations.get(zone)) {
            Some((name, _)) => format!("zone {name}: {}", wait.reason),
            None => wait.reason,
        }),
    }
}

/// Each catalog database has its own setting. After an error, repeating the request changes the remaining ones.
async fn set_paused(author: &Author, first: &Database, name: &str, paused: bool) -> ApiResult<JobChange> {
    let (name, statuses) = (name.trim().to_ascii_lowercase().replace('_', "-"), first.store.jobs().statuses());
    let pausable: BTreeSet<&str> = statuses.iter().filter(|job| job.is_pausable).map(|job| job.name.as_str()).collect();
    if !pausable.contains(name.as_str()) {
        let choices = format!("these jobs can be paused: {}", Vec::from_iter(pausable).join(", "));
        return Err(if statuses.iter().any(|job| job.name == name) {
            ApiError::invalid(format!("the job {name} always runs, because the service depends on it; {choices}"))
        } else {
            ApiError::not_found(format!("there is no job {name:?}; {choices}"))
        });
    }
    let mut changed = false;
    for store in first.databases().map(|database| database.store.clone()).collect::<Vec<_>>() {
        changed |= store.jobs().set_paused(author, &name, paused).await?;
    }
    Ok(JobChange { name, paused, changed })
}
