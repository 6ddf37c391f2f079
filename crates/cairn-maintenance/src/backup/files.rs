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
        let field = |payload: &mut Bytes| {
            let length = payload.try_get_u32_le().ok()? as usize;
            (length <= payload.len()).then(|| payload.split_to(length))
        };
        let mut rows = Vec::new();
        while !payload.is_empty() {
            rows.push((field(&mut payload)?, field(&mut payload)?));
        }
        Some(Self { table, rows })
    }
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

/// The blob that a file in a [`blob_directory`] holds.
pub(super) fn blob_of(file_name: &str) -> Option<BlobId> {
    let (session, counter) = file_name.split_once('-')?;
    Some(BlobId { session: SessionId(u64::from_str_radix(session, 16).ok()?), counter: u64::from_str_radix(counter, 16).ok()? })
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
            let (path, format) = (path.display(), &document["format"]);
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
        Ok(Records { file, path, seed, offset: 0 })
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
            Ok(file) => Ok(Records { file, path, seed: seed(store, name), offset: 0 }),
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
}

impl Records {
    /// The header of a record with this payload at the current offset.
    fn header(&self, payload: &[Bytes]) -> Bytes {
        let mut hasher = Xxh3::with_seed(xxh3_64_with_seed(&self.offset.to_le_bytes(), self.seed));
        for piece in payload {
            hasher.update(piece);
        }
        let length = payload.iter().map(Bytes::len).sum::<usize>() as u32;
        [&length.to_le_bytes()[..], &hasher.digest().to_le_bytes()].concat().into()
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

    /// Reads a record that must have this length, or be empty, which gives `None`. After an error, it continues where the next
    /// record should be.
    pub async fn next_chunk(&mut self, length: u32) -> BackupResult<Option<Bytes>> {
        let end = self.offset + HEADER_BYTES as u64 + u64::from(length);
        let error = match self.next().await {
            Ok(chunk) if chunk.is_empty() => return Ok(None),
            Ok(chunk) if chunk.len() == length as usize => return Ok(Some(chunk)),
            Ok(_) => self.corrupt(),
            Err(error) => error,
        };
        self.offset = end;
        Err(error)
    }

    /// Reads the next page of a catalog file; `None` after the last.
    pub async fn next_page(&mut self) -> BackupResult<Option<Page>> {
        let payload = self.next().await?;
        if payload.is_empty() {
            return Ok(None);
        }
        let unknown = || BackupError::Damaged(self.path.clone(), "has rows that this version of Cairn cannot read");
        Page::decode(payload).map(Some).ok_or_else(unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
