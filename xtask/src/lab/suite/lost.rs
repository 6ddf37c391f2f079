//! Permanent disk loss in one datacentre: of one volume, and of the whole SeaweedFS cluster. An administrator declares the loss
//! (docs/operations/zones.md), and Cairn rebuilds the data from the other two zones.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::gateways::Which;
use super::{RECOVERY_SECONDS_MAX, Suite, seconds};
use crate::lab::component::{self, Home};
use crate::lab::plan::Zone;
use crate::lab::stack::seaweedfs;
use crate::{clock, wait};

impl Suite<'_, '_> {
    /// A zone's status, as reported by the gateway in `reporter`.
    fn zone_status(&self, zone: Zone, reporter: Zone) -> anyhow::Result<Value> {
        let status = self.administer(reporter, &["zone", "status"])?;
        let zones = status["zones"].as_array().context("the zones")?;
        zones.iter().find(|one| one["name"] == zone.name()).cloned().context("the zone")
    }

    /// Deletes a volume's files. Its chunks are read from other zones, and rebuilt once the volume is declared lost.
    pub fn volume_is_lost(&mut self) -> anyhow::Result<()> {
        self.wait_until_healthy()?;
        let zone = self.target(Which::Other)?;
        let reporter = zone.others().next().context("no other datacentre")?;
        let (server, _) = seaweedfs::volume_servers(self.lab()?.shape()).next().context("a volume server")?;
        let data = component::directory(self.name()?, Home::Zone(zone), &server).join("data");
        self.lab()?.kill(zone, Some(&server))?;
        let volume = remove_largest_volume(&data)?;
        self.lab()?.heal(zone)?;
        let named = format!("volume {volume} is on no reachable server");
        wait::until("the volume is reported missing", RECOVERY_SECONDS_MAX, || {
            let status = self.zone_status(zone, reporter)?;
            ensure!(status["notices"].to_string().contains(&named), "{status}");
            Ok(())
        })?;
        let declared_lost = clock::now();
        self.administer(reporter, &["zone", "abandon-volume", zone.name(), &volume.to_string(), "--apply"])?;
        self.audit()?;
        let line = format!("       volume {volume} of {} was rebuilt in {}", zone.name(), seconds(declared_lost.elapsed()));
        self.context.say(&line)
    }

    /// Empties all disks of a datacentre's SeaweedFS. The zone takes no writes until an administrator replaces it.
    pub fn cluster_is_lost(&mut self) -> anyhow::Result<()> {
        self.wait_until_healthy()?;
        let zone = self.target(Which::Other)?;
        let reporter = zone.others().next().context("no other datacentre")?;
        // The pause prolongs the time in which the new cluster is empty and repair has not noticed.
        self.administer(reporter, &["job", "pause", "repair"])?;
        self.lab()?.erase_seaweedfs(zone)?;
        let ask = ["zone", "replace", zone.name()];
        ensure!(self.administer(reporter, &ask).is_err(), "a cluster that has only just gone missing can be replaced");
        wait::until("the cluster can be replaced", RECOVERY_SECONDS_MAX, || {
            let response = self.administer(reporter, &ask)?;
            ensure!(response["done"] == false, "{response}");
            Ok(())
        })?;
        let before = self.zone_status(zone, reporter)?;
        ensure!(before["takesWrites"] == false, "an unverified cluster takes writes: {before}");
        let response = self.administer(reporter, &[&ask[..], &["--apply"]].concat())?;
        ensure!(response["done"] == true && response["next"].as_u64() > before["incarnation"].as_u64(), "{response}");
        for gateway in Zone::ALL {
            wait::until("the new cluster takes writes", RECOVERY_SECONDS_MAX, || {
                let status = self.zone_status(zone, gateway)?;
                ensure!(status["takesWrites"] == true, "{status}");
                Ok(())
            })?;
            ensure!(self.zone_wait(gateway, 2).is_err(), "{} reports the empty cluster as fully replicated", gateway.name());
        }
        let resumed = clock::now();
        self.administer(reporter, &["job", "resume", "repair"])?;
        self.audit()?;
        self.read_encrypted("kms", None)?;
        let line =
            format!("       everything was copied to the new cluster of {} in {}", zone.name(), seconds(resumed.elapsed()));
        self.context.say(&line)
    }
}

/// Removes the files of the largest volume and returns its number.
fn remove_largest_volume(data: &Path) -> anyhow::Result<u32> {
    let files: Vec<PathBuf> = std::fs::read_dir(data)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<_>>()?;
    // `COLLECTION_17.dat`.
    let number = |path: &Path| path.file_stem()?.to_str()?.rsplit('_').next()?.parse::<u32>().ok();
    let volumes = files.iter().filter(|path| path.extension().is_some_and(|kind| kind == "dat"));
    let largest =
        volumes.max_by_key(|path| path.metadata().map_or(0, |metadata| metadata.len())).context("there is no volume")?;
    let volume = number(largest).context("a volume's number")?;
    for path in files.iter().filter(|path| number(path) == Some(volume)) {
        std::fs::remove_file(path).with_context(|| format!("{} cannot be removed", path.display()))?;
    }
    Ok(volume)
}
