//! Starts, stops and finishes a migration.

use std::path::PathBuf;
use std::sync::Arc;

use cairn_admin_api::{self as api, FailureCode, MigrationState, NewMigration, endpoints};

use crate::error::{ApiError, ApiResult};
use crate::migration::Migration;
use crate::routes::Routes;
use crate::{Admin, Services};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::StartMigration(body)| start(&context.admin, context.services()?, body))
        .on(async |context, endpoints::GetMigration()| get(&context.admin))
        .on(async |context, endpoints::StopMigration()| stop(&context.admin))
        .on(async |context, endpoints::FinishMigration(_)| finish(&context.admin).await)
}

/// The gateway reads the configuration file, so the route accepts only local callers.
fn start(admin: &Admin, services: &Services, request: NewMigration) -> ApiResult<api::Migration> {
    let mut slot = admin.migration.lock();
    if let Some(present) = slot.as_ref()
        && present.state() != MigrationState::Stopped
        && present.state() != MigrationState::Failed
    {
        return Err(ApiError::new(
            FailureCode::Exists,
            "a migration is already running or complete; see `cairn admin migrate status`",
        ));
    }
    if !services.additional.is_empty() {
        return Err(ApiError::invalid("a store with several catalog databases cannot be migrated"));
    }
    let configuration = PathBuf::from(request.configuration);
    if !configuration.is_absolute() {
        return Err(ApiError::invalid("the configuration path must be absolute, because the gateway reads the file"));
    }
    let load = || (admin.config.load_target)(&configuration).map_err(ApiError::invalid);
    let target = load()?;
    // The migration opens the target a second time after the cutover, for the last log lines. Load that copy now, because by then
    // the file may be gone or describe another store.
    let for_logs = load()?;
    let migration = Migration::start(services, configuration, target, for_logs);
    *slot = Some(migration.clone());
    Ok(migration.shown())
}

fn present(admin: &Admin) -> ApiResult<Arc<Migration>> {
    let none = || ApiError::not_found("no migration has run since the gateway started");
    admin.migration.lock().clone().ok_or_else(none)
}

fn get(admin: &Admin) -> ApiResult<api::Migration> {
    Ok(present(admin)?.shown())
}

async fn finish(admin: &Admin) -> ApiResult<api::Migration> {
    let migration = present(admin)?;
    if matches!(migration.state(), MigrationState::Stopped | MigrationState::Failed) {
        return Err(ApiError::new(FailureCode::InUse, "the migration was stopped or has failed; start it again"));
    }
    migration.finish().await;
    Ok(migration.shown())
}

fn stop(admin: &Admin) -> ApiResult<api::Migration> {
    let migration = present(admin)?;
    if migration.has_cut_over() {
        return Err(ApiError::new(FailureCode::InUse, "the migration is already complete"));
    }
    migration.stop();
    Ok(migration.shown())
}
