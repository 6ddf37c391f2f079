//! Conditions that a store detects by itself: corruption (L11), dead values, and changes in free disk space.

use super::*;

/// An engine that scrubs continuously.
fn scrubbing() -> LsmTreeEngine {
    let scrub_after = Duration::ZERO;
    let scrub_interval = Duration::from_millis(1);
    LsmTreeEngine::new(LsmTreeOptions { scrub_after, scrub_interval, scrub_bytes_per_second: u32::MAX, ..small().options })
}

/// Flips a bit in place, without truncating the file.
fn flip(file: &Path) {
    use std::os::unix::fs::FileExt as _;
    let content = std::fs::read(file).unwrap();
    let offset = content.len() / 4;
    File::options().write(true).open(file).unwrap().write_all_at(&[content[offset] ^ 0x40], offset as u64).unwrap();
}

fn corrupt_file(store: &dyn KeyValue) -> PathBuf {
    let trouble = (0..1200).find_map(|_| {
        std::thread::sleep(WAIT);
        store.trouble()
    });
    match trouble {
        Some(KeyValueError::Corrupt { file, .. }) => file,
        other => panic!("{other:?}"),
    }
}

#[test]
fn l11_corruption_is_found_in_unread_files() {
    for sort in ["tables", "blobs", "list"] {
        let directory = tempfile::tempdir().unwrap();
        filled(directory.path(), &small());
        compact_idle(directory.path(), &small());
        let store = LsmTreeStore::open(&scrubbing(), directory.path()).unwrap();
        store.inner.scrub_once().unwrap();
        let tree = &store.inner.directory;
        let list = || tree.join(format!("v{}", store.inner.tree.current_version().id()));
        let victim = if sort == "list" { list() } else { files(&tree.join(sort)).pop().unwrap() };
        flip(&victim);
        assert_eq!(corrupt_file(&store), victim);
        store.apply(&[put(1, 10)], at(100)).expect("it keeps serving");
    }
}

/// The first page of a process's memory is unmapped, so reading it fails like a bad sector.
#[cfg(target_os = "linux")]
#[test]
fn l11_an_unreadable_sector_is_corruption() {
    let directory = tempfile::tempdir().unwrap();
    filled(directory.path(), &small());
    compact_idle(directory.path(), &small());
    let store = LsmTreeStore::open(&small(), directory.path()).unwrap();
    let merge_fails = || KeyValueError::Io { file: directory.path().to_owned(), source: rustix::io::Errno::IO.into() };
    assert!(matches!(store.inner.with_bad_sector_found(merge_fails()), KeyValueError::Io { .. }), "all files can be read");
    let victim = files(&store.inner.directory.join("blobs")).pop().unwrap();
    std::fs::remove_file(&victim).unwrap();
    std::os::unix::fs::symlink("/proc/self/mem", &victim).unwrap();
    for error in [store.inner.with_bad_sector_found(merge_fails()), store.inner.scrub_once().unwrap_err()] {
        assert!(
            matches!(&error, KeyValueError::Corrupt { file, detail } if *file == victim && detail.contains("os error 5")),
            "{error}"
        );
    }
}

#[test]
fn l11_no_rebuild_is_requested_that_could_fill_the_disk() {
    static FREE_BYTES: AtomicU64 = AtomicU64::new(DELETION_RESERVE_BYTES);
    let directory = tempfile::tempdir().unwrap();
    filled(directory.path(), &small());
    compact_idle(directory.path(), &small());
    let engine =
        LsmTreeEngine::new(LsmTreeOptions { free_bytes: |_| Ok(FREE_BYTES.load(Ordering::Relaxed)), ..scrubbing().options });
    let store = LsmTreeStore::open(&engine, directory.path()).unwrap();
    let victim = files(&store.inner.directory.join("blobs")).pop().unwrap();
    flip(&victim);
    store.inner.record_corruption(&store.inner.scrub_once().unwrap_err());
    assert!(store.trouble().is_none());
    FREE_BYTES.store(2 * DELETION_RESERVE_BYTES, Ordering::Relaxed);
    assert_eq!(corrupt_file(&store), victim);
}

#[test]
fn files_removed_by_compaction_are_not_corruption() {
    let directory = tempfile::tempdir().unwrap();
    // Slow enough that files are compacted away before the scrub reaches them.
    let engine = LsmTreeEngine::new(LsmTreeOptions { scrub_bytes_per_second: 4 << 20, ..scrubbing().options });
    let store = LsmTreeStore::open(&engine, directory.path()).unwrap();
    for index in 1..=300_u32 {
        let writes: Vec<_> = (0..20).map(|row| put((row * 31 + index * index) % 211, 2_000)).collect();
        store.apply(&writes, at(index.into())).unwrap();
    }
    store.inner.scrub_once().unwrap();
    assert!(store.trouble().is_none(), "{:?}", store.trouble());
}

