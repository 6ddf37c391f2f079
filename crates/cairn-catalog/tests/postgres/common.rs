//! Gateways, requests and assertions that the tests share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::embedded::keyvalue::model::Model;
use cairn_catalog::embedded::keyvalue::{KeyValue, Position};
use cairn_catalog::postgres::{ConnectionString, PostgresCatalog, PostgresMachine, PostgresSettings, migrate};
use cairn_catalog::{
    BucketPart, Catalog, CatalogError, CatalogResult, CreateAccount, CreateBucket, CreateTenant, CreateUpload, DeleteTarget,
    GetVersion, Limits, ListObjects, ListPosition, ListScope, ListedPart, NewBlob, NewContent, OpenSession, PutPart, PutVersion,
    RetireIncarnation, UploadName, VersionAttributes, WriteCondition,
};
use cairn_disk::{Clock, Environment, SystemClock};
use cairn_testkit::catalog_conformance::{Subject, attributes, etag, key, replica};
use cairn_testkit::catalog_invariants;
use cairn_testkit::polling::Wait;
use cairn_types::records::{BlobContent, ChunkRecord, ObjectOwnership, UploadAttributes, Versioning};
use cairn_types::{AccountId, BlobId, BucketId, Incarnation, SessionId, VersionId, ZoneIndex};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::server::{Server, server};

const OWNER: AccountId = AccountId([7; 32]);

/// A catalog in a separate schema.
pub struct OnPostgres {
    pub server: Arc<Server>,
    pub schema: String,
    pub catalog: Arc<PostgresCatalog>,
    clock: Arc<LaterClock>,
}

/// A gateway's clock whose wall time can be moved ahead.
struct LaterClock {
    clock: SystemClock,
    by: parking_lot::Mutex<Duration>,
}

impl Clock for LaterClock {
    fn monotonic(&self) -> Duration {
        self.clock.monotonic()
    }

    fn wall(&self) -> Duration {
        self.clock.wall() + *self.by.lock()
    }
}

static NEXT_SCHEMA: AtomicU64 = AtomicU64::new(1);

impl OnPostgres {
    pub async fn new() -> Self {
        let server = server();
        Self::at(server.clone(), server.connection()).await
    }

    pub async fn at(server: Arc<Server>, connection: ConnectionString) -> Self {
        let schema = format!("catalog_{}", NEXT_SCHEMA.fetch_add(1, Ordering::SeqCst));
        let settings = PostgresSettings { connection, ..server.settings(&schema) };
        migrate(&settings).await.expect("a schema");
        let clock = Arc::new(LaterClock { clock: SystemClock::new(), by: parking_lot::Mutex::default() });
        let catalog = Arc::new(PostgresCatalog::new(PostgresMachine::new(settings, Limits::default(), clock.clone())));
        Self { server, schema, catalog, clock }
    }

    /// Moves catalog time, and the wall clocks of the gateway and the database.
    pub async fn advance(&self, catalog: Duration, wall: Duration) {
        *self.clock.by.lock() += wall;
        self.advance_database(catalog, wall).await;
    }

    /// The schema's functions are redefined to read a later wall clock.
    pub async fn advance_database(&self, catalog: Duration, wall: Duration) {
        let schema = &self.schema;
        let catalog_ms = catalog.as_millis();
        let wall_ms = wall.as_millis();
        let change = format!(
            "SET search_path = {schema};
             UPDATE clock SET catalog_ms = catalog_ms + {catalog_ms};
             DO $do$ DECLARE definition text; BEGIN
                 FOR definition IN SELECT pg_get_functiondef(oid) FROM pg_proc
                     WHERE pronamespace = '{schema}'::regnamespace AND prosrc LIKE '%wall_ms := %'
                 LOOP
                     EXECUTE replace(definition, 'wall_ms := ', 'wall_ms := {wall_ms} + ');
                 END LOOP;
             END $do$"
        );
        self.server.connect().await.batch_execute(&change).await.expect("a later time");
    }
}

/// Checks the invariants of the rows.
pub async fn assert_consistent(catalog: &PostgresCatalog) {
    let model = Model::default();
    let rows = catalog.machine().rows().await.expect("the rows");
    model.apply(&rows, Position { index: 1, epoch: 1, checksum: 0 }).expect("a state of these rows");
    assert_eq!(catalog_invariants::violations(model.snapshot().as_ref()), Vec::<String>::new());
}

impl Subject for OnPostgres {
    fn catalog(&self) -> Arc<Catalog> {
        self.catalog.clone()
    }

    fn pass(&self, duration: Duration) -> BoxFuture<'_, ()> {
        self.advance(duration, duration).boxed()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        assert_consistent(&self.catalog).boxed()
    }
}

pub fn gateway(settings: PostgresSettings) -> Arc<PostgresCatalog> {
    Arc::new(PostgresCatalog::new(PostgresMachine::new(settings, Limits::default(), Environment::real().clock)))
}

/// Gives each new connection its own usage stripe. Lane IDs are otherwise random, so one pair in 256 waits for the same row.
pub async fn separate_stripes(observer: &tokio_postgres::Client, schema: &str) {
    let change = format!("CREATE SEQUENCE {schema}.ids; ALTER TABLE {schema}.lanes ALTER id SET DEFAULT nextval('{schema}.ids')");
    observer.batch_execute(&change).await.expect("consecutive lanes");
}

