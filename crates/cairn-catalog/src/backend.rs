//! What a backend must provide.

use cairn_types::{CatalogTime, StoreFormat};

use crate::catalog::wrong_variant;
use crate::state::{Command, HistoryChange, Outcome, Query, QueryResult};
use crate::{CatalogError, CatalogFuture, CatalogLoad, ConfirmedSettings, Fence, Generations, Limits, SharedRequester};

/// Stores the catalog's rows and runs the state machine ([`crate::state`]) on them.
pub trait Backend: Send + Sync + 'static {
    /// The limits that it enforces.
    fn limits(&self) -> &Limits;

    /// Evaluates a command, and returns once its writes are durable and visible. Its events name `requester`.
    fn submit(&self, command: Command, requester: SharedRequester) -> CatalogFuture<'_, Outcome>;

    /// Evaluates a query on a state that includes every acknowledged command (R1).
    fn query(&self, query: Query) -> CatalogFuture<'_, QueryResult>;

    /// The most commits of S3 clients that may run at once. The default fills one batch of the embedded log.
    fn client_commits_max(&self) -> usize {
        512
    }

    /// See [`crate::Catalog::add_load`].
    fn add_load(&self, _load: &mut CatalogLoad) {}

    /// See [`crate::Catalog::outage_cause`].
    fn outage_cause(&self) -> Option<&'static str> {
        None
    }

    /// See [`crate::Catalog::outage`].
    fn outage(&self) -> Option<crate::Outage> {
        None
    }

    /// See [`crate::Catalog::is_shared`].
    fn is_shared(&self) -> bool {
        false
    }

    /// See [`crate::Catalog::generations`].
    fn generations(&self) -> CatalogFuture<'_, Generations> {
        Box::pin(async {
            match self.query(Query::Generations(())).await? {
                QueryResult::Generations(generations) => Ok(generations),
                _ => Err(wrong_variant("generations")),
            }
        })
    }

    /// See [`crate::Catalog::note_restored`].
    fn note_restored(&self) -> CatalogFuture<'_, ()> {
        change_history(self, HistoryChange::Restored)
    }

    /// See [`crate::Catalog::skip_numbers`].
    fn skip_numbers(&self, count: u64) -> CatalogFuture<'_, ()> {
        change_history(self, HistoryChange::SkipNumbers(count))
    }

    /// See [`crate::Catalog::note_reviewed`].
    fn note_reviewed(&self, seen: Generations) -> CatalogFuture<'_, ()> {
        change_history(self, HistoryChange::Reviewed(seen.now))
    }

    /// See [`crate::Catalog::advance_time`].
    fn advance_time(&self, _time: CatalogTime) -> CatalogFuture<'_, ()> {
        Box::pin(std::future::ready(Err(CatalogError::Refused("this catalog cannot set its time".to_owned()))))
    }

    /// Which binaries may use the stored rows (U2).
    fn fence(&self) -> CatalogFuture<'_, Fence>;

    /// Durably locks out binaries that do not support `format`, and returns once none of them can serve a request any more (U2).
    fn raise_fence(&self, format: StoreFormat) -> CatalogFuture<'_, ()>;

    /// Returns once every command submitted so far has ended, including those whose caller has stopped waiting.
    fn settled(&self) -> CatalogFuture<'_, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// The latest confirmation of the settings epoch that the backend has in memory (R3).
    fn confirmed_settings(&self) -> Option<ConfirmedSettings> {
        None
    }
}

fn change_history(backend: &(impl Backend + ?Sized), change: HistoryChange) -> CatalogFuture<'_, ()> {
    Box::pin(async move { backend.submit(Command::ChangeHistory(change), None).await.map(drop) })
}
