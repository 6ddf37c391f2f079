//! The cost of a listing page, counted in rows and seeks, depends on its length and not on the size of the bucket.

use std::cell::Cell;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::embedded::keyvalue::lsm_tree::{LsmTreeEngine, LsmTreeOptions};
use cairn_catalog::embedded::keyvalue::model::Model;
use cairn_catalog::embedded::keyvalue::{KeyValue, KeyValueEngine, Position, Snapshot, Table, Write};
use cairn_catalog::embedded::log::writes::encoded_length;
use cairn_catalog::state::reader::RowIterator;
use cairn_catalog::state::tables::{CURRENT, HISTORY_STARTS, NONCURRENT, current_key, noncurrent_key};
use cairn_catalog::state::{Command, Outcome, Overlay, Query, QueryResult, StateReader, run_query, sequence};
use cairn_catalog::{
    CatalogResult, DeleteTarget, DeleteVersions, GetVersion, Limits, ListEntry, ListObjects, ListPosition, ListScope,
    ListUploads, ListVersions, ListedObject, NewContent, ObjectPage, PutVersion, VersionPage, VersionPosition, WriteCondition,
};
use cairn_testkit::catalog_conformance::{World, attributes, key};
use cairn_types::codec::Record;
use cairn_types::records::{MarkerRecord, VersionRecord, VersionRow, Versioning};
use cairn_types::{BucketId, CatalogTime, Now, ObjectKey, SessionId, VersionId, WallTime};

use crate::state_machine::InMemory;

/// A state that counts its reads.
struct Counted {
    snapshot: Box<dyn Snapshot>,
    rows: Cell<usize>,
    seeks: Cell<usize>,
    /// Range seeks, which step over tombstones until they find a row.
    scans: Cell<usize>,
    /// Range seeks for which the store may cache the gap.
    skips: Cell<usize>,
}

impl Counted {
    fn new(snapshot: Box<dyn Snapshot>) -> Self {
        Self { snapshot, rows: Cell::new(0), seeks: Cell::new(0), scans: Cell::new(0), skips: Cell::new(0) }
    }
}

impl StateReader for Counted {
    fn get(&self, table: Table, key: &[u8]) -> CatalogResult<Option<Bytes>> {
        self.seeks.set(self.seeks.get() + 1);
        StateReader::get(&self.snapshot, table, key)
    }

    fn range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> RowIterator<'_> {
        self.seeks.set(self.seeks.get() + 1);
        // Each deletion by ID looks up its bucket's row of that table, which passes no version.
        self.scans.set(self.scans.get() + usize::from(table != HISTORY_STARTS));
        Box::new(StateReader::range(&self.snapshot, table, from, to).inspect(|_| self.rows.set(self.rows.get() + 1)))
    }

    fn skip_to(&self, table: Table, from: &[u8], to: Bound<&[u8]>) -> RowIterator<'_> {
        self.skips.set(self.skips.get() + usize::from(table != HISTORY_STARTS));
        self.range(table, Bound::Included(from), to)
    }
}

/// A store with one bucket, filled by writing rows directly.
struct Filled {
    store: Arc<dyn KeyValue>,
    bucket: BucketId,
    session: SessionId,
    version: VersionRecord,
    written: u64,
}

impl Filled {
    /// Has the rows of a bucket with one small object, except the object's current version.
    async fn new() -> Self {
        Self::in_store(Arc::new(Model::default())).await
    }

    async fn in_store(store: Arc<dyn KeyValue>) -> Self {
        let subject = InMemory::new(0);
        let world = World::new(&subject).await;
        world.put("a", 1, "text").await;
        for number in 0..3000 {
            let name = if number < 1500 { format!("many/{number:05}") } else { "one".to_owned() };
            cairn_testkit::catalog_conformance::uploads::create(&world, &name).await;
        }
        let snapshot = subject.catalog.machine().snapshot().expect("the rows");
        let row = snapshot.get(CURRENT, &current_key(world.bucket, b"a")).expect("a row").expect("a version");
        let VersionRow::Version(version) = VersionRow::decode(&row).expect("a version") else { panic!("a marker") };
        let mut writes = Vec::new();
        for table in cairn_catalog::state::tables::ALL.iter().map(|spec| spec.table).filter(|table| *table != CURRENT) {
            for row in snapshot.range(table, Bound::Unbounded, Bound::Unbounded) {
                let (key, value) = row.expect("a row");
                writes.push(Write::Put { table, key, value });
            }
        }
        let mut filled = Self { store, bucket: world.bucket, session: world.session, version, written: 0 };
        filled.apply(&writes);
        filled
    }

