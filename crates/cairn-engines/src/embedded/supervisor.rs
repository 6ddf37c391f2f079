//! Keeps a zone's chunk store open while the zone's log reports the zone as online, and reopens it for each incarnation.

use std::sync::Arc;

use cairn_catalog::embedded::log::replicated::Replicated;
use cairn_catalog::embedded::log::supervisor::ZoneStatus;
use cairn_catalog::embedded::machine::CatalogMachine;
use cairn_disk::Environment;
use cairn_disk::zone_directory::ZoneDirectory;
use cairn_types::{Incarnation, ZoneIndex, ZoneName};
use cairn_zone::Zone;
use cairn_zone::embedded::{EmbeddedZone, Opened, Opening, Settings};
use tokio::sync::watch;

use super::Supervision;
use super::slot::ZoneSlot;

/// Supervises one zone's chunk store.
pub struct Supervisor {
    pub environment: Environment,
    pub zone: ZoneIndex,
    pub name: ZoneName,
    pub log: Arc<Replicated<CatalogMachine>>,
    pub slot: Arc<ZoneSlot>,
    pub segments: Settings,
    pub supervision: Supervision,
}

impl Supervisor {
    /// Runs until `stop` is true.
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let mut status = self.log.zones()[self.zone.get()].clone();
        loop {
            let directory = tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return,
                directory = present(&mut status) => match directory {
                    Some(directory) => directory,
                    None => return,
                },
            };
            let incarnation = directory.identity().incarnation;
            match self.open(directory.clone(), incarnation).await {
                Ok(chunks) => {
                    tracing::info!(zone = %self.name, %incarnation, "opened the zone's chunk store");
                    let chunks = Arc::new(chunks);
                    self.slot.fill(chunks.clone());
                    let reason = self.watch(&chunks, &directory, incarnation, &mut status, &mut stop).await;
                    self.slot.clear(reason);
                    chunks.close().await;
                }
                Err(reason) => {
                    tracing::warn!(zone = %self.name, %reason, "cannot open the zone's chunk store");
                    self.slot.clear(reason);
                    tokio::select! {
                        biased;
                        _ = stop.wait_for(|stop| *stop) => return,
                        () = tokio::time::sleep(self.supervision.retry_after) => {}
                    }
                }
            }
        }
    }

    async fn open(&self, directory: Arc<ZoneDirectory>, incarnation: Incarnation) -> Result<EmbeddedZone, String> {
        let opening = Opening {
            environment: self.environment.clone(),
            directory: directory.path().join("segments"),
            store: self.log.store(),
            zone: self.zone,
            incarnation,
            recorded_position: self.log.recorded_segment_position(self.zone, incarnation),
            presence: directory,
            settings: self.segments.clone(),
        };
        match EmbeddedZone::open(opening).await.map_err(|error| error.to_string())? {
            Opened::Ready { zone, damage } => {
                for damage in damage {
                    tracing::warn!(zone = %self.name, segment = damage.segment, offset = damage.offset, what = damage.what,
                                                "a segment is corrupt; its chunks will be repaired from the other zones");
                }
                Ok(zone)
            }
            Opened::Behind { position, recorded } => {
                let reason = format!(
                    "its chunks end at position {position}, but {recorded} was recorded: it has lost acknowledged writes"
                );
                // L7: start a new incarnation. The log's supervisor retires the directory's contents and rebuilds the zone.
                self.log.retire(self.zone, incarnation).await.map_err(|error| error.to_string())?;
                Err(reason)
            }
        }
    }

    /// Waits until the chunk store must be closed, and returns the reason.
    async fn watch(
        &self,
        chunks: &EmbeddedZone,
        directory: &Arc<ZoneDirectory>,
        incarnation: Incarnation,
        status: &mut watch::Receiver<ZoneStatus>,
        stop: &mut watch::Receiver<bool>,
    ) -> String {
        let mut position = chunks.watch_position();
        loop {
            self.log.set_segment_position(self.zone, incarnation, *position.borrow_and_update());
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return "the gateway is stopping".to_owned(),
                changed = status.changed() => {
                    let same = status.borrow().directory.as_ref().is_some_and(|now| Arc::ptr_eq(now, directory));
                    if changed.is_err() || !same {
                        return "the zone is offline".to_owned();
                    }
                }
                _ = position.changed() => {}
                () = tokio::time::sleep(self.supervision.check_interval) => {
                    if chunks.incarnation().is_none() {
                        return "I/O on its segment files failed".to_owned();
                    }
                }
            }
        }
    }
}

async fn present(status: &mut watch::Receiver<ZoneStatus>) -> Option<Arc<ZoneDirectory>> {
    status.wait_for(|status| status.directory.is_some()).await.ok().and_then(|status| status.directory.clone())
}
