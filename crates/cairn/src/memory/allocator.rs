//! Adapts mimalloc to the budget. A `MIMALLOC_*` variable that is set takes precedence.
//!
//! Transparent huge pages save the page faults of a growing cache (ADR 21). They also make each thread's partly used blocks
//! resident, which multiplies the size of a small process.

use std::sync::LazyLock;
use std::time::Duration;

use mimalloc::sys::{mi_option_arena_purge_min_size, mi_option_purge_delay};
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

use super::{MIB, limit};

/// A smaller budget gets no huge pages, and returns free memory to the kernel sooner.
const AMPLE_BUDGET: u64 = 2048 * MIB;
/// A process with an ample budget starts to use huge pages once it has this much anonymous memory.
const LARGE_HEAP: u64 = 64 * MIB;

fn is_default(variable: &str) -> bool {
    std::env::var_os(variable).is_none()
}

/// Turns huge pages off, unless the administrator has decided on them. Returns whether it did. Every command calls this first.
pub fn suspend_huge_pages() -> bool {
    static IS_SUSPENDED: LazyLock<bool> = LazyLock::new(|| {
        let is_undecided = is_default("MIMALLOC_ALLOW_THP") && transparent_huge_pages_are_disabled() == Ok(false);
        is_undecided && disable_transparent_huge_pages(true).is_ok()
    });
    *IS_SUSPENDED
}

/// Returns whether [`enable_huge_pages_when_large`] should run.
pub(super) fn configure(budget: u64) -> bool {
    if budget < AMPLE_BUDGET {
        if is_default("MIMALLOC_PURGE_DELAY") {
            // In milliseconds.
            mimalloc::option_set(mi_option_purge_delay, 10);
        }
        if is_default("MIMALLOC_ARENA_PURGE_MIN_SIZE") {
            // In KiB. By default, only whole huge pages are returned.
            mimalloc::option_set(mi_option_arena_purge_min_size, 64);
        }
    }
    suspend_huge_pages() && budget >= AMPLE_BUDGET
}

pub(super) async fn enable_huge_pages_when_large() {
    while limit::anonymous().is_some_and(|bytes| bytes < LARGE_HEAP) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    if let Err(error) = disable_transparent_huge_pages(false) {
        tracing::debug!(%error, "cannot enable transparent huge pages");
    }
}