    fn apply(&mut self, writes: &[Write]) {
        self.written += 1;
        self.store.apply(writes, Position { index: self.written, epoch: 1, checksum: 0 }).expect("applied");
    }

    /// Writes current versions of these keys.
    fn put(&mut self, keys: impl Iterator<Item = String>) {
        let value = VersionRow::Version(self.version.clone()).encode();
        let row =
            |name: String| Write::Put { table: CURRENT, key: current_key(self.bucket, name.as_bytes()), value: value.clone() };
        let writes: Vec<Write> = keys.map(row).collect();
        self.apply(&writes);
    }

    /// Writes rows to [`NONCURRENT`]: for each key, a delete marker on top of `old_versions` versions.
    fn put_deleted(&mut self, keys: impl Iterator<Item = String>, old_versions: u64) {
        let mut writes = Vec::new();
        for name in keys {
            for sequence in 0..=old_versions {
                let mut version = self.version.clone();
                version.summary.sequence = sequence;
                let row = if sequence == old_versions {
                    let id = VersionId::Id([7; 16]);
                    VersionRow::Marker(MarkerRecord { sequence, id, last_modified: WallTime(1), created: CatalogTime(1) })
                } else {
                    VersionRow::Version(version)
                };
                let key = noncurrent_key(self.bucket, name.as_bytes(), sequence);
                writes.push(Write::Put { table: NONCURRENT, key, value: row.encode() });
            }
        }
        self.apply(&writes);
    }

    fn query(&self, query: Query) -> (QueryResult, usize, usize) {
        let counted = Counted::new(self.store.snapshot());
        let response = run_query(&counted, &Limits::default(), CatalogTime(1), query).expect("a response");
        (response, counted.rows.get(), counted.seeks.get())
    }

    /// The cost of a command: rows read, seeks, rows to write and bytes to write. Nothing is applied.
    fn sequence(&self, command: Command) -> (Outcome, [usize; 4]) {
        let counted = Counted::new(self.store.snapshot());
        let now = Now { catalog: CatalogTime(1), wall: WallTime(1) };
        let sequenced = sequence(&counted, &Overlay::default(), &Limits::default(), now, command, None);
        let bytes = sequenced.writes.iter().map(encoded_length).sum();
        let cost = [counted.rows.get(), counted.seeks.get(), sequenced.writes.len(), bytes];
        (sequenced.result.expect("an outcome"), cost)
    }

    fn put_command(&self, key: ObjectKey) -> Command {
        let session = self.session;
        let bucket = self.bucket;
        let content = NewContent::Inline(Bytes::from_static(&[1; 4096]));
        Command::PutVersion(PutVersion {
            event: cairn_types::records::Event::Put,
            session,
            bucket,
            key,
            content,
            attributes: attributes(7),
            condition: WriteCondition::None,
        })
    }

    /// The writes of a command.
    fn writes(&self, command: Command) -> Vec<Write> {
        let now = Now { catalog: CatalogTime(1), wall: WallTime(1) };
        let sequenced = sequence(&self.store.snapshot(), &Overlay::default(), &Limits::default(), now, command, None);
        sequenced.result.expect("an outcome");
        sequenced.writes
    }

