//! A zone's location: probes it without modifying it, and opens what the probe found.
//!
//! Startup probes all three zones before it modifies any, so a refused startup changes nothing (L9).

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use cairn_disk::Environment;
use cairn_disk::zone_directory::{self, Identity, Inspection, ZoneDirectory, ZoneLock, ZoneState};
use cairn_mutation::{Rule, holds};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{StoreId, ZoneIndex, ZoneName};
use tokio::sync::watch;

use super::decide::{Found, Member};
use super::mounts::MountPoints;
use super::outline::FindChange;
use super::zone_log::{LogFound, LogSettings, OpenError, ZoneLog};

/// A zone's path, and what is needed to open it.
#[derive(Clone)]
pub(super) struct Location {
    pub zone: ZoneIndex,
    pub names: [ZoneName; ZONE_COUNT],
    pub path: PathBuf,
    pub environment: Environment,
    pub log_settings: LogSettings,
    /// Skips the mount check, to test whether an administrator may adopt the directory.
    pub mount_waived: bool,
    pub find_change: FindChange,
}

/// A zone's name and directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneLocation {
    /// The name.
    pub name: ZoneName,
    /// The directory.
    pub path: PathBuf,
}

/// The result of probing a zone.
pub(super) struct Probed {
    pub found: Found,
    /// Excludes other processes (L10). `None` if there is no zone yet.
    pub lock: Option<Arc<ZoneLock>>,
    pub log: Option<LogFound>,
}

impl Probed {
    pub(super) fn offline(reason: String) -> Self {
        Self { found: Found::Offline(reason), lock: None, log: None }
    }
}

impl Location {
    pub(super) fn all(
        environment: &Environment,
        zones: &[ZoneLocation; ZONE_COUNT],
        log_settings: LogSettings,
        find_change: FindChange,
    ) -> [Self; ZONE_COUNT] {
        let log_settings = LogSettings { nonce_seed: environment.random.next_u64(), ..log_settings };
        ZoneIndex::ALL.map(|zone| Self {
            zone,
            names: zones.each_ref().map(|zone| zone.name.clone()),
            path: zones[zone.get()].path.clone(),
            environment: environment.clone(),
            log_settings,
            mount_waived: false,
            find_change,
        })
    }

    pub(super) fn name(&self) -> &ZoneName {
        &self.names[self.zone.get()]
    }

    pub(super) async fn inspect(&self) -> io::Result<Inspection> {
        zone_directory::inspect(&*self.environment.disk, &self.path).await
    }

    /// Probes the zone and changes nothing. `was_mount_point` is what the other zones recorded for it (L9), and `held` is the
    /// lock that this process already has. `progress` increases while the log is read.
    pub(super) async fn probe(
        &self,
        store: Option<StoreId>,
        was_mount_point: bool,
        held: Option<Arc<ZoneLock>>,
        progress: &AtomicU64,
    ) -> Probed {
        let disk = &*self.environment.disk;
        let lock = match held {
            Some(lock) if lock.is_on(disk, &self.path).await => Some(lock),
            held => {
                // If a lock is held, it is on a directory that is no longer at this path.
                drop(held);
                match ZoneLock::take_existing(disk, &self.path).await {
                    Ok(lock) => lock,
                    Err(error) => return Probed::offline(error.to_string()),
                }
            }
        };
        match self.probe_locked(store, was_mount_point, lock.as_deref(), progress).await {
            Ok((found, log)) => Probed { found, lock, log },
            Err(error) => Probed { found: Found::Offline(error.to_string()), lock, log: None },
        }
    }

    /// Records in `known` whether the zone's path is a mount point. Fails if it was one and no longer is: the disk has dropped
    /// off since the probe, and nothing may be written in its place (L9).
    pub(super) async fn check_mount(&self, known: &watch::Sender<MountPoints>) -> io::Result<()> {
        let is_mounted = match self.environment.disk.is_mount_point(&self.path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            probed => probed?,
        };
        let index = self.zone.get();
        if !is_mounted && known.borrow()[index] && !self.mount_waived && holds(Rule::L9) {
            return Err(io::Error::other("its file system is no longer mounted"));
        }
        known.send_if_modified(|known| std::mem::replace(&mut known[index], is_mounted) != is_mounted);
        Ok(())
    }

