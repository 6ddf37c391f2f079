//! Decides what startup does with the zones that it finds (L2, L3, L7 to L9, L12). The function is pure, so every combination
//! can be tested.

use cairn_disk::zone_directory::{Identity, Keep, ZoneState};
use cairn_mutation::{Rule, holds};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{StoreId, ZoneIndex, ZoneName};

use super::divergence::{History, Logs, Resolution};
pub use super::found::{Found, Member};
use super::found::{missing_data, rank};

/// What happens to a zone once the store is serving.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// It votes: it catches up with the source and joins.
    Voter,
    /// It has lost its data: it gets a new incarnation and is rebuilt from the other zones (L7).
    Lost(String),
    /// It has another history: its contents are set aside, and it is rebuilt like a zone that has lost its data (L12).
    Diverged(Keep),
    /// Keeps its incarnation and chunks, but its catalog is rebuilt from the others (L5).
    RebuildCatalog(String),
    /// It is not modified until it becomes usable.
    Out(String),
}

/// The decision of a startup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    /// Initialize a new store or finish initializing one. Nothing was ever acknowledged (L8).
    Form {
        /// The store's id, if an earlier startup chose one.
        store: Option<StoreId>,
    },
    /// Open the existing store.
    Serve {
        /// The store.
        store: StoreId,
        /// The zone whose log is authoritative (L3).
        source: ZoneIndex,
        /// The new epoch (L2).
        epoch: u64,
        /// The role of each zone.
        roles: [Role; ZONE_COUNT],
    },
    /// Refuse to start and change nothing (L9).
    Refuse(Refusal),
}

/// Why startup was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Refusal {
    /// A one-sentence summary.
    pub reason: String,
    /// A description of each zone.
    pub zones: Vec<(ZoneName, String)>,
    /// The histories that an administrator can choose from (L12). Empty unless the zones conflict.
    pub histories: Vec<History>,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} Nothing was changed.", self.reason)?;
        for (name, message) in &self.zones {
            write!(formatter, "\n  {name}: {message}")?;
        }
        Ok(())
    }
}

fn refusal(reason: String, names: &[ZoneName; ZONE_COUNT], found: &[Found; ZONE_COUNT]) -> Refusal {
    let zones = names.iter().cloned().zip(found.iter().map(Found::description)).collect();
    Refusal { reason, zones, histories: Vec::new() }
}

fn refuse(reason: String, names: &[ZoneName; ZONE_COUNT], found: &[Found; ZONE_COUNT]) -> Start {
    Start::Refuse(refusal(reason, names, found))
}

/// The reason that is reported for a zone with the role [`Role::Diverged`].
pub const DIVERGED: &str = "its history is not that of the other zones; it may be from a copy of the store that was started";

/// Decides what startup does. `names` are the configured zones.
#[must_use]
pub fn decide(names: &[ZoneName; ZONE_COUNT], found: &[Found; ZONE_COUNT]) -> Start {
    let mut found = found.clone();
    refuse_foreign_zones(names, &mut found);
    let identities: Vec<&Identity> = found.iter().filter_map(Found::identity).collect();
    if needs_initialization(&found) {
        return Start::Form { store: identities.first().map(|identity| identity.store) };
    }
    let Some(store) = identities.first().map(|identity| identity.store) else {
        return refuse("The zone directories are not all empty, but none holds a readable zone.".to_owned(), names, &found);
    };
    let logs = Logs::of(&found);
    let resolution = logs.resolve();
    let loser = if let Resolution::Loser(zone, keep) = resolution { Some((zone, keep)) } else { None };
    let diverged = loser.map(|(zone, _)| zone);
    let lost = ZoneIndex::ALL.map(|zone| lost_data(&found, zone, diverged));
    let voters = find_voters(&found, &lost, diverged);
    let newest = voters.iter().max_by_key(|(_, member)| rank(member.last)).map(|(zone, _)| *zone);
    let source = if voters.len() >= 2 { newest } else { None };
    let histories = if resolution == Resolution::Ambiguous { logs.histories() } else { Vec::new() };
    if resolution == Resolution::Ambiguous && (logs.have_diverged() || voters.len() >= 2) {
        let reason = "The zones hold different histories of the store, and Cairn cannot tell which one is right.".to_owned();
        return Start::Refuse(Refusal { histories, ..refusal(reason, names, &found) });
    }
    let Some(source) = source else {
        return Start::Refuse(Refusal { histories, ..too_few_voters(voters.len(), names, &found, &lost) });
    };
    // L8: without any batch, no process has seen all three zones initialized. The third may still be initializing.
    let formed = |found: &Found| found.is_in_state(ZoneState::Formed);
    let has_batches = voters.iter().any(|(_, member)| member.last.index != 0);
    if !has_batches && !found.iter().all(formed) && holds(Rule::L8) {
        let reason = "The store's initialization was interrupted. Start once with all three zones available.".to_owned();
        return refuse(reason, names, &found);
    }
    let epoch = next_epoch(&identities, &voters);
    let mut roles = ZoneIndex::ALL.map(|zone| match &lost[zone.get()] {
        Some(reason) => Role::Lost(reason.clone()),
        None => role_of(&found[zone.get()]),
    });
    if let Some((zone, keep)) = loser {
        roles[zone.get()] = Role::Diverged(keep);
    }
    Start::Serve { store, source, epoch, roles }
}

