//! Decides whether a source can be turned off, and records what an administrator has accepted (I6).

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use cairn_admin_api as api;
use cairn_catalog::ListImportedKeys;
use cairn_catalog::notes::{IMPORT, LEFT_OUT_BUCKETS, Note};
use cairn_s3_wire::text::date;
use cairn_store::Store;
use cairn_store::api::{StoreError, StoreSettings as _};
use cairn_store::directory::tenant_by_id;
use cairn_types::records::{ImportPass, ImportPhase, ImportProgress, PausedJobRecord};
use cairn_types::sentences::is_accepted;
use cairn_types::{BucketId, TenantId};
use serde::{Deserialize, Serialize};

use super::check::has_finding;
use super::configuration::default_retention_days;
use super::control::no_import;
use super::losses::{Loss, LossCheck, SearchResult};
use super::removed::kept_copies;
use super::{Import, Imports, suggested_policy};
use crate::{RemoteError, RemoteResult};

/// What is known of an import besides its progress. If this note is missing, the import needs another pass.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportNote {
    /// When the running pass started, in Unix milliseconds.
    pub pass_started: Option<u64>,
    /// When the last finished pass started.
    pub copied_at: Option<u64>,
    /// The number of the request that the last checked pass has served. Release 0.3.0 did not check its passes.
    pub checked_request: Option<u64>,
    /// The number of objects that the source itself has counted since the switch.
    pub source_count: Option<u64>,
    /// The count that an administrator has accepted.
    pub accepted_count: Option<u64>,
    /// How many keys administrators have accepted.
    pub accepted_keys: u64,
    /// The keys that changed on the source while the running pass copied them (I10).
    pub changing: BTreeSet<String>,
    /// The same for the last finished pass.
    pub changed_in_last_pass: BTreeSet<String>,
    /// The most removed versions that were kept, less the expired ones (I9). An administrator can have deleted them since.
    pub removed_versions: u64,
    /// The same for delete markers.
    pub removed_markers: u64,
    /// The most versions that the import has had from the source since its start or its last confirmation (I7).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub baseline: Option<u64>,
    /// The ID of the second bucket, from the completion of the import until its last copy has expired (I9).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiring_bucket: Option<u64>,
    /// Whether the baseline is from a confirmation, which counts only a part of a large source (I7).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_count: bool,
    /// The job's last search for unreadable versions in the whole bucket (I6).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss_search: Option<SearchResult>,
}

const NOTE: Note<ImportNote> = IMPORT.json();
/// The source buckets that an administrator has accepted as not imported. Each name maps to the bucket's creation date, so that
/// the acceptance does not cover a later bucket of the same name.
const LEFT_OUT: Note<BTreeMap<String, String>> = LEFT_OUT_BUCKETS.json();

fn unavailable(error: impl std::fmt::Display) -> StoreError {
    StoreError::Unavailable(error.to_string())
}

pub async fn load_note(store: &Store, id: BucketId) -> RemoteResult<ImportNote> {
    let (_, note) = NOTE.of(id.0).load(store.note_access()).await.map_err(unavailable)?;
    Ok(note.unwrap_or_default())
}

pub async fn change_note(store: &Store, id: BucketId, change: impl Fn(&mut ImportNote) + Send + Sync) -> RemoteResult<()> {
    let changed = |old: Option<ImportNote>| {
        let mut note = old.unwrap_or_default();
        change(&mut note);
        Some(note)
    };
    NOTE.of(id.0).update(store.note_access(), changed).await.map_err(unavailable)?;
    Ok(())
}

impl ImportNote {
    pub fn begin_pass(&mut self, now: u64) {
        self.pass_started = Some(now);
        self.changing.clear();
    }

    pub fn add_changing(&mut self, keys: &BTreeSet<String>) {
        self.changing = self.changing.union(keys).take(api::Import::CHANGING_KEYS_MAX).cloned().collect();
    }

    pub fn end_pass(&mut self, request: u64, source_count: Option<u64>, kept: &api::RemovedCopies) {
        self.copied_at = self.pass_started;
        self.checked_request = Some(request);
        self.source_count = source_count.or(self.source_count);
        self.changed_in_last_pass.clone_from(&self.changing);
        self.removed_versions = self.removed_versions.max(kept.versions);
        self.removed_markers = self.removed_markers.max(kept.delete_markers);
    }

    /// What the import has removed, of which it still has `kept`.
    fn removed(&self, kept: api::RemovedCopies) -> Option<api::RemovedCopies> {
        let versions = kept.versions.max(self.removed_versions);
        let delete_markers = kept.delete_markers.max(self.removed_markers);
        (versions + delete_markers > 0).then_some(api::RemovedCopies { versions, delete_markers, bucket: kept.bucket })
    }

