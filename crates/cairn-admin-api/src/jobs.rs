//! Background jobs.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// List the background jobs. The list has one page.
    GetJobs -> List<Job>, outage: Partial = get("/v1/jobs");

    /// Pause a background job on all gateways until it is resumed.
    PauseJob path(name: JOB) -> JobChange, outage: Unaffected = post("/v1/jobs/{name}/pause", "pause a job").fails(&[NotFound]);

    /// Resume a background job.
    ResumeJob path(name: JOB) -> JobChange, outage: Unaffected
        = post("/v1/jobs/{name}/resume", "resume a job").fails(&[NotFound]);

    /// Set a background job's rate on all gateways, or return it to their options.
    SetJobRate path(name: JOB) body(NewJobRate) -> JobRateChange, outage: Unaffected
        = post("/v1/jobs/{name}/rate", "set a job's rate").fails(&[NotFound]);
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
    /// Its rate limit, if administrators can set one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<JobRate>,
    /// Set if its catalog database is unavailable. The other fields then describe only the gateway that responded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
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

/// A job's rate limit, per second and catalog database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JobRate {
    /// What it counts.
    pub unit: JobRateUnit,
    /// The rate from the gateway's options. Absent if the job derives its own.
    pub configured: Option<u64>,
    /// The rate that an administrator has set for the store, which takes precedence.
    pub assigned: Option<u64>,
}

/// What a job's rate counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum JobRateUnit {
    /// Bytes.
    Bytes,
    /// Actions, such as deletes.
    Actions,
}

/// A job's new rate, in the job's unit. Without a field, each gateway's options apply again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewJobRate {
    /// From 1 MiB to 64 GiB.
    pub bytes_per_second: Option<u64>,
    /// From 1 to 1,000,000.
    pub actions_per_second: Option<u64>,
}

impl NewJobRate {
    /// The valid bytes per second.
    pub const BYTES: RangeInclusive<u64> = 1 << 20..=64 << 30;
    /// The valid actions per second.
    pub const ACTIONS: RangeInclusive<u64> = 1..=1_000_000;
}

/// The result of setting a job's rate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JobRateChange {
    /// The job's name.
    pub name: String,
    /// Its rate now.
    pub rate: JobRate,
    /// False if it had that setting already.
    pub changed: bool,
}
