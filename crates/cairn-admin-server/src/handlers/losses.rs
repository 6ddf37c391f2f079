//! The verdict on health, the list of lost objects, and the acceptance of losses (B15, B16).

use std::collections::btree_map::{BTreeMap, Entry};
use std::time::Duration;

use cairn_admin_api::{self as api, AcceptLosses, AcceptedLosses, DataState, List, LossState, LostObject, endpoints};
use cairn_store::losses::{Condition, CopyState, Cursor, Figures, Holder, Stage, UnreadableVersion, Verdict};
use cairn_types::{BucketId, ZoneIndex};
use tokio::time::Instant;

use super::impact;
use crate::error::{ApiError, ApiResult};
use crate::routes::Routes;
use crate::views::{amount, figures};
use crate::{Admin, Database, Services, outage};

/// A request for a page of lost objects scans for about this long.
const SCAN_TIME: Duration = Duration::from_secs(2);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::GetWeakPoints()| weak_points(&context.admin).await)
        .on(async |context, endpoints::ListLosses(query)| list(context.services()?, query.after.as_deref(), query.limit.0).await)
        .on(async |context, endpoints::AcceptLosses(body)| accept(&context.admin, context.services()?, body).await)
}

async fn weak_points(admin: &Admin) -> ApiResult<api::WeakPoints> {
    let services = admin.services()?;
    let (mut found, quorums) = tokio::join!((admin.config.weak_points)(), Box::pin(super::quorums::all(admin, services)));
    found.reasons.splice(..0, quorums.iter().filter_map(api::Quorum::finding));
    Ok(found)
}

/// The worse of two states. `Unknown` sorts after `AtRisk`, but must not hide a known risk (B16).
fn worse(one: DataState, other: DataState) -> DataState {
    match one.max(other) {
        DataState::Unknown if one.min(other) == DataState::AtRisk => DataState::AtRisk,
        worst => worst,
    }
}

/// The API's form of one database's verdict.
pub fn verdict(verdict: &Verdict) -> api::Verdict {
    let chunks = match verdict.figures {
        _ if verdict.unreadable_chunks() > 0 => DataState::Unreadable,
        None if verdict.found.at_risk.chunks > 0 => DataState::AtRisk,
        None => DataState::Unknown,
        Some(figures) if figures.at_risk.chunks > 0 => DataState::AtRisk,
        Some(_) if verdict.is_healthy() => DataState::Healthy,
        Some(_) => DataState::Degraded,
    };
    let [catalog, master_key] = [verdict.catalog(), verdict.master_key()].map(|condition| match condition {
        Condition::Healthy | Condition::Unneeded | Condition::Accepted => None,
        Condition::Degraded => Some(DataState::Degraded),
        Condition::AtRisk => Some(DataState::AtRisk),
        Condition::Unavailable | Condition::Lost => Some(DataState::Unreadable),
    });
    // `None` means no problem and sorts first, so `max` selects the worse of the two.
    let state = catalog.max(master_key).map_or(chunks, |metadata| worse(metadata, chunks));
    let found = if verdict.figures.is_none() && !verdict.found.is_healthy() { Some(figures(verdict.found)) } else { None };
    api::Verdict { state, figures: verdict.figures.map(figures), found, age_seconds: verdict.age.as_secs(), catalog, master_key }
}

pub fn has_corrupt_catalog(verdict: &Verdict, zone: ZoneIndex) -> bool {
    verdict.metadata.is_some_and(|metadata| metadata.catalogs[zone.get()] == CopyState::Unverified)
}

/// What the verdict knows of a zone's catalog and key shares, if they are not intact.
pub fn zone_notices(verdict: &Verdict, zone: ZoneIndex) -> Vec<String> {
    let Some(metadata) = verdict.metadata else { return Vec::new() };
    let mut notices = Vec::new();
    if has_corrupt_catalog(verdict, zone) {
        notices.push(api::CORRUPT_CATALOG_NOTICE.to_owned());
    }
    match metadata.key_shares[zone.get()] {
        CopyState::Missing => notices.push("it lacks its share of a master key".to_owned()),
        CopyState::Unverified => notices.push("it is unknown whether it has its shares of the master keys".to_owned()),
        _ => {}
    }
    notices
}

