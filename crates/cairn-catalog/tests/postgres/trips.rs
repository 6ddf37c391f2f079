//! The round trips of each operation, which dominate a request's latency when the primary is in another datacentre.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::postgres::{PostgresCatalog, PostgresSettings};
use cairn_catalog::{
    CatalogError, CopyPart, CopyVersion, DeleteVersion, DeleteVersions, FoundContent, GetVersion, ListBuckets, ListIncomplete,
    ListObjects, ListParts, ListScope, ListUploads, ListVersions, ManifestParts, ManifestPosition, NewContent, PutVersion,
    SourceVersion, WriteCondition, Written,
};
use cairn_testkit::catalog_conformance::uploads::completion;
use cairn_testkit::catalog_conformance::{attributes, etag, key};
use cairn_types::records::Versioning;
use cairn_types::{BucketId, SessionId, ZoneIndex};

use crate::common::{assert_consistent, blob, create_bucket, current, gateway, prepare, put, put_blob, put_part, target, upload};
use crate::proxy::Proxy;
use crate::server::server;

/// The best attempt counts, because on a busy machine a pipeline may arrive in two pieces.
const ATTEMPTS: u64 = 12;

struct Trips {
    proxy: Proxy,
    catalog: Arc<PostgresCatalog>,
    session: SessionId,
    /// The count at the start of the measurement.
    before: u64,
    problems: Vec<String>,
}

impl Trips {
    /// Checks that the best attempt of an operation stays within `limit` round trips.
    async fn expect<T>(&mut self, what: &str, limit: u64, mut run: impl AsyncFnMut(&mut Self, u64) -> T) {
        let mut best = u64::MAX;
        for attempt in 0..ATTEMPTS {
            self.begin();
            run(self, attempt).await;
            best = best.min(self.proxy.round_trips() - self.before);
            if best <= limit {
                break;
            }
        }
        eprintln!("{what}: {best}");
        if best > limit {
            self.problems.push(format!("{what}: {best} round trips, {limit} are allowed"));
        }
    }

    /// Restarts the measurement.
    fn begin(&mut self) {
        self.before = self.proxy.round_trips();
    }

    async fn put_blob(&self, bucket: BucketId, name: &str) -> Written {
        self.catalog.commits().put_version(put_blob(bucket, self.session, name)).await.expect("a write")
    }

    async fn delete(&self, bucket: BucketId, name: &str) {
        self.catalog.commits().delete_version(DeleteVersion { bucket, target: target(name, None) }).await.expect("a deletion");
    }
}

/// Catches regressions that read rows one by one or leave the fast path.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: catalog-costs"]
async fn operations_stay_within_their_round_trips() {
    let server = server();
    let settings = server.migrated("trips").await;
    let proxy = Proxy::far(server.socket(), Duration::from_millis(4));
    let catalog = gateway(PostgresSettings { connection: proxy.connection(), ..settings.clone() });
    let (plain, session) = prepare(&catalog, Versioning::Unversioned).await;
    catalog.raise_format(cairn_types::StoreFormat::CURRENT).await.expect("the format of a new store");
    let mut trips = Trips { proxy, catalog: catalog.clone(), session, before: 0, problems: Vec::new() };
    let tenant = catalog.tenant_by_name("default".to_owned()).await.expect("a response").expect("a tenant").id;
    let mut buckets = vec![("unversioned", plain)];
    for (name, versioning) in [("enabled", Versioning::Enabled), ("suspended", Versioning::Suspended)] {
        buckets.push((name, create_bucket(&catalog, name, versioning).await));
    }
    // Waits until a heartbeat has returned the zones' incarnations.
    while trips.proxy.round_trips() == 0 {
        tokio::task::yield_now().await;
    }
    tokio::time::sleep(Duration::from_millis(1100)).await;
    for (kind, bucket) in buckets.clone() {
        single_objects(&mut trips, kind, bucket).await;
        batch_deletes(&mut trips, kind, bucket).await;
    }
    // V1: keeping what a commit removes costs no round trip.
    catalog.start_keeping().await.expect("kept versions");
    for (kind, bucket) in [("unversioned, keeping", plain), ("suspended, keeping", buckets[2].1)] {
        single_objects(&mut trips, kind, bucket).await;
    }
    batch_deletes(&mut trips, "unversioned, keeping", plain).await;
    copies(&mut trips, plain).await;
    multipart(&mut trips, plain).await;
    parts_of_an_object(&mut trips, plain).await;
    versions(&mut trips, buckets[1].1).await;
    repair_listing(&mut trips, plain).await;
    for number in 0..20 {
        create_bucket(&catalog, &format!("listed-{number}"), Versioning::Unversioned).await;
    }
    let all = ListBuckets { tenant, prefix: String::new(), after: None, limit: 100, with_owners: false, with_config: true };
    trips.expect("list 23 buckets", 2, async |trips, _| trips.catalog.list_buckets(all.clone()).await.expect("buckets")).await;
    trips.expect("settings epoch", 1, async |trips, _| trips.catalog.settings_epoch().await.expect("an epoch")).await;
    trips
        .expect("heartbeat of a session", 2, async |trips, _| trips.catalog.heartbeat_session(session).await.expect("a response"))
        .await;
    trips.expect("the zones", 1, async |trips, _| trips.catalog.zones().await.expect("the zones")).await;
    first_uses(&mut trips, &settings, plain).await;
    assert_eq!(trips.problems, Vec::<String>::new());
}

