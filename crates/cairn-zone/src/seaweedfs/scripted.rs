//! Tests of the engine against a scripted SeaweedFS, for responses that real processes give only in rare races.

mod access;
mod copy_states;
mod fake;
mod gateways;
mod large;
mod probes;
mod servers;
mod spread;
mod unsupported;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::Environment;
use cairn_testkit::polling::Wait;
use cairn_testkit::refusals::expect_refusals_for;
use cairn_types::{BlobId, ChunkId, Incarnation, SessionId, StoreId, ZoneIndex};
use futures::future::{BoxFuture, FutureExt as _, join_all};
use parking_lot::Mutex;

use super::format::{ChunkHeader, Fid, NeedleAddress};
use super::record::{ClusterRecord, ClusterRecordStore, EntryChange, MemoryRecordStore, RecordCache, StoredPage};
use super::settings::{Cluster, IndexSync, Settings};
use super::{Opening, ProbeResult, SeaweedZone};
use crate::{Zone, ZoneError};
use fake::{Fake, FakeVolume, Needle, Put};

fn id(counter: u64) -> ChunkId {
    ChunkId { blob: BlobId { session: SessionId(7), counter }, ordinal: 0 }
}

/// An in-memory cluster record, shared by all zones opened with it.
#[derive(Clone, Default)]
struct SharedRecord(Arc<RecordState>);

#[derive(Default)]
struct RecordState {
    stored: Arc<MemoryRecordStore>,
    /// If set, loads and saves fail with this reason.
    unavailable: Mutex<Option<&'static str>>,
    /// A hook that runs on each save.
    saved: Mutex<Option<OnSaved>>,
}

type OnSaved = Box<dyn Fn(&ClusterRecord) + Send>;

/// Runs a call on a [`MemoryRecordStore`], so that no other task can intervene.
fn at_once<T>(call: impl Future<Output = T>) -> T {
    tokio::task::unconstrained(call).now_or_never().expect("the record is in memory")
}

impl SharedRecord {
    fn head(&self) -> Option<(u64, Bytes)> {
        at_once(self.0.stored.load(Bytes::new())).expect("a page").head
    }

    /// Another gateway's view, which bypasses the faults and the hook.
    fn cache(&self) -> RecordCache {
        let head = ClusterRecord::decode(&self.head().expect("a saved record").1).expect("a record");
        RecordCache::new(self.0.stored.clone(), head, &Settings::default())
    }

    fn memory(&self) -> ClusterRecord {
        at_once(self.cache().load()).expect("a record").record.clone()
    }

    fn revision(&self) -> u64 {
        self.head().map_or(0, |(revision, _)| revision)
    }

    fn copy(&self) -> Self {
        let copy = Self::default();
        copy.restore(self);
        copy
    }

    fn restore(&self, copy: &Self) {
        self.0.stored.copy_from(&copy.0.stored);
    }

    fn set_unavailable(&self, why: Option<&'static str>) {
        *self.0.unavailable.lock() = why;
    }

    fn check(&self) -> Result<(), String> {
        self.0.unavailable.lock().map_or(Ok(()), |why| Err(why.to_owned()))
    }
}

impl ClusterRecordStore for SharedRecord {
    fn load(&self, from: Bytes) -> BoxFuture<'_, Result<StoredPage, String>> {
        async move {
            self.check()?;
            self.0.stored.load(from).await
        }
        .boxed()
    }

    fn save(&self, revision: u64, head: Bytes, changes: Vec<EntryChange>) -> BoxFuture<'_, Result<bool, String>> {
        async move {
            self.check()?;
            // Let other gateways interleave.
            tokio::task::yield_now().await;
            let is_saved = self.0.stored.save(revision, head, changes).await?;
            if is_saved && let Some(saved) = &*self.0.saved.lock() {
                saved(&self.memory());
            }
            Ok(is_saved)
        }
        .boxed()
    }
}

/// Starts a cluster and opens a new zone on it.
async fn start(settings: Settings) -> (Fake, SharedRecord, SeaweedZone) {
    let fake = Fake::start().await;
    let record = SharedRecord::default();
    let zone = open_with(&fake, settings, &record).await;
    (fake, record, zone)
}

/// Opens a zone, probes its cluster once and clears the log.
async fn open_with(fake: &Fake, settings: Settings, record: &SharedRecord) -> SeaweedZone {
    let zone = opened(fake, settings, record).await.expect("opening");
    let probed = probe(&zone).await;
    assert_eq!(probed.unverified, None);
    fake.clear_log();
    zone
}

