//! Loads and updates a cluster record. In format 2, both cost only what has changed.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use rpds::RedBlackTreeSetSync;
use tokio::time::Instant;

use super::announcements::Announcements;
use super::entries::{self, Entry, Stored};
use super::{ClusterRecord, ClusterRecordStore, EntryChange, FORMAT_ENTRIES, StoredPage};
use crate::ZoneError;
use crate::seaweedfs::Settings;

/// Maximum compare-and-swap attempts for one update.
const ATTEMPTS_MAX: usize = 16;
/// After loading all entries, this process watches this many of the volumes that were announced last.
const WATCHED_AT_FIRST: usize = 1_024;

/// A cluster record with its revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionedRecord {
    /// The revision, or 0 if no record was ever saved.
    pub revision: u64,
    /// The record.
    pub record: ClusterRecord,
    /// The volumes that take no writes: the quarantined ones, and those that are being drained.
    pub closed_volumes: RedBlackTreeSetSync<u32>,
    /// How often this process has loaded all entries, at first or because the catalog has lost some (P5).
    pub reloads: u64,
}

impl VersionedRecord {
    /// The number for a new seal. Revisions that only announce volumes do not count, so a copy of the catalog cannot overtake
    /// the original's seal numbers just by writing chunks (P8).
    #[must_use]
    pub fn next_seal_number(&self) -> u64 {
        self.revision.saturating_sub(self.record.announcing_revisions) + 1
    }

    /// Whether the record has an entry for each volume.
    #[must_use]
    pub fn has_entries(&self) -> bool {
        self.record.format == FORMAT_ENTRIES
    }
}

/// The state of the stored record at the last load.
#[derive(Default)]
struct Loaded {
    entries: HashMap<u32, Stored>,
    /// When that load started. Every later revision was committed after this time.
    began: Option<Instant>,
}

impl Loaded {
    /// The sum of the entries' hashes after a change, given the sum before it.
    fn hash_with(&self, sum: u64, changed: impl Iterator<Item = (u32, Stored)>) -> u64 {
        let replaced = |volume| self.entries.get(&volume).map_or(0, |stored| stored.hash);
        changed.fold(sum, |sum, (volume, stored)| sum.wrapping_sub(replaced(volume)).wrapping_add(stored.hash))
    }
}

/// Caches and updates the cluster record of one incarnation.
pub struct RecordCache {
    store: Arc<dyn ClusterRecordStore>,
    blank: ClusterRecord,
    timeout: Duration,
    /// In a zone with more volumes than this, writers must announce volumes. The limit is half the number that one probe checks,
    /// so even a writer whose record is a minute old announces before any gateway starts to skip volumes.
    unannounced_max: usize,
    /// Locking it serializes loads and updates, so that the cached revision never decreases.
    loaded: tokio::sync::Mutex<Loaded>,
    seen: RwLock<Arc<VersionedRecord>>,
    announcements: Mutex<Announcements>,
}

impl RecordCache {
    /// Starts with the blank record, without loading.
    pub fn new(store: Arc<dyn ClusterRecordStore>, blank: ClusterRecord, settings: &Settings) -> Self {
        let seen =
            VersionedRecord { revision: 0, record: blank.clone(), closed_volumes: RedBlackTreeSetSync::default(), reloads: 0 };
        Self {
            store,
            blank,
            timeout: settings.master_timeout,
            unannounced_max: settings.volumes_per_probe / 2,
            loaded: tokio::sync::Mutex::default(),
            seen: RwLock::new(Arc::new(seen)),
            announcements: Mutex::new(Announcements::new(settings.announcement_age_max)),
        }
    }

    /// The cached record.
    pub fn seen(&self) -> Arc<VersionedRecord> {
        self.seen.read().clone()
    }

    /// Whether volumes must be announced before they are written to (L13).
    pub fn is_large(&self) -> bool {
        let seen = self.seen.read();
        seen.has_entries() && seen.record.volumes.size() > self.unannounced_max
    }

    /// Whether this process may write to the volume without another announcement.
    pub fn is_announced(&self, volume: u32) -> bool {
        !self.is_large() || self.announcements.lock().permits(volume, Instant::now())
    }

    /// Announces a volume if that is necessary for a write. The commit also announces `others`.
    ///
    /// # Errors
    /// As for [`RecordCache::load`].
    pub async fn announce(&self, volume: u32, others: &[u32]) -> Result<(), ZoneError> {
        if self.is_announced(volume) {
            return Ok(());
        }
        let no_other_change = |_: &mut ClusterRecord| ();
        self.update_and_announce(&[others, &[volume]].concat(), no_other_change).await
    }

    /// The announced volumes that are still watched; with `due`, only those whose watch can end by then.
    pub fn watched(&self, due: Option<Instant>) -> Vec<u32> {
        self.announcements.lock().watched(due)
    }

    /// Records that a probe which began at this time has found the volume sealed.
    pub fn end_watch(&self, volume: u32, began: Instant) {
        self.announcements.lock().end(volume, began);
    }

