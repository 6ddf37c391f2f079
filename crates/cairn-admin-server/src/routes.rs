//! Every operation of the API, declared once: method, path, OpenAPI id and summary, specific errors, and handler.
//!
//! The handler's [`Call`] type and its result define the parameters, the request body and the response in the OpenAPI document.
//! `post` and `delete` also take the `action` that the audit log records.

mod public;

use cairn_admin_api::FailureCode::{Exists, InUse, NotFound, Retained, TooManyBuckets};
use cairn_admin_api::{
    AdoptTenant, DrainServer, Empty, ExpireKey, GiveUpVolumes, NarrowKey, NewAccount, NewAudit, NewBucket, NewKey, NewMigration,
    NewRole, NewTenant, ObjectLock, Quota, ReplaceZone, RestoreBucket, RestoredCatalog, ReviewedCatalog, SetVersioning,
    TenantQuota,
};

use crate::call::{Call, WithBody};
use crate::handlers::{audit, buckets, clusters, directory, explain, keys, migration, roles, trash, upgrade, zones};
use crate::openapi;
use crate::parameters::{
    AccountPath, BucketFilter, BucketPath, BucketRemoval, InTenant, KeyFilter, KeyOwner, KeyPath, NoParameters, Page, RoleFilter,
    RolePath, TenantFilter, TenantPath, TrashOwner, TrashPath, ZonePath,
};
use crate::router::{Routes, operation};

/// All routes.
pub fn all() -> Routes {
    let groups = [zone_routes, audit_routes, migration_routes, upgrade_routes, tenant_routes, key_routes, bucket_routes];
    let groups = groups.into_iter().chain([
        crate::handlers::encryption::routes as fn(Routes) -> Routes,
        crate::handlers::backup::routes,
        crate::handlers::identity_imports::routes,
        crate::console::routes,
        crate::handlers::jobs::routes,
        crate::handlers::losses::routes,
        crate::handlers::remotes::routes,
        crate::handlers::changes::routes,
        crate::handlers::imports::routes,
        crate::handlers::storage_classes::routes,
        crate::handlers::metering::routes,
        crate::handlers::limits::routes,
    ]);
    groups.chain(public::GROUPS).fold(lifecycle_routes(Routes::default()), |routes, add| add(routes)).get(
        "/v1/openapi.json",
        operation("getOpenapi", "Get this document."),
        async |_: Call| Ok(openapi::document()),
    )
}

fn zone_routes(routes: Routes) -> Routes {
    routes
        .get("/v1/zones", operation("getZones", "Get the status of the store and its three zones."), async |call: Call| {
            zones::status(&call.admin).await
        })
        .post(
            "/v1/zones/{name}/replace",
            operation(
                "replaceZone",
                "Rebuild a zone whose SeaweedFS cluster is permanently lost. It refuses to leave a chunk unreadable.",
            )
            .fails(&[NotFound, InUse]),
            "replace a zone",
            async |call: Call<ZonePath, NoParameters, ReplaceZone>| {
                clusters::replace(&call.admin, call.admin.open()?, &call.path.name, call.body).await
            },
        )
        .post(
            "/v1/zones/{name}/give-up-volumes",
            operation("giveUpVolumes", "Declare missing SeaweedFS volumes permanently lost. Repair restores their chunks.")
                .fails(&[NotFound, InUse]),
            "give up volumes",
            async |call: Call<ZonePath, NoParameters, GiveUpVolumes>| {
                clusters::decommission(&call.admin, call.admin.open()?, &call.path.name, call.body).await
            },
        )
        .post(
            "/v1/zones/{name}/drain",
            operation("drainServer", "Move all chunks off a SeaweedFS volume server, or cancel that.").fails(&[NotFound, InUse]),
            "drain a volume server",
            async |call: Call<ZonePath, NoParameters, DrainServer>| {
                crate::handlers::drains::drain(&call.admin, &call.path.name, call.body).await
            },
        )
        .get(
            "/v1/catalog",
            operation("getCatalog", "Get the PostgreSQL primary, and whether the catalog may have lost acknowledged writes."),
            async |call: Call| clusters::catalog(call.admin.open()?).await,
        )
        .post(
            "/v1/catalog/restored",
            operation("noteRestored", "Record a restore from a backup. This pauses garbage collection and takes over the zones."),
            "record a catalog restore",
            async |call: WithBody<RestoredCatalog>| clusters::restored(call.admin.open()?, call.body).await,
        )
        .post(
            "/v1/catalog/reviewed",
            operation("noteReviewed", "Record that an administrator has reviewed the possible loss. Garbage collection resumes."),
            "record a catalog review",
            async |call: WithBody<ReviewedCatalog>| clusters::reviewed(call.admin.open()?, call.body).await,
        )
}

