//! Entry points for fuzzing what is read of PostgreSQL, of etcd, and of how to reach them. They panic when a property does not hold that callers
//! rely on; `cairn-fuzz` runs them.

use bytes::Bytes;
use cairn_types::BucketId;
use cairn_types::codec::Record as _;
use cairn_types::records::VersionRow;
use tokio_postgres::Config;
use tokio_postgres::config::SslMode;

use super::columns::VersionColumns;
pub use super::patroni::fuzz_etcd as etcd;
use super::{ConnectionString, PostgresSettings, connection};

/// A version's record. Its columns are read as they were written; with one of them gone or replaced, it is never taken for a delete marker.
pub fn version_columns(data: &[u8]) {
    let Ok(row) = VersionRow::decode(&Bytes::copy_from_slice(data)) else { return };
    let read = |columns: &VersionColumns| columns.row(BucketId(1), b"key");
    let whole = VersionColumns::of(&row);
    assert_eq!(read(&whole).ok().map(|again| VersionColumns::of(&again)), Some(whole));
    let VersionRow::Version(version) = &row else { return };
    // Any bytes that the fuzzer has a say in.
    let noise = version.details.tags.first().map(|(_, value)| value.as_bytes().to_vec());
    for damaged in [
        VersionColumns { length: None, ..VersionColumns::of(&row) },
        VersionColumns { storage_class: None, ..VersionColumns::of(&row) },
        VersionColumns { etag: noise.clone(), ..VersionColumns::of(&row) },
        VersionColumns { extents: noise.clone(), ..VersionColumns::of(&row) },
        VersionColumns { attributes: noise, ..VersionColumns::of(&row) },
    ] {
        assert!(!matches!(read(&damaged), Ok(VersionRow::Marker(_))), "a version that is damaged counts as deleted");
    }
}

/// A connection string, without an authority. It is taken only where it names a host and allows a connection in the clear.
pub fn connection_string(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Ok(hosts) = connection::hosts(&PostgresSettings::new(ConnectionString::new(&*text))) {
        assert!(!hosts.is_empty() && text.parse::<Config>().is_ok_and(|said| said.get_ssl_mode() != SslMode::Require));
    }
}
