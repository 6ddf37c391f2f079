//! What the catalog's backup tool reports through SQL functions, and the WAL switches that its archive needs (ADRs 81 and 82).

use std::collections::BTreeMap;

use super::columns::unsigned;
use super::pool::Pool;
use crate::{CatalogError, CatalogResult};

/// Always returns one row. `b` is the tool's report, and `r` is the same report only if its risks are recent: risks are unknown
/// if the tool has not repeated them for ten minutes.
const REPORT: &str = "SELECT floor(extract(epoch FROM b.restorable_to))::bigint, floor(extract(epoch FROM b.reported))::bigint, \
    extract(epoch FROM r.wal_full_at - now())::bigint, \
    ARRAY(SELECT key FROM jsonb_each_text(r.risks) ORDER BY key), ARRAY(SELECT value FROM jsonb_each_text(r.risks) ORDER BY key) \
    FROM (SELECT) one LEFT JOIN backup_report b ON true LEFT JOIN backup_report r ON r.risks_reported > now() - interval '10 min'";

/// What a backup tool last reported. Times are in seconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupReport {
    /// The latest point in time that can be restored, if there is one.
    pub restorable_to: Option<u64>,
    /// When the tool reported that.
    pub reported: u64,
    /// The estimated time until unarchived WAL fills the primary's volume, while it grows.
    pub wal_full_in_seconds: Option<u64>,
    /// A sentence for each kind of risk.
    pub risks: BTreeMap<String, String>,
}

/// The verdict on a restore that no administrator has reviewed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingRestore {
    /// Whether the recovery has replayed its whole archive, or has reached its target. `None` if that is unknown.
    pub is_complete: Option<bool>,
    /// The evidence, or why there is none.
    pub detail: String,
}

/// The backup of one database.
pub struct Backups<'a>(pub(super) &'a Pool);

impl Backups<'_> {
    /// `None` if no backup tool has reported.
    pub async fn report(&self) -> CatalogResult<Option<BackupReport>> {
        let row = self.0.read_row(REPORT, &[]).await?;
        let seconds = |column: usize| row.get::<_, Option<i64>>(column).map(|seconds| unsigned(seconds.max(0)));
        let texts = |column: usize| row.get::<_, Vec<String>>(column);
        let Some(reported) = seconds(1) else { return Ok(None) };
        let risk_kinds = texts(3);
        let risk_sentences = texts(4);
        Ok(Some(BackupReport {
            restorable_to: seconds(0),
            reported,
            wal_full_in_seconds: seconds(2),
            risks: risk_kinds.into_iter().zip(risk_sentences).collect(),
        }))
    }

    /// `None` unless the review of a restore depends on the backup tool's verdict.
    pub async fn pending_restore(&self) -> CatalogResult<Option<PendingRestore>> {
        let query = "SELECT nullif(max(state), 'unknown') = 'complete', max(detail) FROM pending_restore() WHERE may_lack() = 1";
        let row = self.0.read_row(query, &[]).await?;
        Ok(row.get::<_, Option<String>>(1).map(|detail| PendingRestore { is_complete: row.get(0), detail }))
    }

    /// Allows the review of the pending restore, whatever its verdict. Errors: [`CatalogError::Refused`] if `generation` is not
    /// the current one.
    pub async fn accept_restore(&self, generation: i64) -> CatalogResult<()> {
        let accept =
            "SELECT report_restore(state, detail, true) FROM identity LEFT JOIN pending_restore() ON true WHERE generation = $1";
        match self.0.execute(accept, &[&generation]).await? {
            0 => Err(CatalogError::Refused("the catalog has another generation; see `cairn admin catalog status`".to_owned())),
            _ => Ok(()),
        }
    }

    /// Completes the current WAL segment if a change has waited for the archive for `cairn.archive_timeout`.
    pub async fn switch_wal_if_due(&self) -> CatalogResult<()> {
        self.0.execute("SELECT switch_wal_if_due()", &[]).await.map(|_| ())
    }
}
