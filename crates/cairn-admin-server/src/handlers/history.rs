//! The bucket history (ADR 72).

use std::time::Duration;

use cairn_admin_api::{BucketHistory, HistoryCoverage, HistoryFilter, HistoryGap, HistoryItem, endpoints};
use cairn_store::directory::{bucket_by_name, find_tenant};
use cairn_store::history::{Change, Detail, Gap, HistoryQuery, STORE_ADMINISTRATOR, Selection};
use cairn_types::WallTime;
use cairn_types::records::{Caller, DroppedRecord, Effect};

use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::lookup::wall_time;
use crate::routes::Routes;
use crate::views::iso8601;

/// The setting names under which earlier releases recorded some changes of a policy. The API shows them as `policy`.
const POLICY_NAMES: [&str; 2] =
    ["binding a policy to its principals", "a policy with an action or a condition key that a later release added"];

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListBucketHistory(name, filter)| {
            Box::pin(get(context.services()?, Some(name.as_str()), filter, context.caller.is_confined())).await
        })
        .on(async |context, endpoints::ListTenantHistory(filter)| {
            Box::pin(get(context.services()?, None, filter, context.caller.is_confined())).await
        })
}

async fn get(services: &Services, name: Option<&str>, filter: HistoryFilter, is_confined: bool) -> ApiResult<BucketHistory> {
    let HistoryFilter { tenant, key, prefix, only, access_key_id, since, after, limit } = filter;
    let access_key_id = access_key_id.map(|id| id.trim().to_owned());
    if access_key_id.as_deref() == Some("") {
        return Err(ApiError::invalid("the access key ID is empty"));
    }
    let selection = match (key, prefix, only) {
        (None, None, None) => Selection::All,
        (Some(key), None, None) if key.is_empty() => return Err(ApiError::invalid("the key is empty")),
        (Some(key), None, None) => Selection::Key(key),
        (None, Some(prefix), None) => Selection::Prefix(prefix),
        (None, None, Some(only)) if only.eq_ignore_ascii_case("settings") => Selection::Settings,
        _ => return Err(ApiError::invalid("set at most one of `key`, `prefix` and `only=settings`")),
    };
    let since = match since {
        Some(text) => cairn_config::value::past_time(&text, Duration::from_millis(wall_time().0))
            .map_err(|error| ApiError::invalid(format!("the time is invalid: {error}")))?,
        None => Duration::ZERO,
    };
    let from = after.map(|text| text.parse()).transpose();
    let from = from.map_err(|()| ApiError::invalid("`after` must be the `next` value of the previous response"))?;
    let bucket = name.map(str::parse::<cairn_types::BucketName>).transpose();
    let bucket = bucket.map_err(|error| ApiError::invalid(error.to_string()))?;
    let tenant = find_tenant(&services.first.store, tenant.as_deref()).await?;
    let since = WallTime(since.as_millis() as u64);
    let limit = limit.0 as usize;
    let query = HistoryQuery { tenant: tenant.id, bucket, selection, access_key_id, since, from, limit };

    let is_first_page = from.is_none();
    let coverage = if is_first_page { Some(services.history.settle(&query).await?) } else { None };
    let page = services.history.page(&query).await?;
    // A misspelled name must not read as a bucket in which nothing was deleted.
    if is_first_page
        && page.changes.is_empty()
        && let Some(name) = query.bucket.clone()
        && bucket_by_name(&services.first.store, tenant.id, &name).await?.is_none()
    {
        let any = HistoryQuery { selection: Selection::All, access_key_id: None, since: WallTime::default(), limit: 1, ..query };
        if services.history.page(&any).await?.changes.is_empty() {
            return Err(ApiError::not_found(format!("the tenant {} has no bucket {name}, and no history of one", tenant.name)));
        }
    }
    Ok(BucketHistory {
        items: page.changes.into_iter().map(|change| item(change, name.is_none(), is_confined)).collect(),
        next: page.next.map(|position| position.to_string()),
        coverage: coverage.map(|coverage| HistoryCoverage {
            since: iso8601(coverage.since.0),
            gaps: coverage.gaps.into_iter().map(|found| gap(found, "changes", is_confined)).collect(),
            overwrites_since: coverage.overwrites_since.map(|time| iso8601(time.0)),
            overwrite_gaps: coverage.overwrite_gaps.into_iter().map(|found| gap(found, "overwrites", is_confined)).collect(),
        }),
    })
}

