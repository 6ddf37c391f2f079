//! Reads the catalog of each history, to show what a choice would abandon. It changes nothing in the zones.

use std::path::Path;
use std::sync::Arc;

use cairn_types::{StoreId, ZoneName};

use super::Candidates;
use crate::embedded::keyvalue::lsm_tree::LsmTreeEngine;
use crate::embedded::keyvalue::{KeyValue, Position, Write};
use crate::embedded::log::decide::{Found, Member};
use crate::embedded::log::divergence::History;
use crate::embedded::log::outline::Includes;
use crate::embedded::log::writes;
use crate::embedded::log::zone_log::LogFound;
use crate::state::tables::{META, META_SEQUENCE, read_number};

/// How much of a log is read at once.
const READ_BYTES: u64 = 1 << 20;

type Failure = Box<dyn std::error::Error + Send + Sync>;

impl Candidates {
    /// The store that the zones belong to.
    #[must_use]
    pub fn store(&self) -> Option<StoreId> {
        self.probed.iter().find_map(|probed| Some(probed.found.member()?.identity.store))
    }

    /// The rows at the end of a history. `scratch` is an empty directory that outlives the result.
    pub async fn rows(&self, history: &History, scratch: &Path) -> Result<Arc<dyn KeyValue>, Failure> {
        // The first zone has the most recent log. The checkpoint may come from any zone, so each is tried in turn.
        let log = self.member(history.zones.first())?.log;
        let mut result = Err("the history has no zone".into());
        for zone in &history.zones {
            let MemberLog { path, member, .. } = self.member(Some(zone))?;
            let replayed = async {
                let checkpoint = path.join(format!("checkpoint-{}", member.identity.catalog));
                let rows = LsmTreeEngine::open_view(&checkpoint, &scratch.join(zone.as_str()))?;
                let applied = rows.applied().map_or(0, |applied| applied.index);
                replay(log, applied, |writes, position| Ok(rows.apply(writes, position)?)).await?;
                Ok(rows)
            };
            result = replayed.await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// The highest sequence number up to which `chosen` has seen the versions of `other`. If `chosen` lacks such a version, it
    /// has deleted that version. Returns 0 if the logs no longer show where the histories diverge.
    pub async fn shared_sequence(&self, chosen: &History, other: &History) -> Result<u64, Failure> {
        let chosen = self.member(chosen.zones.first())?.member;
        let log = self.member(other.zones.first())?.log;
        let mut assigned = 0;
        let mut shared = None;
        let visit = |writes: &[Write], position| {
            for write in writes {
                if let Write::Put { table: META, key, value } = write
                    && key == META_SEQUENCE
                {
                    assigned = read_number(value)?;
                }
            }
            if chosen.outline.includes(position) == Includes::Yes {
                shared = Some(assigned);
            }
            Ok(())
        };
        replay(log, log.base_index(), visit).await?;
        let Some(shared) = shared else { return Ok(0) };
        // If `other` has assigned no number since the histories parted, `chosen` has seen all of its versions.
        Ok(if shared == assigned { u64::MAX } else { shared })
    }

    fn member(&self, zone: Option<&ZoneName>) -> Result<MemberLog<'_>, Failure> {
        let found = self.locations.iter().zip(&self.probed).find(|(location, _)| Some(location.name()) == zone);
        match found.map(|(location, probed)| (location, &probed.found, &probed.log)) {
            Some((location, Found::Member(member), Some(log))) => Ok(MemberLog { path: &location.path, member, log }),
            _ => Err("a zone of the history has no log".into()),
        }
    }
}

/// A zone of a history.
struct MemberLog<'a> {
    path: &'a Path,
    member: &'a Member,
    log: &'a LogFound,
}

/// Visits the batches that follow the index `after`.
async fn replay(
    log: &LogFound,
    mut after: u64,
    mut visit: impl FnMut(&[Write], Position) -> Result<(), Failure>,
) -> Result<(), Failure> {
    loop {
        let batches = log.read(after + 1, READ_BYTES).await?;
        let Some(last) = batches.last() else { return Ok(()) };
        after = last.position.index;
        for batch in &batches {
            visit(&writes::decode(batch.payload())?, batch.position)?;
        }
    }
}
