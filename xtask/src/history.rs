//! The report of `tests/cluster/lab/continuity.py`, and the check that its history of requests is linearizable.

#[allow(dead_code, reason = "the crash test uses the rest")]
#[path = "../../crates/cairn/tests/trials/crash/model.rs"]
mod model;

use std::collections::BTreeMap;

use anyhow::{anyhow, ensure};
use serde::Deserialize;

use self::model::{Action, Condition, Content, Operation, Version};

/// The checker recurses once for each request.
const CHECKER_STACK_BYTES: usize = 256 << 20;

/// The output of `continuity.py`.
#[derive(Deserialize)]
pub struct ContinuityReport {
    /// The slowest request of each kind, in seconds.
    pub pauses: BTreeMap<String, f64>,
    /// The longest wait for an old object at each gateway, in seconds.
    #[serde(default)]
    pub waits: Vec<f64>,
    pub failures: Vec<String>,
    /// The attempts that got `SlowDown`, by operation.
    #[serde(default)]
    pub slowed: BTreeMap<String, u64>,
    pub verified: u64,
    keys: Vec<History>,
}

#[derive(Deserialize)]
struct History {
    /// `None` for a deleted key.
    last: Option<u64>,
    requests: Vec<Request>,
}

#[derive(Deserialize)]
struct Request {
    kind: Kind,
    begun: u64,
    ended: Option<u64>,
    /// `None` for a deletion, and for a read that found no object.
    value: Option<u64>,
    expected: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Read,
    Write,
    Refused,
}

impl ContinuityReport {
    /// Checks the history of every key, and returns the number of requests.
    pub fn check(&self) -> anyhow::Result<usize> {
        self.keys.iter().try_for_each(History::check)?;
        Ok(self.keys.iter().map(|key| key.requests.len()).sum())
    }

    pub fn no_request_failed(self) -> anyhow::Result<()> {
        ensure!(self.failures.is_empty(), "requests failed: {:?}", self.failures);
        Ok(())
    }
}

impl History {
    fn check(&self) -> anyhow::Result<()> {
        let operation = |request: &Request| {
            let condition = request.expected.map_or(Condition::Always, Condition::IfIs);
            let action = match request.kind {
                Kind::Read => Action::Saw(request.value),
                Kind::Write => request.value.map_or(Action::Delete, |value| Action::Put(condition, value)),
                Kind::Refused => Action::PutRefused(condition),
            };
            Operation { begun: request.begun, ended: request.ended, action, version: None }
        };
        let mut operations: Vec<_> = self.requests.iter().map(operation).collect();
        // The search is fastest if it tries writes with an unknown outcome last.
        operations.sort_by_key(|operation| operation.ended.unwrap_or(u64::MAX));
        let last = Vec::from_iter(self.last.map(|value| Version { id: None, content: Content::Value(value) }));
        let checker = std::thread::Builder::new().stack_size(CHECKER_STACK_BYTES);
        let result = checker.spawn(move || model::explain(&Vec::new(), &operations, &last, false))?.join();
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map_err(|history| anyhow!(history))
    }
}
