use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::*;
use crate::ZoneError;
use crate::seaweedfs::Settings;

const STORE: StoreId = StoreId(7);
const OWN: ZoneIndex = ZoneIndex(1);
const INCARNATION: Incarnation = Incarnation(4);

fn seal(number: u64) -> Seal {
    Seal { key: number * 100, cookie: 9, number, nonce: [number as u8; 16] }
}

fn memory(volumes: &[u32]) -> ClusterRecord {
    let mut memory = ClusterRecord::new(STORE, OWN, INCARNATION);
    let known = VolumeRecord::new_volume(seal(1), Mark { revision: 0, bytes: 8 }, vec!["volume:8080".to_owned()]);
    for volume in volumes {
        memory.volumes.set(*volume, Some(known.clone()));
    }
    memory
}

#[derive(Default)]
struct SharedRecord {
    stored: Arc<MemoryRecordStore>,
    /// Volumes that other gateways add between the next loads and saves.
    others: Mutex<Vec<u32>>,
    failing: Mutex<bool>,
}

impl ClusterRecordStore for SharedRecord {
    fn load(&self, from: Bytes) -> BoxFuture<'_, Result<StoredPage, String>> {
        self.stored.load(from)
    }

    fn save(&self, revision: u64, head: Bytes, changes: Vec<EntryChange>) -> BoxFuture<'_, Result<bool, String>> {
        async move {
            let other = self.others.lock().pop();
            if let Some(volume) = other {
                add(&open(self.stored.clone()), volume).await;
            }
            if *self.failing.lock() {
                return Err("the response was lost".to_owned());
            }
            self.stored.save(revision, head, changes).await
        }
        .boxed()
    }
}

fn open(store: Arc<dyn ClusterRecordStore>) -> RecordCache {
    RecordCache::new(store, ClusterRecord::new(STORE, OWN, INCARNATION), &Settings::default())
}

async fn add(cache: &RecordCache, volume: u32) {
    cache.update(|record| record.volumes.set(volume, Some(memory(&[1]).volumes[&1].clone()))).await.unwrap();
}

#[tokio::test]
async fn an_update_is_retried_after_a_concurrent_save() {
    let kept = Arc::new(SharedRecord::default());
    let record_cache = open(kept.clone());
    *kept.others.lock() = vec![2, 1];
    let known = memory(&[3]).volumes[&3].clone();
    let mut seen = Vec::new();
    record_cache
        .update(|memory| {
            seen.push(memory.volumes.size());
            memory.volumes.set(3, Some(known.clone()));
        })
        .await
        .unwrap();
    assert_eq!(seen, [0, 1, 2], "the change ran again after each conflict");
    let recorded = record_cache.seen();
    assert_eq!((recorded.revision, recorded.record.volumes.keys().copied().collect::<Vec<_>>()), (3, vec![1, 2, 3]));
    assert_eq!(record_cache.load().await.unwrap(), recorded);
    record_cache.update(|_| ()).await.unwrap();
    assert_eq!(record_cache.seen().revision, 3, "an unchanged record is not saved");
    *kept.failing.lock() = true;
    let result = record_cache.update(|memory| memory.declare_lost(3)).await;
    assert!(matches!(result, Err(ZoneError::Offline(why)) if why.contains("the response was lost")));
    assert!(record_cache.seen().record.declared_lost.is_empty(), "a save with an unknown outcome is not cached");
}

#[tokio::test]
async fn the_record_of_another_incarnation_is_refused() {
    let kept = Arc::new(MemoryRecordStore::default());
    let other = ClusterRecord::new(STORE, OWN, Incarnation(5));
    assert!(kept.save(0, other.encode().unwrap(), Vec::new()).await.unwrap());
    assert!(matches!(open(kept).load().await, Err(ZoneError::Refused(why)) if why.contains("incarnation 5")));
}

