//! The rows of one catalog database in one generation. Each page of them is a *piece*, which generations share.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use cairn_catalog::state::{Table, tables};
use cairn_types::StoreId;
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use xxhash_rust::xxh3::xxh3_64;

use super::destination::Destination;
use super::files::{Manifest, Page, Piece, PieceName, ROWS, catalog_name, piece_of};
use super::records::{RecordWriter, Records, Unpublished, file_length};
use super::{BackupError, BackupResult};

/// The average and the largest size of a piece. A changed row costs one piece in the next generation.
const PIECE_BYTES: u64 = 128 << 10;
const PIECE_BYTES_MAX: usize = 1 << 20;
/// The pieces that are stored together.
const GROUP_PIECES: usize = 32;
/// The pieces in one record of the catalog file.
const RECORD_PIECES: usize = 4096;

/// Divides rows into pieces, and stores those that the destination lacks.
pub(super) struct CatalogWriter<'a> {
    destination: &'a Destination,
    store: StoreId,
    /// The pieces that the destination has, with their lengths.
    known: BTreeMap<PieceName, u64>,
    page: Page,
    page_bytes: usize,
    group: Vec<(Piece, Bytes)>,
    pieces: Vec<Piece>,
    /// The size of all pieces.
    pub bytes: u64,
}

impl<'a> CatalogWriter<'a> {
    pub async fn new(destination: &'a Destination, store: StoreId) -> BackupResult<Self> {
        destination.create_directory("").await?;
        destination.create_directory(ROWS).await?;
        let files = destination.list(ROWS).await?.into_iter().filter(|(name, _)| !name.contains('.'));
        let known = files.filter_map(|(name, length)| Some((piece_of(&name)?, length))).collect();
        let page = Page { table: tables::TENANTS, rows: Vec::new() };
        Ok(Self { destination, store, known, page, page_bytes: 0, group: Vec::new(), pieces: Vec::new(), bytes: 0 })
    }

    pub async fn append(&mut self, Page { table, rows }: Page) -> BackupResult<()> {
        if table != self.page.table {
            self.end_piece();
            self.page.table = table;
        }
        for (key, value) in rows {
            let bytes = key.len() + value.len();
            // Whether a piece ends depends on its last row alone, so an added or deleted row does not shift the later pieces.
            let is_last = xxh3_64(&key) % PIECE_BYTES < bytes as u64;
            self.page.rows.push((key, value));
            self.page_bytes += bytes;
            if is_last || self.page_bytes >= PIECE_BYTES_MAX {
                self.end_piece();
            }
        }
        if self.group.len() >= GROUP_PIECES { self.store_group().await } else { Ok(()) }
    }

    fn end_piece(&mut self) {
        if self.page.rows.is_empty() {
            return;
        }
        let payload = self.page.encode();
        self.page.rows.clear();
        self.page_bytes = 0;
        self.bytes += payload.len() as u64;
        let piece = Piece { table: self.page.table, name: self.destination.piece_name(self.store, &payload) };
        self.pieces.push(piece);
        self.group.push((piece, payload));
    }

    async fn store_group(&mut self) -> BackupResult<()> {
        let group = std::mem::take(&mut self.group);
        let writes: Vec<_> = group.into_iter().map(|(piece, payload)| self.store_piece(piece, payload)).collect();
        let written: Vec<_> = stream::iter(writes).buffer_unordered(self.destination.files_at_once()).try_collect().await?;
        for file in written {
            file.publish().await?;
        }
        Ok(())
    }

    async fn store_piece(&self, piece: Piece, payload: Bytes) -> BackupResult<Unpublished> {
        let length = self.destination.stored_length(file_length(payload.len() as u64, 1));
        if self.known.get(&piece.name) == Some(&length) {
            // No generation restores without its metadata, so such a piece is read before it is reused. Inline bodies are trusted
            // like blobs.
            if piece.table == tables::INLINE || read_piece(self.destination, self.store, piece, false).await.is_ok() {
                return Ok(Unpublished::default());
            }
        }
        let mut writer = RecordWriter::create(self.destination, self.store, &piece.file_name()).await?;
        writer.append(vec![payload]).await?;
        writer.finish().await
    }