fn lifecycle_routes(routes: Routes) -> Routes {
    use crate::handlers::lifecycle;
    routes
        .get(
            "/v1/lifecycle",
            operation("listLifecycle", "List the progress and lag of the buckets that have an enabled lifecycle rule."),
            async |call: Call<NoParameters, Page>| {
                lifecycle::list(call.admin.open()?, call.query.after.as_deref(), call.query.limit.0).await
            },
        )
        .query(
            "/v1/buckets/{name}/lifecycle-preview",
            operation("previewLifecycle", "Count what lifecycle rules would delete now. Nothing is changed.").fails(&[NotFound]),
            async |call: Call<BucketPath, InTenant, cairn_admin_api::PreviewLifecycle>| {
                lifecycle::preview(call.admin.open()?, call.query.tenant.as_deref(), &call.path.name, call.body).await
            },
        )
}

fn audit_routes(routes: Routes) -> Routes {
    routes
        .post(
            "/v1/audit",
            operation("startAudit", "Start verifying every object and every chunk copy. Repair replaces corrupt copies.")
                .fails(&[Exists]),
            "start an audit",
            async |call: WithBody<NewAudit>| audit::start(&call.admin, call.admin.open()?, &call.body).await,
        )
        .get(
            "/v1/audit",
            operation("getAudit", "Get the running or most recent audit. Findings are provisional until it ends.")
                .fails(&[NotFound]),
            async |call: Call| audit::get(&call.admin, call.admin.open()?).await,
        )
        .delete(
            "/v1/audit",
            operation("stopAudit", "Stop the running audit, if there is one.").fails(&[NotFound]),
            "stop an audit",
            async |call: Call| audit::stop(&call.admin, call.admin.open()?).await,
        )
}

fn migration_routes(routes: Routes) -> Routes {
    routes
        .post(
            "/v1/migration",
            operation("startMigration", "Start or resume copying this store to another one. Admin socket only.")
                .fails(&[Exists])
                .socket_only(),
            "start a migration",
            async |call: WithBody<NewMigration>| migration::start(&call.admin, call.admin.open()?, call.body),
        )
        .get(
            "/v1/migration",
            operation("getMigration", "Get the running or most recent migration.").fails(&[NotFound]),
            async |call: Call| migration::get(&call.admin),
        )
        .delete(
            "/v1/migration",
            operation("stopMigration", "Stop the migration. The destination keeps its data, so the migration can resume.")
                .fails(&[NotFound, InUse]),
            "stop a migration",
            async |call: Call| migration::stop(&call.admin),
        )
        .post(
            "/v1/migration/finish",
            operation(
                "finishMigration",
                "Freeze writes, copy the rest and leave this store read-only. Poll `GET /v1/migration`.",
            )
            .fails(&[NotFound, InUse]),
            "finish a migration",
            async |call: WithBody<Empty>| migration::finish(&call.admin),
        )
}

fn upgrade_routes(routes: Routes) -> Routes {
    routes
        .get(
            "/v1/upgrade",
            operation("getUpgrade", "Get the store format, and whether the upgrade can still be rolled back."),
            async |call: Call| upgrade::status(call.admin.open()?).await,
        )
        .post(
            "/v1/upgrade/finalize",
            operation("finalizeUpgrade", "Lock out older gateways and switch to the latest format. This cannot be undone."),
            "finalize an upgrade",
            async |call: WithBody<Empty>| upgrade::finalize(call.admin.open()?).await,
        )
}

