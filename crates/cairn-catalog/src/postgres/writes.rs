//! Translates the state machine's writes into SQL statements that are pipelined with the COMMIT.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cairn_types::codec::Record;
use cairn_types::records::{
    BlobRecord, BucketRecord, ManifestRecord, PartRecord, UploadRecord, UsageRecord, VersionRow, ZoneRecord,
};
use futures::FutureExt as _;
use futures::future::try_join_all;
use tokio_postgres::types::ToSql;

use super::allow_list;
use super::columns::{
    BLOB, BlobColumns, USAGE, VERSION, VersionColumns, blob_columns, enum_number, part_content, signed, usage_fields,
};
use super::connection::Connection;
use super::failure::{Failure, WARNED};
use super::rows::{Parameters, borrowed, in_order_and_commit, layout, parameters, source, usage_stripe};
use crate::state::quota::USAGE_BASE;
use crate::state::reader::Write;
use crate::state::tables;
use crate::state::tables::SqlShape;
use crate::{CatalogError, CatalogResult};

/// The size of the block of sequence numbers that one `nextval` allocates.
const NUMBERS_AT_ONCE: u64 = 4096;

/// The most statements that a commit sends without preparing them first. A larger commit repeats the same statements for many
/// rows, so it waits for their preparation, and the server plans each only once.
const UNPREPARED_MAX: usize = 32;

/// The statements of one commit.
#[derive(Default)]
pub(super) struct Statements(Vec<(String, Parameters)>);

/// Translates a command's writes. If the command allocated a block of sequence numbers, `numbers` is the number before that
/// block. `checks_quota` is set if the command adds to a bucket.
pub(super) fn statements(writes: Vec<Write>, numbers: Option<u64>, lane: i64, checks_quota: bool) -> CatalogResult<Statements> {
    let mut all = Statements::default();
    let mut puts: BTreeMap<&'static str, Vec<_>> = BTreeMap::new();
    let mut deletes: BTreeMap<&'static str, Vec<Vec<u8>>> = BTreeMap::new();
    let mut blobs: Vec<(Vec<u8>, BlobColumns)> = Vec::new();
    let mut parts: Vec<(Vec<u8>, PartRecord)> = Vec::new();
    let mut versions: BTreeMap<&'static str, Vec<_>> = BTreeMap::new();
    for write in writes {
        match write {
            Write::Delete { table, key } => match layout(table)? {
                // These are indexes on `blobs`.
                SqlShape::Incomplete | SqlShape::PendingDeletion => {}
                layout => deletes.entry(source(layout).1).or_default().push(key.to_vec()),
            },
            Write::Put { table, key, value } => match layout(table)? {
                SqlShape::Incomplete | SqlShape::PendingDeletion => {}
                SqlShape::Plain(name) => puts.entry(name).or_default().push((key.to_vec(), value.to_vec())),
                SqlShape::Meta => match key.as_ref() {
                    tables::META_TIME => {}
                    tables::META_SEQUENCE => match numbers {
                        Some(before) => check_numbers(&value, before)?,
                        // A write without a read imports another catalog's counter (`ImportedRow::Numbers`).
                        None => all.raise_numbers(tables::read_number(&value)?),
                    },
                    _ => puts.entry("meta").or_default().push((key.to_vec(), value.to_vec())),
                },
                SqlShape::Blobs => blobs.push((key.to_vec(), blob_columns(BlobRecord::decode(&value)?))),
                SqlShape::Buckets => all.put_bucket(&key, &value)?,
                SqlShape::Parts => parts.push((key.to_vec(), PartRecord::decode(&value)?)),
                SqlShape::Manifests => all.put_manifest(&key, ManifestRecord::decode(&value)?),
                SqlShape::Uploads => all.put_with("uploads", "nonce", &key, UploadRecord::decode(&value)?.nonce.to_vec(), &value),
                SqlShape::Sessions => all.put_session(&key, &value, lane),
                SqlShape::Zones => {
                    let incarnation = signed(ZoneRecord::decode(&value)?.incarnation.0);
                    all.put_with("zones", "incarnation", &key, incarnation, &value);
                }
                SqlShape::Usage => all.change_usage(&key, &UsageRecord::decode(&value)?, lane, checks_quota),
                SqlShape::Versions(name) => {
                    let (bucket, object) = super::rows::object_of(name, &key)?;
                    let columns = VersionColumns::of(bucket, &object, &VersionRow::decode(&value)?);
                    versions.entry(name).or_default().push((key.to_vec(), columns));
                }
            },
        }
    }
    for (name, keys) in deletes {
        all.push(format!("DELETE FROM {name} WHERE key = ANY($1)"), parameters![keys]);
    }
    for (name, rows) in puts {
        all.put_plain(name, rows);
    }
    for (name, rows) in versions {
        all.put_versions(name, &rows);
    }
    if !blobs.is_empty() {
        all.put_blobs(blobs);
    }
    if !parts.is_empty() {
        all.put_parts(parts);
    }
    Ok(all)
}

