//! Makes a bucket private, for example when it outlives its Kubernetes resource (rule A3).

use cairn_admin_api::{Bucket, BucketRemoval, endpoints};
use cairn_store::api::Author;

use super::buckets;
use crate::Database;
use crate::error::ApiResult;
use crate::lookup::find_for_removal;
use crate::routes::Routes;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::MakeBucketPrivate(name, query, _)| {
        make_private(&context.author, context.database()?, &name, &query).await
    })
}

pub async fn make_private(author: &Author, database: &Database, name: &str, which: &BucketRemoval) -> ApiResult<Bucket> {
    database.directory.make_private(author, find_for_removal(database, name, which).await?.id).await?;
    buckets::get(database, which.tenant.as_deref(), name).await
}
