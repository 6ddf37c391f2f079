//! `cairn admin job`.

use cairn_admin_api::{Job, JobState, endpoints};
use clap::Subcommand;

use crate::output::Output;
use crate::render::{number, row, table_of};
use crate::{Client, ClientResult};

/// A job that has made no progress for this many seconds is shown as stalled.
pub(super) const STALLED_SECONDS_MIN: u64 = 60;

/// The subcommands of `cairn admin job`.
#[derive(Debug, Clone, Subcommand)]
pub enum JobCommand {
    /// List the background jobs with their state, holder, progress and last error
    #[command(aliases = ["show", "status"])]
    List {
        /// Only this job
        name: Option<String>,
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

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: JobCommand) -> ClientResult<()> {
    let result = match command {
        JobCommand::List { name } => {
            let all = client.list(endpoints::GetJobs()).await?;
            return output.list(super::named("job", name, all, |job| &job.name)?, jobs);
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

fn jobs(items: &[Job]) -> String {
    let reasons = items.iter().filter_map(|job| Some((&job.name, job.waiting.as_ref()?.replace(char::is_control, " "))));
    let reasons: Vec<String> = reasons.map(|(name, reason)| format!("\nThe job {name} waits: {reason}.\n")).collect();
    let table = table_of(items, "No jobs.\n", ["JOB", "ZONE", "STATE", "HOLDER", "PROGRESS", "LAST ERROR"], |job| {
        let name = if job.database == 0 { job.name.clone() } else { format!("{} (database {})", job.name, job.database) };
        let progress = job
            .progress
            .as_ref()
            .map(|count| format!("{} {}", number(job.counts.get(count).copied().unwrap_or(0)), count.replace('_', " ")));
        // An error can quote a server's response, which must not move the terminal's cursor.
        let error = job.last_error.as_ref().map(|error| {
            format!("{} ago: {}", age(job.last_error_age_seconds.unwrap_or(0)), error.replace(char::is_control, " "))
        });
        let [zone, holder, progress, error] =
            [&job.zone, &job.holder, &progress, &error].map(|cell| cell.as_deref().unwrap_or("-"));
        row([&name, zone, &state(job), holder, progress, error])
    });
    table + &reasons.concat()
}

pub(super) fn state(job: &Job) -> String {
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
            "repair (database 1)  -     failing, stalled 5 min  gateway-2  1,200 copies repaired  3 s ago: panicked: one two"
        );
    }
}
