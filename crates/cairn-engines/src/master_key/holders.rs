//! Finds out which zones hold their shares of the master keys, for the verdict and for `cairn doctor` (K1, B16).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_disk::Environment;
use cairn_store::key_shares::{KeyShare, read_shares, recover};
use cairn_store::secrets::{MasterKey, MasterKeyId};
use cairn_types::ZoneIndex;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::ZoneSet;
use cairn_zone::CopyState;
use tokio::time::{Instant, timeout_at};

use super::share_files::READ_TIMEOUT as STARTUP_TIMEOUT;
use super::{FileKeys, ShareSupervisor, shares_of};
use crate::embedded::{blocking, with_timeout};

/// The deadline for the zones to return their shares.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The valid shares in a zone's directory.
async fn shares_in(environment: &Environment, zone: ZoneIndex, path: &std::path::Path) -> Vec<KeyShare> {
    let shares = read_shares(&*environment.disk, path).await.unwrap_or_default();
    shares.into_iter().filter_map(|(_, share)| share.ok()).filter(|share| share.zone == zone).collect()
}

/// The zones whose shares yield a key. If none do, the error has the zones with any share of it.
fn holders(found: &[KeyShare], key: MasterKeyId) -> Result<ZoneSet, ZoneSet> {
    let shares = shares_of(found, key);
    recover(&shares).map(|recovered| recovered.zones).map_err(|_| shares.iter().map(|share| share.zone).collect())
}

impl ShareSupervisor {
    /// Reads the zones, and says of each whether it has its share of every key.
    pub async fn share_states(&self) -> [CopyState; ZONE_COUNT] {
        let deadline = Instant::now() + READ_TIMEOUT;
        let directories = self.directories();
        let unread =
            directories.each_ref().map(|zone| if zone.is_some() { CopyState::Unverified } else { CopyState::Unavailable });
        let Ok(keys) = timeout_at(deadline, self.keys.lock()).await else { return unread };
        let shared: Vec<MasterKeyId> = keys.iter().map(MasterKey::id).filter(|id| !self.is_wrapped(*id)).collect();
        if shared.is_empty() {
            return [CopyState::Present; ZONE_COUNT];
        }
        let mut reads = Vec::new();
        for zone in ZoneIndex::ALL {
            let Some(directory) = directories[zone.get()].as_ref().map(Arc::clone) else { continue };
            let environment = self.environment.clone();
            let read = async move { Ok((zone, shares_in(&environment, zone, directory.path()).await)) };
            reads.push(timeout_at(deadline, blocking(&self.environment, read)));
        }
        let mut read = ZoneSet::EMPTY;
        let mut found = Vec::new();
        for response in futures::future::join_all(reads).await {
            let Ok(Ok((zone, shares))) = response else { continue };
            read = read.with(zone);
            found.extend(shares.into_iter().filter(|share| share.store == self.log.store()));
        }
        let mut states = ZoneIndex::ALL.map(|zone| if read.contains(zone) { CopyState::Present } else { unread[zone.get()] });
        for key in shared {
            let zones = match holders(&found, key) {
                Ok(zones) => zones,
                Err(zones) if zones.len() == 1 => zones,
                // Several zones have shares that do not fit together, or no zone has one.
                Err(_) => ZoneSet::EMPTY,
            };
            for zone in read.difference(zones).iter() {
                states[zone.get()] = CopyState::Missing;
            }
        }
        states
    }
}

/// A master key that a stopped store has shares of.
#[derive(Debug, Clone, Copy)]
pub struct SharedKey {
    /// Its ID.
    pub id: MasterKeyId,
    /// Whether the shares yield it.
    pub is_recoverable: bool,
    /// The zones that have a valid share.
    pub zones: ZoneSet,
}

/// Reads the shares of a stopped store, apart from those of the keys in its master key file.
pub async fn shared_keys(environment: &Environment, locations: &[ZoneLocation; ZONE_COUNT], file: &FileKeys) -> Vec<SharedKey> {
    let mut found = Vec::new();
    for (zone, location) in ZoneIndex::ALL.into_iter().zip(locations) {
        let own = environment.clone();
        let path = location.path.clone();
        let read = async move { Ok(shares_in(&own, zone, &path).await) };
        found.extend(with_timeout(environment, STARTUP_TIMEOUT, read).await.unwrap_or_default());
    }
    let ids: BTreeSet<MasterKeyId> = found.iter().map(|share| share.key_id).filter(|id| !file.contains(*id)).collect();
    let key = |id| match holders(&found, id) {
        Ok(zones) => SharedKey { id, is_recoverable: true, zones },
        Err(zones) => SharedKey { id, is_recoverable: false, zones },
    };
    ids.into_iter().map(key).collect()
}
