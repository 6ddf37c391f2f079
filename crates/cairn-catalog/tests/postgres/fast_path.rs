//! Runs each command on two catalogs, one of which declines every fast path write, and compares the results and all rows.
//!
//! No zone gets a new incarnation here: the state machine drops retired locators from each blob that it rewrites, and the fast
//! path leaves that to the rebuild.

use bytes::Bytes;
use cairn_catalog::state::{Command, Outcome};
use cairn_catalog::{
    Backend, BucketSetting, CatalogError, CatalogResult, ConfigureBucket, CopyVersion, DeleteTarget, DeleteVersion, ListChanges,
    ListedPart, NewContent, PutPart, PutVersion, RestoreBucket, SetVersioning, SourceVersion, UploadName, WriteCondition,
};
use cairn_testkit::catalog_conformance::upgrade::{Motto, put_motto};
use cairn_testkit::catalog_conformance::uploads::completion;
use cairn_testkit::catalog_conformance::{World, etag};
use cairn_types::records::{
    DefaultRetention, EncryptionMode, KindChange, LegalHold, LifecycleRecord, LockConfiguration, NotificationRecord,
    NotificationRule, ObjectEncryptionRecord, ObjectLock, Quota, RetentionMode, RetentionPeriod, StorageClass, Versioning,
    encrypted_length,
};
use cairn_types::{BucketId, SessionId, StoreFormat};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::common::{OnPostgres, WAIT, new_upload, target};

/// Makes both clocks depend only on the test, and creates the view `all_rows`. It omits what depends on the connections.
const PREPARE: &str = r"UPDATE clock SET catalog_ms = 4e12; DO $do$ DECLARE definition text; BEGIN
    FOR definition IN SELECT pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace = current_schema::regnamespace LOOP
        definition := replace(definition, 'greatest(c.catalog_ms, proposed_ms, known_ms)', 'c.catalog_ms');
        EXECUTE replace(definition, 'extract(epoch FROM clock_timestamp()) * 1000', 'SELECT c.catalog_ms - 3e12 FROM clock c');
    END LOOP;
    EXECUTE (SELECT 'CREATE VIEW all_rows AS ' || string_agg(format($$SELECT '%s ' || (to_jsonb(t) - 'lane')::text AS row FROM %1$I t$$,
            tablename), ' UNION ALL ') || $$ UNION ALL SELECT concat_ws(' ', 'usage', u.key, f.key, sum(f.value::bigint))
                FROM usage_deltas u, jsonb_each(to_jsonb(u) - 'key' - 'stripe') f GROUP BY u.key, f.key HAVING sum(f.value::bigint) <> 0$$
        FROM pg_tables WHERE schemaname = current_schema AND tablename NOT IN ('clock', 'lanes', 'migrations', 'usage_deltas'));
END $do$";

const DECLINE_EVERYTHING: &str = "DO $$ BEGIN
    EXECUTE replace(pg_get_functiondef('check_fast_path'::regproc), 'take_locks(ids, are_shared)', 'other_case(''test'')');
    EXECUTE replace(pg_get_functiondef('put_version_3'::regproc), 'BEGIN', 'BEGIN PERFORM other_case(''test'');');
END $$";

/// Two catalogs with the same rows.
struct Twins {
    fast: OnPostgres,
    reference: OnPostgres,
    observer: tokio_postgres::Client,
}

impl Twins {
    async fn new() -> Self {
        let fast = OnPostgres::new().await;
        let reference = OnPostgres::new().await;
        let observer = fast.server.connect().await;
        let prepare = |catalog: &OnPostgres| format!("SET search_path = {}; {PREPARE}", catalog.schema);
        observer.batch_execute(&format!("{}; {DECLINE_EVERYTHING}; {}", prepare(&reference), prepare(&fast))).await.unwrap();
        Self { fast, reference, observer }
    }

