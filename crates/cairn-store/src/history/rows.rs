//! The keys of the history's entries in its note.
//!
//! A key has the tenant's ID, the bucket's name, a zero byte and a section. A bucket's rows follow in the order of a query, the
//! newest first. The rows of overwrites are under another ID ([`overwrites_of`]).

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use cairn_types::records::Caller;
use cairn_types::{TenantId, WallTime};
use xxhash_rust::xxh3::xxh3_128;

/// The page size for rows.
pub(super) const PAGE: u32 = 250;

/// No tenant's ID has this bit, because the IDs are sequence numbers.
const OVERWRITES: u64 = 1 << 63;

/// The ID under which a tenant's overwrites are stored. Pruning treats it as another tenant, so overwrites have their own size
/// limit and their own summaries (H3).
pub(super) fn overwrites_of(tenant: TenantId) -> TenantId {
    TenantId(tenant.0 | OVERWRITES)
}

/// Whether the rows under this ID are overwrites.
pub(super) fn has_overwrites(id: TenantId) -> bool {
    id.0 & OVERWRITES != 0
}

/// The tenant whose rows are under this ID.
pub(super) fn owner_of(id: TenantId) -> TenantId {
    TenantId(id.0 & !OVERWRITES)
}

/// What a row holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Section {
    /// A [`cairn_types::records::DroppedRecord`].
    Dropped = 1,
    /// A [`cairn_types::records::HistoryRecord`].
    Changes = 2,
}

/// An entry of a bucket's history, from which a query continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The time of its row's newest entry.
    pub(super) time: WallTime,
    /// The process that wrote the row.
    pub(super) writer: u64,
    /// The row's number in that process.
    pub(super) number: u64,
    /// How many newer entries the row has.
    pub(super) index: usize,
}

impl Position {
    /// Sorts the entries of all buckets as the keys sort those of one.
    pub(super) fn order(self) -> (u64, u64, u64, usize) {
        (!self.time.0, self.writer, !self.number, self.index)
    }

    /// The key of its row, which starts with the [`prefix`] of the bucket's changes. The bits of the time and of the number are
    /// inverted, so that newer rows sort first.
    pub(super) fn key(self, prefix: &[u8]) -> Bytes {
        [prefix, &(!self.time.0).to_be_bytes(), &self.writer.to_be_bytes(), &(!self.number).to_be_bytes()].concat().into()
    }

    /// The newest entry of the row with this key.
    pub(super) fn of_key(key: &[u8]) -> Option<Self> {
        let [time, writer, number] = key.last_chunk::<24>()?.as_chunks::<8>().0 else { return None };
        let [time, writer, number] = [*time, *writer, *number].map(u64::from_be_bytes);
        Some(Self { time: WallTime(!time), writer, number: !number, index: 0 })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}-{}-{}", self.time.0, self.writer, self.number, self.index)
    }
}

impl FromStr for Position {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let numbers: Vec<u64> = text.splitn(4, '-').map(|number| number.parse().map_err(drop)).collect::<Result<_, _>>()?;
        let [time, writer, number, index] = numbers[..] else { return Err(()) };
        Ok(Self { time: WallTime(time), writer, number, index: index.try_into().map_err(drop)? })
    }
}

/// The start of the keys of one section. An empty bucket name stands for all buckets of the tenant.
pub(super) fn prefix(tenant: TenantId, bucket: &str, section: Section) -> Vec<u8> {
    [&tenant.0.to_be_bytes(), bucket.as_bytes(), &[0, section as u8]].concat()
}

/// A key that sorts after all changes of a bucket, and before the rows of the next one.
pub(super) fn after_changes(tenant: TenantId, bucket: &str) -> Bytes {
    [prefix(tenant, bucket, Section::Changes), vec![0xff; 25]].concat().into()
}

/// The key under which the dropped entries of a caller are counted. In a bucket, each access key has its own.
pub(super) fn dropped_key(tenant: TenantId, bucket: &str, caller: &Caller) -> Bytes {
    let access_key_id = if bucket.is_empty() { "" } else { caller.access_key_id.as_deref().unwrap_or_default() };
    let digest = xxh3_128([caller.name.as_str(), access_key_id].join("\0").as_bytes());
    [prefix(tenant, bucket, Section::Dropped), digest.to_be_bytes().to_vec()].concat().into()
}

/// The tenant of a key.
pub(super) fn tenant_of(key: &[u8]) -> Option<TenantId> {
    key.first_chunk().copied().map(u64::from_be_bytes).map(TenantId)
}

/// The bucket's name and the section of a key.
pub(super) fn split(key: &[u8]) -> Option<(&str, Section)> {
    let rest = key.get(8..)?;
    let (name, rest) = rest.split_at(rest.iter().position(|byte| *byte == 0)?);
    let section = [Section::Dropped, Section::Changes].into_iter().find(|section| rest.get(1) == Some(&(*section as u8)))?;
    Some((std::str::from_utf8(name).ok()?, section))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Invariant 8. H1: no bucket's rows have the prefix of another's, or of another tenant's.
    #[test]
    fn a_key_keeps_its_encoding_and_sorts_the_newest_first() {
        let position = "1-2-3-0".parse::<Position>().unwrap();
        let start = prefix(TenantId(7), "abc", Section::Changes);
        let key = position.key(&start);
        assert_eq!(
            key,
            b"\0\0\0\0\0\0\0\x07abc\0\x02\xff\xff\xff\xff\xff\xff\xff\xfe\0\0\0\0\0\0\0\x02\xff\xff\xff\xff\xff\xff\xff\xfc"[..]
        );
        assert_eq!((Position::of_key(&key), split(&key)), (Some(position), Some(("abc", Section::Changes))));
        assert!(Position { time: WallTime(2), ..position }.key(&start) < key);
        assert!(!position.key(&prefix(TenantId(7), "abcd", Section::Changes)).starts_with(&start));
    }
}
