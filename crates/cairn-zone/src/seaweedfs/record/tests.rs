use futures::FutureExt as _;
use parking_lot::Mutex;

use super::*;

const STORE: StoreId = StoreId(7);
const OWN: ZoneIndex = ZoneIndex(1);
const INCARNATION: Incarnation = Incarnation(4);

fn seal(number: u64) -> Seal {
    Seal { key: number * 100, cookie: 9, number, nonce: [number as u8; 16] }
}

fn memory(volumes: &[u32]) -> ClusterRecord {
    let mut memory = ClusterRecord::new(STORE, OWN, INCARNATION);
    let known = VolumeRecord::new_volume(seal(1), Mark { revision: 0, bytes: 8 }, BTreeSet::from(["volume:8080".to_owned()]));
    memory.volumes = volumes.iter().map(|volume| (*volume, known.clone())).collect();
    memory
}

#[derive(Default)]
struct SharedRecord {
    record: Mutex<Option<(u64, Bytes)>>,
    /// Records that other gateways save between the next loads and saves.
    others: Mutex<Vec<ClusterRecord>>,
    failing: Mutex<bool>,
}

impl ClusterRecordStore for SharedRecord {
    fn load(&self) -> BoxFuture<'_, Result<Option<(u64, Bytes)>, String>> {
        async { Ok(self.record.lock().clone()) }.boxed()
    }

    fn save(&self, revision: u64, record: Bytes) -> BoxFuture<'_, Result<bool, String>> {
        async move {
            let mut known = self.record.lock();
            let present = known.as_ref().map_or(0, |(revision, _)| *revision);
            if let Some(other) = self.others.lock().pop() {
                *known = Some((present + 1, other.encode().unwrap()));
                return Ok(false);
            }
            if *self.failing.lock() {
                return Err("the response was lost".to_owned());
            }
            if present == revision {
                *known = Some((present + 1, record));
            }
            Ok(present == revision)
        }
        .boxed()
    }
}

fn record_cache(kept: &Arc<SharedRecord>) -> RecordCache {
    RecordCache::new(kept.clone(), ClusterRecord::new(STORE, OWN, INCARNATION), Duration::from_secs(1))
}

#[tokio::test]
async fn an_update_is_retried_after_a_concurrent_save() {
    let kept = Arc::new(SharedRecord::default());
    let record_cache = record_cache(&kept);
    *kept.others.lock() = vec![memory(&[1, 2]), memory(&[1])];
    let known = memory(&[3]).volumes[&3].clone();
    let mut seen = Vec::new();
    record_cache
        .update(|memory| {
            seen.push(memory.volumes.len());
            memory.volumes.insert(3, known.clone());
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
    let result = record_cache.update(|memory| memory.declared_lost.insert(3)).await;
    assert!(matches!(result, Err(ZoneError::Offline(why)) if why.contains("the response was lost")));
    assert!(record_cache.seen().record.declared_lost.is_empty(), "a save with an unknown outcome is not cached");
}

#[tokio::test]
async fn the_record_of_another_incarnation_is_refused() {
    let kept = Arc::new(SharedRecord::default());
    let other = ClusterRecord::new(STORE, OWN, Incarnation(5));
    *kept.record.lock() = Some((1, other.encode().unwrap()));
    assert!(matches!(record_cache(&kept).load().await, Err(ZoneError::Refused(why)) if why.contains("incarnation 5")));
}

#[test]
fn a_record_round_trips_and_rejects_corruption() {
    let mut memory = memory(&[1, 2]);
    memory.declared_lost.insert(9);
    let known = memory.volumes.get_mut(&1).unwrap();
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