/// A request can get a connection of the pool that has never run its statements. Each attempt here has a new gateway.
async fn first_uses(trips: &mut Trips, settings: &PostgresSettings, bucket: BucketId) {
    let queries = ["a read", "objects", "folders", "versions", "uploads"].map(|what| (what, 1));
    let commits = [("a write", 1), ("a copy", 1), ("the start of an upload", 2)];
    let written = trips.put_blob(bucket, "source").await;
    for (what, limit) in queries.into_iter().chain(commits) {
        let scope =
            ListScope { bucket, prefix: String::new(), delimiter: (what != "objects").then(|| "/".to_owned()), limit: 100 };
        let attempt = async |trips: &mut Trips, _| {
            let catalog = gateway(PostgresSettings { connection: trips.proxy.connection(), ..settings.clone() });
            catalog.zones().await.expect("an open connection");
            let scope = scope.clone();
            let session = trips.session;
            trips.begin();
            match what {
                "a write" => {
                    catalog.commits().put_version(put(bucket, session, "first", 1, WriteCondition::None)).await.expect("a write");
                }
                "a copy" => {
                    let source = source(bucket, "source", &written);
                    let condition = WriteCondition::None;
                    let request = CopyVersion { session, source, bucket, key: key("copy"), attributes: attributes(1), condition };
                    catalog.commits().copy_version(request).await.expect("a copy");
                }
                "the start of an upload" => drop(upload(&catalog, bucket, session, "first", 0).await),
                "a read" => drop(current(&catalog, bucket, "blob").await),
                "versions" => drop(catalog.list_versions(ListVersions { scope, after: None }).await.expect("a page")),
                "uploads" => drop(catalog.list_uploads(ListUploads { scope, after: None }).await.expect("a page")),
                _ => drop(catalog.list_objects(ListObjects { scope, after: None }).await.expect("a page")),
            }
        };
        trips.expect(&format!("without prepared statements: {what}"), limit, attempt).await;
    }
}

/// Repair and deletion fetch pages of blobs. From another datacentre, a round trip for each blob would stall them.
async fn repair_listing(trips: &mut Trips, bucket: BucketId) {
    const BLOBS: usize = 200;
    for number in 0..BLOBS {
        let mut blob = blob(trips.session);
        blob.content.chunks[0].replicas[2] = None;
        let content = NewContent::Blobs(vec![blob]);
        let name = format!("incomplete {number}");
        let request = PutVersion { content, ..put(bucket, trips.session, &name, 1, WriteCondition::None) };
        trips.catalog.commits().put_version(request).await.expect("a write");
    }
    let zones = ZoneIndex::ALL.into_iter().collect();
    trips
        .expect("200 incomplete blobs", 10, async |trips, _| {
            let request = ListIncomplete { zones, from: None, limit: 1000 };
            let page = trips.catalog.incomplete_blobs(request).await.expect("a page");
            assert_eq!(page.blobs.len(), BLOBS);
        })
        .await;
}

