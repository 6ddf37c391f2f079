//! Fetches the state machine's rows from their SQL tables.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cairn_types::codec::Record;
use cairn_types::records::{ManifestRecord, PartRecord};
use cairn_types::{CatalogTime, Now, WallTime};
use futures::future::BoxFuture;
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::columns::{BLOB, USAGE, VERSION, VersionColumns, blob_record, unsigned, usage_record};
use super::connection::Connection;
use super::failure::Failure;
use super::row_cache::{MissingRange, RowCache, Span};
use crate::state::quota::USAGE_BASE;
use crate::state::reader::Table;
use crate::state::tables::{Key, SqlShape};
use crate::state::{StateReader, tables};
use crate::{CatalogError, CatalogResult, ListScope};

/// What a transaction is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// One snapshot, no locks.
    Read,
    /// Rows with reference counts are locked as they are read.
    Write,
}

/// The maximum number of evaluations of one command or query. Each fetches more rows, so reaching it is a bug.
pub(super) const EVALUATIONS_MAX: u32 = 4096;
pub(super) const BEGIN_SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";

/// The number of usage rows for each bucket. Only connections whose lane ids are congruent modulo this wait for each other.
const USAGE_STRIPES: i64 = 256;

/// The table of current versions.
const CURRENT: &str = "current_versions";
/// The table of kept versions.
const KEPT: &str = "kept_versions";

pub(super) type Parameters = Vec<Box<dyn ToSql + Sync + Send>>;

/// Builds [`Parameters`] from values of different types.
macro_rules! parameters {
    ($($value:expr),* $(,)?) => {
        vec![$(Box::new($value) as Box<dyn tokio_postgres::types::ToSql + Sync + Send>),*]
    };
}
pub(super) use parameters;

/// The usage row that a lane's commits change.
pub(super) fn usage_stripe(lane: i64) -> i16 {
    i16::try_from(lane.rem_euclid(USAGE_STRIPES)).unwrap_or_default()
}

pub(super) fn layout(table: Table) -> CatalogResult<SqlShape> {
    tables::layout(table).ok_or_else(|| CatalogError::Refused(format!("there is no table {}", table.number())))
}

/// Converts an SQL row to the state machine's key and value.
fn read(layout: SqlShape, row: &Row) -> CatalogResult<(Bytes, Bytes)> {
    let bytes = |column: usize| Bytes::copy_from_slice(row.get(column));
    Ok(match layout {
        SqlShape::Plain(_) | SqlShape::Buckets | SqlShape::Meta | SqlShape::Uploads | SqlShape::Sessions | SqlShape::Zones => {
            (bytes(0), bytes(1))
        }
        SqlShape::Manifests => {
            let content = ManifestRecord::decode(&bytes(2))?;
            (bytes(0), ManifestRecord { references: unsigned(row.get(1)), ..content }.encode())
        }
        SqlShape::Parts => {
            let written = Now { catalog: CatalogTime(unsigned(row.get(2))), wall: WallTime(unsigned(row.get(3))) };
            let content = PartRecord::decode(&bytes(5))?;
            let part = PartRecord { sequence: unsigned(row.get(1)), written, length: unsigned(row.get(4)), ..content };
            (bytes(0), part.encode())
        }
        SqlShape::Versions(name) => {
            let row_key = bytes(0);
            let (bucket, key) = object_of(name, &row_key)?;
            (row_key, VersionColumns::read(row).row(bucket, &key)?.encode())
        }
        SqlShape::Blobs => (bytes(0), blob_record(row, 0)?.encode()),
        SqlShape::Usage => {
            let mut sums = [0; USAGE.len()];
            for (index, sum) in sums.iter_mut().enumerate() {
                *sum = unsigned(row.get::<_, i64>(index + 1).max(0));
            }
            (bytes(0), usage_record(sums).encode())
        }
        SqlShape::Incomplete => (Key::of(&[zones_byte(row.get(0))?]).then(row.get(1)).bytes(), Bytes::new()),
        SqlShape::PendingDeletion => {
            (Key::of(&[zones_byte(row.get(0))?]).then_number(unsigned(row.get(1))).then(row.get(2)).bytes(), Bytes::new())
        }
    })
}

