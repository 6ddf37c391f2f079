//! Makes sure that only one history of one store, and only its latest run, writes to a destination (S7).

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog::notes::{BACKUP_RUN, Note};
use cairn_disk::LockGuard;
use cairn_disk::zone_directory::is_system_entry;
use cairn_store::Store;

use super::create::{BackupRun, Start};
use super::destination::Destination;
use super::files::{FORMAT, KEY_PREFIX, OWNER, Owner, PROBE_PREFIX};
use super::medium::{LOCK, UNFINISHED};
use super::snapshot::Source;
use super::{BackupError, BackupResult, at};

fn run_note(run: u64) -> Note<Bytes> {
    BACKUP_RUN.of(format_args!("{run:016x}"))
}

/// The text of a run's note. Releases before 0.7.0 leave it empty, and their embedded catalogs are all in generation 0.
fn generation_text(generation: i64) -> Bytes {
    if generation == 0 { Bytes::new() } else { generation.to_string().into() }
}

/// A run's right to write to its destination.
pub(super) struct Claim {
    pub destination: Destination,
    owner: Owner,
    /// The catalog generation (P5) of each database when the run began.
    generations: Vec<i64>,
    _lock: Option<Box<dyn LockGuard>>,
}

impl Claim {
    /// Creates and locks the destination. It must be empty, or belong to this history of this store. The caller must
    /// [renew](Self::renew) the claim before it adds a file.
    pub async fn take(run: &BackupRun, sources: &[Source]) -> BackupResult<Self> {
        let plain = Destination::unencrypted(Arc::clone(&run.medium));
        let has_owner = async || BackupResult::Ok(plain.names("").await?.iter().any(|name| name == OWNER));
        if !has_owner().await? {
            check_new(&plain, run.options.start).await?;
            plain.create_directory("").await?;
            plain.sync("..").await?;
        }
        let lock = plain.medium.lock().await.map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => plain.refused("is in use by another process"),
            _ => at(&plain.locate(""))(error),
        })?;
        let keys = sources[0].store.sealing_ring().await?;
        let random = &*run.environment.random;
        let destination = Destination::open_to_write(Arc::clone(&run.medium), &keys, random).await?;
        let mut generations = Vec::new();
        for Source { store, .. } in sources {
            generations.push(store.storage().query(|catalog| catalog.generations()).await?.now);
        }
        let mut last_run = 0;
        if has_owner().await? {
            let owner = destination.owner().await?;
            last_run = owner.run;
            if owner.store != run.store_id {
                return Err(plain.refused(&format!("holds a backup of another store, {}. Name a new destination", owner.store)));
            }
            for Source { store, .. } in sources.iter().take(owner.additional_databases + 1) {
                check_history(&plain, store, owner.run, run.options.start).await?;
            }
        }
        let owner = Owner { format: FORMAT, store: run.store_id, run: last_run, additional_databases: sources.len() - 1 };
        Ok(Self { destination, owner, generations, _lock: lock })
    }

    /// Lets the current master key open the destination, so that the store can delete the retired one.
    pub async fn add_current_key(&self, run: &BackupRun, first: &Store) -> BackupResult<()> {
        self.destination.add_current_key(&*first.sealing_ring().await?, &*run.environment.random).await
    }

    /// Saves a new note in each catalog, and then its number at the destination. A catalog that has the note descends from every
    /// snapshot that the run has taken so far.
    pub async fn renew(&mut self, run: &BackupRun, sources: &[Source]) -> BackupResult<()> {
        let number = run.environment.random.next_u64();
        for (Source { store, .. }, &began_in) in sources.iter().zip(&self.generations) {
            let text = generation_text(began_in);
            store.storage().change(|catalog| run_note(number).save(catalog, 0, &text)).await?;
            if store.storage().query(|catalog| catalog.generations()).await?.now != began_in {
                return Err(BackupError::Refused(
                    "the catalog may have lost commits during the run; see `cairn admin catalog status`".to_owned(),
                ));
            }
        }
        self.destination.write_document(OWNER, &Owner { run: number, ..self.owner }).await?;
        self.owner.run = number;
        Ok(())
    }

    /// Fails if a later run has claimed the destination, for example while this gateway was paused.
    pub async fn check(&self) -> BackupResult<()> {
        if self.destination.owner().await?.run == self.owner.run {
            Ok(())
        } else {
            Err(self.destination.refused("is now being written by another run"))
        }
    }
}

/// Fails unless a run may start a backup at this destination, which has none.
async fn check_new(destination: &Destination, start: Start) -> BackupResult<()> {
    let is_harmless = |name: &String| {
        [LOCK, &format!("{OWNER}.{UNFINISHED}")].contains(&name.as_str())
            || is_system_entry(name)
            || (destination.medium.is_remote() && [KEY_PREFIX, PROBE_PREFIX].iter().any(|prefix| name.starts_with(prefix)))
    };
    let reason = match start {
        Start::TakeOver => "holds no backup to take over. Check the name, or omit --take-over to start a new backup",
        Start::Continue => {
            "no longer holds the store's backup. Check that every gateway has mounted it, or start a new backup with `cairn \
             backup create DESTINATION`"
        }
        Start::Create if destination.names("").await?.iter().all(is_harmless) => return Ok(()),
        Start::Create => "is not empty and is not a backup directory. Name a new directory",
    };
    Err(destination.refused(reason))
}

/// Fails unless this history of the database has written the destination, or may take it over.
async fn check_history(destination: &Destination, store: &Store, last_run: u64, start: Start) -> BackupResult<()> {
    let Some(written_in) = store.storage().query(|catalog| run_note(last_run).load(catalog)).await?.1 else {
        return Err(destination.refused(
            "holds a backup of another history of this store: the store was copied or rolled back, or a copy has taken the \
             backup over. Name a new directory",
        ));
    };
    let generations = store.storage().query(|catalog| catalog.generations()).await?;
    let may_take_over = start == Start::TakeOver && !generations.has_unreviewed_loss();
    if written_in != generation_text(generations.now) && !may_take_over {
        return Err(destination.refused(
            "holds a backup from before this store was copied, moved or reviewed, so it may be the original's backup. Name a new \
             directory. If this store replaces the original, confirm it (see `cairn admin catalog status`), and then add \
             --take-over",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_note_of_a_run_is_stable() {
        cairn_testkit::notes::assert_stable(|| run_note(0xab), "backup-00000000000000ab", "").await;
    }
}