/// Checks that the command has stayed within its block of sequence numbers. Otherwise it would assign the same numbers as another
/// commit.
fn check_numbers(value: &[u8], before: u64) -> CatalogResult<()> {
    let last = tables::read_number(value)?;
    match last.checked_sub(before) {
        Some(1..=NUMBERS_AT_ONCE) => Ok(()),
        _ => Err(CatalogError::Refused("the commit needs more sequence numbers than one block has".to_owned())),
    }
}

impl Statements {
    fn push(&mut self, text: impl Into<String>, parameters: Parameters) {
        self.0.push((text.into(), parameters));
    }

    /// Raises the sequence to at least `highest`.
    fn raise_numbers(&mut self, highest: u64) {
        let text = "SELECT setval('numbers', greatest($1, (SELECT last_value FROM numbers)))";
        self.push(text, parameters![signed(highest)]);
    }

    /// Writes rows of a table that has only keys and values.
    fn put_plain(&mut self, name: &str, rows: Vec<(Vec<u8>, Vec<u8>)>) {
        let (keys, values): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
        let text = format!(
            "INSERT INTO {name} (key, value) SELECT * FROM unnest($1::bytea[], $2::bytea[]) \
             ON CONFLICT (key) DO UPDATE SET value = excluded.value"
        );
        self.push(text, parameters![keys, values]);
    }

    fn put_bucket(&mut self, key: &[u8], value: &Bytes) -> CatalogResult<()> {
        let bucket = BucketRecord::decode(value)?;
        let versioning = enum_number(&bucket.versioning);
        let quota = bucket.quota;
        let is_judged = !allow_list::allows_bucket(&bucket);
        let text = "INSERT INTO buckets (key, versioning, value, is_judged, objects_max, bytes_max) VALUES ($1, $2, $3, $4, $5, $6) \
                    ON CONFLICT (key) DO UPDATE SET versioning = excluded.versioning, value = excluded.value, \
                    is_judged = excluded.is_judged, objects_max = excluded.objects_max, bytes_max = excluded.bytes_max";
        let objects_max = quota.objects.map(clamp_limit);
        let bytes_max = quota.bytes.map(clamp_limit);
        self.push(text, parameters![key.to_vec(), versioning, value.to_vec(), is_judged, objects_max, bytes_max]);
        Ok(())
    }

    /// Writes a row with one extra column that SQL evaluates.
    fn put_with(
        &mut self,
        table: &str,
        column: &str,
        key: &[u8],
        column_value: impl ToSql + Sync + Send + 'static,
        value: &[u8],
    ) {
        let text = format!(
            "INSERT INTO {table} (key, {column}, value) VALUES ($1, $2, $3) \
             ON CONFLICT (key) DO UPDATE SET {column} = excluded.{column}, value = excluded.value"
        );
        self.push(text, parameters![key.to_vec(), column_value, value.to_vec()]);
    }

    /// An existing row keeps the lane that opened the session.
    fn put_session(&mut self, key: &[u8], value: &[u8], lane: i64) {
        let text =
            "INSERT INTO sessions (key, lane, value) VALUES ($1, $2, $3) ON CONFLICT (key) DO UPDATE SET value = excluded.value";
        self.push(text, parameters![key.to_vec(), lane, value.to_vec()]);
    }

    fn put_manifest(&mut self, key: &[u8], manifest: ManifestRecord) {
        let refs = signed(manifest.references);
        // The column is authoritative, so the field is zeroed in the encoded record.
        let content = ManifestRecord { references: 0, ..manifest }.encode().to_vec();
        let text = "INSERT INTO manifests (key, refs, content) VALUES ($1, $2, $3) \
                    ON CONFLICT (key) DO UPDATE SET refs = excluded.refs, content = excluded.content";
        self.push(text, parameters![key.to_vec(), refs, content]);
    }

    fn put_parts(&mut self, parts: Vec<(Vec<u8>, PartRecord)>) {
        let columns = |(key, part): (Vec<u8>, PartRecord)| {
            let PartRecord { sequence, written, length, etag, checksum, extents, salt } = part;
            let content = part_content(etag, checksum, extents, salt);
            (key, signed(sequence), signed(written.catalog.0), signed(written.wall.0), signed(length), content)
        };
        let (keys, sequences, written, modified, lengths, contents): (Vec<_>, Vec<_>, Vec<_>, Vec<_>, Vec<_>, Vec<_>) =
            parts.into_iter().map(columns).collect();
        let text = "INSERT INTO parts (key, sequence, written_ms, modified_ms, length, content) \
                    SELECT * FROM unnest($1::bytea[], $2::bigint[], $3::bigint[], $4::bigint[], $5::bigint[], $6::bytea[]) \
                    ON CONFLICT (key) DO UPDATE SET sequence = excluded.sequence, written_ms = excluded.written_ms, \
                    modified_ms = excluded.modified_ms, length = excluded.length, content = excluded.content";
        self.push(text, parameters![keys, sequences, written, modified, lengths, contents]);
    }

