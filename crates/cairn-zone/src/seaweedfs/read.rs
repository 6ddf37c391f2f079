//! Reads a range of a chunk.

use bytes::{Buf as _, Bytes};
use cairn_types::ChunkId;
use http::{HeaderValue, Method, StatusCode, header};

use super::core::{Core, Purpose};
use super::format::{HEAD_BYTES, Place};
use super::http_client::{HttpError, HttpRequest, HttpResponse, OTHER_BYTES_MAX, Pieces};
use super::masters::Server;
use crate::ZoneError;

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
    pub async fn read(&self, place: Place, id: ChunkId, offset: u64, length: usize) -> Result<Vec<Bytes>, ZoneError> {
        if place.incarnation != self.incarnation {
            return Err(ZoneError::NotFound);
        }
        if place.id != id {
            return Err(ZoneError::Mismatch(format!("found {:?}, expected {id:?}", place.id)));
        }
        if offset.checked_add(length as u64).is_none_or(|end| end > u64::from(place.length)) {
            return Err(ZoneError::Refused(format!(
                "{length} bytes at offset {offset} exceed the chunk's length of {}",
                place.length
            )));
        }
        let volume = place.fid.volume;
        if self.volumes.is_declared_lost(volume) {
            return Err(ZoneError::NotFound);
        }
        let mut asked = Vec::new();
        let read = self.read_anywhere(place, offset, length, &mut asked).await;
        read.map_err(|error| self.place_or_zone(error, &asked))
    }

    async fn read_anywhere(
        &self,
        place: Place,
        offset: u64,
        length: usize,
        asked: &mut Vec<Server>,
    ) -> Result<Vec<Bytes>, ZoneError> {
        let volume = place.fid.volume;
        let mut failed = ZoneError::NotFound;
        for turn in 0..2 {
            // Try the cached location first, then a fresh lookup.
            let servers = if turn == 0 { self.volumes.locate(volume).await? } else { self.volumes.look_up(volume).await? };
            asked.extend(servers.iter().cloned());
            for server in servers.iter() {
                match self.read_verified(server, place, offset, length).await {
                    ReadOutcome::Bytes(bytes) => return Ok(bytes),
                    ReadOutcome::Corrupt(why) => failed = ZoneError::Corrupt(why),
                    ReadOutcome::Failed(why) | ReadOutcome::Offline(why) => failed = worse(failed, ZoneError::Offline(why)),
                    ReadOutcome::Nothing => {}
                }
            }
            if matches!(failed, ZoneError::NotFound) {
                // An offline replica may still have the chunk.
                let copies = self.volumes.copies(volume).await?;
                if servers.len() >= copies {
                    break;
                }
                failed = ZoneError::Offline(format!("only {} of {copies} replicas of volume {volume} are online", servers.len()));
            }
            if matches!(failed, ZoneError::Corrupt(_)) {
                break;
            }
            if turn == 0 {
                failed = ZoneError::NotFound;
            }
        }
        Err(failed)
    }

    /// Reads from one server. A missing or corrupt chunk is accepted as such only if the server reports it twice and, in between,
    /// proves that it holds the recorded volume and can read it.
    async fn read_verified(&self, server: &Server, place: Place, offset: u64, length: usize) -> ReadOutcome {
        let first = self.read_from(server, place, offset, length).await;
        if !matches!(first, ReadOutcome::Nothing | ReadOutcome::Failed(_)) {
            return first;
        }
        if let Err(why) = self.holds(server, place.fid.volume).await {
            return ReadOutcome::Offline(why);
        }
        match (first, self.read_from(server, place, offset, length).await) {
            (ReadOutcome::Nothing, ReadOutcome::Nothing) => ReadOutcome::Nothing,
            (ReadOutcome::Failed(why), ReadOutcome::Failed(_)) => ReadOutcome::Corrupt(why),
            (_, ReadOutcome::Nothing | ReadOutcome::Failed(_)) => {
                ReadOutcome::Offline(format!("{}: inconsistent responses for {}", server.http, place.fid))
            }
            (_, second) => second,
        }
    }

    async fn read_from(&self, server: &Server, place: Place, offset: u64, length: usize) -> ReadOutcome {
        let mut headers = self.authorization(Purpose::Read, place.fid);
        // SeaweedFS does not support empty ranges, so an empty read only checks that the chunk exists.
        let method = if length == 0 { Method::HEAD } else { Method::GET };
        // Recent versions read a needle twice for a partial range (trap 25), so a whole chunk is requested with its header.
        let header_bytes = if length > 0 && length == place.length as usize { HEAD_BYTES } else { 0 };
        let (first, length) = (offset + (HEAD_BYTES - header_bytes) as u64, length + header_bytes);
        if length > 0 {
            let range = format!("bytes={first}-{}", first + length as u64 - 1);
            let Ok(range) = HeaderValue::from_str(&range) else { return ReadOutcome::Offline(range) };
            headers.insert(header::RANGE, range);
        }
        let asked = HttpRequest {
            method,
            server: server.http.clone(),
            path: format!("/{}", place.fid),
            headers,
            body: Pieces::default(),
            response_bytes_max: length.max(OTHER_BYTES_MAX),
        };
        let Ok(permit) = self.permit().await else { return ReadOutcome::Offline("the zone is closed".to_owned()) };
        let response = self.http.ask(asked).await;
        drop(permit);
        let response = match response {
            Ok(response) => response,
            Err(error) => {
                self.record_failure(server);
                return match error {
                    HttpError::Unreachable(why) => ReadOutcome::Offline(why),
                    // Recent versions report a bad checksum by closing the connection (trap 16).
                    HttpError::Aborted(why) => ReadOutcome::Failed(why),
                };
            }
        };
        self.record_response(server);
        self.versions.record(&server.http, response.header(header::SERVER));
        let whole = place.length as usize + HEAD_BYTES;
        match response.status {
            StatusCode::PARTIAL_CONTENT if length > 0 => {
                let range = format!("bytes {first}-{}/{whole}", first + length as u64 - 1);
                let read: usize = response.pieces.iter().map(Bytes::len).sum();
                if response.header(header::CONTENT_RANGE) == Some(range.as_str()) && read == length && plain(&response) {
                    return ReadOutcome::Bytes(skip(response.pieces, header_bytes));
                }
                ReadOutcome::Corrupt(format!("{}: {} has the wrong length", server.http, place.fid))
            }
            StatusCode::OK if length == 0 => {
                let length = response.header(header::CONTENT_LENGTH).and_then(|length| length.parse().ok());
                if length == Some(whole) && plain(&response) {
                    return ReadOutcome::Bytes(Vec::new());
                }
                ReadOutcome::Corrupt(format!("{}: {} has the wrong length", server.http, place.fid))
            }
            // A redirect means that this server does not hold the volume.
            StatusCode::NOT_FOUND | StatusCode::MOVED_PERMANENTLY => ReadOutcome::Nothing,
            StatusCode::RANGE_NOT_SATISFIABLE => ReadOutcome::Corrupt(format!("{}: {} is truncated", server.http, place.fid)),
            StatusCode::INTERNAL_SERVER_ERROR => {
                ReadOutcome::Failed(format!("{}: {}: {}", server.http, place.fid, response.error()))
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