    /// Why a pass without findings still does not prove that the copy is complete.
    fn problem(&self, pass: &ImportPass) -> Option<String> {
        if self.checked_request != Some(pass.request) {
            return Some("The last pass was not checked with a second listing; run `cairn admin import wait REMOTE`".to_owned());
        }
        // `None` is less than any count, so this also returns if the source reports no count.
        if self.source_count <= self.accepted_count {
            return None;
        }
        let counted = self.source_count?;
        let listed = pass.counts.versions;
        (counted > listed).then(|| {
            format!(
                "The source counts {counted} objects, but lists only {listed}. Its count can lag behind deletions. If nothing is \
                 missing, run `cairn admin import accept REMOTE/BUCKET`"
            )
        })
    }
}

impl Imports {
    pub(super) async fn note(&self, id: BucketId) -> RemoteResult<ImportNote> {
        load_note(self.store(id.database())?, id).await
    }

    pub(super) async fn change_note(&self, id: BucketId, change: impl Fn(&mut ImportNote) + Send + Sync) -> RemoteResult<()> {
        change_note(self.store(id.database())?, id, change).await
    }

    /// The buckets that a remote has now, and those of them that no import covers.
    pub async fn remote_buckets(&self, remote: &str) -> RemoteResult<api::RemoteBuckets> {
        let buckets = self.listed_buckets(remote).await?;
        let (_, accepted) = LEFT_OUT.of(remote).load(self.store(0)?.note_access()).await.map_err(unavailable)?;
        let accepted = accepted.unwrap_or_default();
        let mut imported = HashSet::new();
        for (id, _) in self.all().await? {
            let is_ended = |phase| matches!(phase, ImportPhase::Closed | ImportPhase::Cancelled);
            let found = self.stored(id).await?.filter(|(_, record)| record.remote == remote && !is_ended(record.phase));
            imported.extend(found.map(|(_, record)| record.source_bucket));
        }
        let others = buckets.keys().filter(|name| !imported.contains(*name)).cloned();
        let (accepted, left_out) = others.partition(|name| accepted.get(name) == buckets.get(name));
        Ok(api::RemoteBuckets { buckets: buckets.into_keys().collect(), left_out, accepted })
    }

    async fn listed_buckets(&self, remote: &str) -> RemoteResult<BTreeMap<String, String>> {
        let denied = || RemoteError::Invalid(format!("the remote's key may not list its buckets; name one as {remote}/BUCKET"));
        let buckets = self.remotes.s3_client(remote).await?.bucket_list(Duration::ZERO).await?.ok_or_else(denied)?;
        Ok(BTreeMap::clone(&buckets))
    }

    /// Records that a bucket of a remote need not be imported.
    pub async fn accept_left_out(&self, remote: &str, bucket: &str) -> RemoteResult<api::RemoteBuckets> {
        let missing = || RemoteError::NotFound(format!("the source has no bucket {bucket:?}"));
        let created = self.listed_buckets(remote).await?.remove(bucket).ok_or_else(missing)?;
        let add = |accepted: Option<BTreeMap<String, String>>| {
            let mut accepted = accepted.unwrap_or_default();
            accepted.insert(bucket.to_owned(), created.clone());
            Some(accepted)
        };
        LEFT_OUT.of(remote).update(self.store(0)?.note_access(), add).await.map_err(unavailable)?;
        self.remote_buckets(remote).await
    }

    /// Accepts an import's finding about a key. Without a key, accepts the finding about the source's count.
    pub async fn accept(&self, id: BucketId, key: Option<&str>) -> RemoteResult<api::Import> {
        let import = self.running(id).await?;
        if import.record.phase == ImportPhase::Copying {
            return Err(RemoteError::Conflict(
                "findings can be accepted only after `cairn admin import switch REMOTE`".to_owned(),
            ));
        }
        let Some(key) = key else { return self.accept_count(id, &import).await };
        let unknown = || RemoteError::NotFound(format!("the import reports no problem with the key {key:?}"));
        let mut known = import.known(key.parse().map_err(|_| unknown())?).await?;
        let record = known.record.as_ref().filter(|record| has_finding(record)).ok_or_else(unknown)?;
        let is_new = !is_accepted(record);
        let import = Import { accepted_failure: Some(record.failure.clone().unwrap_or_default()), ..import };
        import.check_identity(Duration::ZERO).await?;
        Box::pin(import.accept(&mut known)).await?;
        self.change_note(id, |note| note.accepted_keys += u64::from(is_new)).await?;
        self.wake(id).await
    }

