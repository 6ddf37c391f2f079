//! Tests that released SQL stays as it is, and that new SQL parses no records.

use std::path::Path;

use bytes::Bytes;
use cairn_types::codec::Record;
use cairn_types::frame::FrameKind;
use cairn_types::records::{
    BlobContent, BlobRecord, BucketRecord, ChangeRecord, ChangedVersion, Event, ExtendedAttributes, Layout,
    ObjectEncryptionRecord, OfVersion, Registered, UploadAttributes, UploadRecord, ZoneSet,
};
use cairn_types::{CatalogTime, ETag, Now, ObjectMetadata, WallTime, crc};

use super::*;
use crate::postgres::columns::{attributes, blob_columns, encode};

/// The checksums of the released migrations.
const RELEASED: [u32; 14] = [
    0x182a_25e7,
    0x54c9_675a,
    0x6c3e_0550,
    0xf17d_41c3,
    0x47bc_4e7d,
    0x8111_9e50,
    0x0aab_e925,
    0xf810_2b6b,
    0xd5c2_49fc,
    0x609c_f563,
    0xabb4_3c12,
    0x69c1_26bb,
    0xe308_a375,
    0x0489_de3d,
];

/// What SQL needs to address the bytes of a value: PostgreSQL's functions, and those of migration 7.
const BYTE_ACCESS: [&str; 17] = [
    "get_byte(",
    "set_byte(",
    "get_bit(",
    "set_bit(",
    "substring(",
    "substr(",
    "overlay(",
    "position(",
    "left(",
    "right(",
    "::bit(",
    "'hex')",
    "'escape')",
    "read_varint(",
    "varint(",
    "check_metadata(",
    "check_version(",
];

/// The lines that address bytes. Comments, Rust's methods, the name of a WAL file and a stored number do not count.
fn byte_access(text: &str) -> Vec<&str> {
    let is_access = |line: &&str| {
        let line = line.to_lowercase().replace(" (", "(");
        let is_call = |(at, call): (usize, &str)| {
            call.starts_with(':') || !line[..at].ends_with(|before: char| before.is_alphanumeric() || "._".contains(before))
        };
        !["--", "//"].iter().any(|comment| line.starts_with(comment))
            && !line.contains("substr(pg_walfile_name(")
            && !line.ends_with("('x' || encode(sequence, 'hex'))::bit(64)::bigint)")
            && BYTE_ACCESS.iter().any(|call| line.match_indices(call).any(is_call))
    };
    text.lines().map(str::trim).filter(is_access).collect()
}

/// U2: without a schema version of its own, a format would not stop the previous release at start-up.
#[test]
fn each_store_format_has_its_own_schema_version() {
    let versions: Vec<i32> =
        (StoreFormat::OLDEST.0..=StoreFormat::CURRENT.0).map(|format| first_version_of(StoreFormat(format))).collect();
    assert!(versions.is_sorted_by(|older, newer| older < newer), "{versions:?}");
    assert!(versions.iter().all(|version| usize::try_from(*version).unwrap() <= MIGRATIONS.len()), "{versions:?}");
}

#[test]
fn released_migrations_never_change() {
    for ((sql, _), checksum) in MIGRATIONS.iter().zip(RELEASED) {
        assert_eq!(crc::of(sql.as_bytes()), checksum, "add a migration instead of changing this one: {sql:.80}");
    }
}

#[test]
fn new_sql_parses_no_records() {
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("src/postgres")];
    let mut has_read_queries = false;
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if !path.ends_with("tests.rs") && !path.ends_with("folders.rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            has_read_queries |= path.ends_with("fast_path.rs");
            let found = if RELEASED.contains(&crc::of(text.as_bytes())) { Vec::new() } else { byte_access(&text) };
            assert!(found.is_empty(), "{} must read columns, or decline; see schema.rs: {found:#?}", path.display());
        }
    }
    assert!(has_read_queries);
}

