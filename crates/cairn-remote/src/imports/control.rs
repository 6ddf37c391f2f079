//! What an administrator does with an import: start it, request passes and switch it.

use std::time::Duration;

use cairn_admin_api as api;
use cairn_catalog::state::derived_sequence;
use cairn_store::Store;
use cairn_store::api::{
    Author, Bucket, BucketConfigChange, BucketSetting, CreateBucket, ObjectOwnership, StoreError, StoreSettings as _, Tags,
    Versioning, update_bucket,
};
use cairn_store::directory::bucket_by_name;
use cairn_store::encryption::DefaultEncryption;
use cairn_types::records::{ImportPhase, ImportProgress, ImportRecord};
use cairn_types::sentences::is_emptied;
use cairn_types::{AccountId, BucketId, BucketName, ObjectKey, TenantId, WallTime};

use super::Imports;
use super::configuration::{Configuration, removed_lifecycle};
use super::guard::SOURCE;
use super::losses::LossCheck;
use super::policy::TRANSLATED;
use super::source::{Entry, SourceBucket, SourceVersion};
use crate::{RemoteError, RemoteResult};

const PAGE: u32 = 1000;
/// The most notes that an import keeps.
const NOTES_MAX: usize = 200;

/// A source bucket, and the tenant that receives it. The bucket keeps its name, because its policy contains that name.
#[derive(Debug, Clone)]
pub struct ImportTarget {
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

pub(super) fn no_import() -> RemoteError {
    RemoteError::NotFound("there is no such import; see `cairn admin import status`".to_owned())
}

fn advise_force(error: RemoteError) -> RemoteError {
    match error {
        RemoteError::Unavailable(why) => {
            RemoteError::Unavailable(format!("{why}. If the source is lost for good, --force hands over the copy as it is"))
        }
        error => error,
    }
}

async fn imports_of(store: &Store) -> RemoteResult<Vec<(BucketId, ImportProgress)>> {
    let mut all = Vec::new();
    let mut after = None;
    loop {
        let page = store.imports(after, PAGE).await?;
        after = page.entries.last().map(|(id, _)| *id);
        all.extend(page.entries);
        if !page.is_truncated {
            return Ok(all);
        }
    }
}

impl Imports {
    /// Every import that has records, in the order of the buckets' ids.
    pub(crate) async fn all(&self) -> RemoteResult<Vec<(BucketId, ImportProgress)>> {
        let (all, unavailable) = self.known().await?;
        crate::remotes::require(&unavailable).map(|()| all)
    }

    /// Like [`Self::all`], but only those of the available databases. It also returns the numbers of the other databases.
    pub(crate) async fn known(&self) -> RemoteResult<(Vec<(BucketId, ImportProgress)>, Vec<usize>)> {
        let mut all = Vec::new();
        let mut unavailable = Vec::new();
        for (database, store) in self.remotes.databases.all().iter().enumerate() {
            match self.remotes.read_available(database, Box::pin(imports_of(store))).await? {
                Some(imports) => all.extend(imports),
                None => unavailable.push(database),
            }
        }
        Ok((all, unavailable))
    }

    /// The ID of the target bucket, if an unfinished or complete import from the same remote has created it. Fails if the bucket
    /// exists for another reason.
    pub(crate) async fn existing(&self, to: &ImportTarget) -> RemoteResult<Option<BucketId>> {
        let found = bucket_by_name(self.store(0)?, to.tenant, &to.name).await;
        let Some(entry) = found.map_err(|error| StoreError::Unavailable(error.to_string()))? else { return Ok(None) };
        let problem = match self.stored(entry.id).await?.map(|(_, record)| record) {
            Some(record) if record.phase == ImportPhase::Cancelled => "is still being deleted; try again soon",
            Some(record) if record.remote == to.remote && record.phase != ImportPhase::Closed => return Ok(Some(entry.id)),
            Some(record) if record.remote == to.remote => {
                return Err(RemoteError::Conflict(format!(
                    "the bucket {0} holds the copy of an import that has ended. To keep it as it is, run `cairn admin import \
                     accept {1}/{0}`",
                    to.name, to.remote
                )));
            }
            _ => "exists here, and an import creates its own; delete it, or choose another --tenant",
        };
        Err(RemoteError::Conflict(format!("the bucket {} {problem}", to.name)))
    }

