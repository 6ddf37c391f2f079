//! Decides whether a conversion fits beside the space that clients need.
//!
//! The replaced form stays for the grace period (B10), so even a conversion that saves space takes more at first.

use std::time::Duration;

use cairn_jobs::Wait;
use cairn_types::ZoneIndex;
use cairn_zone::{Usage, ZoneError};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::zones::Zones;

/// How long a measurement of the zones' usage stays valid.
const MEASURED_FOR: Duration = Duration::from_secs(1);
/// Clients keep at least one byte of free space for this many stored bytes.
const STORED_PER_FREE_BYTE: u64 = 20;

/// The space that one gateway's conversions may take.
pub(super) struct Space {
    free_bytes_min: u64,
    state: Mutex<Reservations>,
}

#[derive(Default)]
struct Reservations {
    measured: Option<(Instant, Vec<Result<Usage, ZoneError>>)>,
    /// The bytes of the running conversions.
    running: u64,
    /// The bytes of those that have ended since the measurement.
    ended: u64,
}

impl Space {
    pub fn new(free_bytes_min: u64) -> Self {
        Self { free_bytes_min, state: Mutex::default() }
    }

    /// Reserves the bytes that a conversion writes to all zones together. Each zone must have them, because embedded zones may
    /// share a disk.
    pub async fn reserve(&self, zones: &Zones, bytes: u64) -> Result<(), Wait> {
        let mut state = self.state.lock().await;
        if state.measured.as_ref().is_none_or(|(at, _)| at.elapsed() >= MEASURED_FOR) {
            let usages = zones.usages().await;
            state.measured = Some((Instant::now(), usages));
            state.ended = 0;
        }
        let taken = state.running + state.ended + bytes;
        for (zone, usage) in ZoneIndex::ALL.into_iter().zip(state.measured.iter().flat_map(|(_, usages)| usages)) {
            let reason = match usage.as_ref().map(|usage| shortage(usage, self.free_bytes_min, taken)) {
                Ok(0) => continue,
                Ok(missing) => format!(
                    "it needs {} MiB more free space, because conversion leaves a reserve for clients. Replaced copies are \
                     deleted after the grace period. If that frees too little, add capacity or delete objects",
                    missing.div_ceil(1 << 20)
                ),
                Err(error) => format!("its free space is unknown: {error}"),
            };
            return Err(Wait { zone: Some(zone.get()), reason });
        }
        state.running += bytes;
        Ok(())
    }

    /// Ends a reservation. Its bytes count until the next measurement includes them.
    pub async fn release(&self, bytes: u64) {
        let mut state = self.state.lock().await;
        state.running -= bytes;
        state.ended += bytes;
    }
}

/// The free space that a zone lacks for writing `bytes`. An engine that does not report free space lacks none.
fn shortage(usage: &Usage, free_bytes_min: u64, bytes: u64) -> u64 {
    let needed = free_bytes_min.saturating_add(usage.bytes / STORED_PER_FREE_BYTE).saturating_add(bytes);
    usage.free_bytes.map_or(0, |free| needed.saturating_sub(free).saturating_sub(usage.allocated_bytes))
}

#[test]
fn the_reserve_grows_with_the_zone() {
    let usage = |bytes, free_bytes| Usage { bytes, free_bytes, ..Usage::default() };
    assert_eq!(shortage(&usage(0, Some(110)), 100, 10), 0);
    assert_eq!(shortage(&usage(0, Some(109)), 100, 10), 1);
    assert_eq!(shortage(&usage(2000, Some(110)), 100, 10), 100);
    assert_eq!(shortage(&usage(2000, None), 100, 10), 0);
    assert_eq!(
        shortage(&Usage { allocated_bytes: 64, ..usage(0, Some(46)) }, 100, 10),
        0,
        "allocating a segment changes nothing"
    );
}
