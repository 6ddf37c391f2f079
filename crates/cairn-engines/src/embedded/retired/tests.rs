use std::collections::BTreeMap;
use std::task::{Context, Poll};

use bytes::Bytes;
use cairn_disk::zone_directory::{IDENTITY_FORMAT, Identity, ZoneDirectory, ZoneState};
use cairn_store::administration::Credentials;
use cairn_store::api::{
    Author, BodyFailed, CreateBucket, DeleteTarget, Digests, ObjectBody, ObjectOwnership, ObjectStore, PutObject, StorageClass,
    StoreError, StoreResult, WriteCondition, Written,
};
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_testkit::polling::Wait;
use cairn_testkit::sim_disk::{Operation, SimDisk};
use cairn_testkit::sim_engine::SimEngine;
use cairn_testkit::sim_environment::{SimClock, environment, simulate};
use cairn_types::{BucketId, ETag, Incarnation, ObjectMetadata, TenantId};
use cairn_zone::Zone as _;

use super::*;
use crate::embedded::{EngineSettings, Engines};
use cairn_catalog::embedded::log::replicated::ZoneLocation;

const NAMES: [&str; ZONE_COUNT] = ["geneva", "gland", "lucerne"];
const STORE: StoreId = StoreId(7);

pub(crate) fn path(zone: usize) -> PathBuf {
    Path::new("/data").join(NAMES[zone])
}

fn gland() -> ZoneName {
    NAMES[1].parse().unwrap()
}

/// A zone's directory in its third incarnation, with retired contents of 1,000 and 2,000 bytes.
async fn third_incarnation(store: StoreId) -> (SimDisk, Environment) {
    let disk = SimDisk::new(1);
    let environment = environment(&disk, Arc::new(SimClock::new()), 1);
    let identity = Identity {
        format: IDENTITY_FORMAT,
        store,
        zone: gland(),
        zones: NAMES.map(|name| name.parse().unwrap()),
        mount_points: [false; ZONE_COUNT],
        incarnation: Incarnation(3),
        state: ZoneState::Formed,
        promise: 1,
        catalog: 0,
        origin: None,
        file: None,
        choice: None,
    };
    drop(ZoneDirectory::create(environment.disk.clone(), &path(1), identity).await.unwrap());
    let contents = |name: &str, length| (Path::new(name).join("segments/segment-00000000"), vec![0; length]);
    // Incarnation 10 must sort after incarnation 9.
    let files = BTreeMap::from([contents("retired-10-0", 2_000), contents("retired-9-0", 1_000)]);
    disk.write_inside(&path(1), &files);
    (disk, environment)
}

/// Tries to delete all retired directories, and returns those that are left.
async fn remove_all(environment: &Environment, inode_offset: u64) -> Vec<String> {
    let disk = &*environment.disk;
    for name in zone_directory::retired(disk, &path(1)).await.unwrap() {
        let inode = disk.metadata(&path(1).join(&name)).await.unwrap().inode + inode_offset;
        let _ = remove(disk, &path(1), STORE, &gland(), &RetiredDirectory { name, inode }, Removal::Everything).await;
    }
    zone_directory::retired(disk, &path(1)).await.unwrap()
}

#[test]
fn b14_a_directory_that_was_replaced_since_the_verdict_is_not_deleted() {
    simulate(async {
        let (_, environment) = third_incarnation(STORE).await;
        assert_eq!(remove_all(&environment, 1).await, ["retired-9-0", "retired-10-0"]);
        assert_eq!(remove_all(&environment, 0).await, Vec::<String>::new());
    });
}

#[test]
fn l9_another_stores_directory_is_not_touched() {
    simulate(async {
        let (_, environment) = third_incarnation(StoreId(8)).await;
        assert_eq!(remove_all(&environment, 0).await.len(), 2);
    });
}

/// The disk is so full that the new identity could not be written. Retired contents with this store's identity may still be
/// deleted.
#[test]
fn a_zone_without_an_identity_is_not_wedged() {
    simulate(async {
        let (disk, environment) = third_incarnation(STORE).await;
        let identity = disk.backup(&path(1)).remove(Path::new("identity")).unwrap();
        disk.write_inside(&path(1), &BTreeMap::from([(PathBuf::from("retired-9-0/identity"), identity)]));
        environment.disk.remove_file(&path(1).join("identity")).await.unwrap();
        assert_eq!(remove_all(&environment, 0).await, ["retired-10-0"]);
    });
}