    pub(crate) async fn read_configuration(&self, to: &ImportTarget) -> RemoteResult<(SourceBucket, Configuration)> {
        let source = SourceBucket::connect(&self.remotes, &to.remote, to.name.as_str()).await?;
        let block = self.objects.inherited_block(to.tenant).await?;
        let mut configuration = Box::pin(source.configuration(to.name.as_str(), to.owner, block)).await?;
        if let Some(DefaultEncryption::Kms(key)) = &configuration.default_encryption {
            let key = key.as_ref().map_or_default(|key| format!(" It needs the KMS key {key}: see `cairn admin kms list`"));
            configuration.notes.push(format!("The bucket uses SSE-KMS, so its objects get new ETags.{key}"));
        }
        configuration.notes.truncate(NOTES_MAX);
        Ok((source, configuration))
    }

    /// Starts an import, or changes the options of a running one and requests another pass.
    pub async fn start_import(&self, author: &Author, to: &ImportTarget, options: StartOptions) -> RemoteResult<api::Import> {
        let id = match self.existing(to).await? {
            Some(id) => id,
            None => self.create(author, to).await?,
        };
        let phase = self.stored(id).await?.ok_or_else(no_import)?.1.phase;
        self.change_record(author, id, phase, |record| {
            record.bytes_per_second = options.bytes_per_second.or(record.bytes_per_second).filter(|rate| *rate > 0);
            record.ignores_etags |= options.ignores_etags;
        })
        .await?;
        self.request_pass(author, id).await
    }

    async fn create(&self, author: &Author, to: &ImportTarget) -> RemoteResult<BucketId> {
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
            documents: vec![(SOURCE.to_owned(), source.identity(Duration::ZERO).await?)],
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
            let id = self.objects.create_bucket(author, request.clone()).await?.id;
            let collides = |(key, versions): &(ObjectKey, Vec<SourceVersion>)| {
                versions.iter().any(|version| derived_sequence(id, key.as_bytes(), version.id).is_some())
            };
            // If the source is another Cairn whose bucket has the same ID, both stores derive the same version IDs. In that case,
            // delete the new bucket and create it again, which gives it another ID.
            if !sample.iter().any(collides) {
                return Ok(id);
            }
            self.objects.delete_bucket(author, id).await?;
            self.objects.wait_for_cache_expiry().await;
        }
    }

    /// Applies what has changed in the source's configuration, and keeps an administrator's changes to the rest. Returns the
    /// source's time.
    async fn refresh(&self, author: &Author, id: BucketId) -> RemoteResult<Option<WallTime>> {
        let import = self.running(id).await?;
        import.check_identity(Duration::ZERO).await?;
        let bucket: &Bucket = &import.bucket;
        let record = &import.record;
        let name = record.source_bucket.parse().unwrap_or_else(|_| bucket.name.clone());
        let to = ImportTarget { remote: record.remote.clone(), name, tenant: bucket.tenant, owner: bucket.owner };
        let (_, mut source) = self.read_configuration(&to).await?;
        if source.versioning != Versioning::Unversioned && source.versioning != bucket.versioning {
            self.objects.set_versioning(author, bucket.id, source.versioning).await?;
        }
        source.notes.extend(removed_lifecycle(bucket, record, &source.settings));
        let documents: Vec<_> = source.settings.iter().map(|setting| (setting.name.to_owned(), setting.digest)).collect();
        // The record says which settings have been applied, so both change in one commit, and never after the switch.
        self.change_with_settings(author, bucket.id, ImportPhase::Copying, |current, record| {
            let lock = source.lock.filter(|lock| Some(*lock) != current.lock);
            let mut settings: Vec<_> = lock.map(BucketSetting::ObjectLock).into_iter().collect();
            let is_first = record.documents.iter().all(|(name, _)| name == SOURCE);
            for (setting, document) in source.settings.iter().zip(&documents) {
                let is_absent = matches!(&setting.change, BucketSetting::Config(change) if change.value.is_none());
                let is_applied = record.documents.contains(document) || (is_absent && is_first);
                if !is_applied {
                    settings.push(setting.change.clone());
                }
            }
            record.documents.retain(|(name, _)| name == SOURCE);
            record.documents.extend(documents.iter().cloned().chain([(TRANSLATED.to_owned(), [0; 16])]));
            record.notes.clone_from(&source.notes);
            record.reads_acls = source.reads_acls;
            settings
        })
        .await?;
        Ok(source.now)
    }

