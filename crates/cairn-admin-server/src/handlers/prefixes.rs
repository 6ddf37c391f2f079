//! The usage of a bucket by prefix.

use std::collections::BTreeMap;

use cairn_admin_api::{List, PrefixFilter, PrefixUsage, endpoints};
use cairn_store::directory::{find_bucket, find_tenant};
use cairn_types::ObjectKey;
use cairn_types::records::VersionRow;

use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::routes::Routes;
use crate::views::next_position;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::GetPrefixUsage(name, query)| list(context.services()?, &name, query).await)
}

/// The usage of one key, summed over its versions and delete markers. They arrive newest first.
#[derive(Default)]
struct OfKey {
    usage: PrefixUsage,
    has_newer: bool,
}

impl OfKey {
    fn add(&mut self, row: &VersionRow) {
        match row {
            VersionRow::Version(version) if self.has_newer => {
                self.usage.noncurrent_versions += 1;
                self.usage.noncurrent_bytes += version.summary.length;
            }
            VersionRow::Version(version) => {
                self.usage.objects = 1;
                self.usage.object_bytes = version.summary.length;
            }
            VersionRow::Marker(_) => {}
        }
        self.has_newer = true;
    }
}

async fn list(services: &Services, name: &str, filter: PrefixFilter) -> ApiResult<List<PrefixUsage>> {
    let bucket =
        find_bucket(&services.first.store, &find_tenant(&services.first.store, filter.tenant.as_deref()).await?, name).await?.id;
    let after = filter.after.as_deref().map(str::parse::<ObjectKey>).transpose();
    let after = after.map_err(|_| ApiError::invalid("`after` must be the `next` value of a page of prefixes"))?;
    let store = services.stores.get(bucket.database())?;
    let parent = filter.prefix.unwrap_or_default();
    let page = store.fold_keys(bucket, parent.as_str(), after, |of_key: &mut OfKey, _, row| of_key.add(&row)).await?;
    let mut sums = BTreeMap::<&str, PrefixUsage>::new();
    for (key, of_key) in &page.entries {
        let slash = key.as_str().strip_prefix(&parent).and_then(|rest| rest.find('/'));
        let prefix = slash.map_or(parent.as_str(), |slash| &key.as_str()[..=parent.len() + slash]);
        sums.entry(prefix).or_default().add(&of_key.usage);
    }
    let items = sums.into_iter().map(|(prefix, sum)| PrefixUsage { prefix: prefix.to_owned(), ..sum }).collect();
    Ok(List::new(items, next_position(&page, |(key, _)| key.as_str().to_owned())))
}
