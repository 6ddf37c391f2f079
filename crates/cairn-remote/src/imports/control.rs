//! What an administrator does with an import: start, switch, cancel and inspect it.

use std::sync::Arc;

use cairn_admin_api as api;
use cairn_catalog::ListImportedKeys;
use cairn_catalog::state::derived_sequence;
use cairn_store::api::{
    Bucket, BucketConfigChange, BucketSetting, CreateBucket, ObjectOwnership, StoreError, StoreSettings as _, Tags, Versioning,
};
use cairn_store::encryption::DefaultEncryption;
use cairn_types::records::{ImportPass, ImportPhase, ImportProgress, ImportRecord, PausedJobRecord};
use cairn_types::{AccountId, BucketId, BucketName, ObjectKey, TenantId, WallTime};

use super::Imports;
use super::configuration::Configuration;
use super::source::{Entry, SourceBucket, SourceVersion};
use crate::{RemoteError, RemoteResult};

const PAGE: u32 = 1000;
/// The most notes that an import keeps.
const NOTES_MAX: usize = 200;

/// A source bucket, and where it goes. It keeps its name, which its policy contains.
#[derive(Debug, Clone)]
pub struct Destination {
    /// The remote's name.
    pub remote: String,
    /// The bucket's name on both sides.
    pub name: BucketName,
    /// The tenant that gets the bucket.
    pub tenant: TenantId,
    /// The account that owns it.
    pub owner: AccountId,
}

/// See [`api::NewImport`].
#[derive(Debug, Clone, Copy)]
pub struct StartOptions {
    /// The bandwidth limit. `None` keeps the current one, and 0 removes it.
    pub bytes_per_second: Option<u64>,
    /// Whether to accept data that does not match its ETag.
    pub ignores_etags: bool,
}

fn no_import() -> RemoteError {
    RemoteError::NotFound("there is no such import; see `cairn admin import status`".to_owned())
}

impl Imports {
    /// Every import that has records, in the order of the buckets' ids.
    pub(crate) async fn all(&self) -> RemoteResult<Vec<(BucketId, ImportProgress)>> {
        let mut all = Vec::new();
        for store in self.remotes.databases.all() {
            let mut after = None;
            loop {
                let page = store.imports(after, PAGE).await?;
                after = page.entries.last().map(|(id, _)| *id);
                all.extend(page.entries);
                if !page.is_truncated {
                    break;
                }
            }
        }
        Ok(all)
    }

    /// The import that has created a destination's bucket. It fails if the bucket exists for another reason.
    pub(crate) async fn existing(&self, to: &Destination) -> RemoteResult<Option<BucketId>> {
        let found = self.store(0)?.find_bucket(to.tenant, &to.name).await;
        let Some(entry) = found.map_err(|error| StoreError::Unavailable(error.to_string()))? else { return Ok(None) };
        let problem = match self.stored(entry.id).await?.map(|(_, record)| record) {
            Some(record) if record.phase == ImportPhase::Cancelled => "is still being deleted; try again soon",
            Some(record) if record.remote == to.remote && record.phase != ImportPhase::Closed => return Ok(Some(entry.id)),
            _ => "exists here, and an import creates its own; delete it, or choose another --tenant",
        };
        Err(RemoteError::Conflict(format!("the bucket {} {problem}", to.name)))
    }

    pub(crate) async fn read_configuration(&self, to: &Destination) -> RemoteResult<(SourceBucket, Configuration)> {
        let source = SourceBucket::connect(&self.remotes, &to.remote, to.name.as_str()).await?;
        let block = self.objects.inherited_block(to.tenant).await?;
        let mut configuration = Box::pin(source.configuration(to.name.as_str(), to.owner, block)).await?;
        if let Some(DefaultEncryption::Kms(key)) = &configuration.default_encryption {
            let key = key.as_ref().map(|key| format!(" It needs the KMS key {key}: see `cairn admin kms`")).unwrap_or_default();
            configuration.notes.push(format!("The bucket uses SSE-KMS, so its objects get new ETags.{key}"));
        }
        configuration.notes.truncate(NOTES_MAX);
        Ok((source, configuration))
    }