struct Body(Bytes);

impl ObjectBody for Body {
    fn poll_next(&mut self, _: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyFailed>>> {
        Poll::Ready((!self.0.is_empty()).then(|| Ok(std::mem::take(&mut self.0))))
    }

    fn poll_finish(&mut self, _: &mut Context<'_>) -> Poll<Result<Digests, BodyFailed>> {
        Poll::Ready(Ok(Digests { etag: ETag { digest: [0; 16], part_count: 0 }, checksum: None }))
    }

    fn length(&self) -> u64 {
        self.0.len() as u64
    }
}

pub(crate) struct Running {
    pub(crate) disk: SimDisk,
    pub(crate) engines: Engines,
    pub(crate) store: Arc<Store>,
    pub(crate) bucket: BucketId,
}

impl Running {
    /// Starts a store whose repair takes a minute or two.
    pub(crate) async fn start() -> Self {
        let disk = SimDisk::new(3);
        let environment = environment(&disk, Arc::new(SimClock::new()), 3);
        let locations = [0, 1, 2].map(|zone| ZoneLocation { name: NAMES[zone].parse().unwrap(), path: path(zone) });
        let settings = EngineSettings {
            key_value: Arc::new(SimEngine::new(&disk)),
            segments: cairn_zone::embedded::Settings {
                segment_bytes: 512 << 10,
                chunk_bytes_max: 128 << 10,
                reserve_bytes: 0,
                ..cairn_zone::embedded::Settings::default()
            },
            ..EngineSettings::default()
        };
        let engines = Engines::open(&environment, &locations, settings).await.expect("opening");
        let mut config = StoreConfig::default();
        config.repair.bytes_per_second = 10_000;
        config.repair.is_adaptive = false;
        let store = Store::start(StoreParts {
            catalog: engines.catalog.clone(),
            zones: engines.zones(),
            random: environment.random.clone(),
            keys: KeyRing::new(MasterKey::generate(&*environment.random)),
            config,
        });
        engines.serve(&store);
        let root = Credentials::existing("root", "a secret of root").unwrap();
        let owner = store.ensure_root(&"default".parse().unwrap(), "root", &root).await.unwrap();
        let request = CreateBucket {
            tenant: TenantId::DEFAULT,
            name: "bucket".parse().unwrap(),
            owner,
            tags: Vec::new(),
            config: Vec::new(),
            object_ownership: ObjectOwnership::default(),
            lock: None,
        };
        let bucket = store.create_bucket(Author::TEST, request).await.unwrap().id;
        Self { disk, engines, store, bucket }
    }

    pub(crate) async fn put(&self, name: &str) {
        self.try_put(name).await.expect("writing");
    }

    pub(crate) async fn try_put(&self, name: &str) -> StoreResult<Written> {
        let request = PutObject {
            event: cairn_types::records::Event::Put,
            bucket: self.bucket,
            key: name.parse().unwrap(),
            metadata: ObjectMetadata::default(),
            tags: Vec::new(),
            condition: WriteCondition::None,
            lock: None,
            storage_class: StorageClass::Standard,
        };
        self.store.put_object(Author::TEST, request, &mut Body(Bytes::from(vec![7; 100_000]))).await
    }

    /// Waits until gland votes in this incarnation.
    async fn votes(&self, incarnation: u64) {
        let wait = Wait::up_to(Duration::from_secs(60)).every(Duration::from_millis(100));
        wait.until("gland votes", async || {
            let status = self.engines.log.zones()[1].borrow().clone();
            let current = status.directory.map(|directory| directory.identity().incarnation.0);
            let is_voting = status.phase == ZonePhase::Voting && current == Some(incarnation);
            if is_voting { Ok(()) } else { Err(format!("{:?}", status.phase)) }
        })
        .await;
    }

    /// Deletes gland's identity file and leaves its chunks intact.
    async fn lose_identity(&self) {
        self.disk.remove_file(&path(1).join("identity")).await.unwrap();
    }