fn zones_byte(bits: i16) -> CatalogResult<u8> {
    u8::try_from(bits).map_err(|_| CatalogError::Corrupt("invalid set of zones".to_owned()))
}

/// The SQL columns and table of a layout.
pub(super) fn source(layout: SqlShape) -> (String, &'static str) {
    match layout {
        SqlShape::Plain(name) => ("key, value".to_owned(), name),
        SqlShape::Buckets => ("key, value".to_owned(), "buckets"),
        SqlShape::Uploads => ("key, value".to_owned(), "uploads"),
        SqlShape::Sessions => ("key, value".to_owned(), "sessions"),
        SqlShape::Zones => ("key, value".to_owned(), "zones"),
        SqlShape::Manifests => ("key, refs, content".to_owned(), "manifests"),
        SqlShape::Parts => ("key, sequence, written_ms, modified_ms, length, content".to_owned(), "parts"),
        SqlShape::Meta => ("key, value".to_owned(), "meta"),
        SqlShape::Versions(name) => (VERSION.to_owned(), name),
        SqlShape::Blobs => (BLOB.to_owned(), "blobs"),
        SqlShape::Incomplete => ("missing, key".to_owned(), "blobs"),
        SqlShape::PendingDeletion => ("remaining, due_ms, key".to_owned(), "blobs"),
        SqlShape::Usage => (format!("key, {}", USAGE.map(|name| format!("sum({name})::bigint")).join(", ")), "usage_deltas"),
    }
}

/// The bucket and the object key of a row in the version table of this name.
pub(super) fn object_of(table: &str, row_key: &[u8]) -> CatalogResult<(cairn_types::BucketId, Vec<u8>)> {
    match table {
        CURRENT => tables::read_current_key(row_key).map(|(bucket, key)| (bucket, key.to_vec())),
        KEPT => tables::KeptKey::decode(row_key).map(|parts| (parts.bucket, parts.key)),
        _ => tables::read_noncurrent_key(row_key).map(|parts| (parts.bucket, parts.key)),
    }
}

/// The locking clause. Rows with reference counts are locked, so that concurrent changes to a count do not get lost.
fn locking(layout: SqlShape, purpose: Purpose) -> &'static str {
    match layout {
        SqlShape::Blobs | SqlShape::Manifests if purpose == Purpose::Write => " FOR UPDATE",
        // These tables are queues: each consumer skips the rows that another has locked.
        SqlShape::Plain("abandoned" | "completed_due") if purpose == Purpose::Write => " FOR UPDATE SKIP LOCKED",
        _ => "",
    }
}

/// What a statement fetches.
enum FetchTarget {
    Points(Table, Vec<Bytes>),
    /// A number of [`tables::META`] that is not stored as a row.
    Number(Bytes),
    Range(MissingRange),
    /// Several ranges of one table.
    Ranges(Vec<MissingRange>),
}

/// A statement that fetches rows.
struct Fetch {
    wanted: FetchTarget,
    layout: SqlShape,
    text: String,
    parameters: Parameters,
}

/// Fetches that are pipelined together.
#[derive(Default)]
pub(super) struct Fetches(Vec<Fetch>);

