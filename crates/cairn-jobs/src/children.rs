//! The tasks that a job owns.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::{Context, OwnedTask, catch_panic, spawn_essential};

/// A job's child tasks, at most one for each key. They are cancelled when this is dropped, and when the job should stop.
///
/// A child that panics restarts alone, with backoff. The panic is counted for the job, whose state is failing until the restart.
pub struct Children<K> {
    context: Arc<Context>,
    tasks: BTreeMap<K, OwnedTask<()>>,
}

impl<K: Ord> Children<K> {
    /// Creates an empty set for the job of this context.
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, tasks: BTreeMap::new() }
    }

    /// Starts a child, unless one with this key is running or waits for its restart. `create` is called again after each panic.
    pub fn start<F: Future<Output = ()> + Send>(&mut self, key: K, create: impl Fn() -> F + Send + 'static) {
        if self.tasks.get(&key).is_some_and(|task| !task.0.is_finished()) {
            return;
        }
        self.tasks.retain(|_, task| !task.0.is_finished());
        let context = Arc::clone(&self.context);
        let supervise = async move {
            let mut started = Instant::now();
            let mut delay = Duration::ZERO;
            while let Some(Err(panic)) = context.unless_stopped(catch_panic(Box::pin(create()))).await {
                context.back_off_after_panic(&panic, started, &mut delay).await;
                started = Instant::now();
            }
        };
        self.tasks.insert(key, OwnedTask(spawn_essential(self.context.settings.name, supervise)));
    }

    /// Cancels the children whose key is not kept.
    pub fn retain(&mut self, keeps: impl Fn(&K) -> bool) {
        self.tasks.retain(|key, task| keeps(key) && !task.0.is_finished());
    }
}