async fn opened(fake: &Fake, settings: Settings, record: &SharedRecord) -> Result<SeaweedZone, ZoneError> {
    opened_on(Cluster::new(vec![fake.grpc.clone()]), StoreId(1), settings, record).await
}

async fn opened_on(
    cluster: Cluster,
    store: StoreId,
    settings: Settings,
    record: &SharedRecord,
) -> Result<SeaweedZone, ZoneError> {
    let opening = Opening {
        environment: Environment::real(),
        cluster,
        store,
        zone: ZoneIndex(0),
        incarnation: Incarnation(1),
        memory: Arc::new(record.clone()),
        settings: Settings { avoid_for: Duration::ZERO, volumes_in_use: 1, ..settings },
    };
    SeaweedZone::open(opening).await
}

/// Far more than a busy machine needs for a request that succeeds.
const TIMEOUT: Duration = Duration::from_secs(4);
/// For what a background task of the engine brings about.
const WAIT: Wait = Wait::up_to(Duration::from_secs(60)).every(Duration::from_millis(5));

/// A write is retried until its timeout, and failures in these tests are permanent.
fn short_timeouts() -> Settings {
    Settings { write_timeout: TIMEOUT, request_timeout: TIMEOUT, assign_timeout: TIMEOUT, ..Settings::default() }
}

/// Makes the master assign this volume from now on.
fn assign(fake: &Fake, zones: &[&SeaweedZone], volume: u32) {
    fake.assign(volume);
    for zone in zones {
        (0..100).for_each(|known| zone.core.assignments.avoid_volume(known));
    }
}

async fn write(zone: &SeaweedZone, counter: u64) -> Result<crate::Placed, ZoneError> {
    zone.write(SessionId(9), id(counter), vec![Bytes::from_static(b"some bytes")]).await
}

/// Asserts that the zone refuses a write and its retries. An attempt that times out fails the test.
async fn expect_no_write(zone: &SeaweedZone, counter: u64) {
    let refusals = expect_refusals_for(Duration::from_millis(600), super::AttemptFailure::Refused);
    probes::expect_unavailable(
        zone.write_while(SessionId(9), id(counter), vec![Bytes::from_static(b"some bytes")], refusals).await,
    );
}

/// Probes with sealing.
async fn probe(zone: &SeaweedZone) -> ProbeResult {
    zone.probe(true).await.expect("a probe")
}

/// Drives `operation` until `event`, and asserts that it is still pending then.
async fn pending_until<T: std::fmt::Debug>(operation: impl Future<Output = T>, event: impl Future<Output = ()>) {
    tokio::select! {
    result = operation => panic!("it finished without waiting: {result:?}"),
    () = event => {}
    }
}

/// Trap 2: a failed attempt is never retried under the same file ID, because SeaweedFS might report it as unchanged. Whatever the
/// attempt left is deleted.
#[tokio::test]
async fn each_attempt_uses_a_new_file_id() {
    let (fake, _, zone) = start(Settings { request_timeout: TIMEOUT, ..Settings::default() }).await;
    let bad = [
        Put::WrongSum,
        Put::Refused("volume 3 is read only"),
        Put::Unchanged,
        Put::Cut,
        Put::Hang,
        Put::Refused("mismatching cookie 1"),
    ];
    fake.puts(&bad);
    write(&zone, 1).await.expect("the attempt after the bad ones");
    let puts = fake.logged("put ");
    assert_eq!(puts.len(), bad.len() + 1);
    assert_eq!(puts.iter().collect::<BTreeSet<_>>().len(), puts.len(), "{puts:?}");
    let deleted = || fake.logged("delete ").into_iter().collect::<BTreeSet<String>>();
    WAIT.until("the failed needles are deleted", async || deleted().len() >= bad.len()).await;
    assert_eq!(deleted(), puts[..bad.len()].iter().cloned().collect(), "only the failed attempts are deleted");
}

