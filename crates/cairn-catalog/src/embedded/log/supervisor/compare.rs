//! Compares a zone's log with the log that the store is serving (L3, L7, L12).

use std::time::Duration;

use cairn_disk::zone_directory::Keep;

use super::task::{Failure, NO_LOG_TO_COMPARE, Task, ZonePhase};
use crate::embedded::log::batch::{Position, ZoneMark};
use crate::embedded::log::decide::{DIVERGED, Member};
use crate::embedded::log::divergence::{Evidence, with_mark};
use crate::embedded::log::events::History;
use crate::embedded::log::outline::{Includes, Outline};
use crate::embedded::log::worker::LogWorker;

const NEEDS_CHOICE: &str = "it may hold writes that the other zones do not have. Stop the gateway and run `cairn admin zone \
                            choose-history`, or move the directory's contents away to have the zone rebuilt";

/// L12: what to do with a returning zone if it has, or may have, another history. `None` means that L12 requires no action.
/// `is_behind` says whether the zone is behind its mark, which means that it has lost data (L7).
pub(super) async fn check_history(
    history: &History,
    member: &Member,
    mark: ZoneMark,
    is_behind: bool,
    quorum_is_in_place: bool,
    timeout: Duration,
) -> Result<Option<Task>, Failure> {
    // Usually the serving log includes the zone's last batch. An error is ignored here, because the comparison may need another
    // zone's log, and all three zones may be offline.
    if matches!(includes(history, member.last, timeout).await, Ok(Includes::Yes)) {
        return Ok(None);
    }
    let committed = with_mark(includes(history, member.outline.committed(), timeout).await?, member, mark, quorum_is_in_place);
    if committed != Includes::No && !is_behind {
        return Ok(None);
    }
    let changed = includes(history, member.outline.changed(), timeout).await?;
    Ok(match (Evidence { committed, changed, is_in_place: member.is_in_place, quorum_is_in_place }).verdict() {
        Some(Keep::Nothing) => None,
        Some(keep) => Some(Task::NewIncarnation(DIVERGED.to_owned(), None, keep)),
        None => Some(Task::Reprobe(ZonePhase::Refused(NEEDS_CHOICE.to_owned()))),
    })
}

/// L15: what to keep of a zone without an identity, given its intact logs. Only the serving log can prove that the zone has
/// nothing newer. Without intact logs there is nothing to compare, so everything is kept.
pub(super) async fn keep_unidentified(
    history: &History,
    logs: Option<Vec<(Position, Outline)>>,
    timeout: Duration,
) -> Result<Keep, Failure> {
    let Some(logs) = logs else { return Ok(Keep::Everything) };
    let mut keep = Keep::Nothing;
    for (last, outline) in logs {
        if includes(history, last, timeout).await? == Includes::Yes {
            continue;
        }
        if includes(history, outline.changed(), timeout).await? != Includes::Yes {
            return Ok(Keep::Everything);
        }
        if includes(history, outline.committed(), timeout).await? != Includes::Yes {
            keep = Keep::Catalog;
        }
    }
    Ok(keep)
}

/// Whether the serving log includes this batch.
async fn includes(history: &History, batch: Position, timeout: Duration) -> Result<Includes, Failure> {
    if batch.index == 0 {
        return Ok(Includes::Yes);
    }
    if batch.index > history.last.index {
        return Ok(Includes::No);
    }
    if let Some(checksum) = known_position(history, batch.index, timeout).await? {
        return Ok(Includes::known(checksum == batch.checksum));
    }
    for (_, source) in &history.sources {
        // The batch has been trimmed. Its epoch can still prove that it belongs to another history.
        if let Ok(Ok(base)) = tokio::time::timeout(timeout, source.base()).await
            && base.index > batch.index
            && Includes::before(base, batch) == Includes::No
        {
            return Ok(Includes::No);
        }
    }
    Ok(Includes::Unknown)
}

/// Whether a store's last applied batch matches the log. A batch that has been trimmed cannot be checked.
pub(super) async fn matches_log(applied: Position, history: &History, worker: &LogWorker) -> Result<bool, Failure> {
    let known = match worker.position_at(applied.index).await? {
        Some(position) => Some(position),
        None => history.recent.iter().map(|batch| batch.position).find(|position| position.index == applied.index),
    };
    Ok(match known {
        Some(known) => known == applied,
        None => applied.index <= history.last.index,
    })
}

/// The last position that the zone's log shares with the authoritative log.
pub(super) async fn common_position(
    history: &History,
    worker: &LogWorker,
    last: Position,
    timeout: Duration,
) -> Result<Position, Failure> {
    let highest = last.index.min(history.last.index);
    let shared = async |index: u64| -> Result<Option<Position>, Failure> {
        let own = worker.position_at(index).await?;
        let known = known_position(history, index, timeout).await?;
        Ok(own.filter(|own| known == Some(own.checksum)))
    };
    // Logs that match at one index match at all earlier ones (L1). Only the tail can diverge, so search backwards in growing
    // steps.
    let mut probe = highest;
    let mut step = 1;
    let mut differs = highest + 1;
    let mut common = loop {
        if let Some(position) = shared(probe).await? {
            break position;
        }
        if probe == 0 {
            // The other zones have trimmed committed batches that this zone lacks.
            return Err(Failure::TooFarBehind);
        }
        differs = probe;
        probe = highest.saturating_sub(step);
        step *= 2;
    };
    // Bisect between the last index that is known to match and the first that is known to differ.
    while differs - common.index > 1 {
        let middle = common.index + (differs - common.index) / 2;
        match shared(middle).await? {
            Some(position) => common = position,
            None => differs = middle,
        }
    }
    Ok(common)
}

/// The authoritative checksum at an index, from memory or a linked zone's log. `None` if neither has that batch.
async fn known_position(history: &History, index: u64, timeout: Duration) -> Result<Option<u128>, Failure> {
    for batch in &history.recent {
        if batch.position.index == index {
            return Ok(Some(batch.position.checksum));
        }
        if batch.position.index == index + 1 {
            return Ok(Some(batch.previous));
        }
    }
    let mut responded = false;
    for (_, source) in &history.sources {
        match tokio::time::timeout(timeout, source.position_at(index)).await {
            Ok(Ok(Some(position))) => return Ok(Some(position.checksum)),
            Ok(Ok(None)) => responded = true,
            Ok(Err(_)) | Err(_) => {}
        }
    }
    // If no zone responded, the result is unknown. That must not be mistaken for a missing batch.
    if responded { Ok(None) } else { Err(Failure::Retry(NO_LOG_TO_COMPARE.to_owned())) }
}
