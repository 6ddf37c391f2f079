//! `cairn admin zone wait`: shows the progress of repair until the zones, the data and the catalog's servers are healthy.

use std::time::Duration;

use cairn_admin_api::{DataState, Failure, FailureCode, StoreStatus, ZonePhase, endpoints};
use tokio::time::Instant;

use crate::output::Output;
use crate::progress::{POLL_INTERVAL, Progress, percent};
use crate::render::{self, bytes, count};
use crate::{Client, ClientResult};

/// How long the gateway may be unavailable, as during a restart, if the command has no timeout.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(30);

pub async fn run(client: &Client, output: Output, timeout: Option<Duration>) -> ClientResult<()> {
    let status = poll(client, Progress::new(output), timeout, StoreStatus::is_healthy).await?;
    output.result(&status, || render::store_health(&status))?;
    if status.is_healthy() {
        return Ok(());
    }
    let message = "Timed out before the store was fully replicated; see above. Do not take another zone offline.";
    Err(Failure::new(FailureCode::Unavailable, message))
}

/// Returns the first status that `is_done`, or the status at the timeout.
pub async fn poll(
    client: &Client,
    mut display: Progress,
    timeout: Option<Duration>,
    is_done: fn(&StoreStatus) -> bool,
) -> ClientResult<StoreStatus> {
    let started = Instant::now();
    let mut last_response = started;
    loop {
        let response = client.call(endpoints::GetZones()).await;
        match &response {
            Ok(status) if !is_done(status) => {
                last_response = Instant::now();
                let (message, percent) = remaining(status);
                let time_left = status.repair.seconds_left.map(|seconds| format!(" About {} left.", render::span(seconds)));
                display.show(&(message + &time_left.unwrap_or_default()), percent);
            }
            Err(Failure { code: FailureCode::Unavailable | FailureCode::OutcomeUnknown, .. })
                if timeout.is_some() || last_response.elapsed() < UNAVAILABLE_MAX =>
            {
                display.show("Waiting for the gateway to respond.", None);
            }
            _ => return response,
        }
        if timeout.is_some_and(|timeout| started.elapsed() >= timeout) {
            return response;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// What the command is waiting for, and how much of that is done.
fn remaining(status: &StoreStatus) -> (String, Option<u64>) {
    if status.is_fully_replicated()
        && let Some(quorum) = status.quorums.iter().find(|quorum| !quorum.is_complete())
    {
        return (format!("Waiting for the catalog's {}; see `cairn status`.", quorum.kind.members()), None);
    }
    if let Some(zone) = status.zones.iter().find(|zone| !zone.is_healthy()) {
        let name = &zone.name;
        return match &zone.phase {
            ZonePhase::CatchingUp { at, of } => (format!("Zone {name} is catching up."), percent(*at, *of)),
            ZonePhase::Rebuilding { rows, .. } => {
                (format!("Rebuilding the catalog of {name}: {} so far.", count(*rows, "row", "rows")), None)
            }
            _ if zone.rebuild.is_some() => (format!("Rebuilding the chunks of {name}."), zone.rebuild.map(|done| done.percent)),
            _ => (format!("Waiting for zone {name}; see `cairn admin zone status`."), None),
        };
    }
    if status.data_state() == DataState::Healthy
        && let Some(reason) = status.placement_wait()
    {
        return (reason.to_owned(), None);
    }
    if status.data_state() == DataState::Unknown {
        return ("Waiting for the survey of the stored data.".to_owned(), None);
    }
    if !matches!(status.data_state(), DataState::Degraded | DataState::AtRisk) {
        return ("The store is not healthy; see `cairn admin zone status`.".to_owned(), None);
    }
    // The gateway stops counting under-replicated blobs at 1,000, so the zones' sizes are the better measure.
    let sizes = status.zones.iter().filter_map(|zone| Some(zone.chunks?.bytes));
    let least = sizes.clone().min().unwrap_or(0);
    let most = sizes.max().unwrap_or(0);
    if least == most {
        return ("Repairing: checking for missing and corrupt copies.".to_owned(), None);
    }
    (format!("Repairing: {} of {} is in all zones.", bytes(least), bytes(most)), percent(least, most))
}