    /// The volume's last announcement, if no gateway can write to the volume without a new one.
    pub fn announcement_if_idle(&self, volume: u32) -> Option<u64> {
        let announced = self.seen().record.volumes.get(&volume)?.announced;
        let is_idle = self.is_large() && !self.announcements.lock().is_watched(volume);
        if is_idle { Some(announced) } else { None }
    }

    /// Reloads the record.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if the record is unavailable; [`ZoneError::Refused`] if this version cannot read it.
    pub async fn load(&self) -> Result<Arc<VersionedRecord>, ZoneError> {
        self.fetch(&mut *self.loaded.lock().await).await
    }

    async fn fetch(&self, loaded: &mut Loaded) -> Result<Arc<VersionedRecord>, ZoneError> {
        let began = Instant::now();
        let before = self.seen();
        // The first attempt fetches only the changes, if the cache has entries. If the hashes differ, the second fetches all.
        for is_reload in [!before.has_entries(), true] {
            let (page, changed) = self.fetch_entries(if is_reload { 0 } else { before.revision + 1 }).await?;
            let (revision, mut record) = match &page.head {
                Some((revision, head)) => (*revision, self.decoded(head)?),
                None => (0, self.blank.clone()),
            };
            if record.format != FORMAT_ENTRIES {
                loaded.entries.clear();
                return Ok(self.keep(revision, record, None, false));
            }
            let stored = changed.iter().map(|(volume, (stored, _))| (*volume, *stored));
            let entries_hash = if is_reload {
                Loaded::default().hash_with(0, stored.clone())
            } else {
                loaded.hash_with(before.record.entries_hash, stored.clone())
            };
            if entries_hash != record.entries_hash {
                continue;
            }
            if is_reload {
                loaded.entries.clear();
            } else {
                record.volumes = before.record.volumes.clone();
                record.declared_lost = before.record.declared_lost.clone();
            }
            loaded.entries.extend(stored);
            for (volume, (_, entry)) in changed {
                entry.apply(&mut record, volume);
            }
            let previous = loaded.began.replace(began);
            let earliest = if is_reload { None } else { previous };
            return Ok(self.keep(revision, record, earliest, is_reload));
        }
        Err(ZoneError::Offline("the entries of the cluster record do not match its head".to_owned()))
    }

    /// Returns the last page, and the entries from this revision on. An entry that changes meanwhile moves to a later page.
    async fn fetch_entries(&self, revision: u64) -> Result<(StoredPage, BTreeMap<u32, (Stored, Entry)>), ZoneError> {
        let mut from = entries::key(revision, 0);
        let mut changed = BTreeMap::new();
        loop {
            let page = self.timed(self.store.load(from.clone())).await?;
            for (key, value) in &page.entries {
                let entries::Decoded { volume, stored, entry } = entries::decode(key, value).map_err(ZoneError::Refused)?;
                changed.insert(volume, (stored, entry));
            }
            match page.entries.last() {
                // The next page starts at the smallest key after this one.
                Some((key, _)) if page.is_truncated => from = [key, &[0][..]].concat().into(),
                _ => return Ok((page, changed)),
            }
        }
    }

    fn decoded(&self, encoded: &[u8]) -> Result<ClusterRecord, ZoneError> {
        let record = ClusterRecord::decode(encoded).map_err(ZoneError::Refused)?;
        let owner = |record: &ClusterRecord| (record.store.clone(), record.zone, record.incarnation);
        if owner(&record) == owner(&self.blank) {
            return Ok(record);
        }
        Err(ZoneError::Refused(format!(
            "the cluster record belongs to zone {} of store {}, incarnation {}, not to zone {} of store {}, incarnation {}",
            record.zone, record.store, record.incarnation, self.blank.zone, self.blank.store, self.blank.incarnation
        )))
    }

    /// Caches a record whose changes were committed after `earliest`.
    fn keep(&self, revision: u64, mut record: ClusterRecord, earliest: Option<Instant>, is_reload: bool) -> Arc<VersionedRecord> {
        let before = self.seen();
        let changed = std::mem::take(&mut record.volumes.changed);
        let is_closed = |volume: &u32| {
            record.volumes.get(volume).is_some_and(|known| known.quarantine.is_some() || record.is_draining(known))
        };
        let mut closed_volumes = before.closed_volumes.clone();
        if is_reload || record.format != FORMAT_ENTRIES || record.draining != before.record.draining {
            closed_volumes = record.volumes.keys().copied().filter(is_closed).collect();
        }
        let mut announced = Vec::new();
        let mut announcements = self.announcements.lock();
        for volume in changed {
            if is_closed(&volume) {
                closed_volumes.insert_mut(volume);
            } else {
                closed_volumes.remove_mut(&volume);
            }
            let earlier = if is_reload { 0 } else { before.record.volumes.get(&volume).map_or(0, |known| known.announced) };
            match record.expected_volume(volume) {
                Some(known) if known.announced != earlier => announced.push((known.announced, volume)),
                Some(_) => {}
                None => announcements.forget(volume),
            }
        }
        // Newest announcements first, because a reload watches only the newest.
        announced.sort_unstable();
        announced.reverse();
        let watched_max = if is_reload { WATCHED_AT_FIRST } else { usize::MAX };
        for (_, volume) in announced.into_iter().take(watched_max) {
            announcements.add(volume, earliest);
        }
        let reloads = before.reloads + u64::from(is_reload);
        let recorded = Arc::new(VersionedRecord { revision, record, closed_volumes, reloads });
        *self.seen.write() = recorded.clone();
        recorded
    }

