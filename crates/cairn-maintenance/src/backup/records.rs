//! Files of checksummed records.
//!
//! A record holds its length (4 bytes), its checksum (8) and its payload, and a file ends with an empty record. Numbers are
//! little-endian. The checksum is XXH3, seeded with the store, the file's name and the record's offset, so a record is valid in
//! one place only.

use std::collections::{BTreeSet, VecDeque};

use bytes::{Buf, Bytes};
use cairn_catalog::state::{Table, tables};
use cairn_types::StoreId;
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

use super::destination::{Destination, FileReader, FileWriter};
use super::files::{CORRUPT, Page, Piece, field, saved_tables};
use super::{BackupError, BackupResult};

const HEADER_BYTES: usize = 12;
/// More than a chunk or a page of rows. It limits what a corrupt length can allocate.
const PAYLOAD_BYTES_MAX: usize = 64 << 20;
/// Each row of inline bodies starts with these bytes, which encode the length of its key.
const INLINE_KEY_LENGTH: [u8; 4] = 8_u32.to_le_bytes();

/// The length of a file with these many bytes in these many records.
pub(super) fn file_length(bytes: u64, records: usize) -> u64 {
    bytes + ((records + 1) * HEADER_BYTES) as u64
}

fn seed(destination: &Destination, store: StoreId, name: &str) -> u64 {
    xxh3_64(&[&store.0.to_le_bytes()[..], destination.full_name(name).as_bytes()].concat())
}

fn hasher(seed: u64, offset: u64) -> Xxh3 {
    Xxh3::with_seed(xxh3_64_with_seed(&offset.to_le_bytes(), seed))
}

/// The header of a record with this payload at this offset.
fn header(seed: u64, offset: u64, payload: &[Bytes]) -> Bytes {
    let mut hasher = hasher(seed, offset);
    for piece in payload {
        hasher.update(piece);
    }
    header_of(payload.iter().map(Bytes::len).sum(), &hasher)
}

fn header_of(length: usize, hasher: &Xxh3) -> Bytes {
    [&(length as u32).to_le_bytes()[..], &hasher.digest().to_le_bytes()].concat().into()
}

