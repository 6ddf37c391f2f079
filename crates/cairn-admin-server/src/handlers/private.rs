//! Makes a bucket private, for example when it outlives its Kubernetes resource (rule A3).

use cairn_admin_api::{Bucket, BucketRemoval, endpoints};
use cairn_store::api::Author;

use super::buckets;
use crate::Services;
use crate::error::ApiResult;
use crate::lookup::find_for_removal;
use crate::routes::Routes;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::MakeBucketPrivate(name, query, _)| {
        make_private(&context.author, context.services()?, &name, &query).await
    })
}

pub async fn make_private(author: &Author, services: &Services, name: &str, which: &BucketRemoval) -> ApiResult<Bucket> {
    services.directory.make_private(author, find_for_removal(services, name, which).await?.id).await?;
    buckets::get(services, which.tenant.as_deref(), name).await
}
