//! The configurations of many buckets in one response, for `cairn admin export`.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_admin_api::{BucketDocuments, BucketSearch, FailureCode, List, endpoints};
use cairn_s3::operation::ConfigDocument;
use cairn_store::api::{Bucket, ListBuckets, PublicAccessBlock};
use cairn_store::directory::find_tenant;

use super::{bucket_config, bucket_policy, manifests, public_access};
use crate::error::ApiResult;
use crate::lookup::by_database;
use crate::routes::Routes;
use crate::views::next_position;
use crate::{Services, outage};

/// A page ends early once its documents have this size, because clients limit the size of a response.
const PAGE_BYTES: usize = 4 << 20;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::ListBucketDocuments(query)| list(context.services()?, query).await)
}

async fn list(services: &Services, search: BucketSearch) -> ApiResult<List<BucketDocuments>> {
    let BucketSearch { tenant, prefix, after, limit } = search;
    let tenant = find_tenant(&services.first.store, tenant.as_deref()).await?.id;
    let prefix = prefix.unwrap_or_default();
    let request = ListBuckets { tenant, prefix, after, limit: limit.0, with_owners: false, with_config: true };
    let page = services.objects.list_buckets(request).await?;
    let mut next = next_position(&page, |last| last.name.to_string());
    let inherited = services.directory.inherited_blocks(&[tenant]).await?[&tenant];

    // The first database has only the names of the other databases' buckets.
    let mut groups = by_database(page.entries.iter().map(|entry| entry.id));
    groups.remove(&0);
    let mut elsewhere = BTreeMap::new();
    let mut unavailable = Vec::new();
    for (number, ids) in groups {
        match outage::read(services, number, services.stores.get(number)?.buckets_by_id(&ids)).await? {
            Some(mut found) => elsewhere.append(&mut found),
            None => unavailable.push(number),
        }
    }

    let mut items = Vec::new();
    let mut bytes = 0;
    for entry in page.entries {
        let bucket: Arc<Bucket> = match elsewhere.remove(&entry.id) {
            Some(found) => Arc::new(found.into()),
            None if entry.id.database() == 0 => entry,
            None => continue,
        };
        let item = match describe(services, &bucket, inherited).await {
            Err(error) if error.code == FailureCode::Internal => continue,
            item => item?,
        };
        bytes += item.documents.values().chain(&item.public_prefixes).map(String::len).sum::<usize>();
        items.push(item);
        if bytes >= PAGE_BYTES {
            next = Some(bucket.name.to_string());
            break;
        }
    }
    Ok(List::new(items, next).without(unavailable))
}

async fn describe(services: &Services, bucket: &Bucket, inherited: PublicAccessBlock) -> ApiResult<BucketDocuments> {
    let mut documents = BTreeMap::new();
    for kind in ConfigDocument::ALL {
        if let Some(document) = bucket_config::read(services, kind, bucket).await? {
            documents.insert(kind.name.to_owned(), document);
        }
    }
    if let Some(document) = bucket_policy::view(bucket)?.document {
        documents.insert(bucket_policy::POLICY.to_owned(), document);
    }
    let block = inherited.union(bucket.public_access_block.unwrap_or(PublicAccessBlock::NONE));
    Ok(BucketDocuments {
        name: bucket.name.to_string(),
        documents,
        public_prefixes: public_access::prefixes_of(bucket)?,
        effective_block: public_access::view(block),
        acl: manifests::acl(bucket)?,
    })
}
