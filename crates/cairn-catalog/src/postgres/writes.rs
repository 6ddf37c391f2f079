//! Translates the state machine's writes into SQL statements that are pipelined with the COMMIT.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_types::codec::Record;
use cairn_types::records::{
    BlobRecord, BucketRecord, ManifestRecord, PartRecord, UploadRecord, UsageRecord, VersionRow, ZoneRecord,
};
use cairn_types::{CatalogTime, Now, WallTime};
use tokio_postgres::types::ToSql;

use super::columns::{BLOB, BlobColumns, USAGE, VERSION, VersionColumns, blob_columns, signed, usage_fields};
use super::connection::Connection;
use super::failure::Failure;
use super::rows::{Parameters, Prepared, USAGE_STRIPES, in_order_and_commit, layout, source};
use crate::state::quota::USAGE_BASE;
use crate::state::reader::Write;
use crate::state::tables;
use crate::state::tables::Layout;
use crate::{CatalogError, CatalogResult};

/// The size of the block of sequence numbers that one `nextval` allocates.
const NUMBERS_AT_ONCE: u64 = 4096;

/// Rows in columnar form.
type KeysAndValues = (Vec<Vec<u8>>, Vec<Vec<u8>>);

/// The statements of one commit.
#[derive(Default)]
pub(super) struct Statements(Vec<(String, Parameters)>);

/// Translates a command's writes. `numbers` is the number before its block, if it allocated one. `checks_quota` is set if the
/// command adds to a bucket.
pub(super) fn statements(writes: Vec<Write>, numbers: Option<u64>, lane: i64, checks_quota: bool) -> CatalogResult<Statements> {
    let mut all = Statements::default();
    let mut puts: BTreeMap<&'static str, KeysAndValues> = BTreeMap::new();
    let mut deletes: BTreeMap<&'static str, Vec<Vec<u8>>> = BTreeMap::new();
    let mut blobs: Vec<(Vec<u8>, BlobColumns)> = Vec::new();
    let mut parts: Vec<(Vec<u8>, PartRecord)> = Vec::new();
    for write in writes {
        match write {
            Write::Delete { table, key } => match layout(table)? {
                // These are indexes on `blobs`.
                Layout::Incomplete | Layout::PendingDeletion => {}
                layout => deletes.entry(source(layout).1).or_default().push(key.to_vec()),
            },
            Write::Put { table, key, value } => match layout(table)? {
                Layout::Incomplete | Layout::PendingDeletion => {}
                Layout::Plain(name) => {
                    let rows = puts.entry(name).or_default();
                    rows.0.push(key.to_vec());
                    rows.1.push(value.to_vec());
                }
                Layout::Meta => match key.as_ref() {
                    tables::META_TIME => {}
                    tables::META_SEQUENCE => match numbers {
                        Some(before) => check_numbers(&value, before)?,
                        // A write without a read imports another catalog's counter (`ImportedRow::Numbers`).
                        None => all.raise_numbers(tables::read_number(&value)?),
                    },
                    _ => {
                        let rows = puts.entry("meta").or_default();
                        rows.0.push(key.to_vec());
                        rows.1.push(value.to_vec());
                    }
                },
                Layout::Blobs => blobs.push((key.to_vec(), blob_columns(BlobRecord::decode(&value)?))),
                Layout::Buckets => all.put_bucket(&key, &value)?,
                Layout::Parts => parts.push((key.to_vec(), PartRecord::decode(&value)?)),
                Layout::Manifests => all.put_manifest(&key, ManifestRecord::decode(&value)?),
                Layout::Uploads => {
                    let nonce = UploadRecord::decode(&value)?.nonce.to_vec();
                    all.put_with("uploads", "nonce", &key, Box::new(nonce), &value);
                }
                Layout::Sessions => all.put_session(&key, &value, lane),
                Layout::Zones => {
                    let incarnation = signed(ZoneRecord::decode(&value)?.incarnation.0);
                    all.put_with("zones", "incarnation", &key, Box::new(incarnation), &value);
                }
                Layout::Usage => all.change_usage(&key, &UsageRecord::decode(&value)?, lane, checks_quota),
                Layout::Versions(name) => all.put_version(name, &key, VersionColumns::of(&VersionRow::decode(&value)?)),
            },
        }
    }
    for (name, keys) in deletes {
        all.push(format!("DELETE FROM {name} WHERE key = ANY($1)"), vec![Box::new(keys)]);
    }
    for (name, (keys, values)) in puts {
        let text = format!(
            "INSERT INTO {name} (key, value) SELECT * FROM unnest($1::bytea[], $2::bytea[]) \
             ON CONFLICT (key) DO UPDATE SET value = excluded.value"
        );
        all.push(text, vec![Box::new(keys), Box::new(values)]);
    }
    if !blobs.is_empty() {
        all.put_blobs(blobs);
    }
    if !parts.is_empty() {
        all.put_parts(parts);
    }
    Ok(all)
}