impl Fetches {
    /// Builds one statement for each table and range. Values that need no fetch are cached at once.
    pub(super) fn of(
        points: BTreeSet<(Table, Bytes)>,
        ranges: Vec<MissingRange>,
        purpose: Purpose,
        cache: &mut RowCache,
    ) -> CatalogResult<Self> {
        let mut by_table: BTreeMap<Table, Vec<Bytes>> = BTreeMap::new();
        let mut fetches = Vec::new();
        for (table, key) in points {
            if purpose == Purpose::Write && table == tables::USAGE {
                // A commit stores only the change of a bucket's usage, so a fixed base replaces the real counters.
                cache.store(table, key, Some(usage_record([USAGE_BASE; USAGE.len()]).encode()));
            } else if table == tables::META
                && let Some(text) = number_text(&key, purpose)
            {
                let text = text.to_owned();
                fetches.push(Fetch { wanted: FetchTarget::Number(key), layout: SqlShape::Meta, text, parameters: Vec::new() });
            } else {
                by_table.entry(table).or_default().push(key);
            }
        }
        for (table, keys) in by_table {
            fetches.push(by_keys(table, keys, purpose)?);
        }
        // A query's bounded ranges of one plain table share a statement.
        let mut bounded: BTreeMap<&str, Vec<MissingRange>> = BTreeMap::new();
        for missing in ranges {
            match layout(missing.span.table)? {
                SqlShape::Plain(name) if purpose == Purpose::Read && missing.span.to.is_some() => {
                    bounded.entry(name).or_default().push(missing);
                }
                _ => fetches.push(range(missing, purpose)?),
            }
        }
        for (name, mut ranges) in bounded {
            fetches.push(if ranges.len() == 1 { range(ranges.remove(0), purpose)? } else { several_ranges(name, ranges) });
        }
        Ok(Self(fetches))
    }

    /// Fetches only one row of each folder of a listing.
    pub(super) fn skipping_folders(mut self, scope: &ListScope) -> Self {
        for fetch in &mut self.0 {
            if let FetchTarget::Range(range) = &fetch.wanted
                && let (columns, table) = source(fetch.layout)
                && let Some(statement) = super::folders::statement(scope, range, &columns, table)
            {
                (fetch.text, fetch.parameters) = statement;
            }
        }
        self
    }

    fn sending<'a>(&'a self, connection: &'a Connection) -> Vec<Sending<'a>> {
        self.0.iter().map(|fetch| fetching(connection, &fetch.text, &fetch.parameters)).collect()
    }

    /// Stores the fetched rows in the cache.
    pub(super) fn store(self, responses: Vec<Vec<Row>>, cache: &mut RowCache) -> CatalogResult<()> {
        for (fetch, rows) in self.0.into_iter().zip(responses) {
            match fetch.wanted {
                FetchTarget::Number(key) => {
                    let number = rows.first().map(|row| tables::number_value(unsigned(row.get(0))));
                    cache.store(tables::META, key, number);
                }
                FetchTarget::Points(table, keys) => {
                    let mut found = BTreeMap::new();
                    for row in &rows {
                        let (key, value) = read(fetch.layout, row)?;
                        found.insert(key, value);
                    }
                    for key in keys {
                        let value = found.remove(&key);
                        cache.store(table, key, value);
                    }
                }
                FetchTarget::Range(missing) => {
                    let rows = rows.iter().map(|row| read(fetch.layout, row)).collect::<CatalogResult<_>>()?;
                    cache.store_range(missing, rows);
                }
                FetchTarget::Ranges(ranges) => {
                    let mut rows = rows.iter().peekable();
                    for (place, missing) in (1..).zip(ranges) {
                        // The rows are ordered by column 2, which numbers their range from 1.
                        let own = std::iter::from_fn(|| rows.next_if(|row| row.get::<_, i64>(2) == place));
                        cache.store_range(missing, own.map(|row| read(fetch.layout, row)).collect::<CatalogResult<_>>()?);
                    }
                }
            }
        }
        Ok(())
    }
}

/// Sends its statement when first polled, for [`in_order`].
type Sending<'a> = BoxFuture<'a, Result<Vec<Row>, tokio_postgres::Error>>;

pub(super) fn borrowed(parameters: &Parameters) -> Vec<&(dyn ToSql + Sync)> {
    parameters.iter().map(|parameter| &**parameter as _).collect()
}