    /// Starts an import, or changes the options of a running one and requests another pass.
    pub async fn start_import(&self, to: &Destination, options: StartOptions) -> RemoteResult<api::Import> {
        let id = match self.existing(to).await? {
            Some(id) => id,
            None => self.create(to).await?,
        };
        let phase = self.stored(id).await?.ok_or_else(no_import)?.1.phase;
        self.change_record(id, phase, |record| {
            record.bytes_per_second = options.bytes_per_second.or(record.bytes_per_second).filter(|rate| *rate > 0);
            record.ignores_etags |= options.ignores_etags;
        })
        .await?;
        self.request_pass(id).await
    }

    async fn create(&self, to: &Destination) -> RemoteResult<BucketId> {
        let (source, configuration) = self.read_configuration(to).await?;
        let sample: Vec<_> = source.page("", None, None, PAGE).await?.entries.into_iter().filter_map(Entry::into_key).collect();
        let record = ImportRecord {
            remote: to.remote.clone(),
            source_bucket: to.name.to_string(),
            phase: ImportPhase::Copying,
            switched: None,
            bytes_per_second: None,
            ignores_etags: false,
            reads_acls: false,
            hides_etags: matches!(configuration.default_encryption, Some(DefaultEncryption::Kms(_))),
            documents: Vec::new(),
            notes: Vec::new(),
        };
        let request = CreateBucket {
            tenant: to.tenant,
            name: to.name.clone(),
            owner: to.owner,
            tags: Tags::default(),
            config: vec![BucketConfigChange::put(&record)],
            object_ownership: ObjectOwnership::default(),
            lock: None,
        };
        loop {
            let id = self.objects.create_bucket(request.clone()).await?.id;
            let collides = |(key, versions): &(ObjectKey, Vec<SourceVersion>)| {
                versions.iter().any(|version| derived_sequence(id, key.as_bytes(), version.id).is_some())
            };
            // Another Cairn whose bucket has the same id derives the same version ids. The next bucket gets another id.
            if !sample.iter().any(collides) {
                return Ok(id);
            }
            self.objects.delete_bucket(id).await?;
            self.objects.wait_for_cache_expiry().await;
        }
    }

    /// Applies what has changed in the source's configuration, and keeps an administrator's changes to the rest. Returns the
    /// source's time.
    async fn refresh(&self, bucket: &Bucket, record: &ImportRecord) -> RemoteResult<Option<WallTime>> {
        let name = record.source_bucket.parse().unwrap_or_else(|_| bucket.name.clone());
        let to = Destination { remote: record.remote.clone(), name, tenant: bucket.tenant, owner: bucket.owner };
        let (_, source) = self.read_configuration(&to).await?;
        if source.versioning != Versioning::Unversioned && source.versioning != bucket.versioning {
            self.objects.set_versioning(bucket.id, source.versioning).await?;
        }
        if let Some(lock) = source.lock.filter(|lock| Some(*lock) != bucket.lock) {
            self.objects.configure_bucket(bucket.id, BucketSetting::ObjectLock(lock)).await?;
        }
        let documents: Vec<_> = source.settings.iter().map(|setting| (setting.name.to_owned(), setting.digest)).collect();
        for (setting, document) in source.settings.into_iter().zip(&documents) {
            let is_absent = matches!(&setting.change, BucketSetting::Config(change) if change.value.is_none());
            if !(record.documents.contains(document) || (is_absent && record.documents.is_empty())) {
                self.objects.configure_bucket(bucket.id, setting.change).await?;
            }
        }
        self.change_record(bucket.id, ImportPhase::Copying, |record| {
            (record.documents, record.notes, record.reads_acls) = (documents.clone(), source.notes.clone(), source.reads_acls);
        })
        .await?;
        Ok(source.now)
    }

