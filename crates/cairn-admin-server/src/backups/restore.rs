//! Restores a tenant, a bucket or a prefix into the running store (S11). It keeps no state outside this gateway, because a
//! repeated restore adds only what is still missing.

use std::sync::Arc;
use std::time::Duration;

use cairn_admin_api::{self as api, FailureCode, NewBackup, NewRestore};
use cairn_disk::Environment;
use cairn_jobs::{Run, RunEnd};
use cairn_maintenance::backup::{Backup, BackupError, Medium, RestoreTarget, SavedBucket, SavedStore, Tally};
use cairn_s3::auth::authorizer;
use cairn_store::administration::Tenant;
use cairn_store::api::{Author, Bucket, BucketSetting, CreateBucket, ObjectOwnership, StoreError, Tags, Versioning};
use cairn_store::directory::{default_account, find_account, find_tenant};
use cairn_types::records::{
    AclRecord, BucketConfig, BucketConfigChange, BucketTagsRecord, CorsRecord, EncryptionRecord, LifecycleRecord, LoggingRecord,
    MetadataQuotaRecord, NotificationRecord, OfBucket, OwnershipRecord, PolicyRecord, PublicPrefixesRecord, RateLimitRecord,
    Registered, ReplicationRecord, UndoRecord, WebsiteRecord,
};
use cairn_types::{BucketName, TenantId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{on_own_thread, plan_of, views};
use crate::lookup::{check_names_are_known, parse_new_name};
use crate::{Admin, ApiError, ApiResult, Services};

/// A restore stops if no client polls its state for this long, as after Ctrl-C.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// One restore or preview.
pub(crate) struct Restore {
    pub(super) control: Run,
    /// It lacks the counts of the last bucket.
    report: Mutex<api::Restore>,
    tally: Mutex<Tally>,
    polled: Mutex<Instant>,
}

#[allow(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn failed(error: BackupError) -> ApiError {
    ApiError::invalid(error.to_string())
}

/// This gateway's running or most recent restore.
pub(crate) fn status(admin: &Admin) -> ApiResult<api::Restore> {
    let restore = admin.backups.restore.lock().clone().ok_or_else(|| ApiError::not_found("this gateway has run no restore"))?;
    *restore.polled.lock() = Instant::now();
    Ok(restore.view())
}

/// Starts a restore or a preview.
pub(crate) async fn start(admin: &Arc<Admin>, author: &Author, request: NewRestore) -> ApiResult<api::Restore> {
    let services = admin.services()?;
    if request.bucket.is_none() && (request.to_bucket.is_some() || !request.prefix.is_empty()) {
        return Err(ApiError::invalid("a prefix or another bucket needs the name of the bucket in the backup"));
    }
    let source = NewBackup { directory: request.directory.clone(), service: request.service.clone(), ..NewBackup::default() };
    let environment = Environment::real();
    let medium = plan_of(admin, source).await?.prepare(services, &environment, true).await?.medium;
    let report = Mutex::new(api::Restore { id: format!("{:016x}", services.random.next_u64()), ..api::Restore::default() });
    let restore =
        Arc::new(Restore { control: Run::new("restore"), report, tally: Mutex::default(), polled: Mutex::new(Instant::now()) });
    {
        let mut latest = admin.backups.restore.lock();
        if latest.as_ref().is_some_and(|latest| latest.control.end().is_none()) {
            let message = "another restore is running. If its command was interrupted, it stops within 15 s";
            return Err(ApiError::new(FailureCode::Exists, message));
        }
        *latest = Some(Arc::clone(&restore));
    }
    let (admin, author, own, watched) =
        (Arc::clone(admin), request.apply.then(|| author.clone()), restore.clone(), restore.clone());
    let work = async move {
        let performed = async { Box::pin(own.perform(admin.services()?, medium, &request, author.as_ref())).await };
        performed.await.map_err(|error| error.message)
    };
    cairn_jobs::spawn_bounded(restore.control.task(async move {
        tokio::select! {
            outcome = on_own_thread(&environment, work) => outcome.map(|()| RunEnd::Done),
            () = watched.stop_when_abandoned() => Ok(RunEnd::Stopped),
        }
    }));
    Ok(restore.view())
}

impl Restore {
    fn view(&self) -> api::Restore {
        let end = self.control.end();
        let mut report = self.report.lock();
        add_tally(&mut report, &self.tally.lock());
        let problem = match &end {
            Some(RunEnd::Failed(problem)) => Some(problem.clone()),
            Some(RunEnd::Stopped) => Some(views::STOPPED.to_owned()),
            Some(RunEnd::Done) | None => None,
        };
        api::Restore { finished: end.is_some(), problem, ..report.clone() }
    }

