//! One PostgreSQL server: its WAL, its replay and what it reports.

use cairn_catalog::postgres::gate::{Incarnation, WalReport};

use crate::servers::Name;
use crate::state::require;

pub const SYSTEM: i64 = 1;
/// Every running server has this incarnation. A restart changes each stored copy to [`ENDED`], so restarts need no bound.
pub const RUNNING: Incarnation = 0;
pub const ENDED: Incarnation = 1;
const ENTRIES_MAX: usize = 8;

/// A set of writes, with one bit for each.
pub type Writes = u8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Entry {
    /// A commit. If no gateway acknowledges it, it also stands for any other WAL.
    Write(u8),
    /// The start of a timeline, and the server that started it.
    Timeline(u8, Name),
}

/// The WAL since the start of the search, which is on timeline 1. Each entry has a length of 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wal {
    entries: [Entry; ENTRIES_MAX],
    pub end: u8,
}

impl Wal {
    pub fn entries(&self) -> &[Entry] {
        &self.entries[..usize::from(self.end)]
    }

    pub fn push(&mut self, entry: Entry) {
        self.entries[usize::from(self.end)] = entry;
        self.end += 1;
    }

    pub fn is_prefix_of(&self, other: &Self) -> bool {
        other.entries().starts_with(self.entries())
    }

    pub fn timeline_at(&self, position: u8) -> u8 {
        for entry in self.entries[..usize::from(position)].iter().rev() {
            if let Entry::Timeline(number, _) = entry {
                return *number;
            }
        }
        1
    }

    pub fn timeline(&self) -> u8 {
        self.timeline_at(self.end)
    }

    pub fn writes(&self) -> Writes {
        let mut writes = 0;
        for entry in self.entries() {
            if let Entry::Write(number) = entry {
                writes |= 1 << number;
            }
        }
        writes
    }
}

impl std::hash::Hash for Wal {
    /// One word, because the search hashes every state.
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        let mut word = 0;
        for entry in self.entries() {
            let byte = match entry {
                Entry::Write(number) => 1 + number,
                Entry::Timeline(number, server) => 16 * number + *server as u8,
            };
            word = (word << 8) | u64::from(byte);
        }
        hasher.write_u64(word);
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    Standby,
    /// A standby that has passed the gate. Its cluster manager can promote it at any later time, or never.
    Permitted,
    /// It has written the history file of its new timeline, and is still in recovery.
    Promoting,
    Primary,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Server {
    pub role: Role,
    pub wal: Wal,
    pub replayed: u8,
    /// It has restarted, and has not yet replayed all its WAL.
    pub is_starting: bool,
    /// The highest timeline of which it has a history file.
    pub newest_timeline: u8,
    /// Some gateway has a lease on it.
    pub is_leased: bool,
    /// It has the unaccepted hold of an earlier release (P12).
    pub is_held: bool,
}

impl Server {
    pub fn new(role: Role) -> Self {
        let wal = Wal { entries: [Entry::Write(0); ENTRIES_MAX], end: 0 };
        Self { role, wal, replayed: 0, is_starting: false, newest_timeline: 1, is_leased: false, is_held: false }
    }

    pub fn is_primary(&self) -> bool {
        self.role == Role::Primary
    }

    pub fn is_standby(&self) -> bool {
        matches!(self.role, Role::Standby | Role::Permitted)
    }

    /// Whether it replays this primary's WAL.
    pub fn follows(&self, primary: &Self) -> bool {
        primary.is_primary() && self.is_standby() && !self.is_starting && self.wal.is_prefix_of(&primary.wal)
    }

    pub fn replay_to(&mut self, position: u8) {
        self.replayed = position;
        if position == self.wal.end {
            self.is_starting = false;
        }
    }

    pub fn replay_all(&mut self) {
        self.replay_to(self.wal.end);
    }

    pub fn append(&mut self, entry: Entry) {
        self.wal.push(entry);
        self.replay_all();
    }

    /// Fetches the primary's history file, which a diverged standby does too, or else flushes one entry.
    pub fn receive(&mut self, primary: &Self) -> Option<()> {
        require(self.is_standby() && !self.is_starting && self.newest_timeline <= primary.newest_timeline)?;
        if self.newest_timeline < primary.newest_timeline {
            self.newest_timeline = primary.newest_timeline;
        } else {
            require(self.wal.is_prefix_of(&primary.wal))?;
            self.wal.push(*primary.wal.entries().get(usize::from(self.wal.end))?);
            self.is_held = primary.is_held;
        }
        Some(())
    }

    /// PostgreSQL chooses the timeline's number itself.
    pub fn begin_promotion(&mut self) {
        self.replay_all();
        self.newest_timeline += 1;
        self.role = Role::Promoting;
    }

    pub fn finish_promotion(&mut self, name: Name) {
        self.append(Entry::Timeline(self.newest_timeline, name));
        self.role = Role::Primary;
    }

    /// A standby that has received nothing since its start has no receive position, and waits for WAL instead.
    pub fn report(&self, server: Name) -> WalReport<Name> {
        let has_backlog = !self.is_starting && self.replayed < self.wal.end;
        WalReport {
            server,
            incarnation: RUNNING,
            system: SYSTEM,
            is_primary: self.is_primary(),
            is_waiting_for_wal: !self.is_primary() && self.replayed == self.wal.end,
            received: has_backlog.then_some(self.wal.end.into()),
            replayed: self.replayed.into(),
            timeline: self.wal.timeline_at(self.replayed).into(),
            newest_timeline: self.newest_timeline.into(),
        }
    }
}
