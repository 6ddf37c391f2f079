//! Tests specific to the on-disk engine.

mod background_checks;

use super::{tombstones::Strategies, *};

/// Small enough that the tests seal, flush and compact many times.
fn small() -> LsmTreeEngine {
    LsmTreeEngine::new(LsmTreeOptions {
        cache_bytes: 1 << 20,
        memtable_bytes: 64 << 10,
        table_file_bytes: 64 << 10,
        overlapping_runs: 8,
        open_files: 32,
        ..LsmTreeOptions::default()
    })
}

fn at(index: u64) -> Position {
    Position { index, epoch: 3, checksum: 4 }
}

fn put(number: u32, length: usize) -> Write {
    let key = Bytes::copy_from_slice(&number.to_be_bytes());
    Write::Put { table: Table::new(1), key, value: Bytes::from(vec![number as u8; length]) }
}

fn filled(directory: &Path, engine: &LsmTreeEngine) {
    let store = engine.open(directory).unwrap();
    for index in 1..=20 {
        let writes: Vec<_> = (0..50).map(|row| put(row * 7 + index, if row % 5 == 0 { 3000 } else { 200 })).collect();
        store.apply(&writes, at(u64::from(index))).unwrap();
        store.persist().unwrap();
    }
}

/// Compacts fully, so that reopening the store does not change its files.
fn compact_idle(directory: &Path, engine: &LsmTreeEngine) {
    let strategies = Strategies::new(&engine.options);
    loop {
        let before = files(&directory.join("tree").join("tables"));
        let store = LsmTreeStore::open(engine, directory).unwrap();
        store.inner.flush_and_compact(&strategies).unwrap();
        drop(store);
        if files(&directory.join("tree").join("tables")) == before {
            return;
        }
    }
}

