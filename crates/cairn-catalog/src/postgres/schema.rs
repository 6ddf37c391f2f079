//! The SQL schema and its migrations.
//!
//! Migrations only add, so each release runs on the schema of the next one and gateways can be replaced one at a time. What a
//! release no longer needs is dropped by the release after it.
//!
//! **New SQL reads columns, or declines.** It never parses or builds an encoded record, because nothing keeps such SQL in step
//! with the record's Rust type. If a statement needs a field, give the field a column in `columns.rs`, or leave the command to
//! the state machine. Migration 7 is the only exception. `schema/tests.rs` enforces the rule, and pins the offsets that it reads.

use cairn_types::StoreFormat;
use futures::future::BoxFuture;

use super::connection::{RawConnection, address, first, hosts, quoted, resolve_targets};
use super::failure::{Failure, describe};
use super::settings::PostgresSettings;
use crate::{CatalogError, CatalogResult};

/// The migrations. Each runs once, in order, in its own transaction, and never changes after a release. The number beside it is
/// how many migrations a binary must know to run on the resulting schema, which lets the previous release start during an
/// upgrade.
const MIGRATIONS: [(&str, i32); 15] = [
    (include_str!("schema/0001_rows.sql"), 1),
    (include_str!("schema/0002_notes.sql"), 1),
    (include_str!("schema/0003_lock_and_quota.sql"), 1),
    (include_str!("schema/0004_format_2.sql"), 1),
    (include_str!("schema/0005_store_settings.sql"), 1),
    (include_str!("schema/0006_lifecycle.sql"), 1),
    (include_str!("schema/0007_format_3.sql"), 1),
    (include_str!("schema/0008_format_4.sql"), 1),
    (include_str!("schema/0009_format_5.sql"), 1),
    (include_str!("schema/0010_failover.sql"), 1),
    (include_str!("schema/0011_backups.sql"), 1),
    (include_str!("schema/0012_upkeep.sql"), 1),
    (include_str!("schema/0013_histories.sql"), 1),
    (include_str!("schema/0014_gate.sql"), 1),
    (include_str!("schema/0015_format_6.sql"), 1),
];

/// A schema version that every release with this store format knows, and no earlier release does.
pub(super) fn first_version_of(format: StoreFormat) -> i32 {
    if format <= StoreFormat::OLDEST { 9 } else { 15 }
}

/// The advisory lock that serializes the migrations of gateways that start together.
const LOCK: i64 = 0x6361_6972_6e00_0001;

pub(super) async fn open_primary(settings: &PostgresSettings) -> CatalogResult<RawConnection> {
    open(settings).await.map_err(|failure| match failure {
        Failure::Rejected(error) => error,
        Failure::Retry(reason) | Failure::Unreachable(reason) | Failure::Unknown(reason) => CatalogError::Unavailable(reason),
    })
}

/// Creates or upgrades the schema. Errors: [`CatalogError::Refused`] if the schema is too new for this binary.
pub fn migrate(settings: &PostgresSettings) -> BoxFuture<'_, CatalogResult<()>> {
    Box::pin(async move {
        let raw = open_primary(settings).await?;
        let client = raw.client();
        let failed = |error: tokio_postgres::Error| {
            CatalogError::Unavailable(format!("cannot create or upgrade the catalog schema: {}", describe(&error)))
        };
        let schema = quoted(&settings.schema);
        loop {
            let begin = format!(
                "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_advisory_xact_lock({LOCK}); CREATE SCHEMA IF NOT EXISTS {schema}; \
             CREATE TABLE IF NOT EXISTS {schema}.migrations (version integer PRIMARY KEY, oldest integer NOT NULL, \
             at timestamptz NOT NULL DEFAULT now())"
            );
            client.batch_execute(&begin).await.map_err(failed)?;
            let query = "SELECT coalesce(max(version), 0), coalesce(max(oldest), 0) FROM migrations";
            let known = client.query_one(query, &[]).await.map_err(failed)?;
            let number = |column| usize::try_from(known.get::<_, i32>(column)).unwrap_or_default();
            let newest = number(0);
            let oldest = number(1);
            let Some((next, oldest_compatible)) = MIGRATIONS.get(newest) else {
                client.batch_execute("ROLLBACK").await.map_err(failed)?;
                if oldest > MIGRATIONS.len() {
                    return Err(CatalogError::Refused(format!(
                        "the catalog schema has version {newest} and needs a Cairn that knows version {oldest}; this one knows {}. Use the same version as the other gateways",
                        MIGRATIONS.len()
                    )));
                }
                return Ok(());
            };
            // The migration and its COMMIT are sent as one message. Otherwise a gateway that stalled between them would hold
            // table locks that block every other gateway.
            let version = newest + 1;
            let apply =
                format!("{next} INSERT INTO migrations (version, oldest) VALUES ({version}, {oldest_compatible}); COMMIT");
            client.batch_execute(&apply).await.map_err(failed)?;
            if raw.has_warned() {
                return Err(CatalogError::OutcomeUnknown("the database changed the schema without its standbys".to_owned()));
            }
        }
    })
}

/// Connects to the first server that is writable, durable and not known to be replaced.
pub(super) fn open(settings: &PostgresSettings) -> BoxFuture<'_, Result<RawConnection, Failure>> {
    Box::pin(async move {
        let host = |host| async move {
            let opening = async {
                let targets = resolve_targets(settings, &host).await?;
                first(targets.into_iter().map(|target| RawConnection::open_for_migration(settings, target))).await
            };
            opening.await.map_err(|failure| failure.at(&address(&host)))
        };
        first(hosts(settings)?.into_iter().map(host)).await.map_err(|failure| match failure {
            Failure::Unreachable(reasons) => Failure::Unreachable(format!("cannot reach a PostgreSQL primary: {reasons}")),
            other => other,
        })
    })
}

#[cfg(test)]
mod tests;
