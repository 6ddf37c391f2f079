//! What a data directory remembers of its store, so that unmounted disks do not become a new, empty store (L9).
//!
//! | Files | Meaning |
//! |---|---|
//! | `new-store`, or none of these | The next start may create a store, or open any. It removes `new-store` before it serves. |
//! | `last-store` | It names the embedded store that was opened last, and the zones' directories. |
//! | Only `lock` | A clustered gateway or a release before 0.4.0 has used the directory. |

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_config::command::quoted;
use cairn_disk::Environment;
use cairn_disk::zone_directory::{Inspection, ZoneState};
use cairn_engines::ServeError;
use cairn_types::StoreId;
use cairn_types::ids::ZONE_COUNT;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};

use super::{DataDirectory, LOCK, inspect};

const NEW_STORE: &str = "new-store";
const LAST_STORE: &str = "last-store";
const TEMPORARY: &str = "last-store.new";
/// The files that hold no data of a store.
pub const BOOKKEEPING: [&str; 5] = [LOCK, NEW_STORE, LAST_STORE, TEMPORARY, crate::root_key::MARK_NAME];

/// The contents of [`LAST_STORE`], as JSON.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct LastStore {
    store: String,
    directories: [String; ZONE_COUNT],
}

fn directories(zones: &[ZoneLocation; ZONE_COUNT]) -> [String; ZONE_COUNT] {
    zones.each_ref().map(|zone| zone.path.components().collect::<PathBuf>().display().to_string())
}

fn read(data: &Path) -> Option<LastStore> {
    serde_json::from_slice(&std::fs::read(data.join(LAST_STORE)).ok()?).ok()
}

fn is_unused(data: &Path) -> bool {
    [LOCK, LAST_STORE].iter().all(|name| matches!(data.join(name).try_exists(), Ok(false)))
}

/// Whether the next start may create a store.
pub fn may_create(data: &Path) -> bool {
    is_unused(data) || data.join(NEW_STORE).exists()
}

/// Creates [`NEW_STORE`] in an unused directory. Call it before the lock file is created, so that a first start that is
/// interrupted does not count as having served.
pub(super) fn mark_if_unused(data: &Path) -> io::Result<()> {
    if is_unused(data) {
        File::create(data.join(NEW_STORE))?;
        File::open(data)?.sync_all()?;
    }
    Ok(())
}

/// What the zones' directories hold.
#[derive(Default)]
struct ZoneSurvey {
    /// The number of directories in which a start would create a zone.
    empty: usize,
    /// The number of directories that do not respond.
    hung: usize,
    /// The store's ID, once for each zone that holds one.
    stores: Vec<String>,
}

/// Inspects the zones. `has_record` says whether the data directory names its last store.
async fn survey(environment: &Environment, zones: &[ZoneLocation; ZONE_COUNT], has_record: bool) -> ZoneSurvey {
    let mut found = ZoneSurvey::default();
    let mut inspections = zones.iter().map(|zone| inspect(environment, zone)).collect::<FuturesUnordered<_>>();
    while let Some(inspection) = inspections.next().await {
        match inspection {
            Ok(Inspection::Empty { .. }) => found.empty += 1,
            Ok(Inspection::Identity(identity)) if identity.state == ZoneState::Forming => {
                // A forming zone counts as empty only if the data directory names a store. Otherwise an earlier release's first
                // start was interrupted, and this start may complete it.
                found.empty += usize::from(has_record);
            }
            Ok(Inspection::Identity(identity)) => found.stores.push(identity.store.to_string()),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => found.hung += 1,
            // Startup reports these.
            Ok(Inspection::NoIdentity(_) | Inspection::Foreign(_)) | Err(_) => {}
        }
        // Two zones of the same store are a quorum. Do not wait for the third, which may hang.
        if matches!(&found.stores[..], [one, two] if one == two) {
            break;
        }
    }
    found
}

/// Fails if a start would put another store in the place of the one that the data directory has served. Changes nothing.
pub async fn check(environment: &Environment, data: &Path, zones: &[ZoneLocation; ZONE_COUNT]) -> Result<(), ServeError> {
    if may_create(data) {
        return Ok(());
    }
    let last = read(data);
    let configured = directories(zones);
    let ZoneSurvey { empty, hung, stores } = survey(environment, zones, last.is_some()).await;
    let served = match &last {
        Some(last) => format!("last served the store {}, in {}", last.store, last.directories.join(", ")),
        None => "has been used before".to_owned(),
    };
    let refusal = |found: &str, wanted: &str| {
        ServeError(format!(
            "{found}, but the data directory {} {served}. Nothing was changed.\nMount the zones' disks or correct the \
             configuration, and start Cairn again.\nTo {wanted} instead, first run: touch {}",
            data.display(),
            quoted(&data.join(NEW_STORE).to_string_lossy()),
        ))
    };
    if empty == ZONE_COUNT {
        let found = format!("The zone directories {} are all empty or missing", configured.join(", "));
        return Err(refusal(&found, "create a new, empty store"));
    }
    // Another store is refused only in the same directories. An administrator who configures other directories intends to
    // serve the store that is in them.
    let replaces_last = |store: &String| last.as_ref().is_some_and(|last| last.directories == configured && last.store != *store);
    let has_quorum = |store: &String| stores.iter().filter(|other| *other == store).count() >= 2;
    if let Some(other) = stores.iter().find(|store| replaces_last(store) && has_quorum(store)) {
        return Err(refusal(&format!("The zone directories hold another store, {other}"), "serve the other store"));
    }
    // A hung zone could respond after this check, and then complete a new store or the quorum of another store.
    if hung > 0 && !stores.iter().any(has_quorum) {
        return Err(ServeError(format!(
            "Fewer than two of the zone directories {} respond and hold the store. Nothing was changed.\nCheck the zones' \
             disks and mounts, and start Cairn again.",
            configured.join(", ")
        )));
    }
    Ok(())
}

impl DataDirectory {
    /// Records that the directory has a store, before that store accepts a write. `embedded` is `None` in clustered mode.
    pub fn record_store(&self, embedded: Option<(StoreId, &[ZoneLocation; ZONE_COUNT])>) -> Result<(), ServeError> {
        let last = embedded.map(|(store, zones)| LastStore { store: store.to_string(), directories: directories(zones) });
        // A failed write is only a warning, because a store on a full disk must start. The outdated record is removed, and the
        // lock file alone still marks the directory as used.
        if let Some(last) = last
            && read(&self.path).as_ref() != Some(&last)
            && let Err(error) = self.write(&last)
        {
            tracing::warn!(%error, data = %self.path.display(), "cannot record the store's ID in the data directory");
            let _ = std::fs::remove_file(self.path.join(LAST_STORE));
        }
        let marker = self.path.join(NEW_STORE);
        match std::fs::remove_file(&marker) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed
                .and_then(|()| File::open(&self.path)?.sync_all())
                .map_err(|error| ServeError(format!("cannot remove {}: {error}. Remove it, and try again.", marker.display()))),
        }
    }

    fn write(&self, last: &LastStore) -> io::Result<()> {
        let mut file = File::create(self.path.join(TEMPORARY))?;
        file.write_all((serde_json::to_string_pretty(last)? + "\n").as_bytes())?;
        file.sync_all()?;
        std::fs::rename(self.path.join(TEMPORARY), self.path.join(LAST_STORE))?;
        File::open(&self.path)?.sync_all()
    }
}
