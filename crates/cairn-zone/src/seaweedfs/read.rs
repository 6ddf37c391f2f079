//! Reads a range of a chunk.

use bytes::{Buf as _, Bytes};
use cairn_types::ChunkId;
use http::{HeaderValue, Method, StatusCode, header};

use super::core::Core;
use super::format::{HEADER_BYTES, NeedleAddress};
use super::http_client::{HttpError, HttpResponse};
use super::masters::{Server, too_few_replicas};
use crate::{CopyState, ZoneError};

/// One server's result for a read.
enum ReadOutcome {
    Bytes(Vec<Bytes>),
    /// The needle or the volume does not exist, or the volume is not open.
    Nothing,
    /// A failure without a cause: a bad checksum, a disk error, no file descriptors, or a volume that is being closed.
    Failed(String),
    /// The needle exists but is corrupt.
    Corrupt(String),
    /// The server is unavailable.
    Offline(String),
}

impl Core {
    /// Reads a range. Reports `NotFound` only if every replica of the volume is online and agrees.
    pub async fn read(&self, address: NeedleAddress, id: ChunkId, offset: u64, length: usize) -> Result<Vec<Bytes>, ZoneError> {
        if address.incarnation != self.incarnation {
            return Err(ZoneError::NotFound);
        }
        if address.id != id {
            return Err(ZoneError::Mismatch(format!("found {:?}, expected {id:?}", address.id)));
        }
        if offset.checked_add(length as u64).is_none_or(|end| end > u64::from(address.length)) {
            return Err(ZoneError::Refused(format!(
                "{length} bytes at offset {offset} exceed the chunk's length of {}",
                address.length
            )));
        }
        let volume = address.fid.volume;
        let mut contacted = Vec::new();
        if self.volumes.is_declared_lost(volume) {
            if self.volume_state(volume) != CopyState::Retired {
                return Err(ZoneError::NotFound);
            }
            // Repair must not wait for a lost volume that has failed again.
            return self.read_anywhere(address, offset, length, &mut contacted).await.map_err(|_| ZoneError::NotFound);
        }
        let read = self.read_anywhere(address, offset, length, &mut contacted).await;
        read.map_err(|error| self.narrow_to_volume(error, &contacted))
    }

    async fn read_anywhere(
        &self,
        address: NeedleAddress,
        offset: u64,
        length: usize,
        contacted: &mut Vec<Server>,
    ) -> Result<Vec<Bytes>, ZoneError> {
        let volume = address.fid.volume;
        let mut failed = ZoneError::NotFound;
        for attempt in 0..2 {
            // Try the cached location first, then a fresh lookup.
            let servers = if attempt == 0 { self.volumes.locate(volume).await? } else { self.volumes.look_up(volume).await? };
            contacted.extend(servers.iter().cloned());
            failed = match self.read_replicas(&servers, address, offset, length).await {
                Ok(bytes) => return Ok(bytes),
                Err(corrupt @ ZoneError::Corrupt(_)) => return Err(corrupt),
                Err(ZoneError::NotFound) => {
                    let copies = self.volumes.copies(volume).await?;
                    if servers.len() >= copies {
                        return Err(ZoneError::NotFound);
                    }
                    // An offline replica may still have the chunk.
                    ZoneError::Offline(too_few_replicas(volume, &servers, copies))
                }
                Err(offline) => offline,
            };
        }
        Err(failed)
    }

    /// Tries each of these servers, the slow ones last. If none has the bytes, returns the worst failure.
    async fn read_replicas(
        &self,
        servers: &[Server],
        address: NeedleAddress,
        offset: u64,
        length: usize,
    ) -> Result<Vec<Bytes>, ZoneError> {
        let mut ordered: Vec<&Server> = servers.iter().collect();
        ordered.sort_by_cached_key(|server| self.health.is_avoided(&server.http));
        let mut failed = ZoneError::NotFound;
        for server in ordered {
            match self.read_verified(server, address, offset, length).await {
                ReadOutcome::Bytes(bytes) => return Ok(bytes),
                ReadOutcome::Corrupt(why) => failed = ZoneError::Corrupt(why),
                ReadOutcome::Failed(why) | ReadOutcome::Offline(why) => failed = worse(failed, ZoneError::Offline(why)),
                ReadOutcome::Nothing => {}
            }
        }
        Err(failed)
    }

    /// Reads from one server. A missing or corrupt chunk is accepted as such only if the server reports it twice and, in between,
    /// proves that it holds the recorded volume and can read it.
    async fn read_verified(&self, server: &Server, address: NeedleAddress, offset: u64, length: usize) -> ReadOutcome {
        let first = self.read_from(server, address, offset, length).await;
        if !matches!(first, ReadOutcome::Nothing | ReadOutcome::Failed(_)) {
            return first;
        }
        if let Err(why) = self.holds(server, address.fid.volume).await {
            return ReadOutcome::Offline(why);
        }
        match (first, self.read_from(server, address, offset, length).await) {
            (ReadOutcome::Nothing, ReadOutcome::Nothing) => ReadOutcome::Nothing,
            (ReadOutcome::Failed(why), ReadOutcome::Failed(_)) => ReadOutcome::Corrupt(why),
            (_, ReadOutcome::Nothing | ReadOutcome::Failed(_)) => {
                ReadOutcome::Offline(format!("{}: inconsistent responses for {}", server.http, address.fid))
            }
            (_, second) => second,
        }
    }

