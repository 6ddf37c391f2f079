//! The saved position of a long scan, from which the scan resumes after a restart or on another gateway.

use std::time::Duration;

use cairn_catalog::CatalogResult;
use cairn_catalog::notes::{Note, NoteAccess};
use tokio::time::Instant;

/// A scan's note, with the revision that the scan continues and the time of its next save.
///
/// A scan that holds a lease uses [`Checkpoint::save`], so that it cannot overwrite the position of a later holder. A scan that
/// may run on several gateways at once uses [`Checkpoint::update`].
pub struct Checkpoint<T> {
    note: Note<T>,
    /// `None` until the first load.
    revision: Option<u64>,
    save_interval: Duration,
    interval_began: Instant,
}

/// The result of [`Checkpoint::load`].
pub struct Loaded<T> {
    /// `None` if the note does not exist or cannot be decoded.
    pub value: Option<T>,
    /// Whether the checkpoint has neither loaded nor saved this revision before. Progress in memory is then out of date.
    pub has_changed: bool,
}

impl<T: Send + 'static> Checkpoint<T> {
    /// The first save is due after `save_interval`. Does no I/O.
    #[must_use]
    pub fn new(note: Note<T>, save_interval: Duration) -> Self {
        Self { note, revision: None, save_interval, interval_began: Instant::now() }
    }

    /// Whether a load has succeeded.
    #[must_use]
    pub fn is_loaded(&self) -> bool {
        self.revision.is_some()
    }

    /// Whether the save interval has passed.
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.interval_began.elapsed() >= self.save_interval
    }

    /// Postpones the next save by a whole interval. Each attempt to save does this too.
    pub fn restart_interval(&mut self) {
        self.interval_began = Instant::now();
    }

    /// Reads the note, and continues from its revision.
    pub async fn load(&mut self, notes: NoteAccess<'_>) -> CatalogResult<Loaded<T>> {
        let (revision, value) = self.note.clone().load(notes).await?;
        let has_changed = self.revision != Some(revision);
        self.revision = Some(revision);
        Ok(Loaded { value, has_changed })
    }

    /// Saves the value if the note still has the revision that was last loaded or saved. Returns `false` if the note has another
    /// revision, or was never loaded.
    pub async fn save(&mut self, notes: NoteAccess<'_>, value: &T) -> CatalogResult<bool> {
        let Some(revision) = self.revision else { return Ok(false) };
        let saved = self.note.clone().save(notes, revision, value).await;
        self.restart_interval();
        if saved == Ok(true) {
            self.revision = Some(revision + 1);
        }
        saved
    }

    /// Changes the note whatever its revision is. See [`Note::update`].
    pub async fn update(
        &mut self,
        notes: NoteAccess<'_>,
        change: impl FnMut(Option<T>) -> Option<T> + Send,
    ) -> CatalogResult<bool> {
        let saved = self.note.clone().update(notes, change).await;
        self.restart_interval();
        saved
    }
}

#[cfg(test)]
mod tests {
    use cairn_catalog::notes::RECOVERY;

    use super::*;

    const INTERVAL: Duration = Duration::from_secs(5);

    #[tokio::test(start_paused = true)]
    async fn a_scan_overwrites_only_the_revision_that_it_continues() {
        let catalog = cairn_testkit::notes::catalog_with("recovery-1", "1").await;
        let notes = NoteAccess::new(&catalog, INTERVAL);
        let [mut first, mut second] = [(); 2].map(|()| Checkpoint::<u64>::new(RECOVERY.json(), INTERVAL));
        assert_eq!(first.save(notes, &9).await, Ok(false), "it was never loaded");
        assert!(first.load(notes).await.unwrap().has_changed);
        assert_eq!(second.load(notes).await.unwrap().value, Some(1));

        assert!(!first.is_due());
        tokio::time::sleep(INTERVAL).await;
        assert!(first.is_due());
        for position in [2, 3] {
            assert_eq!(first.save(notes, &position).await, Ok(true));
            assert_eq!(second.save(notes, &9).await, Ok(false));
        }
        assert!(!first.is_due());
        assert!(!first.load(notes).await.unwrap().has_changed);
        let loaded = second.load(notes).await.unwrap();
        assert_eq!((loaded.value, loaded.has_changed), (Some(3), true));
    }
}
