//! What keeps the tables fast as they age: their vacuum thresholds, and the merge of idle usage rows (ADR 98).
//!
//! Neither changes the result of a query. Any number of gateways may run them at once, and repeat one whose outcome is unknown.

use super::pool::Pool;
use crate::CatalogResult;

/// The size of a page, which limits how long a writer can wait for a merge. It is passed as a parameter, because with a literal
/// limit the planner may sort a table that it estimates to be small.
const PAGE_ROWS: i64 = 2000;
/// The last bucket of a page, and the page's buckets that have several idle rows.
const USAGE_PAGE: &str = "SELECT last, ARRAY (SELECT key FROM usage_deltas WHERE key > $1 AND key <= last GROUP BY key \
        HAVING count(*) FILTER (WHERE is_older(xmin, $2)) > 1) \
    FROM (SELECT (array_agg(key ORDER BY key DESC))[1] AS last \
        FROM (SELECT key FROM usage_deltas WHERE key > $1 ORDER BY key LIMIT $3) keys) page";

/// A pass over all usage rows. A row is idle if no commit has written it since the pass was created.
#[derive(Debug, Clone)]
pub struct UsagePass {
    /// The first transaction ID after the pass was created. Rows that older transactions wrote are idle.
    horizon: i64,
    /// The key of the last bucket that the pass has handled.
    after: Vec<u8>,
}

/// The housekeeping of one database.
pub struct Housekeeping<'a>(pub(super) &'a Pool);

impl Housekeeping<'_> {
    /// Sets the missing vacuum parameters of each table that no vacuum has locked.
    pub async fn set_vacuum_parameters(&self) -> CatalogResult<()> {
        self.0.execute("SELECT set_vacuum_parameters()", &[]).await.map(drop)
    }

    /// Creates a pass, which the caller runs after the period that makes a row idle.
    pub async fn usage_pass(&self) -> CatalogResult<UsagePass> {
        let row = self.0.read_row("SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint", &[]).await?;
        Ok(UsagePass { horizon: row.get(0), after: Vec::new() })
    }

    /// Merges the idle rows of the next buckets. Returns `false` once the pass has ended.
    pub async fn merge_usage(&self, pass: &mut UsagePass) -> CatalogResult<bool> {
        let page = self.0.read_row(USAGE_PAGE, &[&pass.after, &pass.horizon, &PAGE_ROWS]).await?;
        let Some(last) = page.get(0) else { return Ok(false) };
        let buckets: Vec<Vec<u8>> = page.get(1);
        if !buckets.is_empty() {
            self.0.execute("SELECT merge_usage($1, $2)", &[&buckets, &pass.horizon]).await?;
        }
        pass.after = last;
        Ok(true)
    }
}
