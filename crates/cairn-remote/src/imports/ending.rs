//! Ends an import early, without destroying a copy that may be the only one.

use std::time::Duration;

use cairn_admin_api as api;
use cairn_s3_wire::text::date;
use cairn_store::administration::AdministrationError;
use cairn_store::api::Author;
use cairn_store::directory::trash_cancelled_import;
use cairn_types::BucketId;
use cairn_types::records::ImportPhase;
use cairn_types::sentences::is_emptied;

use super::Imports;
use super::control::no_import;
use crate::{RemoteError, RemoteResult};

/// A source that does not respond for this long counts as lost.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the trash keeps a copy that may be the only one: 100 years.
const UNTIL_PURGED: Duration = Duration::from_hours(100 * 365 * 24);

impl Imports {
    /// Why the source cannot supply the bucket now, if it cannot.
    async fn source_fault(&self, id: BucketId) -> RemoteResult<Option<String>> {
        let import = self.running(id).await?;
        let progress = import.store.import_progress(id).await?;
        let probe = async {
            import.check_identity(Duration::ZERO).await?;
            import.source.is_empty().await
        };
        Ok(match tokio::time::timeout(PROBE_TIMEOUT, Box::pin(probe)).await {
            Ok(Ok(is_empty)) if is_emptied(&progress) || (is_empty && progress.survey.versions > 0) => {
                Some("it is much emptier than it was".to_owned())
            }
            Ok(Ok(_)) => None,
            Ok(Err(RemoteError::Conflict(_))) => Some("the remote leads to another server or bucket".to_owned()),
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some(format!("it did not respond within {} s", PROBE_TIMEOUT.as_secs())),
        })
    }

    /// Like [`Self::switch`]. If the source is lost, it hands over the copy as it is, with notes on what the copy lacks.
    pub async fn force_switch(&self, author: &Author, id: BucketId) -> RemoteResult<api::Import> {
        let (bucket, record) = self.stored(id).await?.ok_or_else(no_import)?;
        let needs_source = matches!(record.phase, ImportPhase::Copying | ImportPhase::Switched);
        let fault = if needs_source { self.source_fault(id).await? } else { None };
        let Some(fault) = fault else { return self.switch(author, id).await };
        let status = self.status(id).await?;
        let mut notes = vec![format!("The source is lost: {fault}")];
        notes.push(match self.note(id).await?.copied_at {
            Some(time) => {
                let age = self.remotes.environment.clock.wall_time().0.saturating_sub(time) / 60_000;
                let time = date::iso8601_string(time);
                format!("The copy may lack every change since {time}, which was {} h {} min ago", age / 60, age % 60)
            }
            None if status.last_pass.is_some() => "The age of the copy is unknown".to_owned(),
            None => "No pass has finished, so objects are missing, and an older version of a key may be current".to_owned(),
        });
        let counted = status.source_versions.map_or("an unknown number".to_owned(), |versions| versions.to_string());
        notes.push(format!("The copy has {} versions, and the source had {counted} when it was last counted", status.versions));
        notes.push("Later changes of tags and ACLs are missing too".to_owned());
        if bucket.lock.is_some() {
            notes.push("Versions that were copied before the switch have no retention and no legal hold".to_owned());
        }
        self.advance(author, id, record.phase, ImportPhase::Closed).await?;
        self.objects.wait_for_cache_expiry().await;
        Ok(api::Import { phase: api::ImportPhase::Closed, notes, error: None, blocked: false, ..status })
    }

    /// Ends an import. Before the switch, this moves the bucket to the trash, or deletes it with `purge`. After the switch,
    /// `force` abandons the keys that are not settled. The second bucket, which holds the removed copies, always stays (I9).
    pub async fn cancel(
        &self,
        author: &Author,
        id: BucketId,
        api::CancelImport { force, purge }: api::CancelImport,
    ) -> RemoteResult<api::Import> {
        let (bucket, record) = self.stored(id).await?.ok_or_else(no_import)?;
        let mut status = self.status(id).await?;
        let trashed = record.phase == ImportPhase::Copying && !purge;
        // The job deletes the bucket of an import whose stored phase is `Cancelled`. An import whose bucket goes to the trash is
        // therefore stored as `Closed`.
        let (stored_phase, shown_phase) = match record.phase {
            ImportPhase::Copying if trashed => {
                self.trash(author, id, &mut status, force).await?;
                (ImportPhase::Closed, api::ImportPhase::Cancelled)
            }
            ImportPhase::Copying | ImportPhase::Cancelled => (ImportPhase::Cancelled, api::ImportPhase::Cancelled),
            _ if purge => {
                let advice = format!(
                    "cancel without --purge, and use `cairn admin bucket delete {} --tenant {}`",
                    bucket.name, status.tenant
                );
                return Err(RemoteError::Conflict(format!("clients use the bucket {}; {advice}", bucket.name)));
            }
            ImportPhase::Switched if !force => {
                return Err(RemoteError::Conflict(format!(
                    "clients use the bucket {}, and it still reads from the source. With --force it keeps only what has been \
                     copied, which may be outdated and lacks locks",
                    bucket.name
                )));
            }
            _ => (ImportPhase::Closed, api::ImportPhase::Closed),
        };
        self.advance(author, id, record.phase, stored_phase).await?;
        if trashed {
            self.objects.wait_for_cache_expiry().await;
        }
        Ok(api::Import { phase: shown_phase, trashed, ..status })
    }

    /// Why the copy may be the only one. `None` only if a check of the source has passed (I7).
    async fn doubt(&self, id: BucketId) -> RemoteResult<Option<String>> {
        const SUSPECTED: &str = "the source is much emptier than it was, or is another server";
        if is_emptied(&self.store(id.database())?.import_progress(id).await?) {
            return Ok(Some(SUSPECTED.to_owned()));
        }
        let check = async { self.running(id).await?.check_before_stop().await };
        Ok(match tokio::time::timeout(PROBE_TIMEOUT, Box::pin(check)).await {
            Ok(Ok(())) => None,
            Ok(Err(RemoteError::Conflict(_) | RemoteError::Emptied(_))) => Some(SUSPECTED.to_owned()),
            Ok(Err(error)) => Some(format!("Cairn cannot check the source ({error})")),
            Err(_) => Some(format!("Cairn cannot check the source within {} s", PROBE_TIMEOUT.as_secs())),
        })
    }

    /// Moves the copy to the trash, where it does not expire if it may be the only one. The notes of `status` then say so.
    async fn trash(&self, author: &Author, id: BucketId, status: &mut api::Import, force: bool) -> RemoteResult<()> {
        let api::Import { versions, notes, .. } = status;
        let doubt = if force || *versions == 0 { None } else { self.doubt(id).await? };
        match trash_cancelled_import(&self.remotes.databases, author, id, doubt.as_ref().map(|_| UNTIL_PURGED)).await {
            Ok(_) => {
                let kept =
                    |doubt| format!("The copy may be the only one, because {doubt}. It stays in the trash until you purge it");
                *notes = doubt.map(kept).into_iter().collect();
                Ok(())
            }
            Err(AdministrationError::Store(error)) => Err(error.into()),
            Err(error) => Err(RemoteError::Conflict(error.to_string())),
        }
    }
}
