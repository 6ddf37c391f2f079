//! Lists a zone's chunks (S3). SeaweedFS has no listing call that does not also send all data.
//!
//! A volume's index is a log of keys, offsets and sizes. The engine fetches it with the call that peers use to copy a volume, and
//! replays its puts and deletions. The key contains the session, so only the live needles of the requested sessions are read, and
//! only up to the end of their header. A scan costs 16 or 17 bytes for each needle written since the last vacuum, plus one small
//! read per listed chunk.
//!
//! The current volume's keys are cached between pages, and fetched again if they were evicted. Keys only increase during a scan,
//! so nothing is listed twice. A slow page ends at the next volume boundary, even if it is empty.
//!
//! In a large zone, a scan for recent sessions skips the volumes that had only older keys and have not been announced since.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_types::SessionId;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;

use super::core::Core;
use super::format::{ChunkHeader, Cursor, Fid, HEADER_BYTES, NeedleAddress, NeedleHeader, first_key};
use super::grpc::CallError;
use super::index::{IdleVolume, Needle, Parser, Replay, Window, ZoneScan};
use super::masters::Server;
use super::record::VolumeRecord;
use super::wire::{CopyFileRequest, ReadNeedleBlobRequest, ReadVolumeFileStatusRequest};
use crate::{Found, Page, ZoneError};

/// The needle size to request in order to get at least the data length (4 bytes) and the chunk header. SeaweedFS adds its own
/// header and trailer.
const OPENING_SIZE: i32 = 4 + 64;
const _: () = assert!(OPENING_SIZE as usize == 4 + HEADER_BYTES);
/// After this long, a page ends at the next volume boundary.
const PAGE_TIME: Duration = Duration::from_secs(1);
/// Attempts to fetch an index while the volume is being vacuumed.
const ATTEMPTS: u32 = 3;

/// Why a needle was not listed.
pub enum NotListed {
    /// Its offset holds another needle or unreadable data.
    Unreadable(String),
    /// Its server did not respond.
    Offline(ZoneError),
}

impl Core {
    /// Lists one page.
    pub async fn enumerate(&self, since: SessionId, from: Option<Bytes>, count_max: usize) -> Result<Page, ZoneError> {
        let foreign = || ZoneError::Refused("this is not a cursor of the SeaweedFS engine".to_owned());
        let mut cursor = match &from {
            Some(bytes) => Cursor::decode(bytes).ok_or_else(foreign)?,
            None => Cursor { scan: self.environment.random.next_u64(), volume: 0, key: 0 },
        };
        let cached = if from.is_some() { self.scans.take(cursor.scan) } else { None };
        let mut scan = if let Some(scan) = cached {
            scan
        } else {
            ZoneScan { number: cursor.scan, volumes: self.volumes_to_scan(since).await?, window: None }
        };
        let count_max = count_max.clamp(1, self.settings.enumerate_count_max);
        let began = Instant::now();
        let mut page = Page::default();
        let volumes = scan.volumes.clone();
        let first = cursor.volume;
        let mut rest = volumes.iter().copied().filter(|volume| *volume >= first).peekable();
        while let Some(volume) = rest.next() {
            let after = if volume == cursor.volume { cursor.key } else { 0 };
            let stopped_at = self.list_volume(&mut scan, volume, after, since, count_max, &mut page.found).await?;
            cursor = Cursor { scan: scan.number, volume, key: stopped_at.unwrap_or(u64::MAX) };
            let is_page_done = page.found.len() >= count_max || began.elapsed() >= PAGE_TIME;
            if stopped_at.is_some() || (is_page_done && rest.peek().is_some()) {
                page.next = Some(cursor.encode());
                self.scans.put(scan, self.settings.scans_max);
                return Ok(page);
            }
        }
        Ok(page)
    }

    /// The volumes that can hold chunks of `since` or later sessions, in order.
    async fn volumes_to_scan(&self, since: SessionId) -> Result<Arc<[u32]>, ZoneError> {
        // Other gateways may have adopted or announced volumes since this one's last probe.
        let recorded = self.record_cache.load().await?;
        if since > SessionId(0) && self.record_cache.is_large() {
            let idle = self.scans.idle_volumes.lock();
            let has_only_older_keys = |volume: &u32, known: &VolumeRecord| {
                idle.get(volume)
                    .is_some_and(|listed| listed.announced == known.announced && listed.highest_key < first_key(since))
            };
            return Ok(recorded
                .record
                .expected()
                .filter(|(volume, known)| !has_only_older_keys(volume, known))
                .map(|(volume, _)| volume)
                .collect());
        }
        let listing = self.volumes.list(&recorded).await?;
        if let Some((volume, _)) = listing.volumes.iter().find(|(_, found)| found.erasure_coded) {
            let why = format!("volume {volume} is erasure-coded (ec.encode): its chunks can be read but not listed");
            return Err(ZoneError::Offline(why));
        }
        Ok(listing.volumes.into_keys().collect())
    }

