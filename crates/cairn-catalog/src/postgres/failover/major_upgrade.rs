//! Attests a database that `pg_upgrade` has made, whose new system identifier would otherwise need a review (P5, ADR 74).

use super::acked_commits::Snapshot;
use crate::postgres::connection::Connection;
use crate::postgres::failure::Failure;

/// The conditions are those for attesting a timeline, and one more: the clock's row must be older than its table. That holds
/// after `pg_upgrade`, which keeps the rows and recreates the tables. In a restored dump or a logical replica, the table is
/// older. Those must not be attested, because they can lack sequence values.
const ATTEST: &str = "WITH upgraded AS (UPDATE identity i SET system = $1 FROM clock c \
        WHERE i.system = $2 AND $3 = (SELECT max(timeline) FROM timelines WHERE system = $2) AND c.catalog_ms >= $4 \
        AND may_lack() = 0 AND NOT EXISTS (SELECT FROM unnest($5::bigint[], $6::bigint[]) k (id, number) \
            WHERE coalesce((SELECT committed FROM lanes l WHERE l.id = k.id), -1) < k.number) \
        AND age(c.xmin) > (SELECT max(age(d.xmin)) FROM pg_depend d \
            WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = 'clock'::regclass) \
        RETURNING i.system, c.catalog_ms) \
    INSERT INTO timelines (system, timeline, seen_ms, attested) SELECT system, timeline(), catalog_ms, true FROM upgraded";

/// Runs before a heartbeat. It sends nothing unless the last heartbeat went to another cluster.
pub(super) async fn attest(connection: &Connection, acked: &Snapshot) -> Result<(), Failure> {
    let system = connection.server.instance.system;
    let Some(old) = acked.instance.filter(|old| old.system != system) else { return Ok(()) };
    let (lanes, numbers) = acked.lanes_and_numbers();
    let time_ms = acked.time_ms.cast_signed();
    if connection.client().execute(ATTEST, &[&system, &old.system, &old.timeline, &time_ms, &lanes, &numbers]).await? > 0 {
        tracing::info!("the catalog database was upgraded, and has every commit that this gateway knows");
    }
    Ok(())
}
