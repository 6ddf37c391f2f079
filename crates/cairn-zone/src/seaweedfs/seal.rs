//! Writes and checks seals. Every check distinguishes a missing needle from an unknown state.

use bytes::Bytes;
use cairn_types::{SessionId, crc};
use http::{Method, StatusCode, header};

use super::core::Core;
use super::format::{Fid, HEADER_BYTES, SealHeader, first_key, seal_key};
use super::http_client::{HttpError, Pieces};
use super::masters::{Server, Volume};
use super::record::{Mark, Seal, VolumeRecord};
use super::wire::ReadVolumeFileStatusRequest;
use crate::ZoneError;

/// A data file starts with an 8-byte superblock. SeaweedFS reports a shorter length for a volume that is not loaded, after a
/// vacuum failed in its last step or when the disk cannot report file sizes.
const LOADED_BYTES_MIN: u64 = 8;

/// Whether a server holds an expected needle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Checked {
    There,
    /// The server has the volume open, in the right collection, and lacks the needle.
    Gone,
    /// The server has the volume open, and has failed twice to read the needle.
    Unreadable(String),
    /// The state cannot be determined, for this reason.
    Unknown(String),
}

/// Whether a volume's replicas hold a seal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sealed {
    /// All replicas hold it.
    Everywhere,
    /// No replica holds it.
    Nowhere,
    /// All replicas responded and none returned it, but at least one has it in its index.
    Unreadable(String),
    /// Only some hold it, or not all responded. Carries the number that hold it and the reason.
    Partly(usize, String),
}

impl Seal {
    /// The seal's file ID.
    #[must_use]
    pub fn fid(&self, volume: u32) -> Fid {
        Fid { volume, key: self.key, cookie: self.cookie }
    }
}

/// The servers' HTTP addresses, sorted.
pub fn names(servers: &[Server]) -> Vec<String> {
    let mut names: Vec<String> = servers.iter().map(|server| server.http.clone()).collect();
    names.sort_unstable();
    names.dedup();
    names
}

impl Core {
    fn seal_header(&self, volume: u32, seal: &Seal) -> Bytes {
        let Seal { number, nonce, .. } = *seal;
        SealHeader { store: self.store, zone: self.zone, incarnation: self.incarnation, volume, number, nonce }.encode()
    }

    /// Writes a seal and returns once it is durable in all replicas. A failure may leave an unrecorded needle.
    pub async fn put_seal(&self, volume: u32, servers: &[Server]) -> Result<Seal, ZoneError> {
        let Some(server) = servers.first() else {
            return Err(ZoneError::Offline(format!("volume {volume} has no server")));
        };
        let random = &self.environment.random;
        let high = random.next_u64();
        let low = random.next_u64();
        let seal = Seal {
            key: seal_key(random.next_u64()),
            cookie: (random.next_u64() as u32).max(1),
            number: self.record_cache.seen().next_seal_number(),
            nonce: (u128::from(high) << 64 | u128::from(low)).to_be_bytes(),
        };
        let data = self.seal_header(volume, &seal);
        let response = self.send(server, self.needle_write(server, seal.fid(volume), "", Pieces::new([data.clone()]))).await?;
        let stored = response.header(header::ETAG).map(|tag| tag.trim_matches('"').to_owned());
        if response.status != StatusCode::CREATED || stored != Some(format!("{:08x}", crc::of(&data))) {
            return Err(ZoneError::Offline(format!(
                "{}: cannot write a seal to volume {volume}: {}",
                server.http,
                response.error()
            )));
        }
        self.sync(volume, servers).await?;
        Ok(seal)
    }

    /// Checks for a seal on `servers`, which must be all of the volume's replicas.
    pub async fn sealed(&self, volume: u32, servers: &[Server], seal: &Seal) -> Sealed {
        let checks = futures::future::join_all(servers.iter().map(|server| self.check_seal(volume, server, seal))).await;
        let holders = checks.iter().filter(|check| **check == Checked::There).count();
        if holders == servers.len() && holders > 0 {
            return Sealed::Everywhere;
        }
        let unknown = checks.iter().find_map(|check| match check {
            Checked::Unknown(why) => Some(why.clone()),
            _ => None,
        });
        let unreadable = checks.into_iter().find_map(|check| if let Checked::Unreadable(why) = check { Some(why) } else { None });
        if let Some(why) = unknown {
            return Sealed::Partly(holders, why);
        }
        if let Some(why) = unreadable {
            return if holders == 0 { Sealed::Unreadable(why) } else { Sealed::Partly(holders, why) };
        }
        if holders == 0 && !servers.is_empty() {
            return Sealed::Nowhere;
        }
        Sealed::Partly(holders, format!("{holders} of {} replicas of volume {volume} are up to date", servers.len()))
    }

    /// Whether a listed volume is the recorded one: some replica holds its first seal. It may still be erasure-coded or have lost
    /// data.
    pub async fn has_first_seal(&self, volume: u32, known: &VolumeRecord, found: &Volume) -> bool {
        let mut servers = found.servers.clone();
        if servers.is_empty() && found.erasure_coded {
            let located = self.volumes.look_up(volume).await;
            servers = located.map_or_default(|servers| servers.to_vec());
        }
        match self.sealed(volume, &servers, &known.first_seal).await {
            Sealed::Everywhere => true,
            Sealed::Partly(holders, _) => holders > 0,
            Sealed::Nowhere | Sealed::Unreadable(_) => false,
        }
    }