fn fetching<'a>(connection: &'a Connection, text: &'a str, parameters: &'a Parameters) -> Sending<'a> {
    Box::pin(async move { connection.fetch(text, &borrowed(parameters)).await })
}

/// Pipelines `begin`, `first`, the fetches and `end`, in that order. Returns the rows of `first`.
pub(super) async fn send(
    connection: &Connection,
    begin: &'static str,
    first: Option<(&'static str, Parameters)>,
    fetches: Fetches,
    end: Option<&'static str>,
    cache: &mut RowCache,
) -> Result<Vec<Row>, Failure> {
    let run = |text: &'static str| -> BoxFuture<'_, _> {
        Box::pin(async move { connection.client().batch_execute(text).await.map(|()| Vec::new()) })
    };
    let mut sent = vec![run(begin)];
    sent.extend(first.as_ref().map(|(text, parameters)| fetching(connection, text, parameters)));
    let first_fetch = sent.len();
    sent.extend(fetches.sending(connection));
    sent.extend(end.map(run));
    // The first error is the cause; later statements fail only because of it.
    let mut responses = in_order(sent).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let fetched = responses.split_off(first_fetch);
    fetches.store(fetched, cache)?;
    Ok(if first.is_some() { responses.pop().unwrap_or_default() } else { Vec::new() })
}

/// Fetches all misses in one round trip.
pub(super) async fn fetch_missing(connection: &Connection, cache: &mut RowCache, purpose: Purpose) -> Result<(), Failure> {
    let (points, ranges) = match purpose {
        Purpose::Read => cache.take_missing_of_query()?,
        Purpose::Write => cache.take_missing_of_command()?,
    };
    let fetches = Fetches::of(points, ranges, purpose, cache)?;
    let responses = in_order(fetches.sending(connection)).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok(fetches.store(responses, cache)?)
}

/// The SQL for a number of [`tables::META`] that is not stored as a row; `None` for the others.
fn number_text(key: &[u8], purpose: Purpose) -> Option<&'static str> {
    match key {
        tables::META_TIME => Some("SELECT catalog_ms FROM clock"),
        // Allocates a block of sequence numbers, and returns the number before its first. The command holds the object key's
        // lock, so the block's numbers exceed those of all the key's versions (R2).
        tables::META_SEQUENCE if purpose == Purpose::Write => Some("SELECT nextval('numbers') - 1"),
        // A query allocates nothing. It reads the last number of the newest block, which has 4096 numbers.
        tables::META_SEQUENCE => Some("SELECT CASE WHEN is_called THEN last_value + 4095 ELSE last_value - 1 END FROM numbers"),
        tables::META_GENERATION => Some("SELECT generation FROM identity"),
        tables::META_UNREVIEWED_LOSS => Some("SELECT may_lack()"),
        _ => None,
    }
}

/// Every row of a table.
pub(super) async fn all_rows(connection: &Connection, table: Table) -> Result<Vec<(Bytes, Bytes)>, Failure> {
    let mut cache = RowCache::default();
    if table == tables::META {
        let names = [
            tables::META_SEQUENCE,
            tables::META_TIME,
            tables::META_EPOCH,
            tables::META_SESSION,
            tables::META_FORMAT,
            tables::META_KEPT_SINCE,
        ]
        .map(Bytes::from_static);
        // Each read records a miss, which is then fetched.
        for name in &names {
            let _ = cache.get(table, name);
        }
        fetch_missing(connection, &mut cache, Purpose::Read).await?;
        let mut rows = Vec::new();
        for name in names {
            if let Some(value) = cache.get(table, &name)? {
                rows.push((name, value));
            }
        }
        return Ok(rows);
    }
    loop {
        let rows: CatalogResult<Vec<_>> = cache.range(table, Bound::Unbounded, Bound::Unbounded).collect();
        if !cache.is_missing() {
            return Ok(rows?);
        }
        fetch_missing(connection, &mut cache, Purpose::Read).await?;
    }
}

