//! A bucket's undo period and its kept versions (V1).

use std::time::Duration;

use cairn_admin_api::{
    Empty, FailureCode, InTenant, PurgeKeptVersions, PurgedVersions, UNDO_PERIOD_SECONDS_MAX, Undo, UndoPeriod, endpoints,
};
use cairn_catalog::KeptId;
use cairn_config::value::format_duration;
use cairn_store::api::{Author, Bucket, BucketConfigChange};
use cairn_store::directory::find_tenant;
use cairn_types::records::UndoRecord;
use cairn_types::{CatalogTime, WallTime};
use tokio::time::Instant;

use super::lifecycle::SCAN_TIME;
use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::lookup::{find_with_settings, parse_key_position, wall_time};
use crate::request::RequestContext;
use crate::routes::Routes;
use crate::views::iso8601;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::GetUndo(name, query)| status(context.services()?, &name, &query).await)
        .on(async |context, endpoints::SetUndoPeriod(name, query, body)| set_period(&context, &name, &query, body).await)
        .on(async |context, endpoints::PurgeKeptVersions(name, query, body)| {
            Box::pin(purge(&context.author, context.services()?, &name, &query, body)).await
        })
}

async fn find(services: &Services, name: &str, query: &InTenant) -> ApiResult<Bucket> {
    find_with_settings(services, &find_tenant(&services.first.store, query.tenant.as_deref()).await?, name).await
}

async fn status(services: &Services, name: &str, query: &InTenant) -> ApiResult<Undo> {
    let bucket = find(services, name, query).await?;
    let store = services.stores.get(bucket.id.database())?;
    let status = store.undo_status(&bucket, wall_time()).await?;
    let kept = store.usage(bucket.id).await?.kept;
    Ok(Undo {
        period_seconds: status.period.as_secs(),
        kept_versions: kept.versions,
        kept_bytes: kept.bytes(),
        complete_since: if status.period.is_zero() { None } else { Some(iso8601(status.complete_since.0)) },
        shortened: status.is_shortened,
    })
}

async fn set_period(context: &RequestContext, name: &str, query: &InTenant, request: UndoPeriod) -> ApiResult<Empty> {
    let services = context.services()?;
    let bucket = find(services, name, query).await?;
    let of_store = services.first.store.config().undo.period;
    let change = match request.period_seconds {
        None => BucketConfigChange::delete::<UndoRecord>(),
        Some(seconds) if seconds > UNDO_PERIOD_SECONDS_MAX => {
            return Err(ApiError::invalid("an undo period can be at most 365 days"));
        }
        // No quota or bill counts kept versions, so a longer period would be free storage (M6).
        Some(seconds) if context.caller.is_confined() && seconds > of_store.as_secs() => {
            let most = format_duration(of_store);
            let message = format!("only a store administrator can set an undo period above the store's, which is {most}");
            return Err(ApiError::new(FailureCode::Forbidden, message));
        }
        Some(seconds) => BucketConfigChange::put(&UndoRecord::new(Duration::from_secs(seconds))),
    };
    services.objects.change_bucket_config(&context.author, bucket.id, change).await?;
    Ok(Empty {})
}

async fn purge(
    author: &Author,
    services: &Services,
    name: &str,
    query: &InTenant,
    request: PurgeKeptVersions,
) -> ApiResult<PurgedVersions> {
    let mut after = request.after.as_deref().map(parse_position).transpose()?;
    let bucket = find(services, name, query).await?.id;
    let store = services.stores.get(bucket.database())?;
    let prefix = request.prefix.unwrap_or_default();
    let deadline = Instant::now() + SCAN_TIME;
    let mut total = PurgedVersions::default();
    loop {
        let (size, next) = store.purge_kept(request.apply.then_some(author), bucket, &prefix, after).await?;
        total.versions += size.versions;
        total.bytes += size.bytes();
        if next.is_none() || Instant::now() >= deadline {
            return Ok(PurgedVersions { next: next.as_ref().map(position), ..total });
        }
        after = next;
    }
}

fn position(id: &KeptId) -> String {
    format!("{}:{}:{}:{}", id.key, id.sequence, id.until.0, id.removed.0)
}

fn parse_position(text: &str) -> ApiResult<KeptId> {
    let (rest, removed): (String, _) = parse_key_position(text)?;
    let (rest, until): (String, _) = parse_key_position(&rest)?;
    let (key, sequence) = parse_key_position(&rest)?;
    Ok(KeptId { key, sequence, until: WallTime(until), removed: CatalogTime(removed) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_keeps_the_colons_of_its_key() {
        let id = KeptId { key: "a:1:2:".parse().unwrap(), sequence: 3, until: KeptId::FOR_EVER, removed: CatalogTime(4) };
        assert_eq!(parse_position(&position(&id)).ok(), Some(id));
        assert!(parse_position("a:1:2").is_err());
    }
}
