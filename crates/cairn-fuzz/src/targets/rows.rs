//! The catalog's row keys, batch payloads and checkpoint metadata.

use bytes::Bytes;
use cairn_catalog::embedded::keyvalue::{Position, Table, Write, fuzz_manifest};
use cairn_catalog::embedded::log::writes;
use cairn_catalog::state::tables;
use cairn_types::records::{InlineId, ManifestId, ZoneSet};
use cairn_types::{BlobId, BucketId, CatalogTime, SessionId};

use crate::reader::Reader;
use crate::{Memory, Part, Target};

pub(super) const TARGET: Target = Target { name: "rows", parts: PARTS, cost: 1 };

const PARTS: &[Part] = &[
    Part { name: "row_keys", run: keys, seeds: key_seeds, memory: Memory::PerByte(64) },
    Part { name: "row_keys_order", run: order, seeds: order_seeds, memory: Memory::PerByte(64) },
    Part { name: "batch_payload", run: payload, seeds: payload_seeds, memory: Memory::PerByte(256) },
    Part { name: "applied_position", run: applied, seeds: applied_seeds, memory: Memory::PerByte(8) },
    Part { name: "list_of_files", run: fuzz_manifest, seeds: list_seeds, memory: Memory::PerByte(64) },
];

/// The first byte selects the table. A decoded key encodes to the same bytes.
fn keys(input: &[u8]) {
    let Some((table, row)) = input.split_first() else { return };
    let again = match table % 9 {
        0 => tables::read_current_key(row).map(|(bucket, key)| tables::current_key(bucket, key)),
        1 => tables::read_noncurrent_key(row).map(|parts| tables::noncurrent_key(parts.bucket, &parts.key, parts.number)),
        2 => tables::read_upload_key(row).map(|parts| tables::upload_key(parts.bucket, &parts.key, parts.number)),
        3 => tables::read_blob_key(row).map(tables::blob_key),
        4 => tables::read_incomplete_key(row).map(tables::incomplete_key),
        5 => tables::read_pending_deletion_key(row).map(tables::pending_deletion_key),
        6 => tables::read_owner_key(row).map(tables::owner_key),
        7 => tables::read_part_key(row).map(|(owner, number)| tables::part_key(owner, number)),
        _ => tables::read_due_key(row).map(|(due, owner)| tables::due_key(due, owner)),
    };
    if let Ok(again) = again {
        assert_eq!(again, row, "table {table}: a row has two keys");
    }
    let _ = tables::read_retained_key(row);
    if let Ok(number) = tables::read_number(row) {
        assert_eq!(tables::number_value(number), row);
    }
}

fn key_seeds() -> Vec<Vec<u8>> {
    let bucket = BucketId(7);
    let blob = BlobId { session: SessionId(3), counter: 9 };
    let owner = ManifestId(77);
    let due = CatalogTime(1_767_225_600_123);
    let position = cairn_catalog::PendingDeletionPosition { remaining: ZoneSet::ALL, due, blob };
    let rows = [
        tables::current_key(bucket, b"a/b"),
        tables::noncurrent_key(bucket, b"a\0b\0\0", 5),
        tables::upload_key(bucket, b"\0", u64::MAX),
        tables::blob_key(blob),
        tables::incomplete_key(cairn_catalog::IncompletePosition { missing: ZoneSet::ALL, blob }),
        tables::pending_deletion_key(position),
        tables::owner_key(owner),
        tables::part_key(owner, 10_000),
        tables::due_key(due, owner),
        tables::inline_key(InlineId(1)),
    ];
    rows.iter().enumerate().map(|(table, row)| [&[table as u8][..], row].concat()).collect()
}

/// The input is two object keys separated by byte 255, which no key contains. Their rows sort like the keys, neither is a prefix
/// of the other, and the newest version comes first.
fn order(input: &[u8]) {
    let mut keys = input.split(|byte| *byte == 255);
    let one = keys.next().unwrap_or_default();
    let other = keys.next().unwrap_or_default();
    let bucket = BucketId(1);
    let row = |key: &[u8], sequence| tables::noncurrent_key(bucket, key, sequence);
    assert!(row(one, 2) < row(one, 1));
    if one != other {
        assert_eq!(row(one, 1).cmp(&row(other, 9)), one.cmp(other), "rows do not sort like their keys");
        assert!(!row(other, 1).starts_with(&tables::rows_of_key(bucket, one)), "the rows of two keys interleave");
    }
    if other.starts_with(one) {
        let behind = tables::prefix_end(one);
        assert!(behind.is_none_or(|behind| other < behind.as_slice()), "a key sorts after the upper bound of its prefix");
    }
}

fn order_seeds() -> Vec<Vec<u8>> {
    [&b"a\xffa/b"[..], b"a/\xffa!", b"a\0\xffa", b"a\0\x01\xffa\0\0", b"\xff\0", b"caf\xc3\xa9\xffcafe"]
        .map(<[u8]>::to_vec)
        .to_vec()
}

/// A decoded payload encodes to the same bytes.
fn payload(input: &[u8]) {
    if let Ok(decoded) = writes::decode(Bytes::copy_from_slice(input)) {
        assert_eq!(writes::encode(&decoded), input, "a payload has two encodings");
        assert_eq!(decoded.iter().map(writes::encoded_length).sum::<usize>(), input.len());
    }
}

fn payload_seeds() -> Vec<Vec<u8>> {
    let one = Table::new(3);
    let last = Table::new(Table::MAXIMUM);
    let put = |table, key, value| Write::Put { table, key: Bytes::from_static(key), value: Bytes::from_static(value) };
    let delete = Write::Delete { table: last, key: Bytes::from_static(b"gone") };
    let written =
        [vec![put(one, b"key", b"value"), delete.clone(), put(last, b"", b"")], vec![put(one, b"k", b"")], vec![delete]];
    written.iter().map(|batch| writes::encode(batch).to_vec()).collect()
}

/// The applied position, which the key-value store keeps in a reserved row.
fn applied(input: &[u8]) {
    if let Some(position) = Position::decode(input) {
        assert_eq!(position.encode().as_ref(), input, "a position has two encodings");
    }
    let mut reader = Reader::new(input);
    let position = Position { index: reader.u64(), epoch: reader.u64(), checksum: reader.u128() };
    assert_eq!(Position::decode(position.encode().as_ref()), Some(position));
}

fn applied_seeds() -> Vec<Vec<u8>> {
    vec![Position { index: 1, epoch: 2, checksum: 3 }.encode().to_vec()]
}

/// One level with one run of one table, and one value file.
fn list_seeds() -> Vec<Vec<u8>> {
    vec![[&[1, 1, 1][..], &[0; 36], &[1], &[0; 38]].concat()]
}