async fn single_objects(trips: &mut Trips, kind: &str, bucket: BucketId) {
    let session = trips.session;
    trips
        .expect(&format!("{kind}: a write of a small object"), 1, async |trips, attempt| {
            let request = put(bucket, session, &format!("small/{attempt}"), 1, WriteCondition::None);
            trips.catalog.commits().put_version(request).await.expect("a write")
        })
        .await;
    for what in ["a write of a blob", "an overwrite of a blob"] {
        trips.expect(&format!("{kind}: {what}"), 1, async |trips, _| trips.put_blob(bucket, "blob").await).await;
    }
    for name in ["small/0", "blob"] {
        let what = format!("{kind}: a read of {name}");
        trips.expect(&what, 1, async |trips, _| current(&trips.catalog, bucket, name).await.expect("a version")).await;
    }
    let scope = || ListScope { bucket, prefix: String::new(), delimiter: Some("/".to_owned()), limit: 100 };
    trips
        .expect(&format!("{kind}: a listing"), 1, async |trips, _| {
            trips.catalog.list_objects(ListObjects { scope: scope(), after: None }).await.expect("a listing")
        })
        .await;
    for attempt in 0..ATTEMPTS {
        trips.put_blob(bucket, &format!("gone/{attempt}")).await;
    }
    trips
        .expect(&format!("{kind}: a deletion"), 1, async |trips, attempt| trips.delete(bucket, &format!("gone/{attempt}")).await)
        .await;
    trips.expect(&format!("{kind}: a deletion of nothing"), 1, async |trips, _| trips.delete(bucket, "nothing").await).await;
}

async fn batch_deletes(trips: &mut Trips, kind: &str, bucket: BucketId) {
    let all: Vec<String> = (0..30).map(|number| format!("many/{number}")).collect();
    trips
        .expect(&format!("{kind}: a deletion of 30 objects"), 3, async |trips, _| {
            for name in &all {
                trips.put_blob(bucket, name).await;
            }
            let targets = all.iter().map(|name| target(name, None)).collect();
            trips.begin();
            trips.catalog.commits().delete_versions(DeleteVersions { bucket, targets }).await.expect("deletions")
        })
        .await;
    // This also reads the versions that become current.
    trips
        .expect(&format!("{kind}: a deletion of 30 versions"), 4, async |trips, _| {
            let mut targets = Vec::new();
            for name in &all {
                targets.push(target(name, Some(trips.put_blob(bucket, name).await.version_id)));
            }
            trips.begin();
            trips.catalog.commits().delete_versions(DeleteVersions { bucket, targets }).await.expect("deletions")
        })
        .await;
}

fn source(bucket: BucketId, name: &str, written: &Written) -> SourceVersion {
    SourceVersion { bucket, key: key(name), version_id: written.version_id, sequence: written.sequence }
}

async fn copies(trips: &mut Trips, bucket: BucketId) {
    let session = trips.session;
    let blob = trips.put_blob(bucket, "source").await;
    let small = put(bucket, session, "small source", 1, WriteCondition::None);
    let small = trips.catalog.commits().put_version(small).await.expect("a write");
    for (what, from) in [("a blob", source(bucket, "source", &blob)), ("a small object", source(bucket, "small source", &small))]
    {
        trips
            .expect(&format!("a copy of {what}"), 1, async |trips, _| {
                let key = key("copy");
                let condition = WriteCondition::None;
                let request = CopyVersion { session, source: from.clone(), bucket, key, attributes: attributes(1), condition };
                trips.catalog.commits().copy_version(request).await.expect("a copy")
            })
            .await;
    }
}