    /// Appends a volume's chunks after the key `after`. Returns the last key visited, or `None` at the end of the volume.
    async fn list_volume(
        &self,
        scan: &mut ZoneScan,
        volume: u32,
        after: u64,
        since: SessionId,
        count_max: usize,
        found: &mut Vec<Found>,
    ) -> Result<Option<u64>, ZoneError> {
        let mut failed = ZoneError::Offline(format!("volume {volume} changes faster than it can be listed"));
        // The key `u64::MAX` in a cursor means that the volume is finished.
        let Some(next_key) = after.checked_add(1) else { return Ok(None) };
        let from = next_key.max(first_key(since));
        // The revisions of the last index whose offsets were wrong.
        let mut stale_revisions: Option<Vec<u32>> = None;
        for _ in 0..ATTEMPTS {
            let window = self.cached_window(scan, volume, from).await?;
            let start = window.needles.partition_point(|needle| needle.key < from);
            let wanted: Vec<Needle> = window.needles.iter().skip(start).take(count_max - found.len()).copied().collect();
            let last = wanted.last().map(|needle| needle.key);
            let is_window_done = start + wanted.len() == window.needles.len();
            // If a fresh index has the same revisions, no vacuum ran, so an unreadable needle is corrupt.
            let skip_unreadable = stale_revisions.as_ref() == Some(&window.revisions);
            match self.headers(&window, &wanted, skip_unreadable).await {
                Ok(listed) => {
                    found.extend(listed.into_iter().filter(|listed| listed.session >= since));
                    if !is_window_done {
                        return Ok(last);
                    }
                    // The volume may have more keys than the window holds.
                    return Ok(window.until.map(|until| until - 1));
                }
                // A vacuum or a move may have changed all offsets, so the next attempt fetches the index again.
                Err(error) => {
                    failed = match error {
                        NotListed::Unreadable(why) => {
                            stale_revisions = Some(window.revisions.clone());
                            ZoneError::Offline(why)
                        }
                        NotListed::Offline(error) => error,
                    };
                    tracing::debug!(error = %failed, volume, "fetching the volume's index again");
                    scan.window = None;
                    // The lookup refreshes the cached location of the volume.
                    self.volumes.look_up(volume).await?;
                }
            }
        }
        Err(failed)
    }

    /// Returns the scan's window if it covers the key `from`. Otherwise fetches the volume's index and caches a new window.
    async fn cached_window(&self, scan: &mut ZoneScan, volume: u32, from: u64) -> Result<Arc<Window>, ZoneError> {
        if let Some(window) = &scan.window
            && window.holds(volume, from)
        {
            return Ok(window.clone());
        }
        let announced = self.record_cache.announcement_if_idle(volume);
        let window = Arc::new(self.window(volume, from).await?);
        if let Some(announced) = announced {
            self.scans.idle_volumes.lock().insert(volume, IdleVolume { announced, highest_key: window.highest_key });
        }
        scan.window = Some(window.clone());
        Ok(window)
    }

    /// Reads the headers of these needles, in order. Skips foreign needles, and unreadable ones if `skip_unreadable` is set.
    async fn headers(&self, window: &Window, needles: &[Needle], skip_unreadable: bool) -> Result<Vec<Found>, NotListed> {
        let listed = stream::iter(needles.iter().copied())
            .map(|needle| async move {
                match self.header(window, needle).await {
                    Err(NotListed::Unreadable(why)) if skip_unreadable => {
                        self.unreadable_needles.fetch_add(1, Ordering::Relaxed);
                        tracing::warn!(volume = window.volume, key = needle.key, why, "skipping an unreadable needle");
                        Ok(None)
                    }
                    other => other,
                }
            })
            .buffered(self.settings.listing_parallelism.max(1));
        let listed: Vec<Option<Found>> = listed.try_collect().await?;
        Ok(listed.into_iter().flatten().collect())
    }

