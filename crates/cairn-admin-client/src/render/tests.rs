use super::*;
use cairn_admin_api::{Quota, Secret, Usage};

pub fn voting(name: &str, count: u64, bytes: u64) -> Zone {
    Zone {
        name: name.to_owned(),
        path: format!("/srv/{name}"),
        incarnation: 1,
        phase: ZonePhase::Voting,
        chunks: Some(Chunks { count, bytes, free_bytes: None }),
        chunks_reason: None,
        kept_aside: Vec::new(),
        is_read_only: false,
        opening: None,
        notices: Vec::new(),
        has_corrupt_catalog: false,
        takes_writes: true,
        takes_reads: true,
        is_full: false,
        rebuild: None,
        drains: Vec::new(),
        missing_volumes: Vec::new(),
        quarantined_volumes: Vec::new(),
        slow_disks: Vec::new(),
        awaits_tls: false,
    }
}

pub fn status(zones: Vec<Zone>) -> StoreStatus {
    let repair = Repair { known: true, ..Repair::default() };
    StoreStatus {
        verdict: None,
        erasure_coding: None,
        promotion_gates: Vec::new(),
        quorums: Vec::new(),
        unavailable_databases: Vec::new(),
        store: "0".repeat(32),
        ready: true,
        reason: None,
        notices: Vec::new(),
        zones,
        repair,
        catalog_time_lag_seconds: Some(0),
    }
}

#[test]
fn a_missing_standby_is_named_although_the_zones_are_healthy() {
    use cairn_admin_api::{Quorum, QuorumKind, QuorumMembers};
    let with = |servers| {
        let members = QuorumMembers { expected: 3, needed: 2, working: vec![String::new(); servers], missing: Vec::new() };
        let quorums = vec![Quorum { database: 1, kind: QuorumKind::Postgresql, members: Some(members), problem: None }];
        StoreStatus { quorums, ..status(vec![voting("geneva", 1, 1)]) }
    };
    assert!(with(3).is_healthy() && !store_health(&with(3)).contains("Do not"));
    let degraded = with(2);
    assert!(degraded.is_fully_replicated() && !degraded.is_healthy());
    let text = store_health(&degraded);
    assert!(text.contains("database 1 has 1 of 2 synchronous standbys") && text.contains("Do not take a zone offline"), "{text}");

    let findings = degraded.quorum_findings();
    for reasons in [None, Some(Vec::new()), Some(findings.clone())] {
        assert_eq!(with(3).weak_points(reasons.clone()), reasons);
        assert_eq!(degraded.weak_points(reasons).as_ref(), Some(&findings));
    }
}

#[test]
fn zone_status_is_aligned_and_explained() {
    let rebuilding = ZonePhase::Rebuilding { reason: "its directory was empty".to_owned(), rows: 1234 };
    let gland = Zone { phase: rebuilding, chunks: None, ..voting("gland", 0, 0) };
    let text = store_status(&status(vec![voting("geneva", 123, 4_718_592), gland, voting("lucerne", 1, 12)]));
    assert_eq!(
        text,
        "\
geneva   voting      incarnation 1  123 chunks, 4.50 MiB  /srv/geneva
gland    rebuilding  copying the catalog: 1,234 rows so far (its directory was empty)
lucerne  voting      incarnation 1  1 chunk, 12 B         /srv/lucerne

Writes are accepted.
Repair: nothing to repair in the online zones.

Zone gland is being rebuilt from the other zones: first its catalog, then its chunks. No action is needed.

Do not take another zone offline until all three are healthy and repair has finished.
"
    );
    assert!(store_status(&status(vec![voting("geneva", 1, 2)])).ends_with("Repair: nothing to repair.\n"));
}

#[test]
fn a_zone_whose_chunks_are_being_copied_is_not_shown_as_healthy() {
    let rebuild = Some(Rebuild { copied_bytes: 1024, total_bytes: 4096, percent: 25 });
    let gland = Zone { rebuild, ..voting("gland", 1, 1024) };
    assert!(!gland.is_healthy());
    let text = store_status(&status(vec![gland]));
    assert!(text.starts_with("gland  rebuilding  incarnation 1  1 chunk, 1.00 KiB of 4.00 KiB copied (25%)"), "{text}");
    assert!(text.contains("Zone gland is being rebuilt from the other zones: about 25%"), "{text}");
}

