//! The real catalog state machine on in-memory tables, behind a network that delays and loses requests and responses. Objects are
//! numbered, and are stored in one unversioned bucket.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::state::reader::rows_with_prefix;
use cairn_catalog::state::tables::{self, BLOBS, CURRENT, META, META_GENERATION, META_UNREVIEWED_LOSS};
use cairn_catalog::state::{Command, Outcome, Query, QueryResult, Table};
use cairn_catalog::{
    Backend, BucketPart, Catalog, CatalogError, CatalogFuture, CatalogResult, CopyVersion, CreateAccount, CreateBucket,
    CreateTenant, DeleteTarget, DeleteVersion, Fence, FoundContent, GetVersion, ImportRows, ImportedRow, InMemoryCatalog, Limits,
    NewBlob, NewContent, PutVersion, RetireIncarnation, SessionView, SharedRequester, SourceVersion, WriteCondition, ZoneView,
};
use cairn_testkit::catalog_conformance::attributes;
use cairn_testkit::sim_environment::SimClock;
use cairn_types::codec::Record;
use cairn_types::records::{BlobRecord, Body, Extent, ObjectOwnership, UsageRecord, VersionRecord, VersionRow, Versioning};
use cairn_types::{AccountId, BlobId, BucketId, Incarnation, ObjectKey, SessionId, StoreFormat, ZoneIndex};
use futures::FutureExt;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::link::Link;
use crate::catalog_port::{Blob, BlobCatalog, BlobContent};

const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a blob that is pending deletion keeps its chunks.
pub(super) const GRACE: Duration = Duration::from_secs(6);
/// The maximum length of a page. It is small, so that short listings have many pages.
pub(super) const PAGE: u32 = 5;

/// The message of a round trip that is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lost {
    Request,
    Response,
}

/// How the catalog behaves. The default has no faults.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Conditions {
    /// Random requests and responses are lost.
    pub is_lossy: bool,
    /// Every request fails.
    pub is_down: bool,
    /// The record of this blob cannot be read.
    pub unreadable: Option<BlobId>,
    /// Every move of locators loses this message.
    pub moves_lose: Option<Lost>,
    /// Several gateways use the catalog and need leases.
    pub is_shared: bool,
}

/// An object as a gateway has read it.
pub(super) struct Object {
    source: SourceVersion,
    version: VersionRecord,
    pub blobs: Vec<Arc<Blob>>,
}

/// The async methods are a client's requests, which cross the network. The others access the tables directly.
pub(super) struct SimCatalog {
    pub state: Arc<InMemoryCatalog>,
    bucket: BucketId,
    random: Mutex<ChaCha8Rng>,
    pub conditions: Mutex<Conditions>,
    /// The number of requests so far.
    pub requests: AtomicU64,
}

/// The result of a request to the in-memory catalog, which never waits.
pub(super) fn immediately<T>(request: CatalogFuture<'_, T>) -> T {
    request.now_or_never().unwrap().unwrap()
}

fn key(object: u64) -> ObjectKey {
    object.to_string().parse().unwrap()
}

impl SimCatalog {
    pub fn new(seed: u64) -> Arc<Self> {
        Self::with_limits(seed, Limits { garbage_grace: GRACE, page_length_max: PAGE, ..Limits::default() })
    }

    pub fn with_limits(seed: u64, limits: Limits) -> Arc<Self> {
        let state = Arc::new(InMemoryCatalog::in_memory(limits, Arc::new(SimClock::new())));
        immediately(state.raise_format(cairn_types::StoreFormat::CURRENT));
        let tenant = immediately(state.commits().create_tenant(CreateTenant { name: "default".parse().unwrap(), uid: None })).id;
        let owner = AccountId([1; 32]);
        immediately(state.commits().create_account(CreateAccount { id: owner, tenant, name: String::new() }));
        let bucket = immediately(state.commits().create_bucket(CreateBucket {
            tenant,
            name: "bucket".parse().unwrap(),
            owner,
            versioning: Versioning::Unversioned,
            tags: Vec::new(),
            config: Vec::new(),
            object_ownership: ObjectOwnership::default(),
            part: BucketPart::Whole,
            lock: None,
        }));
        let random = Mutex::new(ChaCha8Rng::seed_from_u64(seed));
        let catalog = Self { state, bucket: bucket.id, random, conditions: Mutex::default(), requests: AtomicU64::new(0) };
        for zone in ZoneIndex::ALL {
            catalog.retire(zone, Incarnation(1));
        }
        Arc::new(catalog)
    }

