//! Asks the volume servers themselves for the recorded volumes, which tells a replaced disk from a server that is down.
//!
//! The master's list cannot tell them apart: it omits the volumes of a server that is down, and of one that has not registered
//! yet (traps 4 and 21). A volume server loads its volumes before it listens, so its own response is complete.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{BoxFuture, join_all};

use super::SeaweedZone;
use super::core::Core;
use super::masters::{Listing, Server};
use super::record::ClusterRecord;
use super::seal::Sealed;
use crate::{CopyState, ZoneError};

/// What a server says about a volume that the cluster record places on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Evidence {
    /// The server is registered with the master, and lacks the volume.
    Lacks,
    /// The server has a volume with this number, which may be the recorded one.
    Holds,
    /// The server responds, but the master does not know it.
    Unregistered,
    /// The server does not respond.
    Silent,
}

/// A recorded volume that was not declared lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedVolume {
    /// The volume's number.
    pub number: u32,
    /// Whether the latest probe found it, and a server that the master names for it still has it.
    pub is_served: bool,
    /// Whether the latest probe reported it as missing.
    pub is_missing: bool,
    /// The HTTP address of each server that the record names for it.
    pub servers: Vec<(String, Evidence)>,
}

impl SeaweedZone {
    /// Lists the recorded volumes with their evidence. `missing` is the result of a recent probe. Changes nothing.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if no master responds or the record is unavailable. [`ZoneError::Refused`] if this process must
    /// not change the cluster (P8), because the record may then be out of date.
    pub fn inventory<'a>(&'a self, missing: &'a BTreeSet<u32>) -> BoxFuture<'a, Result<Vec<RecordedVolume>, ZoneError>> {
        Box::pin(self.core.inventory(missing))
    }

    /// Lets a master that has lost its state create volumes again (trap 13). Returns whether it had stopped.
    ///
    /// The master must know every volume that is still in use, or it can give a new volume the same number.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if no master responds.
    pub fn resume_growth(&self) -> BoxFuture<'_, Result<bool, ZoneError>> {
        Box::pin(self.core.volumes.resume_growth())
    }
}

impl Core {
    async fn inventory(&self, missing: &BTreeSet<u32>) -> Result<Vec<RecordedVolume>, ZoneError> {
        if let Some(reason) = self.access().read_only_reason() {
            return Err(ZoneError::Refused(reason));
        }
        let recorded = self.record_cache.load().await?;
        let listing = self.volumes.list_cluster().await?;
        let held = self.held_volumes(&recorded.record, &listing).await;
        let holds = |address: &str, number: u32| held.get(address).is_some_and(|volumes| volumes.contains(&number));
        let mut volumes = Vec::new();
        // The caller does not act if a server may still hold any missing volume. Once one such volume is found, the first seals
        // of the others therefore need no check.
        let mut may_have_found_one = false;
        let expected: Vec<_> = recorded.record.expected().collect();
        for (number, known) in expected {
            let is_missing = missing.contains(&number);
            let mut servers = Vec::new();
            for address in &known.servers {
                if !held.contains_key(address) {
                    servers.push((address.clone(), Evidence::Silent));
                    continue;
                }
                let evidence = match listing.servers.iter().find(|server| server.http == *address) {
                    None => Evidence::Unregistered,
                    Some(_) if !holds(address, number) => Evidence::Lacks,
                    Some(server) if is_missing && !may_have_found_one => {
                        // A master without its state can have given the number to a new volume (trap 13).
                        let first_seal = self.sealed(number, std::slice::from_ref(server), &known.first_seal).await;
                        if first_seal == Sealed::Nowhere {
                            Evidence::Lacks
                        } else {
                            may_have_found_one = true;
                            Evidence::Holds
                        }
                    }
                    Some(_) => Evidence::Holds,
                };
                servers.push((address.clone(), evidence));
            }
            let is_listed = listing
                .volumes
                .get(&number)
                .is_some_and(|found| found.erasure_coded || found.servers.iter().any(|server| holds(&server.http, number)));
            let is_served = is_listed && !is_missing && self.volume_state(number) != CopyState::Unavailable;
            volumes.push(RecordedVolume { number, is_served, is_missing, servers });
        }
        Ok(volumes)
    }

    /// The collection's volumes on each recorded or registered server that responds.
    async fn held_volumes(&self, record: &ClusterRecord, listing: &Listing) -> BTreeMap<String, BTreeSet<u32>> {
        let mut addresses: BTreeSet<String> = listing.servers.iter().map(|server| server.http.clone()).collect();
        for (_, known) in record.expected() {
            addresses.extend(known.servers.iter().cloned());
        }
        let requests = addresses.into_iter().map(|http| async move {
            // The record has no gRPC address, and the status needs none.
            let server = Server { http, grpc: String::new() };
            let volumes = self.status(&server).await.ok()?.volumes.unwrap_or_default();
            let own = volumes.into_iter().filter(|volume| volume.collection == self.collection);
            Some((server.http, own.map(|volume| volume.id).collect::<BTreeSet<u32>>()))
        });
        join_all(requests).await.into_iter().flatten().collect()
    }
}
