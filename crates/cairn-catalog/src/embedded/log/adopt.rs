//! Re-admits a zone that is permanently no longer on its own mount. An administrator does this while the server is stopped.
//!
//! Startup refuses a zone whose directory was a mount point and no longer is one (L9), because the path may hold stale files that
//! the mount had hidden. Only an administrator can know that the files are current. [`examine`] checks the zones and changes
//! nothing. [`Adoption::carry_out`] clears the mount-point flag in every zone's identity and does nothing else. All other rules
//! still apply at the next startup.
//!
//! Only the mount check stops a stale copy under a mount from voting while the newer zones are offline. To waive it safely, all
//! three zones must be present and able to vote:
//!
//! - A corrupt directory, or one that belongs to another store, another zone or no zone, is refused.
//! - A stale copy is refused. One of the other two zones has every acknowledged batch, and its marks show what this zone had
//!   (L7).
//! - An empty directory is admitted as a zone that lost its data, and the other two rebuild it (L7). Only one zone may be empty.
//!
//! If the operation is interrupted, any identity that still has the flag keeps the zone out (L9). The operation can then
//! be repeated.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use cairn_disk::Environment;
use cairn_disk::zone_directory::ZoneDirectory;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{ZoneIndex, ZoneName};

use super::decide::{DIVERGED, Found, Role, Start, decide};
use super::location::{Location, Probed};
use super::outline::any_write;
use super::replicated::ZoneLocation;
use super::start::probe_all;
use super::zone_log::LogSettings;

/// How long a zone may take to respond.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(60);

/// Why the adoption was refused. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0} Nothing was changed.")]
pub struct NotAdopted(pub String);

/// The contents of a zone to be adopted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Adopted {
    /// It holds at least as much of the log as the other zones recorded for it.
    Whole {
        /// Its last batch.
        batch: u64,
        /// Its incarnation, which does not change.
        incarnation: u64,
    },
    /// It is empty. It gets a new incarnation and is rebuilt from the other two zones.
    Empty,
}

/// A validated adoption that has not been carried out. It holds the locks of all zones (L10).
pub struct Adoption {
    environment: Environment,
    locations: [Location; ZONE_COUNT],
    probed: [Probed; ZONE_COUNT],
    zones: Vec<(ZoneIndex, Adopted)>,
}

fn refuse<T>(message: String) -> Result<T, NotAdopted> {
    Err(NotAdopted(message))
}

/// Checks whether these zones may be admitted without their mounts. Changes nothing.
pub async fn examine(
    environment: &Environment,
    locations: &[ZoneLocation; ZONE_COUNT],
    adopted: &[ZoneName],
) -> Result<Adoption, NotAdopted> {
    let names = locations.each_ref().map(|location| location.name.clone());
    if let Some(foreign) = adopted.iter().find(|name| !names.contains(name)) {
        let known = names.each_ref().map(ZoneName::as_str).join(", ");
        return refuse(format!("The store has no zone {foreign}; its zones are {known}."));
    }
    let waived = ZoneIndex::ALL.map(|zone| adopted.contains(&names[zone.get()]));
    let mut locations = Location::all(environment, locations, LogSettings::default(), any_write);
    for (location, waived) in locations.iter_mut().zip(waived) {
        location.mount_waived = waived;
    }
    let (probed, was_mount_point) = probe_all(&locations, Default::default(), PROBE_TIMEOUT).await;
    for zone in ZoneIndex::ALL.into_iter().filter(|zone| waived[zone.get()]) {
        let name = &names[zone.get()];
        let path = locations[zone.get()].path.display();
        if environment.disk.is_mount_point(&locations[zone.get()].path).await.unwrap_or(false) {
            return refuse(format!("{name}: {path} is a mount point, so it does not need to be adopted."));
        }
        if !was_mount_point[zone.get()] {
            return refuse(format!(
                "{name}: {path} was not a mount point when it was last used, so it does not need to be adopted."
            ));
        }
    }
    let roles = match decide(&names, &probed.each_ref().map(|probed| probed.found.clone())) {
        Start::Serve { roles, .. } => roles,
        Start::Refuse(refusal) => {
            let reasons = refusal.zones.iter().map(|(name, message)| format!("\n  {name}: {message}"));
            return refuse(format!("{}{}\n", refusal.reason, reasons.collect::<String>()));
        }
        Start::Form { .. } => return refuse("These directories do not hold an initialized store.".to_owned()),
    };
    let zones = adopted_zones(&names, &roles, &probed, waived)?;
    Ok(Adoption { environment: environment.clone(), locations, probed, zones })
}

/// Returns the contents of the `waived` zones. Fails unless every zone votes, or is waived and empty.
fn adopted_zones(
    names: &[ZoneName; ZONE_COUNT],
    roles: &[Role; ZONE_COUNT],
    probed: &[Probed; ZONE_COUNT],
    waived: [bool; ZONE_COUNT],
) -> Result<Vec<(ZoneIndex, Adopted)>, NotAdopted> {
    let mut zones = Vec::new();
    let mut problems = Vec::new();
    for zone in ZoneIndex::ALL {
        let name = &names[zone.get()];
        let found = &probed[zone.get()].found;
        match (&roles[zone.get()], found) {
            (Role::Voter, Found::Member(member)) if waived[zone.get()] => {
                let batch = member.last.index;
                let incarnation = member.identity.incarnation.0;
                zones.push((zone, Adopted::Whole { batch, incarnation }));
            }
            (Role::Voter, _) => {}
            (_, Found::Empty) if waived[zone.get()] => zones.push((zone, Adopted::Empty)),
            (Role::Diverged(_), _) => problems.push(format!("\n  {name}: {DIVERGED}")),
            (Role::Lost(reason) | Role::RebuildCatalog(reason) | Role::Out(reason), _) => {
                problems.push(format!("\n  {name}: {reason}"));
            }
        }
    }
    if !problems.is_empty() {
        let why = "A zone can be adopted only if all three zones are present, intact and consistent with each other. Otherwise Cairn \
                   cannot verify that the directory is up to date.";
        return refuse(format!("{why}{}\n", problems.concat()));
    }
    Ok(zones)
}

impl Adoption {
    /// Each adopted zone with its directory and its contents.
    pub fn zones(&self) -> impl Iterator<Item = (&ZoneName, &PathBuf, &Adopted)> {
        self.zones.iter().map(|(zone, adopted)| {
            let location = &self.locations[zone.get()];
            (location.name(), &location.path, adopted)
        })
    }

    /// Clears the mount-point flags of the adopted zones in every zone's identity.
    pub async fn carry_out(self) -> io::Result<()> {
        for (location, probed) in self.locations.iter().zip(self.probed) {
            let Found::Member(member) = probed.found else { continue };
            let disk = self.environment.disk.clone();
            // Fails if the identity has changed since it was examined.
            let directory = ZoneDirectory::open_with(disk, &location.path, &member.identity, probed.lock).await?;
            let clear_flags = |identity: &mut cairn_disk::zone_directory::Identity| {
                for (zone, _) in &self.zones {
                    identity.mount_points[zone.get()] = false;
                }
            };
            directory.update(clear_flags).await?;
        }
        Ok(())
    }
}