/// Whether a header that may be corrupt confirms the payload that `expected` was computed from. Either half of the checksum is
/// enough, because 32 bits are as strong as the checksums in a zone.
fn confirms(header: &[u8], expected: &[u8]) -> bool {
    header.len() == HEADER_BYTES && (header[4..8] == expected[4..8] || header[8..] == expected[8..])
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

/// A file of records that is being written.
pub(super) struct RecordWriter {
    file: FileWriter,
    is_remote: bool,
    seed: u64,
    offset: u64,
}

/// A finished file that may still lack its name.
#[derive(Default)]
#[must_use]
pub(super) struct Unpublished(Option<FileWriter>);

impl Unpublished {
    pub async fn publish(self) -> BackupResult<()> {
        match self.0 {
            Some(file) => file.publish().await,
            None => Ok(()),
        }
    }
}

impl RecordWriter {
    pub async fn create(destination: &Destination, store: StoreId, name: &str) -> BackupResult<Self> {
        let file = destination.writer(name).await?;
        Ok(Self { file, is_remote: destination.medium.is_remote(), seed: seed(destination, store, name), offset: 0 })
    }

    pub async fn append(&mut self, mut payload: Vec<Bytes>) -> BackupResult<()> {
        payload.insert(0, header(self.seed, self.offset, &payload));
        self.offset += payload.iter().map(|piece| piece.len() as u64).sum::<u64>();
        self.file.append(payload, false).await
    }

    /// Writes the last record. A remote's file is published at once, because its end is still in memory.
    pub async fn finish(mut self) -> BackupResult<Unpublished> {
        self.file.append(vec![header(self.seed, self.offset, &[])], true).await?;
        if self.is_remote { self.file.publish().await.map(|()| Unpublished(None)) } else { Ok(Unpublished(Some(self.file))) }
    }
}

/// A file of records that is being read.
pub(super) struct Records {
    file: FileReader,
    seed: u64,
    offset: u64,
    /// Where else the next record may start, after records that could not be read.
    other_offsets: BTreeSet<u64>,
    /// Whether a record was read in spite of damage, or was skipped.
    is_damaged: bool,
    /// Unverified bodies from the pages that were skipped.
    pub skipped_bodies: Vec<Bytes>,
}

impl Records {
    pub async fn open(destination: &Destination, store: StoreId, name: &str) -> BackupResult<Self> {
        let file = destination.reader(name).await?;
        let seed = seed(destination, store, name);
        Ok(Self { file, seed, offset: 0, other_offsets: BTreeSet::new(), is_damaged: false, skipped_bodies: Vec::new() })
    }

    fn header(&self, payload: &[Bytes]) -> Bytes {
        header(self.seed, self.offset, payload)
    }

    pub fn corrupt(&self) -> BackupError {
        BackupError::Damaged(self.file.path.clone(), CORRUPT)
    }

    /// Reads and verifies the next record.
    async fn next(&mut self) -> BackupResult<Bytes> {
        let header = self.read(0, HEADER_BYTES).await?;
        let length = header.clone().try_get_u32_le().map_err(|_| self.corrupt())? as usize;
        let payload = match length {
            0 => Bytes::new(),
            1..=PAYLOAD_BYTES_MAX => self.read(HEADER_BYTES, length).await?,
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

    async fn read(&mut self, after: usize, length: usize) -> BackupResult<Bytes> {
        self.file.read(self.offset + after as u64, length).await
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

    /// Reads the list of pieces that a catalog file holds.
    pub async fn pieces(&mut self) -> BackupResult<VecDeque<Piece>> {
        let mut pieces = VecDeque::new();
        loop {
            let payload = self.next().await?;
            if payload.is_empty() {
                return Ok(pieces);
            }
            pieces.extend(Piece::decode(&payload).ok_or_else(|| self.unknown_rows())?);
        }
    }

    /// Reads the next page of rows; `None` after the last.
    pub async fn next_page(&mut self, skips_damage: bool) -> BackupResult<Option<Page>> {
        if skips_damage {
            return self.next_usable_page().await;
        }
        let payload = self.next().await?;
        self.page_of(payload)
    }

    fn page_of(&self, payload: Bytes) -> BackupResult<Option<Page>> {
        if payload.is_empty() {
            return Ok(None);
        }
        Page::decode(payload).map(Some).ok_or_else(|| self.unknown_rows())
    }

    fn unknown_rows(&self) -> BackupError {
        BackupError::Damaged(self.file.path.clone(), "has rows that this version of Cairn cannot read")
    }

    /// Works around a corrupt header, and skips a corrupt page of inline bodies. No other page can be skipped, because its rows
    /// may restrict access or keep data alive.
    async fn next_usable_page(&mut self) -> BackupResult<Option<Page>> {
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
        let mut hasher = hasher(self.seed, self.offset);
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
        starts_like_bodies && !saved_tables().any(is_of)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::super::medium::Directory;
    use super::*;

    async fn written(root: &Path, payloads: &[Bytes]) -> (Destination, Vec<u8>) {
        let directory = Destination::unencrypted(Directory::at(Arc::new(cairn_disk::RealDisk::new()), root));
        let mut writer = RecordWriter::create(&directory, StoreId(1), "a").await.unwrap();
        for payload in payloads {
            writer.append(vec![payload.clone()]).await.unwrap();
        }
        writer.finish().await.unwrap().publish().await.unwrap();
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
            let mut reader = Records::open(&directory, StoreId(1), "a").await.unwrap();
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
            let mut reader = Records::open(&directory, StoreId(1), "a").await.unwrap();
            let mut found = Vec::new();
            let is_complete = loop {
                match reader.next_page(true).await {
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

    /// Invariant 8: these bytes are a record in every backup format.
    #[tokio::test]
    async fn a_record_keeps_its_encoding_and_is_valid_in_one_place_only() {
        let root = tempfile::tempdir().unwrap();
        let page = Page { table: tables::INLINE, rows: vec![(Bytes::from_static(b"k"), Bytes::from_static(b"v"))] };
        let (directory, bytes) = written(root.path(), &[page.encode()]).await;
        let checksums = [0xbca3_ebf1_7d09_607f_u64, 0xe910_cd2d_9a1d_c267].map(u64::to_le_bytes);
        assert_eq!(bytes, [&[11, 0, 0, 0][..], &checksums[0], b"\x04\x01\0\0\0k\x01\0\0\0v", &[0; 4], &checksums[1]].concat());

        let read = async |store, name: &str, bytes: &[u8]| {
            std::fs::write(root.path().join(name), bytes).unwrap();
            let mut reader = Records::open(&directory, StoreId(store), name).await?;
            BackupResult::Ok((reader.next_page(false).await?.map(|page| page.rows), reader.next_page(false).await?.is_none()))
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
