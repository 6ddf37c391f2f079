//! The job that makes lost chunks readable again (B13). It looks for *candidates*, which are copies with a lost chunk's ID. It
//! *adopts* a candidate as the chunk's data only after proving that the candidate has the right bytes.
//!
//! A unique ID proves a copy by itself (S8). A copy with an older ID, which may not be unique, needs the [`Proof`] of its object
//! or part. The job then adopts only the chunks that lie wholly within the proved body.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::notes::{Note, RECOVERY};
use cairn_catalog::{FoundExtents, InlineBody};
use cairn_jobs::{Context, Counter, Job, JobError, Registration, Round};
use cairn_mutation::{Rule, holds};
use cairn_replica::checkpoint::Checkpoint;
use cairn_replica::recovery::{Candidate, CandidatesSignature, Selection};
use cairn_types::{ChunkId, ETag};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_128;

use super::{Cursor, Figures, Losses, Piece, Proof, Stage, StoredBody, UnreadableVersion, by_id, pieces, unavailable};
use crate::api::{Digests, StoreResult};
use crate::core::Core;
use crate::encryption::{DataKey, EncryptionMode, Salt, record_of};
use crate::store::Store;

/// Chunks that are readable again.
const CHUNKS_ADOPTED: Counter = Counter("chunks_adopted");
/// Objects or parts that no candidates could make readable.
const BODIES_UNPROVED: Counter = Counter("bodies_unproved");
/// Pages of versions that were examined.
const PAGES_EXAMINED: Counter = Counter("version_pages_examined");
const INTERVAL: Duration = Duration::from_secs(1);
/// The delay between pages, which leaves catalog capacity for clients.
const PAGE_PAUSE: Duration = Duration::from_millis(10);
/// The pause before a pass is repeated although nothing has changed. It doubles each time.
const RETRY_MIN: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_hours(6);
/// How often a pass saves its position.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
const NOTE: Note<Option<Bookmark>> = RECOVERY.json();

/// Where the first pass after a restart begins. The following passes cover the rows before it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Bookmark {
    stage: Stage,
    after: Option<Vec<u8>>,
}

/// What a pass began with.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Inputs {
    candidates: CandidatesSignature,
    unreadable_chunks: u64,
}

#[derive(Clone, Copy)]
struct LastPass {
    inputs: Inputs,
    /// When the pass is repeated although its inputs are the same.
    retry_at: Instant,
    /// The time from the start of the pass to `retry_at`.
    pause: Duration,
}

struct RunningPass {
    cursor: Cursor,
    losses: Losses,
}

pub(crate) fn job(store: &Arc<Store>) -> Registration {
    let store = Arc::downgrade(store);
    let create = move |context| Recovery {
        context,
        store: store.clone(),
        running: None,
        last: None,
        checkpoint: Checkpoint::new(NOTE, SAVE_INTERVAL),
        has_failed: false,
    };
    Registration::new("recovery", INTERVAL, create).busy_delay(PAGE_PAUSE).progress(CHUNKS_ADOPTED).pausable().cancellable()
}

struct Recovery {
    context: Arc<Context>,
    store: Weak<Store>,
    running: Option<RunningPass>,
    last: Option<LastPass>,
    checkpoint: Checkpoint<Option<Bookmark>>,
    /// Whether the last pass skipped a version because of an error.
    has_failed: bool,
}

impl Job for Recovery {
    fn round(&mut self) -> Round<'_> {
        Box::pin(self.step())
    }
}

impl Recovery {
    async fn step(&mut self) -> Result<bool, JobError> {
        let Some(store) = self.store.upgrade() else { return Ok(false) };
        if self.running.is_none() {
            self.start_if_due(&store).await?;
        }
        let Some(RunningPass { cursor, losses }) = &self.running else { return Ok(false) };
        let (versions, next) = store.unreadable_versions(cursor.clone(), losses).await?;
        for version in &versions {
            // One version must not keep the others from being recovered.
            if let Err(error) = self.recover(&store, version, losses).await {
                self.has_failed = true;
                self.context.record_error(format_args!("cannot recover a version in bucket {}: {error}", version.bucket.0));
            }
        }
        self.context.advance(PAGES_EXAMINED, 1);
        let bookmark = next.clone().map(|Cursor { stage, after }| Bookmark { stage, after: after.map(Vec::from) });
        match (&mut self.running, next) {
            (Some(running), Some(next)) => running.cursor = next,
            _ => self.running = None,
        }
        if self.running.is_none() || self.checkpoint.is_due() {
            let replace_if_changed = move |stored: Option<Option<Bookmark>>| {
                let is_unchanged = stored.flatten() == bookmark;
                if is_unchanged { None } else { Some(bookmark.clone()) }
            };
            self.checkpoint.update(store.core.notes(), replace_if_changed).await?;
        }
        Ok(self.running.is_some())
    }