    /// Reads from the first of these servers that has the bytes.
    pub async fn read_from_any(
        &self,
        servers: &[Server],
        address: NeedleAddress,
        offset: u64,
        length: usize,
    ) -> Option<Vec<Bytes>> {
        for server in servers {
            if let ReadOutcome::Bytes(bytes) = self.read_from(server, address, offset, length).await {
                return Some(bytes);
            }
        }
        None
    }

    async fn read_from(&self, server: &Server, address: NeedleAddress, offset: u64, length: usize) -> ReadOutcome {
        // SeaweedFS does not support empty ranges, so an empty read only checks that the chunk exists.
        let method = if length == 0 { Method::HEAD } else { Method::GET };
        let mut request = self.needle_read(method, server, address.fid, "");
        // A needle holds Cairn's header and then the chunk. The requested range depends on what the caller wants:
        // - For a part of the chunk, the range is only that part, and starts at `HEADER_BYTES + offset`.
        // - For the whole chunk, the range is the whole needle from byte 0, and the header is dropped from the response. Recent
        //   SeaweedFS versions would read the needle twice if the range left the header out (trap 25).
        // `header_bytes` is the number of header bytes in the range.
        let header_bytes = if length > 0 && length == address.length as usize { HEADER_BYTES } else { 0 };
        let first = offset + (HEADER_BYTES - header_bytes) as u64;
        let length = length + header_bytes;
        if length > 0 {
            let range = format!("bytes={first}-{}", first + length as u64 - 1);
            let Ok(range) = HeaderValue::from_str(&range) else { return ReadOutcome::Offline(range) };
            request.headers.insert(header::RANGE, range);
        }
        request.response_bytes_max = request.response_bytes_max.max(length);
        let Ok(permit) = self.permit().await else { return ReadOutcome::Offline("the zone is closed".to_owned()) };
        let response = self.send_read(server, request, length).await;
        drop(permit);
        let response = match response {
            Ok(response) => response,
            Err(HttpError::Unreachable(why)) => return ReadOutcome::Offline(why),
            // Recent versions report a bad checksum by closing the connection (trap 16).
            Err(HttpError::Aborted(why)) => return ReadOutcome::Failed(why),
        };
        self.versions.record(&server.http, response.header(header::SERVER));
        let whole = address.length as usize + HEADER_BYTES;
        match response.status {
            StatusCode::PARTIAL_CONTENT if length > 0 => {
                let range = format!("bytes {first}-{}/{whole}", first + length as u64 - 1);
                let read: usize = response.pieces.iter().map(Bytes::len).sum();
                if response.header(header::CONTENT_RANGE) == Some(range.as_str()) && read == length && plain(&response) {
                    return ReadOutcome::Bytes(skip(response.pieces, header_bytes));
                }
                ReadOutcome::Corrupt(format!("{}: {} has the wrong length", server.http, address.fid))
            }
            StatusCode::OK if length == 0 => {
                let length = response.header(header::CONTENT_LENGTH).and_then(|length| length.parse().ok());
                if length == Some(whole) && plain(&response) {
                    return ReadOutcome::Bytes(Vec::new());
                }
                ReadOutcome::Corrupt(format!("{}: {} has the wrong length", server.http, address.fid))
            }
            // A redirect means that this server does not hold the volume.
            StatusCode::NOT_FOUND | StatusCode::MOVED_PERMANENTLY => ReadOutcome::Nothing,
            StatusCode::RANGE_NOT_SATISFIABLE => ReadOutcome::Corrupt(format!("{}: {} is truncated", server.http, address.fid)),
            StatusCode::INTERNAL_SERVER_ERROR => {
                ReadOutcome::Failed(format!("{}: {}: {}", server.http, address.fid, response.error()))
            }
            StatusCode::UNAUTHORIZED => {
                ReadOutcome::Offline(format!("{} rejects the gateway's token: {}", server.http, response.error()))
            }
            other => ReadOutcome::Offline(format!("{}: {other}: {}", server.http, response.error())),
        }
    }
}

/// Removes the first `count` bytes.
fn skip(mut pieces: Vec<Bytes>, mut count: usize) -> Vec<Bytes> {
    pieces.retain_mut(|piece| {
        let skipped = count.min(piece.len());
        piece.advance(skipped);
        count -= skipped;
        !piece.is_empty()
    });
    pieces
}

/// Whether the body is unencoded.
fn plain(response: &HttpResponse) -> bool {
    !response.headers.contains_key(header::CONTENT_ENCODING)
}

/// Chooses the failure to report. Corruption outranks an unavailable server, which outranks `NotFound`.
fn worse(known: ZoneError, new: ZoneError) -> ZoneError {
    if matches!(known, ZoneError::Corrupt(_)) { known } else { new }
}
