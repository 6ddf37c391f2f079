//! The bucket history: who deleted keys or changed a bucket's settings.

use cairn_admin_api::{BucketHistory, HistoryFilter, Limit, endpoints};

use super::{Administrator, PAGE_SIZE, keys};
use crate::reply::{Outcome, optional};
use crate::values::{Values, values};

pub async fn page(administrator: &Administrator<'_>) -> Outcome<impl Values> {
    let fields = &administrator.visit.fields;
    // White space can be part of a key.
    let (bucket, key, after) = (fields.typed("bucket"), fields.exact("key"), fields.typed("after"));
    let show = fields.typed("show").unwrap_or("key");
    let mut filter = HistoryFilter {
        tenant: Some(administrator.tenant().to_owned()),
        key: (show == "key" && !key.is_empty()).then(|| key.to_owned()),
        prefix: (show == "prefix").then(|| key.to_owned()),
        only: (show == "settings").then(|| show.to_owned()),
        since: None,
        after: after.map(str::to_owned),
        limit: Limit(PAGE_SIZE),
    };
    let mut history = None;
    if let Some(bucket) = bucket {
        let request = |filter: &HistoryFilter| endpoints::ListBucketHistory(bucket.to_owned(), filter.clone());
        history = optional(administrator.call(request(&filter)).await)?;
        // A long search returns empty pages, which must not read as "nothing is recorded".
        while let Some(found) = history.as_mut().filter(|found| found.items.is_empty() && found.next.is_some()) {
            filter.after = found.next.take();
            *found = BucketHistory { coverage: found.coverage.take(), ..administrator.call(request(&filter)).await? };
        }
    }
    let bucket_names = keys::bucket_names(administrator).await;
    administrator.with_tenants(values! { bucket, bucket_names, key, show, after, history }).await
}