    /// Connects a gateway through its `link`. `commits` delays the registration of locators for all gateways together.
    pub fn connect(self: &Arc<Self>, link: Link, commits: Link) -> Arc<BlobCatalog> {
        Arc::new(BlobCatalog {
            catalog: Arc::new(Catalog::new(Connection { catalog: Arc::clone(self), link, commits })),
            gateway: "gateway".to_owned(),
            session_silence_max: SESSION_TIMEOUT,
            lease_silence_max: SESSION_TIMEOUT,
            // A timeout would cancel a delayed request, which a real network may still deliver after its session has closed (B4).
            deadline: Duration::from_hours(1),
            volume_finder: Some(|locator| Some(super::zone::volume_of(super::zone::parse(locator).1))),
        })
    }

    /// Simulates a round trip with random delays. Sometimes the request or the response is lost.
    async fn round_trip<T>(&self, request: impl Future<Output = CatalogResult<T>>) -> CatalogResult<T> {
        let (before, after, fault) = {
            let mut random = self.random.lock();
            let mut delay = || Duration::from_micros(random.random_range(50..3_000));
            (delay(), delay(), random.random_range(0..1_000))
        };
        let is_lossy = self.conditions.lock().is_lossy;
        self.requests.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(before).await;
        if self.conditions.lock().is_down || is_lossy && fault < 8 {
            return Err(Lost::Request.into());
        }
        let response = request.await;
        tokio::time::sleep(after).await;
        if is_lossy && fault >= 992 { Err(Lost::Response.into()) } else { response }
    }

