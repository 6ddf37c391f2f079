//! Finds what each key was at an earlier time, from its versions, its delete markers and its kept versions (V4).

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_catalog::{FoundVersion, KeptId, KeptSelection, KeptVersion};
use cairn_types::records::{ImportRecord, LifecycleRecord, VersionRecord, VersionRow};
use cairn_types::{CatalogTime, ObjectKey, VersionId, WallTime};

use super::{Rewind, RewindAction, RewindReach, RewindStep, metadata_of};
use crate::api::{Bucket, StoreError, StoreResult, Versioning};
use crate::error::store_error;
use crate::store::Store;

/// The rows of a key that a rewind needs.
#[derive(Default)]
struct KeyHistory {
    /// The newest row that S3 lists.
    newest: Option<VersionRow>,
    /// The row that was the newest at the target time, and its name if it is a kept one.
    wanted: Option<(VersionRow, Option<KeptId>)>,
    /// The ID and the date of the oldest listed row that was written after the target time.
    successor: Option<(VersionId, WallTime)>,
    /// When a version of the key was last removed.
    last_removal: WallTime,
}

impl KeyHistory {
    /// Adds the next older listed row of the key, for a rewind to this time.
    fn add(&mut self, row: VersionRow, to: WallTime) {
        self.newest.get_or_insert_with(|| row.clone());
        if self.wanted.is_some() {
            return;
        }
        if row.created().wall <= to {
            self.wanted = Some((row, None));
            return;
        }
        self.successor = Some(match &row {
            VersionRow::Version(version) => (version.summary.id, row.created().wall),
            VersionRow::Marker(marker) => (marker.id, marker.last_modified),
        });
    }

    /// Adds a kept row of the key, after the listed ones.
    fn add_kept(&mut self, KeptVersion { id, row }: KeptVersion, to: WallTime) {
        if matches!(row, VersionRow::Version(_)) {
            self.last_removal = self.last_removal.max(id.until);
        }
        let is_newer = self.wanted.as_ref().is_none_or(|(wanted, _)| wanted.position() <= row.position());
        if is_newer && (row.created().wall..id.until).contains(&to) {
            self.wanted = Some((row, Some(id)));
        }
    }

    /// What the key needs. `None` if it neither exists nor existed then.
    fn step(self, key: ObjectKey, rewind: &Rewind) -> Option<RewindStep> {
        let (wanted, kept) = match self.wanted {
            Some((VersionRow::Version(version), kept)) => (Some(version), kept),
            _ => (None, None),
        };
        let is_as_wanted = match &self.newest {
            None if wanted.is_none() => return None,
            None | Some(VersionRow::Marker(_)) => wanted.is_none(),
            Some(VersionRow::Version(current)) => wanted.as_ref().is_some_and(|wanted| is_same(wanted, current)),
        };
        let newest = self.newest.map_or(0, |row| row.position());
        let action = if is_as_wanted {
            RewindAction::Keep
        } else if newest > rewind.sequence || (newest == 0 && self.last_removal > WallTime(rewind.started)) {
            RewindAction::Skip
        } else if let Some(version) = wanted {
            let found = FoundVersion { version, versioning: Versioning::Enabled, part: None, content: None };
            RewindAction::Restore(Box::new(found.into()))
        } else {
            RewindAction::Hide
        };
        Some(RewindStep { key, newest, action, kept })
    }
}

fn is_same(first: &VersionRecord, second: &VersionRecord) -> bool {
    let parts = |VersionRecord { summary, details }: &VersionRecord| {
        (summary.etag, summary.length, details.tags.clone(), metadata_of(&details.metadata))
    };
    parts(first) == parts(second)
}

/// The prefix and the period of each enabled rule that can expire noncurrent versions under `prefix`.
fn expiry_periods<'a>(bucket: &'a Bucket, prefix: &[u8], day: Duration) -> StoreResult<Vec<(&'a [u8], Duration)>> {
    let Some(lifecycle) = bucket.config.get::<LifecycleRecord>()? else { return Ok(Vec::new()) };
    let mut periods = Vec::new();
    for rule in lifecycle.rules.iter().filter(|rule| rule.is_enabled) {
        let Some(schedule) = rule.noncurrent_expiration else { continue };
        let rule_prefix = rule.filter.key_prefix();
        if rule_prefix.starts_with(prefix) || prefix.starts_with(rule_prefix) {
            periods.push((rule_prefix, day * schedule.days));
        }
    }
    Ok(periods)
}

impl Store {
    /// Checks that the bucket can be rewound, and returns whether the rewind may use kept versions.
    pub(super) async fn check_rewind(&self, bucket: &Bucket, reach: RewindReach) -> StoreResult<bool> {
        let refusal = if reach == RewindReach::Listed {
            Some("a rewind with an access key needs a bucket whose versioning is enabled")
        } else if self.undo_period(bucket).is_zero() {
            Some("a rewind needs a bucket that has an undo period, or whose versioning is enabled")
        } else if !self.core.query(|catalog| catalog.completeness(bucket.id)).await?.is_keeping {
            Some("a rewind needs a bucket whose versioning is enabled, until the upgrade of the store is finalized")
        } else {
            None
        };
        if let Some(refusal) = refusal.filter(|_| bucket.versioning != Versioning::Enabled) {
            return Err(StoreError::BucketState(refusal));
        }
        if bucket.config.get::<ImportRecord>()?.is_some_and(|import| import.phase.is_active()) {
            return Err(StoreError::BucketState("the bucket is being imported; wait for the import"));
        }
        Ok(refusal.is_none())
    }