    /// Requests a pass that starts after this call. After the switch, it is a comparison with the source.
    pub async fn request_pass(&self, id: BucketId) -> RemoteResult<api::Import> {
        let (bucket, record) = self.stored(id).await?.ok_or_else(no_import)?;
        if record.phase == ImportPhase::Copying {
            self.refresh(&bucket, &record).await?;
        }
        self.wake(id).await
    }

    async fn wake(&self, id: BucketId) -> RemoteResult<api::Import> {
        let request = |progress: &mut ImportProgress| (progress.requested, progress.error) = (progress.requested + 1, None);
        let progress = self.store(id.database())?.change_import(id, request).await?;
        self.work.notify_one();
        self.view(id, progress).await?.ok_or_else(no_import)
    }

    /// Hands the bucket to its clients. Nothing may write to the source any more.
    pub async fn switch(&self, id: BucketId) -> RemoteResult<api::Import> {
        let (bucket, record) = self.stored(id).await?.ok_or_else(no_import)?;
        match record.phase {
            ImportPhase::Copying => {
                let now = self
                    .refresh(&bucket, &record)
                    .await?
                    .unwrap_or(WallTime(self.remotes.environment.clock.wall().as_millis() as u64));
                // Every gateway must have the final configuration before it admits a client (R3).
                if self.stored(id).await?.is_none_or(|(refreshed, _)| refreshed != bucket) {
                    self.objects.wait_for_cache_expiry().await;
                }
                let switch = |record: &mut ImportRecord| (record.phase, record.switched) = (ImportPhase::Switched, Some(now));
                self.change_record(id, ImportPhase::Copying, switch).await?;
                self.wake(id).await
            }
            ImportPhase::Switched | ImportPhase::Complete => self.status(id).await,
            ImportPhase::Closed | ImportPhase::Cancelled => Err(no_import()),
        }
    }

    /// Ends an import. Before the switch that deletes the bucket. After it, `force` gives up the keys that are not settled.
    pub async fn cancel(&self, id: BucketId, force: bool) -> RemoteResult<api::Import> {
        let (bucket, record) = self.stored(id).await?.ok_or_else(no_import)?;
        let (to, shown) = match record.phase {
            ImportPhase::Copying | ImportPhase::Cancelled => (ImportPhase::Cancelled, api::ImportPhase::Cancelled),
            ImportPhase::Switched if !force => {
                return Err(RemoteError::Conflict(format!(
                    "clients use the bucket {}, and it still reads from the source. With --force it keeps only what has been \
                     copied, which may be outdated and lacks locks",
                    bucket.name
                )));
            }
            _ => (ImportPhase::Closed, api::ImportPhase::Closed),
        };
        let status = self.status(id).await?;
        self.advance(id, record.phase, to).await?;
        Ok(api::Import { phase: shown, ..status })
    }

    pub(crate) async fn advance(&self, id: BucketId, from: ImportPhase, to: ImportPhase) -> RemoteResult<()> {
        self.change_record(id, from, |record| record.phase = to).await?;
        // The request ends the job's backoff. The job may already have deleted the progress.
        let _ = self.wake(id).await;
        Ok(())
    }

    /// Changes an import's record while it is in this phase.
    pub(crate) async fn change_record(
        &self,
        id: BucketId,
        phase: ImportPhase,
        change: impl Fn(&mut ImportRecord),
    ) -> RemoteResult<()> {
        loop {
            let (bucket, before) = self.stored(id).await?.ok_or_else(no_import)?;
            if before.phase != phase {
                return Err(RemoteError::Conflict("the import's phase has just changed; run the command again".to_owned()));
            }
            let mut record = before.clone();
            change(&mut record);
            if record == before {
                return Ok(());
            }
            match self.objects.change_bucket_config(id, BucketConfigChange::put(&record).if_unchanged(&bucket.config)).await {
                Err(StoreError::PreconditionFailed) => {}
                changed => return Ok(changed?),
            }
        }
    }

    /// The state of one import.
    pub async fn status(&self, id: BucketId) -> RemoteResult<api::Import> {
        let progress = self.store(id.database())?.import_progress(id).await;
        let progress = progress.map_err(|error| if error == StoreError::NoSuchBucket { no_import() } else { error.into() })?;
        self.view(id, progress).await?.ok_or_else(no_import)
    }

