//! Replays a volume's index, a log of keys, offsets and sizes, and caches the live needles between the pages of a scan.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;

use super::format::IndexEntry;
use super::masters::Server;

/// A needle in an index.
#[derive(Debug, Clone, Copy)]
pub struct Needle {
    pub key: u64,
    pub offset: u64,
    /// The replica whose index lists the needle, as a position in [`Window::servers`].
    pub server: u8,
}

/// A key range of a volume's live needles, sorted by key.
#[derive(Debug)]
pub struct Window {
    pub volume: u32,
    pub servers: Arc<[Server]>,
    /// The compaction revision of each replica.
    pub revisions: Vec<u32>,
    /// The inclusive lower bound of the range.
    from: u64,
    /// The exclusive upper bound, or `None` if the range reaches the end of the volume.
    pub until: Option<u64>,
    pub needles: Vec<Needle>,
    /// The highest key in the whole index.
    pub highest_key: u64,
}

impl Window {
    /// Whether this window covers the key `from` of this volume.
    pub fn holds(&self, volume: u32, from: u64) -> bool {
        self.volume == volume && self.from <= from && self.until.is_none_or(|until| from < until)
    }
}

/// A scan in progress.
#[derive(Clone)]
pub struct ZoneScan {
    pub number: u64,
    pub volumes: Arc<[u32]>,
    pub window: Option<Arc<Window>>,
}

/// Cached state of the scans in progress.
#[derive(Default)]
pub struct ZoneScans {
    running: Mutex<VecDeque<ZoneScan>>,
    pub idle_volumes: Mutex<HashMap<u32, IdleVolume>>,
}

/// What an idle volume held when it was listed.
#[derive(Debug)]
pub struct IdleVolume {
    /// The volume's `announced` value in the cluster record at that time.
    pub announced: u64,
    pub highest_key: u64,
}

impl ZoneScans {
    pub fn take(&self, number: u64) -> Option<ZoneScan> {
        let mut scans = self.running.lock();
        let at = scans.iter().position(|scan| scan.number == number)?;
        scans.remove(at)
    }

    pub fn put(&self, scan: ZoneScan, most: usize) {
        let mut scans = self.running.lock();
        scans.push_back(scan);
        while scans.len() > most {
            scans.pop_front();
        }
    }
}

/// Splits a byte stream into index entries.
pub struct Parser {
    entry_bytes: usize,
    /// The start of an entry that continues in the next piece.
    pub rest: Vec<u8>,
}

impl Parser {
    pub fn new(offset_bytes: usize) -> Self {
        Self { entry_bytes: IndexEntry::bytes(offset_bytes), rest: Vec::new() }
    }

    pub fn take(&mut self, mut piece: &[u8], mut each: impl FnMut(IndexEntry)) {
        if !self.rest.is_empty() {
            let (begin, after) = piece.split_at(piece.len().min(self.entry_bytes - self.rest.len()));
            self.rest.extend_from_slice(begin);
            piece = after;
            if self.rest.len() == self.entry_bytes {
                if let Some(entry) = IndexEntry::decode(&self.rest) {
                    each(entry);
                }
                self.rest.clear();
            }
        }
        let entries = piece.chunks_exact(self.entry_bytes);
        self.rest.extend_from_slice(entries.remainder());
        entries.filter_map(IndexEntry::decode).for_each(each);
    }
}

/// Replays indexes and keeps the lowest live keys.
pub struct Replay {
    from: u64,
    most: usize,
    server: u8,
    /// By key: the needle's offset, and the replica whose index lists it.
    live: BTreeMap<u64, (u64, u8)>,
    until: Option<u64>,
    highest_key: u64,
    pub revisions: Vec<u32>,
    /// A key that must be present and has not been seen yet.
    pub awaited: Option<u64>,
}

impl Replay {
    /// Keeps at most `most` needles, with keys of `from` or higher.
    pub fn new(from: u64, most: usize) -> Self {
        Self { from, most, server: 0, live: BTreeMap::new(), until: None, highest_key: 0, revisions: Vec::new(), awaited: None }
    }

    /// Sets the replica that the following entries come from.
    pub fn begin(&mut self, server: u8) {
        self.server = server;
    }

    pub fn add(&mut self, entry: IndexEntry) {
        self.highest_key = self.highest_key.max(entry.key);
        if self.awaited == Some(entry.key) && !entry.deleted {
            self.awaited = None;
        }
        if entry.key < self.from || self.until.is_some_and(|until| entry.key >= until) {
            return;
        }
        if entry.deleted {
            // A deletion applies only to this replica's entry. Another replica may still hold the needle.
            if self.live.get(&entry.key).is_some_and(|(_, server)| *server == self.server) {
                self.live.remove(&entry.key);
            }
            return;
        }
        // The first replica that lists a needle is the one to read it from.
        let (offset, server) = self.live.entry(entry.key).or_insert((entry.offset, self.server));
        if *server == self.server {
            *offset = entry.offset;
        }
        if self.live.len() > self.most
            && let Some((key, _)) = self.live.pop_last()
        {
            self.until = Some(key);
        }
    }

    pub fn window(self, volume: u32, servers: Arc<[Server]>) -> Window {
        let needles = self.live.into_iter().map(|(key, (offset, server))| Needle { key, offset, server }).collect();
        Window {
            volume,
            servers,
            revisions: self.revisions,
            from: self.from,
            until: self.until,
            needles,
            highest_key: self.highest_key,
        }
    }
}

#[cfg(test)]
mod tests;