    /// Creates three buckets in both catalogs. Returns once the fast path knows the zones' incarnations.
    async fn populate(&self) -> [World<'_>; 3] {
        for catalog in [&self.fast, &self.reference] {
            catalog.catalog.migrate_format().await.unwrap();
        }
        let populate = async |catalog| {
            let world = World::new(catalog).await;
            let second = world.in_bucket(world.make_bucket("second", Versioning::Enabled).await);
            let third = world.in_bucket(world.make_bucket("third", Versioning::Enabled).await);
            [world, second, third]
        };
        let worlds = populate(&self.fast).await;
        populate(&self.reference).await;
        let blob = || NewContent::Blobs(vec![worlds[0].blob(&[1], &[0, 1, 2])]);
        WAIT.until("a heartbeat", async || self.is_accepted(Command::PutVersion(worlds[0].put_request("blob", 1, blob()))).await)
            .await;
        worlds
    }

    async fn raise_format(&self) {
        for catalog in [&self.fast, &self.reference] {
            catalog.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
        }
    }

    /// Returns the common result, and whether the fast path committed the command.
    async fn run(&self, command: Command) -> (CatalogResult<Outcome>, bool) {
        let observer = &self.observer;
        let other = &self.reference.schema;
        let tick = format!("UPDATE clock SET catalog_ms = catalog_ms + 1; UPDATE {other}.clock SET catalog_ms = catalog_ms + 1");
        observer.batch_execute(&tick).await.unwrap();
        let result = self.fast.catalog.machine().submit(command.clone(), None).await;
        // Gives the reference the same numbers. put_version skips the first of its block unless an inline body needs it.
        let align = format!(
            "SELECT is_accepted, setval('{other}.numbers', last_value + (is_accepted AND $1
                 AND NOT EXISTS (SELECT FROM inline_bodies WHERE key = int8send(last_value)))::int, false)
             FROM numbers, (SELECT EXISTS (SELECT FROM lanes, clock WHERE answer_ms = catalog_ms - 3e12) AS is_accepted) a"
        );
        let is_version = matches!(command, Command::PutVersion(_) | Command::CopyVersion(_));
        let is_accepted = observer.query_one(&align, &[&is_version]).await.unwrap().get(0);
        let expected = self.reference.catalog.machine().submit(command.clone(), None).await;
        assert_eq!(format!("{result:?}"), format!("{expected:?}"), "{command:?}");
        let compare = format!(
            "SELECT string_agg(coalesce('fast path: ' || a.row, 'state machine: ' || b.row), E'\n'),
                 EXISTS (SELECT FROM {other}.lanes WHERE answer_ms IS NOT NULL)
             FROM all_rows a FULL JOIN {other}.all_rows b ON a.row = b.row WHERE a.row IS NULL OR b.row IS NULL"
        );
        let compared = observer.query_one(&compare, &[]).await.unwrap();
        assert_eq!(compared.get::<_, Option<&str>>(0), None, "the rows differ after {command:?}");
        assert!(!compared.get::<_, bool>(1), "the reference used the fast path");
        (result, is_accepted)
    }

    /// Runs a command that must succeed.
    async fn is_accepted(&self, command: Command) -> bool {
        let (result, is_accepted) = self.run(command).await;
        result.unwrap();
        is_accepted
    }
}

fn configure(bucket: BucketId, setting: BucketSetting) -> Command {
    Command::ConfigureBucket(ConfigureBucket { bucket, setting })
}

/// A copy with the destination and the attributes of a PUT.
fn copy(PutVersion { session, bucket, key, attributes, condition, .. }: PutVersion, source: SourceVersion) -> Command {
    Command::CopyVersion(CopyVersion { session, source, bucket, key, attributes, condition })
}

fn part(PutVersion { session, content, attributes, .. }: PutVersion, upload: UploadName, part_number: u32) -> Command {
    Command::PutPart(PutPart { session, upload, part_number, content, etag: attributes.etag, checksum: None })
}