/// The first rows of a table whose keys are at least `from`.
pub(super) async fn rows_from(
    connection: &Connection,
    table: Table,
    from: Vec<u8>,
    limit: i64,
) -> Result<Vec<(Bytes, Bytes)>, Failure> {
    let fetch = range(MissingRange { span: Span { table, from: from.clone(), to: None }, from, limit }, Purpose::Read)?;
    let rows = fetching(connection, &fetch.text, &fetch.parameters).await?;
    Ok(rows.iter().map(|row| read(fetch.layout, row)).collect::<CatalogResult<_>>()?)
}

/// A statement that fetches the rows with these keys.
fn by_keys(table: Table, keys: Vec<Bytes>, purpose: Purpose) -> CatalogResult<Fetch> {
    let layout = layout(table)?;
    let (columns, name) = source(layout);
    let grouped = if matches!(layout, SqlShape::Usage) { " GROUP BY key" } else { " ORDER BY key" };
    let text = format!("SELECT {columns} FROM {name} WHERE key = ANY($1){grouped}{}", locking(layout, purpose));
    let wanted: Vec<Vec<u8>> = keys.iter().map(|key| key.to_vec()).collect();
    Ok(Fetch { wanted: FetchTarget::Points(table, keys), layout, text, parameters: parameters![wanted] })
}

/// One statement for bounded ranges of a plain table, with an index seek for each.
fn several_ranges(name: &'static str, ranges: Vec<MissingRange>) -> Fetch {
    let text = format!(
        "SELECT r.key, r.value, s.place FROM unnest($1::bytea[], $2::bytea[], $3::bigint[]) \
             WITH ORDINALITY s (low, high, most, place), \
         LATERAL (SELECT key, value FROM {name} WHERE key >= s.low AND key < s.high ORDER BY key LIMIT s.most) r \
         ORDER BY s.place, r.key"
    );
    let low: Vec<_> = ranges.iter().map(|range| range.from.clone()).collect();
    let high: Vec<_> = ranges.iter().map(|range| range.span.to.clone().unwrap_or_default()).collect();
    let most: Vec<_> = ranges.iter().map(|range| range.limit).collect();
    Fetch { wanted: FetchTarget::Ranges(ranges), layout: SqlShape::Plain(name), text, parameters: parameters![low, high, most] }
}

/// A statement that fetches rows of a range.
fn range(missing: MissingRange, purpose: Purpose) -> CatalogResult<Fetch> {
    let layout = layout(missing.span.table)?;
    let (text, parameters) = match layout {
        SqlShape::Incomplete | SqlShape::PendingDeletion => blob_index_range(layout, &missing)?,
        _ => table_range(layout, &missing, purpose),
    };
    Ok(Fetch { wanted: FetchTarget::Range(missing), layout, text, parameters })
}

fn table_range(layout: SqlShape, missing: &MissingRange, purpose: Purpose) -> (String, Parameters) {
    let (columns, name) = source(layout);
    let group = if matches!(layout, SqlShape::Usage) { " GROUP BY key" } else { "" };
    let locking = locking(layout, purpose);
    let until = if missing.span.to.is_some() { " AND key < $3" } else { "" };
    let text = format!("SELECT {columns} FROM {name} WHERE key >= $1{until}{group} ORDER BY key LIMIT $2{locking}");
    let mut parameters = parameters![missing.from.clone(), missing.limit];
    if let Some(to) = &missing.span.to {
        parameters.push(Box::new(to.clone()));
    }
    (text, parameters)
}

