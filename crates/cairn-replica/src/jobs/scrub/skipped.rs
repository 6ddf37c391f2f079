//! Tracks the blobs that a scan skipped because a zone was unavailable, and when to retry them. No I/O.
//!
//! Each zone has one range, from the first skipped blob to the last. This bounds memory, at the cost of reading the blobs in
//! between again. A zone that fails again is retried with exponential backoff.

use std::time::Duration;

use cairn_types::ids::ZONE_COUNT;
use cairn_types::{Backoff, BlobId, ZoneIndex};

use crate::catalog_port::ZoneSet;

/// The initial backoff after a range could not be finished.
const PAUSE_MIN: Duration = Duration::from_secs(60);

/// The blobs in `(after, last]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct BlobRange {
    /// `None` means from the first blob.
    pub(super) after: Option<BlobId>,
    pub(super) last: BlobId,
}

impl BlobRange {
    fn with(self, other: Option<Self>) -> Self {
        other.map_or(self, |other| Self { after: self.after.min(other.after), last: self.last.max(other.last) })
    }
}

#[derive(Debug, Default, Clone, Copy)]
struct OfZone {
    /// The range to scan.
    range: Option<BlobRange>,
    /// Blobs that were skipped since the scan of `range` began.
    again: Option<BlobRange>,
    /// The earliest time of the next retry.
    not_before: Duration,
    /// The current backoff.
    pause: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Skipped {
    zones: [OfZone; ZONE_COUNT],
}

impl Skipped {
    /// Records a skipped copy. `before` is the blob that precedes `blob`.
    pub(super) fn skip(&mut self, zone: ZoneIndex, before: Option<BlobId>, blob: BlobId) {
        if let Some(of_zone) = self.zones.get_mut(zone.get()) {
            of_zone.again = Some(BlobRange { after: before, last: blob }.with(of_zone.again));
        }
    }

    /// Whether a copy was skipped since [`Skipped::due`] returned the zone's range.
    pub(super) fn is_skipped_again(&self, zone: ZoneIndex) -> bool {
        self.zones.get(zone.get()).is_some_and(|of_zone| of_zone.again.is_some())
    }

    /// The next range to scan in one of the available zones.
    pub(super) fn due(&mut self, available: ZoneSet, now: Duration) -> Option<(ZoneIndex, BlobRange)> {
        available.iter().find_map(|zone| {
            let of_zone = self.zones.get_mut(zone.get())?;
            if now < of_zone.not_before {
                return None;
            }
            if let Some(again) = of_zone.again.take() {
                of_zone.range = Some(again.with(of_zone.range));
            }
            of_zone.range.map(|range| (zone, range))
        })
    }

    /// Records that part of the range was scanned and `rest` remains.
    pub(super) fn scanned(&mut self, zone: ZoneIndex, rest: Option<BlobRange>, now: Duration, pause_max: Duration) {
        let Some(of_zone) = self.zones.get_mut(zone.get()) else { return };
        of_zone.range = rest;
        if let Some(again) = of_zone.again.take() {
            // The zone has failed again, so merge the ranges and back off.
            of_zone.range = Some(again.with(rest));
            of_zone.pause = Backoff { min: PAUSE_MIN, max: pause_max }.after(of_zone.pause);
            of_zone.not_before = now + of_zone.pause;
        } else if rest.is_none() {
            of_zone.pause = Duration::ZERO;
        }
    }
}