    /// Starts a pass if one is due. The first pass of this gateway continues at the saved position.
    async fn start_if_due(&mut self, store: &Store) -> Result<(), JobError> {
        let is_first_pass = self.last.is_none();
        if !self.schedule_pass(store).await {
            return Ok(());
        }
        let mut cursor = Cursor::default();
        if is_first_pass && let Some(bookmark) = self.checkpoint.load(store.core.notes()).await?.value.flatten() {
            cursor = Cursor { stage: bookmark.stage, after: bookmark.after.map(Bytes::from) };
        }
        self.running = Some(RunningPass { cursor, losses: store.replicator().losses().await? });
        self.checkpoint.restart_interval();
        self.has_failed = false;
        Ok(())
    }

    /// Returns whether a pass is due, and if so sets the time of the next. A pass needs both candidates and unreadable chunks. It
    /// is due when these [`Inputs`] have changed or the pause has ended. If all losses are accepted and the last pass had no
    /// error, the repetitions end when the pause has reached [`RETRY_MAX`].
    async fn schedule_pass(&mut self, store: &Store) -> bool {
        let Some(candidates) = store.replicator().candidates_signature() else { return false };
        let verdict = store.replicator().verdict().await;
        let Figures { unreadable, accepted, .. } = verdict.figures.unwrap_or_default();
        let inputs = Inputs { candidates, unreadable_chunks: (unreadable.chunks + accepted.chunks).max(verdict.known_lost) };
        if inputs.unreadable_chunks == 0 {
            return false;
        }
        let is_settled = verdict.unreadable_chunks() == 0 && !self.has_failed;
        let pause = match self.last.filter(|last| last.inputs == inputs) {
            Some(last) if Instant::now() < last.retry_at => return false,
            Some(last) if is_settled && last.pause == RETRY_MAX => return false,
            Some(last) => (last.pause * 2).min(RETRY_MAX),
            None => RETRY_MIN,
        };
        self.last = Some(LastPass { inputs, retry_at: Instant::now() + pause, pause });
        true
    }

    async fn recover(&self, store: &Store, version: &UnreadableVersion, losses: &Losses) -> StoreResult<()> {
        let mut unproved = Vec::new();
        for body in &version.bodies {
            let (adopted, rest) = adopt_unique(&store.core, body, losses).await?;
            self.context.advance(CHUNKS_ADOPTED, adopted);
            if !rest.is_empty() {
                unproved.push((body, rest));
            }
        }
        if unproved.is_empty() {
            return Ok(());
        }
        let key = match record_of(&version.metadata)? {
            None => None,
            // The next read with the customer's key recovers it.
            Some(record) if record.mode == EncryptionMode::Customer => return Ok(()),
            Some(record) => Some(store.storage().data_key(record).await?),
        };
        for (body, candidates) in unproved {
            match adopt_proved(&store.core, body, key.as_ref(), &candidates).await? {
                Some(adopted) => self.context.advance(CHUNKS_ADOPTED, adopted),
                None => self.context.advance(BODIES_UNPROVED, 1),
            }
        }
        Ok(())
    }
}

/// Recovers a body that is about to be read with a customer's key, which the job does not have.
pub(crate) async fn recover_with_key(core: &Core, found: &FoundExtents, name: (u32, Salt), key: &DataKey) -> StoreResult<()> {
    if core.replicator.candidates_signature().is_none() {
        return Ok(());
    }
    let losses = core.replicator.losses().await.map_err(unavailable)?;
    let pieces = pieces(&found.extents, &by_id(found.blobs.clone()));
    // The digests are placeholders. With a key, the proof authenticates the frames and ignores the digests.
    let body = StoredBody { digests: Digests { etag: ETag::of_bytes([0; 16]), checksum: None }, name, pieces };
    let (_, candidates) = adopt_unique(core, &body, &losses).await?;
    adopt_proved(core, &body, Some(key), &candidates).await.map(drop)
}