    /// Fails if a foreign directory has appeared at the path since the last probe. It must not be modified (L9).
    pub(super) async fn check_own(&self, store: StoreId) -> io::Result<Inspection> {
        let inspection = self.inspect().await?;
        let is_own = match &inspection {
            Inspection::Identity(identity) => self.is_identified_by(identity, Some(store)),
            Inspection::Foreign(_) => false,
            Inspection::NoIdentity(_) => self.other_store(store).await.is_none(),
            Inspection::Empty { .. } => true,
        };
        if is_own || !holds(Rule::L9) { Ok(inspection) } else { Err(io::Error::other("its directory was replaced")) }
    }

    /// Whether the identity names this zone and, if one is known, this store.
    fn is_identified_by(&self, identity: &Identity, store: Option<StoreId>) -> bool {
        identity.zone == *self.name() && store.is_none_or(|store| store == identity.store)
    }

    async fn probe_locked(
        &self,
        store: Option<StoreId>,
        was_mount_point: bool,
        lock: Option<&ZoneLock>,
        progress: &AtomicU64,
    ) -> io::Result<(Found, Option<LogFound>)> {
        let without_log = |found| Ok((found, None));
        let inspection = self.inspect().await?;
        let exists = !matches!(inspection, Inspection::Empty { exists: false });
        let records_mount_point = matches!(&inspection, Inspection::Identity(identity) if identity.mount_points[self.zone.get()]);
        let disk = &*self.environment.disk;
        let needs_mount = (was_mount_point || records_mount_point) && !self.mount_waived && holds(Rule::L9);
        if needs_mount && !(exists && disk.is_mount_point(&self.path).await?) {
            let reason =
                "its file system is not mounted: the directory used to be a mount point and is now on its parent's file system";
            return without_log(Found::Refused(reason.to_owned()));
        }
        let identity = match inspection {
            Inspection::Identity(identity) => identity,
            Inspection::Foreign(reason) => return without_log(Found::Refused(reason)),
            Inspection::Empty { .. } => return without_log(Found::Empty),
            Inspection::NoIdentity(reason) => {
                if let Some(store) = store
                    && let Some(other) = self.other_store(store).await
                {
                    return without_log(Found::Refused(format!("{reason}, and its log belongs to another store, {other}")));
                }
                return without_log(Found::DataLost(reason));
            }
        };
        if !self.is_identified_by(&identity, store) {
            // The caller refuses it because of its identity (L9). Its log must not be opened.
            return without_log(Found::Voteless(Box::new(identity), "it is another zone or belongs to another store".to_owned()));
        }
        let is_in_place = identity.has_origin(lock, &self.path);
        let may_be_copy = lock.is_some() && identity.origin.is_some() && !is_in_place;
        if may_be_copy && disk.metadata(&self.path.join("lock")).await?.links > 1 {
            let reason = "it is a copy made of hard links, so writing to it would change the original. Copy it with `cp -a`";
            return without_log(Found::Refused(reason.to_owned()));
        }
        if identity.state == ZoneState::Rebuilding {
            return without_log(Found::Voteless(Box::new(identity), "its rebuild was not finished".to_owned()));
        }
        let path = self.path.join(format!("log-{}", identity.catalog));
        match ZoneLog::scan(disk, path, identity.store, self.find_change, progress).await {
            Ok((log, outline)) => {
                let last = log.end().position;
                let cut_epoch = log.cut_epoch();
                let marks = log.end().marks;
                Ok((Found::Member(Box::new(Member { identity, last, cut_epoch, marks, outline, is_in_place })), Some(log)))
            }
            Err(OpenError::Io(error)) => Err(error),
            Err(error) => without_log(Found::Voteless(Box::new(identity), error.to_string())),
        }
    }

    /// Opens a probed zone for writing. A torn tail is truncated only now.
    ///
    /// If this process has used the log before, `trusted_index` is the last index that it synced successfully.
    pub(super) async fn take(
        &self,
        identity: &Identity,
        lock: Option<Arc<ZoneLock>>,
        log: LogFound,
        trusted_index: Option<u64>,
    ) -> Result<(Arc<ZoneDirectory>, ZoneLog), OpenError> {
        let disk = self.environment.disk.clone();
        let directory = Arc::new(ZoneDirectory::open_with(disk, &self.path, identity, lock).await?);
        let log = ZoneLog::take(directory.clone(), self.log_settings, trusted_index, log).await?;
        Ok((directory, log))
    }
}