/// Reads all rows and returns their number.
fn read_all(engine: &LsmTreeEngine, directory: &Path) -> Result<usize, KeyValueError> {
    let store = engine.open(directory)?;
    let snapshot = store.snapshot();
    let mut rows = 0;
    for row in snapshot.range(Table::new(1), Bound::Unbounded, Bound::Unbounded) {
        row?;
        rows += 1;
    }
    Ok(rows)
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

#[test]
fn conforms() {
    let engine = small();
    let parent = tempfile::tempdir().unwrap();
    let count = std::cell::Cell::new(0);
    super::super::conformance::conformance(|| {
        count.set(count.get() + 1);
        engine.open(&parent.path().join(count.get().to_string())).unwrap()
    });
}

#[test]
fn opens_again_where_it_was_persisted() {
    let engine = small();
    let parent = tempfile::tempdir().unwrap();
    for round in 1..=5_u64 {
        let store = engine.open(parent.path()).unwrap();
        assert_eq!(store.applied().map(|applied| applied.index), (round > 1).then_some(round * 10 - 10));
        for index in round * 10 - 9..=round * 10 {
            store.apply(&[put(index as u32, 2000), put(1000, 8)], at(index)).unwrap();
        }
        assert_eq!(store.persist().unwrap(), Some(at(round * 10)));
        // Every batch so far is present in full.
        let rows = store.snapshot().range(Table::new(1), Bound::Unbounded, Bound::Unbounded).count() as u64;
        assert_eq!(rows, round * 10 + 1);
    }
}

#[test]
fn a_second_opener_is_refused() {
    let engine = small();
    let parent = tempfile::tempdir().unwrap();
    let store = engine.open(parent.path()).unwrap();
    assert!(matches!(engine.open(parent.path()), Err(KeyValueError::InUse { .. })));
    drop(store);
    engine.open(parent.path()).unwrap();
}

#[test]
fn a_missing_zone_directory_is_not_recreated() {
    let data = tempfile::tempdir().unwrap();
    let zone = data.path().join("gland");
    assert!(matches!(small().open(&zone.join("checkpoint-0")), Err(KeyValueError::Io { .. })));
    assert!(!zone.exists());
}

#[test]
fn snapshots_outlive_the_store() {
    let engine = small();
    let parent = tempfile::tempdir().unwrap();
    let store = engine.open(parent.path()).unwrap();
    store.apply(&[put(1, 10)], at(1)).unwrap();
    let snapshot = store.snapshot();
    drop(store);
    assert!(snapshot.get(Table::new(1), &1_u32.to_be_bytes()).unwrap().is_some());
    assert!(matches!(engine.open(parent.path()), Err(KeyValueError::InUse { .. })));
}

#[test]
fn corruption_errors_name_the_file() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("store");
    filled(&directory, &small());
    compact_idle(&directory, &small());
    let whole = read_all(&small(), &directory).unwrap();
    assert!(whole > 50);
    let tree = directory.join("tree");
    let mut victims = files(&tree.join("tables"));
    victims.extend(files(&tree.join("blobs")));
    victims.extend(files(&tree).into_iter().filter(|file| file.is_file()));
    assert!(victims.len() >= 4, "expected a manifest, its pointer, tables and blobs: {victims:?}");
    for victim in &victims {
        let content = std::fs::read(victim).unwrap();
        let mut broken = Vec::new();
        for offset in [0, content.len() / 4, content.len() / 2, content.len() - 1] {
            let mut flipped = content.clone();
            flipped[offset] ^= 0x40;
            broken.push(Some(flipped));
        }
        broken.push(Some(content[..content.len() / 2].to_vec()));
        broken.push(Some(Vec::new()));
        broken.push(None);
        for (kind, broken) in broken.into_iter().enumerate() {
            match broken {
                Some(broken) => std::fs::write(victim, broken).unwrap(),
                None => std::fs::remove_file(victim).unwrap(),
            }
            match read_all(&small(), &directory) {
                // The flipped bit may be in a part that no read uses, such as a superseded value.
                Ok(rows) => assert!(kind < 4 && rows == whole, "{} kind {kind} gave {rows} rows", victim.display()),
                Err(KeyValueError::Corrupt { file, .. }) => {
                    let pointed = file == *victim || victim.ends_with("current") && file.starts_with(&tree);
                    assert!(pointed, "{} was blamed for {} kind {kind}", file.display(), victim.display());
                }
                Err(error) => panic!("{} kind {kind}: {error}", victim.display()),
            }
            std::fs::write(victim, &content).unwrap();
        }
    }
    assert_eq!(read_all(&small(), &directory).unwrap(), whole);
}

/// A store that the test flushes and compacts explicitly, in addition to its background thread.
struct Deleting {
    store: LsmTreeStore,
    strategies: Strategies,
    index: u64,
    _directory: tempfile::TempDir,
}

impl Deleting {
    fn new() -> Self {
        let engine = LsmTreeEngine::new(LsmTreeOptions { deletions_max: 500, tombstones_min: 1000, ..small().options });
        let directory = tempfile::tempdir().unwrap();
        let store = LsmTreeStore::open(&engine, directory.path()).unwrap();
        Self { store, strategies: Strategies::new(&engine.options), index: 0, _directory: directory }
    }

    fn apply(&mut self, rows: impl Iterator<Item = Write>) {
        for batch in rows.collect::<Vec<_>>().chunks(200) {
            self.index += 1;
            self.store.apply(batch, at(self.index)).unwrap();
        }
    }

    /// Flushes and compacts fully, and returns the row counts.
    fn compacted(&self) -> tombstones::RowCounts {
        self.store.persist().unwrap();
        self.store.inner.flush_and_compact(&self.strategies).unwrap();
        self.store.inner.row_counts().unwrap()
    }

    fn rows(&self) -> Vec<u32> {
        let snapshot = self.store.snapshot();
        let rows = snapshot.range(Table::new(1), Bound::Unbounded, Bound::Unbounded);
        rows.map(|row| u32::from_be_bytes(row.unwrap().0[..].try_into().unwrap())).collect()
    }
}

