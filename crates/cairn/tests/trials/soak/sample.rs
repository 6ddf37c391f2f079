//! Samples a gateway's resource use from outside: its directories, `/proc`, its metrics and the clients' latencies.

use std::path::Path;

use cairn_testkit::exposition::Exposed;

use super::world::{REQUEST_KINDS, World};
use crate::common::ZONES;
use crate::service::{Service, TestDirectory, bytes_below};

/// A missing measurement.
pub const NONE: f64 = f64::NAN;

/// The names and units of the measurements, in sample order.
pub fn names() -> Vec<String> {
    let mut names = vec!["resident MiB".to_owned(), "descriptors".to_owned(), "threads".to_owned()];
    for zone in ZONES {
        names.extend(["segments", "log", "checkpoint", "stored"].map(|what| format!("{zone} {what} MiB")));
    }
    names.push("live MiB".to_owned());
    for kind in REQUEST_KINDS {
        names.extend(["p50", "p99"].map(|what| format!("{kind} {what} ms")));
    }
    names
}

/// All measurements at one time.
#[derive(Debug, Clone)]
pub struct Sample {
    /// Seconds since the load began.
    pub at: f64,
    /// In the order of [`names`].
    pub numbers: Vec<f64>,
}

/// The disk space of a zone's segments, logs and checkpoints.
pub fn zone_bytes(zone: &Path) -> [u64; 3] {
    ["segments", "log-", "checkpoint-"].map(|begin| {
        let Ok(entries) = std::fs::read_dir(zone) else { return 0 };
        let is_part = |entry: &std::fs::DirEntry| entry.file_name().to_string_lossy().starts_with(begin);
        entries.flatten().filter(is_part).map(|entry| bytes_below(&entry.path())).sum()
    })
}

/// The stored bytes that a zone reports.
pub fn stored(exposed: &Exposed, zone: &str) -> f64 {
    exposed.find("cairn_zone_stored_bytes", &[("zone", zone)]).first().map_or(NONE, |sample| sample.value)
}

#[allow(clippy::cast_precision_loss, reason = "2^53 bytes are many")]
fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

#[allow(clippy::cast_precision_loss, reason = "2^53 microseconds are long")]
fn percentile(sorted: &[u64], percent: usize) -> f64 {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).map_or(NONE, |time| *time as f64 / 1e3)
}

impl Sample {
    pub async fn take(at: f64, home: &TestDirectory, service: &Service, world: &World) -> Self {
        let exposed = service.metrics().await;
        let mut numbers = vec![
            mebibytes(service.kibibytes("VmRSS") << 10),
            exposed.value("process_open_fds", &[]),
            exposed.value("process_threads", &[]),
        ];
        for (index, name) in ZONES.into_iter().enumerate() {
            numbers.extend(zone_bytes(&home.zone(index)).map(mebibytes));
            numbers.push(stored(&exposed, name) / f64::from(1 << 20));
        }
        numbers.push(mebibytes(world.live_bytes.lock().values().sum()));
        for times in world.take_times() {
            numbers.extend([percentile(&times, 50), percentile(&times, 99)]);
        }
        Self { at, numbers }
    }
}