    /// Commits a new object under a session (S2, B3). `check` sees the stored blobs at the instant of the commit.
    pub async fn commit(
        &self,
        session: SessionId,
        object: u64,
        blobs: &[(BlobId, BlobContent)],
        check: impl FnOnce(&[Arc<Blob>]),
    ) -> CatalogResult<()> {
        let slow = self.random.lock().random_bool(0.1);
        if slow {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let content = NewContent::Blobs(blobs.iter().cloned().map(|(id, content)| NewBlob { id, content }).collect());
        let bucket = self.bucket;
        let attributes = attributes(object);
        let condition = WriteCondition::None;
        self.round_trip(async {
            self.state
                .commits()
                .put_version(PutVersion {
                    event: cairn_types::records::Event::Put,
                    session,
                    bucket,
                    key: key(object),
                    content,
                    attributes,
                    condition,
                })
                .await?;
            check(&self.find(object).await?.blobs);
            Ok(())
        })
        .await
    }

    async fn find(&self, object: u64) -> CatalogResult<Object> {
        let bucket = self.bucket;
        let key = key(object);
        let request = GetVersion { bucket, key: key.clone(), version_id: None, part_number: None, with_content: true };
        let found = self.state.get_version(request).await?;
        let (version, Some(FoundContent::Extents(content))) = (found.version, found.content) else { panic!("no extents") };
        let source = SourceVersion { bucket, key, version_id: version.summary.id, sequence: version.summary.sequence };
        // A writer numbers its blobs in the order of their bytes.
        Ok(Object { source, version, blobs: content.blobs.into_iter().map(Blob::new).collect() })
    }

    pub async fn get(&self, object: u64) -> CatalogResult<Object> {
        self.round_trip(self.find(object)).await
    }

    pub async fn exists(&self, object: &Object) -> CatalogResult<bool> {
        self.round_trip(self.state.version_exists(object.source.clone())).await
    }

    /// Deletes an object. Blobs without references become pending deletion (B5).
    pub async fn delete(&self, object: u64) -> CatalogResult<()> {
        let target =
            DeleteTarget { key: key(object), version_id: None, condition: WriteCondition::None, bypasses_governance: false };
        self.round_trip(self.state.commits().delete_version(DeleteVersion { bucket: self.bucket, target })).await.map(drop)
    }

    /// The second step of a copy by reference. The source may have been deleted since the gateway read it (B5).
    pub async fn copy(&self, session: SessionId, source: &Object, target: u64) -> CatalogResult<()> {
        let bucket = self.bucket;
        let attributes = attributes(target);
        let condition = WriteCondition::None;
        let request = CopyVersion { session, source: source.source.clone(), bucket, key: key(target), attributes, condition };
        self.round_trip(self.state.commits().copy_version(request)).await.map(drop)
    }

    /// A copy without B5, which references the source's blobs even if they are pending deletion. The state machine has no switch
    /// for this, because it finds the blobs through the source's current row.
    pub async fn copy_unchecked(&self, session: SessionId, source: &Object, target: u64) -> CatalogResult<()> {
        self.round_trip(async {
            let value = Some(VersionRow::Version(source.version.clone()).encode());
            let key = tables::current_key(self.bucket, key(target).as_bytes());
            // Without the usage, the checker would report every such copy, also that of a live source.
            let wanted = Some(UsageRecord { objects: 1, object_bytes: source.version.summary.length, ..UsageRecord::default() });
            let usage = ImportedRow::Usage { bucket: self.bucket, found: None, wanted };
            let mut rows = vec![ImportedRow::Plain { table: CURRENT, key, value }, usage];
            for found in self.state.blobs(source.blobs.iter().map(|blob| blob.id).collect()).await? {
                let (id, record) = found.ok_or(CatalogError::SourceChanged)?;
                rows.push(ImportedRow::Blob { id, record: Some(BlobRecord { references: record.references + 1, ..record }) });
            }
            self.state.import_rows(ImportRows { session, rows }).await
        })
        .await
    }

    /// Retires the incarnation of a zone that has lost its data (B2, L7), unless a later one is already known.
    pub fn retire(&self, zone: ZoneIndex, incarnation: Incarnation) {
        if self.zones().incarnations()[zone.get()] < incarnation {
            immediately(self.state.retire_incarnation(RetireIncarnation { zone, incarnation, spares_last_copies: false }));
        }
    }

    pub fn zones(&self) -> ZoneView {
        immediately(self.state.zones())
    }

    pub fn sessions(&self) -> SessionView {
        immediately(self.state.sessions())
    }

    /// The indexed blobs, and the keys of the index by volume.
    pub fn volume_index(&self) -> (crate::volume_index::Coverage, std::collections::BTreeSet<bytes::Bytes>) {
        let mut keys = std::collections::BTreeSet::new();
        let mut from = bytes::Bytes::new();
        loop {
            let catalog: &cairn_catalog::Catalog = &*self.state;
            let found = immediately(Box::pin(crate::volume_index::NOTE.entries(catalog.into(), &[], &from, u32::MAX)));
            keys.extend(found.page.entries.iter().map(|(key, _)| key.clone()));
            match found.next {
                Some(next) => from = next,
                None => return (found.value.unwrap_or_default().coverage(), keys),
            }
        }
    }

    pub fn has_leases(&self) -> bool {
        !immediately(self.state.leases()).is_empty()
    }

    fn table<K: Ord, V>(&self, table: Table, decode: impl Fn(&Bytes, &Bytes) -> (K, V)) -> BTreeMap<K, V> {
        let snapshot = self.state.machine().snapshot().unwrap();
        rows_with_prefix(&snapshot, table, &[]).map(Result::unwrap).map(|(key, value)| decode(&key, &value)).collect()
    }

    /// All blob records, including those pending deletion.
    pub fn blobs(&self) -> BTreeMap<BlobId, BlobRecord> {
        self.table(BLOBS, |key, value| (tables::read_blob_key(key).unwrap(), BlobRecord::decode(value).unwrap()))
    }

    /// All objects, and the blobs that each references.
    pub fn objects(&self) -> BTreeMap<u64, Vec<BlobId>> {
        self.table(CURRENT, |key, value| {
            let object = str::from_utf8(tables::read_current_key(key).unwrap().1).unwrap().parse().unwrap();
            let Ok(VersionRow::Version(version)) = VersionRow::decode(value) else { panic!("not a version") };
            let Body::Extents(extents) = version.details.body else { panic!("no extents") };
            let blob = |extent| if let Extent::Blob { id, .. } = extent { Some(id) } else { None };
            (object, extents.into_iter().filter_map(blob).collect())
        })
    }

    /// Writes rows without any check. A session must be open.
    fn import(&self, rows: Vec<ImportedRow>) {
        let session = self.sessions().open[0].0;
        immediately(self.state.import_rows(ImportRows { session, rows }));
    }

    /// Replaces all blob records with these, as a restore would.
    pub fn restore_blobs(&self, mut blobs: BTreeMap<BlobId, BlobRecord>) {
        self.import(self.blobs().into_keys().map(|id| ImportedRow::Blob { id, record: blobs.remove(&id) }).collect());
    }

    fn set_meta(&self, name: &'static [u8], number: u64) {
        self.import(vec![ImportedRow::Plain { table: META, key: name.into(), value: Some(tables::number_value(number)) }]);
    }

    /// Records that the catalog has lost acknowledged commits (P5).
    pub fn next_generation(&self) {
        self.set_meta(META_GENERATION, self.zones().generation + 1);
    }

    /// Sets whether such a loss awaits an administrator's review.
    pub fn set_unreviewed_loss(&self, is_unreviewed: bool) {
        self.set_meta(META_UNREVIEWED_LOSS, is_unreviewed.into());
    }
}

impl From<Lost> for CatalogError {
    fn from(lost: Lost) -> Self {
        Self::OutcomeUnknown(format!("lost: {lost:?}"))
    }
}

/// A gateway's connection to the catalog.
struct Connection {
    catalog: Arc<SimCatalog>,
    link: Link,
    commits: Link,
}

impl Backend for Connection {
    fn limits(&self) -> &Limits {
        self.catalog.state.limits()
    }