/// The under-replicated blobs and those pending deletion are not SQL tables, but indexes on `blobs`.
fn blob_index_range(layout: SqlShape, missing: &MissingRange) -> CatalogResult<(String, Parameters)> {
    let (columns, name) = source(layout);
    let (zones, rest) = index_position(&missing.from);
    // The range covers one zone set or all of them. With a row comparison as the upper bound, PostgreSQL would also scan the
    // whole next set.
    let is_one_set = match missing.span.to.as_deref() {
        Some([successor]) if i16::from(*successor) == zones + 1 => true,
        None => false,
        Some(_) => return Err(CatalogError::Refused("a range must cover one zone set or all".to_owned())),
    };
    if matches!(layout, SqlShape::Incomplete) {
        let bounds = if is_one_set { "missing = $1 AND key >= $2" } else { "(missing, key) >= ($1, $2)" };
        let text = format!("SELECT {columns} FROM {name} WHERE missing <> 0 AND {bounds} ORDER BY missing, key LIMIT $3");
        return Ok((text, parameters![zones, rest, missing.limit]));
    }
    let bounds =
        if is_one_set { "remaining = $1 AND (due_ms, key) >= ($2, $3)" } else { "(remaining, due_ms, key) >= ($1, $2, $3)" };
    let text =
        format!("SELECT {columns} FROM {name} WHERE remaining IS NOT NULL AND {bounds} ORDER BY remaining, due_ms, key LIMIT $4");
    let (due, key) = due_position(&rest);
    Ok((text, parameters![zones, due, key, missing.limit]))
}

/// Splits an index key, or a prefix of one, into its zone set and the rest.
fn index_position(key: &[u8]) -> (i16, Vec<u8>) {
    match key.split_first() {
        Some((bits, rest)) => (i16::from(*bits), rest.to_vec()),
        None => (0, Vec::new()),
    }
}

/// Splits off a due time. A shorter prefix means the earliest time.
fn due_position(key: &[u8]) -> (i64, Vec<u8>) {
    match key.split_first_chunk::<8>() {
        Some((due, rest)) => (i64::from_be_bytes(*due), rest.to_vec()),
        None => (i64::MIN, Vec::new()),
    }
}

/// Polls the futures in order, so that their statements are sent in order. A COMMIT that overtook a statement would commit half a
/// command. An error in one future does not cancel the others.
pub(super) async fn in_order<T>(mut futures: Vec<BoxFuture<'_, T>>) -> Vec<T> {
    let mut responses: Vec<Option<T>> = futures.iter().map(|_| None).collect();
    std::future::poll_fn(|context| {
        let mut is_ready = true;
        for (future, response) in futures.iter_mut().zip(&mut responses) {
            if response.is_none() {
                match future.as_mut().poll(context) {
                    std::task::Poll::Ready(value) => *response = Some(value),
                    std::task::Poll::Pending => is_ready = false,
                }
            }
        }
        if is_ready { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    })
    .await;
    responses.into_iter().flatten().collect()
}

/// Like [`in_order`], followed by a COMMIT. The COMMIT is withheld if a statement could not be sent, so that the earlier ones are
/// not committed without it. A statement whose parameters cannot be encoded fails at its first poll and sends nothing.
pub(super) async fn in_order_and_commit<'a, T: Send + 'a, E: Send + 'a>(
    statements: Vec<BoxFuture<'a, Result<T, E>>>,
    commit: BoxFuture<'a, Result<T, E>>,
) -> (Vec<Result<T, E>>, Option<Result<T, E>>) {
    let has_failed = Arc::new(AtomicBool::new(false));
    let mut all: Vec<BoxFuture<'a, Option<Result<T, E>>>> = Vec::with_capacity(statements.len() + 1);
    for statement in statements {
        let has_failed = Arc::clone(&has_failed);
        all.push(Box::pin(async move {
            let response = statement.await;
            has_failed.fetch_or(response.is_err(), Ordering::AcqRel);
            Some(response)
        }));
    }
    // This future is first polled after every statement has been polled exactly once, so it sees each failure to send.
    all.push(Box::pin(async move { if has_failed.load(Ordering::Acquire) { None } else { Some(commit.await) } }));
    let mut responses = in_order(all).await;
    let commit = responses.pop().flatten();
    (responses.into_iter().flatten().collect(), commit)
}

#[cfg(test)]
mod tests;
