//! Catalog records. Their encoding is canonical, so equal replicas hold equal bytes.

use bytes::Bytes;
use cairn_store::history::Position;
use cairn_types::codec::{Field as _, Record};
use cairn_types::records::{
    AbandonedRecord, AccessKeyRecord, AccountRecord, BlobRecord, BucketRecord, BucketTagsRecord, CompletedRecord, CorsRecord,
    LeaseRecord, ManifestRecord, PartRecord, SessionRecord, TenantRecord, UploadRecord, UsageRecord, VersionRecord, VersionRow,
    ZoneRecord,
};
use cairn_types::records::{
    DroppedRecord, HistoryRecord, KeptGapRecord, LoggingRecord, PolicyRecord, ReleasedNamesRecord, ReplicaRecord,
    ReplicationRecord, UndoRecord, UserNamesRecord, Verification,
};

use crate::{Memory, Part, Target};

pub(super) const TARGET: Target = Target { name: "records", parts: PARTS, cost: 1 };

const PARTS: &[Part] = &[
    Part { name: "records", run, seeds, memory: Memory::PerByte(256) },
    Part { name: "audit_trail", run: audit_trail, seeds: audit_trail_seeds, memory: Memory::PerByte(1024) },
    Part { name: "bound_names", run: bound_names, seeds: bound_name_seeds, memory: Memory::PerByte(1024) },
    Part { name: "replicas", run: replicas, seeds: replica_seeds, memory: Memory::PerByte(1024) },
    Part { name: "corrupt_copy", run: cairn_replica::fuzz_saved_report, seeds: corrupt_copy_seeds, memory: Memory::PerByte(8) },
];

/// Every record of format 1, one per line: name and bytes.
const FORMAT_1: &str = include_str!("../../../cairn-types/fixtures/records/format-1.txt");

/// Checks the properties of an encoded record.
type Check = fn(&Bytes);

/// Each record's name in the fixture, up to the first `-`, and its check.
const KINDS: &[(&str, Check)] = &[
    ("version", version),
    ("marker", version),
    ("blob", canonical::<BlobRecord>),
    ("zone", canonical::<ZoneRecord>),
    ("session", canonical::<SessionRecord>),
    ("lease", canonical::<LeaseRecord>),
    ("upload", canonical::<UploadRecord>),
    ("part", canonical::<PartRecord>),
    ("manifest", manifest),
    ("completed", canonical::<CompletedRecord>),
    ("abandoned", canonical::<AbandonedRecord>),
    ("tenant", canonical::<TenantRecord>),
    ("account", canonical::<AccountRecord>),
    ("access", canonical::<AccessKeyRecord>),
    ("bucket", bucket),
    ("usage", canonical::<UsageRecord>),
    ("tags", canonical::<BucketTagsRecord>),
    ("cors", canonical::<CorsRecord>),
    ("undo", canonical::<UndoRecord>),
    ("gap", canonical::<KeptGapRecord>),
];

/// A decoded record encodes to the same bytes, which decode to the same record.
fn canonical<R: Record + PartialEq + std::fmt::Debug>(bytes: &Bytes) {
    if let Ok(record) = R::decode(bytes) {
        let again = record.encode();
        assert_eq!(again, bytes, "a {} has two encodings", R::NAME);
        assert_eq!(R::decode(&again).as_ref(), Ok(&record), "a {} changed in a round trip", R::NAME);
    }
}

/// The first format can encode a lock, but buckets with a lock are no longer written in it.
fn bucket(bytes: &Bytes) {
    match BucketRecord::decode(bytes) {
        Ok(record) if record.lock.is_some() => assert_eq!(BucketRecord::decode(&record.encode()), Ok(record)),
        _ => canonical::<BucketRecord>(bytes),
    }
}

/// A listing decodes only a version's summary, which must match the fully decoded version.
fn version(bytes: &Bytes) {
    canonical::<VersionRow<VersionRecord>>(bytes);
    if let Ok(row) = VersionRow::<VersionRecord>::decode(bytes) {
        let summary = match row {
            VersionRow::Version(version) => VersionRow::Version(version.summary),
            VersionRow::Marker(marker) => VersionRow::Marker(marker),
        };
        assert_eq!(VersionRow::decode_summary(bytes), Ok(summary));
    }
    let _ = VersionRow::decode_summary(bytes);
}