    fn change_usage(&mut self, key: &[u8], usage: &UsageRecord, lane: i64, checks_quota: bool) {
        // The state machine has read `USAGE_BASE` for each counter (see `Fetches::of`), so the difference is the change.
        let deltas = usage_fields(usage).map(|number| signed(number.wrapping_sub(USAGE_BASE)));
        if deltas == [0; USAGE.len()] {
            return;
        }
        let changes = USAGE.map(|name| format!("{name} = usage_deltas.{name} + excluded.{name}")).join(", ");
        let text = format!(
            "INSERT INTO usage_deltas (key, stripe, {}) VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14) \
             ON CONFLICT (key, stripe) DO UPDATE SET {changes}",
            USAGE.join(", ")
        );
        let mut parameters = parameters![key.to_vec(), usage_stripe(lane)];
        for delta in deltas {
            parameters.push(Box::new(delta));
        }
        self.push(text, parameters);
        let [objects, object_bytes, versions, version_bytes, _, _, _, part_bytes, ..] = deltas;
        let bytes = object_bytes.saturating_add(version_bytes).saturating_add(part_bytes);
        if checks_quota && (objects > 0 || bytes > 0) {
            let parameters = parameters![key.to_vec(), objects.saturating_add(versions), objects, bytes];
            self.push("SELECT check_quota($1, $2, $3, $4)", parameters);
        }
    }

    fn put_versions(&mut self, name: &str, rows: &[(Vec<u8>, VersionColumns)]) {
        macro_rules! arrays {
            ($($column:ident: $type:literal),*) => {(
                ["bytea", $($type),*],
                parameters![
                    rows.iter().map(|(key, _)| key.clone()).collect::<Vec<_>>(),
                    $(rows.iter().map(|(_, columns)| &columns.$column).cloned().collect::<Vec<_>>()),*
                ],
            )};
        }
        let (types, parameters): (_, Parameters) = arrays![
            sequence: "bigint", has_id: "boolean", modified_ms: "bigint", created_ms: "bigint", length: "bigint", etag: "bytea",
            checksum: "bytea", storage_class: "smallint", body: "smallint", owner: "bigint", part_count: "integer",
            extents: "bytea", blobs: "bytea", attributes: "bytea", object_lock: "bytea", foreign_id: "bytea"
        ];
        let placeholders: Vec<String> = (1..).zip(types).map(|(index, element)| format!("${index}::{element}[]")).collect();
        let changes: Vec<String> = VERSION.split(", ").skip(1).map(|name| format!("{name} = excluded.{name}")).collect();
        let text = format!(
            "INSERT INTO {name} ({VERSION}) SELECT * FROM unnest({}) ON CONFLICT (key) DO UPDATE SET {}",
            placeholders.join(", "),
            changes.join(", ")
        );
        self.push(text, parameters);
    }

    fn put_blobs(&mut self, blobs: Vec<(Vec<u8>, BlobColumns)>) {
        let columns =
            |(key, BlobColumns { refs, due, remaining, missing, content })| (key, refs, due, remaining, missing, content);
        let (keys, refs, due, remaining, missing, content): (Vec<_>, Vec<_>, Vec<_>, Vec<_>, Vec<_>, Vec<_>) =
            blobs.into_iter().map(columns).collect();
        let text = format!(
            "INSERT INTO blobs ({BLOB}) SELECT * FROM unnest($1::bytea[], $2::bigint[], $3::bigint[], $4::smallint[], $5::smallint[], \
             $6::bytea[]) ON CONFLICT (key) DO UPDATE SET refs = excluded.refs, due_ms = excluded.due_ms, \
             remaining = excluded.remaining, missing = excluded.missing, content = excluded.content"
        );
        self.push(text, parameters![keys, refs, due, remaining, missing, content]);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Clamps a limit to a `bigint`, which no stored value can exceed.
fn clamp_limit(limit: u64) -> i64 {
    i64::try_from(limit).unwrap_or(i64::MAX)
}

/// Sends the statements and the COMMIT in one round trip.
pub(super) async fn commit(statements: &Statements, connection: &Connection) -> Result<(), Failure> {
    if statements.0.len() > UNPREPARED_MAX {
        let texts: BTreeSet<&str> = statements.0.iter().map(|(text, _)| text.as_str()).collect();
        try_join_all(texts.into_iter().map(|text| connection.statement(text))).await?;
    }
    let commit = Box::pin(async { connection.client().batch_execute("COMMIT").await.map(|()| Vec::new()) });
    let sending =
        statements.0.iter().map(|(text, parameters)| async move { connection.run(text, &borrowed(parameters)).await }.boxed());
    let (responses, commit) = in_order_and_commit(sending.collect(), commit).await;
    if let Some(error) = responses.iter().find_map(|response| response.as_ref().err()) {
        // After a rejected statement, COMMIT rolls back and reports success. After a connection error, the outcome is unknown.
        return Err(Failure::of_commit(error));
    }
    match commit {
        Some(Ok(_)) => {}
        Some(Err(error)) => return Err(Failure::Unknown(super::failure::describe(&error))),
        None => return Err(Failure::Unreachable("a statement could not be sent, so nothing was committed".to_owned())),
    }
    if connection.has_warned() {
        return Err(Failure::Unknown(WARNED.to_owned()));
    }
    Ok(())
}