/// The verdict on a database that cannot be read now. It keeps the problems that were known.
pub fn without_figures(verdict: api::Verdict) -> api::Verdict {
    let found = verdict.figures.or(verdict.found).filter(|found| *found != api::Figures::default());
    api::Verdict { state: worse(verdict.state, DataState::Unknown), figures: None, found, ..verdict }
}

/// The verdict on two databases together.
pub fn merge(one: api::Verdict, other: api::Verdict) -> api::Verdict {
    let figures = one.figures.zip(other.figures).map(|(one, other)| one + other);
    let found = one.figures.or(one.found).unwrap_or_default() + other.figures.or(other.found).unwrap_or_default();
    api::Verdict {
        state: worse(one.state, other.state),
        figures,
        found: if figures.is_none() && found != api::Figures::default() { Some(found) } else { None },
        age_seconds: one.age_seconds.max(other.age_seconds),
        catalog: one.catalog.max(other.catalog),
        master_key: one.master_key.max(other.master_key),
    }
}

#[allow(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn unavailable(error: impl ToString) -> ApiError {
    ApiError::unavailable(error.to_string())
}

/// The tables that the scan for lost objects reads, each with the letter that stands for it in a page position.
const STAGES: [(Stage, &str); 3] = [(Stage::Current, "c"), (Stage::Noncurrent, "n"), (Stage::Uploads, "u")];

/// A position is the database's number, the table, and the last row in hexadecimal, with dots between them.
pub(crate) fn position(number: usize, Cursor { stage, after }: &Cursor) -> String {
    format!("{number}.{}.{}", STAGES[*stage as usize].1, hex::encode(after.as_deref().unwrap_or_default()))
}

pub(crate) fn parse_position(text: &str) -> Option<(usize, Cursor)> {
    let [number, table, after] = text.split('.').collect::<Vec<_>>()[..] else { return None };
    let (stage, _) = STAGES.into_iter().find(|(_, name)| *name == table)?;
    let after = if after.is_empty() { None } else { Some(hex::decode(after).ok()?.into()) };
    Some((number.parse().ok()?, Cursor { stage, after }))
}

async fn list(services: &Services, after: Option<&str>, limit: u32) -> ApiResult<List<LostObject>> {
    let invalid = || ApiError::invalid("`after` must be the `next` of the previous page");
    let (start_number, mut cursor) = match after {
        Some(text) => parse_position(text).ok_or_else(invalid)?,
        None => (0, Cursor::default()),
    };
    let mut page =
        LossPage { items: Vec::new(), names: BTreeMap::new(), limit: limit as usize, deadline: Instant::now() + SCAN_TIME };
    let mut unavailable = Vec::new();
    for (number, database) in services.databases().enumerate().skip(start_number) {
        let scan = Box::pin(page.scan(services, database, std::mem::take(&mut cursor)));
        let Some(next) = outage::read(services, number, scan).await? else {
            unavailable.push(number);
            continue;
        };
        if let Some(next) = next {
            return Ok(List::new(page.items, Some(position(number, &next))).without(unavailable));
        }
    }
    Ok(List::new(page.items, None).without(unavailable))
}

/// A page of lost objects while it is being filled.
struct LossPage {
    items: Vec<LostObject>,
    names: BTreeMap<BucketId, Option<BucketNames>>,
    limit: usize,
    deadline: Instant,
}

impl LossPage {
    /// Adds the lost objects of one database. Returns where the next page starts, if this one ends in that database.
    async fn scan(&mut self, services: &Services, database: &Database, cursor: Cursor) -> ApiResult<Option<Cursor>> {
        let replicator = database.store.replicator();
        let verdict = replicator.verdict().await;
        let losses = replicator.losses().await.map_err(unavailable)?;
        // Only current figures can prove that nothing is lost.
        let shows_no_loss =
            verdict.figures.is_some_and(|figures: Figures| figures.unreadable.chunks + figures.accepted.chunks == 0);
        if shows_no_loss && verdict.age.is_zero() {
            return Ok(None);
        }
        let mut next = Some(cursor);
        while let Some(from) = next {
            let room = self.limit - self.items.len();
            let (versions, rest) = database.store.unreadable_versions(from, &losses).await?;
            next = rest;
            for version in versions.iter().take(room) {
                let found = lost_object(services, version, &mut self.names).await?;
                self.items.extend(found);
            }
            // If these versions have used up the room, the next page starts after the last one that fitted.
            if let Some(last) = versions.get(room - 1) {
                return Ok(Some(last.cursor.clone()));
            }
            if next.is_some() && Instant::now() >= self.deadline {
                return Ok(next);
            }
        }
        Ok(None)
    }
}