/// A PUT with random content and attributes. Some are invalid.
fn random_put(world: &World<'_>, random: &mut ChaCha8Rng) -> PutVersion {
    let length = *[0, 5, 300].choose(random).unwrap();
    let is_encrypted = random.random_ratio(1, 4);
    let stored = if is_encrypted { encrypted_length(length) } else { length };
    let zones = *[&[0, 1, 2][..], &[0, 2]].choose(random).unwrap();
    let mut content = match random.random_range(0..40) {
        0..18 => NewContent::Inline(vec![random.random(); stored as usize].into()),
        18..34 => NewContent::Blobs(vec![world.blob(&[stored as u32], zones)]),
        34..39 => NewContent::Blobs(vec![world.blob(&[3, 4], zones), world.blob(&[5], zones)]),
        // More than one commit releases at once.
        _ => NewContent::Blobs((0..33).map(|_| world.blob(&[1], zones)).collect()),
    };
    if is_encrypted {
        content = NewContent::Encrypted { stored: Box::new(content), length, salt: random.random() };
    }
    let mut put = world.put_request(["a", "b", "c\0é"].choose(random).unwrap(), random.random_range(0..3), content);
    let attributes = &mut put.attributes;
    attributes.storage_class = *StorageClass::ALL.choose(random).unwrap();
    attributes.tags = vec![("name".to_owned(), "value".to_owned()); random.random_range(0..2)];
    attributes.lock = random.random_ratio(1, 30).then_some(ObjectLock { retention: None, legal_hold: LegalHold::On });
    let text = Bytes::from(vec![b'x'; random.random_range(0..200)]);
    attributes.metadata.expires = random.random::<bool>().then(|| text.clone());
    attributes.metadata.user = vec![(text.clone(), text.clone()); random.random_range(0..3)];
    if is_encrypted != random.random_ratio(1, 30) {
        let record = ObjectEncryptionRecord { mode: EncryptionMode::Store, key_version: [1; 8], wrapped_key: text };
        attributes.metadata.attributes.apply(KindChange::put(&record));
    }
    if random.random_ratio(1, 30) {
        attributes.metadata.attributes.apply(put_motto("unknown"));
    }
    put.session = if random.random_ratio(1, 40) { SessionId(99) } else { put.session };
    put.condition = match random.random_range(0..20) {
        0 => WriteCondition::Absent,
        1 => WriteCondition::Present,
        2 | 3 => WriteCondition::Matches(vec![etag(0), etag(1)]),
        4 => WriteCondition::DiffersFrom(vec![etag(0)]),
        _ => WriteCondition::None,
    };
    put
}

/// A change of a bucket. Those that stop the fast path are rarer than those that undo them.
fn random_setting(bucket: BucketId, random: &mut ChaCha8Rng) -> Command {
    let is_on = random.random_ratio(1, 4);
    let retention = DefaultRetention { mode: RetentionMode::Governance, period: RetentionPeriod::Days(1) };
    match random.random_range(0..5) {
        0 if is_on => Command::TrashBucket(cairn_catalog::TrashBucket { bucket, period: std::time::Duration::ZERO }),
        0 => Command::RestoreBucket(RestoreBucket { bucket, name: None, body: None }),
        1 => configure(bucket, BucketSetting::Config(if is_on { put_motto("unknown") } else { KindChange::delete::<Motto>() })),
        2 => configure(bucket, BucketSetting::ObjectLock(LockConfiguration { default_retention: is_on.then_some(retention) })),
        3 => configure(bucket, BucketSetting::Quota(Quota { objects: is_on.then_some(2), bytes: None })),
        _ => configure(bucket, BucketSetting::Quota(Quota { objects: None, bytes: is_on.then_some(2000) })),
    }
}

