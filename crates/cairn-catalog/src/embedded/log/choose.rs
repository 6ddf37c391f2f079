//! Carries out an administrator's choice between conflicting histories (L12). The server must be stopped.
//!
//! The contents of every other zone are set aside. If two zones hold the chosen history, startup then rebuilds the third (L7).
//!
//! If only one zone holds the chosen history, more steps are needed, because one zone is not a quorum. A new batch in that zone's
//! log retires the incarnations of the other two zones, and each of them gets an empty log in its new incarnation. At startup
//! they catch up like zones that were offline, and repair copies the chunks. They keep their shares of the master key, because
//! one share is not enough (K1).
//!
//! The chosen history loses no batch at any step, so an interrupted choice can be repeated.

mod rows;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use cairn_disk::Environment;
use cairn_disk::zone_directory::{self, Identity, ZoneDirectory, ZoneState};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{Incarnation, ZoneName};

use super::adopt::PROBE_TIMEOUT;
use super::batch::{Batch, ZoneMark};
use super::decide::{Found, refuse_foreign_zones};
use super::divergence::{History, Logs};
use super::events::Machine;
use super::location::{Location, Probed, ZoneLocation};
use super::start::probe_all;
use super::zone_log::{Base, LogSettings, OpenError, ZoneLog};

/// Why no history can be chosen.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0} Nothing was changed.")]
pub struct NotChosen(pub String);

/// The zones as they were found. It holds their locks (L10).
pub struct Candidates {
    locations: [Location; ZONE_COUNT],
    probed: [Probed; ZONE_COUNT],
    /// The histories that the zones hold.
    pub histories: Vec<History>,
}

/// Finds the histories in these directories. Changes nothing.
pub async fn examine<M: Machine>(
    environment: &Environment,
    zones: &[ZoneLocation; ZONE_COUNT],
    settings: LogSettings,
) -> Result<Candidates, NotChosen> {
    let locations = Location::all(environment, zones, settings, M::find_change);
    let (probed, _) = probe_all(&locations, Default::default(), PROBE_TIMEOUT).await;
    let mut found = probed.each_ref().map(|probed| probed.found.clone());
    refuse_foreign_zones(&locations[0].names, &mut found);
    if let Some((zone, found)) =
        zones.iter().zip(&found).find(|(_, found)| matches!(found, Found::Offline(_) | Found::Refused(_)))
    {
        let name = &zone.name;
        let path = zone.path.display();
        let problem = found.description();
        return Err(NotChosen(format!(
            "Zone {name} in {path}: {}. Stop the gateway, and give each zone its own directory or an empty one.",
            problem.trim_end_matches('.')
        )));
    }
    let histories = Logs::of(&found).histories();
    if histories.is_empty() {
        return Err(NotChosen("None of the zone directories holds a readable catalog. Check --data or --zone.".to_owned()));
    }
    Ok(Candidates { locations, probed, histories })
}

impl Candidates {
    /// The history that this zone holds, if the store needs a choice.
    pub fn history_of(&self, zone: &ZoneName) -> Result<&History, NotChosen> {
        let names = &self.locations[0].names;
        if !names.contains(zone) {
            let known = names.each_ref().map(ZoneName::as_str).join(", ");
            return Err(NotChosen(format!("The store has no zone {zone}; its zones are {known}.")));
        }
        let matching: Vec<&History> = self.histories.iter().filter(|history| history.zones.contains(zone)).collect();
        match matching[..] {
            [] => Err(NotChosen(format!("Zone {zone} holds no readable catalog."))),
            // A choice is needed if there are several histories, or if the only one has no quorum.
            [history] if self.histories.len() > 1 || history.zones.len() == 1 => Ok(history),
            [_] => Err(NotChosen("The zones agree, so there is nothing to choose. Start the gateway.".to_owned())),
            _ => Err(NotChosen(format!("Zone {zone} belongs to both histories. Name one of the other zones."))),
        }
    }

    /// Makes this the store's only history. Returns the directories that received the other zones' contents.
    pub async fn choose(self, history: &History) -> Result<Vec<PathBuf>, OpenError> {
        let is_alone = history.zones.len() == 1;
        let zones = self.locations.into_iter().zip(self.probed);
        let (mut winners, losers): (Vec<_>, Vec<_>) = zones.partition(|(location, _)| history.zones.contains(location.name()));
        let choice = winners.first().map(|(location, _)| location.environment.random.next_u64());
        for (location, probed) in &mut winners {
            record_choice(location, probed, choice).await?;
        }
        let mut kept = Vec::new();
        for (location, probed) in &losers {
            let label = probed.found.identity().map_or(0, |identity| identity.incarnation.0).to_string();
            let is_needed_key_share = |name: &str| is_alone && name.starts_with(zone_directory::KEY_SHARE);
            let moves = |name: &str| !is_needed_key_share(name);
            kept.extend(zone_directory::set_aside(&*location.environment.disk, &location.path, &label, moves).await?);
        }
        if is_alone && let Some((location, probed)) = winners.pop() {
            spread(&location, probed, losers).await?;
        }
        Ok(kept)
    }
}

/// Records the choice in a zone of the chosen history, so that the next start awaits a review (P5). This comes first, because
/// two such zones can start as soon as the third is set aside.
async fn record_choice(location: &Location, probed: &mut Probed, choice: Option<u64>) -> io::Result<()> {
    let Found::Member(member) = &mut probed.found else { return Err(io::Error::other("a chosen zone has no log")) };
    let disk = location.environment.disk.clone();
    let directory = ZoneDirectory::open_with(disk, &location.path, &member.identity, probed.lock.clone()).await?;
    directory.update(|identity| identity.choice = choice).await?;
    member.identity = directory.identity();
    Ok(())
}

/// Makes the emptied zones members of a history that only one zone holds.
async fn spread(location: &Location, probed: Probed, emptied: Vec<(Location, Probed)>) -> Result<(), OpenError> {
    let (Found::Member(member), Some(log)) = (probed.found, probed.log) else {
        return Err(io::Error::other("the chosen zone has no log").into());
    };
    let (directory, mut log) = location.take(&member.identity, probed.lock, log, None).await?;
    let epoch = member.identity.promise.max(log.last().epoch) + 1;
    directory.update(|identity| identity.promise = epoch).await?;
    let mut marks = log.end().marks;
    for (other, _) in &emptied {
        let mark = &mut marks[other.zone.get()];
        *mark = ZoneMark { incarnation: mark.incarnation + 1, ..ZoneMark::default() };
    }
    log.append(&[Arc::new(Batch::new(member.identity.store, log.last(), epoch, log.end().time_ms, marks, &[]))]).await?;
    log.sync().await?;
    for (other, probed) in emptied {
        let identity = Identity {
            zone: other.name().clone(),
            incarnation: Incarnation(marks[other.zone.get()].incarnation),
            state: ZoneState::Rebuilding,
            catalog: zone_directory::free_catalog(&*other.environment.disk, &other.path, 0).await?,
            origin: None,
            file: None,
            ..directory.identity()
        };
        let created =
            Arc::new(ZoneDirectory::create_with(other.environment.disk.clone(), &other.path, identity, probed.lock).await?);
        ZoneLog::create(created.clone(), created.log_path(), other.log_settings, Base::default(), 0).await?;
        created.update(|identity| identity.state = ZoneState::Formed).await?;
    }
    Ok(())
}