#[test]
fn a_record_round_trips_and_rejects_corruption() {
    let mut memory = memory(&[1, 2]);
    memory.declare_lost(9);
    let known = memory.volumes.edit(1).unwrap();
    known.take_seal(seal(2));
    known.quarantine = Some("it is shorter".to_owned());
    let bytes = memory.encode().unwrap();
    assert_eq!(ClusterRecord::decode(&bytes), Ok(memory));
    for at in 0..bytes.len() {
        let mut bad = bytes.to_vec();
        bad[at] ^= 1;
        assert!(ClusterRecord::decode(&bad).is_err(), "byte {at}");
        assert!(ClusterRecord::decode(&bytes[..at]).is_err(), "the first {at} bytes");
    }
}

/// The first seal stays. Besides the latest, one earlier seal is kept until the next is written.
#[test]
fn seals_follow_each_other() {
    let mut known = memory(&[1]).volumes[&1].clone();
    assert_eq!((known.seals(), known.previous), (1, None));
    known.take_seal(seal(2));
    assert_eq!((known.seals(), known.previous, known.first_seal), (2, None, seal(1)));
    known.take_seal(seal(3));
    assert_eq!((known.seals(), known.previous, known.seal), (3, Some(seal(2)), seal(3)));
    known.take_seal(seal(4));
    assert_eq!((known.seals(), known.previous, known.first_seal), (3, Some(seal(3)), seal(1)));
}

#[test]
fn lengths_are_compared_within_a_revision() {
    let mark = |revision, bytes| Mark { revision, bytes };
    assert!(mark(2, 99).is_behind(mark(2, 100)));
    assert!(
        !mark(2, 100).is_behind(mark(2, 100))
            && !mark(3, 50).is_behind(mark(2, 100))
            && !mark(0, 50).is_behind(mark(65_535, 100))
    );
}

/// Stores of format 1 and 2 have this text.
#[test]
fn format_1_keeps_its_text() {
    let seal = r#"{"key":100,"cookie":9,"number":1,"nonce":[1,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1]}"#;
    let volume = format!(
        r#"{{"birth":{seal},"seal":{seal},"previous":null,"mark":{{"revision":0,"bytes":8}},"servers":["volume:8080"],"copies":1,"suspect":null}}"#
    );
    let text =
        format!(r#"{{"format":1,"store":"{:032x}","zone":1,"incarnation":4,"volumes":{{"5":{volume}}},"given_up":[9]}}"#, 7);
    let mut memory = memory(&[5]);
    memory.declare_lost(9);
    assert_eq!(memory.encode().unwrap(), format!("{text}\n{:08x}\n", crc::of(text.as_bytes())));
}

#[tokio::test]
async fn the_first_update_after_the_upgrade_converts_the_record() {
    let store = Arc::new(MemoryRecordStore::default());
    let mut whole = memory(&(1..2_500).collect::<Vec<_>>());
    whole.declare_lost(7);
    whole.declare_lost(9_000);
    assert!(store.save(0, whole.encode().unwrap(), Vec::new()).await.unwrap());
    let converting = open(store.clone());
    let running = open(store.clone());
    assert!(!running.load().await.unwrap().has_entries());
    converting.update(|_| ()).await.unwrap();
    for cache in [converting, running, open(store.clone())] {
        let loaded = cache.load().await.unwrap();
        assert!(loaded.has_entries() && loaded.revision == 2);
        assert!((&loaded.record.volumes, &loaded.record.declared_lost) == (&whole.volumes, &whole.declared_lost));
        assert_eq!(Vec::from_iter(&loaded.closed_volumes), [&7]);
    }
}

/// P5: after a restore, the catalog can reach the same revision with other entries.
#[tokio::test]
async fn entries_that_the_catalog_has_lost_are_forgotten() {
    let store = Arc::new(MemoryRecordStore::default());
    let backup = MemoryRecordStore::default();
    for later in [&[][..], &[3], &[3, 4]] {
        store.copy_from(&MemoryRecordStore::default());
        let running = open(store.clone());
        add(&running, 1).await;
        backup.copy_from(&store);
        add(&running, 2).await;
        store.copy_from(&backup);
        for volume in later {
            add(&open(store.clone()), *volume).await;
        }
        let loaded = running.load().await.unwrap();
        assert_eq!(loaded.record.volumes.keys().copied().collect::<Vec<_>>(), [&[1], later].concat());
    }
}