/// `CAIRN_SEED` replays one seed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn agrees_with_the_state_machine() {
    let _server = crate::server::server();
    let mut accepted = [0; 4];
    let mut declined = 0;
    for seed in cairn_testkit::seeds::range(1, 40) {
        eprintln!("CAIRN_SEED={seed}");
        let twins = Twins::new().await;
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let worlds = twins.populate().await;
        let mut sources = Vec::<SourceVersion>::new();
        let mut uploads = Vec::<(UploadName, Vec<ListedPart>)>::new();
        for step in 0..400 {
            if step == 20 {
                twins.raise_format().await;
            }
            // V1: the second half keeps what it removes.
            if step == 200 {
                twins.is_accepted(Command::StartKeeping(())).await;
            }
            let put = random_put(worlds.choose(random).unwrap(), random);
            let bucket = put.bucket;
            let mut key = put.key.clone();
            let condition = put.condition.clone();
            let source = sources[sources.len().saturating_sub(5)..].choose(random).cloned();
            let mut written_to = bucket;
            let command = match (random.random_range(0..100), source, uploads.last()) {
                (0..15, Some(source), _) => copy(put, source),
                (15..30, ..) => Command::DeleteVersion(DeleteVersion {
                    bucket,
                    target: DeleteTarget { condition, ..target(key.as_str(), None) },
                }),
                (30..33, Some(SourceVersion { bucket, key, version_id, .. }), _) => {
                    Command::DeleteVersion(DeleteVersion { bucket, target: target(key.as_str(), Some(version_id)) })
                }
                (33..36, ..) | (36..55, _, None) => Command::CreateUpload(new_upload(bucket, key.as_str(), put.attributes)),
                (36..50, _, Some((upload, _))) => part(put, upload.clone(), random.random_range(0..8)),
                (50..55, _, Some((upload, parts))) => {
                    (written_to, key) = (upload.bucket, upload.key.clone());
                    Command::CompleteUpload(completion(upload, parts, 1))
                }
                (55..60, ..) => {
                    let versioning = *[Versioning::Enabled, Versioning::Suspended].choose(random).unwrap();
                    Command::SetVersioning(SetVersioning { bucket: worlds[1].bucket, versioning })
                }
                (60..68, ..) => random_setting(worlds[2].bucket, random),
                _ => Command::PutVersion(put),
            };
            let (Ok(outcome), is_accepted) = twins.run(command).await else { continue };
            let kind = match &outcome {
                Outcome::PutVersion(_) => Some(0),
                Outcome::CopyVersion(_) => Some(1),
                Outcome::DeleteVersion(deleted) if deleted.changed => Some(2),
                Outcome::PutPart(_) => Some(3),
                _ => None,
            };
            if let Some(kind) = kind {
                *(if is_accepted { &mut accepted[kind] } else { &mut declined }) += 1;
            }
            if let Outcome::CompleteUpload(_) = outcome {
                uploads.pop();
            }
            match (outcome, uploads.last_mut()) {
                (Outcome::PutVersion(written) | Outcome::CopyVersion(written) | Outcome::CompleteUpload(written), _) => {
                    sources.push(SourceVersion {
                        bucket: written_to,
                        key,
                        version_id: written.version_id,
                        sequence: written.sequence,
                    });
                }
                (Outcome::CreateUpload(upload_id), _) => uploads.push((UploadName { bucket, key, upload_id }, Vec::new())),
                (Outcome::PutPart(part), Some((_, parts))) => {
                    *parts = vec![ListedPart { part_number: part.part_number, sequence: part.sequence }];
                }
                _ => {}
            }
        }
    }
    eprintln!("accepted PUTs, copies, DELETEs and parts: {accepted:?}; declined: {declined}");
    assert!(accepted.iter().all(|count| *count >= 3) && (10..accepted.iter().sum()).contains(&declined));
}