#[test]
fn the_scrub_is_rate_limited_and_does_not_delay_closing() {
    let directory = tempfile::tempdir().unwrap();
    filled(directory.path(), &small());
    compact_idle(directory.path(), &small());
    let engine = LsmTreeEngine::new(LsmTreeOptions { scrub_bytes_per_second: 1, ..scrubbing().options });
    let store = engine.open(directory.path()).unwrap();
    for file in files(&directory.path().join("tree").join("blobs")) {
        flip(&file);
    }
    std::thread::sleep(10 * WAIT);
    assert!(store.trouble().is_none(), "a whole file was read");
}

/// If it were reported as stalled, it would be reopened unchanged forever.
#[test]
fn l11_corruption_that_blocks_compaction_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let store = LsmTreeStore::open(&small(), directory.path()).unwrap();
    let rows: Vec<_> = (0..400).map(|row| put(row, 200)).collect();
    store.apply(&rows, at(1)).unwrap();
    store.persist().unwrap();
    let victim = files(&directory.path().join("tree").join("tables")).remove(0);
    flip(&victim);
    let refused = (2..1000).find_map(|index| store.apply(&rows, at(index)).err());
    assert!(matches!(refused, Some(KeyValueError::Corrupt { .. })), "{refused:?}");
    assert_eq!(corrupt_file(&store), victim);
}

#[test]
fn l11_corruption_found_by_a_read_is_recorded() {
    for by_key in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let store = LsmTreeStore::open(&small(), directory.path()).unwrap();
        store.apply(&[put(1, 20_000)], at(1)).unwrap();
        store.persist().unwrap();
        flip(&files(&directory.path().join("tree").join("blobs"))[0]);
        let snapshot = store.snapshot();
        let is_refused = if by_key {
            snapshot.get(Table::new(1), &1_u32.to_be_bytes()).is_err()
        } else {
            snapshot.range(Table::new(1), Bound::Unbounded, Bound::Unbounded).any(|row| row.is_err())
        };
        assert!(is_refused && matches!(store.trouble(), Some(KeyValueError::Corrupt { .. })), "by key: {by_key}");
    }
}

/// A second search would report the corrupt manifest instead.
#[test]
fn only_the_first_failed_read_searches_for_the_corrupt_file() {
    let directory = tempfile::tempdir().unwrap();
    let store = LsmTreeStore::open(&small(), directory.path()).unwrap();
    store.apply(&[put(1, 20_000)], at(1)).unwrap();
    store.persist().unwrap();
    let _merging = store.inner.merging.lock();
    let victim = files(&store.inner.directory.join("blobs")).remove(0);
    for flipped in [victim.clone(), store.inner.directory.join("current")] {
        flip(&flipped);
        let read = store.get(Table::new(1), &1_u32.to_be_bytes());
        assert!(matches!(&read, Err(KeyValueError::Corrupt { file, .. }) if *file == victim), "{read:?}");
    }
}

const VALUES: u32 = 2_000;

/// 4 MB of values in about fifty files, fully compacted.
fn with_values(engine: &LsmTreeEngine, directory: &Path) -> LsmTreeStore {
    let store = LsmTreeStore::open(engine, directory).unwrap();
    for first in (0..VALUES).step_by(40) {
        store.apply(&(first..first + 40).map(|row| put(row, 2_000)).collect::<Vec<_>>(), at(u64::from(first) + 1)).unwrap();
        store.persist().unwrap();
    }
    store.inner.flush_and_compact(&Strategies::new(&engine.options)).unwrap();
    store
}

/// Waits for the background thread, then runs idle compaction.
fn run_idle_compaction(store: &LsmTreeStore) {
    let strategies = Strategies::new(&store.inner.options);
    while store.inner.is_wanted() {
        std::thread::sleep(WAIT);
    }
    store.inner.compact_idle(&strategies).unwrap();
}

/// No write follows the deletions, and they are too few to trigger a flush.
#[test]
fn an_idle_store_reclaims_deleted_values() {
    for stride in [2, VALUES] {
        let engine = LsmTreeEngine::new(LsmTreeOptions {
            memtable_bytes: 1 << 20,
            idle_after: Duration::from_hours(1),
            ..small().options
        });
        let directory = tempfile::tempdir().unwrap();
        let store = with_values(&engine, directory.path());
        store.apply(&(0..VALUES).filter(|row| row % stride != 0).map(delete).collect::<Vec<_>>(), at(VALUES.into())).unwrap();
        run_idle_compaction(&store);
        let taken = manifest::blob_bytes(&store.inner.directory);
        let alive = u64::from(VALUES / stride) * 2_000;
        assert!(taken < alive * 11 / 10 + 1_000, "{taken} bytes for {alive}");
        let list = store.inner.tree.current_version().id();
        run_idle_compaction(&store);
        assert_eq!(store.inner.tree.current_version().id(), list, "it merges for nothing");
        drop(store);
        let store = LsmTreeStore::open(&engine, directory.path()).unwrap();
        assert_eq!((store.applied(), numbers(&store)), (Some(at(VALUES.into())), (0..VALUES).step_by(stride as usize).collect()));
    }
}