/// The refusal for a store without a quorum. `lost` has the reason for each zone that has lost its data.
fn too_few_voters(
    voters: usize,
    names: &[ZoneName; ZONE_COUNT],
    found: &[Found; ZONE_COUNT],
    lost: &[Option<String>; ZONE_COUNT],
) -> Refusal {
    let mut refusal = refusal(format!("The store needs two zones that can vote, and {voters} can."), names, found);
    for ((_, description), reason) in refusal.zones.iter_mut().zip(lost) {
        if let Some(reason) = reason {
            *description = format!("has lost its data: {reason}");
        }
    }
    refusal
}

/// An epoch after every one that a zone has promised or a voter has written (L2).
fn next_epoch(identities: &[&Identity], voters: &[(ZoneIndex, &Member)]) -> u64 {
    let promised = identities.iter().map(|identity| identity.promise).max().unwrap_or(0);
    let written = voters.iter().map(|(_, member)| member.last.epoch).max().unwrap_or(0);
    if holds(Rule::L2) { promised.max(written) + 1 } else { written + 1 }
}

/// Whether the store is new, or its initialization was interrupted before anything was acknowledged (L8).
fn needs_initialization(found: &[Found; ZONE_COUNT]) -> bool {
    let forming = |found: &Found| matches!(found, Found::Empty) || found.is_in_state(ZoneState::Forming);
    if found.iter().all(forming) {
        return true;
    }
    // Some zones are initialized, others are not, and none has a batch: initialization was interrupted in its second phase.
    // Only the first incarnation counts as unused. A later one without a batch awaits the history that an administrator chose.
    let unused =
        |found: &Found| found.member().is_some_and(|member| member.last.index == 0 && member.identity.incarnation.0 == 1);
    let was_interrupted = found.iter().all(|found| unused(found) || forming(found)) && found.iter().any(forming);
    // Every quorum includes one of any two zones. If two zones hold no batch, nothing was acknowledged, so a wiped zone held
    // nothing either. A single zone proves this only while it is still initializing.
    let holds_no_batch = |found: &Found| unused(found) || found.is_in_state(ZoneState::Forming);
    let nothing_was_acknowledged = found.iter().filter(|found| holds_no_batch(found)).count() >= 2;
    was_interrupted && nothing_was_acknowledged
}

/// The initialized zones that have neither lost data nor diverged.
fn find_voters<'found>(
    found: &'found [Found; ZONE_COUNT],
    lost: &[Option<String>; ZONE_COUNT],
    diverged: Option<ZoneIndex>,
) -> Vec<(ZoneIndex, &'found Member)> {
    let mut voters = Vec::new();
    for zone in ZoneIndex::ALL {
        if lost[zone.get()].is_some() || diverged == Some(zone) {
            continue;
        }
        if let Some(member) = found[zone.get()].member()
            && (member.identity.state == ZoneState::Formed || !holds(Rule::L8))
        {
            voters.push((zone, member));
        }
    }
    voters
}

/// The role of a zone that the other zones' marks do not contradict.
fn role_of(found: &Found) -> Role {
    match found {
        Found::Member(member) if member.identity.state == ZoneState::Formed => Role::Voter,
        Found::Member(_) => Role::RebuildCatalog("its initialization was not finished".to_owned()),
        Found::Voteless(_, reason) => Role::RebuildCatalog(reason.clone()),
        Found::Empty => Role::Lost("its directory is empty".to_owned()),
        Found::DataLost(reason) => Role::Lost(reason.clone()),
        Found::Offline(reason) | Found::Refused(reason) => Role::Out(reason.clone()),
    }
}

/// Marks zones as refused if they have the wrong name or belong to another store than the majority (L9).
pub(super) fn refuse_foreign_zones(names: &[ZoneName; ZONE_COUNT], found: &mut [Found; ZONE_COUNT]) {
    if !holds(Rule::L9) {
        return;
    }
    let stores: Vec<StoreId> = found.iter().filter_map(|found| found.identity().map(|identity| identity.store)).collect();
    let votes = |store: StoreId| stores.iter().filter(|other| **other == store).count();
    let majority = majority(&stores);
    for (index, found) in found.iter_mut().enumerate() {
        let Some(identity) = found.identity() else { continue };
        let reason = if identity.zone != names[index] {
            swapped(identity, &names[index])
        } else if Some(identity.store) != majority || (votes(identity.store) < 2 && stores.len() > 1) {
            format!("it belongs to another store, {}", identity.store)
        } else if identity.zones != *names {
            format!("its store has the zones {}", identity.zones.each_ref().map(ZoneName::as_str).join(", "))
        } else {
            continue;
        };
        *found = Found::Refused(reason);
    }
}

/// Why a directory with this identity is refused as the zone `expected`.
pub(super) fn swapped(identity: &Identity, expected: &ZoneName) -> String {
    format!("it holds the zone {}, not {expected}: were directories swapped? Put it back in its place.", identity.zone)
}

/// The store that most zones belong to.
pub(super) fn majority(stores: &[StoreId]) -> Option<StoreId> {
    stores.iter().copied().max_by_key(|store| stores.iter().filter(|other| *other == store).count())
}

/// L7: describes what this zone lacks according to any other zone's marks. The marks of the `diverged` zone are ignored, because
/// they belong to another history.
fn lost_data(found: &[Found; ZONE_COUNT], zone: ZoneIndex, diverged: Option<ZoneIndex>) -> Option<String> {
    let member = |zone: ZoneIndex| found[zone.get()].member();
    let identity = found[zone.get()].identity()?;
    let mut witnesses = ZoneIndex::ALL.into_iter().filter(|other| *other != zone && Some(*other) != diverged).filter_map(member);
    witnesses.find_map(|witness| missing_data(zone, identity, member(zone), witness))
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