    async fn stop_when_abandoned(&self) {
        while self.polled.lock().elapsed() < SILENCE_MAX {
            tokio::time::sleep(SILENCE_MAX / 15).await;
        }
        self.control.stop();
    }

    /// Without an author, it only previews.
    async fn perform(
        &self,
        services: &Services,
        medium: Arc<dyn Medium>,
        request: &NewRestore,
        author: Option<&Author>,
    ) -> ApiResult<()> {
        let keys = services.first.store.sealing_ring().await?;
        let backup = Backup::open(medium, Some(&keys), request.generation).await.map_err(failed)?;
        self.report.lock().contents = Some(views::backup_contents(&backup.manifest));
        let saved = SavedStore::open(&backup).await.map_err(failed)?;
        let missing = |what: String| {
            let number = backup.manifest.generation;
            ApiError::not_found(format!("generation {number} has no {what}, or select an earlier --generation"))
        };
        let from = match &request.tenant {
            Some(name) => {
                saved.tenant(name).await.map_err(failed)?.ok_or_else(|| missing(format!("tenant {name:?}. Check the name")))?
            }
            None => TenantId::DEFAULT,
        };
        let buckets = saved.buckets(from, request.bucket.as_deref()).await.map_err(failed)?;
        if buckets.is_empty() {
            let name = request.bucket.as_ref().map_or_default(|name| format!(" {name:?}"));
            let tenant = request.tenant.as_deref().unwrap_or("default");
            return Err(missing(format!("bucket{name} in the tenant {tenant}. Check the name, --tenant and the trash")));
        }
        // Before a bucket is created for it.
        if !request.prefix.is_empty() && !saved.has_prefix(&buckets[0], &request.prefix).await.map_err(failed)? {
            return Err(missing(format!("key that starts with {:?}. Check the prefix", request.prefix)));
        }
        let is_own_backup = backup.manifest.store == services.first.backend.store();
        let tenant = target_tenant(services, request, from, is_own_backup).await?;
        for bucket in &buckets {
            let name = request.to_bucket.as_deref().map_or_else(|| Ok(bucket.record.name.clone()), parse_new_name)?;
            let (target, report) = target_bucket(services, bucket, &tenant, name, request.to_bucket.is_some(), author).await?;
            let is_left_out = !report.problems.is_empty();
            {
                let mut all = self.report.lock();
                add_tally(&mut all, &std::mem::take(&mut self.tally.lock()));
                self.tally.lock().problems.clone_from(&report.problems);
                all.buckets.push(report);
            }
            if is_left_out {
                continue;
            }
            let replicated =
                target.as_ref().filter(|bucket| author.is_some() && has::<ReplicationRecord>(&bucket.config).is_some());
            let target = RestoreTarget {
                store: services.stores.get(target.as_ref().map_or(0, |bucket| bucket.id.database()))?,
                bucket: target.as_ref(),
                tenant: tenant.id,
                keys: services.objects.key_service(),
                author,
                control: &self.control,
                tally: &self.tally,
            };
            saved.restore(bucket, &request.prefix, target).await.map_err(failed)?;
            // A restored version is in no queue.
            if let Some(bucket) = replicated {
                services.imports.remotes().compare(bucket, None).await?;
            }
        }
        Ok(())
    }
}

/// Sets the counts of the last bucket.
fn add_tally(report: &mut api::Restore, tally: &Tally) {
    let Some(last) = report.buckets.pop() else { return };
    let Tally { restored, bytes, present, skipped, hidden, failed, problems } = tally.clone();
    report.buckets.push(api::RestoredBucket { restored, bytes, present, skipped, hidden, failed, problems, ..last });
}

/// The tenant that gets the buckets. A later tenant with the same name may be another customer, so it must be named.
async fn target_tenant(services: &Services, request: &NewRestore, from: TenantId, is_own_backup: bool) -> ApiResult<Tenant> {
    let tenant = match &request.to_tenant {
        Some(name) => Some(find_tenant(&services.first.store, Some(name)).await?),
        None => services.directory.tenant(from).await?.filter(|tenant| {
            // The IDs of another store mean nothing here, unless this store was restored from it.
            is_own_backup || request.tenant.as_ref().is_none_or(|name| name == tenant.name.as_str())
        }),
    };
    let tenant = tenant.ok_or_else(|| {
        ApiError::not_found(
            "the tenant of the backup no longer exists. Create one for the same customer, and name it with --to-tenant",
        )
    })?;
    services.directory.check_not_being_deleted(tenant.id).await?;
    Ok(tenant)
}

