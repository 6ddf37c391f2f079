//! Lets a test run single rounds of a job, and keeps the job's state between runs.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_types::ZoneIndex;
use futures::future::{join, join_all};
use tokio::sync::{Mutex, watch};

use crate::context::Control;
use crate::runner::supervise;
use crate::{Context, Counter, Counts, Job, JobError, Leaseholder, Registration, Runner};

/// The instances of one job.
pub struct Manual {
    runner: Runner,
    registration: Registration,
    /// One context for each zone, or a single one.
    pub contexts: Vec<Arc<Context>>,
    jobs: Vec<Mutex<Box<dyn Job>>>,
}

impl Manual {
    /// Creates the instances, and runs no round.
    pub fn new(leaseholder: Arc<dyn Leaseholder>, registration: Registration) -> Self {
        let runner = Runner::default();
        runner.use_leases(leaseholder);
        let contexts = runner.register(&registration);
        let jobs = contexts.iter().map(|context| Mutex::new(registration.create(context))).collect();
        Self { runner, registration, contexts, jobs }
    }

    /// Runs one round of each instance. Returns whether more work is ready.
    pub async fn tick(&self) -> Result<bool, JobError> {
        let rounds = join_all(self.jobs.iter().map(async |job| job.lock().await.round().await)).await;
        rounds.into_iter().try_fold(false, |has_more, round| Ok(has_more | round?))
    }

    /// Runs one round of a zone's instance.
    pub async fn tick_zone(&self, zone: ZoneIndex) -> Result<bool, JobError> {
        self.jobs[zone.get()].lock().await.round().await
    }

    /// Runs the job under the runner until `stop` is true.
    pub async fn run(&self, mut stop: watch::Receiver<bool>) {
        self.runner.set_paused(BTreeSet::new());
        let running = (0..self.jobs.len()).map(|index| async move {
            supervise(&self.registration, &self.contexts[index], &mut *self.jobs[index].lock().await).await;
        });
        let stopping = async {
            let _ = stop.wait_for(|stop| *stop).await;
            self.runner.shut_down();
        };
        join(join_all(running), stopping).await;
        for context in &self.contexts {
            assert_eq!(context.status().panics, 0);
            *context.control.lock() = Control::default();
        }
    }

    /// The sums over all instances.
    pub fn counts(&self) -> Counts {
        Counts::total(&self.contexts.iter().map(|context| context.status()).collect::<Vec<_>>())
    }

    /// The counter of each zone's instance.
    pub fn by_zone(&self, counter: Counter) -> [u64; 3] {
        [0, 1, 2].map(|zone| self.contexts[zone].status().counts[counter])
    }
}