fn tenant_routes(routes: Routes) -> Routes {
    routes
        .get(
            "/v1/tenants",
            operation("listTenants", "List tenants in creation order.").fails(&[NotFound]),
            async |call: Call<NoParameters, TenantFilter>| directory::list_tenants(&call.admin.open()?.store, &call.query).await,
        )
        .get("/v1/tenants/{name}", operation("getTenant", "Get a tenant.").fails(&[NotFound]), async |call: Call<TenantPath>| {
            directory::get_tenant(&call.admin.open()?.store, &call.path.name).await
        })
        .post(
            "/v1/tenants",
            operation("createTenant", "Create a tenant.").fails(&[Exists]),
            "create a tenant",
            async |call: WithBody<NewTenant>| directory::create_tenant(&call.admin.open()?.store, call.body).await,
        )
        .post(
            "/v1/tenants/{name}/adopt",
            operation("adoptTenant", "Transfer a tenant and all it owns to another UID, such as a recreated namespace's.")
                .fails(&[NotFound, InUse]),
            "adopt a tenant",
            async |call: Call<TenantPath, NoParameters, AdoptTenant>| {
                directory::adopt_tenant(&call.admin.open()?.store, &call.path.name, call.body).await
            },
        )
        .post(
            "/v1/tenants/{name}/quota",
            operation("setTenantQuota", "Limit the number of a tenant's buckets. Existing buckets are kept.").fails(&[NotFound]),
            "set a tenant's quota",
            async |call: Call<TenantPath, NoParameters, TenantQuota>| {
                directory::limit_tenant(&call.admin.open()?.store, &call.path.name, call.body).await
            },
        )
        .delete(
            "/v1/tenants/{name}",
            operation("deleteTenant", "Delete a tenant that has no buckets, keys or roles, and its accounts.")
                .fails(&[NotFound, InUse]),
            "delete a tenant",
            async |call: Call<TenantPath>| directory::delete_tenant(call.admin.open()?, &call.path.name).await,
        )
        .get(
            "/v1/accounts",
            operation("listAccounts", "List accounts, ordered by ID.").fails(&[NotFound]),
            async |call: Call<NoParameters, TenantFilter>| {
                let TenantFilter { tenant, after, limit } = call.query;
                directory::list_accounts(&call.admin.open()?.store, tenant.as_deref(), after.as_deref(), limit.0).await
            },
        )
        .post(
            "/v1/accounts",
            operation("createAccount", "Create an account.").fails(&[NotFound, Exists]),
            "create an account",
            async |call: WithBody<NewAccount>| directory::create_account(&call.admin.open()?.store, call.body).await,
        )
        .delete(
            "/v1/accounts/{id}",
            operation("deleteAccount", "Delete an account that has no buckets and no keys.").fails(&[NotFound, InUse]),
            "delete an account",
            async |call: Call<AccountPath>| directory::delete_account(&call.admin.open()?.store, &call.path.id).await,
        )
}

fn key_routes(routes: Routes) -> Routes {
    routes
        .get(
            "/v1/access",
            operation("explainAccess", "Evaluate an S3 request without performing it, and report what decides it.")
                .fails(&[NotFound]),
            async |call: Call<NoParameters, explain::AccessQuery>| explain::explain(&call.admin, call.query).await,
        )
        .get(
            "/v1/keys",
            operation("listKeys", "List access keys, ordered by ID, without their secrets.").fails(&[NotFound]),
            async |call: Call<NoParameters, KeyFilter>| {
                keys::list(call.admin.open()?, &call.query, call.caller.is_confined()).await
            },
        )
        .post(
            "/v1/keys",
            operation("createKey", "Create or import an access key. A generated secret is returned only in this response.")
                .fails(&[NotFound, Exists, InUse]),
            "create a key",
            async |call: WithBody<NewKey>| keys::create(call.admin.open()?, call.body, call.caller.is_confined()).await,
        )
        .post(
            "/v1/keys/{accessKeyId}/expiry",
            operation("expireKey", "Make an access key expire after a grace period, so that its users can switch keys.")
                .fails(&[NotFound]),
            "set a key's expiry",
            async |call: Call<KeyPath, KeyOwner, ExpireKey>| {
                keys::expire(call.admin.open()?, &call.path.access_key_id, &call.query, call.body).await
            },
        )
        .post(
            "/v1/keys/{accessKeyId}/narrow",
            operation("narrowKey", "Replace an access key's grants with narrower ones. It takes effect within a second.")
                .fails(&[NotFound]),
            "narrow a key",
            async |call: Call<KeyPath, KeyOwner, NarrowKey>| {
                keys::narrow(call.admin.open()?, &call.path.access_key_id, &call.query, call.body).await
            },
        )
        .delete(
            "/v1/keys/{accessKeyId}",
            operation("revokeKey", "Revoke an access key. It stops working within a second.").fails(&[NotFound]),
            "revoke a key",
            async |call: Call<KeyPath, KeyOwner>| keys::revoke(call.admin.open()?, &call.path.access_key_id, &call.query).await,
        )
        .get(
            "/v1/roles",
            operation("listRoles", "List roles, ordered by ID.").fails(&[NotFound]),
            async |call: Call<NoParameters, RoleFilter>| roles::list(call.admin.open()?, &call.query).await,
        )
        .post(
            "/v1/roles",
            operation("createRole", "Create a role that workloads assume with an OpenID Connect token.")
                .fails(&[NotFound, Exists, InUse]),
            "create a role",
            async |call: WithBody<NewRole>| roles::create(&call.admin, call.body).await,
        )
        .delete(
            "/v1/roles/{name}",
            operation("deleteRole", "Delete a role. Its temporary credentials stop working within a second.").fails(&[NotFound]),
            "delete a role",
            async |call: Call<RolePath, InTenant>| {
                roles::delete(call.admin.open()?, call.query.tenant.as_deref(), &call.path.name).await
            },
        )
}

