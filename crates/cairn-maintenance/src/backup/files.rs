//! The files of a backup directory, format 1.
//!
//! | File | Contents |
//! |---|---|
//! | `cairn-backup` | The [`Owner`] |
//! | `manifest` | The [`Manifest`]. Replacing it commits a backup (S6). |
//! | `catalog-RUN` | A record for each page of rows: the table's number, then each key and value after its length |
//! | `blobs/XX/ID` | A record for each chunk of a blob. An empty one is a gap: the chunk was lost. `XX` is the ID's last byte. |
//!
//! The first two are JSON, followed by a line with its checksum. The others are sequences of records, and end with an empty one.
//! A record holds its length (4 bytes), its checksum (8) and its payload. Numbers are little-endian. The checksum is XXH3, seeded
//! with the store, the file's name and the record's offset, so a record is valid in one place only.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use cairn_catalog::state::{Table, tables};
use cairn_disk::{Disk, File, OpenMode};
use cairn_types::records::BlobContent;
use cairn_types::{BlobId, SessionId, StoreId, crc};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

use super::{BackupError, BackupResult, at};

pub(super) const FORMAT: u32 = 1;
pub(super) const OWNER: &str = "cairn-backup";
pub(super) const MANIFEST: &str = "manifest";
pub(super) const CATALOG_PREFIX: &str = "catalog-";
pub(super) const BLOBS: &str = "blobs";
/// The extension of a file that is being written.
pub(super) const UNFINISHED: &str = "new";

const HEADER_BYTES: usize = 12;
/// More than a chunk or a page of rows. It limits what a corrupt length can allocate.
const PAYLOAD_BYTES_MAX: usize = 64 << 20;
const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// Each row of inline bodies starts with these bytes, which encode the length of its key.
const INLINE_KEY_LENGTH: [u8; 4] = 8_u32.to_le_bytes();
const CORRUPT: &str = "is corrupt";

/// Which store writes to a directory (S7).
#[derive(Serialize, Deserialize)]
pub(super) struct Owner {
    pub format: u32,
    pub store: StoreId,
    /// The number of the note of the latest run that may have added data.
    pub run: u64,
}

/// Describes a complete backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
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

    fn decode(mut payload: Bytes) -> Option<Self> {
        let number = payload.try_get_u8().ok()?;
        let table = copied_tables().find(|table| table.number() == number)?;
        let mut rows = Vec::new();
        while !payload.is_empty() {
            rows.push((field(&mut payload)?, field(&mut payload)?));
        }
        Some(Self { table, rows })
    }
}

/// Takes a key or a value from the start of a page's rows.
fn field(rows: &mut Bytes) -> Option<Bytes> {
    let length = rows.try_get_u32_le().ok()? as usize;
    (length <= rows.len()).then(|| rows.split_to(length))
}

/// Extracts candidates for inline bodies from a corrupt page. Rows are found by searching for [`INLINE_KEY_LENGTH`] instead of by
/// following the lengths, so a corrupt length loses only its own row.
fn possible_bodies(page: &Bytes) -> impl Iterator<Item = Bytes> {
    let rows = page.windows(INLINE_KEY_LENGTH.len()).enumerate().filter(|(_, found)| *found == INLINE_KEY_LENGTH);
    rows.filter_map(|(start, _)| {
        let mut row = page.slice(start..);
        field(&mut row)?;
        field(&mut row)
    })
}

