//! The files of a backup, format 2 (ADR 126).
//!
//! | File | Contents |
//! |---|---|
//! | `cairn-backup` | The [`Owner`] |
//! | `key-ID` | At a remote: the key of all other files, sealed with the master key of this ID |
//! | `manifest-N` | The [`Manifest`] of generation N. Writing it commits that generation (S6). |
//! | `catalog-RUN` | Records that list the pieces of a generation: for each, its table's number and its name |
//! | `rows/NAME` | A piece, which is one record: the table's number, then each key and value after its length |
//! | `blobs/XX/ID` | A record for each chunk of a blob. An empty one is a gap: the chunk was lost. `XX` is the ID's last byte. |
//! | `database-N/` | The last three kinds of files for an additional catalog database |
//!
//! The owner and the manifests are JSON, followed by a line with its checksum.
//!
//! Format 1 has one generation, whose number is 0. Its manifest is `manifest`, and its `catalog-RUN` holds the records of all
//! pieces itself.

use bytes::{Buf, BufMut, Bytes};
use cairn_catalog::notes::HISTORY;
use cairn_catalog::state::{Table, tables};
use cairn_types::{BlobId, SessionId, StoreId};
use serde::{Deserialize, Serialize};

use super::medium::UNFINISHED;

pub(super) const FORMAT: u32 = 2;
pub(super) const OWNER: &str = "cairn-backup";
pub(super) const KEY_PREFIX: &str = "key-";
/// The start of the name of a file that tests whether a remote is the store itself.
pub const PROBE_PREFIX: &str = "probe-";
const MANIFEST: &str = "manifest";
const CATALOG_PREFIX: &str = "catalog-";
pub(super) const ROWS: &str = "rows";
pub(super) const BLOBS: &str = "blobs";
pub(super) const CORRUPT: &str = "is corrupt";

/// Which store writes to a destination (S7).
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Owner {
    pub format: u32,
    pub store: StoreId,
    /// The number of the note of the latest run that may have added data.
    pub run: u64,
    /// How many additional catalog databases have that note too.
    #[serde(default)]
    pub additional_databases: usize,
}

/// Describes one generation of a backup. The counts are those of the first catalog database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// The number of the generation, which the file's name holds.
    #[serde(skip)]
    pub generation: u64,
    /// The format of the backup's files.
    pub format: u32,
    /// The store that was backed up.
    pub store: StoreId,
    /// The random number of the run that wrote it.
    pub run: u64,
    /// Wall time just before the snapshot, in milliseconds.
    pub taken_ms: u64,
    /// Catalog time just after the snapshot, in milliseconds (T1).
    pub catalog_time_ms: u64,
    /// The store format of the rows (U1).
    pub store_format: u32,
    /// The highest sequence number that the store had assigned.
    pub sequence: u64,
    /// The store's newest session.
    pub session: u64,
    /// The IDs of the master keys that a restore needs.
    pub master_keys: Vec<String>,
    /// The number of catalog rows.
    pub rows: u64,
    /// The number of blobs.
    pub blobs: u64,
    /// Their total size in bytes.
    pub blob_bytes: u64,
    /// The number of versions and incomplete uploads whose data was lost, and is not in the backup (S6).
    #[serde(default)]
    pub lacking_objects: u64,
    /// The classes that the gateway's options make erasure-coded. The rows have only those that an administrator has set.
    /// Releases before 0.7.0 neither write nor read this field.
    #[serde(default)]
    pub erasure_coded_classes: Option<Vec<ErasureCodedClass>>,
    /// The size of the rows in bytes. Format 1 lacks this field and the following ones.
    #[serde(default)]
    pub row_bytes: u64,
    /// The number of the audit's latest correction that the blob files have.
    #[serde(default)]
    pub corrections: Option<u64>,
    /// For how long the run kept generations. Later runs do the same.
    #[serde(default)]
    pub keep_ms: Option<u64>,
    /// The same fields for each additional catalog database, in the order of their numbers (ADR 16).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub additional: Vec<Manifest>,
}

impl Manifest {
    /// The description of each catalog database, in the order of their numbers.
    pub fn databases(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.additional)
    }

    /// Sums a count over all catalog databases.
    pub fn total(&self, count: impl Fn(&Self) -> u64) -> u64 {
        self.databases().map(count).sum()
    }
}

/// A storage class that the gateway's options make erasure-coded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ErasureCodedClass {
    /// Its S3 name.
    pub name: String,
    /// Whether shards of one chunk may share a disk.
    pub accepts_shared_disks: bool,
}

/// Rows of one table.
pub(super) struct Page {
    pub table: Table,
    pub rows: Vec<(Bytes, Bytes)>,
}

impl Page {
    pub fn encode(&self) -> Bytes {
        let mut payload = vec![self.table.number()];
        for field in self.rows.iter().flat_map(|(key, value)| [key, value]) {
            payload.put_u32_le(field.len() as u32);
            payload.put_slice(field);
        }
        payload.into()
    }

    pub fn decode(mut payload: Bytes) -> Option<Self> {
        let table = saved_table(payload.try_get_u8().ok()?)?;
        let mut rows = Vec::new();
        while !payload.is_empty() {
            rows.push((field(&mut payload)?, field(&mut payload)?));
        }
        Some(Self { table, rows })
    }
}

