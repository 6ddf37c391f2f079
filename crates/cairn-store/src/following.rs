//! The settings of the store that an additional catalog database keeps a copy of (B19).
//!
//! Administrators change a setting only in the first database, and [`follow`] copies it to the others. A drain needs the copy,
//! because each database keeps its own record of a zone. A gateway of release 0.6.0 also reads pauses and rates from the copy.

use std::collections::BTreeMap;

use cairn_catalog::notes::{FOLLOWED_SETTINGS, Note, NoteAccess};
use cairn_jobs::JobError;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

const FOLLOWED: Note<BTreeMap<String, SettingsPosition>> = FOLLOWED_SETTINGS.json();
/// The limit on how far the settings epoch may advance without counting as a restore, which moves it further. The generation
/// alone cannot reveal a restore, because two restores of one backup have the same generation.
const CHANGES_MAX: u64 = 1 << 20;

/// The entries of a setting, such as the paused jobs. When two databases disagree, having an entry is safer than lacking
/// it, and a lower value is safer than a higher one.
pub type Entries = BTreeMap<String, u64>;

/// One setting in one database.
pub trait Setting: Send + Sync {
    /// The database.
    fn catalog(&self) -> NoteAccess<'_>;

    /// Reads the entries from the database, not from a cache.
    fn read(&self) -> BoxFuture<'_, Result<Entries, JobError>>;

    /// Sets or deletes an entry.
    fn write<'a>(&'a self, key: &'a str, value: Option<u64>) -> BoxFuture<'a, Result<(), JobError>>;
}

/// A point in the history of the first database's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct SettingsPosition {
    generation: i64,
    epoch: u64,
}

impl SettingsPosition {
    async fn of(notes: NoteAccess<'_>) -> Result<Self, JobError> {
        let generation = notes.generations().await?.now;
        Ok(Self { generation, epoch: notes.settings_epoch().await? })
    }

    /// Whether the database still has every change that it had at `earlier`.
    fn descends_from(self, earlier: Self) -> bool {
        self.generation == earlier.generation
            && self.epoch.checked_sub(earlier.epoch).is_some_and(|changes| changes < CHANGES_MAX)
    }
}

/// Writes each copied entry to the original if that lacks it or has a higher value. `wanted` holds the original's entries.
async fn adopt_safer_entries(name: &str, original: &dyn Setting, wanted: &mut Entries, copied: &Entries) -> Result<(), JobError> {
    for (key, value) in copied {
        if wanted.get(key).is_none_or(|wanted| value < wanted) {
            tracing::warn!(setting = name, key, "the catalog databases disagree about a setting; keeping the safer value");
            original.write(key, Some(*value)).await?;
            wanted.insert(key.clone(), *value);
        }
    }
    Ok(())
}

/// Makes `copy` equal to `original`, which is in the first database. `name` is stored, and identifies the setting.
///
/// An entry that only the copy has was usually deleted from the original. There are two other causes: an earlier release wrote
/// each database separately, or the first database was restored. In those cases, the original first adopts the safer entries.
pub async fn follow(name: &str, original: &dyn Setting, copy: &dyn Setting) -> Result<(), JobError> {
    // The copy is read first, so that it is never newer than the original that it is compared with.
    let copied = copy.read().await?;
    let (_, positions) = FOLLOWED.load(copy.catalog()).await?;
    let followed = positions.and_then(|positions| positions.get(name).copied());
    let mut wanted = original.read().await?;
    let mut position = SettingsPosition::of(original.catalog()).await?;
    let is_trusted = followed.is_some_and(|followed| position.descends_from(followed));
    if !is_trusted {
        adopt_safer_entries(name, original, &mut wanted, &copied).await?;
        position = SettingsPosition::of(original.catalog()).await?;
    } else if copied == wanted {
        return Ok(());
    }
    let record = |positions: Option<BTreeMap<String, SettingsPosition>>| {
        let mut positions = positions.unwrap_or_default();
        positions.insert(name.to_owned(), position);
        Some(positions)
    };
    FOLLOWED.update(copy.catalog(), record).await?;
    for (key, value) in wanted.iter().filter(|(key, value)| copied.get(*key) != Some(value)) {
        copy.write(key, Some(*value)).await?;
    }
    for key in copied.keys().filter(|key| !wanted.contains_key(*key)) {
        copy.write(key, None).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_note_is_stable() {
        cairn_testkit::notes::assert_stable(|| FOLLOWED, "followed-settings-1", r#"{"pauses":{"generation":1,"epoch":7}}"#).await;
    }
}