#[test]
fn every_phase_is_rendered() {
    let line = |phase| zone(&Zone { phase, chunks: None, ..voting("z", 0, 0) }).join("|");
    assert_eq!(
        line(ZonePhase::CatchingUp { at: 1200, of: 5000 }),
        "z|catching up|at log batch 1,200 of 5,000, 3,800 batches to go"
    );
    assert_eq!(line(ZonePhase::Away { reason: "its directory is gone".to_owned() }), "z|offline|its directory is gone");
    let refused = ZonePhase::Refused { reason: "it is of another store".to_owned() };
    assert_eq!(line(refused), "z|rejected|it is of another store (/srv/z)");
    assert_eq!(line(ZonePhase::Opening), "z|opening|/srv/z");
    assert_eq!(line(ZonePhase::Voting), "z|voting|incarnation 1|chunk store unavailable: no reason given (/srv/z)");
    let roomy = Zone { chunks: Some(Chunks { count: 2, bytes: 2048, free_bytes: Some(3 << 40) }), ..voting("z", 0, 0) };
    assert_eq!(zone(&roomy)[3], "2 chunks, 2.00 KiB, 3.00 TiB free");
    let slow = Zone { takes_writes: false, ..voting("z", 2, 2048) };
    assert_eq!(zone(&slow)[3], "2 chunks, 2.00 KiB, slow or failing: skipped for writes");
    assert_eq!(zone(&Zone { is_full: true, ..slow })[3], "2 chunks, 2.00 KiB, full: skipped for writes");
}

#[test]
fn retired_directories_are_listed() {
    let kept = Zone { kept_aside: vec!["retired-1-0".to_owned(), "retired-2-0".to_owned()], ..voting("gland", 0, 0) };
    let text = store_status(&status(vec![voting("geneva", 0, 0), kept]));
    let message = "gland: data from before the rebuild is kept in retired-1-0, retired-2-0 under /srv/gland. It may hold last \
                   copies: do not delete it. Cairn does so when no chunk is lost or lacks a copy.\n";
    assert!(text.ends_with(message), "{text}");
    assert!(!text.contains("geneva:"), "{text}");
}

#[test]
fn rejected_writes_and_lost_chunks_are_reported() {
    let mut bad = status(Vec::new());
    bad.reason = Some("1 of 3 zones can be written".to_owned());
    bad.repair = Repair {
        known: true,
        rebuilding: true,
        copies_made: 2000,
        copied_bytes: 3 << 30,
        damage_found: 1,
        damage_cleared: 1,
        chunks_without_copy: 2,
        ..Repair::default()
    };
    let text = store_status(&bad);
    assert!(text.contains("Writes are REJECTED: 1 of 3 zones can be written.\n"), "{text}");
    assert!(text.contains("to a rebuilt zone; 2,000 copies (3.00 GiB) created since the gateway started.\n"), "{text}");
    assert!(text.contains("1 corrupt copy found since the gateway started, 1 replaced.\n"), "{text}");
    assert!(text.contains("ATTENTION: 2 chunks have no intact copy"), "{text}");
}

#[test]
fn the_rate_and_the_time_left_are_shown_or_called_unknown() {
    let mut store = status(Vec::new());
    store.repair = Repair { incomplete_blobs: 2, bytes_left: Some(3 << 30), ..store.repair };
    assert!(store_status(&store).contains("Repair: time left unknown, rate unknown.\n"));
    store.repair.seconds_left = Some(600);
    store.repair.bytes_per_second = Some(5 << 20);
    store.repair.limit_bytes_per_second = Some(8 << 20);
    let text = store_status(&store);
    assert!(text.contains("3.00 GiB left, about 10 minutes, at 5.00 MiB/s (this gateway's limit is 8.00 MiB/s).\n"), "{text}");
}

#[test]
fn corrupt_copies_count_as_pending_repair() {
    let mut waiting = status(Vec::new());
    waiting.repair = Repair { damage_found: 13, damage_waiting: 13, ..waiting.repair };
    let text = store_status(&waiting);
    assert!(!text.contains("nothing to repair"), "{text}");
    assert!(text.contains("\nRepair: all chunks have three copies, but some copies may be corrupt.\n"), "{text}");
    assert!(text.contains("\nRepair: 13 corrupt copies are waiting to be rechecked and replaced.\n"), "{text}");
    assert!(text.contains("\nRepair: 13 corrupt copies found since the gateway started, 0 replaced.\n"), "{text}");
    waiting.repair = Repair { damage_waiting: 1, incomplete_blobs: 2, ..waiting.repair };
    let text = store_status(&waiting);
    assert!(
        text.contains("Repair: 2 objects or parts have fewer than three copies.\nRepair: 1 corrupt copy is waiting to"),
        "{text}"
    );
    waiting.repair.damage_waiting = 0;
    assert!(!store_status(&waiting).contains("rechecked"));
}

#[test]
fn numbers_and_sizes_are_formatted() {
    assert_eq!([0, 999, 1000, 1_234_567].map(number), ["0", "999", "1,000", "1,234,567"]);
    let sizes = [0, 1023, 1024, 1_048_575, 1 << 20, 5 << 40, u64::MAX];
    assert_eq!(sizes.map(bytes), ["0 B", "1023 B", "1.00 KiB", "1024.00 KiB", "1.00 MiB", "5.00 TiB", "16.00 EiB"]);
}