/// A command that exceeded its block would assign the same numbers as another commit.
fn check_numbers(value: &[u8], before: u64) -> CatalogResult<()> {
    let last = tables::read_number(value)?;
    match last.checked_sub(before) {
        Some(1..=NUMBERS_AT_ONCE) => Ok(()),
        _ => Err(CatalogError::Refused("the commit needs more sequence numbers than one block has".to_owned())),
    }
}

impl Statements {
    fn push(&mut self, text: String, parameters: Parameters) {
        self.0.push((text, parameters));
    }

    /// Raises the sequence to at least `given`.
    fn raise_numbers(&mut self, given: u64) {
        let text = "SELECT setval('numbers', greatest($1, (SELECT last_value FROM numbers)))";
        self.push(text.to_owned(), vec![Box::new(signed(given))]);
    }

    fn put_bucket(&mut self, key: &[u8], value: &Bytes) -> CatalogResult<()> {
        let BucketRecord { versioning, lock, quota, trashed, .. } = BucketRecord::decode(value)?;
        let versioning = super::columns::encode(&versioning).first().map_or(0, |byte| i16::from(*byte));
        let is_judged = trashed.is_some() || lock.is_some_and(|lock| lock.default_retention.is_some());
        let text = "INSERT INTO buckets (key, versioning, value, is_judged, objects_max, bytes_max) VALUES ($1, $2, $3, $4, $5, $6) \
                    ON CONFLICT (key) DO UPDATE SET versioning = excluded.versioning, value = excluded.value, \
                    is_judged = excluded.is_judged, objects_max = excluded.objects_max, bytes_max = excluded.bytes_max";
        let parameters: Parameters = vec![
            Box::new(key.to_vec()),
            Box::new(versioning),
            Box::new(value.to_vec()),
            Box::new(is_judged),
            Box::new(quota.objects.map(clamp_limit)),
            Box::new(quota.bytes.map(clamp_limit)),
        ];
        self.push(text.to_owned(), parameters);
        Ok(())
    }

    /// Writes a row with one extra column that SQL evaluates.
    fn put_with(&mut self, table: &str, column: &str, key: &[u8], column_value: Box<dyn ToSql + Sync + Send>, value: &[u8]) {
        let text = format!(
            "INSERT INTO {table} (key, {column}, value) VALUES ($1, $2, $3) \
             ON CONFLICT (key) DO UPDATE SET {column} = excluded.{column}, value = excluded.value"
        );
        self.push(text, vec![Box::new(key.to_vec()), column_value, Box::new(value.to_vec())]);
    }

    /// An existing row keeps the lane that opened the session.
    fn put_session(&mut self, key: &[u8], value: &[u8], lane: i64) {
        let text =
            "INSERT INTO sessions (key, lane, value) VALUES ($1, $2, $3) ON CONFLICT (key) DO UPDATE SET value = excluded.value";
        self.push(text.to_owned(), vec![Box::new(key.to_vec()), Box::new(lane), Box::new(value.to_vec())]);
    }

    fn put_manifest(&mut self, key: &[u8], manifest: ManifestRecord) {
        let refs = signed(manifest.references);
        // The column is authoritative, so the field is zeroed in the encoded record.
        let content = ManifestRecord { references: 0, ..manifest }.encode().to_vec();
        let text = "INSERT INTO manifests (key, refs, content) VALUES ($1, $2, $3) \
                    ON CONFLICT (key) DO UPDATE SET refs = excluded.refs, content = excluded.content";
        self.push(text.to_owned(), vec![Box::new(key.to_vec()), Box::new(refs), Box::new(content)]);
    }

    fn put_parts(&mut self, parts: Vec<(Vec<u8>, PartRecord)>) {
        let (mut keys, mut sequences, mut written, mut modified, mut lengths, mut contents) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for (key, part) in parts {
            keys.push(key);
            sequences.push(signed(part.sequence));
            written.push(signed(part.written.catalog.0));
            modified.push(signed(part.written.wall.0));
            lengths.push(signed(part.length));
            // The columns are authoritative here too.
            let written = Now { catalog: CatalogTime(0), wall: WallTime(0) };
            contents.push(PartRecord { sequence: 0, written, length: 0, ..part }.encode().to_vec());
        }
        let text = "INSERT INTO parts (key, sequence, written_ms, modified_ms, length, content) \
                    SELECT * FROM unnest($1::bytea[], $2::bigint[], $3::bigint[], $4::bigint[], $5::bigint[], $6::bytea[]) \
                    ON CONFLICT (key) DO UPDATE SET sequence = excluded.sequence, written_ms = excluded.written_ms, \
                    modified_ms = excluded.modified_ms, length = excluded.length, content = excluded.content";
        let parameters: Parameters = vec![
            Box::new(keys),
            Box::new(sequences),
            Box::new(written),
            Box::new(modified),
            Box::new(lengths),
            Box::new(contents),
        ];
        self.push(text.to_owned(), parameters);
    }

