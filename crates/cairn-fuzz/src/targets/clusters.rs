//! Clustered mode: responses from SeaweedFS, PostgreSQL and etcd, and the data stored in them.

use cairn_catalog::postgres::fuzz as postgres;
use cairn_types::failover::ManagerReport;
use cairn_types::{ChunkId, Incarnation, Locator, SessionId, StoreId, ZoneIndex, crc};
use cairn_zone::seaweedfs::format::{ChunkHeader, Cursor, Fid, NeedleAddress, NeedleHeader, SealHeader};
use cairn_zone::seaweedfs::{collection, fuzz as seaweedfs, record};

use super::records::version_seeds;
use super::requests::owned;
use crate::reader::with_bit_flipped;
use crate::{Memory, Part, Target};

pub(super) const TARGET: Target = Target { name: "clusters", parts: PARTS, cost: 1 };

const PARTS: &[Part] = &[
    Part { name: "needles", run: needles, seeds: needle_seeds, memory: Memory::PerByte(64) },
    Part { name: "cluster_memory", run: remembered, seeds: remembered_seeds, memory: Memory::PerByte(256) },
    Part { name: "volume_index", run: seaweedfs::index, seeds: || vec![(0..80).collect()], memory: Memory::PerByte(64) },
    Part {
        name: "volume_lists",
        run: seaweedfs::volume_lists,
        seeds: || vec![seaweedfs::volume_list()],
        memory: Memory::PerByte(1024),
    },
    Part { name: "seaweedfs_texts", run: seaweedfs::texts, seeds: text_seeds, memory: Memory::PerByte(64) },
    Part { name: "version_columns", run: postgres::version_columns, seeds: version_seeds, memory: Memory::PerByte(1024) },
    Part {
        name: "connection_string",
        run: postgres::connection_string,
        seeds: connection_seeds,
        memory: Memory::AtMost(16 << 20),
    },
    Part { name: "etcd", run: postgres::etcd, seeds: etcd_seeds, memory: Memory::PerByte(1024) },
    Part { name: "cloudnativepg", run: postgres::cloudnativepg, seeds: cloudnativepg_seeds, memory: Memory::PerByte(1024) },
    Part { name: "manager_report", run: manager_report, seeds: report_seeds, memory: Memory::PerByte(1024) },
];

/// The input has an annotation on each line. The operator's report on CloudNativePG survives a round trip.
fn manager_report(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    let mut annotations = pairs.map(|(name, value)| (format!("cairn/cloudnativepg-{name}"), value.to_owned())).collect();
    let report = ManagerReport::read(&annotations);
    assert!(report.is_too_old().is_none() || report.version.is_some());
    report.write(&mut annotations);
    assert_eq!(ManagerReport::read(&annotations), report);
}

fn report_seeds() -> Vec<Vec<u8>> {
    owned(&["version=v1.31.0-rc1\nzones=2\nblocked=false", "version=1.30.2"])
}

/// The input is a chunk header, seal header, locator or cursor, without its checksum.
fn needles(input: &[u8]) {
    let _ = NeedleHeader::decode(input);
    checked(input, ChunkHeader::decode, |head| head.encode().to_vec());
    checked(input, SealHeader::decode, |head| head.encode().to_vec());
    checked(input, Cursor::decode, |cursor| cursor.encode().to_vec());
    checked(
        input,
        |bytes| NeedleAddress::decode(&Locator::new(bytes.to_vec().into())?),
        |address| address.encode().as_bytes().to_vec(),
    );
}

/// A value that decodes with a valid checksum survives a round trip, and a flipped bit is rejected.
fn checked<T: PartialEq + std::fmt::Debug>(input: &[u8], decode: fn(&[u8]) -> Option<T>, encode: fn(&T) -> Vec<u8>) {
    let checksum = crc::of(input);
    let _ = decode(input);
    if let Some(value) = decode(&[input, &checksum.to_be_bytes()].concat()) {
        let again = encode(&value);
        assert_eq!((decode(&again), decode(&with_bit_flipped(&again, checksum))), (Some(value), None));
    }
}

fn needle_seeds() -> Vec<Vec<u8>> {
    let store = StoreId(1);
    let zone = ZoneIndex(2);
    let incarnation = Incarnation(3);
    let id = ChunkId::decode(&[4; ChunkId::ENCODED_LENGTH]);
    let written = [
        ChunkHeader { store, zone, incarnation, session: SessionId(5), id }.encode().to_vec(),
        SealHeader { store, zone, incarnation, volume: 5, number: 6, nonce: [7; 16] }.encode().to_vec(),
        Cursor { scan: 1, volume: 2, key: 3 }.encode().to_vec(),
        NeedleAddress { incarnation, fid: Fid { volume: 5, key: 6, cookie: 7 }, length: 8, id }.encode().as_bytes().to_vec(),
    ];
    written.map(|bytes| bytes[..bytes.len() - 4].to_vec()).to_vec()
}

/// The input is the gateways' record of a cluster, without its checksum.
fn remembered(input: &[u8]) {
    let _ = record::ClusterRecord::decode(input);
    if let Ok(read) = record::ClusterRecord::decode(&[input, format!("\n{:08x}\n", crc::of(input)).as_bytes()].concat()) {
        assert_eq!(record::ClusterRecord::decode(&read.encode().expect("encoding failed")), Ok(read));
    }
}

fn remembered_seeds() -> Vec<Vec<u8>> {
    let mut remembered = record::ClusterRecord::new(StoreId(1), ZoneIndex(2), Incarnation(3));
    let seal = record::Seal { key: 1, cookie: 2, number: 3, nonce: [4; 16] };
    let mark = record::Mark { revision: 5, bytes: 6 };
    remembered.volumes.set(7, Some(record::VolumeRecord::new_volume(seal, mark, ["a:80".to_owned()].into())));
    vec![serde_json::to_vec(&remembered).expect("encoding failed")]
}

fn text_seeds() -> Vec<Vec<u8>> {
    owned(&[
        r#"{"Volumes":[{"Id":1,"Collection":"c","Size":5384,"DeletedByteCount":196,"FileCount":3,"DeleteCount":1}]}"#,
        "not%20the%20leader",
        &collection("c", StoreId(1), ZoneIndex(2), Incarnation(3)),
    ])
}

fn connection_seeds() -> Vec<Vec<u8>> {
    owned(&[
        "host=a,/b hostaddr=::1 port=1,2 user=c password='d e' keepalives_idle=9",
        "postgres://a:b@c:1,[::1]/d?sslmode=require",
    ])
}

fn cloudnativepg_seeds() -> Vec<Vec<u8>> {
    owned(&[r#"{"status":{"currentPrimary":"a","targetPrimary":"a","instanceNames":["a","b"],
        "instancesReportedState":{"a":{"ip":"10.0.0.1"},"b":{"ip":"::1"}}}}"#])
}

fn etcd_seeds() -> Vec<Vec<u8>> {
    owned(&[
        "https://[::1]:2379",
        "one\n{\"pause\":false}\n{\"conn_url\":\"postgres://a\",\"timeline\":3}",
        r#"{"responses":[{"response_range":{"kvs":[{"key":"YQ==","value":"Yg==","lease":"1"}]}}]}"#,
    ])
}