async fn multipart(trips: &mut Trips, bucket: BucketId) {
    const PARTS: u32 = 60;
    let session = trips.session;
    let written = trips.put_blob(bucket, "source").await;
    let start = async |trips: &Trips, parts| upload(&trips.catalog, bucket, session, "in parts", parts).await;
    trips.expect("the start of an upload", 2, async |trips, _| start(trips, 0).await).await;
    let (upload, _) = start(trips, 0).await;
    trips
        .expect("a part by reference", 3, async |trips, attempt| {
            let part_number = 1000 + u32::try_from(attempt).expect("a small number");
            let from = source(bucket, "source", &written);
            let request = CopyPart {
                session,
                upload: upload.clone(),
                part_number,
                source: from,
                range: 0..1024,
                etag: etag(1),
                checksum: None,
            };
            trips.catalog.commits().copy_part(request).await.expect("a part")
        })
        .await;
    trips.expect("a part", 1, async |trips, attempt| put_part(&trips.catalog, session, &upload, 1 + attempt as u32).await).await;
    trips
        .expect("a page of parts", 1, async |trips, _| {
            trips.catalog.list_parts(ListParts { upload: upload.clone(), after: 0, limit: 1000 }).await.expect("parts")
        })
        .await;
    trips
        .expect("the abort of an upload", 2, async |trips, _| {
            let (upload, _) = start(trips, 0).await;
            trips.begin();
            trips.catalog.commits().abort_upload(upload).await.expect("an abort");
        })
        .await;
    for (what, limit) in [("a read of 60 parts", 1), ("their completion over another multipart object", 3)] {
        trips
            .expect(what, limit, async |trips, _| {
                let (upload, parts) = start(trips, PARTS).await;
                trips.begin();
                if limit == 1 {
                    trips.catalog.upload_for_completion(upload).await.expect("its parts");
                    return;
                }
                trips.catalog.commits().complete_upload(completion(&upload, &parts, 2)).await.expect("a version");
            })
            .await;
    }
}

/// The object that [`multipart`] has left. A wrong guess costs one round trip, whatever the number of parts.
async fn parts_of_an_object(trips: &mut Trips, bucket: BucketId) {
    let get = |part_number| GetVersion { bucket, key: key("in parts"), version_id: None, part_number, with_content: true };
    trips
        .expect("the lookup of a part", 2, async |trips, _| trips.catalog.get_version(get(Some(40))).await.expect("a part"))
        .await;
    let found = trips.catalog.get_version(get(Some(40))).await.expect("a part");
    let (Some(FoundContent::Manifest(manifest, _)), Some(part)) = (found.content, found.part) else { panic!("not in parts") };
    for (what, most, from, with_content) in [
        ("16 parts with their blobs", 2, ManifestPosition::Offset(part.span.offset, 39), true),
        ("16 parts after a high guess", 2, ManifestPosition::Offset(part.span.offset, 40), true),
        ("16 parts after a wrong guess", 3, ManifestPosition::Offset(part.span.offset, 0), true),
        ("the checksums of 16 parts", 1, ManifestPosition::Ordinal(39), false),
    ] {
        trips
            .expect(what, most, async |trips, _| {
                let page = trips.catalog.manifest_parts(ManifestParts { manifest, from, limit: 16, with_content }).await;
                assert!(page.expect("parts").parts.iter().map(|part| part.span.number).eq(40..56));
            })
            .await;
    }
}