/// Hides a store administrator's credentials and address from a tenant administrator (K4).
fn visible(caller: Caller, is_confined: bool) -> Caller {
    if is_confined && caller.name == STORE_ADMINISTRATOR { Caller { name: caller.name, ..Caller::default() } } else { caller }
}

fn item(Change { bucket, operation, detail, caller, entry }: Change, names_bucket: bool, is_confined: bool) -> HistoryItem {
    let Caller { name, access_key_id, session, address } = visible(caller, is_confined);
    let detail = match detail {
        Detail::Setting(names) => Detail::Setting(POLICY_NAMES.iter().fold(names, |names, old| names.replace(old, "policy"))),
        other => other,
    };
    let result = match entry.effect {
        Effect::Deleted => "deleted",
        Effect::Overwritten => "overwritten",
        Effect::MarkerAdded => "marker-added",
        Effect::MarkerRemoved => "marker-removed",
        Effect::Changed if !entry.key.is_empty() => "restored",
        Effect::Changed if matches!(detail, Detail::Access(_)) => "access-granted",
        Effect::Changed => "changed",
        Effect::Unknown => "unknown",
    };
    HistoryItem {
        bucket_name: names_bucket.then_some(bucket),
        time: iso8601(entry.time.0),
        operation,
        result: result.to_owned(),
        settings: if let Detail::Setting(names) = &detail { names.split(',').map(str::to_owned).collect() } else { Vec::new() },
        other_name: if let Detail::RestoredFrom(name) | Detail::RestoredAs(name) = &detail { Some(name.clone()) } else { None },
        detail: describe(detail),
        key: if entry.key.is_empty() { None } else { Some(entry.key) },
        version_id: entry.version_id.map(|id| id.to_string()),
        caller: name,
        access_key_id,
        session,
        address,
        request_id: if entry.request_id.is_empty() { None } else { Some(entry.request_id) },
    }
}

fn describe(detail: Detail) -> Option<String> {
    Some(match detail {
        Detail::None => return None,
        Detail::Setting(names) => names.replace(',', ", "),
        Detail::Access(text) => text,
        Detail::Trashed => "moved to the trash".to_owned(),
        Detail::Deleted => "the bucket was deleted".to_owned(),
        Detail::InTrash => "purged from the trash".to_owned(),
        Detail::RestoredFrom(name) => format!("its earlier history is under the name {name}"),
        Detail::RestoredAs(name) => format!("its later history is under the name {name}"),
    })
}

fn gap(gap: Gap, what: &str, is_confined: bool) -> HistoryGap {
    let dropped = |DroppedRecord { caller, count, first, last }, place: &str| {
        let Caller { name, access_key_id, address, .. } = visible(caller, is_confined);
        let key = access_key_id.map_or_default(|id| format!(" with the key {id}"));
        let from = address.map_or_default(|address| format!(", the last one from {address}"));
        let first = iso8601(first.0);
        let last = iso8601(last.0);
        format!("the size limit has removed {what} that {name} made{place}{key}: {count} between {first} and {last}{from}")
    };
    let (cause, message) = match gap {
        Gap::OlderRelease(time) => (
            "older-release",
            format!(
                "release 0.5.0 served until {}, so changes before then may be missing, such as the deletions of imports",
                iso8601(time.0)
            ),
        ),
        Gap::Dropped(record) => ("size-limit", dropped(record, "")),
        Gap::DroppedInTenant(record) => ("size-limit", dropped(record, " in this or another bucket")),
        Gap::Silent(time) => (
            "gateway-silent",
            format!(
                "a gateway has crashed or does not respond, so changes may be missing that it made after {}",
                iso8601(time.0)
            ),
        ),
        Gap::Lost { first, last } => {
            ("gateway-memory", format!("a gateway could not save {what} between {} and {}", iso8601(first.0), iso8601(last.0)))
        }
    };
    HistoryGap { cause: cause.to_owned(), message }
}