/// Takes a key or a value from the start of a page's rows.
pub(super) fn field(rows: &mut Bytes) -> Option<Bytes> {
    let length = rows.try_get_u32_le().ok()? as usize;
    (length <= rows.len()).then(|| rows.split_to(length))
}

/// The start of a keyed digest of a piece.
pub(super) type PieceName = [u8; 16];

/// An entry of a catalog file.
#[derive(Clone, Copy)]
pub(super) struct Piece {
    pub table: Table,
    pub name: PieceName,
}

impl Piece {
    pub fn file_name(self) -> String {
        format!("{ROWS}/{:032x}", u128::from_be_bytes(self.name))
    }

    pub fn encode(pieces: &[Self]) -> Bytes {
        pieces.iter().flat_map(|piece| std::iter::once(piece.table.number()).chain(piece.name)).collect()
    }

    pub fn decode(payload: &[u8]) -> Option<Vec<Self>> {
        let piece = |entry: &[u8]| Some(Self { table: saved_table(entry[0])?, name: entry[1..].try_into().ok()? });
        payload.chunks(1 + size_of::<PieceName>()).map(piece).collect()
    }
}

/// The rows that a backup holds, in order: each table, with the prefix of its keys. They are those that a migration copies, and
/// the bucket history.
pub(super) fn saved_rows() -> impl Iterator<Item = (Table, Bytes)> {
    let copied = tables::ALL.iter().filter(|spec| spec.migration == tables::Migration::Copied);
    copied.map(|spec| (spec.table, Bytes::new())).chain(HISTORY.rows())
}

pub(super) fn saved_tables() -> impl Iterator<Item = Table> {
    saved_rows().map(|(table, _)| table)
}

fn saved_table(number: u8) -> Option<Table> {
    saved_tables().find(|table| table.number() == number)
}

pub(super) fn manifest_name(generation: u64) -> String {
    if generation == 0 { MANIFEST.to_owned() } else { format!("{MANIFEST}-{generation}") }
}

/// The generation of a finished manifest.
pub(super) fn generation_of(name: &str) -> Option<u64> {
    let number = name.strip_prefix(MANIFEST)?.trim_start_matches('-').parse().unwrap_or(0);
    (manifest_name(number) == name).then_some(number)
}

pub(super) fn catalog_name(run: u64) -> String {
    format!("{CATALOG_PREFIX}{run:016x}")
}

pub(super) fn blob_directory(last_byte: u8) -> String {
    format!("{BLOBS}/{last_byte:02x}")
}

pub(super) fn blob_name(id: BlobId) -> String {
    format!("{}/{:x}-{:x}", blob_directory(id.counter as u8), id.session.0, id.counter)
}

/// The name of a file without the extension that it has while it is being written.
fn finished_name(name: &str) -> &str {
    name.strip_suffix(UNFINISHED).and_then(|rest| rest.strip_suffix('.')).unwrap_or(name)
}

/// The run of a finished or unfinished catalog file. `None` for a name that Cairn does not write (L15).
pub(super) fn run_of(name: &str) -> Option<u64> {
    let name = finished_name(name);
    u64::from_str_radix(name.strip_prefix(CATALOG_PREFIX)?, 16).ok().filter(|run| catalog_name(*run) == name)
}

/// The blob of a finished or unfinished file in a [`blob_directory`]. `None` for a name that Cairn does not write there (L15).
pub(super) fn blob_of(directory: &str, file_name: &str) -> Option<BlobId> {
    let name = finished_name(file_name);
    let (session, counter) = name.split_once('-')?;
    let id =
        BlobId { session: SessionId(u64::from_str_radix(session, 16).ok()?), counter: u64::from_str_radix(counter, 16).ok()? };
    if blob_name(id) == format!("{directory}/{name}") { Some(id) } else { None }
}

/// The piece of a finished or unfinished file in [`ROWS`]. `None` for a name that Cairn does not write there (L15).
pub(super) fn piece_of(file_name: &str) -> Option<PieceName> {
    let name = finished_name(file_name);
    u128::from_str_radix(name, 16).ok().filter(|number| format!("{number:032x}") == name).map(u128::to_be_bytes)
}

pub(super) fn is_unfinished(name: &str) -> bool {
    finished_name(name) != name
}

#[cfg(test)]
mod tests {
    use super::*;

    /// L15.
    #[test]
    fn only_whole_names_are_those_of_a_backup() {
        let id = BlobId { session: SessionId(10), counter: 0x1ff };
        assert_eq!(["a-1ff", "a-1ff.new"].map(|name| blob_of("blobs/ff", name)), [Some(id); 2]);
        assert_eq!(["notes.new", "a-1fe", "0a-1ff", "a-1ff.txt"].map(|name| blob_of("blobs/ff", name)), [None; 4]);
        assert_eq!([catalog_name(7), catalog_name(7) + ".new"].map(|name| run_of(&name)), [Some(7); 2]);
        assert_eq!(["catalog-2024", "catalog-2024.pdf", "catalog-0000000000000007.copy"].map(run_of), [None; 3]);
        assert_eq!(["manifest", "manifest-12"].map(generation_of), [Some(0), Some(12)]);
        assert_eq!(["manifest.new", "manifest-12.new", "manifest-012", "manifest-0", "manifests"].map(generation_of), [None; 5]);
        assert_eq!([format!("{:032x}.new", 1), "1".to_owned()].map(|name| piece_of(&name)), [Some(1_u128.to_be_bytes()), None]);
    }
}