/// Trap 1: a write is acknowledged after the index is synced, and a deletion after both files are.
#[tokio::test]
async fn nothing_is_acknowledged_before_it_is_synced() {
    let (fake, _, zone) = start(Settings::default()).await;
    let gate = fake.hold_syncs();
    let placed = {
        let mut writing = pin!(write(&zone, 1));
        pending_until(&mut writing, fake.sync_requested()).await;
        assert_eq!(fake.logged("put ").len(), 1);
        gate.add_permits(1);
        writing.await.expect("writing")
    };
    let chunks = [(placed.locator, id(1))];
    let mut deleting = pin!(zone.delete(&chunks));
    pending_until(&mut deleting, fake.sync_requested()).await;
    assert_eq!(fake.logged("delete ").len(), 1, "the sync comes after the deletion");
    gate.add_permits(1);
    assert!(deleting.await.remove(0).is_ok());
}

/// Trap 1: a failed sync acknowledges nothing.
#[tokio::test]
async fn a_failed_sync_acknowledges_nothing() {
    let (fake, _, zone) = start(Settings::default()).await;
    fake.fail_syncs(1);
    let placed = write(&zone, 1).await.expect("the second attempt");
    assert_eq!(fake.logged("put ").len(), 2, "retried under another file ID");
    fake.fail_syncs(2);
    let response = zone.delete(&[(placed.locator.clone(), id(1))]).await.remove(0);
    assert!(matches!(response, Err(ZoneError::Offline(_))), "{response:?}");
    assert!(zone.delete(&[(placed.locator, id(1))]).await.remove(0).is_ok(), "and can be repeated");
}

/// Trap 1: a version number is no evidence that a server syncs its index.
#[tokio::test]
async fn by_default_every_version_gets_a_sync_request() {
    let (fake, _, zone) = start(Settings::default()).await;
    fake.puts(&[Put::Server("SeaweedFS Volume 30GB 4.54"); 3]);
    for counter in 0..3 {
        write(&zone, counter).await.expect("writing");
    }
    assert_eq!(["put ", "unforwarded ", "sync "].map(|kind| fake.logged(kind).len()), [3, 0, 3]);
    assert_eq!(zone.read_size(), crate::ReadSize::Large);
}

/// Trap 1: each response decides, because an administrator can downgrade a server at any time.
#[tokio::test]
async fn with_skip_index_sync_only_an_old_version_gets_a_sync_request() {
    let fake = Fake::start().await;
    let cluster = Cluster { skip_index_sync: true, ..Cluster::new(vec![fake.grpc.clone()]) };
    let zone = opened_on(cluster, StoreId(1), Settings::default(), &SharedRecord::default()).await.expect("opening");
    probe(&zone).await;
    let recent = Put::Server("SeaweedFS Volume 30GB 4.53");
    let old = Put::Server("SeaweedFS Volume 30GB 4.48");
    let requests_of = async |counter, puts: &[Put]| {
        fake.clear_log();
        fake.puts(puts);
        write(&zone, counter).await.expect("writing");
        ["put ", "unforwarded ", "sync "].map(|kind| fake.logged(kind).len())
    };
    assert_eq!(requests_of(1, &[old]).await, [1, 0, 1]);
    assert_eq!(zone.read_size(), crate::ReadSize::Large);
    assert_eq!(requests_of(2, &[recent]).await, [1, 0, 1], "this write may have been forwarded");
    assert_eq!(requests_of(3, &[recent]).await, [1, 1, 0]);
    assert_eq!(zone.read_size(), crate::ReadSize::Whole, "trap 25");
    // Deleting the first attempt's needle can add a sync.
    assert!(matches!(requests_of(4, &[old, old]).await, [2, 1, (1..)]), "a downgrade repeats the write: {:?}", fake.log());
}

/// Writes that arrive during a sync share the next one.
#[tokio::test]
async fn syncs_are_shared() {
    let (fake, _, zone) = start(Settings::default()).await;
    let gate = fake.hold_syncs();
    let writing = join_all((0..20).map(|counter| write(&zone, counter)));
    let releasing = async {
        WAIT.until("all needles are sent", async || fake.logged("put ").len() == 20).await;
        gate.add_permits(100);
    };
    let (written, ()) = futures::join!(writing, releasing);
    assert!(written.iter().all(Result::is_ok));
    let syncs = fake.logged("sync ").len();
    assert!((1..=3).contains(&syncs), "{syncs} syncs for 20 writes of which 19 waited for the first");
}

