//! `cairn admin zone replace --missing`: the recovery from a lost disk, host or datacentre.

use std::fmt::Write as _;
use std::time::Duration;

use cairn_admin_api::{Failure, FailureCode, FailureReason, MissingReplacement, ReplaceMissing, VolumeServerState, endpoints};
use tokio::time::Instant;

use super::{impact, wait};
use crate::arguments::NOT_APPLIED;
use crate::output::Output;
use crate::progress::Progress;
use crate::render::{number, printable, row, table_of};
use crate::{Client, ClientResult};

/// Longer than the usual polling interval, because each request probes all zones and is recorded in the audit log.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// How long the command waits for servers if it has no timeout. An interrupted `kubectl exec` leaves the command running.
/// Without this limit, the forgotten command could abandon volumes during an unrelated fault days later.
const SERVERS_WAIT_MAX: Duration = Duration::from_secs(600);

pub async fn run(
    client: &Client,
    output: Output,
    name: &str,
    request: ReplaceMissing,
    timeout: Option<Duration>,
) -> ClientResult<()> {
    let started = Instant::now();
    let result = repeat_request(client, output, name, &request, started, timeout).await?;
    output.result(&result, || if result.done { outcome(&result) } else { preview(&result, request.confirm) })?;
    if !request.confirm {
        return Ok(());
    }
    if !result.done {
        return Err(Failure::new(
            FailureCode::Unavailable,
            "Timed out before Cairn knew what is lost. See above, and repeat the command.",
        ));
    }
    if result.impact.is_some_and(|figures| figures.unreadable.chunks > 0) {
        output.remark("The rebuild cannot finish while data is unreadable. `cairn admin loss list` names its objects.");
        return Ok(());
    }
    let time_left = timeout.map(|timeout| timeout.saturating_sub(started.elapsed()));
    let is_done = cairn_admin_api::StoreStatus::is_fully_replicated;
    if is_done(&wait::poll(client, Progress::new(output), time_left, is_done).await?) {
        output.remark("All three zones are healthy, and all data is fully replicated.");
        return Ok(());
    }
    let message =
        "Timed out before the store was fully replicated. The rebuild continues, and `cairn admin zone wait` follows it.";
    Err(Failure::new(FailureCode::Unavailable, message))
}

/// Repeats the request while the gateway counts the affected data or waits for servers. At the timeout, it returns the last
/// response.
async fn repeat_request(
    client: &Client,
    output: Output,
    name: &str,
    request: &ReplaceMissing,
    started: Instant,
    timeout: Option<Duration>,
) -> ClientResult<MissingReplacement> {
    let mut display = Progress::new(output);
    loop {
        let response = client.call(endpoints::ReplaceMissing(name.to_owned(), request.clone())).await;
        let (step, limit) = match &response {
            Ok(result) if request.confirm && !result.done => {
                (format!("Waiting. {}", printable(&result.waits_for.join(" "))), timeout.or(Some(SERVERS_WAIT_MAX)))
            }
            Err(failure) if failure.reason == Some(FailureReason::StillCounting) => {
                ("Counting the affected data.".to_owned(), timeout)
            }
            _ => return response,
        };
        if limit.is_some_and(|limit| started.elapsed() >= limit) {
            return response;
        }
        display.show(&step, None);
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

fn servers(result: &MissingReplacement) -> String {
    table_of(&result.servers, "", ["VOLUME SERVER", "STATE", "VOLUMES"], |server| {
        let state = match server.state {
            VolumeServerState::Emptied => "runs without these volumes",
            VolumeServerState::DeclaredLost => "declared lost",
            VolumeServerState::Silent => "does not respond",
            VolumeServerState::Unregistered => "unknown to the master",
            VolumeServerState::Unverified => "cannot serve its volumes",
        };
        row([&printable(&server.address), state, &number(server.volumes.len() as u64)])
    })
}

fn preview(result: &MissingReplacement, is_confirmed: bool) -> String {
    let name = &result.name;
    let mut text = servers(result);
    if result.servers.is_empty() && result.waits_for.is_empty() {
        return format!(
            "Zone {name} has all of its volumes. With --apply, Cairn only lets a master that has lost its disk create volumes \
             again.\n{NOT_APPLIED}"
        );
    }
    if !is_confirmed {
        let (what, work) = if result.whole_zone { ("all of its", "the whole zone") } else { ("these", "their data") };
        let _ = if result.waits_for.is_empty() {
            writeln!(text, "Zone {name} has lost {what} volumes. With --apply, Cairn abandons them and rebuilds {work}:")
        } else {
            writeln!(text, "If zone {name} has lost {what} volumes, Cairn rebuilds {work}:")
        };
        text += &impact(result.impact);
    }
    if !result.waits_for.is_empty() {
        text += "Before it abandons any volume, Cairn waits for the following:\n";
    }
    for reason in &result.waits_for {
        let _ = writeln!(text, "  {}", printable(reason));
    }
    text + if is_confirmed { "Nothing was changed.\n" } else { NOT_APPLIED }
}

fn outcome(result: &MissingReplacement) -> String {
    let name = &result.name;
    let mut text = servers(result);
    let _ = if result.servers.is_empty() {
        writeln!(text, "Zone {name} has no volume to abandon.")
    } else {
        let work = if result.whole_zone { "the whole zone" } else { "their data" };
        write!(text, "Abandoned these volumes of {name}. Cairn is rebuilding {work}:\n{}", impact(result.impact))
    };
    if result.resumed_growth {
        text += "The zone's master creates volumes again.\n";
    }
    text + "You can interrupt this command. Do not take another zone offline until `cairn admin zone wait` succeeds.\n"
}
