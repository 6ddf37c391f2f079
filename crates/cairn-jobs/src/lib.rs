//! Runs all background jobs of a gateway (ADR 38).
//!
//! A job implements [`Job::round`], which does a bounded amount of work, and has one [`Registration`]. The [`Runner`] owns the
//! rest: the delay between rounds, backoff after an error, the restart after a panic, pausing and shutdown. A job uses its
//! [`Context`] for its lease, its rate limit and its counters.
//!
//! After a panic the runner drops the job and creates a new one. For the data this equals a crash of the gateway, which every job
//! must tolerate at any point.
//!
//! All other tasks and threads start here too: a job's [`Children`], a [`Run`], [`spawn_essential`] and [`spawn_bounded`].

mod children;
mod context;
mod job;
mod job_rate;
mod lease;
#[cfg(feature = "manual")]
mod manual;
mod members;
mod rate_limit;
mod run;
mod runner;
mod spawn;
mod status;
#[cfg(test)]
mod tests;

pub use children::Children;
pub use context::Context;
pub use job::{Job, JobError, Registration, Round};
pub use job_rate::{JobRate, RateUnit};
pub use lease::{LeaseError, LeaseResult, Leaseholder, LiveLeases};
#[cfg(feature = "manual")]
pub use manual::Manual;
pub use members::Members;
pub use rate_limit::{RateLimiter, RisingRateLimiter};
pub use run::{Run, RunEnd};
pub use runner::Runner;
pub use spawn::{
    BoundedTasks, OwnedTask, catch_panic, describe_panic, on_essential_panic, resume_panic, spawn_bounded, spawn_essential,
    spawn_essential_thread,
};
pub use status::{Counter, Counts, JobState, JobStatus, Wait};
