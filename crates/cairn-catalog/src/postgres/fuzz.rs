//! Fuzz targets for rows from PostgreSQL, responses from etcd, and connection strings. Each panics if a property that callers
//! rely on is violated. `cairn-fuzz` runs them.

use bytes::Bytes;
use cairn_types::BucketId;
use cairn_types::codec::Record as _;
use cairn_types::records::VersionRow;
use tokio_postgres::Config;
use tokio_postgres::config::SslMode;

use super::columns::VersionColumns;
pub use super::failover::cloudnativepg::fuzz_status as cloudnativepg;
pub use super::failover::patroni::fuzz_etcd as etcd;
use super::{ConnectionString, PostgresSettings, connection};

/// A version record round-trips through its columns, and a missing or corrupt column never turns it into a delete marker.
pub fn version_columns(data: &[u8]) {
    let Ok(row) = VersionRow::decode(&Bytes::copy_from_slice(data)) else { return };
    let read = |columns: &VersionColumns| columns.row(BucketId(1), b"key");
    let of = |row: &VersionRow| VersionColumns::of(BucketId(1), b"key", row);
    let intact = of(&row);
    assert_eq!(read(&intact).ok().map(|again| of(&again)), Some(intact));
    let VersionRow::Version(version) = &row else { return };
    // Arbitrary bytes that the fuzzer controls.
    let noise = version.details.tags.first().map(|(_, value)| value.as_bytes().to_vec());
    for corrupt in [
        VersionColumns { length: None, ..of(&row) },
        VersionColumns { storage_class: None, ..of(&row) },
        VersionColumns { etag: noise.clone(), ..of(&row) },
        VersionColumns { extents: noise.clone(), ..of(&row) },
        VersionColumns { attributes: noise, ..of(&row) },
    ] {
        assert!(!matches!(read(&corrupt), Ok(VersionRow::Marker(_))), "a corrupt version counts as deleted");
    }
}

/// Without a CA certificate, a connection string is accepted only if it has a host and allows plain text.
pub fn connection_string(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Ok(hosts) = connection::hosts(&PostgresSettings::new(ConnectionString::new(&*text))) {
        assert!(
            !hosts.is_empty() && text.parse::<Config>().is_ok_and(|configured| configured.get_ssl_mode() != SslMode::Require)
        );
    }
}
