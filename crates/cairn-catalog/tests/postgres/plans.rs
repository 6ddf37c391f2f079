//! Checks that every statement seeks in an index, however large the tables are.
//!
//! The test examines the plans of the statements that the backend really sends, including those inside functions, as
//! `auto_explain` logs them. The planner is free to choose: the backend's `enable_seqscan=off` is overridden.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::postgres::{ConnectionString, PostgresCatalog, PostgresSettings};
use cairn_catalog::{
    AccessKeyName, CloseSilentSessions, ConfirmDeletions, CopyVersion, DeleteVersion, DeleteVersions, ListAccessKeys, ListBlobs,
    ListBuckets, ListIncomplete, ListObjects, ListPendingDeletion, ListPosition, ListScope, ListUploads, ListVersions, Reap,
    SourceVersion, TakeLease, WriteCondition,
};
use cairn_catalog::{KeptSelection, ListKept, ReleaseKept};
use cairn_testkit::catalog_conformance::{attributes, key};
use cairn_types::records::{Versioning, ZoneSet};
use cairn_types::{AccountId, BlobId, BucketId, SessionId, TenantId};

use crate::common::{create_bucket, current, gateway, prepare, put, put_blob, target};
use crate::server::Server;

/// The tables that grow with the data or the number of users. The others have only a few rows.
const LARGE: [&str; 15] = [
    "current_versions",
    "other_versions",
    "kept_versions",
    "kept_queue",
    "inline_bodies",
    "blobs",
    "null_versions",
    "parts",
    "uploads",
    "abandoned",
    "completed_due",
    "sessions",
    "access_keys",
    "bucket_names",
    "lanes",
];

/// Rare statements that are exempt.
const EXEMPT: [&str; 2] = ["SET synchronous_commit", "DELETE FROM lanes"];

/// The maximum number of 8 KiB blocks that a statement may touch, whatever the table sizes. A page of 1,000 objects that were not
/// written in key order needs one for each, and a connection's first statements read the system catalogs.
const BLOCKS_MAX: u64 = 1500;

const EXPLAIN_OPTIONS: &str = "-c session_preload_libraries=auto_explain -c auto_explain.log_min_duration=0 -c auto_explain.log_analyze=on \
    -c auto_explain.log_buffers=on -c auto_explain.log_timing=off -c auto_explain.log_nested_statements=on -c enable_seqscan=on";

/// From 20,000 rows on, a sequential scan costs more than a seek.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: catalog-costs"]
async fn seeks_in_large_tables() {
    for rows in cairn_testkit::seeds::size(vec![20_000], vec![20_000, 1_000_000]) {
        seeks(rows).await;
    }
}

async fn seeks(rows: u32) {
    let server = Arc::new(Server::start());
    let settings = server.migrated("plans").await;
    let catalog = gateway(settings.clone());
    let (plain, session) = prepare(&catalog, Versioning::Unversioned).await;
    let tenant = catalog.tenant_by_name("default".to_owned()).await.expect("a response").expect("a tenant").id;
    let suspended = create_bucket(&catalog, "suspended", Versioning::Suspended).await;
    let enabled = create_bucket(&catalog, "enabled", Versioning::Enabled).await;
    let mut user = User { catalog, session, tenant, buckets: [plain, suspended, enabled] };
    user.use_everything().await;
    fill(&server, rows, plain, enabled).await;
    // From here on, every statement is explained.
    let watched = format!("{} options='{EXPLAIN_OPTIONS}'", server.connection_text());
    let watched = PostgresSettings { connection: ConnectionString::new(watched), ..settings };
    let before = server.log().len();
    user.catalog = gateway(watched);
    // Twice, because at first the gateway does not know the zones' incarnations.
    for _ in 0..2 {
        user.use_everything().await;
        tokio::time::sleep(Duration::from_millis(1100)).await;
    }
    // Finalizing an upgrade happens once, and reads all lanes.
    let in_old_format = server.log().split_off(before);
    user.catalog.raise_format(cairn_types::StoreFormat::CURRENT).await.expect("the format of a new store");
    let before = server.log().len();
    user.use_kept_versions().await;
    user.catalog.machine().expire_lanes().await.expect("a round");
    verify(&(in_old_format + server.log().get(before..).expect("a log that grows")));
}

