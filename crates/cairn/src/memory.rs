//! The memory budget of the process, from which the sizes of caches, buffers and thread pools follow (ADR 87).

mod allocator;
mod limit;
mod shares;

use std::fmt;
use std::num::NonZero;
use std::sync::OnceLock;

use tokio::runtime::{Builder, Runtime};

pub use self::allocator::suspend_huge_pages;
use crate::cli::ServeOptions;

const MIB: u64 = 1 << 20;
/// The smallest supported budget. A smaller one gets the same sizes.
const MINIMUM: u64 = 256 * MIB;
/// The budget at which each component has its default size.
const STANDARD: u64 = 4096 * MIB;

static OF_PROCESS: OnceLock<Budget> = OnceLock::new();

/// Where a budget comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Option,
    Cgroup,
    /// The machine's memory, which other programs may need too.
    Machine,
    Unknown,
}

/// The memory that the process plans with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    bytes: u64,
    source: Source,
    /// The most that the kernel gives the process.
    limit: Option<u64>,
}

impl Budget {
    /// `configured` is the value of `--memory`.
    pub fn detect(configured: Option<u64>) -> Self {
        Self::new(configured, limit::cgroup(), limit::machine())
    }

    fn new(configured: Option<u64>, cgroup: Option<u64>, machine: Option<u64>) -> Self {
        // The lower of the limits that are known.
        let limit = cgroup.into_iter().chain(machine).min();
        match (configured, limit) {
            (Some(bytes), _) => Self { bytes, source: Source::Option, limit },
            (None, Some(bytes)) => Self { bytes, source: if limit == machine { Source::Machine } else { Source::Cgroup }, limit },
            (None, None) => Self { bytes: STANDARD, source: Source::Unknown, limit },
        }
    }

    /// The budget that [`Budget::start_runtime`] has adopted, or else the detected one.
    pub fn of_process() -> Self {
        *OF_PROCESS.get_or_init(|| Self::detect(None))
    }

    /// The budget of a migration's target, which runs beside the source.
    pub fn for_second_store(self) -> Self {
        Self { bytes: (self.bytes / 4).min(STANDARD), ..self }
    }

    pub fn bytes(self) -> u64 {
        self.bytes
    }

    /// Makes this the budget of the process, configures the allocator, and starts a runtime with as many threads as fit.
    pub fn start_runtime(self) -> std::io::Result<Runtime> {
        let _ = OF_PROCESS.set(self);
        let wants_huge_pages = allocator::configure(self.bytes);
        let mut builder = Builder::new_multi_thread();
        if std::env::var_os("TOKIO_WORKER_THREADS").is_none()
            && let Some(workers) = self.reduced_workers(cores())
        {
            builder.worker_threads(workers);
        }
        let runtime = builder.max_blocking_threads(self.blocking_threads()).enable_all().build()?;
        if wants_huge_pages {
            let _entered = runtime.enter();
            cairn_jobs::spawn_essential("huge pages", allocator::enable_huge_pages_when_large());
        }
        Ok(runtime)
    }

    /// The reasons why a gateway with these options may run out of memory.
    pub fn warnings(self, options: &ServeOptions) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.bytes < MINIMUM {
            warnings.push(format!("the memory budget is {self}, below the minimum of {} MiB", MINIMUM / MIB));
        }
        if let Some(limit) = self.limit.filter(|limit| *limit < self.bytes) {
            warnings.push(format!("the memory budget is {self}, but the process can get only {} MiB", limit / MIB));
        }
        let sizes = [
            ("catalog.cache_size", if options.postgresql.connection.is_none() { options.catalog_cache_size } else { None }),
            ("chunks.cache_size", options.chunk_cache_size),
            ("limits.max_body_memory", options.limits.max_body_memory),
            ("limits.http2_upload_memory", options.limits.http2_upload_memory),
        ];
        let total = sizes.iter().filter_map(|(_, size)| *size).fold(0, u64::saturating_add);
        if total > self.bytes / 2 {
            let names: Vec<_> = sizes.iter().filter(|(_, size)| size.is_some()).map(|(id, _)| options.sources.name(id)).collect();
            let names = names.join(" and ");
            warnings.push(format!("the memory budget is {self}, and {names} can take {} MiB, more than half", total / MIB));
        }
        warnings
    }
}

impl fmt::Display for Budget {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = match self.source {
            Source::Option => "--memory",
            Source::Cgroup => "the cgroup's limit",
            Source::Machine => "the machine's memory",
            Source::Unknown => "assumed, because the limit is unknown",
        };
        write!(formatter, "{} MiB ({source})", self.bytes / MIB)
    }
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}

#[cfg(test)]
mod tests;
