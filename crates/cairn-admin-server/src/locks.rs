//! The locks that order a gateway's mutations.

use cairn_admin_api::endpoints::{
    ChangeEntity, CreateEntity, ExpireNow, PurgeKeptVersions, RewindBucket, RotateKey, SetBucketConfig,
};
use cairn_admin_api::{Endpoint as _, Lock, Operation};
use tokio::sync::{Mutex, MutexGuard};

use crate::Services;
use crate::caller::Caller;

/// The mutations that a tenant can make slow, with a large document, a long history or many buckets. They are safe without locks:
/// their commits already detect conflicts, because other gateways do not share these locks.
const LONG: [&str; 7] = [
    SetBucketConfig::OPERATION.name,
    CreateEntity::OPERATION.name,
    ChangeEntity::OPERATION.name,
    RewindBucket::OPERATION.name,
    ExpireNow::OPERATION.name,
    PurgeKeptVersions::OPERATION.name,
    RotateKey::OPERATION.name,
];

/// The locks that a request takes. A tenant administrator's long mutation takes none, because other tenants would wait for them.
/// The tenant's turns (`admission.rs`) already limit how many such mutations run.
pub fn needed(operation: &Operation, caller: &Caller) -> &'static [Lock] {
    if caller.is_confined() && LONG.contains(&operation.name) { &[] } else { operation.locks }
}

#[derive(Default)]
pub struct Locks {
    zones: Mutex<()>,
    bulk: Mutex<()>,
    master_keys: Mutex<()>,
}

impl Locks {
    pub const ALL: &[Lock] = &[Lock::Zones, Lock::Bulk, Lock::MasterKeys, Lock::Directory];

    /// Takes locks, which must be in the order of [`Locks::ALL`].
    pub async fn take<'a>(&'a self, services: &'a Services, locks: &[Lock]) -> Vec<MutexGuard<'a, ()>> {
        let mut guards = Vec::new();
        for lock in locks {
            guards.push(match lock {
                Lock::Zones => self.zones.lock().await,
                Lock::Bulk => self.bulk.lock().await,
                Lock::MasterKeys => self.master_keys.lock().await,
                Lock::Directory => services.directory.lock().await,
            });
        }
        guards
    }
}