    /// Applies `change` to the current record and returns once the result is durable. If another gateway saves first, `change`
    /// runs again on the new record.
    ///
    /// # Errors
    /// As for [`RecordCache::load`]. The change may still have been saved.
    pub async fn update<T>(&self, change: impl FnMut(&mut ClusterRecord) -> T) -> Result<T, ZoneError> {
        self.update_and_announce(&[], change).await
    }

    /// Like [`RecordCache::update`]. In a large zone, also announces those of the `volumes` whose permits end soon.
    ///
    /// # Errors
    /// As for [`RecordCache::update`].
    pub async fn update_and_announce<T>(
        &self,
        volumes: &[u32],
        mut change: impl FnMut(&mut ClusterRecord) -> T,
    ) -> Result<T, ZoneError> {
        let mut loaded = self.loaded.lock().await;
        for _ in 0..ATTEMPTS_MAX {
            let before = self.fetch(&mut loaded).await?;
            let revision = before.revision + 1;
            let mut record = before.record.clone();
            record.format = FORMAT_ENTRIES;
            let result = change(&mut record);
            let touched = std::mem::take(&mut record.volumes.changed).into_iter();
            let mut changed: BTreeSet<u32> =
                touched.filter(|volume| Entry::of(&record, *volume) != Entry::of(&before.record, *volume)).collect();
            // A new incarnation has no record until it has a volume.
            let is_changed = !changed.is_empty() || (before.revision > 0 && record.head() != before.record.head());
            let announced = self.announce_in(&mut record, volumes, revision);
            if !is_changed && announced.is_empty() {
                return Ok(result);
            }
            record.announcing_revisions += u64::from(!is_changed);
            changed.extend(announced);
            if record.format != before.record.format {
                changed.extend(record.volumes.keys().chain(&record.declared_lost));
            }
            let began = Instant::now();
            if self.save(&mut loaded, before.revision, &mut record, &changed).await? {
                record.volumes.changed = changed;
                loaded.began = Some(began);
                self.keep(revision, record, Some(began), false);
                return Ok(result);
            }
        }
        Err(ZoneError::Offline("cannot update the cluster record: too many concurrent updates".to_owned()))
    }

    /// Announces in `record` those of the `volumes` whose permits need renewal, and returns them.
    fn announce_in(&self, record: &mut ClusterRecord, volumes: &[u32], revision: u64) -> Vec<u32> {
        let is_large = self.is_large();
        let is_due = |volume: &u32| {
            is_large && record.expected_volume(*volume).is_some() && self.announcements.lock().needs_renewal(*volume)
        };
        let due: Vec<u32> = volumes.iter().copied().filter(is_due).collect();
        for volume in &due {
            if let Some(known) = record.volumes.edit(*volume) {
                known.announced = revision;
            }
        }
        due
    }

    /// Saves the revision after `revision`. Returns `false` if another gateway was first.
    async fn save(
        &self,
        loaded: &mut Loaded,
        revision: u64,
        record: &mut ClusterRecord,
        changed: &BTreeSet<u32>,
    ) -> Result<bool, ZoneError> {
        let refused = |error: serde_json::Error| ZoneError::Refused(error.to_string());
        let mut changes: Vec<EntryChange> = Vec::new();
        let mut stored = Vec::new();
        for volume in changed.iter().copied() {
            let value = Bytes::from(serde_json::to_vec(&Entry::of(record, volume)).map_err(refused)?);
            stored.push((volume, Stored::new(revision + 1, volume, &value)));
            if let Some(replaced) = loaded.entries.get(&volume) {
                changes.push((entries::key(replaced.revision, volume), None));
            }
            changes.push((entries::key(revision + 1, volume), Some(value)));
        }
        record.entries_hash = loaded.hash_with(record.entries_hash, stored.iter().copied());
        let is_saved = self.timed(self.store.save(revision, record.head().encode().map_err(refused)?, changes)).await?;
        if is_saved {
            loaded.entries.extend(stored);
        }
        Ok(is_saved)
    }

    async fn timed<T>(&self, call: BoxFuture<'_, Result<T, String>>) -> Result<T, ZoneError> {
        let why = match tokio::time::timeout(self.timeout, call).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(why)) => why,
            Err(_) => format!("no response within {:?}", self.timeout),
        };
        Err(ZoneError::Offline(format!("the cluster record is unavailable: {why}")))
    }
}