/// Fills the tables with copies of existing rows.
async fn fill(server: &Server, rows: u32, plain: BucketId, enabled: BucketId) {
    let observer = server.connect().await;
    let some = rows / 4;
    let plain = format!("int8send({})", plain.0);
    let enabled = format!("int8send({})", enabled.0);
    let key = |bucket: &str| format!("{bucket} || convert_to('bulk/' || n % 50 || '/' || n, 'UTF8')");
    let statements = [
        "SET search_path = plans; SET synchronous_commit = off".to_owned(),
        format!(
            "INSERT INTO current_versions SELECT {}, sequence, has_id, modified_ms, created_ms, length, etag, checksum, storage_class, body, owner, \
             part_count, extents, blobs, attributes, object_lock FROM generate_series(1, {rows}) n, \
             (SELECT * FROM current_versions WHERE body = 1 LIMIT 1) t",
            key(&plain)
        ),
        format!(
            "INSERT INTO other_versions SELECT {} || '\\x0000'::bytea || int8send(~ n::bigint), n, true, modified_ms, created_ms, length, etag, \
             checksum, storage_class, body, owner, part_count, extents, blobs, attributes, object_lock FROM generate_series(1, {rows}) n, \
             (SELECT * FROM other_versions WHERE body = 1 LIMIT 1) t",
            key(&enabled)
        ),
        "INSERT INTO kept_versions SELECT int8send(1::bigint << 50) || key, sequence, has_id, modified_ms, created_ms, length, \
         etag, checksum, storage_class, body, owner, part_count, extents, blobs, attributes, object_lock FROM other_versions"
            .to_owned(),
        "INSERT INTO kept_queue SELECT key, '' FROM kept_versions".to_owned(),
        format!("INSERT INTO inline_bodies SELECT int8send(n::bigint << 40), '\\x00' FROM generate_series(1, {rows}) n"),
        format!(
            "INSERT INTO blobs SELECT int8send(1::bigint << 40) || int8send(n), 1, NULL, NULL, CASE WHEN n % 1000 = 0 THEN 1 ELSE 0 END, content \
             FROM generate_series(1, {rows}) n, (SELECT content FROM blobs LIMIT 1) t"
        ),
        format!(
            "INSERT INTO blobs SELECT int8send(2::bigint << 40) || int8send(n), 0, 1::bigint << 50, 7, 0, content FROM generate_series(1, {some}) n, \
             (SELECT content FROM blobs LIMIT 1) t"
        ),
        format!("INSERT INTO null_versions SELECT {}, int8send(n) FROM generate_series(1, {some}) n", key(&enabled)),
        format!(
            "INSERT INTO parts SELECT int8send(n::bigint << 40) || '\\x00000001'::bytea, n, 0, 0, 1, content FROM generate_series(1, {some}) n, \
             (SELECT content FROM parts LIMIT 1) t"
        ),
        format!(
            "INSERT INTO uploads SELECT {} || '\\x0000'::bytea || int8send(n), nonce, value FROM generate_series(1, {some}) n, \
             (SELECT nonce, value FROM uploads LIMIT 1) t",
            key(&enabled)
        ),
        format!(
            "INSERT INTO abandoned SELECT int8send(1::bigint << 50) || int8send(n), value FROM generate_series(1, {some}) n, \
             (SELECT value FROM abandoned LIMIT 1) t"
        ),
        format!("INSERT INTO completed_due SELECT int8send(1::bigint << 50) || int8send(n), '' FROM generate_series(1, {some}) n"),
        format!(
            "INSERT INTO access_keys SELECT convert_to('BULK' || n, 'UTF8'), value FROM generate_series(1, {some}) n, \
             (SELECT value FROM access_keys LIMIT 1) t"
        ),
        format!(
            "INSERT INTO bucket_names SELECT int8send(1::bigint << 50) || convert_to('bulk-' || n, 'UTF8'), value FROM generate_series(1, {some}) n, \
             (SELECT value FROM bucket_names LIMIT 1) t"
        ),
        // Sessions and connections are few, but can exceed one fetch.
        "INSERT INTO sessions SELECT int8send(n::bigint << 40), 0, value FROM generate_series(1, 3000) n, (SELECT value FROM sessions LIMIT 1) t".to_owned(),
        "INSERT INTO lanes (used_ms) SELECT catalog_ms FROM clock, generate_series(1, 3000)".to_owned(),
        "VACUUM ANALYZE".to_owned(),
    ];
    for statement in statements {
        observer.batch_execute(&statement).await.unwrap_or_else(|error| panic!("{statement}: {error:?}"));
    }
}

struct User {
    catalog: Arc<PostgresCatalog>,
    session: SessionId,
    tenant: TenantId,
    buckets: [BucketId; 3],
}

impl User {
    async fn use_everything(&self) {
        for bucket in self.buckets {
            self.use_objects(bucket).await;
            self.list(bucket).await;
        }
        let [plain, _, enabled] = self.buckets;
        crate::background::use_uploads(&self.catalog, plain, self.session).await;
        crate::background::use_uploads(&self.catalog, enabled, self.session).await;
        self.use_directory().await;
        self.work_in_the_background().await;
    }

