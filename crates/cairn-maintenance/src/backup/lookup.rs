//! Finds rows and data in one catalog database of a generation, and reads only the pieces that it needs.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog::state::{Table, tables};
use cairn_store::api::{StoreError, StoreResult};
use cairn_types::StoreId;
use cairn_types::codec::Record as _;
use cairn_types::records::{BlobContent, BlobRecord, Extent};
use futures::stream::{self, BoxStream};
use tokio::sync::Mutex;

use super::catalog::{CatalogReader, read_piece};
use super::destination::Destination;
use super::files::{Manifest, Page, Piece, PieceName, blob_name};
use super::records::Records;
use super::{BackupError, BackupResult};

/// The pieces that stay in memory. They take about 8 MiB.
const CACHED_PAGES_MAX: usize = 64;

pub(super) struct Lookup {
    files: Destination,
    store: StoreId,
    /// The pieces of each table, by its number.
    pieces: BTreeMap<u8, Vec<Piece>>,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    first_keys: BTreeMap<PieceName, Bytes>,
    /// The most recently used page comes last.
    pages: VecDeque<(PieceName, Arc<Page>)>,
}

impl Lookup {
    pub async fn open(files: Destination, manifest: &Manifest) -> BackupResult<Arc<Self>> {
        let mut pieces: BTreeMap<u8, Vec<Piece>> = BTreeMap::new();
        for piece in CatalogReader::open(&files, manifest, false).await?.pieces {
            pieces.entry(piece.table.number()).or_default().push(piece);
        }
        Ok(Arc::new(Self { files, store: manifest.store, pieces, cache: Mutex::default() }))
    }

    async fn page(&self, piece: Piece) -> BackupResult<Arc<Page>> {
        let mut cache = self.cache.lock().await;
        let cached = cache.pages.iter().position(|(name, _)| *name == piece.name);
        let page = if let Some((_, page)) = cached.and_then(|index| cache.pages.remove(index)) {
            page
        } else {
            let (page, file) = read_piece(&self.files, self.store, piece, false).await?;
            Arc::new(page.ok_or_else(|| file.corrupt())?)
        };
        if cache.pages.len() == CACHED_PAGES_MAX {
            cache.pages.pop_front();
        }
        cache.pages.push_back((piece.name, Arc::clone(&page)));
        Ok(page)
    }

    async fn first_key(&self, piece: Piece) -> BackupResult<Bytes> {
        if let Some(key) = self.cache.lock().await.first_keys.get(&piece.name) {
            return Ok(key.clone());
        }
        // A slice would keep the whole page in memory.
        let key = self.page(piece).await?.rows.first().map_or_default(|(key, _)| Bytes::copy_from_slice(key));
        self.cache.lock().await.first_keys.insert(piece.name, key.clone());
        Ok(key)
    }

    fn pieces_of(&self, table: Table) -> &[Piece] {
        self.pieces.get(&table.number()).map_or(&[], Vec::as_slice)
    }

