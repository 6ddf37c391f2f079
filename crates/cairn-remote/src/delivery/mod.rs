//! Delivers the catalog's queues of changes to remotes (ADR 43, 52 and 61, rules N1 to N12).
//!
//! - `job` starts a `worker` for each queue that has work. Beside it, `backlog` counts the queue and applies the limit.
//! - `attempts` decides when a key that has failed is sent again, and when its change counts as rejected.
//! - `events` turns changes into notifications, which `webhook` and `kafka` send.
//! - `replication` keeps a destination bucket current, and verifies it. `checks` does that on a schedule.
//! - `validator` checks configurations. `control` and `rejected` have the administrator's operations.

mod attempts;
mod backlog;
mod checks;
mod control;
mod events;
mod job;
mod kafka;
mod rejected;
mod replication;
mod search;
mod validator;
mod webhook;
mod worker;

pub use self::control::QueueStatus;
pub use self::job::counters;
pub(crate) use self::kafka::Kafka;
pub use self::rejected::{Resolution, Selection, SetAsidePage};
pub(crate) use self::replication::Uploads;
pub(crate) use self::webhook::Webhook;
pub use self::webhook::new_secret;