    async fn use_kept_versions(&self) {
        let catalog = &self.catalog;
        let bucket = self.buckets[0];
        catalog.start_keeping().await.expect("kept versions");
        self.use_objects(bucket).await;
        let by_key = KeptSelection::Keys { prefix: String::new(), after: None };
        for selection in [by_key, KeptSelection::RemovedBy(cairn_types::CatalogTime(u64::MAX))] {
            let page = catalog.list_kept(ListKept { bucket, selection, after: None, limit: 2 }).await.expect("a page");
            let versions = page.entries.into_iter().map(|kept| kept.id).collect();
            catalog.release_kept(ReleaseKept { bucket, versions, is_early: true }).await.expect("a release");
        }
    }

    async fn use_objects(&self, bucket: BucketId) {
        let catalog = self.catalog.clone();
        let session = self.session;
        for _ in 0..2 {
            catalog.commits().put_version(put(bucket, session, "small", 1, WriteCondition::None)).await.expect("a write");
            catalog.commits().put_version(put_blob(bucket, session, "blob")).await.expect("a write");
        }
        let small =
            catalog.commits().put_version(put(bucket, session, "small", 2, WriteCondition::Present)).await.expect("a write");
        let blob = current(&catalog, bucket, "blob").await.expect("a version").version.summary;
        for (name, version_id, sequence) in [("small", small.version_id, small.sequence), ("blob", blob.id, blob.sequence)] {
            current(&catalog, bucket, name).await.expect("a version");
            let source = SourceVersion { bucket, key: key(name), version_id, sequence };
            assert!(catalog.version_exists(source.clone()).await.expect("a response"));
            let key = key(&format!("copy of {name}"));
            let attributes = attributes(1);
            let condition = WriteCondition::None;
            let copy = CopyVersion { session, source, bucket, key, attributes, condition };
            catalog.commits().copy_version(copy).await.expect("a copy");
        }
        let request = DeleteVersion { bucket, target: target("small", Some(small.version_id)) };
        catalog.commits().delete_version(request).await.expect("a deletion");
        catalog.commits().delete_version(DeleteVersion { bucket, target: target("blob", None) }).await.expect("a deletion");
        let targets = vec![target("copy of small", None), target("copy of blob", None), target("nothing", None)];
        catalog.commits().delete_versions(DeleteVersions { bucket, targets }).await.expect("deletions");
        // Leaves an object for the following steps.
        catalog.commits().put_version(put(bucket, session, "small", 3, WriteCondition::None)).await.expect("a write");
        catalog.usage(bucket).await.expect("usage");
    }

    async fn list(&self, bucket: BucketId) {
        for (prefix, delimiter) in [("", None), ("", Some("/")), ("bulk/7/", Some("/")), ("bulk/", Some("/"))] {
            let scope = || ListScope { bucket, prefix: prefix.to_owned(), delimiter: delimiter.map(str::to_owned), limit: 1000 };
            self.catalog.list_objects(ListObjects { scope: scope(), after: None }).await.expect("a listing");
            let after = Some(ListPosition::Key("bulk/7/5".to_owned()));
            if "bulk/7/5".starts_with(prefix) {
                self.catalog.list_objects(ListObjects { scope: scope(), after }).await.expect("a listing");
            }
            let few = ListScope { limit: 20, ..scope() };
            self.catalog.list_versions(ListVersions { scope: few.clone(), after: None }).await.expect("a listing");
            self.catalog.list_uploads(ListUploads { scope: few, after: None }).await.expect("a listing");
        }
    }

    async fn use_directory(&self) {
        let catalog = &self.catalog;
        let name = || AccessKeyName { access_key_id: "KEY0".to_owned() };
        let _ = catalog.commits().create_access_key(crate::settings::new_key(0)).await;
        catalog.access_key(name()).await.expect("a response").expect("a key");
        let request = ListAccessKeys { of: Some(AccountId([7; 32])).into(), after: None, limit: 10 };
        catalog.list_access_keys(request).await.expect("keys");
        let bucket = "suspended".parse().expect("a name");
        catalog.bucket_by_name(self.tenant, bucket).await.expect("a response").expect("a bucket");
        let request = ListBuckets {
            tenant: self.tenant,
            prefix: String::new(),
            after: None,
            limit: 10,
            with_owners: true,
            with_config: true,
        };
        catalog.list_buckets(request).await.expect("buckets");
        catalog.settings_epoch().await.expect("an epoch");
        catalog.time().await.expect("a time");
    }

