//! `cairn admin job`.

use cairn_admin_api::{Job, JobRate, JobRateChange, JobRateUnit, JobState, NewJobRate, endpoints};
use cairn_config::value;
use clap::Subcommand;

use crate::arguments::{CHANGES, OrNone, changes};
use crate::output::Output;
use crate::render::{UNKNOWN, bytes, number, problems, row, table_of};
use crate::{Client, ClientResult};

/// A job that has made no progress for this many seconds is shown as stalled.
pub(super) const STALLED_SECONDS_MIN: u64 = 60;

/// The subcommands of `cairn admin job`.
#[derive(Debug, Clone, Subcommand)]
pub enum JobCommand {
    /// List the background jobs with their state, holder, rate, progress and last error
    #[command(aliases = ["show", "status"])]
    List {
        /// Only this job
        name: Option<String>,
    },
    /// Set a job's rate on all gateways; it replaces their options, also after a restart
    #[command(group = changes().multiple(false))]
    Set {
        /// The job's name, such as repair
        name: String,
        /// Bytes per second for repair, quarantine, conversion, compaction or scrub, such as 200MiB, or default
        #[arg(long, value_name = "RATE", group = CHANGES)]
        #[arg(value_parser = or_default(value::rate_in(NewJobRate::BYTES)))]
        bandwidth: Option<OrNone<u64>>,
        /// Actions per second for lifecycle or deletion, or default
        #[arg(long, value_name = "COUNT", group = CHANGES, value_parser = or_default(value::count_in(NewJobRate::ACTIONS)))]
        actions: Option<OrNone<u64>>,
    },
    /// Pause a job on all gateways; it stays paused after a restart
    Pause {
        /// The job's name, such as scrub
        name: String,
    },
    /// Resume a paused job
    Resume {
        /// The job's name
        name: String,
    },
}

/// Extends `parse` with the words `default` and `none`, which remove the assigned rate. A job always has a limit, so words such
/// as `unlimited` are rejected.
fn or_default(
    parse: impl Fn(&str) -> Result<u64, value::InvalidValue> + Clone,
) -> impl Fn(&str) -> Result<OrNone<u64>, String> + Clone {
    move |text| match text.trim().to_ascii_lowercase().as_str() {
        "default" | "none" => Ok(OrNone(None)),
        _ => parse(text).map(|rate| OrNone(Some(rate))).map_err(|error| format!("{error}; default removes the setting")),
    }
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: JobCommand) -> ClientResult<()> {
    let result = match command {
        JobCommand::List { name } => {
            let all = client.list(endpoints::GetJobs()).await?;
            return output.list(super::named("job", name, all, |job| &job.name)?, jobs);
        }
        JobCommand::Set { name, bandwidth, actions } => {
            let new = NewJobRate {
                bytes_per_second: bandwidth.and_then(|rate| rate.0),
                actions_per_second: actions.and_then(|rate| rate.0),
            };
            let result = client.call(endpoints::SetJobRate(name, new)).await?;
            return output.result(&result, || rate_change(&result));
        }
        JobCommand::Pause { name } => client.call(endpoints::PauseJob(name)).await?,
        JobCommand::Resume { name } => client.call(endpoints::ResumeJob(name)).await?,
    };
    let name = &result.name;
    output.result(&result, || match (result.paused, result.changed) {
        (true, true) => format!("Paused the job {name}. Resume it with `cairn admin job resume {name}`.\n"),
        (true, false) => format!("The job {name} was already paused. Nothing was changed.\n"),
        (false, true) => format!("Resumed the job {name}.\n"),
        (false, false) => format!("The job {name} was not paused. Nothing was changed.\n"),
    })
}

fn rate_change(JobRateChange { name, rate, changed }: &JobRateChange) -> String {
    let limit = rate_in_effect(rate);
    let option = if rate.unit == JobRateUnit::Bytes { "--bandwidth" } else { "--actions" };
    match (rate.assigned, changed) {
        (Some(_), true) => format!("Set the rate of the job {name} to {limit}. It lasts until you set {option} to default.\n"),
        (Some(_), false) => format!("The rate of the job {name} was already {limit}. Nothing was changed.\n"),
        (None, true) => format!("The job {name} follows each gateway's options again. On this one, its rate is {limit}.\n"),
        (None, false) => format!("No rate was set for the job {name}. Nothing was changed.\n"),
    }
}

fn rate_in_effect(rate: &JobRate) -> String {
    match (rate.assigned.or(rate.configured), rate.unit) {
        (None, _) => "automatic".to_owned(),
        (Some(limit), JobRateUnit::Bytes) => format!("{}/s", bytes(limit)),
        (Some(limit), JobRateUnit::Actions) => format!("{}/s", number(limit)),
    }
}

fn jobs(items: &[Job]) -> String {
    let mut reasons = Vec::new();
    for job in items {
        if let Some(reason) = &job.waiting {
            reasons.push(format!("\nThe job {} waits: {}.\n", job.name, reason.replace(char::is_control, " ")));
        }
    }
    let table = table_of(items, "No jobs.\n", ["JOB", "ZONE", "STATE", "HOLDER", "RATE", "PROGRESS", "LAST ERROR"], |job| {
        let name = if job.database == 0 { job.name.clone() } else { format!("{} (database {})", job.name, job.database) };
        let progress = job
            .progress
            .as_ref()
            .map(|count| format!("{} {}", number(job.counts.get(count).copied().unwrap_or(0)), count.replace('_', " ")));
        // An error can quote a server's response, which must not move the terminal's cursor.
        let error = job.last_error.as_ref().map(|error| {
            format!("{} ago: {}", age(job.last_error_age_seconds.unwrap_or(0)), error.replace(char::is_control, " "))
        });
        let rate = job.rate.map(|rate| rate_in_effect(&rate) + if rate.assigned.is_some() { " (set)" } else { "" });
        let [zone, holder, rate, progress, error] =
            [&job.zone, &job.holder, &rate, &progress, &error].map(|cell| cell.as_deref().unwrap_or("-"));
        row([&name, zone, &state(job), holder, rate, progress, error])
    });
    table + &reasons.concat() + &problems("The state of some jobs is unknown", items.iter().map(|job| &job.problem))
}

pub(super) fn state(job: &Job) -> String {
    if job.problem.is_some() {
        return UNKNOWN.to_owned();
    }
    let state = match job.state {
        JobState::Idle | JobState::Running | JobState::Standby if job.waiting.is_some() => "waiting",
        JobState::Idle => "idle",
        JobState::Running => "running",
        JobState::Failing => "failing",
        JobState::Paused => "paused",
        JobState::Standby => "standby",
    };
    if job.stalled_seconds < STALLED_SECONDS_MIN {
        state.to_owned()
    } else {
        format!("{state}, stalled {}", age(job.stalled_seconds))
    }
}

fn age(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_job_shows_its_error_on_one_line() {
        let job = serde_json::json!({
            "name": "repair", "database": 1, "state": "failing", "pausable": true, "holder": "gateway-2",
            "progress": "copies_repaired", "counts": {"copies_repaired": 1200}, "stalledSeconds": 300, "errors": 1, "panics": 1,
            "lastError": "panicked: one\ntwo", "lastErrorAgeSeconds": 3,
        });
        assert_eq!(
            jobs(&[serde_json::from_value(job).unwrap()]).lines().nth(1).unwrap(),
            "repair (database 1)  -     failing, stalled 5 min  gateway-2  -     1,200 copies repaired  3 s ago: panicked: one two"
        );
    }
}