/// Computing spans terminates and yields them in order, for any runs.
fn manifest(bytes: &Bytes) {
    canonical::<ManifestRecord>(bytes);
    if let Ok(record) = ManifestRecord::decode(bytes) {
        let count = record.part_count();
        let length = record.length();
        for offset in [0, length / 2, length.saturating_sub(1), u64::MAX] {
            let spans: Vec<_> = record.spans_from(offset).take(100).collect();
            assert!(spans.is_sorted_by_key(|span| (span.ordinal, span.offset)) && spans.iter().all(|span| span.ordinal <= count));
        }
        assert!(record.spans_from_ordinal(count / 2).take(100).all(|span| span.ordinal >= count / 2));
    }
}

/// The records of the bucket history and of server access logs, and the position from which a query continues.
fn audit_trail(input: &[u8]) {
    for check in [canonical::<HistoryRecord> as Check, canonical::<DroppedRecord>, canonical::<LoggingRecord>] {
        check(&Bytes::copy_from_slice(input));
    }
    if let Ok(position) = String::from_utf8_lossy(input).parse::<Position>() {
        assert_eq!(position.to_string().parse(), Ok(position));
    }
}

fn audit_trail_seeds() -> Vec<Vec<u8>> {
    vec![
        b"\x01\x01D\x01u\0\0\x01\x03::1\x02\x09\0\x02AB\0\x03a\xc3\xa9\0\x01\x09\x02\0\x02\x01\xa8\0\x05".to_vec(),
        b"\x01\x01u\0\0\x01\x03::1\x03\x04\x05".to_vec(),
        b"\x01\x04logs\x07\x02a/\x01\x02".to_vec(),
        b"1-2-3-0".to_vec(),
    ]
}

/// The records that bind the names in a bucket policy to users (A7).
fn bound_names(input: &[u8]) {
    for check in [canonical::<PolicyRecord> as Check, canonical::<ReleasedNamesRecord>, canonical::<UserNamesRecord>] {
        check(&Bytes::copy_from_slice(input));
    }
}

fn bound_name_seeds() -> Vec<Vec<u8>> {
    vec![
        b"\x01\x02{}\x01\x03\x01\x01a\x02\x01".to_vec(),
        b"\x01\x02\x01b\x01\x01a\x02\0".to_vec(),
        b"\x01\x01\x01\x01a\0\x02".to_vec(),
    ]
}

/// A bucket's replication rules, a version's replica, and the result of a verification.
fn replicas(input: &[u8]) {
    let mut bytes = Bytes::copy_from_slice(input);
    canonical::<ReplicationRecord>(&bytes);
    canonical::<ReplicaRecord>(&bytes);
    if let Ok(verification) = Verification::read(&mut bytes) {
        let mut again = Vec::new();
        verification.write(&mut again);
        assert_eq!(again, input[..input.len() - bytes.len()], "a verification has two encodings");
    }
}

fn replica_seeds() -> Vec<Vec<u8>> {
    vec![
        b"\x01\x01a\x01b\x01c\x05\0\x01\x06\x01\x07".to_vec(),
        b"\x01\x02\x03\x01\x01v\x04\0\x01\x09".to_vec(),
        b"\x01\x02\x03\x01\x04\x05\x06\x07\x01\0".to_vec(),
    ]
}

/// Every byte is 1, which is a valid zone whatever the length of the chunk ID before it.
fn corrupt_copy_seeds() -> Vec<Vec<u8>> {
    vec![vec![1; 48]]
}

/// The first byte selects the record type.
fn run(input: &[u8]) {
    let Some((kind, bytes)) = input.split_first() else { return };
    if let Some((_, check)) = KINDS.get(usize::from(*kind) % KINDS.len()) {
        check(&Bytes::copy_from_slice(bytes));
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let lines = FORMAT_1.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split_once(' ')).filter_map(|(name, digits)| seed(name, digits)).collect()
}

/// The seeds of versions and delete markers, the first two [`KINDS`].
pub(super) fn version_seeds() -> Vec<Vec<u8>> {
    seeds().iter().filter(|seed| seed[0] < 2).map(|seed| seed[1..].to_vec()).collect()
}

fn seed(name: &str, digits: &str) -> Option<Vec<u8>> {
    let kind = KINDS.iter().position(|(kind, _)| name.split('-').next() == Some(*kind))?;
    let bytes = digits.as_bytes().chunks(2).filter_map(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok());
    Some(std::iter::once(kind as u8).chain(bytes).collect())
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_record_of_the_fixture_is_a_seed() {
        let lines = super::FORMAT_1.lines().filter(|line| !line.starts_with('#')).count();
        assert_eq!(super::seeds().len(), lines);
    }
}