    /// The rows whose keys start with `prefix`.
    pub async fn scan(&self, table: Table, prefix: Bytes) -> BackupResult<Scan<'_>> {
        let mut pieces = self.pieces_of(table);
        let mut candidates = pieces.len();
        while candidates > 1 {
            let middle = candidates / 2;
            if self.first_key(pieces[middle]).await? <= prefix {
                pieces = &pieces[middle..];
                candidates -= middle;
            } else {
                candidates = middle;
            }
        }
        Ok(Scan { lookup: self, pieces, prefix })
    }

    /// All rows of a [scan](Self::scan).
    pub async fn rows(&self, table: Table, prefix: Bytes) -> BackupResult<Vec<(Bytes, Bytes)>> {
        let mut scan = self.scan(table, prefix).await?;
        let mut all = Vec::new();
        while let Some(rows) = scan.next().await? {
            all.extend(rows.into_iter().map(|(key, value)| (Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value))));
        }
        Ok(all)
    }

    /// A row of a table whose keys have one length.
    pub async fn get(&self, table: Table, key: Bytes) -> BackupResult<Option<Bytes>> {
        let found = self.scan(table, key.clone()).await?.next().await?;
        if let Some((_, value)) = found.into_iter().flatten().next() {
            return Ok(Some(value));
        }
        // The bodies that a run has read one by one follow all others, out of order.
        for piece in self.pieces_of(table).iter().rev().take_while(|_| table == tables::INLINE) {
            if let Some((_, value)) = self.page(*piece).await?.rows.iter().find(|(other, _)| *other == key) {
                return Ok(Some(value.clone()));
            }
        }
        Ok(None)
    }

    /// The verified bytes of these extents. Errors: [`StoreError::Corrupt`] if the backup lacks any of them.
    pub fn data(self: &Arc<Self>, extents: Vec<Extent>) -> BoxStream<'static, StoreResult<Bytes>> {
        let reader = DataReader { lookup: Arc::clone(self), extents: extents.into(), blob: None };
        Box::pin(stream::try_unfold(reader, |mut reader| async move {
            match reader.next().await {
                Ok(bytes) => Ok(bytes.map(|bytes| (bytes, reader))),
                // An I/O error of a disk is damage, but that of a remote says nothing about the file.
                Err(error @ BackupError::Io(..)) if reader.lookup.files.medium.is_remote() => {
                    Err(StoreError::Unavailable(error.to_string()))
                }
                Err(error) => Err(StoreError::Corrupt(error.to_string())),
            }
        }))
    }
}

pub(super) struct Scan<'a> {
    lookup: &'a Lookup,
    pieces: &'a [Piece],
    prefix: Bytes,
}

impl Scan<'_> {
    /// The rows in the next piece, which may be none.
    pub async fn next(&mut self) -> BackupResult<Option<Vec<(Bytes, Bytes)>>> {
        let Some((piece, rest)) = self.pieces.split_first() else { return Ok(None) };
        let page = self.lookup.page(*piece).await?;
        let is_beyond = page.rows.last().is_some_and(|(key, _)| *key > self.prefix && !key.starts_with(&self.prefix));
        self.pieces = if is_beyond { &[] } else { rest };
        Ok(Some(page.rows.iter().filter(|(key, _)| key.starts_with(&self.prefix)).cloned().collect()))
    }
}

struct DataReader {
    lookup: Arc<Lookup>,
    extents: VecDeque<Extent>,
    blob: Option<OpenBlob>,
}

struct OpenBlob {
    file: Records,
    content: BlobContent,
    /// The chunk that the file gives next.
    next: usize,
    /// What the extent still needs of each chunk.
    wanted: VecDeque<(u32, Range<usize>)>,
}

fn lacking() -> BackupError {
    BackupError::Refused("the data was lost before the backup".to_owned())
}

impl DataReader {
    async fn next(&mut self) -> BackupResult<Option<Bytes>> {
        let Lookup { files, store, .. } = &*self.lookup;
        loop {
            if let Some(OpenBlob { file, content, next, wanted }) = &mut self.blob
                && let Some((ordinal, range)) = wanted.pop_front()
            {
                let ordinal = ordinal as usize;
                for skipped in &content.chunks[*next..ordinal] {
                    let _ = file.next_chunk(skipped.data_length).await;
                }
                *next = ordinal + 1;
                let chunk = file.next_chunk(content.chunks[ordinal].data_length).await?.ok_or_else(lacking)?;
                return Ok(Some(chunk.slice(range)));
            }
            match self.extents.pop_front() {
                None => return Ok(None),
                Some(Extent::Inline { id, .. }) => {
                    return self.lookup.get(tables::INLINE, tables::inline_key(id)).await?.ok_or_else(lacking).map(Some);
                }
                Some(Extent::Blob { id, offset, length }) => {
                    let row = self.lookup.get(tables::BLOBS, tables::blob_key(id)).await?.ok_or_else(lacking)?;
                    let content = BlobRecord::decode(&row)?.content;
                    let wanted = content.chunks_within(offset, length).collect();
                    let file = Records::open(files, *store, &blob_name(id)).await?;
                    self.blob = Some(OpenBlob { file, content, next: 0, wanted });
                }
            }
        }
    }
}
