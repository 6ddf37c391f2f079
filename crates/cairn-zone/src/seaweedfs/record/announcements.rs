//! What this process knows about announced volumes (L13). No I/O.
//!
//! An announcement starts two periods. During its *permit*, a gateway may write to the volume. During its *watch*, a gateway
//! assumes that the volume can change, and so does not treat it as idle.
//!
//! Gateways never compare clocks. A permit counts from a time before the announcement was committed, and a watch from a time
//! after it. Every watch therefore outlasts every permit.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// A watch lasts as long as this many permits. That covers the permit, the longest write under it, and the probe that seals that
/// write.
const WATCH_FACTOR: u32 = 3;

pub struct Announcements {
    age_max: Duration,
    watched: BTreeMap<u32, Watch>,
}

struct Watch {
    /// Until when this process may write to the volume.
    permit: Option<Instant>,
    until: Instant,
}

impl Announcements {
    pub fn new(age_max: Duration) -> Self {
        Self { age_max, watched: BTreeMap::new() }
    }

    /// Records an announcement that was committed after `earliest`. If that time is unknown, this process gets no permit.
    pub fn add(&mut self, volume: u32, earliest: Option<Instant>) {
        let until = Instant::now() + self.age_max * WATCH_FACTOR;
        self.watched.insert(volume, Watch { permit: earliest.map(|earliest| earliest + self.age_max), until });
    }

    /// Whether this process may write to the volume at this time.
    pub fn permits(&self, volume: u32, at: Instant) -> bool {
        let permit_end = self.watched.get(&volume).and_then(|watch| watch.permit);
        permit_end.is_some_and(|end| at < end)
    }

    /// Whether less than half of the volume's permit is left.
    pub fn needs_renewal(&self, volume: u32) -> bool {
        !self.permits(volume, Instant::now() + self.age_max / 2)
    }

    pub fn is_watched(&self, volume: u32) -> bool {
        self.watched.contains_key(&volume)
    }

    /// The watched volumes; with `due`, only those whose watch can end by then.
    pub fn watched(&self, due: Option<Instant>) -> Vec<u32> {
        self.watched.iter().filter(|(_, watch)| due.is_none_or(|due| watch.until <= due)).map(|(volume, _)| *volume).collect()
    }

    /// Ends the volume's watch if it had expired by `checked`. A probe that began at `checked` must have found the volume sealed.
    pub fn end(&mut self, volume: u32, checked: Instant) {
        if self.watched.get(&volume).is_some_and(|watch| watch.until <= checked) {
            self.watched.remove(&volume);
        }
    }

    pub fn forget(&mut self, volume: u32) {
        self.watched.remove(&volume);
    }
}