/// The tables that a backup holds.
pub(super) fn copied_tables() -> impl Iterator<Item = Table> {
    tables::ALL.iter().filter(|spec| spec.migration == tables::Migration::Copied).map(|spec| spec.table)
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

pub(super) fn blob_file_length(content: &BlobContent) -> u64 {
    content.length() + ((content.chunks.len() + 1) * HEADER_BYTES) as u64
}

/// A backup directory.
pub(super) struct Directory {
    pub disk: Arc<dyn Disk>,
    pub path: PathBuf,
}

impl Directory {
    /// Reads a JSON file; `None` if it does not exist.
    pub async fn read_document<T: DeserializeOwned>(&self, name: &str) -> BackupResult<Option<T>> {
        let path = self.path.join(name);
        let file = match self.disk.open(&path, OpenMode::Read).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(at(&path))?,
        };
        let bytes = file.read_at(0, DOCUMENT_BYTES_MAX).await.map_err(at(&path))?;
        let corrupt = || BackupError::Damaged(path.clone(), CORRUPT);
        let text = std::str::from_utf8(&bytes).map_err(|_| corrupt())?;
        let (json, _) = text.rsplit_once("\ncrc32c ").filter(|(json, _)| with_checksum(json) == text).ok_or_else(corrupt)?;
        let document: serde_json::Value = serde_json::from_str(json).map_err(|_| corrupt())?;
        if document["format"] != FORMAT {
            let path = path.display();
            let format = &document["format"];
            return Err(BackupError::Refused(format!("{path} has backup format {format}, which needs a newer version of Cairn")));
        }
        serde_json::from_value(document).map(Some).map_err(|_| corrupt())
    }

    /// Reads the file that says which store and history the directory belongs to.
    pub async fn owner(&self) -> BackupResult<Option<Owner>> {
        match self.read_document(OWNER).await {
            Err(BackupError::Damaged(..)) => Err(self.lost_owner()),
            other => other,
        }
    }

    pub fn lost_owner(&self) -> BackupError {
        let what = "is missing or corrupt. A restore does not need it, but the next backup needs a new directory";
        BackupError::Damaged(self.path.join(OWNER), what)
    }

    /// Replaces a JSON file atomically and durably.
    pub async fn write_document(&self, name: &str, document: &impl Serialize) -> BackupResult<()> {
        // A JSON file has no records, so the seed of their checksums is unused.
        let writer = self.create(name, 0).await?;
        let json = serde_json::to_string_pretty(document).map_err(|error| at(&writer.path)(error.into()))?;
        writer.file.write_at(0, &[with_checksum(&json).into()]).await.map_err(at(&writer.path))?;
        self.publish(writer).await?;
        self.sync("").await
    }

    /// Starts a file of records under a temporary name.
    pub async fn writer(&self, store: StoreId, name: &str) -> BackupResult<Records> {
        self.create(name, seed(store, name)).await
    }

    async fn create(&self, name: &str, seed: u64) -> BackupResult<Records> {
        let path = self.path.join(name).with_extension(UNFINISHED);
        self.remove(&path).await?;
        let file = self.disk.open(&path, OpenMode::CreateNew).await.map_err(at(&path))?;
        Ok(Records::new(file, path, seed))
    }

    /// Syncs a file and then gives it its name, so that a file with its final name is always complete.
    pub async fn publish(&self, written: Records) -> BackupResult<()> {
        written.file.sync_data().await.map_err(at(&written.path))?;
        self.disk.rename(&written.path, &written.path.with_extension("")).await.map_err(at(&written.path))
    }

    /// Opens a file of records.
    pub async fn reader(&self, store: StoreId, name: &str) -> BackupResult<Records> {
        let path = self.path.join(name);
        match self.disk.open(&path, OpenMode::Read).await {
            Ok(file) => Ok(Records::new(file, path, seed(store, name))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(BackupError::Damaged(path, "is missing")),
            Err(error) => Err(BackupError::Io(path, error)),
        }
    }

    pub async fn list(&self, name: &str) -> BackupResult<Vec<String>> {
        let path = self.path.join(name);
        self.disk.read_directory(&path).await.map_err(at(&path))
    }

    pub async fn sync(&self, name: &str) -> BackupResult<()> {
        let path = self.path.join(name);
        self.disk.sync_directory(&path).await.map_err(at(&path))
    }

    /// Removes a file if it exists.
    pub async fn remove(&self, path: &Path) -> BackupResult<()> {
        match self.disk.remove_file(path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(at(path)),
        }
    }
}

fn with_checksum(json: &str) -> String {
    format!("{json}\ncrc32c {:08x}\n", crc::of(json.as_bytes()))
}

fn seed(store: StoreId, name: &str) -> u64 {
    xxh3_64(&[&store.0.to_le_bytes()[..], name.as_bytes()].concat())
}

/// A file of records that is being written or read.
pub(super) struct Records {
    file: Arc<dyn File>,
    path: PathBuf,
    seed: u64,
    offset: u64,
    /// Where else the next record may start, after records that could not be read.
    other_offsets: BTreeSet<u64>,
    /// Whether a record was read in spite of damage, or was skipped.
    is_damaged: bool,
    /// Unverified bodies from the pages that were skipped.
    pub skipped_bodies: Vec<Bytes>,
}

fn header_of(length: usize, hasher: &Xxh3) -> Bytes {
    [&(length as u32).to_le_bytes()[..], &hasher.digest().to_le_bytes()].concat().into()
}

/// Whether a header that may be corrupt confirms the payload that `expected` was computed from. Either half of the checksum is
/// enough, because 32 bits are as strong as the checksums in a zone.
fn confirms(header: &[u8], expected: &[u8]) -> bool {
    header.len() == HEADER_BYTES && (header[4..8] == expected[4..8] || header[8..] == expected[8..])
}

impl Records {
    fn new(file: Arc<dyn File>, path: PathBuf, seed: u64) -> Self {
        Self { file, path, seed, offset: 0, other_offsets: BTreeSet::new(), is_damaged: false, skipped_bodies: Vec::new() }
    }

    fn hasher(&self) -> Xxh3 {
        Xxh3::with_seed(xxh3_64_with_seed(&self.offset.to_le_bytes(), self.seed))
    }

    /// The header of a record with this payload at the current offset.
    fn header(&self, payload: &[Bytes]) -> Bytes {
        let mut hasher = self.hasher();
        for piece in payload {
            hasher.update(piece);
        }
        header_of(payload.iter().map(Bytes::len).sum(), &hasher)
    }

    pub async fn append(&mut self, mut payload: Vec<Bytes>) -> BackupResult<()> {
        payload.insert(0, self.header(&payload));
        self.file.write_at(self.offset, &payload).await.map_err(at(&self.path))?;
        self.offset += payload.iter().map(|piece| piece.len() as u64).sum::<u64>();
        Ok(())
    }

    /// Writes the last record.
    pub async fn finish(mut self) -> BackupResult<Self> {
        self.append(Vec::new()).await?;
        Ok(self)
    }

    fn corrupt(&self) -> BackupError {
        BackupError::Damaged(self.path.clone(), CORRUPT)
    }

    /// Reads and verifies the next record.
    async fn next(&mut self) -> BackupResult<Bytes> {
        let header = self.file.read_at(self.offset, HEADER_BYTES).await.map_err(at(&self.path))?;
        let length = header.clone().try_get_u32_le().map_err(|_| self.corrupt())? as usize;
        let payload = match length {
            0 => Bytes::new(),
            1..=PAYLOAD_BYTES_MAX => {
                self.file.read_at(self.offset + HEADER_BYTES as u64, length).await.map_err(at(&self.path))?
            }
            _ => return Err(self.corrupt()),
        };
        if self.header(std::slice::from_ref(&payload)) != header {
            return Err(self.corrupt());
        }
        self.offset += (HEADER_BYTES + length) as u64;
        Ok(payload)
    }

    /// The damage that reads have worked around.
    pub fn damage(&self) -> Option<BackupError> {
        if self.is_damaged { Some(self.corrupt()) } else { None }
    }

    async fn read(&self, after: usize, length: usize) -> BackupResult<Bytes> {
        self.file.read_at(self.offset + after as u64, length).await.map_err(at(&self.path))
    }

    /// Moves past the current record, if the header confirms this payload.
    fn accept(&mut self, header: &Bytes, payload: &Bytes) -> bool {
        let expected = self.header(std::slice::from_ref(payload));
        let is_confirmed = confirms(header, &expected);
        if is_confirmed {
            self.is_damaged |= *header != expected;
            self.offset += (HEADER_BYTES + payload.len()) as u64;
        }
        is_confirmed
    }

    /// Reads a record that must have this length, or be empty, which gives `None`. The caller can continue after an error.
    ///
    /// An unreadable record may have been a chunk or a gap, so the next record has two possible offsets. Both are tried, and the
    /// checksum shows which is right.
    pub async fn next_chunk(&mut self, length: u32) -> BackupResult<Option<Bytes>> {
        let mut offsets = std::mem::take(&mut self.other_offsets);
        offsets.insert(self.offset);
        let mut error = self.corrupt();
        for offset in offsets.iter().rev() {
            self.offset = *offset;
            // Only the likeliest offset is worth reading a whole chunk for, whatever its length field says.
            let is_likeliest = offsets.last() == Some(offset);
            match self.chunk_here(length, is_likeliest).await {
                Ok(chunk) if chunk.is_empty() => return Ok(None),
                Ok(chunk) => return Ok(Some(chunk)),
                Err(failed @ BackupError::Io(..)) => error = failed,
                Err(_) => {}
            }
        }
        for offset in offsets {
            let after_gap = offset + HEADER_BYTES as u64;
            let after_chunk = after_gap + u64::from(length);
            self.other_offsets.extend([after_gap, after_chunk]);
        }
        self.offset = self.other_offsets.pop_last().unwrap_or_default();
        Err(error)
    }

    async fn chunk_here(&mut self, length: u32, ignores_length_field: bool) -> BackupResult<Bytes> {
        let header = self.read(0, HEADER_BYTES).await?;
        let has_length = header.starts_with(&length.to_le_bytes());
        if (!has_length || length == 0) && self.accept(&header, &Bytes::new()) {
            return Ok(Bytes::new());
        }
        if has_length || ignores_length_field {
            let chunk = self.read(HEADER_BYTES, length as usize).await?;
            if chunk.len() == length as usize && self.accept(&header, &chunk) {
                return Ok(chunk);
            }
        }
        Err(self.corrupt())
    }

    /// Reads the next page of a catalog file; `None` after the last.
    pub async fn next_page(&mut self) -> BackupResult<Option<Page>> {
        let payload = self.next().await?;
        self.page_of(payload)
    }

    fn page_of(&self, payload: Bytes) -> BackupResult<Option<Page>> {
        if payload.is_empty() {
            return Ok(None);
        }
        let unknown = || BackupError::Damaged(self.path.clone(), "has rows that this version of Cairn cannot read");
        Page::decode(payload).map(Some).ok_or_else(unknown)
    }

    /// Like [`Records::next_page`], but works around a corrupt header, and skips a corrupt page of inline bodies. No other page
    /// can be skipped, because its rows may restrict access or keep data alive.
    pub async fn next_usable_page(&mut self) -> BackupResult<Option<Page>> {
        loop {
            let error = match self.next().await {
                Ok(payload) => return self.page_of(payload),
                Err(error) => error,
            };
            let header = self.read(0, HEADER_BYTES).await?;
            let rest = self.read(HEADER_BYTES, PAYLOAD_BYTES_MAX).await?;
            let payload = rest.slice(..self.confirmed_length(&header, &rest));
            if self.accept(&header, &payload) {
                return self.page_of(payload);
            }
            let length = header.clone().try_get_u32_le().unwrap_or(0) as usize;
            if length == 0 || length > rest.len() || !self.held_bodies(&header, &rest.slice(..length)) {
                return Err(error);
            }
            self.is_damaged = true;
            self.skipped_bodies.extend(possible_bodies(&Bytes::copy_from_slice(&rest[..length])));
            self.offset += (HEADER_BYTES + length) as u64;
        }
    }

    /// The length of the page at the start of `rest` that the header's checksum confirms, or 0. It tries the end of each field.
    fn confirmed_length(&self, header: &[u8], rest: &[u8]) -> usize {
        let mut hasher = self.hasher();
        let mut start = 0;
        let mut end = 1;
        while let Some(field) = rest.get(start..end) {
            hasher.update(field);
            if confirms(header, &header_of(end, &hasher)) {
                return end;
            }
            let Some(length) = rest[end..].first_chunk() else { break };
            start = end;
            end += 4 + u32::from_le_bytes(*length) as usize;
        }
        0
    }

    /// Whether a corrupt page is one of inline bodies, and not another page whose table number is corrupt.
    fn held_bodies(&self, header: &[u8], payload: &Bytes) -> bool {
        let is_of = |table: Table| confirms(header, &self.header(&[vec![table.number()].into(), payload.slice(1..)]));
        let starts_like_bodies = payload[0] == tables::INLINE.number() && payload[1..].starts_with(&INLINE_KEY_LENGTH);
        starts_like_bodies && !copied_tables().any(is_of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn written(root: &Path, payloads: &[Bytes]) -> (Directory, Vec<u8>) {
        let directory = Directory { disk: Arc::new(cairn_disk::RealDisk::new()), path: root.to_owned() };
        let mut writer = directory.writer(StoreId(1), "a").await.unwrap();
        for payload in payloads {
            writer.append(vec![payload.clone()]).await.unwrap();
        }
        directory.publish(writer.finish().await.unwrap()).await.unwrap();
        (directory, std::fs::read(root.join("a")).unwrap())
    }

    /// S6: every run of 1 or 30 bytes is damaged in turn. The empty chunks are gaps.
    #[tokio::test]
    async fn damage_in_a_blob_file_costs_only_the_chunks_that_it_touches() {
        const LENGTH: usize = 41;
        let root = tempfile::tempdir().unwrap();
        let chunks = [1, 0, 2, 0, 0, 3, 4].map(|fill| Bytes::from(vec![fill; if fill == 0 { 0 } else { LENGTH }]));
        let (directory, bytes) = written(root.path(), &chunks).await;
        for damage in (0..bytes.len()).flat_map(|start| [start..start + 1, start..bytes.len().min(start + 30)]) {
            let mut damaged = bytes.clone();
            damaged[damage.clone()].iter_mut().for_each(|byte| *byte ^= 0x55);
            std::fs::write(root.path().join("a"), damaged).unwrap();
            let mut reader = directory.reader(StoreId(1), "a").await.unwrap();
            let mut end = 0;
            let mut has_failed = false;
            for chunk in &chunks {
                let start = if damage.len() == 1 { end + HEADER_BYTES } else { end };
                end += HEADER_BYTES + chunk.len();
                if let Ok(found) = reader.next_chunk(LENGTH as u32).await {
                    assert_eq!(found.unwrap_or_default(), chunk, "{damage:?}");
                } else {
                    assert!(damage.start < end && start < damage.end, "{damage:?} cost the chunk that ends at {end}");
                    has_failed = true;
                }
            }
            assert!(has_failed || reader.next_chunk(0).await.is_err() || reader.damage().is_some(), "{damage:?} is not reported");
        }
    }

    /// S6.
    #[tokio::test]
    async fn a_catalog_file_survives_damage_only_in_headers_and_inline_bodies() {
        let root = tempfile::tempdir().unwrap();
        let page = |table| Page { table, rows: vec![(Bytes::from_static(b"12345678"), Bytes::from_static(b"value"))] };
        let pages = [tables::INLINE, tables::BUCKETS].map(|table| page(table).encode());
        let (directory, bytes) = written(root.path(), &pages).await;
        let record = HEADER_BYTES + pages[0].len();
        for index in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[index] ^= tables::INLINE.number() ^ tables::BUCKETS.number();
            std::fs::write(root.path().join("a"), damaged).unwrap();
            let mut reader = directory.reader(StoreId(1), "a").await.unwrap();
            let mut found = Vec::new();
            let is_complete = loop {
                match reader.next_usable_page().await {
                    Ok(Some(page)) => found.push(page.encode()),
                    ended => break ended.is_ok(),
                }
            };
            if index % record < HEADER_BYTES {
                assert!(is_complete && found == pages && reader.damage().is_some(), "{index}");
            } else if (HEADER_BYTES + 5..record).contains(&index) {
                assert!(is_complete && found == pages[1..] && reader.damage().is_some(), "{index}");
            } else {
                assert!(!is_complete, "{index}");
            }
        }
    }

    /// L15.
    #[test]
    fn only_whole_names_are_those_of_a_backup() {
        let id = BlobId { session: SessionId(10), counter: 0x1ff };
        assert_eq!(["a-1ff", "a-1ff.new"].map(|name| blob_of("blobs/ff", name)), [Some(id); 2]);
        assert_eq!(["notes.new", "a-1fe", "0a-1ff", "a-1ff.txt"].map(|name| blob_of("blobs/ff", name)), [None; 4]);
        assert_eq!([catalog_name(7), catalog_name(7) + ".new"].map(|name| run_of(&name)), [Some(7); 2]);
        assert_eq!(["catalog-2024", "catalog-2024.pdf", "catalog-0000000000000007.copy"].map(run_of), [None; 3]);
    }

    /// Invariant 8: these bytes are backup format 1.
    #[tokio::test]
    async fn a_record_keeps_its_encoding_and_is_valid_in_one_place_only() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory { disk: Arc::new(cairn_disk::RealDisk::new()), path: root.path().to_owned() };
        let page = Page { table: tables::INLINE, rows: vec![(Bytes::from_static(b"k"), Bytes::from_static(b"v"))] };
        let mut writer = directory.writer(StoreId(1), "a").await.unwrap();
        writer.append(vec![page.encode()]).await.unwrap();
        directory.publish(writer.finish().await.unwrap()).await.unwrap();
        let bytes = std::fs::read(root.path().join("a")).unwrap();
        let checksums = [0xbca3_ebf1_7d09_607f_u64, 0xe910_cd2d_9a1d_c267].map(u64::to_le_bytes);
        assert_eq!(bytes, [&[11, 0, 0, 0][..], &checksums[0], b"\x04\x01\0\0\0k\x01\0\0\0v", &[0; 4], &checksums[1]].concat());

        let read = async |store, name: &str, bytes: &[u8]| {
            std::fs::write(root.path().join(name), bytes).unwrap();
            let mut reader = directory.reader(StoreId(store), name).await?;
            BackupResult::Ok((reader.next_page().await?.map(|page| page.rows), reader.next_page().await?.is_none()))
        };
        assert_eq!(read(1, "a", &bytes).await.unwrap(), (Some(page.rows), true));
        assert!(read(2, "a", &bytes).await.is_err() && read(1, "b", &bytes).await.is_err());
        assert!(read(1, "a", &bytes[bytes.len() - HEADER_BYTES..]).await.is_err(), "a record was removed");
        for index in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[index] ^= 1;
            assert!(read(1, "a", &flipped).await.is_err() && read(1, "a", &bytes[..index]).await.is_err(), "{index}");
        }
    }
}
