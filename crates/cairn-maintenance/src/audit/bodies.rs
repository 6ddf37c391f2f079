//! Compares one body, which is a whole object or a part, with the digests that it was stored with (B13).
//!
//! It reads one copy of each chunk, because the audit has already compared the copies with each other. A body is *proved* if its
//! bytes match its digests or pass authentication. If the copies differ or the proof fails, it tries each *variant*, which is one
//! of the contents that a chunk's copies give. It then replaces the copies that differ from the proved variant.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog::FoundExtents;
use cairn_jobs::JobError;
use cairn_replica::audit::{Audit, ChunkData, Variant};
use cairn_replica::catalog_port::Blob;
use cairn_store::api::Digests;
use cairn_store::encryption::{DataKey, Salt};
use cairn_store::losses::{Evidence, Proof};
use cairn_types::records::{BlobRecord, Extent};
use cairn_types::{BlobId, Checksum, ChecksumAlgorithm, ChunkId, ETag, ZoneIndex};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

/// The most combinations of variants that are tried for one body. One erasure-coded chunk has up to 126 variants.
const CHOICES_MAX: usize = 128;
/// The most shared bodies whose findings a gateway remembers.
const SHARED_MAX: usize = 16_384;
/// The most extents of such a body.
const SHARED_EXTENTS_MAX: usize = 4;
/// The bytes that are hashed before other tasks get a turn.
const HASH_STEP: usize = 1 << 20;

/// What the audit has found for a body. The order matters: a version's finding is the greatest of its bodies' findings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Finding {
    Right,
    /// It was written after the start of the audit.
    TooNew,
    NoDigest,
    /// It does not match its digests, but an import may have taken those from a source that computes them differently.
    ForeignDigests,
    CustomerKey,
    KeyUnavailable,
    Unreadable,
    /// Its copies differ, and nothing shows which are right.
    Undecided,
    /// Its copies differ, and the wrong ones could not be replaced.
    NotReplaced,
    Unreachable,
    Lost,
    Wrong,
    /// It was deleted meanwhile, or the check of the records has reported it.
    Skipped,
}

/// A whole object or a part.
pub(super) struct Body<'a> {
    pub found: &'a FoundExtents,
    /// The records of its blobs, and perhaps of others.
    pub blobs: &'a [(BlobId, BlobRecord)],
    pub digests: Digests,
    /// The number and the salt of a part.
    pub part: Option<(u32, Salt)>,
    /// Its data key if it is encrypted. The error says why the audit has none.
    pub key: Result<Option<&'a DataKey>, Finding>,
    /// Whether its ETag is known to be an MD5, if it has the form of one.
    pub has_md5: bool,
    /// Whether other versions have its manifest.
    pub has_shared_manifest: bool,
}

pub(super) enum Piece {
    Inline(Bytes),
    /// A range of one chunk.
    Chunk(Arc<Blob>, u32, Range<usize>),
}