fn delete(number: u32) -> Write {
    Write::Delete { table: Table::new(1), key: Bytes::copy_from_slice(&number.to_be_bytes()) }
}

/// The files hold few more rows than are live, whether a whole range, most of a range or scattered rows were deleted.
#[test]
fn deletions_leave_little_behind() {
    type IsAlive = fn(u32) -> bool;
    let sorts: [(&str, IsAlive); 3] = [
        ("a range", |number| number >= 45_000),
        ("all but a few", |number| number >= 45_000 || number.is_multiple_of(997)),
        ("some everywhere", |number| number.is_multiple_of(3)),
    ];
    for (name, is_alive) in sorts {
        let mut deleting = Deleting::new();
        deleting.apply((0..50_000).map(|number| put(number, 60)));
        assert!(deleting.compacted().rows >= 50_000);
        deleting.apply((0..50_000).filter(|number| !is_alive(*number)).map(delete));
        let row_counts = deleting.compacted();
        let alive: Vec<u32> = (0..50_000).filter(|number| is_alive(*number)).collect();
        // At most one tombstone per sixteen rows, or a thousand, plus the rows that they hide.
        let left = 1000.max(row_counts.rows / 16);
        assert!(row_counts.tombstones <= left && row_counts.rows <= alive.len() as u64 + 2 * left + 10, "{name}: {row_counts:?}");
        assert_eq!(deleting.rows(), alive, "{name}");
    }
}

/// The memtable limits the number of deletions, however small they are.
#[test]
fn deletions_do_not_pile_up_in_memory() {
    let mut deleting = Deleting::new();
    deleting.apply((0..20_000).map(delete));
    let inner = &deleting.store.inner;
    assert!(inner.writer.lock().deletions < 500);
    assert!(inner.tree.active_memtable().len() <= 501, "{}", inner.tree.active_memtable().len());
}

/// The library moves tombstones to the last level unchanged if no file there overlaps them.
#[test]
fn tombstones_that_hide_no_row_are_dropped() {
    let mut deleting = Deleting::new();
    deleting.apply((1..=3_000).map(|number| put(number * 100_000, 900)));
    deleting.compacted();
    let last_of_first_file = {
        let version = deleting.store.inner.tree.current_version();
        let tables: Vec<_> = version.iter_tables().map(|table| table.metadata.key_range.max().to_vec()).collect();
        let keys = tables.iter().filter_map(|key| Some(u32::from_be_bytes(key.get(1..)?.try_into().ok()?)));
        keys.min().unwrap()
    };
    deleting.apply((1..60_000).map(|behind| delete(last_of_first_file + behind)));
    let row_counts = deleting.compacted();
    assert!(row_counts.tombstones <= 2_000, "{row_counts:?}");
    // Tombstones that sort before all existing rows.
    deleting.apply((1..60_000).map(delete));
    let row_counts = deleting.compacted();
    assert!(row_counts.tombstones <= 2_000, "{row_counts:?}");
    assert_eq!(deleting.rows(), (1..=3_000).map(|number| number * 100_000).collect::<Vec<_>>());
}

/// A store whose rows were all deleted is nearly empty.
#[test]
fn deleting_all_rows_leaves_almost_nothing() {
    let mut deleting = Deleting::new();
    for _ in 0..3 {
        deleting.apply((0..30_000).map(|number| put(number, 60)));
        deleting.apply((0..30_000).map(delete));
    }
    let row_counts = deleting.compacted();
    assert!(row_counts.rows <= 2_000, "{row_counts:?}");
    assert!(deleting.rows().is_empty());
}

