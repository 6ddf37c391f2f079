//! Tasks that end with their owner.

use cairn_jobs::BoundedTasks;
use parking_lot::Mutex;

/// Tasks that are aborted together. After [`TaskGroup::abort`] no task starts, so destructors cannot start more work. The
/// simulation uses this to model a crash.
#[derive(Debug, Default)]
pub struct TaskGroup {
    tasks: Mutex<Option<BoundedTasks<()>>>,
}

impl TaskGroup {
    /// Creates an empty group.
    #[must_use]
    pub fn new() -> Self {
        Self { tasks: Mutex::new(Some(BoundedTasks::new())) }
    }

    /// Spawns a task. After an abort, the future is dropped instead.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        // Drop the future outside the lock, because its destructor may call this function.
        let mut unstarted = Some(future);
        if let Some(tasks) = self.tasks.lock().as_mut() {
            while tasks.try_join_next().is_some() {}
            if let Some(future) = unstarted.take() {
                tasks.spawn(future);
            }
        }
    }

    /// The number of running tasks.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tasks.lock().as_mut().map_or(0, |tasks| {
            while tasks.try_join_next().is_some() {}
            tasks.len()
        })
    }

    /// Whether no task is running.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Cancels all tasks at their next await point and prevents new ones.
    pub fn abort(&self) {
        let tasks = self.tasks.lock().take();
        drop(tasks);
    }
}