    fn is_shared(&self) -> bool {
        self.catalog.conditions.lock().is_shared
    }

    fn submit(&self, command: Command, requester: SharedRequester) -> CatalogFuture<'_, Outcome> {
        Box::pin(async move {
            let is_move = matches!(command, Command::MoveLocators(_));
            if is_move || matches!(command, Command::AddLocators(_)) {
                self.commits.until_clear().await;
            }
            let lost = if is_move { self.catalog.conditions.lock().moves_lose } else { None };
            if lost == Some(Lost::Request) {
                return Err(Lost::Request.into());
            }
            let response =
                self.link.through(self.catalog.round_trip(self.catalog.state.machine().submit(command, requester))).await;
            lost.map_or(response, |lost| Err(lost.into()))
        })
    }

    fn query(&self, query: Query) -> CatalogFuture<'_, QueryResult> {
        let unreadable = self.catalog.conditions.lock().unreadable;
        if matches!((&query, unreadable), (Query::Blobs(ids), Some(id)) if ids.contains(&id)) {
            return Box::pin(std::future::ready(Err(CatalogError::Corrupt("a record cannot be read".into()))));
        }
        Box::pin(self.link.through(self.catalog.round_trip(self.catalog.state.machine().query(query))))
    }

    fn fence(&self) -> CatalogFuture<'_, Fence> {
        self.catalog.state.machine().fence()
    }

    fn raise_fence(&self, format: StoreFormat) -> CatalogFuture<'_, ()> {
        self.catalog.state.machine().raise_fence(format)
    }
}
