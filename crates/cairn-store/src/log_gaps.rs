//! The lines that server access logs lack. All gateways add them to one note of the first database (H4).

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_catalog::notes::{LOG_GAPS, Note, NoteAccess};
use cairn_types::{BucketId, WallTime};
use serde::{Deserialize, Serialize};

use crate::api::StoreResult;
use crate::error::store_error;
use crate::store::Store;

const NOTE: Note<Gaps> = LOG_GAPS.json();
const TIMEOUT: Duration = Duration::from_secs(3);
const GAPS_MAX: usize = 1000;
/// How long a gap is kept after its last loss.
const KEPT_FOR: Duration = Duration::from_hours(30 * 24);
/// How long a *delay* is kept, which is a gap whose lines still wait to be written. Each refused attempt renews it.
const DELAY_KEPT_FOR: Duration = Duration::from_secs(30);

/// Why lines were not written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The quota of the target or of its tenant is full.
    QuotaExceeded,
    /// The target is deleted or in the trash.
    NoSuchBucket,
    /// The target's encryption key cannot be used.
    KeyUnusable,
    /// Another setting of the target forbids the object.
    InvalidBucketState,
    /// The store accepted no writes until the gateway ran out of memory or stopped.
    ServiceUnavailable,
}

/// The lines that one bucket lacks for one cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The ID of the bucket's tenant.
    pub tenant: u64,
    /// The bucket whose requests they describe.
    pub bucket: BucketId,
    /// Why they were not written.
    pub cause: Cause,
    /// How many are lost. With 0, they still wait.
    pub lines: u64,
    /// When the first request began, in milliseconds since the Unix epoch.
    pub from_ms: u64,
    /// When the last line was given up or refused.
    pub to_ms: u64,
}

impl Gap {
    /// The time since its end. A clock that was far ahead must not keep the gap for ever, so an end in the future counts
    /// like one equally far in the past.
    #[must_use]
    pub fn age(&self, now: WallTime) -> Duration {
        Duration::from_millis(now.0.abs_diff(self.to_ms))
    }
}

/// A bounded list with one loss and one delay for each bucket and cause.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gaps(pub Vec<Gap>);

impl Gaps {
    /// Adds a gap, or merges it into the matching one. If the list then exceeds its limit, the tenant with the most gaps loses
    /// its oldest.
    pub fn add(&mut self, new: Gap) {
        let is_same = |gap: &&mut Gap| gap.bucket == new.bucket && gap.cause == new.cause && (gap.lines == 0) == (new.lines == 0);
        if let Some(gap) = self.0.iter_mut().find(is_same) {
            gap.lines = gap.lines.saturating_add(new.lines);
            gap.from_ms = gap.from_ms.min(new.from_ms);
            gap.to_ms = gap.to_ms.max(new.to_ms);
            return;
        }
        self.0.push(new);
        if self.0.len() > GAPS_MAX {
            let mut counts = BTreeMap::<u64, usize>::new();
            for gap in &self.0 {
                *counts.entry(gap.tenant).or_default() += 1;
            }
            // The gap to drop sorts last. Within a tenant, a delay is dropped before a loss.
            self.0.sort_by_cached_key(|gap| (counts[&gap.tenant], gap.lines == 0, std::cmp::Reverse(gap.to_ms)));
            self.0.pop();
        }
    }

    fn unexpired(mut self, now: WallTime) -> Self {
        self.0.retain(|gap| {
            let kept_for = if gap.lines == 0 { DELAY_KEPT_FOR } else { KEPT_FOR };
            gap.age(now) < kept_for
        });
        self
    }

    /// Reads the gaps of all gateways.
    pub async fn load(first: &Store, now: WallTime) -> StoreResult<Self> {
        let (_, stored) = NOTE.load(NoteAccess::new(&first.core.catalog, TIMEOUT)).await.map_err(store_error)?;
        Ok(stored.unwrap_or_default().unexpired(now))
    }

    /// Adds these to the stored gaps. A retry after an unknown outcome can count their lines twice.
    pub async fn save(&self, first: &Store, now: WallTime) -> StoreResult<()> {
        let merge = |stored: Option<Self>| {
            if self.0.is_empty() {
                return None;
            }
            let mut merged = stored.unwrap_or_default().unexpired(now);
            for gap in &self.0 {
                merged.add(*gap);
            }
            Some(merged)
        };
        NOTE.update(NoteAccess::new(&first.core.catalog, TIMEOUT), merge).await.map(drop).map_err(store_error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAP: Gap = Gap { tenant: 1, bucket: BucketId(2), cause: Cause::QuotaExceeded, lines: 3, from_ms: 4, to_ms: 5 };

    #[test]
    fn the_note_keeps_its_encoding() {
        let text = r#"[{"tenant":1,"bucket":2,"cause":"QuotaExceeded","lines":3,"from_ms":4,"to_ms":5}]"#;
        assert_eq!(serde_json::to_string(&Gaps(vec![GAP])).unwrap(), text);
    }

    /// H4.
    #[test]
    fn losses_add_up_and_outlast_delays_and_the_gaps_of_another_tenant() {
        let mut gaps = Gaps(vec![GAP]);
        gaps.add(Gap { from_ms: 8, to_ms: 9, ..GAP });
        gaps.add(Gap { lines: 0, to_ms: 20, ..GAP });
        let sum = Gap { lines: 6, to_ms: 9, ..GAP };
        assert_eq!(gaps.clone().unexpired(WallTime(60_000)).0, [sum]);
        for number in 10..1020 {
            gaps.add(Gap { tenant: 7, bucket: BucketId(number), to_ms: number, ..GAP });
        }
        assert!(gaps.0.len() == GAPS_MAX && gaps.0.contains(&sum));
    }
}
