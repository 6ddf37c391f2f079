//! Counts the data that the loss of a zone or of some volumes would affect, before a command declares that loss (ADR 50).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_admin_api::{Amount, FailureCode, Figures};
use cairn_catalog::ListIncomplete;
use cairn_jobs::{Run, RunEnd};
use cairn_store::Store;
use cairn_types::ZoneIndex;
use cairn_types::records::ZoneSet;
use cairn_zone::Zone as _;
use tokio::time::Instant;

use crate::error::{ApiError, ApiResult};
use crate::{Admin, Database, Mode};

/// How long a request waits for the probes, and then for a count. Other changes wait meanwhile.
pub const WAIT_MAX: Duration = Duration::from_secs(20);
/// How long the result of a slower count stays valid, unless a zone's faults change.
const VALID_FOR: Duration = Duration::from_mins(10);

/// What one catalog database would lose in a zone: these volumes, or all.
pub type Loss<'a> = (&'a Database, Option<Vec<u32>>);

/// What a count depends on.
#[derive(Clone, PartialEq, Eq)]
struct Inputs {
    zone: ZoneIndex,
    databases: Vec<DatabaseInputs>,
}

#[derive(Clone, PartialEq, Eq)]
struct DatabaseInputs {
    volumes: Option<Vec<u32>>,
    incarnations: Vec<u64>,
    fault_signatures: Vec<Option<u64>>,
}

/// A count that has outlasted its request. A repeated request continues to wait for it.
pub struct Count {
    inputs: Inputs,
    run: Run,
    /// The result, and when it was ready.
    figures: Arc<OnceLock<(Instant, Figures)>>,
}

impl Drop for Count {
    fn drop(&mut self) {
        self.run.stop();
    }
}

impl Count {
    fn start(inputs: Inputs, stores: Vec<Arc<Store>>) -> Self {
        let (run, figures) = (Run::new("count of the affected data"), Arc::new(OnceLock::new()));
        let Inputs { zone, databases } = inputs.clone();
        let result = Arc::clone(&figures);
        let mut stop = run.stop_signal();
        let count = async move {
            let mut sum = Figures::default();
            for (store, DatabaseInputs { volumes, .. }) in stores.iter().zip(databases) {
                let figures = tokio::select! {
                    _ = stop.wait_for(|stop| *stop) => return Ok(RunEnd::Stopped),
                    figures = store.figures_without(zone, volumes.as_deref()) => figures.map_err(|error| error.to_string())?,
                };
                sum = sum + super::losses::figures(figures);
            }
            result.get_or_init(|| (Instant::now(), sum));
            Ok(RunEnd::Done)
        };
        cairn_jobs::spawn_bounded(run.task(count));
        Self { inputs, run, figures }
    }
}

/// Probes every cluster, so that a decision covers the failures of the last seconds.
pub async fn refresh(first: &Database) -> ApiResult<()> {
    let states = first.databases().flat_map(|database| match &database.backend.form {
        Mode::Clusters { states, .. } => &states[..],
        Mode::Directories(_) => &[],
    });
    let probes = futures::future::join_all(states.map(|state| state.refresh()));
    let late = |_| ApiError::unavailable("the probe of a zone has not finished. Nothing was changed. Repeat the command");
    tokio::time::timeout(WAIT_MAX, probes).await.map(drop).map_err(late)
}

/// The figures of the data that has a copy in what is lost. `None` if the count needs more time.
async fn count(admin: &Admin, zone: ZoneIndex, losses: &[Loss<'_>]) -> ApiResult<Option<Figures>> {
    let inputs_of = |(database, volumes): &Loss<'_>| DatabaseInputs {
        volumes: volumes.clone(),
        incarnations: ZoneIndex::ALL.map(|zone| database.backend.incarnation(zone)).to_vec(),
        fault_signatures: database.backend.slots.iter().map(|slot| slot.fault_signature()).collect(),
    };
    let inputs = Inputs { zone, databases: losses.iter().map(inputs_of).collect() };
    let is_valid =
        |count: &Count| count.inputs == inputs && count.figures.get().is_none_or(|(ended, _)| ended.elapsed() < VALID_FOR);
    let earlier = admin.slow_count.lock().take().filter(is_valid);
    let is_slow = earlier.is_some();
    let stores = || losses.iter().map(|(database, _)| Arc::clone(&database.store)).collect();
    let count = earlier.unwrap_or_else(|| Count::start(inputs, stores()));
    if let Some(RunEnd::Failed(cause)) = count.run.wait(WAIT_MAX).await {
        return Err(ApiError::unavailable(cause));
    }
    let figures = count.figures.get().map(|(_, figures)| *figures);
    if is_slow || figures.is_none() {
        *admin.slow_count.lock() = Some(count);
    }
    Ok(figures)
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

/// Refuses a loss that would leave a chunk unreadable, unless that `is_accepted`. Returns the figures, if they are known.
pub async fn check(admin: &Admin, zone: ZoneIndex, losses: &[Loss<'_>], is_accepted: bool) -> ApiResult<Option<Figures>> {
    let figures = count(admin, zone, losses).await?;
    match figures {
        _ if is_accepted => {}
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
                    return Err(ApiError::unavailable(
                        "the gateway is still counting the data that would be lost. Nothing was changed. Repeat the command on \
                         this gateway in a few minutes",
                    ));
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