    async fn header(&self, window: &Window, needle: Needle) -> Result<Option<Found>, NotListed> {
        let Some((needle_header, data)) = self.read_start(window, needle).await? else { return Ok(None) };
        let header = data
            .get(..HEADER_BYTES)
            .and_then(ChunkHeader::decode)
            .filter(|header| (header.store, header.zone, header.incarnation) == (self.store, self.zone, self.incarnation));
        let (Some(header), Some(length)) = (header, needle_header.data_bytes.checked_sub(HEADER_BYTES as u32)) else {
            tracing::warn!(volume = window.volume, key = needle.key, "skipping a needle without this zone's header");
            return Ok(None);
        };
        let fid = Fid { volume: window.volume, key: needle_header.key, cookie: needle_header.cookie };
        let locator = NeedleAddress { incarnation: self.incarnation, fid, length, id: header.id }.encode();
        Ok(Some(Found { session: header.session, id: header.id, locator, length: u64::from(length) }))
    }

    /// Reads a needle's header and the start of its data.
    pub async fn read_start(&self, window: &Window, needle: Needle) -> Result<Option<(NeedleHeader, Bytes)>, NotListed> {
        let Some(server) = window.servers.get(usize::from(needle.server)) else { return Ok(None) };
        let unreadable = |why: &str| NotListed::Unreadable(format!("{}: volume {}: {why}", server.http, window.volume));
        let offset = i64::try_from(needle.offset).map_err(|_| unreadable("the offset is out of range"))?;
        let request = ReadNeedleBlobRequest { volume_id: window.volume, offset, size: OPENING_SIZE };
        let response = match self.call(server, &request).await {
            Ok(response) => response.needle_blob,
            Err(CallError::Status { message, .. }) if !message.contains("not found volume") => return Err(unreadable(&message)),
            Err(error) => return Err(NotListed::Offline(error.into())),
        };
        match NeedleHeader::decode(&response).filter(|(needle_header, _)| needle_header.key == needle.key) {
            Some((needle_header, rest)) => Ok(Some((needle_header, response.slice_ref(rest)))),
            None => Err(unreadable("the index points at another needle")),
        }
    }

    /// Loads a volume's live needles from the key `from`, merged over all replicas. A needle in only one replica was left by a
    /// failed write.
    pub async fn window(&self, volume: u32, from: u64) -> Result<Window, ZoneError> {
        let mut servers = self.volumes.locate(volume).await?;
        let first_seal = self.record_cache.seen().record.volumes.get(&volume).map(|known| known.first_seal.key);
        let mut attempt = 1;
        loop {
            if servers.is_empty() {
                return Err(ZoneError::Offline(format!("no server has volume {volume}")));
            }
            let mut replay = Replay::new(from, self.settings.scan_keys_max.max(1));
            replay.awaited = first_seal;
            let fetched = self.fetch_indexes(volume, &servers, &mut replay).await;
            match fetched {
                Ok(()) if replay.awaited.is_some() => {
                    return Err(ZoneError::Offline(format!("volume {volume} is not the recorded volume")));
                }
                Ok(()) => return Ok(replay.window(volume, servers)),
                Err(error) if attempt == ATTEMPTS => return Err(error.into()),
                Err(error) => tracing::debug!(%error, volume, "fetching the volume's index again"),
            }
            attempt += 1;
            servers = self.volumes.look_up(volume).await?;
        }
    }

    /// Replays the index of each replica in turn.
    async fn fetch_indexes(&self, volume: u32, servers: &[Server], replay: &mut Replay) -> Result<(), CallError> {
        for (at, server) in servers.iter().enumerate() {
            replay.begin(u8::try_from(at).unwrap_or(u8::MAX));
            self.fetch_index(volume, server, replay).await?;
        }
        Ok(())
    }

    pub async fn fetch_index(&self, volume: u32, server: &Server, replay: &mut Replay) -> Result<(), CallError> {
        let status = self.call(server, &ReadVolumeFileStatusRequest { volume_id: volume }).await?;
        let offset_bytes = match status.volume_info.map_or(0, |info| info.bytes_offset) {
            0 | 4 => 4,
            5 => 5,
            other => return Err(CallError::NoResponse(format!("{}: unsupported offset size of {other} bytes", server.http))),
        };
        replay.revisions.push(status.compaction_revision);
        let request = CopyFileRequest {
            ignore_source_file_not_found: false,
            volume_id: volume,
            ext: ".idx".to_owned(),
            compaction_revision: status.compaction_revision,
            stop_offset: u64::MAX >> 1,
            collection: self.collection.clone(),
        };
        let timeout = self.settings.stream_timeout;
        let mut responses = self.grpc.stream(&server.grpc, &request, timeout).await?;
        let mut parser = Parser::new(offset_bytes);
        while let Some(response) = responses.next_within(timeout).await? {
            parser.take(&response.file_content, |entry| replay.add(entry));
        }
        if parser.rest.is_empty() {
            Ok(())
        } else {
            Err(CallError::NoResponse(format!("{}: truncated index entry", server.http)))
        }
    }
}
