//! Keeps the outage of an additional catalog database from affecting more of the admin API than it must (ADR 16).
//!
//! Each endpoint's [`Outage`] declares which databases its requests need. The router refuses a request if a database in its
//! [`OutageScope`] is unavailable. The handler of a partial report instead reads each database through [`read`] or [`read_each`].
//! Neither the router nor those functions wait for a failover.

use std::time::Duration;

use cairn_admin_api::{FailureCode, Inputs, Operation, Outage};
use cairn_store::api::{StoreError, StoreResult};
use cairn_store::directory::{find_bucket, find_tenant};
use cairn_types::BucketId;
use serde_json::Value;

use crate::Services;
use crate::error::{ApiError, ApiResult};

/// How often a running read checks whether an outage has begun.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The additional databases that a request cannot do without.
#[derive(Debug, PartialEq, Eq)]
pub enum OutageScope {
    None,
    All,
    Database(usize),
    /// The one that holds this bucket, if the bucket exists.
    Bucket {
        tenant: Option<String>,
        name: String,
    },
}

impl OutageScope {
    pub fn of(operation: &Operation, Inputs { path, query, body }: &Inputs) -> Self {
        match operation.outage {
            Outage::Unaffected | Outage::Partial => return Self::None,
            // The cancellation of a drain changes only a setting of the first database.
            Outage::Refused if body["cancel"] == true => return Self::None,
            Outage::Refused => return Self::All,
            Outage::Bucket => {}
        }
        // The ID of a bucket in the trash contains the number of its database.
        if let Some(id) = path.get("id").and_then(Value::as_str) {
            let Ok(id) = id.trim_start_matches("trash-").parse() else { return Self::None };
            return Self::Database(BucketId(id).database());
        }
        let text = |value: Option<&Value>| value.and_then(Value::as_str).map(str::to_owned);
        let in_query_or_body = |field: &str| text(query.get(field)).or_else(|| text(body.get(field)));
        let in_path = if operation.path.starts_with("/v1/buckets/") { text(path.get("name")) } else { None };
        let name = in_path.or_else(|| in_query_or_body("bucket")).or_else(|| in_query_or_body("name"));
        let Some(name) = name else { return Self::None };
        Self::Bucket { tenant: in_query_or_body("tenant"), name }
    }

    /// The numbers of the databases in this scope. There are none if the bucket cannot be found, which the handler reports.
    async fn databases(&self, services: &Services) -> Vec<usize> {
        match self {
            Self::None => Vec::new(),
            Self::All => (1..=services.additional.len()).collect(),
            Self::Database(number) => vec![*number],
            Self::Bucket { tenant, name } => {
                let Ok(tenant) = find_tenant(&services.first.store, tenant.as_deref()).await else { return Vec::new() };
                find_bucket(&services.first.store, &tenant, name).await.map_or_default(|bucket| vec![bucket.id.database()])
            }
        }
    }

    /// Why one of the databases is unavailable. It does I/O only during an outage.
    async fn outage(&self, services: &Services) -> Option<String> {
        if services.stores.unavailable().is_empty() {
            return None;
        }
        outage_of(services, &Box::pin(self.databases(services)).await)
    }

    /// Completes when one of the databases is unavailable.
    async fn next_outage(&self, services: &Services) -> String {
        // Finding the numbers can take I/O, so it is done only once, when any database becomes unavailable.
        let mut numbers = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if numbers.is_none() && !services.stores.unavailable().is_empty() {
                numbers = Some(Box::pin(self.databases(services)).await);
            }
            if let Some(cause) = outage_of(services, numbers.as_deref().unwrap_or_default()) {
                return cause;
            }
        }
    }

    /// Runs a read, unless one of the databases is or becomes unavailable. The error says which one.
    pub async fn unless_unavailable<T>(&self, services: &Services, work: impl Future<Output = T>) -> Result<T, String> {
        if *self == Self::None || services.additional.is_empty() {
            return Ok(work.await);
        }
        if let Some(cause) = self.outage(services).await {
            return Err(cause);
        }
        tokio::select! {
            biased;
            result = work => Ok(result),
            cause = self.next_outage(services) => Err(cause),
        }
    }

    /// Refuses a change that cannot complete.
    pub async fn check_change(&self, services: &Services) -> ApiResult<()> {
        if let Some(cause) = self.outage(services).await {
            return Err(refusal(&cause));
        }
        // Standbys may still serve reads, but the change would take effect in only some databases.
        if *self == Self::All
            && let Some(index) = services.additional.iter().position(|database| !database.backend.has_primary())
        {
            return Err(refusal(&format!("catalog database {} has no primary", index + 1)));
        }
        Ok(())
    }

    /// Turns `Unavailable` into `OutcomeUnknown` if an outage began during a change, because an earlier commit of that change may
    /// have succeeded.
    pub async fn qualify(&self, services: &Services, error: ApiError) -> ApiError {
        if error.code != FailureCode::Unavailable {
            return error;
        }
        match self.outage(services).await {
            Some(cause) => StoreError::OutcomeUnknown(cause).into(),
            None => error,
        }
    }
}

