//! Counts the data that the loss of a zone or of some volumes would affect, before a command declares that loss (ADR 50).

use std::time::Duration;

use cairn_admin_api::{Amount, FailureCode, FailureReason, Figures};
use cairn_catalog::ListIncomplete;
use cairn_types::ZoneIndex;
use cairn_types::records::ZoneSet;
use cairn_zone::Zone as _;

use crate::error::{ApiError, ApiResult};
use crate::{Admin, Database, Mode, Services, views};

/// How long a request waits for the probes, and then for a count. After a timeout, the count continues in the background.
pub const WAIT_MAX: Duration = Duration::from_secs(20);

/// What one catalog database would lose in a zone: the listed volumes or, with `None`, the whole zone.
pub type Loss<'a> = (&'a Database, Option<Vec<u32>>);

/// Probes every cluster, so that a decision covers the failures of the last seconds.
pub async fn refresh(services: &Services) -> ApiResult<()> {
    let states = services.databases().flat_map(|database| match &database.backend.form {
        Mode::Clusters { states, .. } => &states[..],
        Mode::Directories(_) => &[],
    });
    let probes = futures::future::join_all(states.map(|state| state.refresh()));
    let late = |_| ApiError::unavailable("the probe of a zone has not finished. Nothing was changed. Repeat the command");
    tokio::time::timeout(WAIT_MAX, probes).await.map(drop).map_err(late)
}

/// Counts the data that has a copy in the lost zone or volumes. `None` if the count needs more time.
async fn count(zone: ZoneIndex, losses: &[Loss<'_>]) -> ApiResult<Option<Figures>> {
    let counts: Vec<_> =
        losses.iter().map(|(database, volumes)| database.store.figures_without(zone, volumes.as_deref())).collect();
    let Ok(counts) = tokio::time::timeout(WAIT_MAX, futures::future::try_join_all(counts)).await else { return Ok(None) };
    Ok(Some(counts?.into_iter().fold(Figures::default(), |sum, figures| sum + views::figures(figures))))
}

/// The error of a request whose scan continues in the background. Every client takes it for a failure, and may repeat it.
pub fn still_counting(services: &Services, subject: &str) -> ApiError {
    if services.first.store.replicator().are_previews_paused() {
        return ApiError::unavailable(format!(
            "the job previews is paused, so the gateway cannot finish counting {subject}. Nothing was changed. Run \
             `cairn admin job resume previews`, and repeat the command"
        ));
    }
    let message = format!(
        "the gateway is still counting {subject}. Nothing was changed. Repeat the command in a few minutes. \
         `cairn admin job list` shows the progress of the job previews"
    );
    ApiError::unavailable(message).with_reason(FailureReason::StillCounting)
}

/// Whether the other two zones hold all their copies, so that nothing depends on this one.
async fn is_redundant(zone: ZoneIndex, database: &Database) -> bool {
    let zones: ZoneSet = ZoneIndex::ALL.into_iter().filter(|other| *other != zone).collect();
    let incomplete = database.catalog.incomplete_blobs(ListIncomplete { zones, from: None, limit: 1 });
    let Ok((view, incomplete)) = futures::try_join!(database.catalog.zones(), incomplete) else { return false };
    let is_sound = |other: ZoneIndex| {
        database.backend.is_online(other)
            && view.zones[other.get()].rebuild.is_none()
            && database.backend.slots[other.get()].fault_signature().is_none()
    };
    incomplete.blobs.is_empty() && zones.iter().all(is_sound)
}

/// Refuses a loss that would leave a chunk unreadable, unless `is_accepted` is set. If the count times out, a loss that is not
/// accepted is allowed only if the other two zones hold all their copies. Returns the figures, if they are known.
pub async fn check(admin: &Admin, zone: ZoneIndex, losses: &[Loss<'_>], is_accepted: bool) -> ApiResult<Option<Figures>> {
    let figures = count(zone, losses).await?;
    if is_accepted {
        return Ok(figures);
    }
    match figures {
        Some(Figures { unreadable, .. }) if unreadable.chunks > 0 => {
            let message = format!(
                "{} would be unreadable, because too few other copies or shards are reachable. Bring offline zones and volume \
                 servers back, and wait for repair. If they are permanently lost, repeat with --accept-data-loss. Nothing was changed.",
                describe(unreadable)
            );
            return Err(ApiError::new(FailureCode::InUse, message));
        }
        Some(_) => {}
        None => {
            for (database, _) in losses {
                if !is_redundant(zone, database).await {
                    return Err(still_counting(admin.services()?, "the data that would be lost"));
                }
            }
        }
    }
    Ok(figures)
}

/// Formats an amount for an error message.
pub fn describe(Amount { chunks, bytes }: Amount) -> String {
    format!("{chunks} {} ({bytes} bytes)", if chunks == 1 { "chunk" } else { "chunks" })
}
