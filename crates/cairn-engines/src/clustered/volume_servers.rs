//! Stops an upgrade while the store has unsupported volume servers (ADR 119).
//!
//! Releases up to 0.7.0 keep writing to such a server, and this one does not. Only the first start is refused: afterwards, one
//! misconfigured zone must not keep gateways from restarting.

use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::Catalog;
use cairn_catalog::notes::VOLUME_SERVERS_CHECKED;
use cairn_types::ids::ZONE_COUNT;
use tokio::time::{Instant, sleep};

use super::settings::ClusteredSettings;
use super::{Engines, Phase, with_retries};
use crate::ServeError;

/// How long the start waits for the first probes. A zone that is down usually fails its probe much sooner.
const PROBE_WAIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Fails if this is the store's first start after the upgrade, and a zone that responds has an unsupported server.
pub(super) async fn check_upgrade(settings: &ClusteredSettings, first: &Engines) -> Result<(), ServeError> {
    const UNREADABLE: &str = "cannot read whether the volume servers were checked";
    let catalog: &Catalog = &first.catalog;
    if settings.is_backup_test || with_retries(UNREADABLE, || VOLUME_SERVERS_CHECKED.load(catalog)).await?.1.is_some() {
        return Ok(());
    }
    let is_new = with_retries(UNREADABLE, || catalog.assigned_numbers()).await?.session == 0;
    if !is_new {
        wait_for_probes(first).await;
        if let Some(error) = refusal(settings, first) {
            return Err(error);
        }
        // This gateway has seen too little to decide for the others. It cannot write either, so it does not become ready.
        if first.states.iter().filter(|state| state.phase() == Phase::Serving).count() < ZONE_COUNT - 1 {
            return Ok(());
        }
    }
    let save = || VOLUME_SERVERS_CHECKED.save(catalog, 0, &Bytes::new());
    with_retries("cannot record that the volume servers were checked", save).await.map(drop)
}

/// An additional database without a primary probes no zone.
async fn wait_for_probes(first: &Engines) {
    let deadline = Instant::now() + PROBE_WAIT;
    let is_probing = || {
        let additional = first.additional.iter().filter(|engines| engines.catalog.machine().verified_primary().is_some());
        additional.chain([first]).flat_map(|engines| &engines.states).any(|state| state.phase() == Phase::Opening)
    };
    while is_probing() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
}

fn refusal(settings: &ClusteredSettings, first: &Engines) -> Option<ServeError> {
    let mut lines = Vec::new();
    for engines in first.additional.iter().chain([first]) {
        for (zone, state) in settings.zones.iter().zip(&engines.states) {
            let servers = state.zone().map_or_default(|opened| opened.unsupported_servers());
            lines.extend(servers.iter().map(|message| format!("\n  Zone {}: {message}.", zone.name)));
        }
    }
    if lines.is_empty() {
        return None;
    }
    lines.sort();
    lines.dedup();
    Some(ServeError(format!(
        "the upgrade must wait, because this release writes to no unsupported volume server. Convert these servers, one zone \
         at a time. To serve meanwhile, keep or reinstall the previous release (docs/operations/zones.md#unsupported-volume-servers):{}",
        lines.concat()
    )))
}