pub fn bucket(name: &str, usage: Usage) -> Bucket {
    Bucket {
        name: name.to_owned(),
        tenant: "default".to_owned(),
        owner: "root".to_owned(),
        owner_id: "0".repeat(64),
        public: false,
        objects_can_be_public: false,
        alias: None,
        urls: cairn_admin_api::BucketUrls::default(),
        suggested_policy: None,
        rate: None,
        undo_period_seconds: None,
        warnings: Vec::new(),
        versioning: Versioning::Enabled,
        created: "2026-03-01T09:08:07.006Z".to_owned(),
        usage,
        problem: None,
        object_lock: None,
        quota: Quota::default(),
    }
}

fn key(grants: Vec<Grant>) -> Key {
    Key {
        access_key_id: "CAIRNX".to_owned(),
        tenant: "default".to_owned(),
        account: "root".to_owned(),
        account_id: "0".repeat(64),
        grants,
        enabled: true,
        created: "2026-03-01T09:08:07.006Z".to_owned(),
        ..Key::default()
    }
}

fn in_bucket(name: Option<&str>, access: Access) -> Grant {
    Grant { scope: Scope::Bucket, bucket: name.map(str::to_owned), access }
}

#[test]
fn the_key_list_shows_permissions() {
    let root = key(vec![Grant { scope: Scope::Store, bucket: None, access: Access::Administer }]);
    let reader = Key {
        description: "for the web site".to_owned(),
        expires: Some("2026-06-01T00:00:00.000Z".to_owned()),
        last_used: Some("2026-03-02T10:11:12.000Z".to_owned()),
        ..key(vec![in_bucket(Some("photos"), Access::Read)])
    };
    let gone = Key { enabled: false, ..key(vec![in_bucket(None, Access::Write)]) };
    assert_eq!(
        keys(&[root, reader, gone]),
        "\
ACCESS KEY ID  ACCESS              TENANT   ACCOUNT  CREATED (UTC)     EXPIRES           LAST USED         CREATED BY  NOTE
CAIRNX         everything (root)   default  root     2026-03-01 09:08  -                 -                 -
CAIRNX         photos (read only)  default  root     2026-03-01 09:08  2026-06-01 00:00  2026-03-02 10:11  -           for the web site
CAIRNX         nothing (disabled)  default  root     2026-03-01 09:08  -                 -                 -
"
    );
    let many = key((0..5).map(|index| in_bucket(Some(&format!("b{index}")), Access::Write)).collect());
    assert_eq!(key_permissions(&many), "b0 (read and write), b1 (read and write), b2 (read and write), and 2 more");
    assert_eq!(key_permissions(&key(vec![in_bucket(None, Access::Write)])), "a deleted bucket");
    let text = |text: &str| Some(text.to_owned());
    let scope = KeyScope { prefix: text("a/"), no_delete: true, allow_delete: text("a/locks/"), policy: text("{}") };
    let scoped = Key { own_buckets: true, scope, ..key(Vec::new()) };
    assert_eq!(key_permissions(&scoped), "its account's buckets [prefix a/, no delete except a/locks/, policy]");
    assert_eq!(keys(&[]), "No keys.\n");
}

#[test]
fn a_new_key_can_be_pasted_into_a_credentials_file() {
    let made =
        CreatedKey { key: key(vec![in_bucket(Some("photos"), Access::Write)]), secret_access_key: Some(Secret("s3".to_owned())) };
    assert_eq!(credentials(&made), "aws_access_key_id = CAIRNX\naws_secret_access_key = s3\n");
    assert_eq!(key_sentence(&made.key), "The key CAIRNX has access to photos (read and write) in the tenant default.");
    let json = serde_json::to_value(&made).unwrap();
    assert_eq!((&json["accessKeyId"], &json["secretAccessKey"]), (&"CAIRNX".into(), &"s3".into()));
}

#[test]
fn a_list_of_buckets_shows_what_each_holds() {
    let usage = Usage { objects: 1200, object_bytes: 1536, noncurrent_versions: 3, noncurrent_bytes: 10, ..Usage::default() };

    assert_eq!(
        buckets(&[bucket("photos", usage)]),
        "\
BUCKET  OBJECTS  SIZE      NONCURRENT  VERSIONING  OWNER  CREATED (UTC)     PUBLIC
photos  1,200    1.50 KiB  3, 10 B     on          root   2026-03-01 09:08  no
"
    );
}

#[test]
fn what_an_unavailable_database_has_is_unknown() {
    let problem = Some("catalog database 1 is unavailable".to_owned());
    let text = buckets(&[Bucket { problem, ..bucket("photos", Usage::default()) }]);
    let cells: Vec<_> = text.lines().nth(1).unwrap().split_whitespace().take(5).collect();
    assert_eq!(cells, ["photos", "unknown", "unknown", "unknown", "unknown"]);
    let text = known(&List::<u8>::new(Vec::new(), None).without(vec![1]), |_| "There is none.".to_owned());
    assert!(text.contains("unknown, because catalog database 1 is unavailable") && !text.contains("There is none"), "{text}");
}