/// A snapshot is stable while its rows are deleted, compacted away and rewritten.
#[test]
fn a_reader_sees_what_is_compacted_away() {
    let mut deleting = Deleting::new();
    deleting.apply((0..20_000).map(|number| put(number, 60)));
    deleting.compacted();
    let before = deleting.store.snapshot();
    deleting.apply((0..20_000).map(delete));
    deleting.compacted();
    deleting.apply((0..100).map(|number| put(number, 61)));
    deleting.compacted();
    let seen = before.range(Table::new(1), Bound::Unbounded, Bound::Unbounded);
    assert_eq!(seen.map(|row| row.unwrap().1.len()).filter(|length| *length == 60).count(), 20_000);
    drop(before);
    deleting.apply([delete(50)].into_iter());
    let row_counts = deleting.compacted();
    assert!(row_counts.rows <= 100 + 2 * 1000 + 10, "{row_counts:?}");
    assert_eq!(deleting.rows().len(), 99);
}

/// A store with many sorted runs that becomes idle after this long.
fn scattered(idle_after: Duration) -> (tempfile::TempDir, LsmTreeStore, Strategies) {
    let engine = LsmTreeEngine::new(LsmTreeOptions { idle_after, ..small().options });
    let directory = tempfile::tempdir().unwrap();
    let store = LsmTreeStore::open(&engine, directory.path()).unwrap();
    // Every batch overlaps all the others.
    for index in 1..=90_u32 {
        let writes: Vec<_> = (0..200).map(|row| put(row * 100 + index, 60)).collect();
        store.apply(&writes, at(u64::from(index))).unwrap();
    }
    store.persist().unwrap();
    (directory, store, Strategies::new(&engine.options))
}

fn numbers(store: &LsmTreeStore) -> Vec<u32> {
    let snapshot = store.snapshot();
    let rows = snapshot.range(Table::new(1), Bound::Unbounded, Bound::Unbounded);
    rows.map(|row| u32::from_be_bytes(row.unwrap().0[..].try_into().unwrap())).collect()
}

/// Leveled compaction leaves several runs and idle compaction leaves one. Small later writes form a single second run, and large
/// ones are merged into the first.
#[test]
fn idle_compaction_leaves_one_run() {
    let (directory, store, strategies) = scattered(Duration::from_secs(100_000));
    let inner = &store.inner;
    inner.flush_and_compact(&strategies).unwrap();
    let runs = || inner.runs().iter().sum::<usize>();
    assert!(runs() > 1 && inner.has_large_upper_levels().unwrap(), "there is nothing to settle: {}", runs());
    let before = numbers(&store);
    assert_eq!(before.len(), 90 * 200);
    let compact_idle = || {
        // Let the background thread finish first.
        while inner.background.lock().wanted {
            std::thread::yield_now();
        }
        inner.compact_idle(&strategies).unwrap();
    };
    compact_idle();
    assert_eq!(runs(), 1);
    assert_eq!(numbers(&store), before);
    let tables = files(&directory.path().join("tree").join("tables"));
    assert_eq!(tables.len(), inner.tree.table_count(), "files are left that nothing refers to");

    let add = |index: u32, rows: u32| {
        let writes: Vec<_> = (0..rows).map(|row| put(row * 100, 60)).collect();
        store.apply(&writes, at(u64::from(index))).unwrap();
        store.persist().unwrap();
        inner.flush_and_compact(&strategies).unwrap();
        compact_idle();
    };
    let last_level = || {
        inner
            .tree
            .current_version()
            .iter_levels()
            .last()
            .unwrap()
            .iter()
            .flat_map(|run| run.iter())
            .map(::lsm_tree::Table::id)
            .collect::<Vec<_>>()
    };
    let whole = last_level();
    for index in 91..96 {
        add(index, 20);
        assert_eq!(runs(), 2, "a little is one run, and not worth writing everything for");
        assert_eq!(last_level(), whole);
    }
    add(96, 4_000);
    assert_eq!(runs(), 1);
    assert_eq!(numbers(&store).len(), 90 * 200 + 4_000);
}