    /// Accepts that the source counts more objects than it lists.
    async fn accept_count(&self, id: BucketId, import: &Import) -> RemoteResult<api::Import> {
        let last_pass = import.store.import_progress(id).await?.finished;
        let note = self.note(id).await?;
        let is_in_doubt = last_pass.is_some_and(|pass| note.problem(&pass).is_some());
        if !is_in_doubt || self.status(id).await?.problem.is_none() {
            let advice = "name a reported key with --key, or all of them with --all-keys";
            return Err(RemoteError::Invalid(format!("the bucket is imported, and its count is not in doubt; {advice}")));
        }
        self.change_note(id, |note| note.accepted_count = note.source_count).await?;
        self.status(id).await
    }

    /// Lists the keys that an import reports.
    pub async fn reported_keys(
        &self,
        id: BucketId,
        after: Option<String>,
        limit: u32,
    ) -> RemoteResult<api::List<api::ImportedKey>> {
        let request = ListImportedKeys { bucket: id, only_reported: true, after, limit };
        let page = self.store(id.database())?.list_imported_keys(request).await?;
        let next = if page.is_truncated { page.entries.last().map(|(key, _)| key.as_str().to_owned()) } else { None };
        let items = page.entries.into_iter().map(|(key, record)| api::ImportedKey {
            key: key.as_str().to_owned(),
            accepted: is_accepted(&record) && !record.has_changed && record.failure.is_none(),
            failure: record.failure,
            unreadable: record.unreadable,
            changed: record.has_changed,
            unverified: record.is_unverified,
        });
        Ok(api::List::new(items.collect(), next))
    }

    /// The state of one import.
    pub async fn status(&self, id: BucketId) -> RemoteResult<api::Import> {
        let progress = self.store(id.database())?.import_progress(id).await;
        let progress = progress.map_err(|error| if error == StoreError::NoSuchBucket { no_import() } else { error.into() })?;
        self.view(id, progress, &LossCheck::new(&self.remotes)).await?.ok_or_else(no_import)
    }

    /// Lists the imports that have not been closed.
    pub async fn list(&self, after: Option<BucketId>, limit: u32) -> RemoteResult<api::List<api::Import>> {
        const VIEWS_AT_ONCE: usize = 16;
        let (all, unavailable) = self.known().await?;
        let mut rest = all.into_iter().filter(|(id, _)| after.is_none_or(|after| *id > after));
        let page: Vec<_> = rest.by_ref().take(limit as usize).collect();
        let has_more = rest.next().is_some();
        let next = if has_more { page.last().map(|(id, _)| id.0.to_string()) } else { None };
        let mut items = Vec::new();
        let losses = LossCheck::new(&self.remotes);
        for some in page.chunks(VIEWS_AT_ONCE) {
            let views =
                futures::future::try_join_all(some.iter().map(|(id, progress)| self.view(*id, progress.clone(), &losses)));
            items.extend(views.await?.into_iter().flatten().filter(|import| import.phase != api::ImportPhase::Closed));
        }
        Ok(api::List::new(items, next).without(unavailable))
    }