    async fn check_seal(&self, volume: u32, server: &Server, seal: &Seal) -> Checked {
        let expected = self.seal_header(volume, seal);
        self.check(volume, server, seal.fid(volume), Some(expected)).await
    }

    /// Checks that a needle exists. With `expected`, its bytes must match. Without, any content counts, even a deleted needle.
    pub async fn check(&self, volume: u32, server: &Server, fid: Fid, expected: Option<Bytes>) -> Checked {
        let (method, query) = if expected.is_some() { (Method::GET, "") } else { (Method::HEAD, "?readDeleted=true") };
        let read = async || match self.send(server, self.needle_read(method.clone(), server, fid, query)).await {
            Ok(response) => match response.status {
                StatusCode::OK if expected.as_ref().is_none_or(|expected| response.body() == *expected) => Checked::There,
                StatusCode::OK => Checked::Unreadable(format!("{}: {fid} has unexpected content", server.http)),
                StatusCode::NOT_FOUND => Checked::Gone,
                StatusCode::INTERNAL_SERVER_ERROR => Checked::Unreadable(format!("{}: {fid}: {}", server.http, response.error())),
                _ => Checked::Unknown(format!("{}: {fid}: {}", server.http, response.error())),
            },
            // Recent versions report a bad checksum by closing the connection (trap 16).
            Err(HttpError::Aborted(why)) => Checked::Unreadable(why),
            Err(HttpError::Unreachable(why)) => Checked::Unknown(why),
        };
        let first = read().await;
        if matches!(first, Checked::There | Checked::Unknown(_)) {
            return first;
        }
        // The read also fails if the whole volume is missing or not loaded. Rule that out, and then read again.
        if let Err(error) = self.mark(volume, server).await {
            return Checked::Unknown(error.to_string());
        }
        match (first, read().await) {
            (Checked::Gone, Checked::Unreadable(why)) | (Checked::Unreadable(why), Checked::Gone) => Checked::Unknown(why),
            (_, second) => second,
        }
    }

    /// The write position of a server's replica. Fails if the server has not loaded this volume in this collection.
    pub async fn mark(&self, volume: u32, server: &Server) -> Result<Mark, ZoneError> {
        let status = self.call(server, &ReadVolumeFileStatusRequest { volume_id: volume }).await;
        let status = status.map_err(|error| ZoneError::Offline(format!("{}: volume {volume}: {error}", server.http)))?;
        if status.collection != self.collection {
            return Err(ZoneError::Offline(format!(
                "{}: volume {volume} belongs to the collection {:?}",
                server.http, status.collection
            )));
        }
        if status.dat_file_size < LOADED_BYTES_MIN {
            return Err(ZoneError::Offline(format!("{}: volume {volume} is not loaded", server.http)));
        }
        Ok(Mark { revision: status.compaction_revision, bytes: status.dat_file_size })
    }

    /// The write positions of these replicas.
    pub async fn marks(&self, volume: u32, servers: &[Server]) -> Result<Vec<Mark>, ZoneError> {
        let mut marks = Vec::new();
        for server in servers {
            marks.push(self.mark(volume, server).await?);
        }
        Ok(marks)
    }

    /// Verifies that a server holds the recorded volume and can read it, so that its "not found" can be trusted.
    pub async fn holds(&self, server: &Server, volume: u32) -> Result<(), String> {
        if self.volumes.is_erasure_coded(volume) {
            return Err(format!("volume {volume} is erasure-coded (ec.encode), so a missing chunk cannot be confirmed"));
        }
        self.mark(volume, server).await.map_err(|error| error.to_string())?;
        let known = self.known(volume).await.map_err(|error| error.to_string())?;
        match self.check_seal(volume, server, &known.first_seal).await {
            Checked::There => Ok(()),
            Checked::Gone => Err(format!("{}: volume {volume} is not the recorded volume", server.http)),
            // If the first seal is unreadable, the latest seal identifies the volume just as well.
            Checked::Unreadable(_) if self.check_seal(volume, server, &known.seal).await == Checked::There => Ok(()),
            Checked::Unreadable(why) | Checked::Unknown(why) => Err(why),
        }
    }

    /// The record of a locator's volume. Reloads if needed, since another gateway may have adopted the volume after the last
    /// probe.
    async fn known(&self, volume: u32) -> Result<VolumeRecord, ZoneError> {
        if let Some(known) = self.record_cache.seen().record.volumes.get(&volume) {
            return Ok(known.clone());
        }
        let recorded = self.record_cache.load().await?;
        let known = recorded.record.volumes.get(&volume).cloned();
        known.ok_or_else(|| ZoneError::Offline(format!("volume {volume} is not in the cluster record")))
    }

    /// All seals in a volume, found through its index.
    pub async fn seals_in(&self, volume: u32) -> Result<Vec<Seal>, ZoneError> {
        // The keys of seals start at 1, and are below the keys of all chunks.
        let lowest_chunk_key = first_key(SessionId(0));
        let window = self.window(volume, 1).await?;
        let mut seals = Vec::new();
        for needle in window.needles.iter().take_while(|needle| needle.key < lowest_chunk_key) {
            let Ok(Some((needle_header, data))) = self.read_start(&window, *needle).await else { continue };
            let Some(header) = data.get(..HEADER_BYTES).and_then(SealHeader::decode) else { continue };
            let is_own = (header.store, header.zone, header.incarnation) == (self.store, self.zone, self.incarnation);
            if is_own && header.volume == volume {
                let SealHeader { number, nonce, .. } = header;
                seals.push(Seal { key: needle_header.key, cookie: needle_header.cookie, number, nonce });
            }
        }
        Ok(seals)
    }
}