impl Body<'_> {
    fn records(&self) -> impl Iterator<Item = &(BlobId, BlobRecord)> {
        let is_used = |id| self.found.extents.iter().any(|extent| matches!(extent, Extent::Blob { id: own, .. } if *own == id));
        self.blobs.iter().filter(move |(id, _)| is_used(*id))
    }

    /// Cuts its extents at the ends of chunks.
    pub fn pieces(&self) -> Vec<Piece> {
        let blobs: BTreeMap<BlobId, Arc<Blob>> = self.records().map(|found| (found.0, Blob::new(found.clone()))).collect();
        let mut inline = self.found.inline.iter().cloned();
        let mut pieces = Vec::new();
        for extent in &self.found.extents {
            match *extent {
                Extent::Inline { .. } => pieces.extend(inline.next().map(Piece::Inline)),
                Extent::Blob { id, offset, length } => {
                    let Some(blob) = blobs.get(&id) else { continue };
                    let chunks = blob.content.chunks_within(offset, length);
                    pieces.extend(chunks.map(|(chunk, range)| Piece::Chunk(Arc::clone(blob), chunk, range)));
                }
            }
        }
        pieces
    }

    fn has_shared_blob(&self) -> bool {
        self.records().any(|(_, record)| record.references > 1)
    }

    /// Whether a failed proof shows that the bytes are wrong. Every write by a client stores a checksum.
    fn is_decisive(&self) -> bool {
        let Digests { etag, checksum } = self.digests;
        let is_single = etag.part_count == 0;
        // Some sources of imports omit the number of parts from a composite checksum. CRC64NVME is never composite.
        let covers_bytes =
            |sum: Checksum| sum.part_count() == 0 && (is_single || sum.algorithm() == ChecksumAlgorithm::Crc64Nvme);
        matches!(self.key, Ok(Some(_))) || (is_single && self.has_md5) || checksum.is_some_and(covers_bytes)
    }

    /// Whether this evidence is older than any wrong copy, and so shows which copies are right. A checksum or a part's ETag may
    /// be newer: an S3 copy by reference computes those from the data that it reads, which may come from a wrong copy. The source
    /// of that S3 copy may have been deleted since.
    fn may_replace_copies(&self, evidence: Evidence) -> bool {
        evidence == Evidence::Authentication || (evidence == Evidence::ETag && self.part.is_none())
    }

    /// What the bodies of its copies by reference have in common. `None` if it has no such copies, or cannot be remembered.
    fn identity(&self) -> Option<Identity> {
        if !(self.has_shared_manifest || self.has_shared_blob()) || self.found.extents.len() > SHARED_EXTENTS_MAX {
            return None;
        }
        let range_of = |extent: &Extent| match *extent {
            Extent::Inline { .. } => None,
            Extent::Blob { id, offset, length } => Some(BlobRange { id, offset, length }),
        };
        Some(Identity {
            extents: self.found.extents.iter().map(range_of).collect::<Option<_>>()?,
            etag: self.digests.etag,
            checksum: self.digests.checksum.map(|checksum| checksum.value().to_vec()),
            is_part: self.part.is_some(),
            has_md5: self.has_md5,
        })
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Identity {
    extents: Vec<BlobRange>,
    etag: ETag,
    checksum: Option<Vec<u8>>,
    is_part: bool,
    has_md5: bool,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct BlobRange {
    id: BlobId,
    offset: u64,
    length: u64,
}

/// The findings of bodies that several versions share, so that a gateway reads each of them once.
#[derive(Default)]
pub(super) struct SharedBodies(Mutex<BTreeMap<Identity, Arc<OnceCell<Finding>>>>);

impl SharedBodies {
    fn cell(&self, identity: Identity) -> Arc<OnceCell<Finding>> {
        let mut cells = self.0.lock();
        if cells.len() >= SHARED_MAX && !cells.contains_key(&identity) {
            cells.pop_first();
        }
        Arc::clone(cells.entry(identity).or_default())
    }
}

/// The chunks of a body whose copies differ, each with its variants.
type Differing = BTreeMap<ChunkId, Vec<Variant>>;
/// The variant to read for each of them.
type Choice<'a> = BTreeMap<ChunkId, &'a Variant>;

/// The choices that are worth trying: the most frequent variants, then those of each zone, then every combination.
fn choices(differing: &Differing) -> Vec<Choice<'_>> {
    // A candidate has the index of one variant for each chunk.
    let mut candidates = vec![vec![0; differing.len()]];
    for zone in ZoneIndex::ALL {
        let index_for_zone = |variants: &Vec<Variant>| variants.iter().position(|variant| variant.suits(zone)).unwrap_or(0);
        candidates.push(differing.values().map(index_for_zone).collect());
    }
    candidates.extend((1..CHOICES_MAX).map(|number| combination(differing, number)));
    let mut seen = BTreeSet::new();
    candidates.retain(|indices| seen.insert(indices.clone()));
    let choice = |indices: Vec<usize>| differing.iter().zip(indices).map(|((id, variants), at)| (*id, &variants[at])).collect();
    candidates.into_iter().map(choice).collect()
}

/// The digits of `number`, with one digit for each chunk and that chunk's number of variants as its base.
fn combination(differing: &Differing, mut number: usize) -> Vec<usize> {
    let mut digits = Vec::new();
    for variants in differing.values() {
        digits.push(number % variants.len());
        number /= variants.len();
    }
    digits
}

/// Compares bodies, at the rate limit of an audit.
pub(super) struct Comparer<'a> {
    pub audit: &'a Audit,
    pub shared: &'a SharedBodies,
    /// The wrong copies and shards that it has replaced.
    pub replaced: Mutex<u64>,
}

