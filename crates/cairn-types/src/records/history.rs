//! The rows of the bucket history: who deleted or overwrote keys, or changed settings (ADR 72).

use bytes::Bytes;

use crate::codec::{Field, Problem, fields, numbered, record, text, write_bytes};
use crate::{ObjectKey, VersionId, WallTime};

/// The longest request ID that a row can have.
const REQUEST_ID_LENGTH_MAX: usize = 64;

/// Who made a change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Caller {
    /// A kind and a name, such as `user alice`, or the name of a job. The client cannot choose it.
    pub name: String,
    /// The access key that signed the request, or the parent of its temporary credentials.
    pub access_key_id: Option<String>,
    /// The session name of temporary credentials, which the client chose.
    pub session: Option<String>,
    /// The client's IP address.
    pub address: Option<String>,
}

/// What a change did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It deleted an object or a version.
    Deleted,
    /// It added a delete marker.
    MarkerAdded,
    /// It deleted a delete marker.
    MarkerRemoved,
    /// It created, configured or deleted the bucket. In an entry with a key, a rewind restored that version.
    Changed,
    /// Its commit was sent, and the gateway did not learn the outcome.
    Unknown,
    /// It wrote this version over a current one. Only format 6 stores it.
    Overwritten,
}

/// One change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryEntry {
    /// When the gateway learned its outcome.
    pub time: WallTime,
    /// The ID of the S3 request. Empty for an administrator and a job.
    pub request_id: String,
    /// The object key. Empty for a change of the bucket.
    pub key: String,
    /// The version or the delete marker.
    pub version_id: Option<VersionId>,
    /// What it did.
    pub effect: Effect,
}

/// Changes that one caller made to one bucket with one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryRecord {
    /// The name of the operation in the S3 API or the admin API, or of the job. A detail may follow after a space (ADR 85).
    pub operation: String,
    /// Who made them.
    pub caller: Caller,
    /// The changes, oldest first.
    pub entries: Vec<HistoryEntry>,
}

/// What remains of a caller's entries that the size limit has removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DroppedRecord {
    /// Who made the latest of those changes.
    pub caller: Caller,
    /// The number of entries.
    pub count: u64,
    /// The time of the oldest.
    pub first: WallTime,
    /// The time of the newest.
    pub last: WallTime,
}

fn shared_length(previous: &str, next: &str) -> usize {
    previous.bytes().zip(next.bytes()).take_while(|(one, other)| one == other).count()
}

/// Writes `next` with prefix compression: the length of the prefix that it shares with `previous`, and then the rest. The keys of
/// a bulk deletion share most bytes.
fn write_after(previous: &str, next: &str, out: &mut Vec<u8>) {
    let shared = shared_length(previous, next);
    (shared as u64).write(out);
    write_bytes(&next.as_bytes()[shared..], out);
}

fn read_after(previous: &str, length_max: usize, from: &mut Bytes) -> Result<String, Problem> {
    let invalid = Problem::Value("a shortened text");
    let shared = usize::try_from(u64::read(from)?).map_err(|_| invalid)?;
    let bytes = [previous.as_bytes().get(..shared).ok_or(invalid)?, &Bytes::read(from)?].concat();
    let next = text(&bytes)?;
    if next.len() > length_max || shared_length(previous, next) != shared { Err(invalid) } else { Ok(next.to_owned()) }
}

/// The request ID and the key of an entry's predecessor.
fn texts_of(previous: Option<&HistoryEntry>) -> (&str, &str) {
    previous.map_or(("", ""), |entry| (&entry.request_id, &entry.key))
}

impl Field for HistoryRecord {
    fn write(&self, out: &mut Vec<u8>) {
        self.operation.write(out);
        self.caller.write(out);
        (self.entries.len() as u64).write(out);
        let mut previous = None;
        for entry in &self.entries {
            let (request_id, key) = texts_of(previous);
            previous = Some(entry);
            entry.time.write(out);
            write_after(request_id, &entry.request_id, out);
            write_after(key, &entry.key, out);
            entry.version_id.write(out);
            entry.effect.write(out);
        }
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        let mut record = Self { operation: Field::read(from)?, caller: Field::read(from)?, entries: Vec::new() };
        for _ in 0..u64::read(from)? {
            let (request_id, key) = texts_of(record.entries.last());
            let entry = HistoryEntry {
                time: Field::read(from)?,
                request_id: read_after(request_id, REQUEST_ID_LENGTH_MAX, from)?,
                key: read_after(key, ObjectKey::LENGTH_MAX, from)?,
                version_id: Field::read(from)?,
                effect: Field::read(from)?,
            };
            record.entries.push(entry);
        }
        Ok(record)
    }
}

numbered!(Effect, "an effect" {
    1 => Deleted, 2 => MarkerAdded, 3 => MarkerRemoved, 4 => Changed, 5 => Unknown, 6 => Overwritten
});
fields!(Caller { name, access_key_id, session, address });
fields!(DroppedRecord { caller, count, first, last });
record!(HistoryRecord, "history");
record!(DroppedRecord, "dropped history");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;

    /// Invariant 8: release 0.5.0 writes these bytes. The two keys differ within a character.
    #[test]
    fn the_history_keeps_its_encoding() {
        let caller = Caller { name: "u".to_owned(), address: Some("::1".to_owned()), ..Caller::default() };
        let entry = |key: &str, effect| {
            let request_id = "AB".to_owned();
            let key = key.to_owned();
            HistoryEntry { time: WallTime(9), request_id, key, version_id: None, effect }
        };
        let entries = vec![entry("aé", Effect::Deleted), entry("aè", Effect::Unknown)];
        assert_encoding(
            &HistoryRecord { operation: "D".to_owned(), caller: caller.clone(), entries },
            b"\x01\x01D\x01u\0\0\x01\x03::1\x02\x09\0\x02AB\0\x03a\xc3\xa9\0\x01\x09\x02\0\x02\x01\xa8\0\x05",
        );
        let dropped = DroppedRecord { caller, count: 3, first: WallTime(4), last: WallTime(5) };
        assert_encoding(&dropped, b"\x01\x01u\0\0\x01\x03::1\x03\x04\x05");
    }
}