fn bucket_routes(routes: Routes) -> Routes {
    routes
        .get(
            "/v1/buckets",
            operation("listBuckets", "List a tenant's buckets with their usage, ordered by name.").fails(&[NotFound]),
            async |call: Call<NoParameters, BucketFilter>| {
                let BucketFilter { tenant, after, limit } = call.query;
                buckets::list(call.admin.open()?, tenant.as_deref(), after.as_deref(), limit.0).await
            },
        )
        .get(
            "/v1/buckets/{name}",
            operation("getBucket", "Get a bucket with its usage.").fails(&[NotFound]),
            async |call: Call<BucketPath, InTenant>| {
                buckets::get(call.admin.open()?, call.query.tenant.as_deref(), &call.path.name).await
            },
        )
        .post(
            "/v1/buckets",
            operation("createBucket", "Create a bucket.").fails(&[TooManyBuckets, NotFound, Exists]),
            "create a bucket",
            async |call: WithBody<NewBucket>| buckets::create(call.admin.open()?, call.body).await,
        )
        .post(
            "/v1/buckets/{name}/versioning",
            operation("setVersioning", "Enable or suspend a bucket's versioning.").fails(&[NotFound]),
            "set a bucket's versioning",
            async |call: Call<BucketPath, InTenant, SetVersioning>| {
                buckets::set_versioning(call.admin.open()?, call.query.tenant.as_deref(), &call.path.name, call.body).await
            },
        )
        .post(
            "/v1/buckets/{name}/quota",
            operation("setQuota", "Set a bucket's quota.").fails(&[NotFound]),
            "set a bucket's quota",
            async |call: Call<BucketPath, InTenant, Quota>| {
                buckets::set_quota(call.admin.open()?, call.query.tenant.as_deref(), &call.path.name, call.body).await
            },
        )
        .post(
            "/v1/buckets/{name}/object-lock",
            operation("setObjectLock", "Permanently enable Object Lock on a versioned bucket, or set its default retention.")
                .fails(&[NotFound]),
            "set a bucket's Object Lock",
            async |call: Call<BucketPath, InTenant, ObjectLock>| {
                buckets::set_object_lock(call.admin.open()?, call.query.tenant.as_deref(), &call.path.name, call.body).await
            },
        )
        .delete(
            "/v1/buckets/{name}",
            operation("deleteBucket", "Delete a bucket that has no versions or delete markers, and abort its multipart uploads.")
                .fails(&[NotFound, InUse])
                .removes_bucket(),
            "delete a bucket",
            async |call: Call<BucketPath, BucketRemoval>| buckets::delete(call.admin.open()?, &call.path.name, &call.query).await,
        )
        .post(
            "/v1/buckets/{name}/trash",
            operation("trashBucket", "Move a bucket and its contents to the trash. Its name can be reused at once.")
                .fails(&[NotFound, InUse, Retained])
                .removes_bucket(),
            "move a bucket to the trash",
            async |call: Call<BucketPath, BucketRemoval, Empty>| {
                trash::put(call.admin.open()?, &call.path.name, &call.query, call.caller.is_confined()).await
            },
        )
        .get(
            "/v1/trash",
            operation("listTrash", "List the buckets in the trash.").fails(&[NotFound]),
            async |call: Call<NoParameters, TenantFilter>| trash::list(call.admin.open()?, &call.query).await,
        )
        .post(
            "/v1/trash/{id}/restore",
            operation("restoreBucket", "Restore a bucket from the trash as a private bucket. Its remaining keys work again.")
                .fails(&[NotFound, Exists, InUse, TooManyBuckets]),
            "restore a bucket from the trash",
            async |call: Call<TrashPath, TrashOwner, RestoreBucket>| {
                trash::restore(call.admin.open()?, &call.path.id, call.query.tenant.as_deref(), &call.body).await
            },
        )
}