/// A sync that started before a write landed does not cover it.
#[tokio::test]
async fn a_write_waits_for_a_sync_that_began_after_it() {
    let (fake, _, zone) = start(Settings::default()).await;
    let gate = fake.hold_syncs();
    let mut first = pin!(write(&zone, 1));
    pending_until(&mut first, fake.sync_requested()).await;
    let mut second = pin!(write(&zone, 2));
    pending_until(&mut second, WAIT.until("both needles are sent", async || fake.logged("put ").len() == 2)).await;
    gate.add_permits(1);
    let (written, ()) = futures::join!(&mut first, pending_until(&mut second, fake.sync_requested()));
    written.expect("the first");
    gate.add_permits(1);
    second.await.expect("the second");
}

/// With `IndexSync::Within`, the index is synced in the background.
#[tokio::test]
async fn a_deferred_index_sync_still_runs() {
    let (fake, _, zone) =
        start(Settings { index_sync: IndexSync::Within(Duration::from_millis(20)), ..Settings::default() }).await;
    let gate = fake.hold_syncs();
    write(&zone, 1).await.expect("it waits for no sync");
    gate.add_permits(10);
    WAIT.until("the first sync", async || fake.logged("sync ").len() == 1).await;
    write(&zone, 2).await.expect("writing");
    WAIT.until("the second sync", async || fake.logged("sync ").len() == 2).await;
}

/// Trap 9: "not found" is trusted only from a server that has the volume.
#[tokio::test]
async fn not_found_is_trusted_only_from_a_server_with_the_volume() {
    let (fake, _, zone) = start(Settings::default()).await;
    let placed = write(&zone, 1).await.expect("writing");
    let intact = fake.snapshot();
    fake.change(FakeVolume::lose_chunks);
    assert!(matches!(zone.read(&placed.locator, id(1), 0, 4).await, Err(ZoneError::NotFound)), "its volume is there");
    assert!(zone.delete(&[(placed.locator.clone(), id(1))]).await.remove(0).is_ok());
    fake.change(|volume| volume.lost = true);
    let response = zone.read(&placed.locator, id(1), 0, 4).await;
    assert!(matches!(response, Err(ZoneError::Offline(_))), "{response:?}");
    let response = zone.delete(&[(placed.locator.clone(), id(1))]).await.remove(0);
    assert!(matches!(response, Err(ZoneError::Offline(_))), "{response:?}");
    fake.restore(intact);
    fake.deletions(404, "volume 3 not found");
    let response = zone.delete(&[(placed.locator.clone(), id(1))]).await.remove(0);
    assert!(matches!(response, Err(ZoneError::Offline(_))), "{response:?}");
    fake.deletions(404, "already deleted");
    assert!(zone.delete(&[(placed.locator, id(1))]).await.remove(0).is_ok());
}

/// Trap 4: a listing fails if a recorded volume is missing.
#[tokio::test]
async fn a_missing_volume_fails_the_listing() {
    let (fake, _, zone) = start(Settings::default()).await;
    write(&zone, 1).await.expect("writing");
    fake.change(|volume| volume.unlisted = true);
    let response = zone.enumerate(SessionId(0), None, 10).await;
    assert!(matches!(response, Err(ZoneError::Offline(_))), "{response:?}");
    assert!(zone.usage().await.is_err());
}

/// A volume server's failure has no cause, so a chunk counts as corrupt only while the server can read other needles.
#[tokio::test]
async fn corruption_needs_two_failures_on_a_working_server() {
    let (fake, _, zone) = start(Settings::default()).await;
    let placed = write(&zone, 1).await.expect("writing");
    for abort in [false, true] {
        fake.abort_failed_reads(abort);
        fake.change(|volume| volume.closed = false);
        fake.fail_reads(1);
        assert_eq!(zone.read(&placed.locator, id(1), 0, 4).await.expect("the second time"), Bytes::from_static(b"some"));
        fake.fail_reads(2);
        let response = zone.read(&placed.locator, id(1), 0, 4).await;
        assert!(matches!(response, Err(ZoneError::Corrupt(_))), "{response:?}");
        fake.fail_reads(100);
        fake.change(|volume| volume.closed = true);
        let response = zone.read(&placed.locator, id(1), 0, 4).await;
        assert!(
            matches!(response, Err(ZoneError::Offline(_))),
            "no file handles, or a volume that is being closed: {response:?}"
        );
    }
}

fn needle(counter: u64, offset: u64) -> Needle {
    let header = ChunkHeader {
        store: StoreId(1),
        zone: ZoneIndex(0),
        incarnation: Incarnation(1),
        session: SessionId(9),
        id: id(counter),
    };
    Needle { key: super::format::key(SessionId(9), counter), offset, listed_offset: None, header: header.encode() }
}