    async fn on_disk(&self) -> Vec<String> {
        zone_directory::retired(&self.disk, &path(1)).await.unwrap()
    }
}

/// A nearly full disk accepts deletions, and accepts objects again once there is space.
#[test]
fn a_nearly_full_disk_accepts_only_deletions() {
    simulate(async {
        let running = Running::start().await;
        running.put("early").await;
        let room = |zone: usize, more: u64| {
            let used: u64 = running.disk.files(&path(zone)).iter().map(|(_, length)| length).sum();
            running.disk.set_capacity(&path(zone), Some(used + more));
        };
        let little = super::super::space::DELETION_RESERVE_BYTES - (8 << 20);
        room(0, little);
        tokio::time::sleep(Duration::from_secs(3)).await;
        running.put("two zones have room").await;
        room(1, little);
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert!(matches!(running.try_put("late").await, Err(StoreError::OutOfSpace)));
        let target = DeleteTarget {
            key: "early".parse().unwrap(),
            version_id: None,
            condition: WriteCondition::None,
            bypasses_governance: false,
        };
        let deleted = running.store.delete_objects(Author::TEST, running.bucket, vec![target]).await.unwrap();
        assert!(deleted.iter().all(Result::is_ok), "{deleted:?}");
        running.disk.set_capacity(&path(1), None);
        tokio::time::sleep(Duration::from_secs(3)).await;
        running.put("late").await;
    });
}

/// While gland is rebuilt, geneva and lucerne hold the only valid copies, and one of them could be lost.
#[test]
fn b2_what_a_zone_held_stays_until_its_chunks_are_copied_back() {
    simulate(async {
        let running = Running::start().await;
        for object in 0..6 {
            running.put(&format!("object {object}")).await;
        }
        running.lose_identity().await;
        running.votes(2).await;
        tokio::time::sleep(CHECK_INTERVAL * 2).await;
        assert_eq!(running.on_disk().await, ["retired-1-0"], "its catalog votes, its chunks are not back");
        assert_eq!(running.engines.slots[1].kept_aside(), ["retired-1-0"]);
        assert!(!running.disk.files(&path(1).join("retired-1-0/segments")).is_empty(), "with what it held");
        // A second loss, before the rebuild has finished.
        running.lose_identity().await;
        running.votes(3).await;
        tokio::time::sleep(CHECK_INTERVAL * 2).await;
        assert_eq!(running.engines.slots[1].kept_aside(), ["retired-1-0", "retired-2-0"]);
        let began = tokio::time::Instant::now();
        while !running.on_disk().await.is_empty() {
            assert!(began.elapsed() < Duration::from_secs(600), "it is whole by now");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let usage = running.engines.slots[1].usage().await.unwrap();
        assert!(usage.chunks >= 6, "{usage:?}: not before the last was copied");
        tokio::time::sleep(CHECK_INTERVAL).await;
        assert_eq!(running.engines.slots[1].kept_aside(), Vec::<String>::new());
    });
}

/// Neither the rebuild nor the paused scrub reads lucerne, so only the verification can find its corrupt copy.
#[test]
fn b14_retired_contents_stay_until_the_current_copies_have_passed_a_read() {
    for is_listable in [true, false] {
        simulate(async {
            let running = Running::start().await;
            running.store.raise_format(cairn_types::StoreFormat::CURRENT).await.unwrap();
            running.store.jobs().set_paused(Author::TEST, "scrub", true).await.unwrap();
            running.put("object").await;
            tokio::time::sleep(CHECK_INTERVAL).await;
            let mut files = running.disk.backup(&path(2)).into_iter();
            let found = files.find_map(|(name, bytes)| Some((name, bytes.windows(100).position(|run| run == [7; 100])?)));
            let (segment, offset) = found.unwrap();
            assert!(running.disk.flip_bit(&path(2).join(segment), (offset as u64 + 50) * 8));
            if !is_listable {
                running.disk.fail(&path(1).join("retired-1-0/segments"), &[Operation::Read], io::ErrorKind::Other, 1);
            }
            running.lose_identity().await;
            running.votes(2).await;
            let began = tokio::time::Instant::now();
            while !running.on_disk().await.is_empty() {
                assert!(began.elapsed() < Duration::from_secs(600), "listable: {is_listable}");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            let found = running.store.replicator().counters().damage_found.load(std::sync::atomic::Ordering::Relaxed);
            assert_eq!(found, 1, "listable: {is_listable}");
        });
    }
}
