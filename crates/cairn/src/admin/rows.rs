//! Reads the rows of a catalog that no gateway serves.

use std::collections::BTreeSet;

use cairn_catalog::embedded::keyvalue::Snapshot;
use cairn_catalog::state::reader::rows_with_prefix;
use cairn_catalog::state::tables::{self, ACCESS_KEYS, CURRENT, NONCURRENT, STORE_SETTINGS};
use cairn_store::encryption::master_keys_of_row;
use cairn_store::secrets::MasterKeyId;
use cairn_types::BucketId;
use cairn_types::codec::Record as _;
use cairn_types::records::{VersionRecord, VersionRow};

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
pub type Rows = Box<dyn Snapshot>;

/// A version that is not a delete marker.
pub struct Version {
    pub bucket: BucketId,
    pub key: Vec<u8>,
    pub record: VersionRecord,
    pub is_current: bool,
}

/// Every current version, and then every noncurrent one.
pub fn versions(rows: &Rows) -> impl Iterator<Item = Result<Version>> {
    let decode = |table, key: &[u8], value| -> Result<_> {
        let VersionRow::Version(record) = VersionRow::decode(&value)? else { return Ok(None) };
        let (bucket, key) = if table == CURRENT {
            tables::read_current_key(key).map(|(bucket, key)| (bucket, key.to_vec()))?
        } else {
            tables::read_noncurrent_key(key).map(|parts| (parts.bucket, parts.key))?
        };
        Ok(Some(Version { bucket, key, record, is_current: table == CURRENT }))
    };
    [CURRENT, NONCURRENT].into_iter().flat_map(move |table| {
        rows_with_prefix(rows, table, &[])
            .filter_map(move |row| row.map_err(Into::into).and_then(|(key, value)| decode(table, &key, value)).transpose())
    })
}

/// The master keys that the rows need.
pub fn master_keys(rows: &Rows) -> Result<BTreeSet<MasterKeyId>> {
    let mut ids = BTreeSet::new();
    for table in [ACCESS_KEYS, STORE_SETTINGS] {
        for row in rows_with_prefix(rows, table, &[]) {
            let (key, value) = row?;
            ids.extend(master_keys_of_row(table, &key, &value)?);
        }
    }
    Ok(ids)
}