#[test]
fn the_check_recognizes_sql_that_parses_records() {
    for sql in ["SELECT GET_BYTE (value, 0)", "\"SELECT substring(b.content FOR 5)\"", "x := read_varint(v, 1);", "value::bit(8)"]
    {
        assert_eq!(byte_access(sql), [sql]);
    }
    assert!(byte_access("SELECT refs FROM blobs;\n-- get_byte(value, 0)\nall.iter().position(is_first)").is_empty());
}

/// Metadata with every part that `check_metadata` skips or reads, and its encoding.
fn metadata() -> (ObjectMetadata, &'static [u8]) {
    let header = |text: &'static str| Some(Bytes::from(text));
    let metadata = ObjectMetadata {
        content_type: header("a"),
        content_encoding: header("b"),
        content_disposition: header("c"),
        content_language: header("d"),
        cache_control: header("e"),
        expires: header("f"),
        website_redirect_location: header("g"),
        user: vec![("k".into(), "vv".into())],
        attributes: ExtendedAttributes::from_stored([(1, "x".into()), (3, "yy".into())]),
    };
    (metadata, b"\xff\x01a\x01b\x01c\x01d\x01e\x01f\x01g\x01\x01k\x02vv\x02\x01\x01x\x03\x02yy")
}

#[test]
fn check_version_finds_the_metadata_at_offset_1() {
    let (metadata, bytes) = metadata();
    assert_eq!(attributes(&metadata, &[]), [b"\x01", bytes, b"\x00"].concat());
    assert_eq!(attributes(&ObjectMetadata::default(), &[]), b"\x01\x00\x00\x00", "the highest bit means extended attributes");
    assert_eq!(<ObjectEncryptionRecord as Registered<OfVersion>>::KIND.number, 3);
}

#[test]
fn check_fast_path_finds_an_uploads_metadata_after_two_varints_at_offset_41() {
    let (metadata, bytes) = metadata();
    let initiated = Now { catalog: CatalogTime(300), wall: WallTime(300) };
    let attributes = UploadAttributes { metadata, ..UploadAttributes::default() };
    let upload = UploadRecord { nonce: [7; 8], initiator: [9; 32], initiated, attributes }.encode();
    assert!(upload[0] <= 2 && upload[41..].starts_with(&[b"\xac\x02\xac\x02", bytes].concat()), "{upload:?}");
    assert_eq!((UploadRecord::FORMAT, BucketRecord::FORMAT), (2, 2), "the fast path declines a newer format at offset 0");
}

#[test]
fn count_blobs_finds_the_layout_at_offset_4() {
    for (layout, start) in [(Layout::ThreeCopies, [1, 0, 0, 0, 1]), (Layout::ErasureCoded, [1, 0, 0, 0, 2])] {
        let content = BlobContent { layout, ..BlobContent::replicated(FrameKind::Crc32c, Vec::new()) };
        let blob = BlobRecord { references: 300, pending_deletion: None, indexed_missing: ZoneSet::ALL, content };
        assert_eq!(blob_columns(blob).content[..5], start);
    }
}

/// A test beside `SubscribersRecord` pins the record that `log_change` reads.
#[test]
fn log_change_builds_the_encoding_of_a_change() {
    let key = "k".parse::<cairn_types::ObjectKey>().unwrap();
    let etag = Some(ETag::of_bytes([5; 16]));
    for (event, version, start) in [
        (Event::Delete, ChangedVersion::Unversioned, [1, 4, 0]),
        (Event::DeleteMarker, ChangedVersion::Derived, [1, 5, 1]),
        (Event::Put, ChangedVersion::Null, [1, 0, 2]),
    ] {
        let change = ChangeRecord { event, version, time: WallTime(300), length: 7, key: key.clone(), etag, requester: None };
        assert_eq!(change.encode(), [&start[..], b"\xac\x02\x07", &encode(&key), &encode(&etag)].concat());
    }
}