/// Finds or creates the bucket that gets the versions. A report with a problem means that the bucket is left out.
async fn target_bucket(
    services: &Services,
    saved: &SavedBucket,
    tenant: &Tenant,
    name: BucketName,
    is_named: bool,
    author: Option<&Author>,
) -> ApiResult<(Option<Bucket>, api::RestoredBucket)> {
    let mut report = api::RestoredBucket { name: name.to_string(), ..api::RestoredBucket::default() };
    if let Some(found) = services.objects.bucket(tenant.id, name.as_str()).await? {
        let bucket = services.objects.current_bucket(found.id).await?;
        let is_same_tenant = tenant.id == saved.record.tenant;
        let problem = if is_same_tenant && bucket.owner != saved.record.owner {
            Some("another account owns it now. Name the bucket to fill with --to-bucket")
        } else if bucket.versioning == Versioning::Unversioned && saved.record.versioning != Versioning::Unversioned {
            Some("it had versioning. Enable that, or name it with --to-bucket to get only the current versions")
        } else {
            None
        };
        report.problems.extend(problem.filter(|_| !is_named).map(str::to_owned));
        let inherited = services.directory.inherited_blocks(&[tenant.id]).await?[&tenant.id];
        report.public = authorizer::bucket_facts(&bucket, inherited).is_public() == Ok(true);
        report.drops_locks = saved.record.lock.is_some() && bucket.lock.is_none();
        report.has_lifecycle_rules = has::<LifecycleRecord>(&bucket.config).is_some();
        return Ok((Some(bucket), report));
    }
    let original = services.stores.get(saved.id.database()).ok().filter(|_| !is_named && tenant.id == saved.record.tenant);
    if let Some(store) = original
        && store.stored_bucket(saved.id).await?.and_then(|found| found.record.trashed).is_some_and(|trashed| !trashed.is_over)
    {
        report.problems.push("it is in the trash, with its settings; see `cairn admin trash list`".to_owned());
        return Ok((None, report));
    }
    report.created = true;
    report.omitted_settings = omitted_settings(&saved.config);
    let Some(author) = author else { return Ok((None, report)) };
    Ok((Some(create(services, author, saved, tenant, name).await?), report))
}

/// The name of a kind of configuration, if the bucket has it.
fn has<T: Registered<OfBucket>>(config: &BucketConfig) -> Option<&'static str> {
    config.numbers().any(|number| number == T::KIND.number).then_some(T::KIND.name)
}

/// The settings that grant access, delete data or send it elsewhere. Each may have been withdrawn since the backup.
fn omitted_settings(config: &BucketConfig) -> Vec<String> {
    let kinds = [
        has::<PolicyRecord>,
        has::<AclRecord>,
        has::<PublicPrefixesRecord>,
        has::<WebsiteRecord>,
        has::<LifecycleRecord>,
        has::<NotificationRecord>,
        has::<ReplicationRecord>,
        has::<LoggingRecord>,
    ];
    kinds.into_iter().filter_map(|has| has(config)).map(str::to_owned).collect()
}

fn copied<T: Registered<OfBucket>>(config: &BucketConfig) -> Result<Option<BucketConfigChange>, StoreError> {
    Ok(config.get::<T>()?.map(BucketConfigChange::put))
}

async fn create(
    services: &Services,
    author: &Author,
    saved: &SavedBucket,
    tenant: &Tenant,
    name: BucketName,
) -> ApiResult<Bucket> {
    let SavedBucket { record, config, .. } = saved;
    let store = &services.first.store;
    check_names_are_known(services).await?;
    let kinds = [
        copied::<BucketTagsRecord>,
        copied::<CorsRecord>,
        copied::<EncryptionRecord>,
        copied::<OwnershipRecord>,
        copied::<RateLimitRecord>,
        copied::<MetadataQuotaRecord>,
        copied::<UndoRecord>,
    ];
    let config = kinds.into_iter().filter_map(|copied| copied(config).transpose()).collect::<Result<_, _>>()?;
    let request = CreateBucket {
        tenant: tenant.id,
        name,
        owner: match find_account(store, tenant, &record.owner.to_string()).await.map_err(ApiError::from) {
            Err(error) if error.code == FailureCode::NotFound => default_account(store, tenant).await?.id,
            found => found?.id,
        },
        tags: Tags::default(),
        config,
        object_ownership: ObjectOwnership::default(),
        lock: record.lock,
    };
    let objects = &services.objects;
    let id = objects.create_bucket(author, request).await?.id;
    if let Some(block) = record.public_access_block {
        objects.configure_bucket(author, id, BucketSetting::PublicAccessBlock(Some(block))).await?;
    }
    if record.quota != cairn_store::api::Quota::default() {
        objects.configure_bucket(author, id, BucketSetting::Quota(record.quota)).await?;
    }
    // This comes last, so that a repeated restore reports a bucket that is not fully set up.
    if record.versioning != Versioning::Unversioned {
        objects.set_versioning(author, id, record.versioning).await?;
    }
    Ok(objects.current_bucket(id).await?)
}
