//! The origin of an embedded catalog: the directories of its zones (P5).

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::embedded::machine::LogCatalog;
use cairn_catalog::{CatalogError, CatalogResult};
use cairn_disk::Random;
use cairn_disk::zone_directory::{Identity, Origin, ZoneDirectory};
use cairn_jobs::{Job, Registration, Round};
use cairn_types::ids::ZONE_COUNT;
use serde::{Deserialize, Serialize};

use crate::origin;

/// How often the zones' directories are compared with the recorded ones. The comparison needs no I/O.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Directory {
    origin: Origin,
    /// See [`Identity::copies`].
    copies: u64,
    /// See [`Identity::choice`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    choice: Option<u64>,
}

impl Directory {
    fn new(origin: Origin, identity: &Identity) -> Self {
        Self { origin, copies: identity.copies(), choice: identity.choice }
    }

    fn of(open: &ZoneDirectory) -> Self {
        Self::new(open.origin(), &open.identity())
    }

    /// Whether `found` is the recorded directory, and has not been copied since. A lower count of copies still matches, because a
    /// rebuild and an older release reset the count.
    fn matches(&self, found: &Self) -> bool {
        self.origin.matches(&found.origin) && found.copies <= self.copies
    }
}

/// Each zone's directory, if it is known.
type Directories = [Option<Directory>; ZONE_COUNT];

fn found_at_start(catalog: &LogCatalog) -> Directories {
    let voters = catalog.machine().log().first_voters().clone();
    voters.map(|voter| voter.map(|voter| Directory::new(voter.origin, &voter.identity)))
}

/// The directories that the zones' identity files record. Those are updated right after a move, so the catalog's own record
/// takes precedence.
fn recorded_in_identities(catalog: &LogCatalog) -> Directories {
    let voters = catalog.machine().log().first_voters().clone();
    voters.map(|voter| {
        let origin = voter?.identity.origin?;
        Some(Directory { origin, copies: 0, choice: None })
    })
}

/// Whether the catalog may be a copy, because a zone's directory has changed. It is not a copy if two zones have stayed in their
/// directories: they have every acknowledged write, whatever has replaced the third.
fn may_be_copy(recorded: &Directories, found: &Directories) -> bool {
    let mut unchanged = 0;
    let mut changed = 0;
    for (recorded, found) in recorded.iter().zip(found) {
        let (Some(recorded), Some(found)) = (recorded, found) else { continue };
        if recorded.matches(found) {
            unchanged += 1;
        } else {
            changed += 1;
        }
    }
    changed > 0 && unchanged < 2
}

/// Whether an administrator has chosen this history since the catalog last served. It lacks what only another history had, and a
/// single surviving zone may lack acknowledged writes.
fn is_newly_chosen(recorded: &Directories, found: &Directories) -> bool {
    let is_recorded = |choice| recorded.iter().flatten().any(|directory| directory.choice == Some(choice));
    found.iter().flatten().filter_map(|directory| directory.choice).any(|choice| !is_recorded(choice))
}

/// Why the catalog needs a review, if it does.
fn evidence_of_rollback(recorded: &Directories, found: &Directories) -> Option<&'static str> {
    if is_newly_chosen(recorded, found) {
        Some("an administrator has chosen its history")
    } else if may_be_copy(recorded, found) {
        Some("its zones are not the directories that it last had")
    } else {
        None
    }
}

/// Runs before the catalog serves a request or a job.
pub(super) async fn check(catalog: &LogCatalog, random: &dyn Random) -> CatalogResult<()> {
    let found = found_at_start(catalog);
    let recorded = unless_corrupt(origin::load(catalog).await)?.unwrap_or_else(|| recorded_in_identities(catalog));
    origin::skip_numbers(catalog, random).await?;
    if let Some(evidence) = evidence_of_rollback(&recorded, &found) {
        origin::pause_deletions(catalog, evidence).await?;
        return unless_corrupt(origin::record(catalog, |_| found.clone()).await);
    }
    unless_corrupt(record(catalog, &found).await)
}

/// Ignores a corruption error, because a row that is corrupt in all zones must not keep the rest of the store from serving (B15).
fn unless_corrupt<T: Default>(result: CatalogResult<T>) -> CatalogResult<T> {
    match result {
        Err(CatalogError::Corrupt(_)) => Ok(T::default()),
        result => result,
    }
}

/// Records the directories in the catalog. A zone that is offline keeps its recorded directory.
async fn record(catalog: &LogCatalog, found: &Directories) -> CatalogResult<()> {
    let merge = |recorded: Option<Directories>| -> Directories {
        let recorded = recorded.unwrap_or_default();
        std::array::from_fn(|zone| found[zone].as_ref().or(recorded[zone].as_ref()).cloned())
    };
    origin::record(catalog, merge).await
}

/// Records the directory of a zone that was rebuilt or has returned, so that a restart after new disks needs no review.
pub(super) fn job(catalog: Arc<LogCatalog>) -> Registration {
    let recorded = found_at_start(&catalog);
    Registration::new("origin", CHECK_INTERVAL, move |_| Recorder { catalog: catalog.clone(), recorded: recorded.clone() })
        .cancellable()
}

struct Recorder {
    catalog: Arc<LogCatalog>,
    recorded: Directories,
}

impl Job for Recorder {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let zones = self.catalog.machine().log().zones();
            let found: Directories = std::array::from_fn(|zone| {
                let open = zones[zone].borrow().directory.as_deref().map(Directory::of);
                open.or_else(|| self.recorded[zone].clone())
            });
            if found != self.recorded {
                record(&self.catalog, &found).await?;
                self.recorded = found;
            }
            Ok(false)
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Inode 0 stands for an unknown directory.
    fn directories(path: &str, inodes: [u64; ZONE_COUNT], copies: u64) -> Directories {
        inodes.map(|inode| {
            let origin = serde_json::from_value(json!({ "path": path, "inode": inode })).unwrap();
            (inode > 0).then_some(Directory { origin, copies, choice: None })
        })
    }

    #[test]
    fn p5_a_store_is_a_copy_unless_two_zones_have_stayed() {
        let recorded = directories("/data", [1, 2, 3], 1);
        for (path, inodes, copies, expected) in [
            ("/data", [1, 2, 3], 1, false),
            ("/data/", [1, 2, 3], 0, false),
            ("/data", [1, 2, 0], 1, false),
            ("/data", [1, 2, 9], 1, false),
            ("/data", [1, 8, 9], 1, true),
            ("/data", [0, 8, 9], 1, true),
            ("/data", [1, 2, 3], 2, true),
            ("/snapshot", [1, 2, 3], 1, true),
        ] {
            assert_eq!(may_be_copy(&recorded, &directories(path, inodes, copies)), expected, "{path} {inodes:?} {copies}");
        }
        assert!(!may_be_copy(&Directories::default(), &recorded), "a new store, or one of release 0.2.0");
    }

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = r#"{"format":1,"place":[{"origin":{"path":"/data/a","inode":1},"copies":2},null,null]}"#;
        cairn_testkit::notes::assert_stable(origin::note::<Directories>, "origin", text).await;
    }
}