#[test]
fn few_deletions_wake_an_idle_store_whose_disk_is_nearly_full() {
    let free_bytes = |_: &Path| Ok(DELETION_RESERVE_BYTES);
    let engine = LsmTreeEngine::new(LsmTreeOptions { free_bytes, memtable_bytes: 1 << 20, idle_after: WAIT, ..small().options });
    let directory = tempfile::tempdir().unwrap();
    let store = with_values(&engine, directory.path());
    std::thread::sleep(20 * WAIT);
    store.apply(&(0..VALUES).map(delete).collect::<Vec<_>>(), at(VALUES.into())).unwrap();
    let is_given_back = (0..1200).any(|_| {
        std::thread::sleep(WAIT);
        manifest::blob_bytes(&store.inner.directory) == 0
    });
    assert!(is_given_back);
}

#[test]
fn a_nearly_full_disk_is_reclaimed_a_few_files_at_a_time() {
    let options = LsmTreeOptions { free_bytes: |_| Ok(1_500_000), idle_after: Duration::from_hours(1), ..small().options };
    let directory = tempfile::tempdir().unwrap();
    let engine = LsmTreeEngine::new(options);
    let store = with_values(&engine, directory.path());
    store.apply(&(0..VALUES).step_by(2).map(delete).collect::<Vec<_>>(), at(VALUES.into())).unwrap();
    store.persist().unwrap();
    run_idle_compaction(&store);
    assert!(matches!(store.trouble(), Some(KeyValueError::FreeSpaceChanged)), "2 MB at once do not fit");
    drop(store);
    let store = LsmTreeStore::open(&engine, directory.path()).unwrap();
    run_idle_compaction(&store);
    let taken = manifest::blob_bytes(&store.inner.directory);
    assert!(taken < 2_000_000 * 4 / 3 + 100_000, "{taken} bytes");
}

#[test]
fn on_a_disk_that_was_full_a_merge_rewrites_what_fits() {
    static FREE_BYTES: AtomicU64 = AtomicU64::new(0);
    let free_bytes = |_: &Path| Ok(FREE_BYTES.load(Ordering::Relaxed));
    let options = LsmTreeOptions { free_bytes, idle_after: Duration::from_hours(1), ..small().options };
    let directory = tempfile::tempdir().unwrap();
    let engine = LsmTreeEngine::new(options);
    let blobs = directory.path().join("tree").join("blobs");
    // Compacts everything and returns the size of the new blob files.
    let merge = |store: &LsmTreeStore| -> u64 {
        let _merging = store.inner.merging.lock();
        let before = files(&blobs);
        store.inner.tree.major_compact(64 << 20, store.inner.released()).unwrap();
        store.inner.show_newest();
        files(&blobs).iter().filter(|file| !before.contains(file)).map(|file| file.metadata().unwrap().len()).sum()
    };

    let store = with_values(&engine, directory.path());
    store.inner.background.lock().stop = true;
    store.apply(&(0..VALUES).step_by(2).map(delete).collect::<Vec<_>>(), at(VALUES.into())).unwrap();
    store.persist().unwrap();
    assert_eq!(merge(&store), 0, "this one only finds that they are dead");

    FREE_BYTES.store(1_500_000, Ordering::Relaxed);
    store.inner.check_free_space(None);
    assert!(store.trouble().is_none(), "low disk space matters only once the disk was full");
    store.inner.check_free_space(Some(&KeyValueError::Io { file: blobs.clone(), source: io::ErrorKind::StorageFull.into() }));
    assert!(matches!(store.trouble(), Some(KeyValueError::FreeSpaceChanged)));
    drop(store);

    let store = LsmTreeStore::open(&engine, directory.path()).unwrap();
    let rewritten = merge(&store);
    assert!((1..500_000).contains(&rewritten), "{rewritten} bytes, and a third of 1.5 MB is this zone's");
    store.inner.check_free_space(None);
    assert!(store.trouble().is_none());
    FREE_BYTES.store(1 << 30, Ordering::Relaxed);
    store.inner.check_free_space(None);
    assert!(matches!(store.trouble(), Some(KeyValueError::FreeSpaceChanged)));
    drop(store);

    let store = LsmTreeStore::open(&engine, directory.path()).unwrap();
    assert!(merge(&store) > 1_500_000, "with room, all the rest at once");
    assert_eq!(numbers(&store), (1..VALUES).step_by(2).collect::<Vec<_>>());
}