    fn change_usage(&mut self, key: &[u8], usage: &UsageRecord, lane: i64, checks_quota: bool) {
        let deltas = usage_fields(usage).map(|number| signed(number.wrapping_sub(USAGE_BASE)));
        if deltas == [0; 8] {
            return;
        }
        let changes = USAGE.map(|name| format!("{name} = usage_deltas.{name} + excluded.{name}")).join(", ");
        let text = format!(
            "INSERT INTO usage_deltas (key, stripe, {}) VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10) \
             ON CONFLICT (key, stripe) DO UPDATE SET {changes}",
            USAGE.join(", ")
        );
        let stripe = i16::try_from(lane.rem_euclid(USAGE_STRIPES)).unwrap_or_default();
        let mut parameters: Parameters = vec![Box::new(key.to_vec()), Box::new(stripe)];
        for delta in deltas {
            parameters.push(Box::new(delta));
        }
        self.push(text, parameters);
        let [objects, object_bytes, versions, version_bytes, _, _, _, part_bytes] = deltas;
        let bytes = object_bytes.saturating_add(version_bytes).saturating_add(part_bytes);
        if checks_quota && (objects > 0 || bytes > 0) {
            let parameters: Parameters =
                vec![Box::new(key.to_vec()), Box::new(objects.saturating_add(versions)), Box::new(objects), Box::new(bytes)];
            self.push("SELECT check_quota($1, $2, $3, $4)".to_owned(), parameters);
        }
    }

    fn put_version(&mut self, name: &str, key: &[u8], columns: VersionColumns) {
        let names: Vec<&str> = VERSION.split(", ").collect();
        let placeholders: Vec<String> = (1..=names.len()).map(|index| format!("${index}")).collect();
        let changes: Vec<String> = names.iter().skip(1).map(|name| format!("{name} = excluded.{name}")).collect();
        let text = format!(
            "INSERT INTO {name} ({VERSION}) VALUES ({}) ON CONFLICT (key) DO UPDATE SET {}",
            placeholders.join(", "),
            changes.join(", ")
        );
        let parameters: Parameters = vec![
            Box::new(key.to_vec()),
            Box::new(columns.sequence),
            Box::new(columns.has_id),
            Box::new(columns.modified_ms),
            Box::new(columns.created_ms),
            Box::new(columns.length),
            Box::new(columns.etag),
            Box::new(columns.checksum),
            Box::new(columns.storage_class),
            Box::new(columns.body),
            Box::new(columns.owner),
            Box::new(columns.part_count),
            Box::new(columns.extents),
            Box::new(columns.blobs),
            Box::new(columns.attributes),
            Box::new(columns.object_lock),
        ];
        self.push(text, parameters);
    }

    fn put_blobs(&mut self, blobs: Vec<(Vec<u8>, BlobColumns)>) {
        let (mut keys, mut refs, mut due, mut remaining, mut missing, mut content) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for (key, columns) in blobs {
            keys.push(key);
            refs.push(columns.0);
            due.push(columns.1);
            remaining.push(columns.2);
            missing.push(columns.3);
            content.push(columns.4);
        }
        let text = format!(
            "INSERT INTO blobs ({BLOB}) SELECT * FROM unnest($1::bytea[], $2::bigint[], $3::bigint[], $4::smallint[], $5::smallint[], \
             $6::bytea[]) ON CONFLICT (key) DO UPDATE SET refs = excluded.refs, due_ms = excluded.due_ms, \
             remaining = excluded.remaining, missing = excluded.missing, content = excluded.content"
        );
        let parameters: Parameters =
            vec![Box::new(keys), Box::new(refs), Box::new(due), Box::new(remaining), Box::new(missing), Box::new(content)];
        self.push(text, parameters);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) async fn prepare(self, connection: &Connection) -> Result<Prepared, Failure> {
        let mut prepared = Vec::with_capacity(self.0.len());
        for (text, parameters) in self.0 {
            prepared.push((connection.statement(&text).await?, parameters));
        }
        Ok(Prepared::new(prepared))
    }
}

/// Clamps a limit to a `bigint`, which no stored value can exceed.
fn clamp_limit(bound: u64) -> i64 {
    i64::try_from(bound).unwrap_or(i64::MAX)
}

/// Sends the statements and the COMMIT in one round trip.
pub(super) async fn commit(prepared: &Prepared, connection: &Connection) -> Result<(), Failure> {
    let commit = Box::pin(async { connection.client().batch_execute("COMMIT").await.map(|()| Vec::new()) });
    let (statements, commit) = in_order_and_commit(prepared.sending(connection), commit).await;
    for answer in &statements {
        if let Err(error) = answer {
            // After a rejected statement, COMMIT rolls back and reports success. After a connection error, the outcome is
            // unknown.
            return Err(Failure::of_commit(error));
        }
    }
    match commit {
        Some(Ok(_)) => {}
        Some(Err(error)) => return Err(Failure::Unknown(super::failure::describe(&error))),
        None => return Err(Failure::Unreachable("a statement could not be sent, so nothing was committed".to_owned())),
    }
    if connection.has_warned() {
        return Err(Failure::Unknown("the database sent a warning during the commit".to_owned()));
    }
    Ok(())
}
