//! Locks gateways of an older store format out of the database (U2). The SQL half is in `schema/0004_format_2.sql`.

use std::time::Duration;

use cairn_types::StoreFormat;

use super::pool::Pool;
use super::schema::first_version_of;
use crate::{CatalogResult, Fence};

/// How long a fenced gateway may still serve: 3 s on its last heartbeat (P4), then 1 s from its settings cache (R3). The last
/// second allows for clocks that run at different rates.
const LEASE_WAIT: Duration = Duration::from_secs(5);

/// A gateway sends two heartbeats a second, so one that has been silent for 3 s has no lease (P4).
const READ_FENCE: &str = "SELECT f.format, \
    EXISTS (SELECT FROM lanes l, clock c WHERE l.format < $1 AND l.used_ms > c.catalog_ms - 3000) FROM fence f";

pub(super) async fn read(pool: &Pool) -> CatalogResult<Fence> {
    let row = pool.read_row(READ_FENCE, &[&StoreFormat::CURRENT.0.cast_signed()]).await?;
    Ok(Fence { oldest_allowed: StoreFormat(row.get::<_, i32>(0).cast_unsigned()), has_older_gateways: row.get(1) })
}

/// Raises the fence. If an older gateway may still hold a lease, this waits until that gateway has stopped serving.
pub(super) async fn raise(pool: &Pool, format: StoreFormat) -> CatalogResult<()> {
    let raise = "SELECT FROM raise_fence($1, $2) AS had_older WHERE had_older";
    if pool.execute(raise, &[&format.0.cast_signed(), &first_version_of(format)]).await? > 0 {
        tokio::time::sleep(LEASE_WAIT).await;
    }
    Ok(())
}