    /// Stores the last pieces durably, and then the catalog file, which lists all of them.
    pub async fn finish(&mut self, run: u64) -> BackupResult<()> {
        self.end_piece();
        self.store_group().await?;
        self.destination.sync(ROWS).await?;
        let mut writer = RecordWriter::create(self.destination, self.store, &catalog_name(run)).await?;
        for pieces in self.pieces.chunks(RECORD_PIECES) {
            writer.append(vec![Piece::encode(pieces)]).await?;
        }
        writer.finish().await?.publish().await
    }
}

/// The page of a piece, and its file, which knows its damage.
type ReadPiece = BackupResult<(Option<Page>, Records)>;

/// Reads the file of a piece. With `skips_damage`, a corrupt page of inline bodies gives `None`.
pub(super) async fn read_piece(destination: &Destination, store: StoreId, piece: Piece, skips_damage: bool) -> ReadPiece {
    let mut file = Records::open(destination, store, &piece.file_name()).await?;
    let page = file.next_page(skips_damage).await?;
    if page.is_some() {
        file.next_page(skips_damage).await?;
    }
    Ok((page, file))
}

/// Reads the pages of a catalog in order.
pub(super) struct CatalogReader<'a> {
    destination: &'a Destination,
    store: StoreId,
    /// The catalog file of format 1, which holds the pages itself.
    whole: Option<Records>,
    /// The pieces that are still to be read. A caller may remove those that it does not need.
    pub pieces: VecDeque<Piece>,
    ready: VecDeque<(Piece, ReadPiece)>,
    /// Whether it continues after damage that costs no more than inline bodies.
    skips_damage: bool,
    /// The damage that it has worked around.
    pub damage: Vec<BackupError>,
    /// Unverified bodies from the pages that it has skipped.
    pub skipped_bodies: Vec<Bytes>,
}

impl<'a> CatalogReader<'a> {
    pub async fn open(destination: &'a Destination, manifest: &Manifest, skips_damage: bool) -> BackupResult<Self> {
        let store = manifest.store;
        let mut file = Records::open(destination, store, &catalog_name(manifest.run)).await?;
        let (whole, pieces) = if manifest.format == 1 { (Some(file), VecDeque::new()) } else { (None, file.pieces().await?) };
        let (ready, damage, skipped_bodies) = Default::default();
        Ok(Self { destination, store, whole, pieces, ready, skips_damage, damage, skipped_bodies })
    }

    /// The next page of this table; `None` after the last. It does not read the pieces of other tables.
    pub async fn next_page_of(&mut self, table: Table) -> BackupResult<Option<Page>> {
        if self.ready.is_empty() && self.pieces.iter().take(GROUP_PIECES).any(|piece| piece.table != table) {
            self.pieces.retain(|piece| piece.table == table);
        }
        loop {
            match self.next_page().await? {
                Some(page) if page.table != table => {}
                page => return Ok(page),
            }
        }
    }

    /// The next page; `None` after the last.
    pub async fn next_page(&mut self) -> BackupResult<Option<Page>> {
        if let Some(file) = &mut self.whole {
            let page = file.next_page(self.skips_damage).await?;
            self.skipped_bodies.append(&mut file.skipped_bodies);
            self.damage.extend(file.damage().filter(|_| page.is_none()));
            return Ok(page);
        }
        loop {
            if self.ready.is_empty() {
                let (destination, store, skips_damage) = (self.destination, self.store, self.skips_damage);
                let next: Vec<Piece> = self.pieces.drain(..destination.files_at_once().min(self.pieces.len())).collect();
                let read = join_all(next.iter().map(|piece| read_piece(destination, store, *piece, skips_damage))).await;
                self.ready = next.into_iter().zip(read).collect();
            }
            match self.ready.pop_front() {
                None => return Ok(None),
                Some((piece, Err(error @ BackupError::Damaged(..)))) if self.skips_damage && piece.table == tables::INLINE => {
                    self.damage.push(error);
                }
                Some((piece, read)) => {
                    let (page, mut file) = read?;
                    if page.is_none() && piece.table != tables::INLINE {
                        return Err(file.corrupt());
                    }
                    self.skipped_bodies.append(&mut file.skipped_bodies);
                    self.damage.extend(file.damage());
                    if page.is_some() {
                        return Ok(page);
                    }
                }
            }
        }
    }
}
