//! A server's WAL.

use std::fmt;
use std::hash::{Hash, Hasher};

/// A position in the WAL. A commit has a length of 1.
pub type Position = u8;
/// Counts the promotions. Unlike a timeline's number, it is never reused.
pub type Term = u8;
/// The number of a client's write.
pub type Write = u8;

pub const SEGMENT: Position = 16;
const RECORDS_MAX: usize = 24;

pub fn segment_start(position: Position) -> Position {
    position - position % SEGMENT
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// The start of the timeline with this number.
    Timeline(u8),
    /// The row that the first heartbeat of a timeline inserts.
    Row,
    Write(Write),
    /// WAL on which no client depends.
    Filler,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record {
    pub content: Content,
    pub term: Term,
    pub end: Position,
}

/// An array, because the search copies and hashes every state.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Wal {
    records: [Record; RECORDS_MAX],
    count: u8,
    pub timeline: u8,
}

impl Wal {
    pub fn new() -> Self {
        Self { records: [Record { content: Content::Row, term: 0, end: 1 }; RECORDS_MAX], count: 1, timeline: 1 }
    }

    pub fn records(&self) -> &[Record] {
        &self.records[..usize::from(self.count)]
    }

    fn last(&self) -> Record {
        self.records[usize::from(self.count) - 1]
    }

    pub fn end(&self) -> Position {
        self.last().end
    }

    pub fn term(&self) -> Term {
        self.last().term
    }

    fn push(&mut self, record: Record) {
        self.records[usize::from(self.count)] = record;
        self.count += 1;
    }

    pub fn append(&mut self, content: Content) {
        self.push(Record { content, term: self.term(), end: self.end() + 1 });
    }

    pub fn fill_to(&mut self, end: Position) {
        if end > self.end() {
            self.push(Record { content: Content::Filler, term: self.term(), end });
        }
    }

    /// The SQL function `overtake`.
    pub fn overtake(&mut self, rival: Position) {
        self.fill_to(segment_start(rival) + SEGMENT + 1);
    }

    pub fn begin_timeline(&mut self, timeline: u8, term: Term) {
        self.push(Record { content: Content::Timeline(timeline), term, end: self.end() + 1 });
        self.timeline = timeline;
    }

    pub fn find(&self, content: Content) -> Option<&Record> {
        self.records().iter().rfind(|record| record.content == content)
    }

    pub fn has(&self, write: Write) -> bool {
        self.find(Content::Write(write)).is_some()
    }

    pub fn has_row(&self, term: Term) -> bool {
        self.records().iter().any(|record| record.content == Content::Row && record.term == term)
    }

    pub fn is_prefix_of(&self, other: &Self) -> bool {
        other.records().get(usize::from(self.count) - 1) == Some(&self.last())
    }

    /// Where the last timeline begins.
    pub fn fork(&self) -> Position {
        self.find(Content::Timeline(self.timeline)).map_or(0, |record| record.end - 1)
    }

    pub fn end_of_term(&self, term: Term) -> Option<Position> {
        self.records().iter().rfind(|record| record.term == term).map(|record| record.end)
    }

    pub fn end_of_timeline(&self, timeline: u8) -> Option<Position> {
        self.end_of_term(self.term_of(timeline)?)
    }

    pub fn has_row_of_timeline(&self, timeline: u8) -> bool {
        self.term_of(timeline).is_some_and(|term| self.has_row(term))
    }

    fn term_of(&self, timeline: u8) -> Option<Term> {
        if timeline == 1 { Some(0) } else { self.find(Content::Timeline(timeline)).map(|record| record.term) }
    }
}

impl Hash for Wal {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u8(self.count);
        for record in self.records() {
            let [kind, value] = match record.content {
                Content::Timeline(number) => [0, number],
                Content::Row => [1, 0],
                Content::Write(write) => [2, write],
                Content::Filler => [3, 0],
            };
            hasher.write_u32(u32::from_le_bytes([kind, value, record.term, record.end]));
        }
    }
}

impl fmt::Debug for Wal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.records().iter().try_for_each(|record| write!(formatter, " {:?}@{}", record.content, record.end))
    }
}
