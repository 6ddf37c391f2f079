//! An administrator's choice of the PostgreSQL primary (ADR 108). It needs only the gateway's configuration, not the catalog.

use cairn_admin_api::{FailureCode, PromoteServer, Promotion, PromotionCandidate, endpoints};
use cairn_catalog::postgres::PostgresSettings;
use cairn_catalog::postgres::promote::{Assessment, Server, Step};

use crate::Admin;
use crate::error::{ApiError, ApiResult};
use crate::routes::Routes;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::PromoteServer(body)| promote(&context.admin, body).await)
}

fn settings(admin: &Admin, number: Option<usize>) -> ApiResult<&PostgresSettings> {
    let all = &admin.config.catalog_settings;
    if all.is_empty() {
        return Err(ApiError::invalid("this command is for a PostgreSQL catalog. An embedded store has no primary"));
    }
    Ok(&all[super::clusters::database_number(all.len() - 1, number)?])
}

async fn promote(admin: &Admin, request: PromoteServer) -> ApiResult<Promotion> {
    let settings = settings(admin, request.database)?;
    let assessment = Box::pin(Assessment::read(settings)).await.map_err(ApiError::unavailable)?;
    let promotion = describe(&assessment);
    let names = promotion.servers.iter().map(|server| &*server.name).collect::<Vec<_>>().join(", ");
    let Some(name) = &request.server else {
        return if request.confirm {
            Err(ApiError::invalid(format!("name the server to promote: {names}")))
        } else {
            Ok(promotion)
        };
    };
    let unknown = || ApiError::not_found(format!("there is no PostgreSQL server {name:?}. The servers are: {names}"));
    let step = assessment.step(assessment.server(name).ok_or_else(unknown)?);
    if !request.confirm {
        let done = step == Ok(Step::Nothing);
        return Ok(Promotion { obstacle: step.err(), done, promoted: done, ..promotion });
    }
    let step = step.map_err(|obstacle| ApiError::new(FailureCode::InUse, obstacle))?;
    // A write to the witness can take effect although its response is lost.
    let taken = Box::pin(assessment.take(settings, name, step)).await;
    let promoted = taken.map_err(|reason| ApiError::new(FailureCode::OutcomeUnknown, reason))?;
    Ok(Promotion { done: true, promoted, ..promotion })
}

fn describe(assessment: &Assessment) -> Promotion {
    let situation = &assessment.situation;
    let candidate = |Server { name, position, silent_since, .. }: &Server| PromotionCandidate {
        name: name.clone(),
        role: position.map(|position| if position.is_primary { "primary" } else { "standby" }.to_owned()),
        timeline: position.and_then(|position| position.timeline),
        wal_end: position.and_then(|position| position.wal_end),
        silent_since: silent_since.map(|seconds| cairn_s3::text::date::iso8601_string(seconds.saturating_mul(1000))),
        excluded: situation.record.as_ref().is_some_and(|record| record.excludes(name)),
    };
    Promotion {
        gated: assessment.is_gated,
        servers: situation.servers.iter().map(candidate).collect(),
        primary: assessment.primary().map(str::to_owned),
        waits_for: situation.waits_for.clone(),
        held: assessment.held.clone(),
        holders: assessment.holders.clone(),
        ..Promotion::default()
    }
}