/// `Motto` stands for a kind that a later release adds. It has no effect, so comparing the rows would not show a wrong path.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn declines_exactly_what_it_does_not_know() {
    let twins = Twins::new().await;
    let [_, world, _] = twins.populate().await;
    twins.raise_format().await;
    let bucket = world.bucket;
    let plain = |name: &str| world.put_request(name, 1, NewContent::Blobs(vec![world.blob(&[1], &[0, 1, 2])]));
    let put = async |name: &str| twins.is_accepted(Command::PutVersion(plain(name))).await;
    let delete =
        async |name: &str| twins.is_accepted(Command::DeleteVersion(DeleteVersion { bucket, target: target(name, None) })).await;
    let set_versioning = async |versioning| twins.is_accepted(Command::SetVersioning(SetVersioning { bucket, versioning })).await;
    let unknown = |name: &str| {
        let mut request = plain(name);
        request.attributes.metadata.attributes.apply(put_motto("unknown"));
        request
    };

    // Every released kind, and then an unknown one. The catalog decodes only lifecycle rules.
    for number in (1..=9).chain([255]) {
        let mut change = if number == 8 { KindChange::put(&LifecycleRecord::default()) } else { put_motto("") };
        change.kind.number = number;
        twins.is_accepted(configure(bucket, BucketSetting::Config(change))).await;
        assert_eq!([put("a").await, delete("a").await], [number != 255; 2], "kind {number}");
    }
    twins.is_accepted(configure(bucket, BucketSetting::Config(KindChange::delete::<Motto>()))).await;

    set_versioning(Versioning::Suspended).await;
    let (Ok(Outcome::PutVersion(written)), false) = twins.run(Command::PutVersion(unknown("a"))).await else { panic!("new") };
    let copies = async || twins.is_accepted(copy(plain("copy"), world.source("a", &written))).await;
    assert!(!copies().await, "the source is the current version");
    set_versioning(Versioning::Enabled).await;
    assert_eq!([put("a").await, put("a").await], [false, true], "the first replaces the unknown version");
    assert!(!copies().await, "the source is a noncurrent version");
    set_versioning(Versioning::Suspended).await;
    assert_eq!([delete("a").await, delete("a").await], [false, true], "the first removes the unknown null version");

    for (request, is_known) in [(plain("parts"), true), (unknown("parts"), false)] {
        let create = Command::CreateUpload(new_upload(bucket, "parts", request.attributes));
        let (Ok(Outcome::CreateUpload(upload_id)), _) = twins.run(create).await else { panic!("no upload") };
        let upload = UploadName { bucket, key: request.key, upload_id };
        assert_eq!(twins.is_accepted(part(plain("parts"), upload, 1)).await, is_known);
    }

    // Only the state machine notices that it cannot decode a newer format or layout.
    for (table, column, offset) in
        [("buckets", "value", 0), ("current_versions", "attributes", 0), ("blobs", "content", 0), ("blobs", "content", 4)]
    {
        assert!(put("newer").await);
        let toggle = format!("UPDATE {table} SET {column} = set_byte({column}, {offset}, get_byte({column}, {offset}) # 64)");
        twins.observer.batch_execute(&toggle).await.unwrap();
        let result = world.catalog.commits().put_version(plain("newer")).await;
        assert!(matches!(result, Err(CatalogError::Corrupt(_))), "{toggle}: {result:?}");
        twins.observer.batch_execute(&toggle).await.unwrap();
    }
}

/// N1: both paths add the same changes, in every versioning state.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn adds_the_changes_that_a_subscriber_selects() {
    let twins = Twins::new().await;
    let [world, ..] = twins.populate().await;
    twins.raise_format().await;
    let bucket = world.bucket;
    let rule = |remote: &str, event: &str, prefix: &str, suffix: &str| NotificationRule {
        id: String::new(),
        element: 0,
        arn: String::new(),
        remote: remote.to_owned(),
        events: vec![format!("s3:{event}")],
        prefix: Some(prefix.to_owned()),
        suffix: Some(suffix.to_owned()),
    };
    let rules = vec![
        rule("first", "ObjectCreated:*", "a/", ""),
        rule("first", "ObjectCreated:Put", "", ".jpg"),
        rule("second", "ObjectRemoved:*", "", "/é.jpg"),
    ];
    twins.is_accepted(configure(bucket, BucketSetting::Config(KindChange::put(&NotificationRecord { rules })))).await;
    for versioning in [Versioning::Unversioned, Versioning::Enabled, Versioning::Suspended] {
        twins.is_accepted(Command::SetVersioning(SetVersioning { bucket, versioning })).await;
        for name in ["a/é.jpg", "b/é.jpg", "a/", "g"] {
            let put = world.put_request(name, 1, NewContent::Inline(vec![1; 300].into()));
            assert!(twins.is_accepted(Command::PutVersion(put)).await);
            assert!(twins.is_accepted(Command::DeleteVersion(DeleteVersion { bucket, target: target(name, None) })).await);
        }
    }
    let mut lengths = Vec::new();
    for queue in world.catalog.waiting_queues(0).await.unwrap().entries {
        lengths.push(world.catalog.changes(ListChanges { queue, after: 0, limit: 100 }).await.unwrap().changes.len());
    }
    assert_eq!(lengths, [9, 6]);
}