/// Trap 11: a vacuum between two pages of a scan moves needles to other offsets.
#[tokio::test]
async fn a_scan_continues_across_a_vacuum() {
    let (fake, _, zone) = start(Settings::default()).await;
    write(&zone, 100).await.expect("so that the volume is listed");
    fake.hold((1..=4).map(|counter| needle(counter, counter * 800)).collect());
    let mut page = zone.enumerate(SessionId(0), None, 2).await.expect("listing");
    let mut seen: Vec<_> = page.found.iter().map(|found| found.id).collect();
    assert_eq!(seen, [id(1), id(2)]);
    // Needles 3 and 4 move to the offsets of 2 and 3.
    fake.hold((2..=4).map(|counter| needle(counter, (counter - 1) * 800)).collect());
    fake.change(|volume| volume.revision += 1);
    while let Some(next) = page.next {
        page = zone.enumerate(SessionId(0), Some(next), 2).await.expect("listing on");
        seen.extend(page.found.iter().map(|found| found.id));
    }
    assert_eq!(seen, (1..=4).map(id).collect::<Vec<_>>());
    assert_eq!(fake.logged("index").len(), 2, "once for the scan, and once more after the vacuum");
}

/// Foreign needles and corrupt headers are skipped. Needles of earlier sessions are not even read.
#[tokio::test]
async fn a_scan_skips_foreign_needles_and_earlier_sessions() {
    let (fake, _, zone) = start(Settings::default()).await;
    write(&zone, 100).await.expect("so that the volume is listed");
    let theirs = Needle { header: Bytes::from(vec![7; 64]), ..needle(2, 1_600) };
    let earlier = Needle { key: super::format::key(SessionId(8), 1), ..needle(3, 2_400) };
    fake.hold(vec![needle(1, 800), theirs, earlier]);
    let page = zone.enumerate(SessionId(9), None, 10).await.expect("listing");
    assert_eq!(page.found.iter().map(|found| found.id).collect::<Vec<_>>(), [id(1)]);
    assert_eq!(page.found[0].length, 100);
    assert!(page.next.is_none());
}

/// An unreadable needle does not block the listing. If no vacuum explains it, it is skipped and counted.
#[tokio::test]
async fn a_scan_skips_unreadable_needles() {
    let (fake, _, zone) = start(Settings::default()).await;
    write(&zone, 100).await.expect("so that the volume is listed");
    // The index points needle 2 at another needle, and needle 3 past the end of the file.
    let past = Needle { listed_offset: Some(80_000), ..needle(3, 2_400) };
    let wrong = Needle { listed_offset: Some(800), ..needle(2, 1_600) };
    fake.hold(vec![needle(1, 800), wrong, past, needle(4, 3_200)]);
    let page = zone.enumerate(SessionId(0), None, 10).await.expect("listing");
    assert_eq!(page.found.iter().map(|found| found.id).collect::<Vec<_>>(), [id(1), id(4)]);
    assert_eq!(
        (zone.core.unreadable_needles.load(std::sync::atomic::Ordering::Relaxed), fake.logged("index").len()),
        (2, 2),
        "after the index was fetched once more"
    );
}

/// SeaweedFS reads a needle before it deletes it. An unreadable one is identified by the header at its offset instead, and no
/// other needle is deleted (B7).
#[tokio::test]
async fn an_unreadable_needle_can_be_deleted() {
    let (fake, _, zone) = start(Settings::default()).await;
    let placed = write(&zone, 1).await.expect("writing");
    let NeedleAddress { fid, .. } = NeedleAddress::decode(&placed.locator).expect("an address");
    fake.corrupt(fid.key);
    let other = NeedleAddress {
        fid: Fid { cookie: fid.cookie ^ 1, ..fid },
        ..NeedleAddress::decode(&placed.locator).expect("an address")
    };
    assert!(zone.delete(&[(other.encode(), id(1))]).await.remove(0).is_err(), "another needle's cookie");
    assert!(zone.read(&placed.locator, id(1), 0, 4).await.is_ok(), "it is there still");
    zone.delete(&[(placed.locator.clone(), id(1))]).await.remove(0).expect("deleting");
    assert!(matches!(zone.read(&placed.locator, id(1), 0, 4).await, Err(ZoneError::NotFound)));
}
