//! The deadline by which a person must sign on again, or their keys expire (K4, ADR 114).
//!
//! Each request with such a key compares the deadline with both clocks (T1), so the expiry needs no job.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_catalog::StoreSettingName;
use cairn_types::records::{OfStore, PersonRecord, Registered, SignOnDeadlineRecord};
use cairn_types::{Now, WallTime};

use crate::api::{Author, SettingCondition, StoreError, StoreResult, StoreSettings as _, unless_conflict};
use crate::core::Core;
use crate::store::Store;

/// How long a person's keys work after a sign-on.
pub(super) const SIGN_ON_PERIOD: Duration = Duration::from_hours(90 * 24);

/// Whether either clock has reached a deadline (T1).
pub(super) fn has_passed(deadline: Now, now: Now) -> bool {
    deadline.catalog <= now.catalog || deadline.wall <= now.wall
}

/// `recorded` is the person's own record, or else that of the upgrade. A gateway of release 0.7.0 records a sign-on only in the
/// person's record, so a later time there postpones the deadline.
fn deadline_of(person: &PersonRecord, recorded: SignOnDeadlineRecord) -> Now {
    let Now { catalog, wall } = recorded.deadline;
    let delay = person.last_sign_on.map_or_default(|time| time.after(SIGN_ON_PERIOD).since(wall));
    Now { catalog: catalog.after(delay), wall: wall.after(delay) }
}

async fn read<T: Registered<OfStore>>(core: &Core, name: &str) -> StoreResult<Option<T>> {
    let name = StoreSettingName { kind: T::KIND.number, name: name.to_owned() };
    let stored = core.query(|catalog| catalog.store_setting(name.clone())).await?;
    Ok(stored.as_ref().map(T::decode).transpose()?)
}

/// Returns the record with this name, and the person's deadline if they have one. It bypasses the cache, because a sign-on does
/// not raise the settings epoch.
pub(super) async fn person_with_deadline(core: &Core, name: &str) -> StoreResult<Option<(PersonRecord, Option<Now>)>> {
    let (person, own) = futures::try_join!(read::<PersonRecord>(core, name), read::<SignOnDeadlineRecord>(core, name))?;
    let Some(person) = person else { return Ok(None) };
    let recorded = if own.is_some() { own } else { read(core, SignOnDeadlineRecord::UPGRADE).await? };
    let deadline = recorded.map(|recorded| deadline_of(&person, recorded));
    Ok(Some((person, deadline)))
}

impl Store {
    /// Starts the period of the people who have no deadline of their own, unless it has started. Call it when a gateway starts,
    /// and when the store's format has risen.
    pub async fn start_sign_on_period(&self, wall: WallTime) -> StoreResult<()> {
        let name = SignOnDeadlineRecord::UPGRADE;
        if self.current_setting::<SignOnDeadlineRecord>(name).await?.is_some()
            || self.list_settings::<PersonRecord>("", None, 1).await?.entries.is_empty()
        {
            return Ok(());
        }
        unless_conflict(self.set_sign_on_deadline(Author::SETUP, name, wall, SettingCondition::Absent).await).map(drop)
    }

    /// Stores the end of a period that starts at `wall`, if the store's format can hold it (U1).
    pub(super) async fn set_sign_on_deadline(
        &self,
        author: &Author,
        name: &str,
        wall: WallTime,
        condition: SettingCondition,
    ) -> Result<(), StoreError> {
        let catalog = self.core.query(|catalog| catalog.time()).await?;
        let record = SignOnDeadlineRecord { deadline: Now { catalog, wall }.deadline(SIGN_ON_PERIOD) };
        self.put_setting(author, name, &record, condition).await
    }

    /// Returns the people whose records' names have this prefix, with their deadlines, by those names.
    pub(super) async fn sign_on_deadlines(&self, prefix: &str) -> StoreResult<BTreeMap<String, (PersonRecord, Now)>> {
        let people = self.all_settings::<PersonRecord>(prefix).await?;
        if people.is_empty() {
            return Ok(BTreeMap::new());
        }
        let own = BTreeMap::from_iter(self.all_settings::<SignOnDeadlineRecord>(prefix).await?);
        let of_upgrade = self.current_setting::<SignOnDeadlineRecord>(SignOnDeadlineRecord::UPGRADE).await?;
        let with_deadline = |(name, person): (String, PersonRecord)| {
            let deadline = deadline_of(&person, own.get(&name).copied().or(of_upgrade)?);
            Some((name, (person, deadline)))
        };
        Ok(people.into_iter().filter_map(with_deadline).collect())
    }
}

#[cfg(test)]
mod tests {
    use cairn_types::CatalogTime;

    use super::*;

    const DAY: u64 = 86_400_000;

    fn day(catalog: u64, wall: u64) -> Now {
        Now { catalog: CatalogTime(catalog * DAY), wall: WallTime(wall * DAY) }
    }

    /// K4.
    #[test]
    fn the_later_of_the_record_and_the_last_sign_on_counts() {
        let recorded = SignOnDeadlineRecord { deadline: day(180, 190) };
        for (last_sign_on, expected) in [(None, day(180, 190)), (Some(5), day(180, 190)), (Some(130), day(210, 220))] {
            let person = PersonRecord { last_sign_on: last_sign_on.map(|days| WallTime(days * DAY)), ..PersonRecord::default() };
            assert_eq!(deadline_of(&person, recorded), expected);
        }
    }

    /// T1.
    #[test]
    fn either_clock_ends_the_period() {
        let passed = [day(89, 89), day(90, 1), day(1, 90)].map(|now| has_passed(day(90, 90), now));
        assert_eq!(passed, [false, true, true]);
    }
}
