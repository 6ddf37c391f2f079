//! What a job implements, and how it is registered.

use std::sync::Arc;
use std::time::Duration;

use cairn_types::ZoneIndex;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::context::{Context, Settings};
use crate::job_rate::{JobRate, RateUnit, Throttle};
use crate::lease::LeaseName;
use crate::status::Counter;

/// Why a round failed.
pub type JobError = Box<dyn std::error::Error + Send + Sync>;

/// A running round, which returns whether more work is ready.
pub type Round<'a> = BoxFuture<'a, Result<bool, JobError>>;

/// The logic and the private state of a background job.
pub trait Job: Send {
    /// Does some work. A round that can take long must end early if [`Context::should_stop`], unless the job is
    /// [cancellable](Registration::cancellable).
    fn round(&mut self) -> Round<'_>;

    /// Completes when there is new work, which ends the delay after an idle round. It may be cancelled at any await point.
    fn wait_for_work(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// Called after the last round before a pause or shutdown.
    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
}

/// See [`Registration::watcher`].
struct Watcher(BoxFuture<'static, ()>);

impl Job for Watcher {
    fn round(&mut self) -> Round<'_> {
        Box::pin(std::future::ready(Ok(false)))
    }

    fn wait_for_work(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.as_mut().then(|()| std::future::pending()))
    }
}

type Create = dyn Fn(Arc<Context>, ZoneIndex) -> Box<dyn Job> + Send + Sync;

/// Describes a job to the runner.
pub struct Registration {
    pub(crate) settings: Settings,
    pub(crate) is_per_zone: bool,
    create: Box<Create>,
}

impl Registration {
    /// A job that runs on every gateway. Administrators know it by `name`, and `interval` is the delay after an idle round.
    /// `create` is called at the start and after each panic.
    pub fn new<J: Job + 'static>(
        name: &'static str,
        interval: Duration,
        create: impl Fn(Arc<Context>) -> J + Send + Sync + 'static,
    ) -> Self {
        Self { is_per_zone: false, ..Self::per_zone(name, interval, move |context, _| create(context)) }
    }

    /// A job that is one endless loop with its own timing, instead of rounds. It counts as idle, and shutdown cancels it.
    pub fn watcher<F: Future<Output = ()> + Send + 'static>(
        name: &'static str,
        create: impl Fn(Arc<Context>) -> F + Send + Sync + 'static,
    ) -> Self {
        Self::new(name, Duration::MAX, move |context| Watcher(Box::pin(create(context))))
    }

    /// A job with an independent instance for each zone, so that a hung zone does not delay the others.
    pub fn per_zone<J: Job + 'static>(
        name: &'static str,
        interval: Duration,
        create: impl Fn(Arc<Context>, ZoneIndex) -> J + Send + Sync + 'static,
    ) -> Self {
        let settings = Settings { name, interval, ..Settings::default() };
        Self { settings, is_per_zone: true, create: Box::new(move |context, zone| Box::new(create(context, zone))) }
    }

    /// Names the lease for [`Context::has_lease`]. The name is stored in the catalog and must not change.
    #[must_use]
    pub fn lease(mut self, name: &'static str) -> Self {
        self.settings.lease = Some(LeaseName { name, prefers_local: false, is_sticky: false });
        self
    }

    /// Like [`Registration::lease`], but prefers a gateway in the instance's zone, which avoids traffic between datacentres.
    #[must_use]
    pub fn local_lease(mut self, name: &'static str) -> Self {
        self.settings.lease = Some(LeaseName { name, prefers_local: true, is_sticky: false });
        self
    }

    /// Like [`Registration::local_lease`], for a job that waits for the rotation of sessions. While the job is active, a remote
    /// gateway keeps the lease across a rotation. Otherwise the job would start again after each rotation.
    #[must_use]
    pub fn sticky_local_lease(mut self, name: &'static str) -> Self {
        self.settings.lease = Some(LeaseName { name, prefers_local: true, is_sticky: true });
        self
    }

    /// Sets the rate for [`Context::throttle`], for all instances together.
    #[must_use]
    pub fn rate_limit(mut self, per_second: u64, burst: u64) -> Self {
        self.settings.throttle = Some(Arc::new(Throttle::new(per_second, burst)));
        self
    }

    /// Lets administrators replace the `configured` rate. A job with a limiter of its own applies [`Context::assigned_rate`].
    #[must_use]
    pub fn adjustable(mut self, unit: RateUnit, configured: Option<u64>) -> Self {
        self.settings.rate = Some(JobRate { unit, configured, assigned: None });
        self
    }

    /// Sets a delay after a round that found more work.
    #[must_use]
    pub fn busy_delay(mut self, delay: Duration) -> Self {
        self.settings.busy_delay = delay;
        self
    }

    /// Selects the counter that summarizes the job's progress for administrators.
    #[must_use]
    pub fn progress(mut self, counter: Counter) -> Self {
        self.settings.progress = Some(counter);
        self
    }

    /// Lets administrators pause the job. Requests must not depend on it.
    #[must_use]
    pub fn pausable(mut self) -> Self {
        self.settings.is_pausable = true;
        self
    }

    /// Lets the runner cancel a round at any await point, instead of waiting for it.
    #[must_use]
    pub fn cancellable(mut self) -> Self {
        self.settings.is_cancellable = true;
        self
    }

    pub(crate) fn create(&self, context: &Arc<Context>) -> Box<dyn Job> {
        // A job that has no instance for each zone ignores the zone, so any zone serves as a placeholder.
        (self.create)(Arc::clone(context), context.zone.unwrap_or(ZoneIndex::ALL[0]))
    }
}
