//! Background jobs.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// List the background jobs. The list has one page.
    GetJobs -> List<Job> = get("/v1/jobs");

    /// Pause a background job on all gateways until it is resumed.
    PauseJob path(name: JOB) -> JobChange = post("/v1/jobs/{name}/pause", "pause a job").fails(&[NotFound]);

    /// Resume a background job.
    ResumeJob path(name: JOB) -> JobChange = post("/v1/jobs/{name}/resume", "resume a job").fails(&[NotFound]);
}

/// A background job, or its instance for one zone or catalog database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Job {
    /// The job's name.
    pub name: String,
    /// The catalog database: 0 for the first one, or the number of an additional one.
    pub database: usize,
    /// The zone, if the job has an instance for each.
    pub zone: Option<String>,
    /// What it is doing.
    pub state: JobState,
    /// Whether it can be paused.
    pub pausable: bool,
    /// The gateway that runs it. If every gateway does, this is the one that responded. Absent if no holder is known.
    pub holder: Option<String>,
    /// The name of the count that summarizes its progress.
    pub progress: Option<String>,
    /// Its counts since the gateway started. A count that is absent is 0.
    pub counts: BTreeMap<String, u64>,
    /// How long it has had work and made no progress.
    pub stalled_seconds: u64,
    /// Its errors since the gateway started, including panics.
    pub errors: u64,
    /// How often it panicked and was restarted.
    pub panics: u64,
    /// The last error, even if the job has recovered.
    pub last_error: Option<String>,
    /// The age of that error.
    pub last_error_age_seconds: Option<u64>,
    /// Why it cannot do the work that it has. It continues by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
}

/// What a job is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum JobState {
    /// It has no work.
    Idle,
    /// It is working.
    Running,
    /// Its last attempt failed, and it is retrying.
    Failing,
    /// An administrator has paused it.
    Paused,
    /// The gateway that responded does not hold the job's lease, and has no report from a holder.
    Standby,
}

/// The result of pausing or resuming a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JobChange {
    /// The job's name.
    pub name: String,
    /// Whether it is paused now.
    pub paused: bool,
    /// False if it was in that state already.
    pub changed: bool,
}
