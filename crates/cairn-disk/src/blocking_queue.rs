//! Keeps the number of blocking threads near the number of concurrent jobs.
//!
//! Tokio starts a thread for each job that finds none idle. On busy cores, a running thread often takes that job first, and the
//! next job starts yet another thread. Two dozen concurrent reads can thus start 150 threads, each with a heap of its own.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

type Job = Box<dyn FnOnce() + Send>;

/// The jobs that wait for a thread. A [`Runner`] has been requested for each of them, so no job waits behind one that hangs.
#[derive(Clone, Default)]
pub(crate) struct BlockingQueue(Arc<Mutex<QueuedJobs>>);

#[derive(Default)]
struct QueuedJobs {
    jobs: VecDeque<Job>,
    /// The runners that have not started. Never fewer than `jobs`.
    requested: usize,
}

impl BlockingQueue {
    /// Returns a runner that the caller must run on another thread, unless enough are on their way.
    pub(crate) fn push(&self, job: Job) -> Option<Runner> {
        let mut state = self.0.lock();
        state.jobs.push_back(job);
        if state.jobs.len() <= state.requested {
            return None;
        }
        state.requested += 1;
        Some(Runner(Some(self.clone())))
    }

    fn first_job_of_runner(&self) -> Option<Job> {
        let mut state = self.0.lock();
        state.requested -= 1;
        state.jobs.pop_front()
    }
}

impl fmt::Debug for BlockingQueue {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("BlockingQueue").finish_non_exhaustive()
    }
}

/// Runs jobs until none waits.
pub(crate) struct Runner(Option<BlockingQueue>);

impl Runner {
    pub(crate) fn run(mut self) {
        let Some(queue) = self.0.take() else { return };
        let mut next = queue.first_job_of_runner();
        while let Some(job) = next {
            job();
            next = queue.0.lock().jobs.pop_front();
        }
    }
}

impl Drop for Runner {
    /// A runtime that shuts down drops its runners. Each one drops a waiting job, so that no caller waits forever.
    fn drop(&mut self) {
        drop(self.0.take().and_then(|queue| queue.first_job_of_runner()));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{TryRecvError, channel};

    use super::*;

    #[test]
    fn a_runner_that_is_still_on_its_way_serves_the_next_job() {
        let queue = BlockingQueue::default();
        let (sender, done) = channel();
        let push = |number: u32| {
            let sender = sender.clone();
            queue.push(Box::new(move || sender.send(number).unwrap()))
        };
        let [prompt, late] = [1, 2].map(|number| push(number).unwrap());
        prompt.run();
        assert!(push(3).is_none());
        late.run();
        assert_eq!(done.try_iter().collect::<Vec<_>>(), [1, 2, 3]);

        drop(push(4).unwrap());
        drop(sender);
        assert_eq!(done.try_recv(), Err(TryRecvError::Disconnected));
    }
}