impl Comparer<'_> {
    /// `is_suspect` says whether the audit has seen that copies of its chunks differ.
    pub async fn check(&self, body: &Body<'_>, is_suspect: bool) -> Result<Finding, JobError> {
        match body.identity() {
            Some(identity) if body.key.is_ok() => {
                let cell = self.shared.cell(identity);
                cell.get_or_try_init(|| self.compare(body, is_suspect)).await.copied()
            }
            _ => self.compare(body, is_suspect).await,
        }
    }

    async fn compare(&self, body: &Body<'_>, is_suspect: bool) -> Result<Finding, JobError> {
        let pieces = body.pieces();
        if !is_suspect {
            match self.prove(body, &pieces, &Choice::new()).await? {
                Ok(_) => return Ok(Finding::Right),
                // A zone that was offline during the check of the copies may have the right bytes.
                Err(Finding::Wrong) => {}
                Err(finding) => return Ok(finding),
            }
        }
        let mut differing = Differing::new();
        let mut is_incomplete = false;
        for piece in &pieces {
            let Piece::Chunk(blob, chunk, _) = piece else { continue };
            let variants = self.audit.variants(blob.chunk_id(*chunk)).await?;
            is_incomplete |= variants.is_incomplete;
            if variants.found.len() > 1 {
                differing.insert(blob.chunk_id(*chunk), variants.found);
            }
        }
        let finding = self.choose(body, &pieces, &differing).await?;
        // `max` keeps a finding that is already worse.
        Ok(if is_incomplete { finding.max(Finding::Unreadable) } else { finding })
    }

    /// Searches for the variants that are right, and replaces the others.
    async fn choose(&self, body: &Body<'_>, pieces: &[Piece], differing: &Differing) -> Result<Finding, JobError> {
        // Even if no copies differ, this reads the body again, because another gateway may just have replaced a wrong one.
        let mut finding = Finding::Wrong;
        let mut has_match = false;
        for choice in choices(differing) {
            match self.prove(body, pieces, &choice).await? {
                Ok(evidence) if choice.is_empty() || body.may_replace_copies(evidence) => {
                    return self.replace_others(&choice).await;
                }
                Ok(_) => has_match = true,
                Err(mismatch @ (Finding::Wrong | Finding::ForeignDigests)) => finding = mismatch,
                Err(other) => {
                    finding = other;
                    break;
                }
            }
        }
        if differing.is_empty() {
            return Ok(finding);
        }
        // Some variants match the digests, but those may have been computed from a wrong copy.
        if finding == Finding::Wrong && has_match {
            return Ok(Finding::Undecided);
        }
        Ok(finding.max(Finding::Undecided))
    }

    async fn replace_others(&self, proved: &Choice<'_>) -> Result<Finding, JobError> {
        let mut finding = Finding::Right;
        for variant in proved.values() {
            match self.audit.replace_differing(variant).await? {
                Some(count) => *self.replaced.lock() += count,
                None => finding = Finding::NotReplaced,
            }
        }
        Ok(finding)
    }

    /// Reads a body once. Returns what confirms its bytes, or why nothing does.
    async fn prove(&self, body: &Body<'_>, pieces: &[Piece], choice: &Choice<'_>) -> Result<Result<Evidence, Finding>, JobError> {
        let key = match body.key {
            Ok(key) => key,
            Err(finding) => return Ok(Err(finding)),
        };
        let Some(mut proof) = Proof::new(&body.digests, body.part, key)? else { return Ok(Err(Finding::NoDigest)) };
        let mismatch = if body.is_decisive() { Finding::Wrong } else { Finding::ForeignDigests };
        for piece in pieces {
            let mut data = match piece {
                Piece::Inline(bytes) => bytes.clone(),
                Piece::Chunk(blob, chunk, range) => {
                    let read = match choice.get(&blob.chunk_id(*chunk)) {
                        Some(variant) => self.audit.read_variant(variant).await,
                        None => self.audit.read_data(blob, *chunk).await?,
                    };
                    match read {
                        ChunkData::Read(data) => Bytes::from(data.concat()).slice(range.clone()),
                        ChunkData::Unreadable => return Ok(Err(Finding::Unreadable)),
                        ChunkData::Deleted => return Ok(Err(Finding::Skipped)),
                    }
                }
            };
            while !data.is_empty() {
                if !proof.add(&data.split_to(data.len().min(HASH_STEP))) {
                    return Ok(Err(mismatch));
                }
                tokio::task::yield_now().await;
            }
        }
        Ok(proof.finish().ok_or(mismatch))
    }
}