async fn versions(trips: &mut Trips, bucket: BucketId) {
    let noncurrent = trips.put_blob(bucket, "twice").await;
    let current = trips.put_blob(bucket, "twice").await;
    for (what, id) in [("a noncurrent version by its ID", noncurrent.version_id), ("a current one", current.version_id)] {
        let get = GetVersion { bucket, key: key("twice"), version_id: Some(id), part_number: None, with_content: true };
        trips
            .expect(what, 1, async |trips, _| {
                assert_eq!(trips.catalog.get_version(get.clone()).await.expect("a version").version.summary.id, id);
            })
            .await;
    }
    for number in 0..150 {
        let name = format!("tree/{}/{}", number / 5, number % 5);
        trips.put_blob(bucket, &name).await;
        upload(&trips.catalog, bucket, trips.session, &name, 0).await;
    }
    // The last page is shorter than each of its folders.
    for (delimiter, limit, count) in [(None, 1000, 150), (Some("/"), 1000, 30), (Some("/"), 4, 4)] {
        let scope = || ListScope { bucket, prefix: "tree/".to_owned(), delimiter: delimiter.map(str::to_owned), limit };
        trips
            .expect(&format!("versions in {count} entries"), 1, async |trips, _| {
                let page = trips.catalog.list_versions(ListVersions { scope: scope(), after: None }).await;
                assert_eq!(page.expect("versions").entries.len(), count);
            })
            .await;
        trips
            .expect(&format!("uploads in {count} entries"), 1, async |trips, _| {
                let page = trips.catalog.list_uploads(ListUploads { scope: scope(), after: None }).await;
                assert_eq!(page.expect("uploads").entries.len(), count);
            })
            .await;
    }
}

/// R1: concurrent lookups share statements, and each gets its own result.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn concurrent_lookups_share_round_trips() {
    const LOOKUPS: u64 = 320;
    let server = server();
    let proxy = Proxy::far(server.socket(), Duration::from_millis(4));
    let settings = server.migrated("batches").await;
    let near = gateway(settings.clone());
    let far = gateway(PostgresSettings { connection: proxy.connection(), connections_max: 1, ..settings });
    let (bucket, session) = prepare(&near, Versioning::Unversioned).await;
    for number in 1..7 {
        near.commits()
            .put_version(put(bucket, session, &number.to_string(), number, WriteCondition::None))
            .await
            .expect("a write");
    }
    current(&far, bucket, "1").await.expect("a version");
    let before = proxy.round_trips();
    let lookup = async |number: u64| {
        let found = current(&far, bucket, &number.to_string()).await.map(|found| found.version.summary.etag);
        assert_eq!(found, if number == 0 { Err(CatalogError::NoSuchKey) } else { Ok(etag(number)) });
    };
    futures::future::join_all((0..LOOKUPS).map(|number| lookup(number % 7))).await;
    let trips = proxy.round_trips() - before;
    assert!(trips <= LOOKUPS / 8, "{trips} round trips");
}

/// B5: copies by reference race the deletion of their source, through two gateways. Every successful copy is intact, and every
/// reference count is exact.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn copies_race_the_deletion_of_their_source() {
    let server = server();
    let settings = server.migrated("copies_race").await;
    let gateways = [gateway(settings.clone()), gateway(settings)];
    let (bucket, session) = prepare(&gateways[0], Versioning::Unversioned).await;
    let mut copied = 0;
    let mut refused = 0;
    for round in 0..40_u64 {
        let written = gateways[0].commits().put_version(put_blob(bucket, session, "source")).await.expect("a write");
        let copies = (0..6_u64).map(|copy| {
            let catalog = gateways[usize::from(copy % 2 == 0)].clone();
            let request = CopyVersion {
                session,
                source: source(bucket, "source", &written),
                bucket,
                key: key(&format!("copy {copy}")),
                attributes: attributes(copy),
                condition: WriteCondition::None,
            };
            tokio::spawn(async move { catalog.commits().copy_version(request).await })
        });
        let copies: Vec<_> = copies.collect();
        // Alternates between the fast path and the state machine.
        let target = target("source", None);
        if round % 2 == 0 {
            gateways[1].commits().delete_version(DeleteVersion { bucket, target }).await.expect("a deletion");
        } else {
            gateways[1].commits().delete_versions(DeleteVersions { bucket, targets: vec![target] }).await.expect("deletions");
        }
        for copy in copies {
            match copy.await.expect("a copy") {
                Ok(_) => copied += 1,
                Err(CatalogError::SourceChanged) => refused += 1,
                Err(error) => panic!("{error}"),
            }
        }
    }
    assert_consistent(&gateways[0]).await;
    assert!(copied > 0 && refused > 0, "nothing raced: {copied} copies, {refused} came too late");
}