    /// Lists the imports that have not been closed.
    pub async fn list(&self, after: Option<BucketId>, limit: u32) -> RemoteResult<api::List<api::Import>> {
        let mut rest = self.all().await?.into_iter().filter(|(id, _)| after.is_none_or(|after| *id > after));
        let page: Vec<_> = rest.by_ref().take(limit as usize).collect();
        let next = rest.next().and(page.last()).map(|(id, _)| id.0.to_string());
        let mut items = Vec::new();
        for (id, progress) in page {
            items.extend(self.view(id, progress).await?.filter(|import| import.phase != api::ImportPhase::Closed));
        }
        Ok(api::List { items, next })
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
        let next = page.entries.last().filter(|_| page.is_truncated).map(|(key, _)| key.as_str().to_owned());
        let items = page.entries.into_iter().map(|(key, record)| api::ImportedKey {
            key: key.as_str().to_owned(),
            failure: record.failure,
            unreadable: record.unreadable,
            changed: record.has_changed,
            unverified: record.is_unverified,
        });
        Ok(api::List { items: items.collect(), next })
    }

    /// `progress` is read before the phase, so that a pass from before the switch never counts as the final comparison.
    async fn view(&self, id: BucketId, progress: ImportProgress) -> RemoteResult<Option<api::Import>> {
        let Some((bucket, record)): Option<(Arc<Bucket>, _)> = self.stored(id).await? else { return Ok(None) };
        let usage = match self.store(id.database())?.usage(id).await {
            Err(StoreError::NoSuchBucket) => return Ok(None),
            usage => usage?,
        };
        let tenant = self.store(0)?.tenant(bucket.tenant).await.map_err(|error| StoreError::Unavailable(error.to_string()))?;
        let is_switched = record.switched.is_some();
        let finished = progress.finished.filter(|pass| (pass.phase != ImportPhase::Copying) == is_switched);
        let is_answered = finished.as_ref().is_some_and(|pass| {
            pass.request == progress.requested && (record.phase != ImportPhase::Switched || pass.counts.failed > 0)
        });
        let is_clean =
            finished.as_ref().is_some_and(|pass| pass.counts.failed + pass.counts.unreadable + pass.counts.changed == 0);
        let in_trash = (bucket.tenant == TenantId::TRASH).then(|| ("the bucket is in the trash".to_owned(), true));
        let paused = self.objects.setting::<PausedJobRecord>(super::job::NAME).await?.filter(|_| !is_answered);
        let paused = paused.map(|_| ("the job is paused; run `cairn admin job resume import`".to_owned(), false));
        let (error, is_blocked) = in_trash.or(paused).or(progress.error).unzip();
        Ok(Some(api::Import {
            id: id.0.to_string(),
            remote: record.remote,
            bucket: record.source_bucket,
            tenant: tenant.map(|tenant| tenant.name.to_string()).unwrap_or_default(),
            phase: match record.phase {
                ImportPhase::Copying => api::ImportPhase::Copying,
                ImportPhase::Switched => api::ImportPhase::Switched,
                ImportPhase::Complete => api::ImportPhase::Complete,
                ImportPhase::Closed => api::ImportPhase::Closed,
                ImportPhase::Cancelled => api::ImportPhase::Cancelled,
            },
            bytes_per_second: record.bytes_per_second,
            source_versions: progress.survey.is_finished.then_some(progress.survey.versions),
            source_bytes: progress.survey.is_finished.then_some(progress.survey.bytes),
            versions: usage.objects + usage.noncurrent_versions + usage.delete_markers,
            bytes: usage.total_bytes(),
            pass: progress.running.as_ref().map(counts),
            last_pass: finished.as_ref().map(counts),
            up_to_date: is_answered,
            source_can_be_turned_off: record.phase == ImportPhase::Complete && is_answered && is_clean,
            error,
            blocked: is_blocked.unwrap_or_default(),
            notes: record.notes,
        }))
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