    /// Persists the store and waits until its files hold at most `rows_max` rows.
    fn compacted_to(&self, rows_max: u64) -> bool {
        self.store.persist().expect("persisted");
        let is_there = || self.store.statistics().rows <= rows_max;
        for _ in 0..2_000 {
            if is_there() {
                return true;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        is_there()
    }

    fn scope(&self, prefix: &str, delimiter: Option<&str>, limit: u32) -> ListScope {
        ListScope { bucket: self.bucket, prefix: prefix.to_owned(), delimiter: delimiter.map(str::to_owned), limit }
    }

    fn objects(&self, scope: ListScope, after: Option<ListPosition>) -> (ObjectPage, usize, usize) {
        match self.query(Query::ListObjects(ListObjects { scope, after })) {
            (QueryResult::ListObjects(page), rows, seeks) => (page, rows, seeks),
            _ => panic!("unexpected response"),
        }
    }

    fn versions(&self, scope: ListScope, after: Option<VersionPosition>) -> (VersionPage, usize, usize) {
        match self.query(Query::ListVersions(ListVersions { scope, after })) {
            (QueryResult::ListVersions(page), rows, seeks) => (page, rows, seeks),
            _ => panic!("unexpected response"),
        }
    }

    /// Lists all pages. Returns the names and the most rows that any page read.
    fn all_pages(&self, prefix: &str, delimiter: Option<&str>, limit: u32) -> (Vec<String>, usize) {
        let mut names = Vec::new();
        let mut after = None;
        let mut rows_max = 0;
        loop {
            let (page, rows, _) = self.objects(self.scope(prefix, delimiter, limit), after);
            rows_max = rows_max.max(rows);
            names.extend(page.entries.iter().map(name));
            if !page.is_truncated {
                return (names, rows_max);
            }
            after = page.entries.last().map(|last| match last {
                ListEntry::Item(object) => ListPosition::Key(object.key.to_string()),
                ListEntry::Prefix(prefix) => ListPosition::Prefix(prefix.clone()),
            });
        }
    }
}

fn name(entry: &ListEntry<ListedObject>) -> String {
    match entry {
        ListEntry::Item(object) => object.key.to_string(),
        ListEntry::Prefix(prefix) => format!("{prefix}..."),
    }
}

/// An unconditional deletion.
fn target(name: &str, version_id: Option<VersionId>) -> DeleteTarget {
    DeleteTarget { key: key(name), version_id, condition: WriteCondition::None, bypasses_governance: false }
}

fn in_folders(folders: usize, keys: usize) -> impl Iterator<Item = String> {
    (0..folders).flat_map(move |folder| (0..keys).map(move |number| format!("f{folder:03}/{number:06}")))
}

/// Ten common prefixes of ten thousand keys each are ten entries and cost ten seeks.
#[tokio::test(start_paused = true)]
#[ignore = "suite: catalog-costs"]
async fn a_folder_costs_one_seek_however_much_is_in_it() {
    let mut filled = Filled::new().await;
    filled.put(in_folders(10, 10_000).chain(["top".to_owned()]));
    let (page, rows, seeks) = filled.objects(filled.scope("", Some("/"), 1000), None);
    assert_eq!(page.entries.iter().map(name).collect::<Vec<_>>()[8..], ["f008/...", "f009/...", "top"]);
    assert_eq!((page.entries.len(), page.is_truncated), (11, false));
    // One row per entry. One seek after each prefix, one at the start and one for the bucket.
    assert_eq!((rows, seeks), (11, 12));
    // Old versions and delete markers are in a second table, so they at most double the cost.
    filled.put_deleted(in_folders(10, 5_000), 1);
    let (page, rows, seeks) = filled.versions(filled.scope("", Some("/"), 1000), None);
    assert_eq!((page.entries.len(), page.is_truncated), (11, false));
    assert!(rows <= 2 * 11 && seeks <= 2 * 12, "{rows} rows, {seeks} seeks");
    // 1,500 uploads under one prefix, and as many for one key.
    let scope = filled.scope("", Some("/"), 1000);
    let (QueryResult::ListUploads(page), rows, seeks) = filled.query(Query::ListUploads(ListUploads { scope, after: None }))
    else {
        panic!("unexpected response")
    };
    assert_eq!((page.entries.len(), page.is_truncated), (1000, true));
    assert!(rows <= 1002 && seeks <= 4, "{rows} rows, {seeks} seeks");
}

/// Prefixes nested as deep as the key length allows. Each level has one key, a prefix with 200 keys, and the next level.
#[tokio::test(start_paused = true)]
#[ignore = "suite: catalog-costs"]
async fn a_deep_prefix_costs_what_the_root_does() {
    let mut filled = Filled::new().await;
    let prefixes = || (0..=500).map(|depth| "d/".repeat(depth));
    filled.put(prefixes().map(|prefix| format!("{prefix}key")));
    filled.put(prefixes().flat_map(|prefix| in_folders(1, 200).map(move |name| format!("{prefix}{name}"))));
    for prefix in prefixes().take(500) {
        let (page, rows, seeks) = filled.objects(filled.scope(&prefix, Some("/"), 1000), None);
        let names: Vec<_> = page.entries.iter().map(name).collect();
        assert_eq!(names, ["d/...", "f000/...", "key"].map(|name| format!("{prefix}{name}")));
        assert_eq!((rows, seeks), (3, 4), "below {} bytes", prefix.len());
        let (page, rows, seeks) = filled.objects(filled.scope(&format!("{prefix}f000/"), None, 1000), None);
        assert_eq!((page.entries.len(), rows, seeks), (200, 200, 2), "below {} bytes", prefix.len());
    }
}

/// A page's cost does not depend on its position, the surrounding rows, or how much was deleted.
#[tokio::test(start_paused = true)]
#[ignore = "suite: catalog-costs"]
async fn a_page_costs_what_it_shows() {
    let mut filled = Filled::new().await;
    // 100,000 rows of deleted keys precede all live keys.
    filled.put_deleted((0..20_000).map(|number| format!("dead/{number:06}")), 4);
    filled.put((0..30_000).map(|number| format!("live/{number:06}")));
    let (page, rows, seeks) = filled.objects(filled.scope("", None, 1000), None);
    assert_eq!((page.entries.len(), page.is_truncated), (1000, true));
    assert_eq!((rows, seeks), (1001, 2));
    let (names, rows_max) = filled.all_pages("", None, 1000);
    assert_eq!((names.len(), rows_max), (30_000, 1001));
    assert_eq!(names[29_999], "live/029999");
    // Deleted keys are neither listed nor scanned.
    let (page, rows, _) = filled.objects(filled.scope("dead/", None, 1000), None);
    assert_eq!((page.entries.len(), page.is_truncated), (0, false));
    assert_eq!(rows, 0, "it read past the prefix, where any number of rows may be deleted");
    // List 1,000 of the 100,000 versions.
    let (page, rows, seeks) = filled.versions(filled.scope("", None, 1000), None);
    assert_eq!((page.entries.len(), page.is_truncated), (1000, true));
    assert!(rows <= 1003 && seeks <= 4, "{rows} rows, {seeks} seeks");
    // Resume in the middle of a key's versions.
    let after = Some(VersionPosition::Version(key("dead/010000"), VersionId::Id([0; 16])));
    let (page, rows, seeks) = filled.versions(filled.scope("", None, 1000), after);
    assert_eq!((page.entries.len(), page.is_truncated), (1000, true));
    assert!(rows <= 1010 && seeks <= 8, "{rows} rows, {seeks} seeks");
}

/// An empty request reads nothing, and prefixes and positions of any length or content give correct results.
#[tokio::test(start_paused = true)]
async fn unusual_listings_are_correct_and_cheap() {
    let mut filled = Filled::new().await;
    let odd = [
        "a\u{0}",
        "a\u{0}\u{0}b",
        "a\u{1}",
        "\u{7f}",
        "\u{80}",
        "é/é",
        "\u{ffff}",
        "\u{10ffff}",
        "\u{10ffff}\u{10ffff}",
        "//",
        "///x",
        "/",
    ];
    filled.put(odd.iter().map(|name| (*name).to_owned()).chain(in_folders(3, 10)));
    let (page, rows, _) = filled.objects(filled.scope("", None, 0), None);
    assert_eq!((page.entries.len(), page.is_truncated, rows), (0, false, 0));
    // Every page size gives the same result, in byte order.
    for delimiter in [None, Some("/"), Some("//"), Some("\u{0}"), Some("\u{10ffff}")] {
        let (expected, _) = filled.all_pages("", delimiter, 1000);
        let mut sorted = expected.clone();
        sorted.sort();
        sorted.dedup();
        assert_eq!(expected, sorted, "{delimiter:?}");
        for limit in 1..8 {
            let (names, rows_max) = filled.all_pages("", delimiter, limit);
            assert_eq!(names, expected, "{delimiter:?} by {limit}");
            assert!(rows_max <= limit as usize + 1);
        }
    }
    // A prefix after all keys, and one longer than any key.
    for prefix in ["\u{10ffff}\u{10ffff}\u{10ffff}".to_owned(), "f".repeat(5000)] {
        let (page, rows, _) = filled.objects(filled.scope(&prefix, Some("/"), 1000), None);
        assert_eq!((page.entries.len(), page.is_truncated), (0, false));
        assert!(rows <= 1);
    }
    // Resuming inside a common prefix neither lists nor scans it.
    let after = Some(ListPosition::Key("f001/000004".to_owned()));
    let (page, rows, _) = filled.objects(filled.scope("f", Some("/"), 1000), after);
    assert_eq!(page.entries.iter().map(name).collect::<Vec<_>>(), ["f002/..."]);
    assert!(rows <= 2, "{rows} rows");
}

/// A request for one object costs the same in any bucket size, and deleting a thousand costs at most a thousand times that.
#[tokio::test(start_paused = true)]
#[ignore = "suite: catalog-costs"]
async fn one_object_costs_the_same_however_many_there_are() {
    let mut costs = Vec::new();
    for objects in [3_000, 60_000] {
        let mut filled = Filled::new().await;
        filled.put((0..objects).map(|number| format!("live/{number:06}")));
        let name = |number: usize| key(&format!("live/{number:06}"));
        let bucket = filled.bucket;
        let get = GetVersion { bucket, key: name(1_500), version_id: None, part_number: None, with_content: false };
        let (_, rows, seeks) = filled.query(Query::GetVersion(get));
        let put = |key| filled.put_command(key);
        let (_, new) = filled.sequence(put(name(999_999)));
        let (_, over) = filled.sequence(put(name(1_500)));
        let target = |number: usize| target(&format!("live/{number:06}"), None);
        let delete = |count: usize| {
            Command::DeleteVersions(DeleteVersions { bucket, targets: (1_000..1_000 + count).map(target).collect() })
        };
        let (Outcome::DeleteVersions(deleted), one) = filled.sequence(delete(1)) else { panic!("another outcome") };
        assert!(deleted[0].is_ok());
        let (Outcome::DeleteVersions(deleted), all) = filled.sequence(delete(1_000)) else { panic!("another outcome") };
        assert!(deleted.len() == 1_000 && deleted.iter().all(Result::is_ok));
        assert!(all.iter().zip(one).all(|(all, one)| *all <= 1_000 * one), "{all:?}, and {one:?} for one");
        costs.push([[rows, seeks, 0, 0], new, over, one, all]);
    }
    assert_eq!(
        costs[0], costs[1],
        "rows read, seeks, rows and bytes to write: of a look-up, a new object, an overwrite, deletions"
    );
    assert!(costs[0][..4].iter().all(|[rows, seeks, ..]| rows + seeks < 20), "{costs:?}");
}

/// A hundred thousand versions under a delete marker or a current version do not slow down listings or operations on the key.
#[tokio::test(start_paused = true)]
#[ignore = "suite: catalog-costs"]
async fn a_key_costs_the_same_however_many_versions_it_has() {
    let mut costs = Vec::new();
    for versions in [2, 100_000] {
        let mut filled = Filled::new().await;
        filled.put(["a", "k", "z"].into_iter().map(str::to_owned));
        filled.put_deleted(["deleted", "k"].into_iter().map(str::to_owned), versions);
        let (page, rows, seeks) = filled.objects(filled.scope("", None, 1000), None);
        assert_eq!(page.entries.iter().map(name).collect::<Vec<_>>(), ["a", "k", "z"]);
        let listed = [rows, seeks, 0, 0];
        let (page, rows, seeks) = filled.versions(filled.scope("", None, 2), None);
        assert!(page.is_truncated);
        let listed_versions = [rows, seeks, 0, 0];
        // Resume after the key, and among its versions.
        let behind = Some(VersionPosition::Name(ListPosition::Key("k".to_owned())));
        let (page, rows, seeks) = filled.versions(filled.scope("", None, 2), behind);
        assert_eq!((page.entries.len(), page.is_truncated), (1, false));
        let listed_behind = [rows, seeks, 0, 0];
        let among = Some(VersionPosition::Version(key("deleted"), VersionId::Id([7; 16])));
        let (_, rows, seeks) = filled.versions(filled.scope("deleted", None, 1), among);
        let listed_among = [rows, seeks, 0, 0];
        let mut done = vec![listed, listed_versions, listed_behind, listed_among];
        for name in ["deleted", "k"] {
            let bucket = filled.bucket;
            let get = GetVersion { bucket, key: key(name), version_id: None, part_number: None, with_content: false };
            let counted = Counted::new(filled.store.snapshot());
            let _ = run_query(&counted, &Limits::default(), CatalogTime(1), Query::GetVersion(get));
            done.push([counted.rows.get(), counted.seeks.get(), 0, 0]);
            done.push(filled.sequence(filled.put_command(key(name))).1);
            let targets = vec![target(name, None)];
            done.push(filled.sequence(Command::DeleteVersions(DeleteVersions { bucket, targets })).1);
        }
        costs.push(done);
    }
    assert_eq!(costs[0], costs[1], "rows read, seeks, rows and bytes to write");
    assert!(costs[0].iter().all(|[rows, seeks, ..]| rows + seeks < 20), "{costs:?}");
}

/// Versions are deleted newest first, in listing order. The new current version is searched for only once.
#[tokio::test]
async fn deleting_the_versions_of_a_key_needs_one_seek() {
    let subject = InMemory::new(0);
    let world = World::new(&subject).await;
    world.set_versioning(Versioning::Enabled).await;
    for hides in [false, true] {
        let name = if hides { "hidden" } else { "written" };
        let mut ids = vec![world.put(name, 0, "oldest").await.version_id];
        for number in 1..=200 {
            let marker = if hides { world.delete(name, None).await.expect("hidden").version_id } else { None };
            ids.push(marker.unwrap_or(if hides { VersionId::Null } else { world.put(name, number, "text").await.version_id }));
        }
        let targets: Vec<_> = ids.iter().skip(1).rev().map(|id| target(name, Some(*id))).collect();
        let request = DeleteVersions { bucket: world.bucket, targets };
        let counted = Counted::new(subject.catalog.machine().snapshot().expect("the rows"));
        let now = Now { catalog: CatalogTime(1 << 40), wall: WallTime(1 << 40) };
        let sequenced =
            sequence(&counted, &Overlay::default(), &Limits::default(), now, Command::DeleteVersions(request.clone()), None);
        sequenced.result.expect("deleted");
        assert_eq!((counted.scans.get(), counted.skips.get()), (1, 1), "{name}");
        let outcomes = subject.catalog.commits().delete_versions(request).await.expect("deleted");
        assert!(outcomes.iter().all(|outcome| outcome.as_ref().is_ok_and(|deleted| deleted.changed)));
        assert_eq!(world.get(name, None).await.expect("the oldest").version.summary.id, ids[0]);
    }
}

/// The reaper consumes the front of two queues, and all writes wait while it seeks there.
#[tokio::test(start_paused = true)]
async fn the_reaper_uses_the_gap_cache() {
    let counted = Counted::new(Filled::new().await.store.snapshot());
    let now = Now { catalog: CatalogTime(1), wall: WallTime(1) };
    let reap = Command::Reap(cairn_catalog::Reap { limit: 10, lead: Duration::ZERO });
    sequence(&counted, &Overlay::default(), &Limits::default(), now, reap, None).result.expect("reaped");
    assert_eq!((counted.scans.get(), counted.skips.get()), (2, 2));
}

/// On disk a deletion leaves a tombstone and the row that it hides, and a listing visits both. Few of them remain after a hundred
/// thousand deletions.
#[tokio::test(start_paused = true)]
#[ignore = "suite: catalog-costs"]
async fn listings_do_not_scan_deleted_rows() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = LsmTreeEngine::new(LsmTreeOptions { deletions_max: 1_000, tombstones_min: 2_000, ..LsmTreeOptions::default() });
    let mut filled = Filled::in_store(engine.open(directory.path()).expect("a store")).await;
    filled.store.persist().expect("persisted");
    let others = filled.store.statistics().rows;
    filled
        .put((0..100_000).map(|number| format!("dead/{number:06}")).chain((0..1_000).map(|number| format!("live/{number:04}"))));
    filled.store.persist().expect("persisted");
    assert!(filled.store.statistics().rows >= others + 101_000);
    for first in (0..100_000).step_by(1_000) {
        let targets = (first..first + 1_000).map(|number| target(&format!("dead/{number:06}"), None)).collect();
        let deletions = filled.writes(Command::DeleteVersions(DeleteVersions { bucket: filled.bucket, targets }));
        filled.apply(&deletions);
    }
    // At most two thousand tombstones, each hiding one row.
    assert!(filled.compacted_to(others + 1_000 + 2 * 2_000 + 100), "{:?}", filled.store.statistics());
    let (page, ..) = filled.objects(filled.scope("", None, 1000), None);
    assert_eq!((page.entries.len(), page.is_truncated), (1000, false));
    let (page, ..) = filled.objects(filled.scope("dead/", None, 1000), None);
    assert_eq!((page.entries.len(), page.is_truncated), (0, false));
}

/// On disk a seek visits every sorted run. A repeated listing with a delimiter needs no seek, even after writes under its
/// prefixes or compactions, and it still sees prefixes that are added or removed.
#[tokio::test(start_paused = true)]
async fn a_repeated_listing_needs_no_seeks() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut filled =
        Filled::in_store(LsmTreeEngine::new(LsmTreeOptions::default()).open(directory.path()).expect("a store")).await;
    let in_all =
        |part: usize| (0..50).flat_map(move |folder| (0..20).map(move |number| format!("f{folder:03}/{number:03}-{part}")));
    for part in 0..4 {
        filled.put(in_all(part));
        filled.store.persist().expect("persisted");
    }
    let list = |filled: &Filled| {
        let before = filled.store.statistics().seeks;
        let request = ListObjects { scope: filled.scope("", Some("/"), 1000), after: None };
        let response = run_query(&filled.store.snapshot(), &Limits::default(), CatalogTime(1), Query::ListObjects(request));
        let Ok(QueryResult::ListObjects(page)) = response else { panic!("unexpected response") };
        let names = page.entries.iter().map(name).collect::<Vec<_>>();
        (names, filled.store.statistics().seeks - before)
    };
    let delete = |filled: &mut Filled, names: &[String]| {
        let bucket = filled.bucket;
        let delete = |name: &String| Write::Delete { table: CURRENT, key: current_key(bucket, name.as_bytes()) };
        filled.apply(&names.iter().map(delete).collect::<Vec<_>>());
    };
    let (folders, seeks) = list(&filled);
    assert_eq!((folders.len(), seeks), (50, 51));
    assert_eq!(list(&filled), (folders.clone(), 0));
    for part in 5..8 {
        filled.put(in_all(part));
        filled.store.persist().expect("persisted");
        assert_eq!(list(&filled), (folders.clone(), 0));
    }
    // Add a prefix between two others. Then delete another prefix's first row, and then all its rows.
    filled.put(std::iter::once("f010-new/1".to_owned()));
    let (with_new, seeks) = list(&filled);
    assert_eq!((with_new.len(), with_new[10].as_str(), seeks), (51, "f010-new/...", 2));
    delete(&mut filled, &["f010-new/1".to_owned()]);
    delete(&mut filled, &["f020/000-0".to_owned()]);
    let (same, seeks) = list(&filled);
    assert_eq!(same, folders);
    assert!(seeks <= 3, "{seeks} seeks");
    delete(&mut filled, &(0..8).flat_map(in_all).filter(|name| name.starts_with("f020/")).collect::<Vec<_>>());
    let (fewer, seeks) = list(&filled);
    assert!(fewer.len() == 49 && !fewer.contains(&folders[20]), "{fewer:?}");
    assert!(seeks <= 2, "{seeks} seeks");
}