    /// Requests a pass that starts after this call. After the switch, it is a comparison with the source.
    pub async fn request_pass(&self, author: &Author, id: BucketId) -> RemoteResult<api::Import> {
        if self.stored(id).await?.ok_or_else(no_import)?.1.phase == ImportPhase::Copying {
            self.refresh(author, id).await?;
        }
        self.wake(id).await
    }

    pub(super) async fn wake(&self, id: BucketId) -> RemoteResult<api::Import> {
        let request = |progress: &mut ImportProgress| {
            progress.requested += 1;
            progress.error = None;
        };
        let progress = self.store(id.database())?.change_import(id, request).await?;
        self.work.notify_one();
        self.view(id, progress, &LossCheck::new(&self.remotes)).await?.ok_or_else(no_import)
    }

    /// Hands the bucket to its clients. Nothing may write to the source any more.
    pub async fn switch(&self, author: &Author, id: BucketId) -> RemoteResult<api::Import> {
        let (bucket, record) = self.stored(id).await?.ok_or_else(no_import)?;
        match record.phase {
            ImportPhase::Copying => {
                let progress = self.store(id.database())?.import_progress(id).await?;
                if let Some((why, _)) = &progress.error
                    && is_emptied(&progress)
                {
                    return Err(RemoteError::Conflict(why.clone()));
                }
                let source_time = self.refresh(author, id).await.map_err(advise_force)?;
                let now = source_time.unwrap_or(self.remotes.environment.clock.wall_time());
                // During the first pass, the baseline lacks the versions of the page that is being copied. Raise it now, before
                // clients add their own versions (I7).
                if progress.finished.is_none() {
                    self.running(id).await?.raise_baseline(progress.survey.versions).await?;
                }
                // Every gateway must have the final configuration before it admits a client (R3).
                if self.stored(id).await?.is_none_or(|(refreshed, _)| refreshed != bucket) {
                    self.objects.wait_for_cache_expiry().await;
                }
                let switch = |record: &mut ImportRecord| {
                    record.phase = ImportPhase::Switched;
                    record.switched = Some(now);
                };
                self.change_record(author, id, ImportPhase::Copying, switch).await?;
                self.wake(id).await
            }
            ImportPhase::Switched | ImportPhase::Complete => self.status(id).await,
            ImportPhase::Closed | ImportPhase::Cancelled => Err(no_import()),
        }
    }

    pub(crate) async fn advance(&self, author: &Author, id: BucketId, from: ImportPhase, to: ImportPhase) -> RemoteResult<()> {
        self.change_record(author, id, from, |record| record.phase = to).await?;
        // Wake the job, to end its backoff. An error is ignored, because the job may already have deleted the import's progress.
        let _ = self.wake(id).await;
        Ok(())
    }

    /// Changes an import's record while it is in this phase.
    pub(crate) async fn change_record(
        &self,
        author: &Author,
        id: BucketId,
        phase: ImportPhase,
        change: impl Fn(&mut ImportRecord),
    ) -> RemoteResult<()> {
        self.change_with_settings(author, id, phase, |_, record| {
            change(record);
            Vec::new()
        })
        .await
    }

    /// Like [`Self::change_record`], and commits the settings that `change` returns with the record (R4).
    async fn change_with_settings(
        &self,
        author: &Author,
        id: BucketId,
        phase: ImportPhase,
        change: impl Fn(&Bucket, &mut ImportRecord) -> Vec<BucketSetting>,
    ) -> RemoteResult<()> {
        let change = &change;
        let derive = |bucket: Bucket| async move {
            let before: &ImportRecord = bucket.config.get()?.ok_or_else(no_import)?;
            if before.phase != phase {
                return Err(RemoteError::Conflict("the import's phase has just changed; run the command again".to_owned()));
            }
            let mut record = before.clone();
            let mut settings = change(&bucket, &mut record);
            if record != *before {
                settings.push(BucketSetting::Config(BucketConfigChange::put(&record)));
            }
            Ok(settings)
        };
        match update_bucket(author, &*self.objects, id, derive).await {
            Err(RemoteError::Store(StoreError::NoSuchBucket)) => Err(no_import()),
            outcome => outcome.map(drop),
        }
    }
}
