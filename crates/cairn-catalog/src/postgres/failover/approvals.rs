//! Applies the record of approvals in a gateway: which primary the gateway may use (P14), and which promotions need a review
//! (P5).

use super::gate::Record;
use crate::CatalogResult;
use crate::postgres::connection::Connection;
use crate::postgres::failure::Failure;
use crate::postgres::pool::Pool;
use crate::postgres::settings::{PostgresSettings, Primary, ServerInstance};

/// Starts a review if the chain of approvals is broken. `$1` is the system identifier, `$2` the timeline on which the chain
/// began, `$3` the advisory lock for new sessions, and `$4` whether an override began the chain.
///
/// The table `timelines` has a row for each timeline that has had a heartbeat. The review starts in two cases:
///
/// - All rows are earlier than `$2`. Nothing has then proved that the catalog kept its commits until that timeline.
/// - After an override, any row is earlier than `$2`. A row for `$2` or later proves nothing here, because its heartbeat may have
///   come from an older gateway, which ignores the record of approvals.
///
/// Despite its name, the SQL function `has_forgotten` changes the catalog. It starts the review, and deletes the rows of all
/// timelines but the current one, so the review starts only once.
const NOTE_BREAK: &str =
    "SELECT has_forgotten($3) FROM timelines WHERE system = $1 HAVING max(timeline) < $2 OR ($4 AND min(timeline) < $2)";
/// Selects each unattested timeline for which every promotion since the previous timeline with a heartbeat was approved. It omits
/// a timeline if a gateway that ignores the gate had a session at its first heartbeat (P5). `$1` is the system identifier, and
/// the chain of approvals runs from timeline `$2` to timeline `$3`.
const APPROVED: &str = "SELECT ARRAY (SELECT t.timeline FROM timelines t \
    WHERE t.system = $1 AND t.timeline <= $3 AND NOT t.attested AND NOT t.had_ungated_sessions \
    AND (SELECT max(p.timeline) FROM timelines p WHERE p.system = $1 AND p.timeline < t.timeline) >= $2)";
const ATTEST: &str = "UPDATE timelines SET attested = true WHERE system = $1 AND timeline = ANY ($2) AND NOT attested";

/// The record, as a witness has read it for one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Approvals {
    /// The record.
    pub record: Record<String>,
    /// The cluster manager's name for that server.
    pub server: String,
}

impl Approvals {
    /// Fails unless the record permits the server as this primary.
    pub fn check(&self, primary: &Primary) -> Result<(), String> {
        let Self { record, server } = self;
        let ServerInstance { system, timeline, .. } = primary.instance;
        if record.permits(system, server, timeline) {
            Ok(())
        } else if system == record.system {
            let approved = &record.approved.server;
            let its_timeline = record.approved.timeline;
            Err(format!(
                "the promotion gate has approved {approved} on timeline {its_timeline}, not {server} on timeline {timeline}"
            ))
        } else {
            Err(format!(
                "the promotion gate's record is of the cluster with the system identifier {}, not {system}",
                record.system
            ))
        }
    }

    /// Whether the standbys of this primary may serve reads (P6, P10). An excluded server can have another history.
    pub fn allow_standby_reads(&self, primary: &Primary) -> bool {
        self.check(primary).is_ok() && !excludes_any(&self.record)
    }
}

pub(super) fn excludes_any(record: &Record<String>) -> bool {
    record.excluded.iter().any(Option::is_some)
}

/// Starts a review if the chain of approvals is broken, as by an override.
///
/// A gateway without a lease calls this before its heartbeat. The heartbeat checks only this gateway's own commits, so it could
/// attest the timeline even though the commits of other gateways were lost.
pub(super) async fn note_break(
    settings: &PostgresSettings,
    connection: &Connection,
    record: &Record<String>,
) -> Result<(), Failure> {
    let first_timeline = record.first_timeline;
    let is_override = record.is_overridden();
    let system = connection.server.instance.system;
    let lock = crate::postgres::locks::new_session(settings);
    if connection.client().execute(NOTE_BREAK, &[&system, &first_timeline, &lock, &is_override]).await? > 0 {
        tracing::warn!(
            timeline = first_timeline,
            "a PostgreSQL server was promoted without proof, so the catalog awaits a review"
        );
    }
    Ok(())
}

/// Timelines that await a review, although every promotion that led to them was approved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApprovedTimelines {
    system: i64,
    timelines: Vec<i64>,
}

/// Returns `None` if there are no such timelines. It sends no query while the record has approved no promotion.
pub(in crate::postgres) async fn unattested(pool: &Pool) -> CatalogResult<Option<ApprovedTimelines>> {
    let record = pool.monitor().gate.lock().record.clone();
    let Some(Record { system, first_timeline, approved, .. }) = record else { return Ok(None) };
    if approved.timeline == first_timeline {
        return Ok(None);
    }
    let timelines: Vec<i64> = pool.read_row(APPROVED, &[&system, &first_timeline, &approved.timeline]).await?.get(0);
    Ok((!timelines.is_empty()).then_some(ApprovedTimelines { system, timelines }))
}

pub(in crate::postgres) async fn attest(pool: &Pool, approved: &ApprovedTimelines) -> CatalogResult<()> {
    if pool.execute(ATTEST, &[&approved.system, &approved.timelines]).await? > 0 {
        tracing::info!(timelines = ?approved.timelines, "every promotion was approved, so the catalog needs no review for them");
    }
    Ok(())
}