/// Idle compaction starts by itself. The previous test shows that leveled compaction alone would leave several runs.
#[test]
fn idle_compaction_starts_by_itself() {
    let (_directory, store, _) = scattered(Duration::from_millis(20));
    while store.inner.has_large_upper_levels().unwrap() {
        std::thread::sleep(Duration::from_millis(5));
    }
    assert_eq!(numbers(&store).len(), 90 * 200);
}

/// `skip_to` stops at its sentinel row and does not step over tombstones beyond it. The test makes those unreadable.
#[test]
fn a_skip_does_not_scan_tombstones_beyond_its_end() {
    let directory = tempfile::tempdir().unwrap();
    let store = LsmTreeStore::open(&small(), directory.path()).unwrap();
    stop_compaction(&store);
    let dead = (10..3_000).map(delete);
    store.apply(&[put(1, 10), put(2, 10)].into_iter().chain(dead).collect::<Vec<_>>(), at(1)).unwrap();
    store.persist().unwrap();
    drop(store);
    corrupt_table_file(directory.path());

    let store = LsmTreeStore::open(&small(), directory.path()).unwrap();
    let snapshot = store.snapshot();
    let rows = |to: Bound<u32>| {
        let to = to.map(u32::to_be_bytes);
        let rows = snapshot.skip_to(Table::new(1), &1_u32.to_be_bytes(), to.as_ref().map(|to| &to[..]));
        rows.map(|row| row.map(|_| ())).collect::<Result<Vec<_>, _>>()
    };
    for _ in 0..2 {
        assert_eq!(rows(Bound::Excluded(3)).unwrap().len(), 2);
        assert_eq!(rows(Bound::Included(2)).unwrap().len(), 2);
        assert!(matches!(rows(Bound::Unbounded), Err(KeyValueError::Corrupt { .. })));
    }
}

/// A batch becomes visible only after the gaps that it affects are invalidated. Otherwise a reader could get a stale gap.
#[test]
fn a_batch_is_visible_only_after_its_gaps_are_invalidated() {
    let directory = tempfile::tempdir().unwrap();
    let store = LsmTreeStore::open(&small(), directory.path()).unwrap();
    store.apply(&[put(5, 10)], at(1)).unwrap();
    let first = || store.snapshot().skip_to(Table::new(1), &[], Bound::Unbounded).next().unwrap().unwrap().0;
    assert_eq!(first()[..], 5_u32.to_be_bytes());
    let gaps = store.inner.gaps.lock();
    std::thread::scope(|scope| {
        let applying = scope.spawn(|| store.apply(&[put(3, 10)], at(2)).unwrap());
        while store.inner.writer.try_lock().is_some() {
            std::thread::yield_now();
        }
        // Long enough for the batch to become visible if it were not blocked.
        std::thread::sleep(WAIT);
        assert_eq!(store.applied(), Some(at(1)));
        drop(gaps);
        applying.join().unwrap();
    });
    assert_eq!(first()[..], 3_u32.to_be_bytes());
}

/// An open file would prevent unmounting the disk, so a failed disk could not return before the next restart.
#[test]
fn a_store_that_was_closed_holds_no_file_open() {
    let engine = small();
    let directory = tempfile::tempdir().unwrap();
    filled(directory.path(), &engine);
    assert!(read_all(&engine, directory.path()).unwrap() > 0);
    let open = std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    let held: Vec<_> = open.filter(|file| file.starts_with(directory.path())).collect();
    assert!(held.is_empty(), "{held:?}");
}

