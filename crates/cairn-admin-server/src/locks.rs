//! The locks that order a gateway's mutations.

use cairn_admin_api::Lock;
use tokio::sync::{Mutex, MutexGuard};

use crate::Database;

#[derive(Default)]
pub struct Locks {
    zones: Mutex<()>,
    bulk: Mutex<()>,
    master_keys: Mutex<()>,
}

impl Locks {
    pub const ALL: &[Lock] = &[Lock::Zones, Lock::Bulk, Lock::MasterKeys, Lock::Directory];

    /// Takes locks, which must be in the order of [`Locks::ALL`].
    pub async fn take<'a>(&'a self, first: &'a Database, locks: &[Lock]) -> Vec<MutexGuard<'a, ()>> {
        let mut guards = Vec::new();
        for lock in locks {
            guards.push(match lock {
                Lock::Zones => self.zones.lock().await,
                Lock::Bulk => self.bulk.lock().await,
                Lock::MasterKeys => self.master_keys.lock().await,
                Lock::Directory => first.directory.lock().await,
            });
        }
        guards
    }
}