    async fn work_in_the_background(&self) {
        let catalog = &self.catalog;
        let session = self.session;
        assert!(catalog.heartbeat_session(session).await.expect("a response"));
        let name = "repair".to_owned();
        let silent_for = Duration::from_hours(1);
        catalog.take_lease(TakeLease { name, session, silent_for }).await.expect("a lease");
        let view = catalog
            .close_silent_sessions(CloseSilentSessions { silent_for: Duration::from_hours(10_000) })
            .await
            .expect("a view");
        assert!(!view.is_closed(session));
        catalog.reap(Reap { limit: 10, lead: Duration::ZERO }).await.expect("a round");
        let page = catalog.blob_page(ListBlobs { after: None, limit: 10 }).await.expect("blobs");
        let ids: Vec<BlobId> = page.blobs.iter().map(|(id, _)| *id).collect();
        catalog.blobs(ids.clone()).await.expect("blobs");
        catalog.incomplete_blobs(ListIncomplete { zones: ZoneSet::ALL, from: None, limit: 10 }).await.expect("blobs");
        catalog
            .blobs_pending_deletion(ListPendingDeletion { zones: ZoneSet::ALL, from: None, limit: 10, lead: Duration::ZERO })
            .await
            .expect("blobs");
        let confirmed = ids.into_iter().map(|id| (id, ZoneSet::ALL)).collect();
        catalog.confirm_deletions(ConfirmDeletions { confirmed, lead: Duration::ZERO }).await.expect("confirmations");
    }
}

/// A statement and its plan from the log.
struct Explained<'a> {
    text: &'a str,
    lines: Vec<&'a str>,
}

fn explained(log: &str) -> Vec<Explained<'_>> {
    let mut all = Vec::new();
    let mut lines = log.lines().peekable();
    while let Some(line) = lines.next() {
        if !line.ends_with("plan:") {
            continue;
        }
        let mut plan = Vec::new();
        while let Some(line) = lines.next_if(|line| line.starts_with('\t')) {
            plan.push(line.trim_end());
        }
        let text = plan.first().copied().unwrap_or_default();
        all.push(Explained { text, lines: plan });
    }
    all
}

/// The table that a plan line scans, if any.
fn table_of<'a>(line: &'a str, kinds: &[&str]) -> Option<&'a str> {
    let kind = kinds.iter().find(|kind| line.contains(**kind))?;
    let rest = line.split_once(kind)?.1;
    let rest = rest.split_once(" on ").map_or(rest, |(_, rest)| rest);
    rest.split([' ', '(']).find(|word| !word.is_empty() && *word != "on")
}

fn number_after(line: &str, word: &str) -> u64 {
    let digits = line.split_once(word).map(|(_, rest)| rest.chars().take_while(char::is_ascii_digit).collect::<String>());
    digits.and_then(|digits| digits.parse().ok()).unwrap_or_default()
}

fn verify(log: &str) {
    let mut problems = BTreeSet::new();
    let mut seeks: BTreeMap<&str, u64> = BTreeMap::new();
    let mut most_blocks = 0;
    let all = explained(log);
    // Skips the session set-up and the expiry of lanes, which runs once a minute.
    let is_hot = |statement: &&Explained<'_>| !EXEMPT.iter().any(|text| statement.text.contains(text));
    for statement in all.iter().filter(is_hot) {
        let mut blame = |why: String| {
            problems.insert(format!("{why}: {}", statement.text.trim()));
        };
        let mut buffers = None;
        for (index, line) in statement.lines.iter().enumerate() {
            if let Some(table) = table_of(line, &["Seq Scan on"]).filter(|table| LARGE.contains(table)) {
                blame(format!("reads all of {table}"));
            }
            if let Some(table) = table_of(line, &["Index Scan", "Index Only Scan", "Bitmap Heap Scan"]) {
                if let Some(table) = LARGE.iter().find(|large| **large == table) {
                    *seeks.entry(table).or_default() += 1;
                }
                // This node's lines end where the next node's arrow starts.
                let own = statement.lines.iter().skip(index + 1).take_while(|line| !line.contains("->"));
                let is_large = LARGE.contains(&table);
                let mut own = own.filter(|line| line.contains("Index Cond:") || line.contains("Recheck Cond:"));
                if is_large && own.next().is_none() {
                    blame(format!("scans a whole index of {table}"));
                }
            }
            if number_after(line, "Rows Removed by Filter: ") > 100 {
                blame("filters out many rows".to_owned());
            }
            if line.contains("Buffers: shared") && buffers.is_none() {
                buffers = Some(number_after(line, "hit=") + number_after(line, "read="));
            }
        }
        // The top node's count includes its children.
        let buffers = buffers.unwrap_or_default();
        if buffers > BLOCKS_MAX {
            blame(format!("touches {buffers} blocks by the plan{}", statement.lines.join("\n")));
        }
        most_blocks = most_blocks.max(buffers);
    }
    eprintln!("{} statements explained, {most_blocks} blocks at most, {seeks:?}", all.len());
    assert!(all.len() > 500, "only {} statements were explained", all.len());
    for why in &problems {
        eprintln!("{why}");
    }
    assert!(problems.is_empty(), "{} statements do not seek", problems.len());
    for table in LARGE {
        assert!(seeks.contains_key(table), "no statement read {table}");
    }
}