/// Tombstones before the head of a queue are stepped over once. The test makes them unreadable afterwards.
#[test]
fn tombstones_before_a_queue_are_scanned_once() {
    let directory = tempfile::tempdir().unwrap();
    let engine =
        LsmTreeEngine::new(LsmTreeOptions { cache_bytes: 0, idle_after: Duration::from_secs(100_000), ..small().options });
    let store = LsmTreeStore::open(&engine, directory.path()).unwrap();
    stop_compaction(&store);
    store.apply(&(0..3_000).map(delete).chain([put(3_000, 10), put(3_001, 10)]).collect::<Vec<_>>(), at(1)).unwrap();
    store.persist().unwrap();
    let head = || {
        let row = store.snapshot().skip_to(Table::new(1), &[], Bound::Unbounded).next();
        row.map(|row| u32::from_be_bytes(row.unwrap().0[..].try_into().unwrap()))
    };
    assert_eq!(head(), Some(3_000));
    corrupt_table_file(directory.path());
    assert!(store.snapshot().range(Table::new(1), Bound::Unbounded, Bound::Unbounded).next().unwrap().is_err());
    let steps = [(delete(3_000), Some(3_001)), (delete(3_001), None), (delete(7), None), (put(3_002, 2_000), Some(3_002))];
    for (index, (write, expected)) in (2..).zip(steps) {
        store.apply(&[write], at(index)).unwrap();
        assert_eq!((head(), head()), (expected, expected));
        let rows = store.snapshot().range(Table::new(1), Bound::Included(&[0]), Bound::Unbounded).collect::<Result<Vec<_>, _>>();
        assert_eq!(rows.unwrap().len(), usize::from(expected.is_some()));
    }
}

/// Stops the background thread, so that tombstones stay in the file that they are flushed to.
fn stop_compaction(store: &LsmTreeStore) {
    store.inner.background.lock().stop = true;
    // Waits for a round that has already started.
    drop(store.inner.merging.lock());
}

/// Flips a bit in the only table file.
fn corrupt_table_file(directory: &Path) {
    let tables = files(&directory.join("tree").join("tables"));
    let [table] = tables.as_slice() else { panic!("one file was expected: {tables:?}") };
    let mut content = std::fs::read(table).unwrap();
    let middle = content.len() / 2;
    content[middle] ^= 0x40;
    std::fs::write(table, content).unwrap();
}

/// A failed flush leaves no files, and the cleanup deletes nothing that the store or an open snapshot needs.
#[test]
fn a_failed_flush_leaves_no_files() {
    let (directory, store, strategies) = scattered(Duration::from_secs(100_000));
    let inner = &store.inner;
    let tree = directory.path().join("tree");
    let reader = store.snapshot();
    for index in 91..100 {
        store.apply(&[put(index, 2_000)], at(index.into())).unwrap();
        store.persist().unwrap();
    }
    inner.flush_and_compact(&strategies).unwrap();
    let all = || [files(&tree.join("tables")), files(&tree.join("blobs"))];
    let before = all();
    assert!(before[0].len() > inner.tree.table_count(), "no file is kept for the reader alone");

    let next_list = tree.join(format!("v{}", inner.tree.current_version().id() + 1));
    std::fs::create_dir(&next_list).unwrap();
    store.apply(&[put(100, 2_000)], at(100)).unwrap();
    assert!(matches!(store.persist(), Err(KeyValueError::Io { .. })));
    let is_as_before = (0..600).any(|_| {
        std::thread::sleep(WAIT);
        all() == before
    });
    assert!(is_as_before, "{:?}", all());
    for open in files("/proc/self/fd".as_ref()) {
        let is_removed = || open.read_link().is_ok_and(|file| file.starts_with(&tree) && !file.exists());
        assert!(
            !is_removed() || open.metadata().map_or(0, |found| found.len()) == 0 || !is_removed(),
            "it is open, and takes space"
        );
    }
    assert_eq!(reader.range(Table::new(1), Bound::Unbounded, Bound::Unbounded).flatten().count(), 90 * 200);

    std::fs::remove_dir(&next_list).unwrap();
    assert_eq!(store.persist().unwrap(), Some(at(100)));
    let newest = inner.tree.current_version().id();
    assert!(manifest::unreferenced(&tree, newest - 1).is_err(), "the files of a list that is in force were called unlisted");
    drop((reader, store));
    assert_eq!(read_all(&small(), directory.path()).unwrap(), 90 * 200 + 10);
}
