use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::codec::{DecodeError, Field, Problem, Record};
use crate::ids::{BlobId, BucketId, Incarnation, Locator, SessionId, ZoneIndex};
use crate::object::{AccountId, Checksum, ChecksumAlgorithm, ChecksumType, ETag, ObjectMetadata, TenantId, VersionId};
use crate::time::{CatalogTime, Now, WallTime};

/// Records as first written in each format, one per line: name and bytes.
const FIXTURES: [&str; 2] =
    [include_str!("../../fixtures/records/format-1.txt"), include_str!("../../fixtures/records/format-2.txt")];

fn bytes(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

fn now() -> Now {
    Now { catalog: CatalogTime(1_767_225_600_123), wall: WallTime(1_767_225_600_456) }
}

fn blob_id() -> BlobId {
    BlobId { session: SessionId(300), counter: 7 }
}

fn metadata() -> ObjectMetadata {
    ObjectMetadata {
        content_type: Some(bytes("text/plain")),
        cache_control: Some(bytes("no-cache")),
        user: vec![(bytes("colour"), bytes("grey")), (bytes("stone"), Bytes::from_static(&[0xff, 0]))],
        ..ObjectMetadata::default()
    }
}

fn version() -> VersionRecord {
    VersionRecord {
        summary: VersionSummary {
            sequence: 1_000_000,
            id: VersionId::Id([9; 16]),
            last_modified: now().wall,
            created: now().catalog,
            length: 5_497_558_138_880,
            etag: ETag { digest: [0xab; 16], part_count: 12 },
            checksum: Checksum::composite(ChecksumAlgorithm::Crc32c, &[1, 2, 3, 4], 12),
            storage_class: StorageClass::StandardInfrequentAccess,
        },
        details: VersionDetails {
            body: Body::Manifest { id: ManifestId(77), part_count: 12 },
            metadata: metadata(),
            tags: vec![("team".to_owned(), "alps".to_owned())],
            lock: Some(ObjectLock {
                retention: Some(Retention { mode: RetentionMode::Compliance, until: WallTime(1_900_000_000_000) }),
                legal_hold: LegalHold::On,
            }),
        },
    }
}

fn small_version(body: Body) -> VersionRow {
    let mut small = version();
    small.summary.id = VersionId::Null;
    small.summary.checksum = Checksum::full_object(ChecksumAlgorithm::Crc64Nvme, &[8; 8]);
    small.details = VersionDetails { body, metadata: ObjectMetadata::default(), tags: Vec::new(), lock: None };
    VersionRow::Version(small)
}

fn blob() -> BlobRecord {
    let replica =
        |incarnation, text| Some(Replica { incarnation: Incarnation(incarnation), locator: Locator::new(bytes(text)).unwrap() });
    BlobRecord {
        references: 2,
        pending_deletion: None,
        indexed_missing: ZoneSet::EMPTY.with(ZoneIndex(1)),
        content: BlobContent {
            layout: Layout::ThreeCopies,
            frame_kind: 1,
            encryption_key: None,
            shards: Vec::new(),
            chunks: vec![
                ChunkRecord { data_length: 8_388_000, replicas: [replica(1, "here"), None, replica(200, "there")] },
                ChunkRecord { data_length: 1, replicas: [replica(1, ""), replica(3, "x"), replica(200, "y")] },
            ],
        },
    }
}

fn bucket() -> BucketRecord {
    BucketRecord {
        name: "my-data".parse().unwrap(),
        tenant: TenantId(1),
        owner: AccountId([6; 32]),
        created: now(),
        versioning: Versioning::Suspended,
        lock: Some(LockConfiguration {
            default_retention: Some(DefaultRetention { mode: RetentionMode::Governance, period: RetentionPeriod::Days(365) }),
        }),
        public_access_block: Some(PublicAccessBlock { block_public_policy: false, ..PublicAccessBlock::ALL }),
        object_ownership: ObjectOwnership::BucketOwnerEnforced,
        quota: Quota::default(),
        trashed: None,
        revision: 3,
    }
}

fn pending_deletion() -> BlobRecord {
    let mut blob = blob();
    blob.references = 0;
    blob.content.encryption_key = Some(bytes("key-1"));
    blob.pending_deletion = Some(PendingDeletion { due: CatalogTime(1), remaining: ZoneSet::ALL.without(ZoneIndex(0)) });
    blob
}

/// A name, the current encoding (`None` if the format has changed), and a check that a fixture decodes to the same value.
type Sample = (&'static str, Option<Bytes>, Box<dyn Fn(&Bytes) -> bool>);

fn sample<R: Record + PartialEq + 'static>(name: &'static str, record: R) -> Sample {
    let encoded = record.encode();
    (name, Some(encoded), Box::new(move |bytes| R::decode(bytes).as_ref() == Ok(&record)))
}

fn samples() -> Vec<Sample> {
    let extents =
        vec![Extent::Inline { id: InlineId(5), length: 100 }, Extent::Blob { id: blob_id(), offset: 65_536, length: 1 << 40 }];
    vec![
        sample("version", VersionRow::Version(version())),
        sample("version-empty", small_version(Body::Empty)),
        sample("version-inline", small_version(Body::Inline(InlineId(5)))),
        sample("version-extents", small_version(Body::Extents(extents.clone()))),
        sample(
            "marker",
            VersionRow::<VersionRecord>::Marker(MarkerRecord {
                sequence: 3,
                id: VersionId::Null,
                last_modified: now().wall,
                created: now().catalog,
            }),
        ),
        sample("blob", blob()),
        sample("blob-condemned", pending_deletion()),
        sample(
            "zone",
            ZoneRecord { incarnation: Incarnation(4), rebuild: Some(RebuildCursor { next: blob_id(), since: CatalogTime(9) }) },
        ),
        sample(
            "session",
            SessionRecord { gateway: "gateway-1".to_owned(), opened: CatalogTime(1), heartbeat: CatalogTime(1 << 40) },
        ),
        sample("lease", LeaseRecord { session: SessionId(7), token: 1 << 33, since: CatalogTime(1 << 40) }),
        sample(
            "upload",
            UploadRecord {
                nonce: [1, 2, 3, 4, 5, 6, 7, 8],
                initiator: [0x5a; 32],
                initiated: now(),
                attributes: UploadAttributes {
                    metadata: metadata(),
                    tags: vec![("a".to_owned(), String::new())],
                    storage_class: StorageClass::DeepArchive,
                    checksum: Some((ChecksumAlgorithm::Sha256, ChecksumType::Composite)),
                    lock: None,
                },
            },
        ),
        sample(
            "part",
            PartRecord {
                sequence: 8,
                written: now(),
                length: 5 << 20,
                etag: ETag::of_bytes([3; 16]),
                checksum: Checksum::full_object(ChecksumAlgorithm::Sha1, &[4; 20]),
                extents,
                salt: None,
            },
        ),
        sample("manifest", ManifestRecord::new([(1, 10), (2, 10), (3, 10), (5, 10), (9, 4)])),
        sample(
            "completed",
            CompletedRecord {
                bucket: BucketId(2),
                key: "a/b".parse().unwrap(),
                nonce: [0; 8],
                parts_digest: [7; 16],
                version_id: VersionId::Id([1; 16]),
                sequence: 10,
                length: 11,
                completed: now(),
                etag: ETag { digest: [2; 16], part_count: 1 },
                checksum: None,
            },
        ),
        sample("abandoned", AbandonedRecord { bucket: Some(BucketId(2)) }),
        sample("tenant", tenant()),
        sample("account", AccountRecord { tenant: TenantId(1), name: "team a".to_owned(), created: now() }),
        sample("access-key", access_key()),
        ("bucket", None, sample("bucket", bucket()).2),
        sample(
            "usage",
            UsageRecord {
                objects: 1,
                object_bytes: 2,
                noncurrent_versions: 3,
                noncurrent_bytes: 4,
                delete_markers: 5,
                uploads: 6,
                parts: 7,
                part_bytes: 1 << 50,
                ..UsageRecord::default()
            },
        ),
        sample("tags", BucketTagsRecord { tags: vec![("cost".to_owned(), "centre 7".to_owned())] }),
        sample(
            "cors",
            CorsRecord {
                rules: vec![CorsRule {
                    id: Some("app".to_owned()),
                    allowed_origins: vec!["https://*.example".to_owned()],
                    allowed_methods: CorsMethod::ALL.to_vec(),
                    allowed_headers: vec!["*".to_owned()],
                    expose_headers: vec!["ETag".to_owned(), "x-amz-request-id".to_owned()],
                    max_age_seconds: Some(3000),
                }],
            },
        ),
        sample("bucket-plain", BucketRecord { lock: None, ..bucket() }),
        sample(
            "upload-locked",
            UploadRecord {
                nonce: [8; 8],
                initiator: [1; 32],
                initiated: now(),
                attributes: UploadAttributes {
                    lock: Some(ObjectLock { retention: None, legal_hold: LegalHold::Off }),
                    ..UploadAttributes::default()
                },
            },
        ),
        sample("access-key-details", AccessKeyRecord { details: key_details(), ..access_key() }),
        sample(
            "bucket-years",
            BucketRecord {
                lock: Some(LockConfiguration {
                    default_retention: Some(DefaultRetention {
                        mode: RetentionMode::Compliance,
                        period: RetentionPeriod::Years(7),
                    }),
                }),
                ..bucket()
            },
        ),
        sample(
            "bucket-trashed",
            BucketRecord {
                tenant: TenantId::TRASH,
                name: "trash-7".parse().unwrap(),
                trashed: Some(Trashed { tenant: TenantId(1), name: "my-data".parse().unwrap(), since: now(), is_over: false }),
                ..bucket()
            },
        ),
        sample("bucket-quota", BucketRecord { quota: Quota { objects: Some(5), bytes: Some(1 << 40) }, ..bucket() }),
        sample("tenant-bounded", TenantRecord { buckets_max: Some(0), ..tenant() }),
        sample("lifecycle", lifecycle()),
        sample("lifecycle-progress", lifecycle_progress()),
    ]
}

fn access_key() -> AccessKeyRecord {
    AccessKeyRecord {
        tenant: TenantId(1),
        account: AccountId([6; 32]),
        sealed_secret: Bytes::from_static(&[0, 1, 2]),
        grants: vec![
            Grant { scope: GrantScope::Store, access: Access::Administer },
            Grant { scope: GrantScope::Tenant, access: Access::Read },
            Grant { scope: GrantScope::Bucket(BucketId(2)), access: Access::Write },
        ],
        enabled: true,
        expires: Some(CatalogTime(5)),
        description: "for tests".to_owned(),
        created: now(),
        details: KeyDetails::default(),
    }
}

fn key_details() -> KeyDetails {
    let text = |text: &str| Some(text.to_owned());
    let subjects = vec!["s".to_owned()];
    let claims = vec![("c".to_owned(), "v".to_owned())];
    KeyDetails {
        own_buckets: true,
        scope: KeyScopeRecord { prefix: text("a/"), no_delete: true, deletable_prefix: text("a/l"), policy: text("{}") },
        expires_wall: Some(WallTime(6)),
        role: Some(RoleRecord { name: "n".to_owned(), issuer: "i".to_owned(), subjects, claims }),
        last_used: Some(WallTime(7)),
        origin: KeyOrigin::default(),
    }
}

fn lifecycle() -> LifecycleRecord {
    let tags = vec![("k".to_owned(), "v".to_owned())];
    let noncurrent = NoncurrentSchedule { days: 7, newer_versions: Some(3) };
    let rule = LifecycleRule {
        id: "r".to_owned(),
        is_enabled: true,
        filter: LifecycleFilter {
            form: FilterForm::And,
            prefix: Some("a".to_owned()),
            tags,
            larger_than: Some(5),
            smaller_than: None,
        },
        expiration: Some(Schedule::Days(90)),
        removes_markers: Some(false),
        transitions: vec![(Schedule::Date(0), StorageClass::GlacierInstantRetrieval)],
        noncurrent_expiration: Some(noncurrent),
        noncurrent_transitions: vec![(noncurrent, StorageClass::StandardInfrequentAccess)],
        abort_after_days: Some(2),
    };
    LifecycleRecord { rules: vec![rule], minimum_size_varies: true }
}

fn lifecycle_progress() -> LifecycleProgress {
    let counts = LifecycleCounts { examined: 9, deleted: 8, hidden: 7, skipped: 6, ..LifecycleCounts::default() };
    let pass = LifecyclePass { started: now(), updated: Now::default(), counts };
    let within = Some(KeyScan { position: 3, successor: 4, since: now(), newer_versions: 5, lone_marker: None });
    let cursor = LifecycleCursor { is_at_uploads: false, from: bytes("a"), within };
    LifecycleProgress { revision: 1, configured: CatalogTime(2), running: Some((pass, cursor)), finished: None }
}

fn tenant() -> TenantRecord {
    TenantRecord { name: "cluster.team-a".parse().unwrap(), uid: Some("1-2-3".to_owned()), created: now(), buckets_max: None }
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
}

fn from_hexadecimal(text: &str) -> Bytes {
    (0..text.len() / 2).map(|position| u8::from_str_radix(&text[position * 2..position * 2 + 2], 16).unwrap()).collect()
}

#[test]
#[ignore = "not a test: prints the fixture lines as this version writes them, for adding a record"]
fn print_the_fixture() {
    for (name, encoded, _) in samples() {
        println!("{name} {}", hexadecimal(&encoded.unwrap_or_default()));
    }
}

#[test]
fn every_format_keeps_its_encoding() {
    let mut lines = FIXTURES.iter().flat_map(|fixtures| fixtures.lines()).filter(|line| !line.starts_with('#'));
    for (name, encoded, decodes) in samples() {
        let (named, fixture) = lines.next().unwrap_or_default().split_once(' ').unwrap_or_default();
        assert_eq!(named, name);
        if let Some(encoded) = encoded {
            assert_eq!(fixture, hexadecimal(&encoded), "the format of {name} changed: give it a new number");
        }
        assert!(decodes(&from_hexadecimal(fixture)), "{name} is read as another value");
    }
    assert_eq!(lines.next(), None);
}

#[test]
fn listing_decodes_only_the_summary() {
    let row = VersionRow::Version(version()).encode();
    assert_eq!(VersionRow::decode_summary(&row), Ok(VersionRow::Version(version().summary)));
    // The bytes after the summary are not read.
    let cut = row.slice(..row.len() - 10);
    assert_eq!(VersionRow::decode_summary(&cut), Ok(VersionRow::Version(version().summary)));
    assert!(VersionRow::<VersionRecord>::decode(&cut).is_err());
}

#[test]
fn invalid_records_are_errors() {
    let row = blob().encode();
    for length in 0..row.len() {
        assert!(BlobRecord::decode(&row.slice(..length)).is_err(), "{length}");
    }
    let mut longer = row.to_vec();
    longer.push(0);
    assert_eq!(BlobRecord::decode(&longer.into()), Err(DecodeError { record: "blob", problem: Problem::Long }));
    let mut newer = row.to_vec();
    newer[0] = 2;
    assert_eq!(BlobRecord::decode(&newer.into()), Err(DecodeError { record: "blob", problem: Problem::Format(2) }));
}

#[test]
fn corrupt_count_allocates_nothing() {
    // A list of 2^60 values in a row of ten bytes.
    let mut row = Vec::new();
    (1_u64 << 60).write(&mut row);
    assert_eq!(Vec::<u64>::read(&mut row.into()), Err(Problem::Short));
}

#[test]
fn retired_incarnations_count_as_absent() {
    let blob = blob();
    let zones = |zones: &[u8]| zones.iter().map(|zone| ZoneIndex(*zone)).collect::<ZoneSet>();
    let lives = [Incarnation(1), Incarnation(3), Incarnation(200)];
    assert_eq!(blob.content.missing(&lives), zones(&[1]));
    assert_eq!(blob.content.chunks[1].missing(&lives), ZoneSet::EMPTY);
    // Zones 1 and 2 have new incarnations, so their old copies are absent.
    assert_eq!(blob.content.missing(&[Incarnation(1), Incarnation(4), Incarnation(201)]), zones(&[1, 2]));
    // An uninitialized zone has nothing, whatever the record says.
    let mut odd = blob.clone();
    odd.content.chunks[1].replicas[0] =
        Some(Replica { incarnation: Incarnation(0), locator: Locator::new(Bytes::new()).unwrap() });
    assert_eq!(odd.content.chunks[1].present(&[Incarnation(0), Incarnation(3), Incarnation(200)]), zones(&[1, 2]));
}

#[test]
fn tenant_names_are_valid_in_host_names() {
    for good in ["a", "a-b.c", "0", &"x".repeat(253)] {
        assert!(good.parse::<TenantName>().is_ok(), "{good}");
    }
    for bad in ["", "-a", "a-", "A", "a:b", "a/b", "a b", &"x".repeat(254)] {
        assert!(bad.parse::<TenantName>().is_err(), "{bad}");
    }
}

proptest! {
    #![proptest_config(cairn_seeds::properties())]

    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let mut row = vec![1];
        row.extend_from_slice(&bytes);
        let newer = Bytes::from([&[2], bytes.as_slice()].concat());
        // Encodings are canonical.
        prop_assert!(BucketRecord::decode(&newer).map_or(true, |record| record.encode() == newer));
        prop_assert!(UploadRecord::decode(&newer).map_or(true, |record| record.encode() == newer));
        let row = Bytes::from(row);
        let _ = VersionRow::<VersionRecord>::decode(&row);
        let _ = VersionRow::decode_summary(&row);
        let _ = BlobRecord::decode(&row);
        let _ = UploadRecord::decode(&row);
        let _ = PartRecord::decode(&row);
        let _ = ManifestRecord::decode(&row).map(|manifest| manifest.spans_from(7).take(1000).count());
        let _ = AccessKeyRecord::decode(&row);
        let _ = BucketRecord::decode(&row);
        let _ = CompletedRecord::decode(&row);
        let _ = BucketTagsRecord::decode(&row);
        let _ = CorsRecord::decode(&row);
    }

    #[test]
    fn numbers_round_trip(number in any::<u64>()) {
        let mut row = Vec::new();
        number.write(&mut row);
        prop_assert_eq!(u64::read(&mut row.into()), Ok(number));
    }

    #[test]
    fn manifests_find_every_byte(
        parts in prop::collection::vec((1_u32..4, 0_u64..4), 0..40),
        offset in 0_u64..100,
        ordinal in 0_u32..50,
    ) {
        let mut number = 0;
        let parts: Vec<(u32, u64)> = parts.into_iter().map(|(step, length)| { number += step; (number, length) }).collect();
        let manifest = ManifestRecord::new(parts.iter().copied());
        let mut start = 0;
        let all: Vec<PartSpan> = (0..).zip(&parts).map(|(ordinal, (number, length))| {
            let span = PartSpan { ordinal, number: *number, offset: start, length: *length };
            start += length;
            span
        }).collect();
        prop_assert_eq!(manifest.length(), start);
        prop_assert_eq!(manifest.part_count() as usize, parts.len());
        prop_assert_eq!(manifest.spans_from_ordinal(0).collect::<Vec<_>>(), all.clone());
        prop_assert_eq!(
            manifest.spans_from_ordinal(ordinal).collect::<Vec<_>>(),
            all.iter().filter(|span| span.ordinal >= ordinal).copied().collect::<Vec<_>>()
        );
        // Empty parts hold no byte, so it does not matter whether they are returned.
        let found: Vec<PartSpan> = manifest.spans_from(offset).filter(|span| span.length > 0).collect();
        let expected: Vec<PartSpan> = all.into_iter().filter(|span| span.length > 0 && span.offset + span.length > offset).collect();
        prop_assert_eq!(found, expected);
    }
}

/// Checks a record against its stored bytes, in both directions.
pub(super) fn assert_encoding<T: Record + PartialEq + std::fmt::Debug>(record: &T, stored: &[u8]) {
    assert_eq!(record.encode(), stored);
    assert_eq!(T::decode(&Bytes::copy_from_slice(stored)).as_ref(), Ok(record));
}