    /// `progress` is read before the phase, so that a pass from before the switch never counts as the final comparison.
    pub(super) async fn view(
        &self,
        id: BucketId,
        progress: ImportProgress,
        losses: &LossCheck<'_>,
    ) -> RemoteResult<Option<api::Import>> {
        let Some((bucket, record)) = self.stored(id).await? else { return Ok(None) };
        let usage = match self.store(id.database())?.usage(id).await {
            Err(StoreError::NoSuchBucket) => return Ok(None),
            usage => usage?,
        };
        let tenant = tenant_by_id(self.store(0)?, bucket.tenant).await.map_err(unavailable)?;
        let is_switched = record.switched.is_some();
        // After the switch, ignore a pass that ran before the switch.
        let finished = progress.finished.filter(|pass| (pass.phase != ImportPhase::Copying) == is_switched);
        let is_answered = finished.as_ref().is_some_and(|pass| answers_request(pass, progress.requested, record.phase));
        let is_clean =
            finished.as_ref().is_some_and(|pass| pass.counts.failed + pass.counts.unreadable + pass.counts.changed == 0);
        let note = self.note(id).await?;
        let is_compared = record.phase == ImportPhase::Complete && is_answered && is_clean;
        let problem = if is_compared { finished.as_ref().and_then(|pass| note.problem(pass)) } else { None };
        let loss = if is_compared && problem.is_none() { losses.of(id).await } else { None };
        let problem = problem.or(loss.as_ref().map(Loss::describe));
        let is_noted = finished.as_ref().is_some_and(|pass| note.checked_request == Some(pass.request));
        let removed = note.removed(kept_copies(&self.remotes, &bucket, &record).await?);
        let policy =
            "Release 0.3.0 imported the policy, which may allow more than on the source; run `cairn admin import check-policies`";
        let policy = suggested_policy(&bucket).map(|_| policy.to_owned());
        let is_paused = self.objects.setting::<PausedJobRecord>(super::job::NAME).await?.is_some();
        let (error, is_blocked) = if bucket.tenant == TenantId::TRASH {
            (Some("the bucket is in the trash".to_owned()), true)
        } else if is_paused && !is_answered {
            (Some("the job is paused; run `cairn admin job resume import`".to_owned()), false)
        } else {
            progress.error.map_or((None, false), |(error, is_blocked)| (Some(error), is_blocked))
        };
        Ok(Some(api::Import {
            id: id.0.to_string(),
            remote: record.remote,
            bucket: record.source_bucket,
            tenant: tenant.map_or_default(|tenant| tenant.name.to_string()),
            phase: phase_view(record.phase),
            bytes_per_second: record.bytes_per_second,
            source_versions: progress.survey.is_finished.then_some(progress.survey.versions),
            source_bytes: progress.survey.is_finished.then_some(progress.survey.bytes),
            versions: usage.objects + usage.noncurrent_versions + usage.delete_markers,
            bytes: usage.total_bytes(),
            pass: progress.running.as_ref().map(counts),
            last_pass: finished.as_ref().map(counts),
            // While it is unknown whether the copy is readable, `import wait` must keep waiting.
            up_to_date: is_answered && loss != Some(Loss::Unknown),
            source_can_be_turned_off: is_compared && problem.is_none() && error.is_none(),
            problem,
            checked_at: if is_noted { note.copied_at.map(date::iso8601_string) } else { None },
            removed,
            changing_keys: if is_switched { Vec::new() } else { note.changed_in_last_pass.into_iter().collect() },
            default_retention_days: default_retention_days(bucket.lock),
            source_count: note.source_count,
            accepted_keys: note.accepted_keys,
            trashed: false,
            error,
            blocked: is_blocked,
            notes: record.notes.into_iter().chain(policy).collect(),
        }))
    }
}

/// Whether a finished pass is the answer to an administrator's last request.
fn answers_request(pass: &ImportPass, requested: u64, phase: ImportPhase) -> bool {
    // A switched import runs passes until it is complete, so only a failure answers a request earlier.
    pass.request == requested && (phase != ImportPhase::Switched || pass.counts.failed > 0)
}

fn phase_view(phase: ImportPhase) -> api::ImportPhase {
    match phase {
        ImportPhase::Copying => api::ImportPhase::Copying,
        ImportPhase::Switched => api::ImportPhase::Switched,
        ImportPhase::Complete => api::ImportPhase::Complete,
        ImportPhase::Closed => api::ImportPhase::Closed,
        ImportPhase::Cancelled => api::ImportPhase::Cancelled,
    }
}

fn counts(ImportPass { counts, .. }: &ImportPass) -> api::ImportPass {
    api::ImportPass {
        versions: counts.versions,
        bytes: counts.bytes,
        failed_keys: counts.failed,
        unreadable_keys: counts.unreadable,
        changed_keys: counts.changed,
        unverified_keys: counts.unverified,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Invariant 8: release 0.4.0 writes only the first six fields, and ignores the others.
    #[test]
    fn the_note_keeps_its_encoding() {
        let released =
            r#"{"pass_started":1,"copied_at":2,"checked_request":3,"source_count":4,"accepted_count":5,"accepted_keys":6"#;
        let mut note: ImportNote = serde_json::from_str(&format!("{released}}}")).unwrap();
        note.add_changing(&["a".to_owned()].into());
        note.removed_versions = 7;
        note.removed_markers = 8;
        let added = r#""changing":["a"],"changed_in_last_pass":[],"removed_versions":7,"removed_markers":8"#;
        assert_eq!(serde_json::to_string(&note).unwrap(), format!("{released},{added}}}"));
        note.baseline = Some(9);
        note.expiring_bucket = Some(10);
        assert_eq!(serde_json::to_string(&note).unwrap(), format!(r#"{released},{added},"baseline":9,"expiring_bucket":10}}"#));
    }
}
