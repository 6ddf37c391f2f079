//! A network link that can be paused, so that nothing is sent or received. From outside, this is the same as a stopped process.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

#[derive(Clone, Default)]
pub(super) struct Link(Arc<Ends>);

#[derive(Default)]
struct Ends {
    paused: AtomicBool,
    changed: Notify,
}

impl Link {
    pub fn set_paused(&self, paused: bool) {
        self.0.paused.store(paused, Ordering::Relaxed);
        self.0.changed.notify_waiters();
    }

    pub async fn until_clear(&self) {
        while self.0.paused.load(Ordering::Relaxed) {
            self.0.changed.notified().await;
        }
    }

    pub async fn through<T>(&self, work: impl Future<Output = T>) -> T {
        self.until_clear().await;
        let result = work.await;
        self.until_clear().await;
        result
    }
}
