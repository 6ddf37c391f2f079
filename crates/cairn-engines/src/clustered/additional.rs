//! Opens an additional catalog database (ADR 16).
//!
//! The first database lists the store ID of each one that has joined, so a gateway can start without it. Its catalog then stays
//! closed until the job `identity-check` has checked it. A database that has not joined yet must respond at the start, so that a
//! mistake in its connection string stops the rollout.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::CatalogError;
use cairn_catalog::postgres::PostgresCatalog;
use cairn_jobs::{Job, Registration, Round};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{Incarnation, StoreId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{CheckedDatabase, Engines, Incarnations, Member, RETRY_INTERVAL, Site, identity, membership};
use crate::ServeError;

/// How long a starting gateway waits for the checks of the databases that accept connections.
const START_WAIT: Duration = Duration::from_secs(20);
/// How long a check waits for a database's first response. A server that hangs still accepts connections.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The result of the last check.
#[derive(Clone)]
enum Checked {
    Passed,
    Unavailable(String),
    /// Waiting does not help, so a gateway that is still starting exits.
    Refused(String),
}

/// Opens the additional databases, in the order of their numbers. They are added to `first` even if a later one fails.
pub(super) async fn open_all(site: &Arc<Site>, first: &mut Engines) -> Result<(), ServeError> {
    let listed = membership::listed(&*first.catalog).await?;
    let configured = site.settings.additional.len();
    if listed.len() > configured {
        return Err(ServeError(format!(
            "the store has {} additional catalog databases, but this configuration lists {configured}, so buckets would be \
             missing. Nothing was changed. List all of them in [[additional_databases]].",
            listed.len()
        )));
    }
    let mut checks = Vec::new();
    for (number, database) in (1..).zip(&site.settings.additional) {
        let mut known: Vec<StoreId> = first.additional.iter().map(|additional| additional.store).collect();
        known.push(first.store);
        let listed_store = listed.get(number - 1).copied();
        let member = Member { number, listed_store, known, first: first.catalog.clone(), first_store: first.store };
        let catalog = site.closed_catalog(database);
        let engines = if let Some(store) = listed_store {
            let incarnations = watch::Sender::new([Incarnation(0); ZONE_COUNT]);
            let engines = site.start(database, catalog.clone(), store, incarnations.clone(), Some(&*first));
            let checked = watch::Sender::new(None);
            let check = IdentityCheck { site: site.clone(), member, listed: store, catalog, incarnations, checked };
            checks.push((number, check.checked.subscribe()));
            engines.jobs.start(Registration::new("identity-check", RETRY_INTERVAL, move |_| check.clone()).cancellable());
            engines
        } else {
            let CheckedDatabase { store, incarnations, .. } = site.check(database, Some(&member)).await?;
            catalog.machine().open();
            site.start(database, catalog, store, watch::Sender::new(incarnations), Some(&*first))
        };
        first.additional.push(engines);
    }
    wait_for(checks, &first.additional).await
}

/// Waits until each database is in use or known to be unavailable.
async fn wait_for(checks: Vec<(usize, watch::Receiver<Option<Checked>>)>, additional: &[Engines]) -> Result<(), ServeError> {
    let deadline = Instant::now() + START_WAIT;
    let mut skipped = Vec::new();
    for (number, mut check) in checks {
        let _ = timeout_at(deadline, async { check.wait_for(Option::is_some).await.map(drop) }).await;
        let checked = check.borrow().clone();
        let error = match checked {
            Some(Checked::Passed) => continue,
            Some(Checked::Refused(message)) => return Err(ServeError(message)),
            Some(Checked::Unavailable(cause)) => cause,
            None => "its check has not finished".to_owned(),
        };
        tracing::warn!(database = number, error, "starting without an additional catalog database; its buckets get 503");
        skipped.push(number);
    }
    for (_, engines) in (1..).zip(additional).filter(|(number, _)| !skipped.contains(number)) {
        // A check that has just passed gets some time even after the deadline.
        let deadline = Instant::now() + RETRY_INTERVAL;
        while engines.catalog.machine().verified_primary().is_none() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Opens the catalog of a database once it has passed the checks of a gateway's start.
#[derive(Clone)]
struct IdentityCheck {
    site: Arc<Site>,
    member: Member,
    listed: StoreId,
    catalog: Arc<PostgresCatalog>,
    incarnations: watch::Sender<Incarnations>,
    checked: watch::Sender<Option<Checked>>,
}

impl IdentityCheck {
    async fn check(&self) -> Checked {
        let database = &self.site.settings.additional[self.member.number - 1];
        // `Site::check` writes, so only the listed store may reach it. In an empty database, the schema would be in the way of a
        // restore. After heartbeats in another store's database, the right one would seem to have lost them (P5).
        let Ok(found) = timeout(RESPONSE_TIMEOUT, identity::peek(&database.postgres)).await else {
            return Checked::Unavailable(format!("it did not respond within {} s", RESPONSE_TIMEOUT.as_secs()));
        };
        let checked = match found {
            Ok(Some(store)) => match membership::ensure_listed(self.member.number, self.listed, store) {
                Ok(()) => self.site.check(database, Some(&self.member)).await,
                Err(error) => Err(error),
            },
            Ok(None) => Err(self.member.empty_error()),
            Err(CatalogError::Unavailable(cause)) => return Checked::Unavailable(cause),
            Err(error) => Err(ServeError(format!("cannot use additional catalog database {}: {error}", self.member.number))),
        };
        match checked {
            Ok(CheckedDatabase { incarnations, .. }) => {
                self.catalog.machine().open();
                self.incarnations.send_replace(incarnations);
                Checked::Passed
            }
            Err(ServeError(message)) => Checked::Refused(message),
        }
    }
}

impl Job for IdentityCheck {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            if matches!(*self.checked.borrow(), Some(Checked::Passed)) {
                return Ok(false);
            }
            let checked = Box::pin(self.check()).await;
            self.checked.send_replace(Some(checked.clone()));
            match checked {
                Checked::Passed => Ok(false),
                Checked::Unavailable(cause) | Checked::Refused(cause) => {
                    self.catalog.machine().keep_closed(cause.clone());
                    Err(cause.into())
                }
            }
        })
    }
}
