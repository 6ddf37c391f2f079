//! Delivers the catalog's queues of changes to remotes (ADR 43, rules N1 to N6).
//!
//! - `job` starts a `worker` for each queue that has work. Beside it, `backlog` counts the queue and applies the limit.
//! - `events` turns changes into notifications, which `webhook` and `kafka` send.
//! - `replication` decides what a destination bucket needs, and `destination` sends it.
//! - `control` checks configurations, and has the administrator's operations.

mod backlog;
mod control;
mod destination;
mod events;
mod job;
mod kafka;
mod replication;
mod webhook;
mod worker;

pub use self::control::QueueStatus;
pub use self::job::counters;
pub(crate) use self::kafka::Kafka;
pub(crate) use self::webhook::Webhook;
pub use self::webhook::new_secret;