/// Adopts the candidates of the unreadable chunks that have unique IDs. Returns the number of chunks that are readable again,
/// and the candidates of the other unreadable chunks.
async fn adopt_unique(core: &Core, body: &StoredBody, losses: &Losses) -> StoreResult<(u64, Candidates)> {
    let replicator = &core.replicator;
    let mut adopted = 0;
    let mut rest = Candidates::new();
    for piece in &body.pieces {
        let Piece::Chunk(blob, chunk, _) = piece else { continue };
        if !replicator.condition(blob, *chunk, losses).is_unreadable() {
            continue;
        }
        let found = replicator.candidates(blob.chunk_id(*chunk)).await;
        if blob.id.is_unique()
            && !found.is_empty()
            && let Some(data) = replicator.read_candidates(blob, *chunk, &found, &Selection::default()).await
        {
            adopted += u64::from(replicator.adopt(blob, *chunk, &found, data).await.map_err(unavailable)?);
        } else {
            rest.insert(blob.chunk_id(*chunk), found);
        }
    }
    Ok((adopted, rest))
}

/// Returns the number of chunks that are readable again, or `None` if no candidates give the body's data.
async fn adopt_proved(
    core: &Core,
    body: &StoredBody,
    key: Option<&DataKey>,
    candidates: &Candidates,
) -> StoreResult<Option<u64>> {
    let replicator = &core.replicator;
    for selection in Selection::all(candidates.values().flatten()) {
        let Some(proof) = Proof::new(&body.digests, Some(body.name), key)? else { break };
        let Some(proved) = prove(core, body, candidates, &selection, proof).await else { continue };
        let mut adopted = 0;
        for piece in &body.pieces {
            let Piece::Chunk(blob, chunk, _) = piece else { continue };
            let id = blob.chunk_id(*chunk);
            let Some(digest) = proved.get(&id) else { continue };
            let Some(found) = candidates.get(&id) else { continue };
            let data = replicator.read_candidates(blob, *chunk, found, &selection).await;
            if let Some(data) = data.filter(|data| xxh3_128(&data.concat()) == *digest) {
                adopted += u64::from(replicator.adopt(blob, *chunk, found, data).await.map_err(unavailable)?);
            }
        }
        return Ok(Some(adopted));
    }
    Ok(None)
}

/// Reads a body with the selected candidates. If that gives the version's data, returns the digest of each chunk that came from
/// a candidate and lies wholly within the body.
async fn prove(
    core: &Core,
    body: &StoredBody,
    candidates: &Candidates,
    selection: &Selection,
    mut proof: Proof,
) -> Option<BTreeMap<ChunkId, u128>> {
    let replicator = &core.replicator;
    let mut digests = BTreeMap::new();
    for piece in &body.pieces {
        let data = match piece {
            Piece::Inline(id) => match core.query(|catalog| catalog.inline_body(*id)).await {
                Ok(InlineBody::Intact(bytes)) => bytes,
                _ => return None,
            },
            Piece::Chunk(blob, chunk, range) => {
                let id = blob.chunk_id(*chunk);
                let found = candidates.get(&blob.chunk_id(*chunk));
                let data = match found {
                    Some(found) => replicator.read_candidates(blob, *chunk, found, selection).await,
                    None => replicator.read_recorded(blob, *chunk).await,
                };
                let data = Bytes::from(data?.concat());
                if found.is_some() && *range == (0..data.len()) {
                    digests.insert(id, xxh3_128(&data));
                }
                data.slice(range.clone())
            }
        };
        if !proof.add(&data) && holds(Rule::B13) {
            return None;
        }
    }
    if proof.finish().is_none() && holds(Rule::B13) {
        return None;
    }
    Some(digests)
}

type Candidates = BTreeMap<ChunkId, Vec<Candidate>>;

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn the_note_is_stable() {
        for text in [r#"{"stage":"Noncurrent","after":[1]}"#, r#"{"stage":"Uploads","after":null}"#, "null"] {
            cairn_testkit::notes::assert_stable(|| super::NOTE, "recovery-1", text).await;
        }
    }
}
