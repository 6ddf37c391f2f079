//! The operations on bucket configuration, public access and custom domains.

use cairn_admin_api::FailureCode::{Exists, InUse, NotFound};
use cairn_admin_api::{Empty, NewDomain, PublicAccessBlock, PublicPrefixes, SetBucketConfig};

use crate::call::{Call, WithBody};
use crate::handlers::{bucket_config, domains, private, public_access};
use crate::parameters::{BlockLevel, BucketConfigPath, BucketPath, BucketRemoval, DomainPath, InTenant, NoParameters, Page};
use crate::router::{Routes, operation};

pub(super) const GROUPS: [fn(Routes) -> Routes; 3] = [config_routes, access_routes, domain_routes];

fn config_routes(routes: Routes) -> Routes {
    const PATH: &str = "/v1/buckets/{name}/config/{kind}";
    routes
        .get(
            PATH,
            operation("getBucketConfig", "Get one kind of a bucket's configuration as S3's XML document.").fails(&[NotFound]),
            async |call: Call<BucketConfigPath, InTenant>| {
                bucket_config::get(call.admin.open()?, call.query.tenant.as_deref(), &call.path).await
            },
        )
        .post(
            PATH,
            operation("setBucketConfig", "Replace one kind of a bucket's configuration.").fails(&[NotFound, InUse]),
            "set a bucket's configuration",
            async |call: Call<BucketConfigPath, InTenant, SetBucketConfig>| {
                bucket_config::set(call.admin.open()?, call.query.tenant.as_deref(), &call.path, Some(&call.body.document)).await
            },
        )
        .delete(
            PATH,
            operation("deleteBucketConfig", "Delete one kind of a bucket's configuration, if it has one.").fails(&[NotFound]),
            "delete a bucket's configuration",
            async |call: Call<BucketConfigPath, InTenant>| {
                bucket_config::set(call.admin.open()?, call.query.tenant.as_deref(), &call.path, None).await
            },
        )
}

fn access_routes(routes: Routes) -> Routes {
    const PREFIXES: &str = "/v1/buckets/{name}/public-prefixes";
    routes
        .get(
            PREFIXES,
            operation("getPublicPrefixes", "Get the prefixes under which a bucket's objects are public.").fails(&[NotFound]),
            async |call: Call<BucketPath, InTenant>| {
                public_access::prefixes(call.admin.open()?, call.query.tenant.as_deref(), &call.path.name).await
            },
        )
        .post(
            PREFIXES,
            operation("setPublicPrefixes", "Replace a bucket's public prefixes. A Deny or a block overrides them.")
                .fails(&[NotFound, InUse]),
            "set a bucket's public prefixes",
            async |call: Call<BucketPath, InTenant, PublicPrefixes>| {
                let (tenant, prefixes) = (call.query.tenant.as_deref(), call.body.prefixes);
                public_access::set_prefixes(call.admin.open()?, tenant, &call.path.name, prefixes).await
            },
        )
        .delete(
            PREFIXES,
            operation("deletePublicPrefixes", "Delete all of a bucket's public prefixes.").fails(&[NotFound]),
            "delete a bucket's public prefixes",
            async |call: Call<BucketPath, InTenant>| {
                public_access::set_prefixes(call.admin.open()?, call.query.tenant.as_deref(), &call.path.name, Vec::new()).await
            },
        )
        .post(
            "/v1/buckets/{name}/make-private",
            operation("makeBucketPrivate", "End all anonymous access to a bucket, whatever grants it.").fails(&[NotFound]),
            "make a bucket private",
            async |call: Call<BucketPath, BucketRemoval, Empty>| {
                private::make_private(call.admin.open()?, &call.path.name, &call.query).await
            },
        )
        .get(
            "/v1/public-access-block",
            operation("getPublicAccessBlock", "Get the Block Public Access settings of a bucket, a tenant or the service.")
                .fails(&[NotFound]),
            async |call: Call<NoParameters, BlockLevel>| public_access::blocks(call.admin.open()?, &call.query).await,
        )
        .post(
            "/v1/public-access-block",
            operation("setPublicAccessBlock", "Set the Block Public Access settings of a bucket, a tenant or the service.")
                .fails(&[NotFound, InUse]),
            "set Block Public Access",
            async |call: Call<NoParameters, BlockLevel, PublicAccessBlock>| {
                public_access::set_block(call.admin.open()?, &call.query, call.body).await
            },
        )
}

fn domain_routes(routes: Routes) -> Routes {
    routes
        .get(
            "/v1/domains",
            operation("listDomains", "List the custom domains, ordered by name."),
            async |call: Call<NoParameters, Page>| domains::list(call.admin.open()?, call.query.after, call.query.limit.0).await,
        )
        .post(
            "/v1/domains",
            operation("addDomain", "Serve a bucket or its website on a custom domain. This makes nothing public.")
                .fails(&[NotFound, Exists, InUse]),
            "add a custom domain",
            async |call: WithBody<NewDomain>| domains::add(call.admin.open()?, call.body).await,
        )
        .delete(
            "/v1/domains/{domain}",
            operation("removeDomain", "Remove a custom domain.").fails(&[NotFound]),
            "remove a custom domain",
            async |call: Call<DomainPath>| domains::remove(call.admin.open()?, &call.path.domain).await,
        )
}
