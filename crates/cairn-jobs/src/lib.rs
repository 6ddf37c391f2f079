//! Runs all background jobs of a gateway (ADR 38).
//!
//! A job implements [`Job::round`], which does a bounded amount of work, and has one [`Registration`]. The [`Runner`] owns the
//! rest: the delay between rounds, backoff after an error, the restart after a panic, pausing and shutdown. A job uses its
//! [`Context`] for its lease, its rate limit and its counters.
//!
//! After a panic the runner drops the job and creates a new one. For the data this equals a crash of the gateway, which every job
//! must tolerate at any point.

mod context;
mod job;
mod lease;
#[cfg(feature = "manual")]
mod manual;
mod members;
mod rate_limit;
mod runner;
mod status;
#[cfg(test)]
mod tests;

pub use context::Context;
pub use job::{Job, JobError, Registration, Round};
pub use lease::{LeaseError, LeaseResult, Leaseholder, LiveLeases};
#[cfg(feature = "manual")]
pub use manual::Manual;
pub use members::Members;
pub use rate_limit::{RateLimiter, RisingRateLimiter};
pub use runner::{Runner, catch_panic};
pub use status::{Counter, Counts, JobState, JobStatus, Wait};
