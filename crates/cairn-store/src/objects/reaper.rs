//! Releases unreferenced parts: those of aborted uploads, replaced parts, and manifests without versions. Until then their data
//! stays referenced and is not collected (S3).

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::{Catalog, CatalogResult, Reap};
use cairn_replica::catalog_port::with_timeout;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::config::{ReaperConfig, StoreConfig};

/// The reaper's counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReaperProgress {
    /// The number of released parts.
    pub parts: u64,
    /// The number of expired completion records that were removed.
    pub completions: u64,
}

pub(crate) struct Reaper {
    catalog: Arc<dyn Catalog>,
    config: ReaperConfig,
    deadline: Duration,
    progress: Mutex<ReaperProgress>,
}

impl Reaper {
    pub(crate) fn new(catalog: Arc<dyn Catalog>, config: &StoreConfig) -> Self {
        Self { catalog, config: config.reaper.clone(), deadline: config.catalog_deadline, progress: Mutex::default() }
    }

    pub(crate) fn progress(&self) -> ReaperProgress {
        *self.progress.lock()
    }

    /// Runs one commit and returns whether more work is due.
    pub(crate) async fn tick(&self) -> CatalogResult<bool> {
        let request = Reap { limit: self.config.parts_max.max(1) };
        let reaped = with_timeout(self.deadline, self.catalog.reap(request)).await?;
        let mut progress = self.progress.lock();
        progress.parts += reaped.parts;
        progress.completions += reaped.completions;
        Ok(reaped.more)
    }

    pub(crate) async fn run(&self, mut shutdown: watch::Receiver<bool>) {
        loop {
            let more = match self.tick().await {
                Ok(more) => more,
                Err(error) => {
                    tracing::warn!(%error, "cannot release abandoned parts; retrying");
                    false
                }
            };
            if more && !*shutdown.borrow() {
                tokio::task::yield_now().await;
                continue;
            }
            tokio::select! {
                biased;
                _ = shutdown.wait_for(|stop| *stop) => return,
                () = tokio::time::sleep(self.config.idle_pause) => {}
            }
        }
    }
}