/// Creates a bucket and a session through this gateway.
pub async fn prepare(catalog: &PostgresCatalog, versioning: Versioning) -> (BucketId, SessionId) {
    let tenant = CreateTenant { name: "default".parse().expect("a name"), uid: None };
    let tenant = catalog.commits().create_tenant(tenant).await.expect("a tenant").id;
    catalog.commits().create_account(CreateAccount { id: OWNER, tenant, name: "tester".to_owned() }).await.expect("an account");
    for zone in ZoneIndex::ALL {
        let first = RetireIncarnation { zone, incarnation: Incarnation(1), spares_last_copies: false };
        catalog.retire_incarnation(first).await.expect("a zone's first incarnation");
    }
    (create_bucket(catalog, "bucket", versioning).await, open_session(catalog).await)
}

pub async fn create_bucket(catalog: &PostgresCatalog, name: &str, versioning: Versioning) -> BucketId {
    let tenant = catalog.tenant_by_name("default".to_owned()).await.expect("a response").expect("a tenant").id;
    let request = CreateBucket {
        tenant,
        name: name.parse().expect("a name"),
        owner: OWNER,
        versioning,
        tags: Vec::new(),
        config: Vec::new(),
        object_ownership: ObjectOwnership::default(),
        part: BucketPart::Whole,
        lock: None,
    };
    catalog.commits().create_bucket(request).await.expect("a bucket").id
}

pub async fn open_session(catalog: &PostgresCatalog) -> SessionId {
    catalog.open_session(OpenSession { gateway: "gateway".to_owned() }).await.expect("a session")
}

pub fn put(bucket: BucketId, session: SessionId, name: &str, number: u64, condition: WriteCondition) -> PutVersion {
    let content = NewContent::Inline(Bytes::from(format!("{name} {number}")));
    PutVersion {
        event: cairn_types::records::Event::Put,
        session,
        bucket,
        key: key(name),
        content,
        attributes: attributes(number),
        condition,
    }
}

pub async fn names(catalog: &PostgresCatalog, bucket: BucketId) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    loop {
        let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit: 10_000 };
        let after = all.last().cloned().map(ListPosition::Key);
        let page = catalog.list_objects(ListObjects { scope, after }).await.expect("a listing");
        all.extend(cairn_testkit::catalog_conformance::names(&page.entries, |object| object.key.as_str().to_owned()));
        if !page.is_truncated {
            return all;
        }
    }
}

pub async fn current(catalog: &PostgresCatalog, bucket: BucketId, name: &str) -> CatalogResult<cairn_catalog::FoundVersion> {
    let request = GetVersion { bucket, key: key(name), version_id: None, part_number: None, with_content: true };
    catalog.get_version(request).await
}

/// A new, fully replicated blob of 1 MiB.
pub fn blob(session: SessionId) -> NewBlob {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let id = BlobId { session, counter: NEXT.fetch_add(1, Ordering::SeqCst) };
    let replicas = [0, 1, 2].map(|zone| Some(replica(1, &format!("{id:?}@{zone}"))));
    let chunks = vec![ChunkRecord { data_length: 1 << 20, replicas }];
    NewBlob { id, content: BlobContent::replicated(cairn_types::frame::FrameKind::Crc32c, chunks) }
}

pub fn put_blob(bucket: BucketId, session: SessionId, name: &str) -> PutVersion {
    PutVersion { content: NewContent::Blobs(vec![blob(session)]), ..put(bucket, session, name, 1, WriteCondition::None) }
}

pub fn target(name: &str, version_id: Option<VersionId>) -> DeleteTarget {
    DeleteTarget { key: key(name), version_id, condition: WriteCondition::None, bypasses_governance: false }
}

pub fn new_upload(bucket: BucketId, name: &str, attributes: VersionAttributes) -> CreateUpload {
    let attributes = UploadAttributes { metadata: attributes.metadata, lock: attributes.lock, ..UploadAttributes::default() };
    CreateUpload { bucket, key: key(name), initiator: OWNER, nonce: [1; 8], attributes }
}

/// Starts an upload and writes `count` parts.
pub async fn upload(
    catalog: &PostgresCatalog,
    bucket: BucketId,
    session: SessionId,
    name: &str,
    count: u32,
) -> (UploadName, Vec<ListedPart>) {
    let upload_id = catalog.commits().create_upload(new_upload(bucket, name, attributes(1))).await.expect("an upload");
    let upload = UploadName { bucket, key: key(name), upload_id };
    let mut parts = Vec::new();
    for part_number in 1..=count {
        parts.push(put_part(catalog, session, &upload, part_number).await);
    }
    (upload, parts)
}

pub async fn put_part(catalog: &PostgresCatalog, session: SessionId, upload: &UploadName, part_number: u32) -> ListedPart {
    let content = NewContent::Blobs(vec![blob(session)]);
    let request = PutPart { session, upload: upload.clone(), part_number, content, etag: etag(1), checksum: None };
    ListedPart { part_number, sequence: catalog.commits().put_part(request).await.expect("a part").sequence }
}

pub const WAIT: Wait = Wait::up_to(Duration::from_secs(60));

/// Waits until the query returns true.
pub async fn until_true(client: &tokio_postgres::Client, query: &str) {
    WAIT.until(query, async || client.query_one(query, &[]).await.expect("a response").get::<_, bool>(0)).await;
}

#[track_caller]
pub fn assert_unavailable<T: std::fmt::Debug>(result: &CatalogResult<T>, reason: &str, why: &str) {
    assert!(matches!(result, Err(CatalogError::Unavailable(text)) if text.contains(reason)), "{why}: {result:?}");
}
