//! Reports and finalizes the upgrade to this gateway's store format (U1, U2).

use cairn_admin_api::{DatabaseFormat, FailureCode, UpgradeStatus, endpoints};
use cairn_remote::Imports;
use cairn_store::api::Author;
use cairn_types::StoreFormat;
use futures::future::join_all;

use crate::error::{ApiError, ApiResult};
use crate::lookup::wall_time;
use crate::routes::Routes;
use crate::{Services, outage};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::GetUpgrade()| status(context.services()?).await)
        .on(async |context, endpoints::FinalizeUpgrade(_)| finalize(context.services()?).await)
}

/// Combines the status of all databases. An unavailable database may be in any state, so the status then claims neither a
/// finalized upgrade nor a possible rollback.
pub async fn status(services: &Services) -> ApiResult<UpgradeStatus> {
    let reads: Vec<_> = services.databases().map(|database| database.store.format_status()).collect();
    let (known, unavailable_databases) = outage::read_each(services, reads).await?;
    let mut databases = Vec::new();
    for (database, status) in known {
        databases.push(DatabaseFormat {
            database,
            format: status.format.0,
            oldest_allowed_format: status.fence.oldest_allowed.0,
            older_gateways: status.fence.has_older_gateways,
        });
    }
    let status = combine(databases, StoreFormat::CURRENT.0);
    if unavailable_databases.is_empty() {
        return Ok(status);
    }
    Ok(UpgradeStatus { finalized: false, can_roll_back: false, unavailable_databases, ..status })
}

fn combine(databases: Vec<DatabaseFormat>, latest_format: u32) -> UpgradeStatus {
    let format = databases.iter().map(|database| database.format).min().unwrap_or(latest_format);
    UpgradeStatus {
        format,
        latest_format,
        finalized: databases.iter().all(|database| database.format.min(database.oldest_allowed_format) >= latest_format),
        can_roll_back: databases.iter().all(|database| database.oldest_allowed_format < latest_format),
        older_gateways: databases.iter().any(|database| database.older_gateways),
        databases,
        unavailable_databases: Vec::new(),
    }
}

/// Finalizes the upgrade in all databases. A failure in one does not cancel the others, and repeating the request completes the
/// upgrade.
pub async fn finalize(services: &Services) -> ApiResult<UpgradeStatus> {
    let incomplete = |cause: String| {
        let message =
            format!("{cause}. The upgrade may be partly finalized; run `cairn admin upgrade finalize-format --apply` again.");
        ApiError::new(FailureCode::OutcomeUnknown, message)
    };
    let outcomes = join_all(services.databases().map(|database| database.store.raise_format(StoreFormat::CURRENT))).await;
    for (database, outcome) in outcomes.into_iter().enumerate() {
        outcome.map_err(|error| incomplete(format!("cannot finalize catalog database {database}: {error}")))?;
    }
    let converted = services.directory.convert_sentences(Author::SETUP).await;
    converted.map_err(|error| incomplete(format!("cannot store the issuers of keys: {error}")))?;
    for database in services.databases() {
        let converted = Imports::convert_sentences(&database.store).await;
        converted.map_err(|error| incomplete(format!("cannot convert the records of imports: {error}")))?;
    }
    let started = services.first.store.start_sign_on_period(wall_time()).await;
    started.map_err(|error| incomplete(format!("cannot set the expiry of people's keys: {error}")))?;
    status(services).await.map_err(|error| incomplete(error.message))
}

#[cfg(test)]
mod tests {
    use super::*;

    // U2: one fenced database ends the rollback, and only all of them finalize the upgrade.
    #[test]
    fn the_state_of_a_sharded_store_is_that_of_all_its_databases() {
        for (second, expected) in [
            ((1, 1, false), (1, false, true, false)),
            ((1, 1, true), (1, false, true, true)),
            ((1, 2, false), (1, false, false, false)),
            ((2, 2, false), (1, false, false, false)),
        ] {
            let of = |(format, oldest_allowed_format, older_gateways)| DatabaseFormat {
                database: 0,
                format,
                oldest_allowed_format,
                older_gateways,
            };
            let status = combine(vec![of((1, 1, false)), of(second)], 2);
            assert_eq!((status.format, status.finalized, status.can_roll_back, status.older_gateways), expected, "{second:?}");
            assert!(combine(vec![of((2, 2, false)); 2], 2).finalized);
            assert!(!combine(vec![of((2, 1, false))], 2).finalized, "the fence was lost");
        }
    }
}
