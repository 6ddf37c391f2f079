//! The names that a form offers in a list. A list may be incomplete, so its field also accepts a typed name.

use std::collections::BTreeSet;

use cairn_s3_wire::client::Request;
use cairn_types::TenantId;
use cairn_types::records::{RemoteRecord, RemoteService};
use http::Method;
use serde_json::json;

use super::listing::{ENTRIES_MAX, Entry, Kind, Query};
use super::s3::S3Request;
use super::{User, folder};
use crate::reply::{Outcome, Reply};
use crate::values::{Values, values};
use crate::visit::Visit;

const REMOTES_MAX: u32 = 1000;

/// The buckets that the key can list.
pub async fn buckets(user: &User<'_>) -> Reply {
    let request = S3Request::new(user, Request::new(Method::GET, "/".to_owned()));
    let listing =
        request.query("max-buckets", &*ENTRIES_MAX.to_string()).parse("ListAllMyBucketsResult").await.unwrap_or_default();
    let entries = listing.child("Buckets").map_or(&[][..], |buckets| &buckets.children);
    Reply::Json(json!({ "choices": entries.iter().filter_map(|entry| entry.child_text("Name")).collect::<Vec<_>>() }))
}

/// The folders in the one that the field `prefix` names, in the bucket that the field `bucket` names.
pub async fn folders(user: &User<'_>) -> Outcome {
    let bucket = user.find_bucket(user.visit.fields.required("bucket")?).await?;
    let prefix = bucket.listable(folder::split(bucket.fields.exact("prefix")).0);
    let listing = Query { kind: Kind::Objects, prefix, has_folders: true }.page(&bucket, None, ENTRIES_MAX).await?;
    let folders: Vec<_> = listing.entries.into_iter().filter(Entry::is_folder).map(|entry| entry.key).collect();
    Ok(Reply::Json(json!({ "choices": folders })))
}

/// The remotes that an administrator has granted to the bucket's tenant (N6): those for replication with their buckets, or else
/// those for notifications.
pub async fn remotes(visit: &Visit, tenant: TenantId, replicates: bool) -> Option<impl Values + use<>> {
    let page = visit.services().ok()?.imports.remotes().list(None, REMOTES_MAX).await.ok()?;
    let mut remotes = BTreeSet::new();
    let mut buckets = BTreeSet::new();
    for (name, RemoteRecord { service, grants, .. }) in page.entries {
        if matches!(service, RemoteService::S3 { .. }) != replicates {
            continue;
        }
        for grant in grants.into_iter().filter(|grant| grant.tenant.is_none_or(|granted| granted == tenant)) {
            remotes.insert(name.clone());
            // For a pattern such as `logs-*`, the list offers its start, and the user types the rest.
            buckets.extend(grant.bucket.map(|pattern| pattern.trim_end_matches('*').to_owned()).filter(|name| !name.is_empty()));
        }
    }
    Some(values! { remotes, buckets })
}