#[derive(Clone)]
struct BucketNames {
    tenant: String,
    bucket: String,
    trash_id: Option<String>,
}

async fn lost_object(
    services: &Services,
    found: &UnreadableVersion,
    names: &mut BTreeMap<BucketId, Option<BucketNames>>,
) -> ApiResult<Option<LostObject>> {
    if let Entry::Vacant(entry) = names.entry(found.bucket) {
        entry.insert(bucket_names(services, found.bucket).await?);
    }
    let state = match found.condition {
        Condition::Accepted => LossState::Accepted,
        Condition::Unavailable => LossState::Unavailable,
        _ => LossState::Lost,
    };
    let (version_id, upload_id) = match found.holder {
        Holder::Version(id) => (id.to_string(), None),
        Holder::Upload(id) => (String::new(), Some(id.to_string())),
    };
    let key = found.key.clone();
    let bytes = found.length;
    let Some(BucketNames { tenant, bucket, trash_id }) = names[&found.bucket].clone() else { return Ok(None) };
    Ok(Some(LostObject { tenant, bucket, trash_id, key, version_id, upload_id, bytes, state }))
}

/// `None` if the bucket was deleted meanwhile.
async fn bucket_names(services: &Services, bucket: BucketId) -> ApiResult<Option<BucketNames>> {
    let holder = services.databases().nth(bucket.database()).unwrap_or(&services.first);
    let Some(record) = holder.catalog.bucket(bucket).await.map_err(unavailable)?.map(|found| found.record) else {
        return Ok(None);
    };
    let (tenant, name, trash_id) = match record.trashed {
        Some(trashed) => (trashed.tenant, trashed.name, Some(record.name.to_string())),
        None => (record.tenant, record.name, None),
    };
    let tenant = services.directory.tenant(tenant).await?.map_or_else(|| tenant.0.to_string(), |found| found.name.to_string());
    Ok(Some(BucketNames { tenant, bucket: name.to_string(), trash_id }))
}

async fn accept(admin: &Admin, services: &Services, AcceptLosses { confirm }: AcceptLosses) -> ApiResult<AcceptedLosses> {
    let scans: Vec<_> = services.databases().map(|database| database.store.find_losses()).collect();
    let found = tokio::time::timeout(impact::WAIT_MAX, futures::future::try_join_all(scans)).await;
    let found = found.map_err(|_| impact::still_counting(services, "the lost data"))??;
    let _guards = admin.locks.take(services, if confirm { &[api::Lock::Zones] } else { &[] }).await;
    let mut lost = api::Amount::default();
    for (database, found) in services.databases().zip(found) {
        lost = lost + amount(database.store.accept_found(found, !confirm).await?);
    }
    Ok(AcceptedLosses { done: confirm, lost })
}

#[cfg(test)]
mod tests {
    use cairn_store::losses::Amount;

    use super::*;

    #[test]
    fn b16_partial_figures_show_a_risk_and_never_its_absence() {
        let one = Amount { chunks: 1, bytes: 1 };
        let partial = |found| verdict(&Verdict { found, ..Verdict::default() });
        let degraded = partial(Figures { degraded: one, ..Figures::default() });
        let at_risk = partial(Figures { degraded: one, at_risk: one, ..Figures::default() });
        let unreadable = partial(Figures { unreadable: one, ..Figures::default() });
        assert_eq!(
            [degraded.state, at_risk.state, unreadable.state],
            [DataState::Unknown, DataState::AtRisk, DataState::Unreadable]
        );
        let both = merge(degraded, at_risk);
        assert_eq!((both.state, both.figures, both.found.unwrap().degraded.chunks), (DataState::AtRisk, None, 2));
    }

    #[test]
    fn b16_an_unavailable_database_is_never_healthy() {
        let figures = Some(api::Figures::default());
        let healthy =
            api::Verdict { state: DataState::Healthy, figures, found: None, age_seconds: 0, catalog: None, master_key: None };
        let both = merge(healthy, without_figures(healthy));
        assert_eq!((both.state, both.figures), (DataState::Unknown, None));
        assert_eq!(without_figures(api::Verdict { state: DataState::Unreadable, ..healthy }).state, DataState::Unreadable);
    }
}
