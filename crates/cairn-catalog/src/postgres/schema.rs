//! The schema, and its way from one version to the next.
//!
//! Migrations only add: a version of the program serves on the schema of the next one, so gateways are replaced one by one. What a version no
//! longer needs goes with the version after it.

use cairn_types::StoreFormat;

use super::connection::{Line, address, first, hosts, quoted, ways};
use super::failure::{Failure, describe};
use super::settings::PostgresSettings;
use crate::{CatalogError, CatalogResult};

/// Each is applied once, in its order, in a transaction of its own, and none is ever changed. With each stands the oldest number of migrations that a program may know
/// and still serve on its schema: so that a gateway of the version before can be started while this one is tried.
const MIGRATIONS: [(&str, i32); 4] = [
    (include_str!("schema/0001_rows.sql"), 1),
    (include_str!("schema/0002_notes.sql"), 1),
    (include_str!("schema/0003_lock_and_quota.sql"), 1),
    (include_str!("schema/0004_format_2.sql"), 1),
];

/// The number of migrations that the first release with this store format knows.
pub(super) fn first_version_of(format: StoreFormat) -> i32 {
    if format == StoreFormat::V1 { 1 } else { 4 }
}

/// The lock under which schemas are changed: of two gateways that start, one waits.
const LOCK: i64 = 0x6361_6972_6e00_0001;

/// Makes the schema, or brings it to this program's version. Errors: [`CatalogError::Refused`] where it is of a later version than this
/// program can serve on.
pub async fn migrate(settings: &PostgresSettings) -> CatalogResult<()> {
    let line = open(settings).await.map_err(|failure| match failure {
        Failure::Answer(error) => error,
        Failure::Again(reason) | Failure::Gone(reason) | Failure::Unknown(reason) => CatalogError::Unavailable(reason),
    })?;
    let client = line.client();
    let failed = |error: tokio_postgres::Error| {
        CatalogError::Unavailable(format!("the schema of the catalog database could not be made: {}", describe(&error)))
    };
    let schema = quoted(&settings.schema);
    loop {
        let begin = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_advisory_xact_lock({LOCK}); CREATE SCHEMA IF NOT EXISTS {schema}; \
             CREATE TABLE IF NOT EXISTS {schema}.migrations (version integer PRIMARY KEY, oldest integer NOT NULL, \
             at timestamptz NOT NULL DEFAULT now())"
        );
        client.batch_execute(&begin).await.map_err(failed)?;
        let asked = "SELECT coalesce(max(version), 0), coalesce(max(oldest), 0) FROM migrations";
        let known = client.query_one(asked, &[]).await.map_err(failed)?;
        let number = |column| usize::try_from(known.get::<_, i32>(column)).unwrap_or_default();
        let (newest, oldest) = (number(0), number(1));
        let Some((next, serves)) = MIGRATIONS.get(newest) else {
            client.batch_execute("ROLLBACK").await.map_err(failed)?;
            if oldest > MIGRATIONS.len() {
                return Err(CatalogError::Refused(format!(
                    "the catalog's schema is of version {newest}, which programs serve on that know {oldest}, and this one knows {}: use the version that the other gateways have",
                    MIGRATIONS.len()
                )));
            }
            return Ok(());
        };
        // One message: a gateway that stalled before the COMMIT would hold table locks that block every other gateway.
        let version = newest + 1;
        let apply = format!("{next} INSERT INTO migrations (version, oldest) VALUES ({version}, {serves}); COMMIT");
        client.batch_execute(&apply).await.map_err(failed)?;
        if line.has_warned() {
            return Err(CatalogError::OutcomeUnknown("the database has changed the schema without its standbys".to_owned()));
        }
    }
}

/// The first server that takes writes, keeps what it acknowledges, and is not known to be replaced.
pub(super) async fn open(settings: &PostgresSettings) -> Result<Line, Failure> {
    let host = |host| async move {
        let opening =
            async { first(ways(settings, &host).await?.into_iter().map(|way| Line::open_to_change(settings, way))).await };
        opening.await.map_err(|failure| failure.at(&address(&host)))
    };
    first(hosts(settings)?.into_iter().map(host)).await.map_err(|failure| match failure {
        Failure::Gone(reasons) => Failure::Gone(format!("cannot reach a PostgreSQL primary: {reasons}")),
        other => other,
    })
}