    /// The first time from `to` on for which a rewind finds every version. Without `uses_kept`, the kept ones count as missing.
    /// The result is the same for every key, so it reveals no name.
    async fn complete_from(&self, bucket: &Bucket, mut to: WallTime, uses_kept: bool, now: WallTime) -> StoreResult<WallTime> {
        if !uses_kept {
            let last_first = KeptSelection::RemovedBy(CatalogTime(u64::MAX));
            let page = self.core.list_kept(bucket.id, &last_first, None).await.map_err(store_error)?;
            let ends = page.entries.iter().map(|version| version.id.until).filter(|until| *until != KeptId::FOR_EVER);
            to = ends.chain(page.is_truncated.then_some(now)).fold(to, WallTime::max);
        }
        Ok(self.core.query(|catalog| catalog.completeness(bucket.id)).await?.first_from(to, now))
    }

    /// Reads the next keys, and the last of them unless they are the final ones.
    async fn key_histories(
        &self,
        bucket: &Bucket,
        rewind: &Rewind,
        uses_kept: bool,
    ) -> StoreResult<(BTreeMap<ObjectKey, KeyHistory>, Option<ObjectKey>)> {
        let to = WallTime(rewind.to);
        let after: Option<ObjectKey> = rewind.position.as_deref().and_then(|key| key.parse().ok());
        // The listed rows are read first, so that a version which is removed meanwhile is among the kept ones.
        let fold = |history: &mut KeyHistory, _: &ObjectKey, row: VersionRow| history.add(row, to);
        let listed = self.fold_keys(bucket.id, &rewind.prefix, after.clone(), fold).await?;
        let mut end = listed.next_after().map(|(key, _)| key.clone());
        let mut keys: BTreeMap<_, _> = listed.entries.into_iter().collect();
        let selection = KeptSelection::Keys { prefix: rewind.prefix.clone(), after };
        let mut after = None;
        let mut has_more = uses_kept;
        while has_more {
            let page = self.core.list_kept(bucket.id, &selection, after).await.map_err(store_error)?;
            after = page.next_after().map(|last| last.id.clone());
            // The page's last key may have more rows, so only the keys before it are complete.
            let mut earlier = page.entries.iter().rev().map(|version| &version.id.key);
            let complete = after.as_ref().and_then(|last| earlier.find(|key| **key != last.key)).cloned();
            for version in page.entries {
                keys.entry(version.id.key.clone()).or_default().add_kept(version, to);
            }
            has_more = complete.is_none() && after.as_ref().is_some_and(|last| end.as_ref().is_none_or(|end| last.key <= *end));
            end = end.into_iter().chain(complete).min();
        }
        if rewind.is_one_key {
            keys.retain(|key, _| key.as_str() == rewind.prefix);
            return Ok((keys, None));
        }
        keys.retain(|key, _| end.as_ref().is_none_or(|end| key <= end));
        Ok((keys, end))
    }

    /// Plans the next page of keys. It advances the rewind's position, and adds its warnings.
    pub async fn plan_rewind(
        &self,
        bucket: &Bucket,
        rewind: &mut Rewind,
        reach: RewindReach,
        now: WallTime,
    ) -> StoreResult<Vec<RewindStep>> {
        let to = WallTime(rewind.to);
        let uses_kept = self.check_rewind(bucket, reach).await?;
        let (keys, end) = self.key_histories(bucket, rewind, uses_kept).await?;
        // This is read after the page, so that it accounts for every version that the page lacks.
        let complete_since = self.complete_from(bucket, to.max(WallTime(bucket.created_ms)), uses_kept, now).await?;
        rewind.complete_since = Some(complete_since.0).filter(|since| *since > to.0);
        rewind.may_be_incomplete |= rewind.complete_since.is_some();

        // A version that was current at `to` became noncurrent later. It can have expired only if a rule's period has passed
        // since then. While versions are kept, the completeness already covers that.
        let is_exact = uses_kept && rewind.complete_since.is_none();
        let periods = expiry_periods(bucket, rewind.prefix.as_bytes(), self.core.config.lifecycle.day.length())?;
        rewind.may_be_incomplete |= !is_exact && periods.iter().any(|(_, period)| now.since(to) >= *period);

        rewind.is_finished = end.is_none();
        rewind.position = end.as_ref().or(keys.keys().next_back()).map(ToString::to_string);
        let mut steps = Vec::new();
        for (key, mut history) in keys {
            let has_expired =
                |since| periods.iter().any(|(prefix, period)| key.as_bytes().starts_with(prefix) && now.since(since) >= *period);
            // The wanted version may also be gone if its successor is a `null` version, which replaces an earlier `null` version.
            let may_be_gone = history.successor.is_some_and(|(id, since)| id == VersionId::Null || has_expired(since));
            let is_kept = matches!(history.wanted, Some((_, Some(_))));
            let is_uncertain = may_be_gone && !is_kept && !is_exact;
            rewind.uncertain += u64::from(is_uncertain);
            // Without versioning, a guess would replace the only version that the key has.
            if is_uncertain && bucket.versioning != Versioning::Enabled {
                history.wanted = history.newest.clone().map(|row| (row, None));
            }
            steps.extend(history.step(key, rewind));
        }
        Ok(steps)
    }
}
