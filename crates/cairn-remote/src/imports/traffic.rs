//! Distinguishes applications' writes before the switch from faults of the source, and lets a pass end despite such writes (I10).

use std::collections::HashMap;
use std::time::Duration;

use cairn_types::records::{ImportPhase, ImportedKeyRecord};
use cairn_types::{ObjectKey, VersionId, WallTime};

use super::Import;
use super::key::{CLOCK_RESOLUTION_MS, Known};
use super::source::{CurrentObject, SourceVersion, not_gone};
use super::verdict::load_note;
use crate::{RemoteError, RemoteResult};

/// How far the source's clock may be from the gateway's. Signatures allow as much.
const CLOCK_SKEW_MAX: Duration = Duration::from_mins(15);

impl Import {
    /// The last attempt to import a key before the switch. If it fails because the key changes on the source, the pass
    /// reports the key as changing instead of failed.
    pub(super) async fn import_unless_changing(&self, known: &mut Known) -> RemoteResult<()> {
        let tried = self.confirmed_lookup(known).await?;
        known.versions = Some(tried.clone());
        let Err(error) = self.import_key(known).await else { return Ok(()) };
        if !error.affects_one_key() || !self.has_changed(&known.key, &tried, &error).await {
            return Err(error);
        }
        self.changing.lock().insert(known.key.as_str().to_owned());
        match known.record.clone().filter(|record| record.failure.is_some()) {
            Some(record) => self.put_record(known, ImportedKeyRecord { failure: None, ..record }).await,
            None => Ok(()),
        }
    }

    /// Whether a version that could not be imported has since been deleted or replaced. A newly added version does not count,
    /// because it cannot have caused the failure.
    async fn has_changed(&self, key: &ObjectKey, tried: &[SourceVersion], error: &RemoteError) -> bool {
        // If the lookup found no object, the key has changed only if `confirm_gone` then found one.
        let Some(newest) = tried.first() else { return *error == not_gone(VersionId::Null) };
        self.wait_for_another_date(newest.last_modified).await;
        let Ok(now) = self.source.lookup(key).await else { return false };
        let now: HashMap<_, _> = now.iter().map(|version| (version.id, version)).collect();
        tried.iter().any(|version| now.get(&version.id) != Some(&version))
    }

    /// Whether an entry of `ListObjectsV2` has since been deleted or replaced.
    pub(super) async fn is_outdated(&self, object: &CurrentObject) -> RemoteResult<bool> {
        if self.source.current_object(&object.key).await?.as_ref() != Some(object) {
            return Ok(true);
        }
        self.wait_for_another_date(object.last_modified.unwrap_or_default()).await;
        Ok(self.source.current_object(&object.key).await?.as_ref() != Some(object))
    }

    /// Waits a second if `date` is recent and in whole seconds. With such dates, two writes of the same data in one second look
    /// like one.
    async fn wait_for_another_date(&self, date: WallTime) {
        if date.0.is_multiple_of(CLOCK_RESOLUTION_MS) && self.now().since(date) < CLOCK_SKEW_MAX {
            tokio::time::sleep(Duration::from_millis(CLOCK_RESOLUTION_MS)).await;
        }
    }

    /// Before the switch, a date of the source after which a write is certainly newer than the running pass. Applications can
    /// write faster than the job copies, so a pass must not follow them.
    pub(super) async fn pass_horizon(&self) -> RemoteResult<Option<WallTime>> {
        if self.record.phase != ImportPhase::Copying {
            return Ok(None);
        }
        let Some(started) = load_note(&self.store, self.bucket.id).await?.pass_started else { return Ok(None) };
        let own = self.now();
        let on_source = self.source.now().await?.unwrap_or(own);
        let pass_age_ms = own.0.saturating_sub(started);
        // The source's clock has whole seconds, so its real time can be this late.
        let latest_on_source = on_source.0 + CLOCK_RESOLUTION_MS;
        Ok(Some(WallTime(latest_on_source.saturating_sub(pass_age_ms))))
    }

    fn now(&self) -> WallTime {
        self.remotes.environment.clock.wall_time()
    }
}
