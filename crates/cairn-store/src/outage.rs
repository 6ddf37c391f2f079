//! Keeps the outage of an additional catalog database from reaching the other databases (ADR 16).
//!
//! A request that waits for a failover holds one of the gateway's permits, so only a limited number of requests may wait for one
//! database. A report does not wait at all ([`Store::if_available`]). None of this applies to the first database, without which
//! no request is authorized.

use std::pin::pin;
use std::time::Duration;

use cairn_catalog::{CatalogError, Outage};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::api::StoreError;
use crate::core::Core;
use crate::store::Store;

/// How often a running request checks whether an outage has begun.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// What a request does with a catalog database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// The requests that wait for one database. Writes have their own permits, because the standbys may still serve reads (P6).
pub(crate) struct Waiting {
    reads: Semaphore,
    writes: Semaphore,
}

impl Waiting {
    pub(crate) fn new(requests_max: usize) -> Self {
        Self { reads: Semaphore::new(requests_max), writes: Semaphore::new(requests_max) }
    }
}

impl Core {
    fn additional_outage(&self) -> Option<Outage> {
        if self.config.database == 0 { None } else { self.catalog.outage() }
    }

    /// See [`Store::outage`].
    pub(crate) fn outage(&self) -> Option<String> {
        let Outage { cause, serves_reads: false, .. } = self.additional_outage()? else { return None };
        Some(format!("catalog database {} is unavailable: {cause}", self.config.database))
    }

    /// See [`Store::if_available`].
    pub(crate) async fn if_available<T, E: From<StoreError>>(&self, work: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        // The caller's future would otherwise hold `work` twice.
        let mut work = Box::pin(work);
        if self.config.database == 0 {
            return work.await;
        }
        loop {
            if let Some(message) = self.outage() {
                return Err(StoreError::Unavailable(message).into());
            }
            if let Ok(result) = tokio::time::timeout(CHECK_INTERVAL, &mut work).await {
                return result;
            }
        }
    }

    /// Runs a request. During an outage of this database, it fails the request unless [`Self::may_continue`] lets it wait.
    pub(crate) async fn request<T, E: From<StoreError>>(
        &self,
        access: Access,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut work = pin!(work);
        if self.config.database == 0 {
            return work.await;
        }
        let mut permit = None;
        let mut has_started = false;
        while self.may_continue(access, &mut permit) {
            if let Ok(result) = tokio::time::timeout(CHECK_INTERVAL, &mut work).await {
                return result;
            }
            has_started = true;
        }
        let message = format!("catalog database {} does not respond", self.config.database);
        let may_have_committed = has_started && access == Access::Write;
        let error = if may_have_committed { StoreError::OutcomeUnknown(message) } else { StoreError::Unavailable(message) };
        Err(error.into())
    }

    /// During an outage a request needs a permit. No request waits once the outage is longer than a failover.
    fn may_continue<'a>(&'a self, access: Access, permit: &mut Option<SemaphorePermit<'a>>) -> bool {
        let Some(outage) = self.additional_outage() else {
            *permit = None;
            return true;
        };
        let is_served = access == Access::Read && outage.serves_reads;
        if outage.lasted > self.config.request_timeout && !is_served {
            return false;
        }
        if permit.is_none() {
            let permits = if access == Access::Read { &self.waiting.reads } else { &self.waiting.writes };
            *permit = permits.try_acquire().ok();
        }
        permit.is_some()
    }

    /// Adds the number of an additional database to an error about its availability.
    pub(crate) fn with_database(&self, error: CatalogError) -> CatalogError {
        let located = |cause: String| format!("catalog database {}: {cause}", self.config.database);
        match error {
            error if self.config.database == 0 => error,
            CatalogError::Unavailable(cause) => CatalogError::Unavailable(located(cause)),
            CatalogError::OutcomeUnknown(cause) => CatalogError::OutcomeUnknown(located(cause)),
            error => error,
        }
    }
}

impl Store {
    /// Why an additional database cannot be read now. Always `None` for the first database. Does no I/O.
    #[must_use]
    pub fn outage(&self) -> Option<String> {
        self.core.outage()
    }

    /// Runs a read, but fails with [`Store::outage`] as soon as there is one.
    pub async fn if_available<T, E: From<StoreError>>(&self, work: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        self.core.if_available(work).await
    }

    /// Like [`Store::if_available`], but returns `None` if the read has failed during an outage.
    pub async fn read_unless_unavailable<T, E: From<StoreError>>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<Option<T>, E> {
        match self.if_available(work).await {
            Err(_) if self.outage().is_some() => Ok(None),
            result => result.map(Some),
        }
    }
}