fn outage_of(services: &Services, numbers: &[usize]) -> Option<String> {
    numbers.iter().find_map(|number| services.stores.get(*number).ok()?.outage())
}

/// The error of a request that has not started, or only reads.
pub fn refusal(cause: &str) -> ApiError {
    ApiError::unavailable(format!("{cause}. Nothing was changed. See `cairn admin catalog status`."))
}

/// Reads from one database. The result is `None` if that is an additional one, and it is unavailable.
pub async fn read<T, E: Into<ApiError>>(
    services: &Services,
    number: usize,
    work: impl Future<Output = Result<T, E>>,
) -> ApiResult<Option<T>> {
    let work = Box::pin(async { work.await.map_err(Into::<ApiError>::into) });
    match services.stores.get(number)?.if_available(work).await {
        Err(error) if number != 0 && error.code == FailureCode::Unavailable => Ok(None),
        result => result.map(Some),
    }
}

/// Runs one [`read`] for each database at once. Returns the results with their databases, and the unavailable databases.
pub async fn read_each<T>(
    services: &Services,
    works: Vec<impl Future<Output = StoreResult<T>>>,
) -> ApiResult<(Vec<(usize, T)>, Vec<usize>)> {
    let mut reads = Vec::new();
    for (number, work) in works.into_iter().enumerate() {
        reads.push(read(services, number, work));
    }
    let mut known = Vec::new();
    let mut unavailable = Vec::new();
    for (number, result) in futures::future::join_all(reads).await.into_iter().enumerate() {
        match result? {
            Some(found) => known.push((number, found)),
            None => unavailable.push(number),
        }
    }
    Ok((known, unavailable))
}

impl Services {
    /// Runs a read that concerns one bucket. Unlike an S3 request, it does not wait for an additional database to return.
    pub async fn read_bucket<T>(&self, tenant: &str, name: &str, work: impl Future<Output = StoreResult<T>>) -> StoreResult<T> {
        let scope = OutageScope::Bucket { tenant: Some(tenant.to_owned()), name: name.to_owned() };
        scope.unless_unavailable(self, work).await.map_err(StoreError::Unavailable)?
    }
}

#[cfg(test)]
mod tests {
    use cairn_admin_api::{BlockLevel, Empty, Endpoint, InTenant, NewBucket, endpoints};

    use super::*;

    fn scope<E: Endpoint>(request: &E) -> OutageScope {
        OutageScope::of(&E::OPERATION, &request.inputs())
    }

    #[test]
    fn a_request_needs_the_database_of_the_bucket_that_it_names() {
        let tenant = || Some("acme".to_owned());
        let name = || "photos".to_owned();
        let photos = OutageScope::Bucket { tenant: tenant(), name: name() };
        assert_eq!(scope(&endpoints::GetBucketAcl(name(), InTenant { tenant: tenant() })), photos);
        assert_eq!(scope(&endpoints::CreateBucket(NewBucket { name: name(), tenant: tenant(), account: None })), photos);
        assert_eq!(scope(&endpoints::GetPublicAccessBlock(BlockLevel { tenant: tenant(), bucket: Some(name()) })), photos);
        assert_eq!(scope(&endpoints::GetPublicAccessBlock(BlockLevel { tenant: tenant(), bucket: None })), OutageScope::None);
        let last = OutageScope::Database(BucketId(u64::MAX).database());
        assert_eq!(scope(&endpoints::SwitchImport(u64::MAX.to_string())), last);
        assert_eq!(scope(&endpoints::PurgeTrashedBucket(format!("trash-{}", u64::MAX), Empty {})), last);
        assert_eq!(scope(&endpoints::GetZones()), OutageScope::None);
        assert_eq!(scope(&endpoints::StopAudit()), OutageScope::All);
    }
}
