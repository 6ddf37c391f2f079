//! The settings that control the jobs of one catalog database, as [`Setting`]s.

use bytes::Bytes;
use cairn_catalog::notes::NoteAccess;
use cairn_catalog::{ChangeStoreSetting, ListStoreSettings, SettingCondition, with_timeout};
use cairn_jobs::JobError;
use cairn_types::codec::Record as _;
use cairn_types::records::{JobRateRecord, KindChange, OfStore, PausedJobRecord, Registered};
use futures::future::BoxFuture;

use crate::api::StoreResult;
use crate::core::Core;
use crate::error::store_error;
use crate::following::{Entries, Setting};

/// The page size. It exceeds the number of jobs, so one page has all settings of a kind.
const SETTINGS_MAX: u32 = 1000;

/// The names of the paused jobs.
pub(super) struct Pauses<'a>(pub(super) &'a Core);
/// The rate of each job for which an administrator has set one.
pub(super) struct Rates<'a>(pub(super) &'a Core);
/// The volume servers whose drain may put two shards of a chunk on one disk.
pub(super) struct AcceptedDrains<'a>(pub(super) &'a Core);

/// The encoded records of one kind, by job.
async fn records<T: Registered<OfStore>>(core: &Core) -> StoreResult<Vec<(String, Bytes)>> {
    let request = ListStoreSettings { kind: T::KIND.number, prefix: String::new(), after: None, limit: SETTINGS_MAX };
    Ok(with_timeout(core.config.catalog_deadline, core.catalog.list_store_settings(request)).await.map_err(store_error)?.entries)
}

impl Pauses<'_> {
    pub(super) async fn entries(&self) -> StoreResult<Entries> {
        Ok(records::<PausedJobRecord>(self.0).await?.into_iter().map(|(job, _)| (job, 0)).collect())
    }

    pub(super) async fn change(&self, job: &str, is_paused: bool) -> StoreResult<ChangeStoreSetting> {
        let change = if is_paused {
            KindChange::put(&PausedJobRecord { since: self.0.query(|catalog| catalog.time()).await? })
        } else {
            KindChange::delete::<PausedJobRecord>()
        };
        Ok(ChangeStoreSetting { name: job.to_owned(), change, condition: SettingCondition::None })
    }
}

impl Rates<'_> {
    pub(super) async fn entries(&self) -> StoreResult<Entries> {
        let records = records::<JobRateRecord>(self.0).await?;
        records.into_iter().map(|(job, record)| Ok((job, JobRateRecord::decode(&record)?.per_second))).collect()
    }

    pub(super) fn change(job: &str, per_second: Option<u64>) -> ChangeStoreSetting {
        let change = match per_second {
            Some(per_second) => KindChange::put(&JobRateRecord { per_second }),
            None => KindChange::delete::<JobRateRecord>(),
        };
        ChangeStoreSetting { name: job.to_owned(), change, condition: SettingCondition::None }
    }
}

async fn commit(core: &Core, request: ChangeStoreSetting) -> Result<(), JobError> {
    Ok(with_timeout(core.config.catalog_deadline, core.catalog.commits().change_store_setting(request)).await?)
}

impl Setting for Pauses<'_> {
    fn catalog(&self) -> NoteAccess<'_> {
        self.0.notes()
    }

    fn read(&self) -> BoxFuture<'_, Result<Entries, JobError>> {
        Box::pin(async { Ok(self.entries().await?) })
    }

    fn write<'a>(&'a self, job: &'a str, value: Option<u64>) -> BoxFuture<'a, Result<(), JobError>> {
        Box::pin(async move { commit(self.0, self.change(job, value.is_some()).await?).await })
    }
}

impl Setting for Rates<'_> {
    fn catalog(&self) -> NoteAccess<'_> {
        self.0.notes()
    }

    fn read(&self) -> BoxFuture<'_, Result<Entries, JobError>> {
        Box::pin(async { Ok(self.entries().await?) })
    }

    fn write<'a>(&'a self, job: &'a str, value: Option<u64>) -> BoxFuture<'a, Result<(), JobError>> {
        Box::pin(commit(self.0, Self::change(job, value)))
    }
}

impl Setting for AcceptedDrains<'_> {
    fn catalog(&self) -> NoteAccess<'_> {
        self.0.notes()
    }

    fn read(&self) -> BoxFuture<'_, Result<Entries, JobError>> {
        Box::pin(async {
            let servers = self.0.replicator.shared_disks().await?.accepted_drains;
            Ok(servers.into_iter().map(|server| (server, 0)).collect())
        })
    }

    fn write<'a>(&'a self, server: &'a str, value: Option<u64>) -> BoxFuture<'a, Result<(), JobError>> {
        Box::pin(async move { Ok(self.0.replicator.accept_shared_disks(server, value.is_some()).await?) })
    }
}
